//! Runs the test scripts of Prometheus's own evaluator against ours.
use crate::TaskResult;
use crate::command::{output, run};
use crate::tools::Tool;
use crate::workspace::cargo_test;
use std::path::Path;

/// It only downloads, so any version will do.
pub const GO: Tool = Tool::System("go", "golang-go");

/// Prometheus 3.14.0. `docs/prometheus.md` has the results for this version.
pub const MODULE: &str = "github.com/prometheus/prometheus@v0.314.0";

pub fn test() -> TaskResult {
    output(GO.command("go").args(["mod", "download", MODULE]))?;
    let modules = output(GO.command("go").args(["env", "GOMODCACHE"]))?;
    let scripts = Path::new(modules.trim()).join(MODULE).join("promql/promqltest/testdata");
    run(cargo_test(&["--lib", "prometheus_scripts_pass", "--", "--ignored"]).env("METLOG_TEST_PROMQL_SCRIPTS", scripts))
}
