//! Measures how long the server stalls while it receives 300,000 messages a second.
//!
//! Two things may disturb the server meanwhile: it flushes 100,000 statsd series at the end of each window, and
//! `/metrics` is scraped.
//!
//! The server appends received messages in batches to its journal on disk. A *pause* is the time between two appends.
//! The *delay* of a message is `received_at - timestamp` of its row: the time from the sender to the journal. It
//! includes the pauses, the receiver's 1 ms of batching, and time that the sender spent waiting for a core.
use crate::process::Process;
use crate::shapes::{STEADY_MESSAGES_PER_SECOND, pace, send_wire};
use std::net::UdpSocket;
use std::path::Path;
use std::time::{Duration, Instant};

/// The length of a run, which covers three statsd windows.
const DURATION: Duration = Duration::from_secs(30);
const SERIES: usize = 100_000;
const LINES_PER_DATAGRAM: usize = 40;
/// At this rate, each series gets two values in each window.
const LINES_PER_SECOND: u64 = 20_000;
const SCRAPE_INTERVAL: Duration = Duration::from_millis(50);
const DELAYS: &str = "select cast(received_at as bigint) - cast(timestamp as bigint) as micros from messages";
/// Selects the pauses between appends. The messages of one append do not share a `received_at`, but are stamped a
/// microsecond apart. So the query rounds the times down to 0.1 ms, and takes only a gap of more than one such step for
/// a pause.
const PAUSES: &str = "select micros from (select t - lag(t) over (order by t) as micros \
                      from (select distinct cast(received_at as bigint) div 100 * 100 as t from messages)) where micros > 100";

/// The header for the rows that [`run`] prints.
pub(crate) const HEAD: &str = "| binary | pause p99.9 ms | delay p50 ms | p99 | p99.9 | max | dropped | `/metrics` p99 ms | peak MiB |\n|---|---|---|---|---|---|---|---|---|";

/// Measures one run and prints its row.
pub(crate) fn run(name: &str, binary: &Path) {
    let folder = tempfile::tempdir().unwrap();
    let process = Process::start(binary, folder.path(), crate::WINDOW);
    let until = Instant::now() + DURATION;
    let scrapes = std::thread::scope(|scope| {
        scope.spawn(|| send_wire(&crate::connected(process.metlog), until, Some(STEADY_MESSAGES_PER_SECOND)));
        scope.spawn(|| send_series(&crate::connected(process.statsd), until));
        scrape(&process, until)
    });
    let ledger = process.drained();
    assert_eq!(ledger["rejected"], 0, "{ledger}");
    let peak_mib = process.peak_mib();
    let delays = histogram(&process, DELAYS);
    let pause = quantile(&histogram(&process, PAUSES), 0.999);
    let [p50, p99, p999, max] = [0.5, 0.99, 0.999, 1.0].map(|share| quantile(&delays, share));
    let dropped = &ledger["dropped_by_kernel"];
    let scrape = quantile(&scrapes, 0.99);
    println!(
        "| {name} | {pause:.1} | {p50:.1} | {p99:.1} | {p999:.1} | {max:.1} | {dropped} | {scrape:.1} | {peak_mib} |"
    );
}

/// Counts the values of the query's column `micros` in buckets of 0.1 ms. Returns each bucket's upper bound in
/// milliseconds and its count, in ascending order.
fn histogram(process: &Process, query: &str) -> Vec<(f64, u64)> {
    let counted = format!(
        "select micros div 100 + 1 as tenths, count(*) as n from ({query}) where micros is not null group by 1 order by 1"
    );
    process
        .sql(&counted)
        .iter()
        .map(|row| (row["tenths"].as_f64().unwrap() / 10.0, row["n"].as_u64().unwrap()))
        .collect()
}

fn send_series(socket: &UdpSocket, until: Instant) {
    let lines: Vec<String> =
        (0..SERIES).map(|n| format!("svc.series{n}:{}|{}\n", n % 97, ["ms", "c", "g"][n % 3])).collect();
    let begun = Instant::now();
    for (sent, lines) in lines.chunks(LINES_PER_DATAGRAM).cycle().take_while(|_| Instant::now() < until).enumerate() {
        socket.send(lines.concat().as_bytes()).unwrap();
        pace(begun, (sent * LINES_PER_DATAGRAM) as u64, Some(LINES_PER_SECOND));
    }
}

/// Scrapes `/metrics` until the deadline. Returns the sorted response times in milliseconds, each with a count of 1.
fn scrape(process: &Process, until: Instant) -> Vec<(f64, u64)> {
    let mut times = Vec::new();
    while Instant::now() < until {
        let begun = Instant::now();
        process.request("GET /metrics", "");
        times.push((begun.elapsed().as_secs_f64() * 1e3, 1));
        std::thread::sleep(SCRAPE_INTERVAL);
    }
    times.sort_by(|a, b| a.0.total_cmp(&b.0));
    times
}

/// Returns the quantile `share` (0 to 1) of a sorted list of values and counts.
fn quantile(histogram: &[(f64, u64)], share: f64) -> f64 {
    let mut left = (histogram.iter().map(|(_, count)| count).sum::<u64>() as f64 * share).ceil() as u64;
    let reaches = |(_, count): &&(f64, u64)| {
        left = left.saturating_sub(*count);
        left == 0
    };
    histogram.iter().find(reaches).unwrap().0
}
