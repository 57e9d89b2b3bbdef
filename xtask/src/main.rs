//! `cargo xtask`: runs the tests that need more than Cargo, the benchmarks, and packaging.
mod arguments;
mod bench;
mod command;
mod configuration;
mod instructions;
mod parallel;
mod paths;
mod release;
mod stages;
mod suite;
mod tidy;
mod tools;
mod workspace;

use arguments::Arguments;
use paths::root;
use stages::Context;
use std::process::ExitCode;
use workspace::{checks_binaries, packaged_binaries};

/// An error is only ever printed.
type TaskResult = Result<(), String>;

const HELP: &str = "\
cargo xtask test [--since COMMIT]            the stages of CI that the change calls for
cargo xtask test --all [--binary FILE]       all stages of CI
cargo xtask test [--binary FILE] STAGE…      those named
cargo xtask test --again …                   even those that have passed with the same inputs
cargo xtask test --keep-going …              even after a stage has failed
cargo xtask test --within MINUTES …          skip the stages that cannot end in time, unless they always run
cargo xtask test --full …                    also the stages that need root, a quiet machine or minutes, all optimised
cargo xtask proven [--full] [--binary FILE] [STAGE…]
                                             each stage's recorded result and duration for the present files
cargo xtask setup [--full] [STAGE…]          install only
cargo xtask pytest [--binary FILE] [-- …]    the system tests named test_*.py, with arguments for pytest
cargo xtask clients [--binary FILE] [NAME…]  the clients in other languages: all, or python, js
cargo xtask otlp [--binary FILE]             OpenTelemetry's own exporters
cargo xtask fabric [--binary FILE] [CASE…]   the mesh on a fabric of network namespaces, as root: all faults, or those named
cargo xtask mesh [--binary FILE]             verdicts of the mesh, and discovery beside a real ZooKeeper
cargo xtask mesh [--binary FILE] [--write FILE] cost | simulation | compare [TOOL…]
                                             measurements of the mesh
cargo xtask tidy                             the house rules that are tests
cargo xtask reference [configuration]        rewrite the manual's generated pages, or only configuration.md
cargo xtask site                             build the manual into target/site, and check its links
cargo xtask tour [--binary FILE]             take the manual's screenshots from the demo
cargo xtask kafka [--binary FILE] [CHECK…]   the Kafka sink against a real broker; `tls` and `cost` run only if named
cargo xtask deploy [--binary FILE] [CHECK…]  everything in docker/, as root: lint, chart, image, archives, wheel, deb, pipeline, compose, cluster
cargo xtask package [--binary FILE] [NAME…]  build packages into dist/: deb, wheel
cargo xtask release [--binary FILE] [--tag TAG]
                                             build archives, packages and their checksums into dist/VERSION/
cargo xtask vendor [--check]                 regenerate the web UI's third-party scripts, or compare them with their packages
cargo xtask page [--binary FILE] [--shots DIR] [VIEW…]
                                             the web UI in a browser, with screenshots of each view
cargo xtask attack [--binary FILE] [NAME…]   attacks on a running metlog: all, or those named
cargo xtask bench [--binary FILE] [--against FILE] [--turns N] [SHAPE…]
                                             the whole process under load, beside another binary in turns
cargo xtask bench [--binary FILE] [--minutes N] [--rate N] [--logs DIR] [--victoria-logs FILE] live
                                             a cluster's logs, searched while they arrive, beside VictoriaLogs; needs faketime
cargo xtask bench [--binary FILE] aged       queries and merging on a week of five hosts, also on a slow store, beside DuckDB
cargo xtask bench [--binary FILE] bucket     the requests of a server on a mock of S3
cargo xtask bench [--binary FILE] [--objects N] [--turns N] cluster
                                             a search and a chart on a slow mock of S3, on one server and on three
cargo xtask bench [--binary FILE] large      large sorts, groups and joins, beside DuckDB
cargo xtask bench [--binary FILE] reports    the shipped reports over 10 million messages, beside DuckDB
cargo xtask bench [--binary FILE] fresh      how long after a send SQL sees the message, beside 100,000 messages a second
cargo xtask bench [--binary FILE] fleet      the same on `serve` with 20 listeners, and what they add to a query
cargo xtask bench [--binary FILE] [--objects N] [--parts NAME] scale
                                             queries over an hour, a day and a month of a large fleet
cargo xtask bench [--binary FILE] shards     merging the trace index of 100 hosts, and finding traces in it
cargo xtask bench [--binary FILE] [--million N] [--turns N] charts
                                             each kind of chart over a week of events
cargo xtask bench [--binary FILE] [--million N] [--turns N] tables
                                             a year's revenue through a report and a CSV file, beside DuckDB, and from a kept table
cargo xtask bench [--binary FILE] [--fluent-bit FILE] host
                                             a listener idle, under a steady load, and flooded in 64 MiB; needs root
cargo xtask bench [--binary FILE] stalls     delays of intake at 300,000 messages a second with 100,000 series
cargo xtask bench [--binary FILE] [--against FILE] [--million N] [--batch N] [--lz4] [--logs DIR] [--victoria-logs FILE] search
                                             six searches in a day of logs, beside ClickHouse and VictoriaLogs
cargo xtask bench [--binary FILE] [--against FILE] [--hosts N] [--hours N] [--prometheus FILE] [--victoria-metrics FILE] series
                                             remote write and PromQL, beside Prometheus and VictoriaMetrics
