//! Tests the pipeline on real files: syncs and their failures, the limits on memory, and reading segments back.
//!
//! Most tests start no threads, and do the background threads' work themselves.
use super::*;
use crate::Listener;
use crate::clock::{Clock, Now, SystemClock};
use crate::config::{JournalConfig, WindowConfig};
use crate::journal::replay;
use futures::future::BoxFuture;
use metlog_model::table::samples;
use metlog_model::time::SECOND;
use metlog_runtime::budget::Use;
use metlog_sink::{AnySink, Batch, Receipt, Role, Sink, SinkError};
use std::fs::File;
use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

/// The index of the only worker.
const WORKER: usize = 0;
/// The record code of Metlog's JSON format.
pub(super) const METLOG_JSON: u8 = metlog_formats::metlog_json::RECORD_CODE;
/// The smallest valid message.
const MESSAGE: &[u8] = br#"{"type":"t"}"#;
/// For the argument `in_order` of [`Outbox::batch`]: the rows come from memory, unless they were evicted.
pub(super) const ANY_ORDER: bool = false;

pub(super) fn config(data: &Path) -> Config {
    Config {
        name: "test".into(),
        hostname: "host".into(),
        data: data.to_owned(),
        sockets: Vec::new(),
        http: Vec::new(),
        tls: None,
        budget: metlog_runtime::budget::Budget::default(),
        submit: crate::SubmitConfig::default(),
        servers: Vec::new(),
        sampling: crate::sampling::SamplingConfig::default(),
        workers: 1,
        receive_buffer: 1 << 20,
        keys: Vec::new(),
        replay_window: Duration::from_secs(60),
        journal: JournalConfig {
            sync_interval: Duration::from_millis(20),
            budget_bytes: 1 << 30,
            roll_after: Duration::from_secs(60),
            roll_bytes: 1 << 20,
        },
        statsd_windows: WindowConfig {
            flush_interval: Duration::from_secs(10),
            percentiles: Vec::new(),
            idle_after: Duration::from_secs(60),
            series_max: 10,
            tags_max: 10,
            memory_bytes: Some(1 << 30),
        },
        json_tags: Vec::new(),
        gauge_deltas: metlog_formats::statsd::GaugeDeltas::Auto,
        privacy: Vec::new(),
        memory_bytes: 1 << 20,
    }
}

fn pipeline(data: &Path) -> Pipeline {
    pipeline_with(config(data))
}

fn pipeline_with(config: Config) -> Pipeline {
    pipeline_with_clock(config, Arc::new(SystemClock::default()))
}

fn pipeline_with_clock(config: Config, clock: Arc<dyn Clock>) -> Pipeline {
    // Taking the lock creates the data directory's folders.
    drop(crate::recovery::lock(&config.data).unwrap());
    let (found, _) =
        crate::recovery::open(&config, &Default::default(), &["store"], "store", crate::clock::wall()).unwrap();
    Pipeline::new(config, 1, found, clock)
}

/// A batch that is in the journal.
#[derive(Debug, PartialEq)]
struct JournaledBatch {
    /// The position at which the batch ends.
    position: u64,
    /// How many facts the batch added.
    facts: u64,
}

/// Panics unless the batch was journaled.
fn expect_journaled(outcome: IngestOutcome) -> JournaledBatch {
    let IngestOutcome::Journaled { position, contents } = outcome else { panic!("{outcome:?}") };
    JournaledBatch { position, facts: contents.counts.facts }
}

/// Journals one message, and returns the position after the message.
fn accept_message(pipeline: &Pipeline) -> u64 {
    expect_journaled(pipeline.ingest.take(WORKER, METLOG_JSON, std::iter::once((MESSAGE, None)))).position
}

/// Does all pending jobs of the background threads.
pub(super) fn finish_background_work(pipeline: &Pipeline) {
    while pipeline.background.make_once() || pipeline.background.write_once().unwrap() {}
}

fn seal(pipeline: &Pipeline) {
    finish_background_work(pipeline);
    pipeline.sealer.seal().unwrap();
}

/// Writes the receipt which says that the store has all rows of a segment.
pub(super) fn record_stored(pipeline: &Pipeline, number: u64) {
    let is_set_aside = false;
    let unreadable = 0;
    pipeline.outbox.acknowledge("store", number, is_set_aside, unreadable).unwrap();
}

