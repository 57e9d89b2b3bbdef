//! Tests the redelivery of data from the folder `set_aside`: segments that a sink has refused, and journal records that
//! a newer version of metlog has written.
//!
//! A redelivery returns an outcome for each file,
//! whose field `left` says why the file is still set aside, or is `None` if the file was delivered.
use super::*;
use metlog_listener::Redelivered;
use metlog_listener::journal::record::{Builder, Framing};
use metlog_sink::AnySink;
use std::io::Write;

/// A record code that this version does not know.
const UNKNOWN_CODE: u8 = 250;
/// The record code of JSON datagrams.
const JSON_CODE: u8 = 2;

/// A store that refuses every batch for good, so that the batch is set aside, until `takes` is set.
#[derive(Clone, Default)]
pub(crate) struct Fussy {
    pub store: Store,
    pub takes: Arc<AtomicBool>,
}

impl Sink for Fussy {
    fn name(&self) -> &'static str {
        "store"
    }
    fn role(&self) -> Role {
        Role::Store
    }
    fn write<'a>(&'a mut self, batch: &'a Batch) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        if self.takes.load(Ordering::Relaxed) {
            return self.store.write(batch);
        }
        Box::pin(std::future::ready(Err(SinkError::set_aside("the path is not allowed"))))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_segment_is_offered_again() {
    let folder = tempfile::tempdir().unwrap();
    let fussy = Fussy::default();
    let data = folder.path().join("data");
    let runtime = tokio::runtime::Handle::current();
    let listener =
        Listener::start(config(&data), Default::default(), vec![AnySink::other(fussy.clone())], &runtime).unwrap();
    send(&address(&listener, "metlog"), (0..30).map(json));
    send(&address(&listener, "statsd"), ["hits:3|c"]);
    until("all input is set aside", || listener.ledger().set_aside == 31).await;
    assert!(listener.ledger().is_balanced());
    stop(&listener).await;
    drop(listener);
    let left: Vec<Redelivered> = super::redeliver_to(&config(&data), fussy.clone()).await.unwrap();
    assert!(!left.is_empty() && left.iter().all(|offered| offered.left.is_some()), "{left:?}");
    fussy.takes.store(true, Ordering::Relaxed);
    let offered = super::redeliver_to(&config(&data), fussy.clone()).await.unwrap();
    assert!(offered.iter().all(|offered| offered.left.is_none()), "{offered:?}");
    assert_eq!(offered.iter().map(|offered| offered.stored).sum::<u64>(), 31);
    assert_eq!((fussy.store.payloads().len(), fussy.store.count_of("hits")), (30, 3.0));
    assert_eq!(std::fs::read_dir(data.join("set_aside")).unwrap().count(), 0);
    let listener = start(config(&data), &fussy.store);
    let ledger = listener.ledger();
    assert!(ledger.is_balanced() && ledger.stored == 31 && ledger.set_aside == 0, "{ledger:?}");
    stop(&listener).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_of_a_newer_version_are_set_aside_until_they_can_be_read() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    store.down.store(true, Ordering::Relaxed);
    let listener = start(config(&data), &store);
    send(&address(&listener, "metlog"), (0..3).map(json));
    until("all messages are received", || listener.ledger().received == 3).await;
    stop_at_once(&listener).await;
    drop(listener);
    // Append two records to the journal, as a newer version would.
    let segment = segments(&data).pop().unwrap();
    let (framing, _) = Framing::of(&std::fs::read(&segment).unwrap()).unwrap();
    let mut file = std::fs::File::options().append(true).open(&segment).unwrap();
    for _ in 0..2 {
        file.write_all(Builder::of(UNKNOWN_CODE, b"what is this").finish(framing, now())).unwrap();
    }
    drop(file);
    store.down.store(false, Ordering::Relaxed);
    let listener = start(config(&data), &store);
    let ledger = listener.ledger();
    assert!(ledger.is_balanced() && ledger.received == 5 && ledger.set_aside == 2, "{ledger:?}");
    assert_eq!(stop(&listener).await, 0);
    assert_eq!(store.payloads().len(), 3);
    drop(listener);
    let left = super::redeliver_to(&config(&data), store.clone()).await.unwrap();
    assert!(
        left[0].left.as_ref().unwrap().contains("2 of its records still need a newer version of metlog"),
        "{left:?}"
    );
    // Simulate an upgrade: replace the two records in the set-aside file with records that this version can read.
    let kept = left[0].file.clone();
    let bytes = std::fs::read(&kept).unwrap();
    let (framing, _) = Framing::of(&bytes).unwrap();
    let records_start = bytes.len() - 2 * Builder::of(UNKNOWN_CODE, b"what is this").len();
    let mut known = bytes[..records_start].to_vec();
    for n in 7..9 {
        let mut record = Builder::default();
        record.begin(JSON_CODE);
        record.datagram(json(n).as_bytes());
        known.extend_from_slice(record.finish(framing, now()));
    }
    std::fs::write(&kept, known).unwrap();
    let offered = super::redeliver_to(&config(&data), store.clone()).await.unwrap();
    assert_eq!((offered[0].stored, &offered[0].left), (2, &None));
    let listener = start(config(&data), &store);
    let ledger = listener.ledger();
    assert!(ledger.is_balanced() && ledger.received == 5 && ledger.stored == 5 && ledger.set_aside == 0, "{ledger:?}");
    stop(&listener).await;
}

