//! Tests the queue's files and limits, and what a round accepts as evidence. `tests/pipeline/test_sink_faults.py` tests
//! the whole under random faults.
use super::label::Stage;
use super::round::Round;
use super::*;
use crate::graphite::points::from_plaintext;
use crate::graphite::totals::Totals;
use metlog_model::time::SECOND;
use std::fs;
use std::path::Path;
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;

/// Each of the small parts here takes one block of the disk.
const BLOCK: u64 = 4096;

fn open(directory: &Path, bytes_max: u64) -> Queue {
    Queue::open(Config::new("127.0.0.1:1"), Duration::ZERO, directory.to_owned(), bytes_max).unwrap()
}

async fn add(queue: &Queue, times: impl IntoIterator<Item = i64>) {
    for at in times {
        queue.add(7, vec![Point { path: "a;b=c".into(), value: 0.1, at }], 1).await.unwrap();
        queue.save().await;
    }
}

fn waiting(queue: &Queue) -> Vec<i64> {
    queue.spool.parts().waiting().map(|part| part.label.times.first).collect()
}

#[test]
fn files_of_the_first_version_open() {
    let directory = tempfile::tempdir().unwrap();
    let content = b"\x28\xb5\x2f\xfd\x20\x07\x39\x00\x00a 1 60\n";
    fs::write(directory.path().join("read_8_41_50_50_7_1.v1.zst"), content).unwrap();
    fs::write(directory.path().join("waiting_9_42_60_60_7_3.v1.zst"), content).unwrap();
    fs::write(directory.path().join("given_up.json"), r#"{"first":10,"last":20}"#).unwrap();
    let queue = open(directory.path(), u64::MAX);
    assert_eq!(queue.oldest().unwrap().0, 42);
    assert_eq!(queue.spool.lines(9).unwrap().unwrap(), b"a 1 60\n");
    assert_eq!(queue.spool.settle(&[8, 9], Stage::Read, SystemTime::now()), 3);
    assert_eq!(queue.spool.given_up(), Some(Times { first: 10, last: 20 }));
}

#[tokio::test]
async fn a_full_queue_gives_up_the_oldest_windows_and_says_so_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path(), 3 * BLOCK);
    add(&queue, [10, 20, 30]).await;
    queue.spool.settle(&[1], Stage::Read, SystemTime::now());
    add(&queue, [40]).await;
    assert_eq!(waiting(&queue), [10, 30, 40], "what carbon has read goes first");
    assert!(queue.problems().is_empty());
    add(&queue, [50, 60]).await;
    let queue = open(directory.path(), 3 * BLOCK);
    assert_eq!(waiting(&queue), [40, 50, 60]);
    assert!(queue.problems()[0].contains("from 1970-01-01T00:00:10Z to 1970-01-01T00:00:30Z were given up"));
    fs::remove_file(queue.spool.note_path()).unwrap();
    assert!(queue.problems().is_empty());
}

#[tokio::test]
async fn a_dead_carbon_leaves_half_of_a_small_disk_to_the_journal() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path(), u64::MAX);
    add(&queue, [10, 20, 30, 40]).await;
    let mut parts = queue.spool.parts();
    assert!(parts.excess(u64::MAX, 0).is_empty());
    parts.note_failure();
    assert!(parts.excess(u64::MAX, 4 * BLOCK).is_empty());
    assert_eq!(parts.excess(u64::MAX, 0), [0, 1]);
}