/// Counts and clears the files awaiting a sync.
fn take_unsynced_count(pipeline: &Pipeline) -> usize {
    let (files, _) = pipeline.writer.journal.lock().take_unsynced();
    files.len()
}

/// A pretended size of the active segment's rows, for [`Memory::measure`], which returns true if a seal is due.
fn row_bytes(bytes: u64) -> super::active::RowBytes {
    super::active::RowBytes { held: bytes, expanded: bytes }
}

/// Adds a file that the kernel refuses to sync, which reveals whether a sync was attempted.
fn add_unsyncable_file(pipeline: &Pipeline) {
    let file = File::options().write(true).open("/dev/null").unwrap();
    pipeline.writer.journal.lock().sync_failed(Arc::new(file));
}

#[test]
fn a_file_that_was_appended_to_awaits_a_sync() {
    let folder = tempfile::tempdir().unwrap();
    let pipeline = pipeline(folder.path());
    assert_eq!(take_unsynced_count(&pipeline), 0, "a segment begins synced");
    accept_message(&pipeline);
    assert_eq!(take_unsynced_count(&pipeline), 1);
    accept_message(&pipeline);
    seal(&pipeline);
    accept_message(&pipeline);
    assert_eq!(take_unsynced_count(&pipeline), 2, "both the sealed and the active segment await a sync");
    seal(&pipeline);
    let position = accept_message(&pipeline);
    assert!(!pipeline.syncer.synced(position).is_done());
    pipeline.syncer.sync();
    assert!(pipeline.syncer.synced(position).is_done());
    assert_eq!((take_unsynced_count(&pipeline), pipeline.problems()), (0, Vec::new()));
}

#[test]
fn after_a_failed_sync_the_file_awaits_another_and_the_append_is_not_durable() {
    let folder = tempfile::tempdir().unwrap();
    let pipeline = pipeline(folder.path());
    let position = accept_message(&pipeline);
    add_unsyncable_file(&pipeline);
    pipeline.syncer.sync();
    assert!(pipeline.problems()[0].contains("cannot be synced"), "{:?}", pipeline.problems());
    assert!(!pipeline.syncer.synced(position).is_done());
    assert_eq!(take_unsynced_count(&pipeline), 1);
}

#[test]
fn a_request_that_syncs_for_itself_learns_the_outcome() {
    let folder = tempfile::tempdir().unwrap();
    let pipeline = pipeline(folder.path());
    let position = accept_message(&pipeline);
    pipeline.syncer.sync_if_idle(position);
    assert!(pipeline.syncer.synced(position).is_done());
    let next = accept_message(&pipeline);
    add_unsyncable_file(&pipeline);
    pipeline.syncer.sync_if_idle(position);
    assert!(!pipeline.syncer.has_failed(next), "no sync is attempted for a position that is already on disk");
    pipeline.syncer.sync_if_idle(next);
    assert!(pipeline.syncer.has_failed(next));
}

/// A store that accepts every batch, and keeps nothing.
struct DiscardingStore;

impl Sink for DiscardingStore {
    fn name(&self) -> &'static str {
        "store"
    }
    fn role(&self) -> Role {
        Role::Store
    }
    fn write<'a>(&'a mut self, _: &'a Batch) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(std::future::ready(Ok(Receipt::default())))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_listener_syncs_by_itself() {
    let folder = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Handle::current();
    let listener =
        Listener::start(config(folder.path()), Default::default(), vec![AnySink::other(DiscardingStore)], &runtime)
            .unwrap();
    let pipeline = &listener.inner.pipeline;
    add_unsyncable_file(pipeline);
    // The listener's next sync fails on that file, and reports a problem.
    let begun = Instant::now();
    while pipeline.problems().is_empty() {
        assert!(begun.elapsed() < Duration::from_secs(20), "the listener has attempted no sync");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    listener.stop(std::future::ready(())).await;
}

