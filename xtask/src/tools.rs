//! Installs what stages need besides Rust, into the cache directory. Versions are pinned in `tests/environments`, so that
//! tests fail because of our changes and not upstream's.
use crate::TaskResult;
use crate::command::{output, run};
use crate::paths::{cache, read, root};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Something that a stage needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tool {
    /// A program on the PATH or an absolute path, and the Debian package that has it.
    System(&'static str, &'static str),
    /// A virtual environment with the packages of `tests/environments/python/NAME.txt`.
    Python(&'static str),
    /// A virtual environment for the Python client's tests, which pin their own packages.
    PythonClient,
    /// The unpacked source distribution of a package on PyPI, by name and version.
    PythonSource(&'static str, &'static str),
    /// The packages of `tests/environments/node/NAME/package.json`.
    Node(&'static str),
    /// The jars that `tests/environments/java/NAME/pom.xml` depends on.
    Jars(&'static str),
    /// A directory with the program of `tests/environments/go/NAME/main.go`, or else the tools of the `go.mod` there.
    Go(&'static str),
    /// A named directory with these packages from conda-forge.
    Conda(&'static str, &'static [&'static str]),
    /// Not something to install: the stage must run as root.
    Root,
}

pub(crate) const PYTHON: Tool = Tool::System("python3", "python3");
pub(crate) const NODE: Tool = Tool::System("node", "nodejs");
pub(crate) const NPM: Tool = Tool::System("npm", "npm");
pub(crate) const JAVA: Tool = Tool::System("javac", "default-jdk-headless");
const GO: Tool = Tool::System("go", "golang-go");
/// The last releases of graphite-web, carbon and Jaeger's clients do not run on a current Python.
const OLD_ENVIRONMENTS: [&str; 2] = ["graphite", "tracers"];
const OLD_PYTHON: Tool = Tool::Conda("old-python", &["python=3.11"]);
/// Installs Python packages in a fraction of pip's time, and stores each once for all environments.
const UV: &str = "uv==0.14.1";
pub(crate) const CHROMIUM: Tool = Tool::System("chromium", "chromium");
pub(crate) const ZOOKEEPER: Tool = Tool::System("/usr/share/java/zookeeper.jar", "zookeeper");
pub(crate) const IP: Tool = Tool::System("ip", "iproute2");
pub(crate) const NFTABLES: Tool = Tool::System("nft", "nftables");

/// Installs whichever of these is missing.
pub(crate) fn install(tools: &[Tool]) -> TaskResult {
    tools.iter().try_for_each(|tool| tool.install())
}

/// Installs the tools of several stages, and returns a result for each stage.
pub(crate) fn install_each(stages: &[&[Tool]]) -> Vec<TaskResult> {
    // Each run of apt takes seconds. If this one fails, the stages that lack a package report why.
    _ = install_system_packages(stages.iter().copied().flatten());
    stages.iter().map(|tools| install(tools)).collect()
}

/// Installs the missing Debian packages among these tools.
fn install_system_packages<'a>(tools: impl IntoIterator<Item = &'a Tool>) -> TaskResult {
    let mut missing = BTreeSet::new();
    for tool in tools {
        if let Tool::System(program, package) = tool
            && !is_installed(program)
        {
            missing.insert(*package);
        }
    }
    if missing.is_empty() { Ok(()) } else { apt(&Vec::from_iter(missing)) }
}

impl Tool {
    /// Where it is once installed.
    pub(crate) fn path(self) -> PathBuf {
        match self {
            Tool::System(program, _) => program.into(),
            Tool::Python(name) => cache().join("python").join(name),
            Tool::PythonClient => cache().join("python/client"),
            Tool::PythonSource(name, _) => cache().join("sources").join(name),
            Tool::Node(name) => cache().join("node").join(name).join("node_modules"),
            Tool::Jars(name) => cache().join("java").join(name),
            Tool::Go(name) => cache().join("go").join(name),
            Tool::Conda(name, _) => cache().join("conda").join(name),
            Tool::Root => PathBuf::new(),
        }
    }

    /// A command for one of its programs.
    pub(crate) fn command(self, program: &str) -> Command {
        Command::new(match self {
            Tool::System(..) => program.into(),
            Tool::Node(_) => self.path().join(".bin").join(program),
            _ => self.path().join("bin").join(program),
        })
    }

    fn install(self) -> TaskResult {
        let path = self.path();
        match self {
            Tool::System(..) => install_system_packages([&self]),
            Tool::Python(name) => {
                let requirements = root().join(format!("tests/environments/python/{name}.txt"));
                virtual_environment(&path, &interpreter(name)?, &requirements)
            }
            Tool::PythonClient => {
                // uWSGI links to libpython, which our Python 3.15 lacks, so these tests have a version of their own.
                let version = read("clients/python/.python-version")?;
                virtual_environment(&path, version.trim(), &root().join("clients/python/requirements-test.txt"))
            }
            Tool::PythonSource(name, version) => once(&path, version, || {
                Tool::PythonClient.install()?;
                // With `--no-binary :all:`, pip would also build the package's build tools from their sources.
                let download = ["download", "--quiet", "--disable-pip-version-check", "--no-deps", "--no-binary", name];
                run(Tool::PythonClient
                    .command("pip")
                    .args(download)
                    .arg(format!("{name}=={version}"))
                    .arg("-d")
                    .arg(&path))?;
                let archive = path.join(format!("{name}-{version}.tar.gz"));
                run(Command::new("tar").args(["--strip-components=1", "-xzf"]).arg(archive).arg("-C").arg(&path))
            }),
            Tool::Node(name) => {
                install(&[NODE, NPM])?;
                let source = root().join("tests/environments/node").join(name);
                let directory = cache().join("node").join(name);
                once(&directory, &read(source.join("package.json"))?, || {
                    run(Command::new("cp").arg("-RT").args([&source, &directory]))?;
                    let options = ["install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefix"];
                    run(Command::new("npm").args(options).arg(&directory))
                })
            }
            Tool::Jars(name) => {
                install(&[JAVA, Tool::System("mvn", "maven")])?;
                let pom = format!("tests/environments/java/{name}/pom.xml");
                once(&path, &read(&pom)?, || {
                    let into = format!("-DoutputDirectory={}", path.display());
                    run(Command::new("mvn").args(["-q", "-B", "-f", &pom, "dependency:copy-dependencies", &into]))
                })
            }
            Tool::Go(name) => go_programs(&path, &root().join("tests/environments/go").join(name)),
            Tool::Conda(_, packages) => once(&path, &packages.join(" "), || {
                if !is_installed("micromamba") {
                    return Err(format!("install micromamba, which installs {} from conda-forge", packages.join(", ")));
                }
                let create = ["create", "-q", "-y", "-c", "conda-forge", "-p"];
                run(Command::new("micromamba").args(create).arg(&path).args(packages))
            }),
            Tool::Root if is_root() => Ok(()),
            Tool::Root => Err("this stage needs root".to_owned()),
        }
    }
}

/// Builds the module in `source` if it is a program, and otherwise the tools that it depends on.
fn go_programs(directory: &Path, source: &Path) -> TaskResult {
    let main = read(source.join("main.go")).ok();
    let arguments = match main {
        // Optimising it would take longer than its test runs.
        Some(_) => ["-gcflags=all=-N -l", "."],
        // The tag leaves the clouds' service discovery out of Prometheus.
        None => ["-tags=remove_all_sd", "tool"],
    };
    once(directory, &(read(source.join("go.mod"))? + &main.unwrap_or_default()), || {
        GO.install()?;
        let mut build = GO.command("go");
        build.args(["build", "-C"]).arg(source).arg("-o").arg(directory.join("")).args(arguments);
        run(build.env("GOWORK", "off").env("CGO_ENABLED", "0"))
    })
}

/// The Python of an environment, as uv's `--python` takes it: the version in a `.python-version`, or a program.
fn interpreter(environment: &str) -> Result<String, String> {
    if OLD_ENVIRONMENTS.contains(&environment) {
        OLD_PYTHON.install()?;
        return Ok(OLD_PYTHON.path().join("bin/python3").display().to_string());
    }
    // The requirements of `iceberg` say why it has a version of its own.
    let file = if environment == "iceberg" { "tests/engines/.python-version" } else { ".python-version" };
    Ok(read(file)?.trim().to_owned())
}

/// Creates a Python environment with the packages of a requirements file.
fn virtual_environment(directory: &Path, interpreter: &str, requirements: &Path) -> TaskResult {
    PYTHON.install()?;
    once(directory, &format!("{interpreter}\n{}", read(requirements)?), || {
        run(uv()?.args(["venv", "--no-project", "--python", interpreter]).arg(directory))?;
        let mut install = uv()?;
        install.args(["pip", "install", "--python"]).arg(directory).arg("--requirements").arg(requirements);
        // Optimising the extensions that come as source would take longer than their tests run.
        run(install.env("CFLAGS", "-O0"))
    })
}

/// Installs uv, and returns a command for it that uses the system's Python and certificates.
fn uv() -> Result<Command, String> {
    let directory = cache().join("python/uv");
    once(&directory, UV, || {
        // Debian's `python3` lacks this part of the standard library.
        if output(Command::new("python3").args(["-c", "import ensurepip"])).is_err() {
            apt(&["python3-venv"])?;
        }
        run(Command::new("python3").args(["-m", "venv"]).arg(&directory))?;
        run(Command::new(directory.join("bin/pip")).args(["install", "--quiet", "--disable-pip-version-check", UV]))
    })?;
    let mut command = Command::new(directory.join("bin/uv"));
    // The environments link to the files in uv's cache, which must therefore be on their file system.
    command.args(["--quiet", "--no-managed-python", "--system-certs", "--cache-dir"]).arg(cache().join("uv"));
    Ok(command)
}

/// Removes `directory` and runs `install`, unless the stamp beside it shows that exactly these `pins` are installed.
pub(crate) fn once(directory: &Path, pins: &str, install: impl FnOnce() -> TaskResult) -> TaskResult {
    let stamp = directory.with_extension("installed");
    if directory.exists() && std::fs::read_to_string(&stamp).is_ok_and(|installed| installed == pins) {
        return Ok(());
    }
    let failed = |error: std::io::Error| format!("{}: {error}", stamp.display());
    _ = std::fs::remove_file(&stamp);
    _ = std::fs::remove_dir_all(directory);
    directory.parent().map_or(Ok(()), std::fs::create_dir_all).map_err(failed)?;
    install()?;
    std::fs::write(&stamp, pins).map_err(failed)
}

fn is_installed(program: &str) -> bool {
    // Debian leaves `/usr/sbin` off an ordinary user's PATH. Joining an absolute path gives that path.
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).chain(["/usr/sbin".into()]).any(|directory| directory.join(program).exists())
}

fn is_root() -> bool {
    output(Command::new("id").arg("-u")).is_ok_and(|user| user.trim() == "0")
}

/// Installs system packages for root on Debian; anyone else is told the command.
fn apt(packages: &[&str]) -> TaskResult {
    let advice = format!("run: sudo apt-get install {}", packages.join(" "));
    if !is_root() || !is_installed("apt-get") {
        return Err(format!("a system package is missing; {advice}"));
    }
    let apt =
        |arguments: &[&str]| run(Command::new("apt-get").args(arguments).env("DEBIAN_FRONTEND", "noninteractive"));
    apt(&["update", "-qq"])
        .and_then(|()| apt(&[&["install", "-y", "-qq"], packages].concat()))
        .map_err(|why| format!("{why}\n{advice}"))
}
