//! Tests the two counters in which a listener stores its clients' losses, by logger and statsd window.
//!
//! `metlog_lost_datagrams` counts the gaps in each sender's sequence numbers. `metlog_dropped_by_clients` counts the
//! messages that senders report as dropped. The counters' rows must be the same after a replay, and must not count as
//! messages in the ledger.
//!
//! The clock starts at 1,000 seconds. A window lasts one second, and a segment is sealed after three.
use super::{SimulatedClock, open};
use crate::pipeline::tests::{finish_background_work, record_stored};
use crate::pipeline::{IngestOutcome, Pipeline};
use metlog_formats::metlog_json::RECORD_CODE;
use metlog_model::table::Table;
use metlog_model::time::SECOND;
use metlog_model::window::MetricData;
use metlog_model::wire::v1::{Draft, Encoder};

/// The numbers that a sender reports about itself.
struct Report {
    sender: u64,
    /// The datagram's sequence number, from 0. In a heartbeat, the number of the sender's next datagram.
    sequence: u64,
    /// How many messages the sender has dropped since it started.
    dropped: u64,
}

/// An ordinary datagram without messages.
fn datagram(logger: &str, report: Report) -> Vec<u8> {
    encode(logger, report, &[])
}

/// A heartbeat, which has zeros in place of the usual numbers, and the sender's numbers at the end of the header.
fn heartbeat(logger: &str, report: Report) -> Vec<u8> {
    encode(logger, Report { sender: 0, sequence: 0, dropped: 0 }, &[report.sender, report.sequence, report.dropped])
}

/// Encodes a datagram of wire v1 that has only a header. The numbers in `more` are appended to the header.
fn encode(logger: &str, report: Report, more: &[u64]) -> Vec<u8> {
    let Report { sender, sequence, dropped } = report;
    let opened_at = 0;
    let mut header: Vec<u8> = [sender, sequence, opened_at, dropped].into_iter().flat_map(u64::to_le_bytes).collect();
    let pid = 7_u32;
    header.extend(pid.to_le_bytes());
    for name in ["host", logger] {
        header.push(name.len() as u8);
        header.extend(name.bytes());
    }
    header.extend(more.iter().flat_map(|number| number.to_le_bytes()));
    // The magic bytes, the version and the flags.
    let mut bytes = vec![0xF5, b'M', b'L', 1, 0];
    bytes.extend((header.len() as u16).to_le_bytes());
    bytes.extend(header);
    bytes
}

/// A pipeline whose data directory is not new, so that the datagrams before a sender's first are lost.
fn reopened(data: &std::path::Path, clock: &std::sync::Arc<SimulatedClock>) -> Pipeline {
    drop(open(data, clock));
    open(data, clock)
}

/// Passes datagrams to the first worker, and checks that they are journaled.
fn take(pipeline: &Pipeline, datagrams: &[Vec<u8>]) {
    let outcome = pipeline.ingest.take(0, RECORD_CODE, datagrams.iter().map(|bytes| (bytes.as_slice(), None)));
    assert!(matches!(outcome, IngestOutcome::Journaled { .. }), "{outcome:?}");
}

/// Lets time pass, and does the periodic and background work.
fn pass_seconds(seconds: i64, clock: &SimulatedClock, pipeline: &Pipeline) {
    clock.advance(seconds * SECOND);
    finish_background_work(pipeline);
    pipeline.tick();
    finish_background_work(pipeline);
}

/// Stores the sealed segments. Returns each row as "WINDOW_END NAME LOGGER COUNT", with the window's end in seconds.
fn store(pipeline: &Pipeline) -> Vec<String> {
    let mut found = Vec::new();
    while let Some(number) = pipeline.outbox.next_segment("store") {
        let [kept, replayed] = [false, true].map(|in_order| pipeline.outbox.batch(number, in_order).unwrap());
        assert_eq!(kept.rows[Table::Metrics], replayed.rows[Table::Metrics]);
        assert_eq!(kept.fact_rows() + kept.value_count(), 0, "losses count neither as messages nor as values");
        for window in &kept.windows {
            for row in window.rows.iter().filter(|row| row.fresh) {
                let MetricData::Counter { count } = row.data else { panic!("{row:?}") };
                let (_, logger) = &row.tags[0];
                found.push(format!("{} {} {logger} {count}", window.end / SECOND, row.name));
            }
        }
        record_stored(pipeline, number);
    }
    found
}

