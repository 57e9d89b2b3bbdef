//! `cargo xtask instructions`: decoder instruction counts, from valgrind. Unlike timings, these are stable on a busy
//! machine, so even a one percent regression shows.
use crate::workspace::cargo;

/// The cases used from `benches/micro/decode.rs` decode this many messages or lines, or nearly so.
const ROWS: u64 = 8_192;
const CASES: [&str; 13] = [
    "statsd/counter many",
    "statsd/mixed many",
    "statsd/dogstatsd many",
    "statsd/packed many",
    "statsd/set many",
    "syslog/rfc3164 to rows",
    "syslog/rfc5424 to rows",
    "syslog/structured to rows",
    "scrape/text",
    "scrape/openmetrics",
    "metlog_json/flat to batch",
    "metlog_json/nested to batch",
    "wire/to batch",
];
/// Matches no case, to measure the program's baseline.
const NOTHING: &str = "no such case";

/// Prints the table.
///
/// # Errors
/// If valgrind is missing, or the benchmark cannot be run.
pub(crate) fn run() -> Result<(), String> {
    let count = |case: &str| {
        let mut bench = cargo(&["bench", "--locked", "--quiet", "--package", "metlog-benches", "--features", "run"]);
        // Run only this case, once.
        bench.args(["--profile", "checks", "--bench", "decode", "--", "--test", "--exact", case]);
        bench.env(runner(), "valgrind --tool=callgrind --callgrind-out-file=/dev/null");
        let output = bench.output().map_err(|error| format!("cargo: {error}"))?;
        let said = String::from_utf8_lossy(&output.stderr);
        let collected = said.lines().find_map(|line| line.split_once("Collected :")).map(|(_, count)| count.trim());
        let counted = collected.and_then(|count| count.parse::<u64>().ok());
        counted.ok_or_else(|| format!("valgrind counted nothing for {case}; is it installed?\n{said}"))
    };
    let nothing = count(NOTHING)?;
    println!("| case | instructions for a message or line |\n|---|---|");
    for case in CASES {
        println!("| {case} | {} |", count(case)?.saturating_sub(nothing) / ROWS);
    }
    Ok(())
}

/// The variable that sets Cargo's runner on this machine.
fn runner() -> String {
    format!("CARGO_TARGET_{}_UNKNOWN_LINUX_GNU_RUNNER", std::env::consts::ARCH.to_uppercase())
}