#[test]
fn messages_are_dropped_and_counted_while_unsealed_rows_take_too_much_memory() {
    let folder = tempfile::tempdir().unwrap();
    let pipeline = pipeline(folder.path());
    assert!(pipeline.memory.measure(row_bytes(1 << 40)), "a seal is due");
    let batch = || std::iter::once((MESSAGE, None));
    // `offer` is for a source that can wait, so nothing is dropped.
    assert_eq!(pipeline.ingest.offer(WORKER, METLOG_JSON, batch(), Trust::Signature), IngestOutcome::TryAgain);
    assert_eq!(pipeline.counters.totals().dropped, 0);
    // `take` is for a socket, which cannot wait.
    assert!(matches!(
        pipeline.ingest.take(WORKER, METLOG_JSON, std::iter::empty()),
        IngestOutcome::NothingToJournal(_)
    ));
    assert_eq!(pipeline.ingest.take(WORKER, METLOG_JSON, batch()), IngestOutcome::Dropped);
    assert_eq!(pipeline.counters.totals().dropped, 1);
    assert!(!pipeline.problems().is_empty());
    // Intake resumes once the memory is free.
    assert!(!pipeline.memory.measure(row_bytes(0)));
    accept_message(&pipeline);
}

/// A clock whose monotonic time is set by the test.
#[derive(Debug, Default)]
struct ManualClock {
    minutes: AtomicI64,
}

impl Clock for ManualClock {
    fn now(&self) -> Now {
        Now { wall: crate::clock::wall(), steady: self.minutes.load(Ordering::Relaxed) * 60 * SECOND }
    }
}

/// A worker caches the series of Prometheus's samples, and forgets them every 20 minutes. One series has 1 MiB of
/// labels, so the memory in use shows whether that series is cached.
#[test]
fn cached_series_expire_in_idle_and_in_busy_workers() {
    let folder = tempfile::tempdir().unwrap();
    let clock = Arc::new(ManualClock::default());
    let pipeline = pipeline_with_clock(config(folder.path()), clock.clone());
    let add_sample = |labels: &[u8]| {
        let mut slot = pipeline.active.slots[WORKER].lock();
        // The texts are the name, the job, the instance and the labels.
        slot.decoded.rows.of::<samples::Rows>().push(1, [b"m", b"", b"", labels], None);
    };
    let flush = || pipeline.active.flush_slots(&mut pipeline.outbox.segments.lock());
    let long_labels = vec![b'x'; 1 << 20];
    let has_long_series_at = |minutes| {
        clock.minutes.store(minutes, Ordering::Relaxed);
        pipeline.memory.measure(row_bytes(0));
        pipeline.memory.budget().used_by(Use::Series) >= 1 << 20
    };
    assert!(!has_long_series_at(0));
    add_sample(&long_labels);
    flush();
    assert!(has_long_series_at(19));
    assert!(!has_long_series_at(20));

    add_sample(&long_labels);
    assert!(has_long_series_at(40), "a row still needs the series");
    flush();
    add_sample(b"{}");
    assert!(!has_long_series_at(40));
}

#[test]
fn rows_are_sealed_at_roll_bytes() {
    let folder = tempfile::tempdir().unwrap();
    let mut config = config(folder.path());
    config.journal.roll_bytes = 80 << 20;
    config.budget = metlog_runtime::budget::Budget::new(4 << 30);
    let pipeline = pipeline_with(config);
    assert!(!pipeline.memory.measure(row_bytes(79 << 20)));
    assert!(pipeline.memory.measure(row_bytes(80 << 20)));
}

