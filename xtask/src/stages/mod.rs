//! The stages of `cargo xtask test`: what each needs, and what it runs. `tests/README.md` describes each stage.
mod attack;
mod clients;
pub(crate) mod deploy;
mod engines;
mod fuzz;
mod kafka;
mod lint;
pub(crate) mod mesh;
mod packages;
pub(crate) mod page;
mod prometheus;
mod promql;
pub(crate) mod pytest;
pub(crate) mod site;
pub(crate) mod subjects;
mod tracing;

use crate::TaskResult;
use crate::arguments::Arguments;
use crate::command::{output, run};
use crate::parallel::cores;
use crate::paths::{cache, root};
use crate::tools::Tool::{Conda, Jars, Node, Python, Root};
use crate::tools::{CHROMIUM, IP, JAVA, NFTABLES, PYTHON, Tool, ZOOKEEPER};
use crate::workspace::{cargo, cargo_test, example};
use Lane::{Alone, Lint, Source, Static, System};
use pytest::{CLUSTER, FLEET, LOGS, METRICS, QUERIES, VIEWS, WAREHOUSE};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

pub(crate) struct Stage {
    pub name: &'static str,
    pub tier: Tier,
    pub lane: Lane,
    pub needs: &'static [Tool],
    /// Returns why the stage can check nothing on this machine, if so. The stage is then reported as skipped.
    pub obstacle: fn() -> Option<String>,
    pub run: fn(&Context) -> TaskResult,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tier {
    /// Deterministic, and needs no root. Most run only after a change that [calls for them](subjects).
    Ci,
    /// Needs root, a quiet machine, another build or minutes of waiting.
    Full,
}

/// When a stage runs. Without a limit of time, the stages of a lane start in the order of [`STAGES`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// First, before anything is built.
    Static,
    /// After the build, whose dependencies clippy reads.
    Lint,
    /// For stages that compile what they test.
    Source,
    /// Several stages run at a time, so they must share no port or directory.
    System,
    /// Last, with the machine to itself.
    Alone,
}

/// A run cannot end before its longest stage does, so further cores go to the tests within the stages.
const SYSTEM_STAGES_MAX: usize = 6;

impl Lane {
    /// How many of the lane's stages run at a time.
    pub(crate) fn width(self) -> usize {
        if self == System { cores().min(SYSTEM_STAGES_MAX) } else { 1 }
    }

    /// How far the lane's stages lower their priority.
    ///
    /// metlog's compactor yields to other work, and here that would be the other tests, which leave it almost no CPU
    /// time. At the lowest priority, no process can yield any further, so all get the same share.
    pub(crate) fn niceness(self) -> u8 {
        if self == System { 19 } else { 0 }
    }

    /// The cores that each of the lane's running stages has for its tests.
    pub(crate) fn cores_per_stage(self) -> usize {
        cores() / self.width()
    }
}

impl Stage {
    /// Whether the stage tests the binary rather than the source.
    pub(crate) fn needs_binary(&self) -> bool {
        !matches!(self.lane, Static | Lint | Source)
    }

    /// A stage that runs for longer is taken to hang, and is ended.
    pub(crate) fn time_limit(&self) -> Duration {
        Duration::from_mins(if self.tier == Tier::Ci { 45 } else { 90 })
    }
}

/// What a running stage is given.
pub(crate) struct Context {
    pub binary: PathBuf,
    /// Empty unless the stage runs as a command of its own.
    pub arguments: Arguments,
}

impl Context {
    /// A script whose first argument is the binary.
    fn script(&self, python: Tool, file: &str) -> Command {
        let mut command = script(python, file);
        command.arg(&self.binary);
        command
    }
}

/// Directories whose modules the scripts import from each other.
const SCRIPT_MODULES: [&str; 4] = ["tests/support", "tests/mesh", "tests/tracing", "benches/pipeline"];

/// A Python script of the repository, in one of the environments.
pub(crate) fn script(python: Tool, file: &str) -> Command {
    let mut command = python.command("python3");
    let modules = std::env::join_paths(SCRIPT_MODULES.map(|directory| root().join(directory))).unwrap_or_default();
    command.arg(root().join(file)).env("PYTHONPATH", modules);
    command
}

pub(crate) const GRAPHITE: Tool = Python("graphite");
pub(crate) const NOTEBOOK: Tool = Python("notebook");
const PYTEST: Tool = Python("pytest");
const CURL: Tool = Tool::System("curl", "curl");
const OPENSSL: Tool = Tool::System("openssl", "openssl");
const RSYNC: Tool = Tool::System("rsync", "rsync");
const RCLONE: Tool = Tool::System("rclone", "rclone");
const STRACE: Tool = Tool::System("strace", "strace");
const FAKETIME: Tool = Tool::System("faketime", "faketime");
const HELM: Tool = Conda("helm", &["kubernetes-helm=4.2.0"]);
const NGINX: Tool = Conda("nginx", &["nginx=1.31.1"]);
const JOURNAL_REMOTE: Tool = Tool::System("/lib/systemd/systemd-journal-remote", "systemd-journal-remote");
const NODE_EXPORTER: Tool = Tool::System("prometheus-node-exporter", "prometheus-node-exporter");
const KUBERNETES: Tool = Conda("kubernetes", &["kubernetes-server=1.34.3", "etcd=3.4.16"]);
const ALERTMANAGER: Tool = Tool::System("prometheus-alertmanager", "prometheus-alertmanager");
const SEAWEEDFS: Tool = Conda("seaweedfs", &["seaweedfs=4.18"]);

