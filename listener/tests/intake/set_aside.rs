//! The `set_aside` directory counts against the journal's budget, is bounded by half of it, and shows in health.
use super::redeliver::Fussy;
use super::*;
use std::sync::atomic::AtomicU64;

const BUDGET_BYTES: u64 = 1 << 20;

fn small(data: &Path) -> Config {
    let mut config = config(data);
    config.journal.budget_bytes = BUDGET_BYTES;
    config
}

fn start_all(data: &Path, sinks: Vec<Box<dyn Sink>>) -> Listener {
    Listener::start(small(data), sinks, &tokio::runtime::Handle::current()).unwrap()
}

fn has_problem(listener: &Listener, text: &str) -> bool {
    listener.health().problems.iter().any(|problem| problem.contains(text))
}

fn size_of(folder: &Path) -> u64 {
    std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().metadata().unwrap().len()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_segments_wait_in_the_journal_once_set_aside_is_full() {
    let folder = tempfile::tempdir().unwrap();
    let store = Fussy::default();
    let data = folder.path().join("data");
    let listener = start_all(&data, vec![Box::new(store.clone())]);
    let large = format!(r#"{{"type":"t","payload":"{}"}}"#, "x".repeat(60_000));
    let is_waiting = || has_problem(&listener, "stays in the journal");
    // Eight fit into half of the budget.
    for sent in 1..=9 {
        assert!(!is_waiting(), "before {sent}");
        send(&address(&listener, "metlog"), [&large]);
        until("it is set aside or waits", || listener.ledger().set_aside == sent || is_waiting()).await;
    }
    let ledger = listener.ledger();
    let bytes = size_of(&data.join("set_aside"));
    assert_eq!((ledger.set_aside, ledger.held, ledger.dropped), (8, 1, 0));
    assert!(bytes <= BUDGET_BYTES / 2 && has_problem(&listener, &format!("bytes: {bytes} of")), "{bytes}");
    assert_eq!(listener.journal().budget_bytes, BUDGET_BYTES - bytes);
    store.takes.store(true, Ordering::Relaxed);
    assert_eq!(stop(&listener).await, 0);
    assert_eq!((listener.ledger().stored, store.store.payloads().len()), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_set_aside_is_reported_until_deleted_and_leaves_the_journal_half() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    std::fs::create_dir_all(data.join("set_aside/http")).unwrap();
    std::fs::write(data.join("set_aside/http/old.json"), vec![b' '; 2 * BUDGET_BYTES as usize]).unwrap();
    let listener = start(small(&data), &store);
    assert!(has_problem(&listener, "files: 1, bytes: 2097152"), "{:?}", listener.health());
    assert_eq!(listener.journal().budget_bytes, BUDGET_BYTES / 2);
    send(&address(&listener, "metlog"), (0..10).map(json));
    until("all is stored", || listener.ledger().stored == 10).await;
    std::fs::remove_file(data.join("set_aside/http/old.json")).unwrap();
    until("the budget is back", || listener.journal().budget_bytes == BUDGET_BYTES).await;
    assert_eq!(listener.health().problems, [""; 0]);
    stop(&listener).await;
}

/// A copy sink that writes each batch to a file in `set_aside`, larger than the directory may be.
struct Rejecting {
    file: PathBuf,
    batches: Arc<AtomicU64>,
}

impl Sink for Rejecting {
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
    let copy = Rejecting { file: file.clone(), batches: batches.clone() };
    let listener = start_all(&data, vec![Box::new(Store::default()), Box::new(copy)]);
    for sent in 1..=2 {
        send(&address(&listener, "metlog"), [json(0)]);
        until("it is stored", || listener.ledger().stored == sent).await;
        until("the sink is paused", || has_problem(&listener, "copy: set_aside has used up")).await;
    }
    assert_eq!(batches.load(Ordering::Relaxed), 1);
    std::fs::remove_file(file).unwrap();
    until("the sink gets the next segment", || batches.load(Ordering::Relaxed) == 2).await;
    listener.stop(std::future::ready(())).await;
}
