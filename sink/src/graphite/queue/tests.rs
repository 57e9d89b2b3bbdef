//! Tests the queue's files and limits, and what a round accepts as evidence. `tests/pipeline/test_sink_faults.py` tests
//! the whole under random faults.
use super::*;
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
    assert_eq!(queue.spool.confirm(&[8, 9]), 3);
    assert_eq!(queue.spool.given_up(), Some(Times { first: 10, last: 20 }));
}

#[tokio::test]
async fn a_full_queue_gives_up_the_oldest_windows_and_says_so_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path(), 3 * BLOCK);
    add(&queue, [10, 20, 30]).await;
    queue.spool.confirm(&[1]);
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
async fn what_carbon_has_read_is_repeated_once_or_expires() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path(), u64::MAX);
    add(&queue, [10, 20]).await;
    queue.spool.confirm(&[0]);
    assert_eq!(queue.spool.parts().expired(SystemTime::now() + Duration::from_secs(601)), [0]);
    queue.spool.parts().repeat();
    assert_eq!(queue.spool.parts().to_resend(u64::MAX), [0]);
    assert_eq!(queue.spool.confirm(&[0]), 0);
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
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
        let mut round = Round::open(&config, &|_| ()).await.unwrap();
        round.write(b"a 1 60\n").await.unwrap();
        let serve = async {
            let (mut stream, _) = server.accept().await.unwrap();
            let (witness, _) = server.accept().await.unwrap();
            assert_eq!(stream.read_to_end(&mut Vec::new()).await.unwrap(), 7);
            (!gives_up).then_some(witness)
        };
        let (confirmed, _witness) = tokio::join!(round.confirm(), serve);
        assert_eq!(confirmed.is_err(), gives_up);
    }
}
