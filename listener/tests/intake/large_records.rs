//! Tests that no record of a journal prevents a start: not one that is too large to decode, which an earlier release
//! could write, and not one that ended the earlier starts.
use super::*;
use metlog_formats::otlp::Signal;
use metlog_formats::otlp::proto::put_bytes;
use metlog_listener::journal::record::{self, Builder, Framing, Read, code};
use metlog_runtime::budget::Budget;

fn field(number: u32, content: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    put_bytes(number, content, &mut bytes);
    bytes
}

/// An OTLP request with this many empty log records, whose resource has one attribute.
fn request(records: usize, key: &str, value_bytes: usize) -> Vec<u8> {
    let attribute = [field(1, key.as_bytes()), field(2, &field(1, &vec![b'x'; value_bytes]))].concat();
    field(1, &[field(1, &field(1, &attribute)), field(2, &field(2, b"").repeat(records))].concat())
}

fn small(data: &Path) -> Config {
    Config { budget: Budget::new(64 << 20), ..config(data) }
}

/// Leaves a journal whose newest segment has a record for each request, and was written with this revision of the
/// decoding rules. Returns the offset of each record.
async fn write_journal(data: &Path, revision: u32, requests: &[Vec<u8>]) -> Vec<u64> {
    stop(&start(config(data), &Store::default())).await;
    let segment = segments(data).pop().unwrap();
    let written = std::fs::read(&segment).unwrap();
    let (framing, head_bytes) = Framing::of(&written).unwrap();
    let Some(Read::Record(first, _)) = record::read(framing, &written[head_bytes..]) else { panic!("no first record") };
    let mut begin: serde_json::Value = serde_json::from_slice(first.payload).unwrap();
    begin["context"]["revision"] = revision.into();
    let mut bytes = framing.head();
    bytes.extend_from_slice(Builder::of(code::BEGIN, begin.to_string().as_bytes()).finish(framing, now()));
    let mut offsets = Vec::new();
    for request in requests {
        offsets.push(bytes.len() as u64);
        let mut builder = Builder::default();
        builder.begin(Signal::Logs.code());
        builder.datagram(request);
        bytes.extend_from_slice(builder.finish(framing, now()));
    }
    std::fs::write(segment, bytes).unwrap();
    offsets
}

fn rows(store: &Store) -> usize {
    store.messages().iter().map(RecordBatch::num_rows).sum()
}

/// Checks that a listener stores `stored` messages and sets `left_out` aside, and that those can be recovered.
async fn assert_recovered_later(data: &Path, listener: Listener, store: &Store, stored: u64, left_out: u64) {
    until("nothing is held", || listener.ledger().held == 0).await;
    let ledger = listener.ledger();
    assert!(ledger.is_balanced() && ledger.missing == 0, "{ledger:?}");
    assert_eq!((ledger.stored, ledger.set_aside, rows(store) as u64), (stored, left_out, stored));
    stop(&listener).await;
    drop(listener);
    let offered = super::redeliver_to(&config(data), store.clone()).await.unwrap();
    assert_eq!((offered.len(), offered[0].stored, &offered[0].left), (1, left_out, &None));
    assert_eq!(rows(store) as u64, stored + left_out);
    let listener = start(small(data), store);
    let ledger = listener.ledger();
    assert!(ledger.is_balanced() && ledger.stored == stored + left_out && ledger.set_aside == 0, "{ledger:?}");
    stop(&listener).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_is_too_large_is_set_aside_and_can_be_recovered() {
    // After a restart, the record is in an older segment, which only delivery reads.
    for is_restarted in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("data");
        let store = Store::default();
        let large = request(4_000, "service.name", 10_000);
        write_journal(&data, 3, &[request(3, "k", 1), large, request(4, "k", 1)]).await;
        store.down.store(is_restarted, Ordering::Relaxed);
        let mut listener = start(small(&data), &store);
        let warnings = listener.health().warnings;
        assert!(warnings.iter().any(|warning| warning.starts_with("4000 messages in the journal")), "{warnings:?}");
        if is_restarted {
            stop_at_once(&listener).await;
            drop(listener);
            store.down.store(false, Ordering::Relaxed);
            listener = start(small(&data), &store);
        }
        assert_recovered_later(&data, listener, &store, 7, 4_000).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_ended_the_last_start_is_set_aside() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let store = Store::default();
    let offsets = write_journal(&data, 4, &[request(3, "k", 1), request(10, "k", 1), request(4, "k", 1)]).await;
    let name = segments(&data).pop().unwrap().file_name().unwrap().to_str().unwrap().to_owned();
    let number = metlog_listener::journal::number_of(&name, ".mlj").unwrap();
    std::fs::write(data.join("replaying"), [number, offsets[1]].map(u64::to_le_bytes).concat()).unwrap();
    let listener = start(small(&data), &store);
    assert!(!data.join("replaying").exists());
    assert_recovered_later(&data, listener, &store, 7, 10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_kill_during_a_start_blames_no_record() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let store = Store::default();
    write_journal(&data, 4, &[request(3, "k", 1)]).await;
    std::fs::write(data.join("replaying"), b"").unwrap();
    assert_eq!(stop(&start(small(&data), &store)).await, 0);
    assert_eq!(rows(&store), 3);
}

/// The sender of an older journal's request was told which records were rejected, and the ledger has counted them.
#[tokio::test(flavor = "multi_thread")]
async fn copies_of_a_resource_are_limited_only_in_older_journals() {
    for (revision, expected) in [(3, 64), (4, 100)] {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("data");
        let store = Store::default();
        write_journal(&data, revision, &[request(100, "k", (1 << 20) - 100)]).await;
        let listener = start(small(&data), &store);
        assert_eq!(stop(&listener).await, 0);
        assert_eq!((rows(&store) as u64, listener.ledger().rejected), (expected, 100 - expected));
    }
}