/// A [`Fussy`] sink that is not the store.
struct FussyCopy {
    name: &'static str,
    sink: Fussy,
}

impl Sink for FussyCopy {
    fn name(&self) -> &'static str {
        self.name
    }
    fn write<'a>(&'a mut self, batch: &'a Batch) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        self.sink.write(batch)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_segment_is_redelivered_to_every_sink_that_lacks_it() {
    for store_refuses in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("data");
        let [store, a, b] = std::array::from_fn(|_| Fussy::default());
        store.takes.store(!store_refuses, Ordering::Relaxed);
        // The copy sinks `a` and `b` both refuse at first.
        let copies = || -> Vec<AnySink> {
            vec![
                AnySink::other(FussyCopy { name: "a", sink: a.clone() }),
                AnySink::other(FussyCopy { name: "b", sink: b.clone() }),
            ]
        };
        let mut sinks = copies();
        sinks.push(AnySink::other(store.clone()));
        let listener =
            Listener::start(config(&data), Default::default(), sinks, &tokio::runtime::Handle::current()).unwrap();
        send(&address(&listener, "metlog"), (0..30).map(json));
        until("all messages are received", || listener.ledger().received == 30).await;
        stop(&listener).await;
        drop(listener);
        // Returns a reason for each file that is still set aside afterwards.
        let redeliver = async || {
            let outcomes =
                metlog_listener::redeliver(&config(&data), "unused", &mut AnySink::other(store.clone()), &mut copies())
                    .await
                    .unwrap();
            outcomes.into_iter().filter_map(|outcome| outcome.left).collect::<Vec<_>>()
        };
        store.takes.store(true, Ordering::Relaxed);
        a.takes.store(true, Ordering::Relaxed);
        let reasons = redeliver().await;
        assert!(!reasons.is_empty() && reasons.iter().all(|why| why.contains("the sink `b`")), "{reasons:?}");
        b.takes.store(true, Ordering::Relaxed);
        assert_eq!(redeliver().await, [""; 0]);
        assert_eq!([&store, &a, &b].map(|sink| sink.store.payloads().len()), [30; 3]);
        // A sink named `removed`, which is no longer configured, has left a document.
        std::fs::create_dir(data.join("set_aside/removed")).unwrap();
        std::fs::write(data.join("set_aside/removed/document.json"), "[]").unwrap();
        assert_eq!(redeliver().await, ["no configured sink can deliver it"]);
    }
}

/// Reduces the note of each set-aside segment to the keys that older versions wrote.
fn make_notes_old(data: &Path) {
    const OLD_KEYS: [&str; 5] = ["sink", "messages", "stored", "sealed", "why"];
    for entry in std::fs::read_dir(data.join("set_aside")).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().unwrap() == "json" {
            let mut note: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
            note.as_object_mut().unwrap().retain(|key, _| OLD_KEYS.contains(&key.as_str()));
            std::fs::write(path, note.to_string()).unwrap();
        }
    }
}

/// Scenario: a listener is renamed after it has set a segment aside.
/// Guarantees: the segment is stored under the listener's earlier name. An old note lacks that name, so the configured
/// name is used then.
#[tokio::test(flavor = "multi_thread")]
async fn a_segment_is_redelivered_under_the_earlier_name_of_its_listener() {
    for has_old_note in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let fussy = Fussy::default();
        let mut config = config(&folder.path().join("data"));
        config.name = "before".to_owned();
        let runtime = tokio::runtime::Handle::current();
        let listener =
            Listener::start(config.clone(), Default::default(), vec![AnySink::other(fussy.clone())], &runtime).unwrap();
        send(&address(&listener, "metlog"), (0..1).map(json));
        until("the message is set aside", || listener.ledger().set_aside == 1).await;
        stop(&listener).await;
        drop(listener);
        if has_old_note {
            make_notes_old(&config.data);
        }
        config.name = "after".to_owned();
        fussy.takes.store(true, Ordering::Relaxed);
        metlog_listener::redeliver(&config, "configured", &mut AnySink::other(fussy.clone()), &mut []).await.unwrap();
        let batch = fussy.store.segments.lock().values().find(|batch| batch.fact_rows() == 1).cloned();
        assert_eq!(&*batch.unwrap().listener, if has_old_note { "configured" } else { "before" });
    }
}
