//! Builds the packages and archives, and tests everything in `docker/` without a Docker engine.
use super::{Context, HELM, kafka};
use crate::TaskResult;
use crate::command::run;
use crate::paths::cache;
use crate::tools::Tool::{self, System};
use crate::tools::{self, IP, NODE, NPM, ZOOKEEPER};
use crate::workspace::example;
use std::path::{Path, PathBuf};
use std::process::Command;

const PYTHON: Tool = Tool::Python("deploy");
const PACKAGING: Tool = Tool::Python("packaging");
const DEBHELPER: Tool = System("dh", "debhelper");
const CONDA: &[&str] =
    &["kubernetes-helm=4.2.0", "kubernetes-server=1.34.3", "etcd=3.4.16", "seaweedfs=4.18", "docker-compose=5.5.1"];
pub(crate) const NEEDS: &[Tool] = &[
    Tool::Root,
    System("buildah", "buildah"),
    System("runc", "runc"),
    System("mmdebstrap", "mmdebstrap"),
    System("systemd-nspawn", "systemd-container"),
    System("carbon-cache", "graphite-carbon"),
    System("lintian", "lintian"),
    System("prometheus", "prometheus"),
    System("prometheus-node-exporter", "prometheus-node-exporter"),
    System("/usr/bin/openssl", "openssl"),
    System("/usr/bin/python3", "python3"),
    IP,
    ZOOKEEPER,
    PYTHON,
    Tool::Conda("deploy", CONDA),
    kafka::BROKER,
];

pub(crate) const CHART_NEEDS: &[Tool] = &[PYTHON, HELM];

/// The checks of the Helm chart that only render it, and so need neither root nor containers.
pub(crate) fn chart(context: &Context) -> TaskResult {
    let mut script = context.script(PYTHON, "tests/deploy");
    let path = format!("{}/bin:{}", HELM.path().display(), std::env::var("PATH").unwrap_or_default());
    run(script.env("PATH", path).arg(cache()).args(["chart", "values", "settings"]))
}

/// Writes the packages that are named, or both, into `directory`.
pub(crate) fn package(binary: &Path, directory: &Path, names: &[String]) -> TaskResult {
    if names != ["wheel"] {
        tools::install(&[DEBHELPER])?;
    }
    tools::install(&[PACKAGING])?;
    run(PACKAGING.command("python").arg("docker/package.py").args([binary, directory]).args(names))
}

/// Replaces `directory` by one with all files of a release.
pub(crate) fn release(binary: &Path, directory: &Path) -> TaskResult {
    tools::install(&[DEBHELPER, PACKAGING, NODE, NPM])?;
    run(PACKAGING.command("python").arg("docker/release.py").args([binary, directory]))
}

/// Runs all checks, or those named.
pub(crate) fn test(context: &Context) -> TaskResult {
    let cache = cache();
    let arguments = &context.arguments;
    let binary = stripped(&context.binary, &cache.join("stripped"))?;
    debian(&cache.join("debian.tar"))?;
    if ["archives", "deb", "wheel"].iter().any(|check| arguments.selects(check)) {
        release(&binary, &cache.join("packages"))?;
    }
    let mut script = super::script(PYTHON, "tests/deploy");
    if arguments.selects("compose") {
        script.env("METLOG_TEST_RUST_DEMO", example("axum")?);
    }
    run(script.args([binary, cache]).args(&arguments.names))
}

/// Copies both programs without their symbols, which the profile `checks` keeps and a Debian package must not have.
fn stripped(binary: &Path, directory: &Path) -> Result<PathBuf, String> {
    std::fs::create_dir_all(directory).map_err(|error| format!("{}: {error}", directory.display()))?;
    for (name, program) in [("metlog", binary), ("metlog-agent", &binary.with_file_name("metlog-agent"))] {
        run(Command::new("strip").arg(program).arg("-o").arg(directory.join(name)))?;
    }
    Ok(directory.join("metlog"))
}

/// A minimal Debian with systemd: the base of the image's build stage, and the machine on which the package is installed.
fn debian(archive: &Path) -> TaskResult {
    let arguments = [
        "--quiet",
        "--variant=apt",
        "--include=systemd,systemd-sysv,ca-certificates",
        // So that it works behind a caching proxy, whose release files may be past their date.
        "--aptopt=Acquire::Check-Valid-Until false",
        "--aptopt=Acquire::Check-Date false",
        "bookworm",
    ];
    tools::once(archive, &arguments.join(" "), || run(Command::new("mmdebstrap").args(arguments).arg(archive)))
}
