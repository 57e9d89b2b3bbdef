//! `cargo xtask bench`: benchmarks of the whole process, on the release binary.
use crate::Outcome;
use crate::arguments::Arguments;
use crate::command::run;
use crate::stages::{NOTEBOOK, script};
use crate::tools::{self, PYTHON, Tool};
use crate::workspace::{cargo, release_binary};

/// Name, environment, script, and what precedes the binary among its arguments. Any other name is a shape of the flood.
const SCRIPTS: &[(&str, Tool, &str, &[&str])] = &[
    ("aged", NOTEBOOK, "benches/warehouse/bench_aged.py", &["--binary"]),
    ("reports", NOTEBOOK, "benches/query/bench_reports.py", &[]),
    ("fresh", PYTHON, "benches/pipeline/bench_fresh.py", &[]),
    ("fleet", PYTHON, "benches/fleet/bench_fleet.py", &[]),
    ("host", NOTEBOOK, "benches/pipeline/bench_host.py", &[]),
    ("traces", NOTEBOOK, "benches/query/bench_traces.py", &["--binary"]),
    ("logs", PYTHON, "benches/pipeline/bench_logs.py", &[]),
    ("search", Tool::Python("search"), "benches/query/bench_search.py", &["--binary"]),
    ("series", PYTHON, "benches/query/bench_series.py", &[]),
    ("shippers", PYTHON, "benches/pipeline/bench_shippers.py", &[]),
    ("syslog", PYTHON, "benches/pipeline/bench_syslog.py", &[]),
    ("lookup", NOTEBOOK, "benches/query/bench_lookup.py", &["--binary"]),
];

pub fn measure(arguments: &Arguments) -> Outcome {
    if let Some((_, python, file, before)) =
        SCRIPTS.iter().find(|(name, ..)| arguments.names.iter().any(|named| named == name))
    {
        tools::install(&[*python])?;
        let mut script = script(*python, file);
        script.args(*before).arg(arguments.binary_or(release_binary)?).args(arguments.forward("--million"));
        script.args(arguments.forward("--batch")).args(arguments.has("--lz4").then_some("--lz4"));
        script.args(arguments.forward("--hosts")).args(arguments.forward("--hours"));
        for peer in ["--victoria-logs", "--victoria-metrics", "--prometheus"] {
            if let Some(binary) = arguments.file(peer)? {
                script.arg(peer).arg(binary);
            }
        }
        return run(&mut script);
    }
    let mut flood = cargo(&["bench", "--locked", "--package", "metlog-cli", "--bench", "flood", "--"]);
    for option in ["--binary", "--against"] {
        if let Some(binary) = arguments.file(option)? {
            flood.arg(option).arg(binary);
        }
    }
    run(flood.args(arguments.forward("--turns")).args(&arguments.names))
}