#[test]
fn losses_are_counted_by_logger_and_window_across_a_kill() {
    let folder = tempfile::tempdir().unwrap();
    let clock = SimulatedClock::start();
    let pipeline = reopened(folder.path(), &clock);
    take(
        &pipeline,
        &[
            // The logger `a` loses three datagrams of sender 1, and two of sender 2.
            datagram("a", Report { sender: 1, sequence: 0, dropped: 0 }),
            datagram("a", Report { sender: 1, sequence: 4, dropped: 5 }),
            datagram("a", Report { sender: 2, sequence: 2, dropped: 0 }),
            datagram("b,c:d", Report { sender: 3, sequence: 1, dropped: 0 }),
            datagram("fine", Report { sender: 4, sequence: 0, dropped: 0 }),
        ],
    );
    pass_seconds(1, &clock, &pipeline);
    // One of the missing datagrams arrives late, and twice. That takes back one loss.
    let late = datagram("a", Report { sender: 1, sequence: 2, dropped: 0 });
    take(&pipeline, &[late.clone(), late]);
    drop(pipeline);

    let pipeline = open(folder.path(), &clock);
    pass_seconds(1, &clock, &pipeline);
    // Sender 1 has sent two more datagrams, which were lost, and has dropped one more message.
    take(&pipeline, &[heartbeat("a", Report { sender: 1, sequence: 7, dropped: 6 })]);
    pass_seconds(1, &clock, &pipeline);
    // The segment is sealed by its age, although it has no message.
    pass_seconds(1, &clock, &pipeline);
    assert_eq!(
        store(&pipeline),
        [
            "1001 metlog_dropped_by_clients a 5",
            "1001 metlog_lost_datagrams a 5",
            "1001 metlog_lost_datagrams b,c:d 1",
            "1002 metlog_lost_datagrams a -1",
            "1003 metlog_dropped_by_clients a 1",
            "1003 metlog_lost_datagrams a 2",
        ]
    );
    let ledger = pipeline.ledger();
    assert!(ledger.is_balanced(), "{ledger:?}");
    assert_eq!((ledger.lost, ledger.dropped_by_clients), (7, 6));
    assert_eq!((ledger.stored, ledger.held), (0, 0), "the counters' rows are not messages");
}

#[test]
fn a_window_with_only_losses_keeps_its_time_across_restarts() {
    let folder = tempfile::tempdir().unwrap();
    let clock = SimulatedClock::start();
    let pipeline = reopened(folder.path(), &clock);
    take(&pipeline, &[datagram("a", Report { sender: 1, sequence: 3, dropped: 0 })]);
    drop(pipeline);
    clock.set_wall(1_010 * SECOND);
    drop(open(folder.path(), &clock));

    let pipeline = open(folder.path(), &clock);
    for _ in 0..4 {
        pass_seconds(1, &clock, &pipeline);
    }
    assert_eq!(store(&pipeline), ["1001 metlog_lost_datagrams a 3"]);
}

#[test]
fn drops_that_predate_the_listener_are_only_in_the_ledger() {
    let folder = tempfile::tempdir().unwrap();
    let clock = SimulatedClock::start();
    let pipeline = reopened(folder.path(), &clock);
    take(
        &pipeline,
        &[
            // Sender 1 has run for long before the listener hears of it, so only its last two drops get a row.
            heartbeat("old", Report { sender: 1, sequence: 5_000_000, dropped: 700 }),
            datagram("old", Report { sender: 1, sequence: 5_000_000, dropped: 700 }),
            datagram("old", Report { sender: 1, sequence: 5_000_001, dropped: 702 }),
            // Senders 2 and 3 have just started, and the first datagram of each is lost.
            datagram("new", Report { sender: 2, sequence: 1, dropped: 4 }),
            heartbeat("quiet", Report { sender: 3, sequence: 1, dropped: 9 }),
        ],
    );
    for _ in 0..4 {
        pass_seconds(1, &clock, &pipeline);
    }
    assert_eq!(
        store(&pipeline),
        [
            "1001 metlog_dropped_by_clients new 4",
            "1001 metlog_dropped_by_clients old 2",
            "1001 metlog_dropped_by_clients quiet 9",
            "1001 metlog_lost_datagrams new 1",
            "1001 metlog_lost_datagrams quiet 1",
        ]
    );
    assert_eq!(pipeline.ledger().dropped_by_clients, 702 + 4 + 9);
}

#[test]
fn a_dropped_datagram_is_not_also_lost_across_kills_and_seals() {
    let folder = tempfile::tempdir().unwrap();
    let clock = SimulatedClock::start();
    let mut pipeline = open(folder.path(), &clock);
    take(&pipeline, &[datagram("a", Report { sender: 1, sequence: 0, dropped: 0 })]);
    // In each round, the kernel drops five datagrams and the network one. The last rounds seal a segment.
    for round in 1..=5 {
        pipeline.ingest.kernel_dropped("metlog", RECORD_CODE, 5);
        pipeline.ingest.kernel_dropped("statsd", super::STATSD, 100);
        pass_seconds(round as i64, &clock, &pipeline);
        drop(pipeline);
        pipeline = open(folder.path(), &clock);
        take(&pipeline, &[datagram("a", Report { sender: 1, sequence: 7 * round, dropped: 0 })]);
        let ledger = pipeline.ledger();
        assert_eq!((ledger.lost, ledger.dropped_by_kernel), (round, 105 * round));
    }
}

#[test]
fn a_datagram_that_the_listener_drops_is_not_also_lost() {
    let folder = tempfile::tempdir().unwrap();
    let clock = SimulatedClock::start();
    let pipeline = open(folder.path(), &clock);
    let numbered = |sequence| {
        let mut encoder = Encoder::new(1_432, 1, 7, "host", "a", None);
        encoder.push(0, &Draft { r#type: "t", ..Draft::default() }, [].into_iter(), [].into_iter()).unwrap();
        encoder.finish(sequence, 0).to_vec()
    };
    take(&pipeline, &[numbered(0)]);

    let budget = pipeline.writer.budget_bytes();
    pipeline.writer.journal.lock().added(budget);
    let refused = [numbered(1), numbered(2), heartbeat("a", Report { sender: 1, sequence: 3, dropped: 0 })];
    pipeline.ingest.take(0, RECORD_CODE, refused.iter().map(|bytes| (bytes.as_slice(), None)));
    pipeline.writer.journal.lock().removed(budget);

    take(&pipeline, &[numbered(4)]);
    let ledger = pipeline.ledger();
    assert_eq!((ledger.dropped, ledger.lost), (2, 1));
}