const fn ci(name: &'static str, lane: Lane, needs: &'static [Tool], run: fn(&Context) -> TaskResult) -> Stage {
    Stage { name, tier: Tier::Ci, lane, needs, obstacle: || None, run }
}

const fn full(name: &'static str, lane: Lane, needs: &'static [Tool], run: fn(&Context) -> TaskResult) -> Stage {
    Stage { tier: Tier::Full, ..ci(name, lane, needs, run) }
}

#[rustfmt::skip]
pub(crate) const STAGES: &[Stage] = &[
    ci("tidy", Static, site::NEEDS, |_| crate::tidy::check().and_then(|()| formatting()).and_then(|()| site::build())),
    ci("dependencies", Static, &[lint::CARGO_DENY], |_| lint::dependencies()),
    ci("lint", Lint, lint::NEEDS, |_| lint::check()),
    ci("rust", Source, &[], |_| run(&mut cargo_test(&["--no-fail-fast"]))),
    ci("oldest-rust", Source, &[packages::OLDEST_RUST], |_| packages::check_oldest_rust()),
    full("simulations", Source, &[], |_| simulations()),
    Stage { obstacle: lint::missing_advisories, ..full("advisories", Source, &[lint::CARGO_DENY], |_| lint::advisories()) },
    Stage { obstacle: promql::missing_scripts, ..full("promql", Source, &[], |_| promql::test()) },
    full("cases", Source, &[], |_| cases()),
    full("toy", Source, &[], |_| toy()),
    full("crates", Source, &[], |_| packages::check()),
    full("targets", Source, &[], |_| packages::check_targets()),

    // The longest stages come first, so that no stage is left to run by itself at the end.
    ci("page", System, page::NEEDS, page::test),
    ci("clients", System, clients::NEEDS, clients::test),
    ci(VIEWS.stage, System, VIEWS.needs, |it| VIEWS.test(it)),
    ci(LOGS.stage, System, LOGS.needs, |it| LOGS.test(it)),
    ci(FLEET.stage, System, FLEET.needs, |it| FLEET.test(it)),
    ci(WAREHOUSE.stage, System, WAREHOUSE.needs, |it| WAREHOUSE.test(it)),
    ci(QUERIES.stage, System, QUERIES.needs, |it| QUERIES.test(it)),
    ci(METRICS.stage, System, METRICS.needs, |it| METRICS.test(it)),
    ci(CLUSTER.stage, System, CLUSTER.needs, |it| CLUSTER.test(it)),
    ci("pytest", System, &[PYTEST, STRACE, crate::tools::NODE], pytest::others),
    ci("manual", System, &[PYTEST, CURL, RSYNC, NGINX, NODE_EXPORTER, JOURNAL_REMOTE, GRAPHITE, page::BROWSER, CHROMIUM], |it| manual(it, "not full")),
    ci("path", System, &[Python("path"), GRAPHITE, SEAWEEDFS, CURL, crate::tools::NODE], path),
    ci("openapi", System, &[Python("schemathesis")], openapi),
    ci("engines", System, &[Python("engines"), JAVA], |it| run(&mut it.script(Python("engines"), "tests/query/engines.py"))),
    ci("mesh", System, &[mesh::PYTHON, JAVA, ZOOKEEPER], mesh::test),
    ci("kafka", System, kafka::NEEDS, kafka::test),
    ci("graphite", System, &[GRAPHITE], |it| run(&mut it.script(GRAPHITE, "tests/graphite/graphite_oracle.py"))),
    ci("kills", System, &[PYTHON], |it| run(&mut it.script(PYTHON, "tests/pipeline/kills.py"))),
    ci("tracers", System, tracing::TRACERS_NEED, tracing::tracers),
    ci("flight", System, &[NOTEBOOK, Jars("jdbc")], flight),
    ci("iceberg", System, engines::ICEBERG_NEEDS, engines::iceberg),
    ci("otlp", System, tracing::OTLP_NEEDS, tracing::otlp),
    ci("carbon", System, &[GRAPHITE], |_| carbon()),
    ci("s3", System, &[], |_| s3()),
    ci("chart", System, deploy::CHART_NEEDS, deploy::chart),
    ci("alerts", System, &[PYTHON], |it| run(&mut it.script(PYTHON, "tests/query/alerts.py"))),
    ci("statsd", System, &[GRAPHITE, Node("statsd")], statsd),
    ci("notebook", System, &[NOTEBOOK], |it| run(&mut it.script(NOTEBOOK, "tests/query/notebook.py"))),

    full("pytest-full", Alone, &[PYTEST, SEAWEEDFS, Node("azurite"), ALERTMANAGER, HELM, KUBERNETES, Tool::Go("shippers"), OPENSSL], pytest::full),
    full("manual-full", Alone, &[PYTEST, SEAWEEDFS, RCLONE, HELM], |it| manual(it, "full")),
    full("hive", Alone, engines::HIVE_NEEDS, engines::hive),
    full("trino", Alone, engines::TRINO_NEEDS, engines::trino),
    full("spark", Alone, engines::SPARK_NEEDS, engines::spark),
    full("prometheus", Alone, prometheus::NEEDS, prometheus::test),
    full("attacks", Alone, &[NOTEBOOK], attack::test),
    full("directions", Alone, &[Root, PYTHON, IP, NFTABLES], |it| run(&mut it.script(PYTHON, "tests/mesh/mesh_directions.py"))),
    full("fabric", Alone, &[Root, mesh::PYTHON, IP, NFTABLES], |it| run(it.script(mesh::PYTHON, mesh::FABRIC).arg("--short"))),
    full("fuzz", Alone, fuzz::NEEDS, fuzz::test),
    full("deploy", Alone, deploy::NEEDS, deploy::test),
];

