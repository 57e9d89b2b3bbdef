//! Tests the disk limit of the `set_aside` directory, where the listener keeps data that a sink has refused for good.
//!
//! The directory shares the journal's disk budget, and may use half of that budget. Its files are reported as a problem
//! in the listener's health.
use super::redeliver::Fussy;
use super::*;
use metlog_sink::AnySink;
use std::sync::atomic::AtomicU64;

const BUDGET_BYTES: u64 = 1 << 20;

fn with_small_budget(data: &Path) -> Config {
    let mut config = config(data);
    config.journal.budget_bytes = BUDGET_BYTES;
    config
}

fn start_with_sinks(data: &Path, sinks: Vec<AnySink>) -> Listener {
    Listener::start(with_small_budget(data), Default::default(), sinks, &tokio::runtime::Handle::current()).unwrap()
}

/// True if the listener's health lists a problem that contains `text`.
fn has_problem(listener: &Listener, text: &str) -> bool {
    listener.health().problems.iter().any(|problem| problem.contains(text))
}

fn folder_bytes(folder: &Path) -> u64 {
    std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().metadata().unwrap().len()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_segments_wait_in_the_journal_once_set_aside_is_full() {
    let folder = tempfile::tempdir().unwrap();
    // This store refuses every segment for good, until `takes` is set.
    let refusing = Fussy::default();
    let data = folder.path().join("data");
    let listener = start_with_sinks(&data, vec![AnySink::other(refusing.clone())]);
    let large = format!(r#"{{"type":"t","payload":"{}"}}"#, "x".repeat(60_000));
    let is_waiting = || has_problem(&listener, "stays in the journal");
    // Each message gets a segment of its own. Eight segments fit into half of the budget, so the ninth must wait.
    for sent in 1..=9 {
        assert!(!is_waiting(), "a segment waits before message {sent} is sent");
        send(&address(&listener, "metlog"), [&large]);
        until("the segment is set aside or waits", || listener.ledger().set_aside == sent || is_waiting()).await;
    }
    let ledger = listener.ledger();
    let bytes = folder_bytes(&data.join("set_aside"));
    assert_eq!((ledger.set_aside, ledger.held, ledger.dropped), (8, 1, 0));
    assert!(bytes <= BUDGET_BYTES / 2 && has_problem(&listener, &format!("bytes: {bytes} of")), "{bytes}");
    assert_eq!(listener.journal().budget_bytes, BUDGET_BYTES - bytes);
    refusing.takes.store(true, Ordering::Relaxed);
    assert_eq!(stop(&listener).await, 0);
    assert_eq!((listener.ledger().stored, refusing.store.payloads().len()), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_set_aside_is_reported_until_deleted_and_takes_at_most_half_of_the_budget() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    std::fs::create_dir_all(data.join("set_aside/http")).unwrap();
    std::fs::write(data.join("set_aside/http/old.json"), vec![b' '; 2 * BUDGET_BYTES as usize]).unwrap();
    let listener = start(with_small_budget(&data), &store);
    assert!(has_problem(&listener, "files: 1, bytes: 2097152"), "{:?}", listener.health());
    assert_eq!(listener.journal().budget_bytes, BUDGET_BYTES / 2);
    send(&address(&listener, "metlog"), (0..10).map(json));
    until("all messages are stored", || listener.ledger().stored == 10).await;
    std::fs::remove_file(data.join("set_aside/http/old.json")).unwrap();
    until("the budget is back", || listener.journal().budget_bytes == BUDGET_BYTES).await;
    assert_eq!(listener.health().problems, [""; 0]);
    stop(&listener).await;
}

/// A secondary sink (`Role::Copy`) that rejects every batch, and then leaves a file that alone overfills `set_aside`.
struct RejectingSink {
    file: PathBuf,
    /// The number of batches that the sink has been given.
    batches: Arc<AtomicU64>,
}

impl Sink for RejectingSink {
    fn name(&self) -> &'static str {
        "copy"
    }
    fn role(&self) -> Role {
        Role::Copy
    }
    fn write<'a>(&'a mut self, batch: &'a Batch) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        std::fs::write(&self.file, vec![0; BUDGET_BYTES as usize]).unwrap();
        self.batches.fetch_add(1, Ordering::Relaxed);
        Box::pin(std::future::ready(Ok(Receipt { written: 0, set_aside: batch.fact_rows() })))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_sink_that_fills_set_aside_pauses_until_there_is_room() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let batches = Arc::new(AtomicU64::new(0));
    let file = data.join("set_aside/rejected");
    let copy = RejectingSink { file: file.clone(), batches: batches.clone() };
    let listener = start_with_sinks(&data, vec![AnySink::other(Store::default()), AnySink::other(copy)]);
    for sent in 1..=2 {
        send(&address(&listener, "metlog"), [json(0)]);
        until("the message is stored", || listener.ledger().stored == sent).await;
        until("the sink is paused", || has_problem(&listener, "copy: set_aside has used up")).await;
    }
    assert_eq!(batches.load(Ordering::Relaxed), 1, "the paused sink has not been given the second segment");
    std::fs::remove_file(file).unwrap();
    until("the sink gets the next segment", || batches.load(Ordering::Relaxed) == 2).await;
    listener.stop(std::future::ready(())).await;
}