#[tokio::test]
async fn a_break_repeats_the_last_minute_once_even_after_a_restart_and_puts_the_rest_in_doubt() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path(), u64::MAX);
    add(&queue, [10, 20, 30]).await;
    let now = SystemTime::now();
    for (id, ago) in [(0, 61), (1, 59), (2, 0)] {
        assert_eq!(queue.spool.settle(&[id], Stage::Read, now - Duration::from_secs(ago)), 1);
    }
    assert!(queue.warnings().is_empty());
    queue.spool.note_break(1, now);
    assert!(queue.warnings()[0].contains("from 1970-01-01T00:00:10Z to 1970-01-01T00:00:10Z are in doubt"));
    let queue = open(directory.path(), u64::MAX);
    assert_eq!(queue.spool.parts().to_resend(1, u64::MAX), [1, 2]);
    assert_eq!(queue.spool.settle(&[1, 2], Stage::Read, now), 0);
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn unconfirmed_windows_wait_again_once_the_receiver_confirms() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path(), u64::MAX);
    add(&queue, [10, 20]).await;
    let now = SystemTime::now();
    for (id, ago) in [(0, 61), (1, 0)] {
        queue.spool.parts().note_sent(id, 1);
        queue.spool.settle(&[id], Stage::Written, now - Duration::from_secs(ago));
    }
    assert!(waiting(&queue).is_empty());
    queue.spool.note_break(1, now);
    let queue = open(directory.path(), u64::MAX);
    assert_eq!(waiting(&queue), [20]);
    queue.spool.settle(&[], Stage::Read, now);
    assert_eq!(waiting(&queue), [10, 20]);
}

fn count(value: f64, at: i64) -> Share {
    Share { point: Point { path: "a".into(), value, at }, time: at * SECOND, gauge: None }
}

#[tokio::test]
async fn neither_a_repeated_segment_nor_a_late_part_changes_a_total() {
    let directory = tempfile::tempdir().unwrap();
    for (segment, value, at) in [(1, 5.0, 61), (2, 7.0, 63), (2, 7.0, 63)] {
        let queue = open(directory.path(), u64::MAX);
        let points = queue.add_up(segment, vec![count(value, at)], 10 * SECOND).await.unwrap();
        queue.add(segment, points, 1).await.unwrap();
        queue.save().await;
    }
    let queue = open(directory.path(), u64::MAX);
    for id in 0..3 {
        assert_eq!(queue.spool.lines(id).unwrap().unwrap(), b"a 12 61\n");
    }
}

#[test]
fn a_value_whose_total_was_forgotten_is_in_doubt() {
    let mut totals = Totals::default();
    totals.add(1, vec![count(1.0, 20)], SECOND);
    totals.add(2, vec![count(1.0, 10)], SECOND);
    totals.shrink(1);
    let added = totals.add(3, vec![count(1.0, 10), count(1.0, 20), count(1.0, 30)], SECOND);
    assert_eq!(Vec::from_iter(added.points.iter().map(|point| point.value)), [2.0, 1.0, 1.0]);
    assert_eq!(Vec::from_iter(added.doubtful), [20]);
}

#[tokio::test]
async fn a_damaged_file_is_reported_and_holds_up_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path(), u64::MAX);
    add(&queue, [10]).await;
    let file = fs::read_dir(directory.path()).unwrap().next().unwrap().unwrap().path();
    let mut content = fs::read(&file).unwrap();
    content[12] ^= 1;
    fs::write(file, content).unwrap();
    add(&queue, [20]).await;
    assert_eq!(queue.spool.lines(0).unwrap(), None);
    assert_eq!(waiting(&queue), [20]);
    assert_eq!(queue.spool.given_up(), Some(Times { first: 10, last: 10 }));
    let lines = queue.spool.lines(1).unwrap().unwrap();
    assert_eq!(from_plaintext(&lines), [Point { path: "a;b=c".into(), value: 0.1, at: 20 }]);
}

/// A proxy that gives up has also read everything, and closes as cleanly as carbon does.
#[tokio::test]
async fn a_close_confirms_a_round_only_if_the_witness_stays_open() {
    for gives_up in [false, true] {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let config = Config::new(server.local_addr().unwrap().to_string());
        let mut round = Round::open(&config, Duration::ZERO, &|_| ()).await.unwrap();
        round.write(b"a 1 60\n").await.unwrap();
        let serve = async {
            let (mut stream, _) = server.accept().await.unwrap();
            let (witness, _) = server.accept().await.unwrap();
            let (scout, _) = server.accept().await.unwrap();
            drop(scout);
            assert_eq!(stream.read_to_end(&mut Vec::new()).await.unwrap(), 7);
            (!gives_up).then_some(witness)
        };
        let confirm = async {
            let mut witness = round.witness().await.unwrap();
            round.confirm(&mut witness).await
        };
        let (confirmed, _witness) = tokio::join!(confirm, serve);
        assert_eq!(confirmed.is_err(), gives_up);
    }
}
