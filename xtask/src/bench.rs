//! `cargo xtask bench`: benchmarks of the whole process, on the profile `checks`.
use crate::TaskResult;
use crate::arguments::Arguments;
use crate::command::run;
use crate::stages::{NOTEBOOK, script};
use crate::tools::{self, PYTHON, Tool};
use crate::workspace::{cargo, checks_binaries};

/// Options that are passed on to a script as they are.
const SETTINGS: [&str; 10] = [
    "--million",
    "--megabytes",
    "--batch",
    "--hosts",
    "--hours",
    "--minutes",
    "--rate",
    "--turns",
    "--objects",
    "--parts",
];
/// Options without a value that are passed on to a script as they are.
const SWITCHES: [&str; 3] = ["--lz4", "--split", "--without-lnav"];
/// Options that name a peer's program or other input. Scripts run in the workspace, so they get absolute paths.
const FILES: [&str; 6] = ["--victoria-logs", "--victoria-metrics", "--prometheus", "--fluent-bit", "--rotel", "--logs"];
/// Lets `live` see what remains of its data after a week.
const FAKETIME: Tool = Tool::System("faketime", "faketime");
/// What `files` is compared with.
const LNAV: Tool = Tool::System("lnav", "lnav");
/// What `alerts` is compared with.
const PROMETHEUS: Tool = Tool::System("prometheus", "prometheus");

/// Name, environment, script, and what precedes the binary among its arguments. Any other name is a shape of the flood.
const SCRIPTS: &[(&str, Tool, &str, &[&str])] = &[
    ("live", PYTHON, "benches/query/bench_live.py", &["--binary"]),
    ("aged", NOTEBOOK, "benches/warehouse/bench_aged.py", &["--binary"]),
    ("bucket", PYTHON, "benches/warehouse/bench_bucket.py", &["--binary"]),
    ("reports", NOTEBOOK, "benches/query/bench_reports.py", &[]),
    ("fresh", PYTHON, "benches/pipeline/bench_fresh.py", &[]),
    ("fleet", PYTHON, "benches/fleet/bench_fleet.py", &[]),
    ("scale", NOTEBOOK, "benches/fleet/bench_scale.py", &[]),
    ("shards", NOTEBOOK, "benches/fleet/bench_shards.py", &[]),
    ("cluster", NOTEBOOK, "benches/query/bench_cluster.py", &[]),
    ("host", NOTEBOOK, "benches/pipeline/bench_host.py", &[]),
    ("traces", NOTEBOOK, "benches/query/bench_traces.py", &["--binary"]),
    ("logs", PYTHON, "benches/pipeline/bench_logs.py", &[]),
    ("files", NOTEBOOK, "benches/pipeline/bench_files.py", &[]),
    ("search", Tool::Python("search"), "benches/query/bench_search.py", &["--binary"]),
    ("charts", PYTHON, "benches/query/bench_charts.py", &["--binary"]),
    ("tables", NOTEBOOK, "benches/query/bench_tables.py", &["--binary"]),
    ("pages", PYTHON, "benches/query/bench_pages.py", &["--binary"]),
    ("patterns", PYTHON, "benches/query/bench_patterns.py", &["--binary"]),
    ("words", PYTHON, "benches/query/bench_words.py", &["--binary"]),
    ("otlp", PYTHON, "benches/pipeline/otlp_bench.py", &["--binary"]),
    ("points", PYTHON, "benches/pipeline/bench_points.py", &[]),
    ("series", PYTHON, "benches/query/bench_series.py", &[]),
    ("tags", PYTHON, "benches/query/bench_tags.py", &[]),
    ("alerts", PYTHON, "benches/query/bench_alerts.py", &[]),
    ("shippers", PYTHON, "benches/pipeline/bench_shippers.py", &[]),
    ("rules", PYTHON, "benches/pipeline/bench_rules.py", &[]),
    ("syslog", PYTHON, "benches/pipeline/bench_syslog.py", &[]),
    ("lookup", NOTEBOOK, "benches/query/bench_lookup.py", &["--binary"]),
    ("large", NOTEBOOK, "benches/query/bench_large.py", &["--binary"]),
];

/// The options that `cargo xtask bench` accepts.
pub(crate) fn options() -> Vec<&'static str> {
    [&["--binary", "--against"][..], &SWITCHES, &SETTINGS, &FILES].concat()
}

pub(crate) fn measure(arguments: &Arguments) -> TaskResult {
    if let Some((name, python, file, before)) =
        SCRIPTS.iter().find(|(name, ..)| arguments.names.iter().any(|named| named == name))
    {
        tools::install(&[*python])?;
        if *name == "live" {
            tools::install(&[FAKETIME])?;
        }
        if *name == "files" {
            tools::install(&[LNAV])?;
        }
        if *name == "alerts" {
            tools::install(&[PROMETHEUS])?;
        }
        let mut script = script(*python, file);
        script.args(*before).arg(arguments.binary_or(checks_binaries)?);
        script.args(SETTINGS.iter().flat_map(|setting| arguments.forward(setting)));
        script.args(SWITCHES.into_iter().filter(|switch| arguments.has(switch)));
        for option in FILES.into_iter().chain(["--against"]) {
            if let Some(path) = arguments.file(option)? {
                script.arg(option).arg(path);
            }
        }
        return run(&mut script);
    }
    let mut flood =
        cargo(&["bench", "--profile", "checks", "--locked", "--package", "metlog-cli", "--bench", "flood", "--"]);
    for option in ["--binary", "--against"] {
        if let Some(binary) = arguments.file(option)? {
            flood.arg(option).arg(binary);
        }
    }
    run(flood.args(arguments.forward("--turns")).args(&arguments.names))
}