/// Scenario: the store is many segments behind, and memory has room for two of them.
/// Guarantees: the rows that the store is writing, whether read back from the journal or not, and the rows of the
/// waiting segments stay within the limit together.
#[test]
fn the_segment_in_the_store_counts_against_the_memory_for_waiting_rows() {
    let folder = tempfile::tempdir().unwrap();
    let pipeline = pipeline(folder.path());
    // Six segments of seven messages. Each segment takes more than a third of the limit of 1 MiB.
    let datagram = format!(r#"{{"type":"t","payload":"{}"}}"#, "x".repeat(55_000));
    let mut numbers = Vec::new();
    for _ in 0..6 {
        numbers.push(pipeline.writer.journal.lock().segment());
        for _ in 0..7 {
            expect_journaled(pipeline.ingest.take(WORKER, METLOG_JSON, std::iter::once((datagram.as_bytes(), None))));
        }
        seal(&pipeline);
    }
    // A window may have closed at the last seal, and the segment is incomplete until the window's rows are built.
    seal(&pipeline);
    assert_eq!(pipeline.hot().cold.len(), 4, "all segments but the first and the newest are evicted");
    for number in numbers {
        let batch = pipeline.outbox.batch(number, ANY_ORDER).unwrap();
        assert_eq!(batch.fact_rows(), 7);
        let writing: usize =
            batch.rows.iter().flat_map(|(_, rows)| rows).map(|rows| rows.get_array_memory_size()).sum();
        let segments = pipeline.outbox.segments.lock();
        let later = segments.list.iter().filter(|segment| segment.number > number);
        let waiting: usize = later.map(|segment| segment.content.memory_bytes).sum();
        drop(segments);
        assert!(writing + waiting <= pipeline.config.memory_bytes, "{writing} + {waiting} at segment {number}");
        record_stored(&pipeline, number);
    }
    assert_eq!(pipeline.ledger().stored, 6 * 7);
}

/// After `drop_rows`, a pipeline keeps no rows in memory, but still feeds them to live subscribers.
#[test]
fn a_pipeline_that_drops_its_rows_counts_and_journals_them() {
    let folder = tempfile::tempdir().unwrap();
    let mut pipeline = pipeline(folder.path());
    pipeline.sealer.drop_rows();
    let mut live = pipeline.active.subscribe();
    for messages in [3, 0, 5] {
        let number = pipeline.writer.journal.lock().segment();
        for _ in 0..messages {
            accept_message(&pipeline);
        }
        pipeline.active.feed_subscribers();
        assert_eq!(pipeline.active.has_content(), messages > 0);
        assert_eq!(pipeline.active.fill().memory.held, 0);
        assert_eq!(pipeline.active.fill().memory.expanded > 0, messages > 0);
        if messages > 0 {
            let event = futures::FutureExt::now_or_never(live.next()).flatten();
            assert!(matches!(event, Some(crate::LiveEvent::Rows(rows)) if rows.batch.num_rows() == messages));
        }
        seal(&pipeline);
        assert_eq!(pipeline.ledger().held, messages as u64);
        assert_eq!(pipeline.outbox.segments.lock().resident_bytes(), 0);
        assert_eq!(pipeline.outbox.has_no_rows(number), messages == 0);
        assert_eq!(pipeline.outbox.recount(number).unwrap(), messages as u64);
        record_stored(&pipeline, number);
    }
    assert_eq!(pipeline.ledger().stored, 8);
}

#[test]
fn a_segment_that_is_set_aside_without_its_state_file_can_be_read_back() {
    let folder = tempfile::tempdir().unwrap();
    let pipeline = pipeline(folder.path());
    seal(&pipeline);
    accept_message(&pipeline);
    let number = pipeline.writer.journal.lock().segment();
    seal(&pipeline);
    std::fs::remove_file(crate::journal::state_file::path(&pipeline.writer.folder, number)).unwrap();
    let sealed = pipeline.outbox.sealed(number).unwrap();
    let note = crate::journal::set_aside::Note {
        sink: "store".into(),
        messages: 1,
        stored: 0,
        sealed,
        why: String::new(),
        other_sinks: Vec::new(),
        listener: None,
    };
    note.keep(folder.path(), number, None).unwrap();
    let aside = folder.path().join("set_aside");
    let replayed = replay::segment(&aside, number, Some(sealed), None, &mut replay::Discard).unwrap();
    assert_eq!(replayed.facts, 1);
}

#[test]
fn retry_is_journaled_again_if_the_first_attempt_failed_to_sync() {
    let folder = tempfile::tempdir().unwrap();
    let pipeline = pipeline(folder.path());
    let offer = || expect_journaled(pipeline.ingest.offer_unique(WORKER, METLOG_JSON, MESSAGE, None));
    let position = offer().position;
    assert_eq!(offer(), JournaledBatch { position, facts: 0 }, "a retry only waits for the first attempt's sync");
    add_unsyncable_file(&pipeline);
    assert!(!pipeline.syncer.sync());
    assert_eq!(offer().facts, 1);
}
