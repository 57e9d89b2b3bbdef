//! Runs the test scripts of Prometheus's own evaluator against ours. `docs/reference/prometheus.md` has the results.
use crate::TaskResult;
use crate::command::run;
use crate::workspace::cargo_test;
use std::ffi::OsString;

/// The variable that names the directory of the scripts.
const SCRIPTS: &str = "METLOG_TEST_PROMQL_SCRIPTS";

fn scripts() -> Option<OsString> {
    std::env::var_os(SCRIPTS).filter(|directory| !directory.is_empty())
}

fn advice() -> String {
    format!("set {SCRIPTS} to the directory promql/promqltest/testdata of Prometheus 3.14.0")
}

/// Why the stage is skipped, if it is.
pub(super) fn missing_scripts() -> Option<String> {
    scripts().is_none().then(advice)
}

pub(super) fn test() -> TaskResult {
    let named = scripts().ok_or_else(advice)?;
    // The test runs in its crate's directory, where a relative path would mean something else.
    let scripts = std::fs::canonicalize(&named).map_err(|error| format!("{SCRIPTS}: {}: {error}", named.display()))?;
    run(cargo_test(&["--lib", "prometheus_scripts_pass", "--", "--ignored"]).env(SCRIPTS, scripts))
}
