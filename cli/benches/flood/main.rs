//! Floods a whole process over loopback and measures messages per CPU second, losses and memory.
//!
//!     cargo xtask bench [--binary FILE] [--against FILE] [--turns N] [SHAPE…]
//!
//! Runs `metlog up` in an empty folder, and sends from a single thread for a few seconds. The server first writes each
//! message to its journal on disk, and stores it from there. Once the journal is empty, the received count is divided
//! by the server's user and system time. With `--against` the two binaries take turns: machines are noisy, so only
//! back-to-back runs are comparable.
//!
//! The module `shapes` lists the kinds of traffic. The output is the table in `docs/internals/benchmarks.md`. For the
//! statsd shapes, the other binary may be `brubeck`, GitHub's statsd server.
#![allow(clippy::unwrap_used, reason = "a benchmark that cannot run shall say where")]
mod brubeck;
mod jaeger;
mod process;
mod shapes;
mod stalls;

use process::Process;
use shapes::{SHAPES, Shape, To};
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long each run sends for.
const SECONDS: u64 = 8;
/// The interval over which statsd values are added up. This length is the default of both statsd and metlog.
const WINDOW: &str = "10s";

/// The result of one run.
struct RunResult {
    sent: u64,
    received: u64,
    rejected: u64,
    dropped: u64,
    cpu_seconds: f64,
    peak_mib: u64,
}

impl RunResult {
    fn millions(&self) -> f64 {
        self.received as f64 / self.cpu_seconds / 1e6
    }
}

fn connected(port: u16) -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.connect(("127.0.0.1", port)).unwrap();
    socket
}

fn run(binary: &Path, shape: &Shape) -> RunResult {
    if binary.ends_with("brubeck") {
        return brubeck::run(binary, shape);
    }
    let folder = tempfile::tempdir().unwrap();
    let process = Process::start(binary, folder.path(), WINDOW);
    let port = match shape.to {
        To::Metlog => process.metlog,
        To::Statsd => process.statsd,
        To::Jaeger => process.jaeger,
    };
    let socket = connected(port);
    let before = process.cpu_seconds();
    let sent = (shape.send)(&socket, Instant::now() + Duration::from_secs(SECONDS));
    let ledger = process.drained();
    let count = |column: &str| ledger[column].as_u64().unwrap();
    RunResult {
        sent,
        received: count("received"),
        rejected: count("rejected"),
        // The kernel drops datagrams; a full journal drops messages.
        dropped: count("dropped_by_kernel") + count("dropped"),
        cpu_seconds: process.cpu_seconds() - before,
        peak_mib: process.peak_mib(),
    }
}

/// The command-line options.
struct Asked {
    binary: PathBuf,
    against: Option<PathBuf>,
    turns: usize,
    shapes: Vec<&'static Shape>,
    stalls: bool,
}

fn asked() -> Result<Asked, String> {
    let mut asked = Asked {
        binary: env!("CARGO_BIN_EXE_metlog").into(),
        against: None,
        turns: 1,
        shapes: Vec::new(),
        stalls: false,
    };
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().ok_or_else(|| format!("{argument} needs a value"));
        match argument.as_str() {
            // Cargo passes this flag to every benchmark.
            "--bench" => (),
            "--binary" => asked.binary = value()?.into(),
            "--against" => asked.against = Some(value()?.into()),
            "--turns" => asked.turns = value()?.parse().map_err(|_| "--turns needs a number".to_owned())?,
            "stalls" => asked.stalls = true,
            name => asked.shapes.push(SHAPES.iter().find(|shape| shape.name == name).ok_or_else(|| {
                let names: Vec<_> = SHAPES.iter().map(|shape| shape.name).collect();
                format!("`{name}` is not a shape; expected one of: {}", names.join(", "))
            })?),
        }
    }
    if asked.shapes.is_empty() {
        asked.shapes = SHAPES.iter().collect();
    }
    Ok(asked)
}

/// Formats the minimum and maximum, as a single value if they print the same.
fn range(values: impl Iterator<Item = f64> + Clone, digits: usize) -> String {
    let least = values.clone().fold(f64::INFINITY, f64::min);
    let most = values.fold(f64::NEG_INFINITY, f64::max);
    let [least, most] = [least, most].map(|value| format!("{value:.digits$}"));
    if least == most { least } else { format!("{least} to {most}") }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    if values.len() % 2 == 1 { values[middle] } else { (values[middle - 1] + values[middle]) / 2.0 }
}

fn row(name: &str, outcomes: &[RunResult], ratio: &str) {
    println!(
        "| {name} | {} | {} | {} | {} | {} |{ratio}",
        range(outcomes.iter().map(RunResult::millions), 2),
        range(outcomes.iter().map(|outcome| 100.0 * outcome.received as f64 / outcome.sent as f64), 2),
        outcomes.iter().map(|outcome| outcome.dropped).sum::<u64>(),
        outcomes.iter().map(|outcome| outcome.rejected).sum::<u64>(),
        range(outcomes.iter().map(|outcome| outcome.peak_mib as f64), 0),
    );
}

fn main() {
    let asked = asked().unwrap_or_else(|why| {
        eprintln!("{why}");
        std::process::exit(2);
    });
    if asked.stalls {
        println!("{}", stalls::HEAD);
        for _ in 0..asked.turns.max(1) {
            stalls::run("this", &asked.binary);
            asked.against.iter().for_each(|binary| stalls::run("against", binary));
        }
        return;
    }
    let ratio_head = if asked.against.is_some() { (" ratio |", "---|") } else { ("", "") };
    println!(
        "| what | million a CPU second | received, % of sent | dropped | rejected | peak MiB |{}\n|---|---|---|---|---|---|{}",
        ratio_head.0, ratio_head.1
    );
    for shape in asked.shapes {
        let mut ours = Vec::new();
        let mut theirs = Vec::new();
        for _ in 0..asked.turns.max(1) {
            ours.push(run(&asked.binary, shape));
            theirs.extend(asked.against.iter().map(|binary| run(binary, shape)));
        }
        let ratios: Vec<f64> =
            ours.iter().zip(&theirs).map(|(ours, theirs)| ours.millions() / theirs.millions()).collect();
        if ratios.is_empty() {
            row(shape.what, &ours, "");
        } else {
            let spread = range(ratios.iter().copied(), 2);
            row(shape.what, &ours, &format!(" {:.2} ({spread}) |", median(ratios)));
            row(&format!("{}: against", shape.name), &theirs, " |");
        }
    }
}