cargo xtask bench [--binary FILE] [--against FILE] [--hosts N] [--hours N] tags
                                             tagged statsd series through PromQL, Graphite and a page, beside another build
cargo xtask bench [--binary FILE] [--against FILE] [--hosts N] [--hours N] [--minutes N] alerts
                                             the CPU time of 137 alerting rules, beside Debian's Prometheus
cargo xtask bench [--binary FILE] [--against FILE] [--hosts N] [--hours N] points
                                             bytes and CPU time for each OTLP point and statsd timer, beside another build
cargo xtask bench [--binary FILE] --logs DIR patterns
                                             how well `log_pattern` groups the samples in a checkout of loghub
cargo xtask bench [--binary FILE] [--rate N] [--rotel FILE] otlp
                                             spans by OTLP/HTTP into Parquet, beside rotel
cargo xtask bench [--binary FILE] logs       a JSON log file into Parquet, beside the same messages by UDP
cargo xtask bench [--binary FILE] [--megabytes N] [--turns N] files
                                             from a log to the first answer, beside lnav and DuckDB
cargo xtask bench [--binary FILE] [--million N] rules
                                             each input with five rules, and with constant fields, beside none
cargo xtask bench [--binary FILE] shippers   log lines through Loki's and Elasticsearch's APIs, beside /api/messages
cargo xtask bench [--binary FILE] syslog     syslog over TCP into Parquet, beside rsyslog writing a file; needs Debian's rsyslog
cargo xtask bench [--binary FILE] [--split] traces
                                             reading traces among 10 million spans
cargo xtask bench [--binary FILE] lookup     a trace by its id among 100 million spans in 10,000 objects
cargo xtask fuzz [--binary FILE] [--seconds N] [TARGET…]
                                             the decoders under libFuzzer, for ten seconds each by default
cargo xtask instructions                     what the decoders cost, in instructions; needs valgrind

Where no binary is named, the stages of CI use the development build, and the full tier and measurements the profile
`checks`. Only `package` and `release` use the profile `dist`.
metlog-agent is taken from the directory of the binary.";

fn main() -> ExitCode {
    let mut words = std::env::args().skip(1);
    match dispatch(&words.next().unwrap_or_default(), words) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}

fn dispatch(command: &str, words: impl Iterator<Item = String>) -> TaskResult {
    let parse = |known: &[&str]| Arguments::parse(words, known);
    let optimised =
        |arguments: Arguments| arguments.binary_or(checks_binaries).map(|binary| Context { binary, arguments });
    match command {
        "test" => {
            suite::test(&parse(&["--again", "--all", "--binary", "--full", "--keep-going", "--since", "--within"])?)
        }
        "stage" => suite::run_with_limit(&parse(&["--binary"])?),
        "proven" => suite::proven(&parse(&["--binary", "--full"])?),
        "setup" => {
            suite::install(&parse(&["--full"])?)?;
            println!("METLOG_TEST_VENV={}", stages::GRAPHITE.path().display());
            Ok(())
        }
        "tidy" => tidy::check(),
        "site" => tools::install(stages::site::NEEDS).and_then(|()| stages::site::build()),
        "tour" => stages::site::tour(&optimised(parse(&["--binary"])?)?.binary),
        "reference" => reference(&parse(&[])?),
        "clients" | "deploy" | "kafka" | "otlp" => suite::run_one(command, parse(&["--binary"])?),
        "pytest" => {
            let mut arguments = parse(&["--binary"])?;
            if arguments.names.is_empty() {
                arguments.names.push("tests".to_owned());
            }
            suite::run_one(command, arguments)
        }
        "attack" => suite::run_one("attacks", parse(&["--binary"])?),
        "page" => suite::run_one(command, parse(&["--binary", "--shots"])?),
        "fabric" => stages::mesh::measure(&optimised(parse(&["--binary", "--write"])?)?, command),
        "mesh" => {
            let mut arguments = parse(&["--binary", "--write"])?;
            if arguments.names.is_empty() {
                return suite::run_one(command, arguments);
            }
            let measurement = arguments.names.remove(0);
            stages::mesh::measure(&optimised(arguments)?, &measurement)
        }
        "package" => {
            let arguments = parse(&["--binary"])?;
            let binary = arguments.binary_or(packaged_binaries)?;
            stages::deploy::package(&binary, &root().join("dist"), &arguments.names)
        }
        "release" => release::build(&parse(&["--binary", "--tag"])?),
        "vendor" => stages::page::vendor(parse(&["--check"])?.has("--check")),
        "bench" => bench::measure(&parse(&bench::options())?),
        "fuzz" => suite::run_one(command, parse(&["--binary", "--seconds"])?),
        "instructions" => instructions::run(),
        "help" | "--help" => {
            println!("{HELP}");
            Ok(())
        }
        _ => Err(HELP.to_owned()),
    }
}

/// Rewrites the generated pages. Only that of the configuration needs no build of metlog.
fn reference(arguments: &Arguments) -> TaskResult {
    match arguments.names.as_slice() {
        [] => {
            configuration::write()?;
            command::run(workspace::cargo_test(&["--bin", "metlog", "reference::"]).env("METLOG_REWRITE", "1"))
        }
        [name] if name == "configuration" => configuration::write(),
        _ => Err(HELP.to_owned()),
    }
}