fn formatting() -> TaskResult {
    output(&mut cargo(&["fmt", "--all", "--check"])).map(drop)
}

/// The unit tests, with `factor` times the random cases of a long run.
fn long_unit_tests(factor: &str) -> Command {
    let mut test = cargo_test(&["--lib", "--no-fail-fast"]);
    // Unoptimised, the tests of these crates would exceed the time limit of a test program.
    for package in ["metlog-incidents", "metlog-logs"] {
        test.arg("--config").arg(format!("profile.dev.package.{package}.opt-level=1"));
    }
    test.env("METLOG_CASES_FACTOR", factor);
    test
}

/// The tests that run only their first few random cases in the stage `rust`, here with all cases.
fn simulations() -> TaskResult {
    run(long_unit_tests("1").args(["--", "random", "simulation"]))
}

/// The unit tests, with four times as many random cases as the stage `simulations`.
fn cases() -> TaskResult {
    run(long_unit_tests("4").env("METLOG_SCENARIO_SEEDS", "0..300"))
}

/// The tests with one more table and format than users get; see `xtask/src/tidy/registries.rs`.
fn toy() -> TaskResult {
    let mut test = cargo(&[
        "test",
        "--locked",
        "-p",
        "metlog-model",
        "-p",
        "metlog-formats",
        "-p",
        "metlog-sink",
        "-p",
        "metlog-cli",
    ]);
    test.args(["-p", "metlog-test-features", "--features", "metlog-cli/toy,metlog-sink/toy"]);
    run(test.args(["--lib", "--test", "binary", "toy"]))
}

fn carbon() -> TaskResult {
    run(cargo_test(&["--test", "peers", "carbon::", "--", "--ignored"]).env("METLOG_TEST_VENV", GRAPHITE.path()))
}

/// The Rust tests that need the S3 server in `sink/s3-tests`. The first command also builds the server as a program.
fn s3() -> TaskResult {
    run(&mut cargo_test(&["--features", "metlog-s3-tests/run", "--test", "s3"]))?;
    run(&mut cargo_test(&["--test", "binary", "s3::", "--", "--ignored"]))
}

fn flight(context: &Context) -> TaskResult {
    let driver = Jars("jdbc").path().join("flight-sql-jdbc-driver-19.0.0.jar");
    run(context.script(NOTEBOOK, "tests/query/flight.py").arg(driver))
}

/// The commands of the first page and the guides. The stages `path` and `hive` run their own guides.
fn manual(context: &Context, markers: &str) -> TaskResult {
    run(pytest_command(context, PYTEST).args(["-m", markers, "tests/manual"]))
}

/// From the three clients to Graphite and a bucket.
fn path(context: &Context) -> TaskResult {
    run(pytest_command(context, Python("path")).arg("tests/path").env("METLOG_TEST_RUST_EXAMPLE", example("service")?))
}

fn openapi(context: &Context) -> TaskResult {
    let python = Python("schemathesis");
    run(context.script(python, "tests/query/openapi.py").arg(python.path().join("bin/schemathesis")))
}

fn statsd(context: &Context) -> TaskResult {
    run(context.script(GRAPHITE, "tests/graphite/second_opinion.py").arg(Node("statsd").path()))
}

fn pytest_command(context: &Context, python: Tool) -> Command {
    let mut pytest = python.command("pytest");
    pytest.args(["-q", "-c", "tests/pytest.ini"]).env("METLOG_BINARY", &context.binary).env("METLOG_CACHE", cache());
    pytest
}
