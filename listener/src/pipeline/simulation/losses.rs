//! Tests the history of clients' losses: by logger and window, the same after a replay, and outside the ledger.
use super::{SimulatedClock, open};
use crate::pipeline::{IngestOutcome, Pipeline};
use metlog_formats::metlog_json::RECORD_CODE;
use metlog_model::table::Table;
use metlog_model::time::SECOND;
use metlog_model::window::MetricData;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A wire v1 datagram without messages. The array has the sender's ID, the datagram's sequence number, and how many
/// messages the client has dropped. The numbers in `more` are appended to the header.
///
/// A heartbeat has zeros in the array. Its `more` has the ID of the sender that it reports on, how many datagrams that
/// sender has sent, and how many messages that sender has dropped.
fn datagram([sender, sequence, dropped]: [u64; 3], logger: &str, more: &[u64]) -> Vec<u8> {
    let mut header: Vec<u8> = [sender, sequence, 0, dropped].into_iter().flat_map(u64::to_le_bytes).collect();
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

fn take(pipeline: &Pipeline, datagrams: &[Vec<u8>]) {
    let outcome = pipeline.ingest.take(0, RECORD_CODE, datagrams.iter().map(|bytes| (bytes.as_slice(), None)));
    assert!(matches!(outcome, IngestOutcome::Journaled { .. }), "{outcome:?}");
}

/// Finishes all background work.
fn work(pipeline: &Pipeline) {
    while pipeline.background.make_once() || pipeline.background.write_once().unwrap() {}
}

/// Lets time pass, and does the periodic and background work.
fn pass(seconds: i64, clock: &SimulatedClock, pipeline: &Pipeline) {
    clock.wall.fetch_add(seconds * SECOND, Ordering::Relaxed);
    clock.steady.fetch_add(seconds * SECOND, Ordering::Relaxed);
    work(pipeline);
    pipeline.tick();
    work(pipeline);
}

/// Stores the sealed segments. Returns the window's end, the name, the logger and the count of each row.
fn store(pipeline: &Pipeline) -> Vec<String> {
    let mut found = Vec::new();
    while let Some(number) = pipeline.outbox.next_segment("store") {
        let [kept, replayed] = [false, true].map(|in_order| pipeline.outbox.batch(number, in_order).unwrap());
        assert_eq!(kept.rows[Table::Metrics], replayed.rows[Table::Metrics]);
        assert_eq!(kept.fact_rows() + kept.value_count(), 0);
        for window in &kept.windows {
            for row in window.rows.iter().filter(|row| row.fresh) {
                let MetricData::Counter { count } = row.data else { panic!("{row:?}") };
                found.push(format!("{} {} {} {count}", window.end / SECOND, row.name, row.tags[0].1));
            }
        }
        pipeline.outbox.acknowledge("store", number, false, 0).unwrap();
    }
    found
}

#[test]
fn losses_are_counted_by_logger_and_window_across_a_kill() {
    let folder = tempfile::tempdir().unwrap();
    let clock = Arc::new(SimulatedClock::default());
    clock.wall.store(1_000 * SECOND, Ordering::Relaxed);
    let pipeline = open(folder.path(), &clock);
    let first = [([1, 0, 0], "a"), ([1, 4, 5], "a"), ([2, 2, 0], "a"), ([3, 1, 0], "b,c:d"), ([4, 0, 0], "fine")];
    take(&pipeline, &first.map(|(numbers, logger)| datagram(numbers, logger, &[])));
    pass(1, &clock, &pipeline);
    // One arrives late, and then again.
    take(&pipeline, &[datagram([1, 2, 0], "a", &[]), datagram([1, 2, 0], "a", &[])]);
    drop(pipeline);

    let pipeline = open(folder.path(), &clock);
    pass(1, &clock, &pipeline);
    // A heartbeat of sender 1, which has sent two more and dropped one more.
    take(&pipeline, &[datagram([0, 0, 0], "a", &[1, 7, 6])]);
    pass(1, &clock, &pipeline);
    // The segment is sealed by its age, although it has no message.
    pass(1, &clock, &pipeline);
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
    assert_eq!((ledger.lost, ledger.dropped_by_clients, ledger.stored, ledger.held), (7, 6, 0, 0));
}

#[test]
fn a_window_with_only_losses_keeps_its_time_across_restarts() {
    let folder = tempfile::tempdir().unwrap();
    let clock = Arc::new(SimulatedClock::default());
    clock.wall.store(1_000 * SECOND, Ordering::Relaxed);
    let pipeline = open(folder.path(), &clock);
    take(&pipeline, &[datagram([1, 3, 0], "a", &[])]);
    drop(pipeline);
    clock.wall.store(1_010 * SECOND, Ordering::Relaxed);
    drop(open(folder.path(), &clock));

    let pipeline = open(folder.path(), &clock);
    (0..4).for_each(|_| pass(1, &clock, &pipeline));
    assert_eq!(store(&pipeline), ["1001 metlog_lost_datagrams a 3"]);
}

#[test]
fn drops_that_predate_the_listener_are_only_in_the_ledger() {
    let folder = tempfile::tempdir().unwrap();
    let clock = Arc::new(SimulatedClock::default());
    clock.wall.store(1_000 * SECOND, Ordering::Relaxed);
    let pipeline = open(folder.path(), &clock);
    take(
        &pipeline,
        &[
            datagram([0, 0, 0], "old", &[1, 5_000, 700]),
            datagram([1, 5_000, 700], "old", &[]),
            datagram([1, 5_001, 702], "old", &[]),
            // The first datagram of each of these two is lost.
            datagram([2, 1, 4], "new", &[]),
            datagram([0, 0, 0], "quiet", &[3, 1, 9]),
        ],
    );
    (0..4).for_each(|_| pass(1, &clock, &pipeline));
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
    assert_eq!(pipeline.ledger().dropped_by_clients, 715);
}
