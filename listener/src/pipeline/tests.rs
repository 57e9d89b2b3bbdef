//! Tests that nothing journaled stays unsynced.
use super::*;
use crate::Listener;
use crate::clock::{Clock, Now, SystemClock};
use crate::config::{JournalConfig, WindowConfig};
use futures::future::BoxFuture;
use metlog_model::table::samples;
use metlog_model::time::SECOND;
use metlog_runtime::budget::Use;
use metlog_sink::{Batch, Receipt, Role, Sink, SinkError};
use std::fs::File;
use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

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
    // This also creates the folders.
    drop(crate::recovery::lock(&config.data).unwrap());
    let (found, _) =
        crate::recovery::open(&config, &Default::default(), &["store"], "store", crate::clock::wall()).unwrap();
    Pipeline::new(config, 1, found, clock)
}

/// Where a batch ends in the journal, and how many facts it added.
fn journaled(outcome: IngestOutcome) -> (u64, u64) {
    let IngestOutcome::Journaled { position, contents } = outcome else { panic!("{outcome:?}") };
    (position, contents.counts.facts)
}

fn take(pipeline: &Pipeline) -> u64 {
    let datagram: &[u8] = br#"{"type":"t"}"#;
    journaled(pipeline.ingest.take(0, 2, std::iter::once((datagram, None)))).0
}

fn seal(pipeline: &Pipeline) {
    while pipeline.background.make_once() || pipeline.background.write_once().unwrap() {}
    pipeline.sealer.seal().unwrap();
}

/// Counts and clears the files awaiting a sync.
fn unsynced(pipeline: &Pipeline) -> usize {
    pipeline.writer.journal.lock().take_unsynced().0.len()
}

/// Adds a file that the kernel refuses to sync, which reveals whether a sync was attempted.
fn owe_what_cannot_be_synced(pipeline: &Pipeline) {
    let file = File::options().write(true).open("/dev/null").unwrap();
    pipeline.writer.journal.lock().sync_failed(Arc::new(file));
}

#[test]
fn what_is_appended_is_owed_until_it_is_synced() {
    let folder = tempfile::tempdir().unwrap();
    let pipeline = pipeline(folder.path());
    assert_eq!(unsynced(&pipeline), 0, "a segment begins synced");
    take(&pipeline);
    assert_eq!(unsynced(&pipeline), 1);
    take(&pipeline);
    seal(&pipeline);
    take(&pipeline);
    assert_eq!(unsynced(&pipeline), 2, "the sealed one and the one that is written");
    seal(&pipeline);
    let position = take(&pipeline);
    assert!(!pipeline.syncer.synced(position).is_done());
    pipeline.syncer.sync();
    assert!(pipeline.syncer.synced(position).is_done());
    assert_eq!((unsynced(&pipeline), pipeline.problems()), (0, Vec::new()));
}

#[test]
fn a_sync_that_fails_is_owed_again_and_wakes_nobody() {
    let folder = tempfile::tempdir().unwrap();
    let pipeline = pipeline(folder.path());
    let position = take(&pipeline);
    owe_what_cannot_be_synced(&pipeline);
    pipeline.syncer.sync();
    assert!(pipeline.problems()[0].contains("cannot be synced"), "{:?}", pipeline.problems());
    assert!(!pipeline.syncer.synced(position).is_done());
    assert_eq!(unsynced(&pipeline), 1);
}

#[test]
fn a_request_that_syncs_for_itself_learns_the_outcome() {
    let folder = tempfile::tempdir().unwrap();
    let pipeline = pipeline(folder.path());
    let position = take(&pipeline);
    pipeline.syncer.sync_if_idle(position);
    assert!(pipeline.syncer.synced(position).is_done());
    let next = take(&pipeline);
    owe_what_cannot_be_synced(&pipeline);
    pipeline.syncer.sync_if_idle(position);
    assert!(!pipeline.syncer.has_failed(next), "what is on disk needs no sync");
    pipeline.syncer.sync_if_idle(next);
    assert!(pipeline.syncer.has_failed(next));
}

struct Nowhere;

impl Sink for Nowhere {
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
    let listener = Listener::start(config(folder.path()), vec![Box::new(Nowhere)], &runtime).unwrap();
    let pipeline = &listener.inner.pipeline;
    owe_what_cannot_be_synced(pipeline);
    // The problem is cleared by the next successful append, and reported again by the next sync.
    let begun = Instant::now();
    while pipeline.problems().is_empty() {
        assert!(begun.elapsed() < Duration::from_secs(20), "nobody syncs");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    listener.stop(std::future::ready(())).await;
}

#[test]
fn messages_are_dropped_and_counted_while_unsealed_rows_take_too_much_memory() {
    let folder = tempfile::tempdir().unwrap();
    let pipeline = pipeline(folder.path());
    assert!(pipeline.memory.measure(rows_of(1 << 40)), "a seal is due");
    let batch = || std::iter::once((&br#"{"type":"t"}"#[..], None));
    assert_eq!(pipeline.ingest.offer(0, 2, batch(), Trust::Signature), IngestOutcome::TryAgain);
    assert_eq!(pipeline.counters.totals().dropped, 0);
    assert!(matches!(pipeline.ingest.take(0, 2, std::iter::empty()), IngestOutcome::NothingToJournal(_)));
    assert_eq!(pipeline.ingest.take(0, 2, batch()), IngestOutcome::Dropped);
    assert_eq!(pipeline.counters.totals().dropped, 1);
    assert!(!pipeline.problems().is_empty());
    assert!(!pipeline.memory.measure(rows_of(0)));
    take(&pipeline);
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

#[test]
fn cached_series_expire_in_idle_and_in_busy_workers() {
    let folder = tempfile::tempdir().unwrap();
    let clock = Arc::new(ManualClock::default());
    let pipeline = pipeline_with_clock(config(folder.path()), clock.clone());
    let add_sample = |labels: &[u8]| {
        pipeline.active.slots[0].lock().decoded.rows.of::<samples::Rows>().push(1, [b"m", b"", b"", labels], None);
    };
    let flush = || pipeline.active.flush_slots(&mut pipeline.outbox.segments.lock());
    let long_labels = vec![b'x'; 1 << 20];
    let has_long_series_at = |minutes| {
        clock.minutes.store(minutes, Ordering::Relaxed);
        pipeline.memory.measure(rows_of(0));
        pipeline.memory.budget().used_by(Use::Series) >= 1 << 20
    };
    assert!(!has_long_series_at(0));
    add_sample(&long_labels);
    flush();
    assert_eq!([19, 20].map(has_long_series_at), [true, false]);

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
    assert!(!pipeline.memory.measure(rows_of(79 << 20)));
    assert!(pipeline.memory.measure(rows_of(80 << 20)));
}

/// Scenario: the store is many segments behind, and memory has room for two of them.
/// Guarantees: the rows that it writes, read back or not, and those that wait stay within the limit together.
#[test]
fn the_segment_in_the_store_counts_against_the_memory_for_waiting_rows() {
    let folder = tempfile::tempdir().unwrap();
    let pipeline = pipeline(folder.path());
    let datagram = format!(r#"{{"type":"t","payload":"{}"}}"#, "x".repeat(55_000));
    let mut numbers = Vec::new();
    for _ in 0..6 {
        numbers.push(pipeline.writer.journal.lock().segment());
        for _ in 0..7 {
            journaled(pipeline.ingest.take(0, 2, std::iter::once((datagram.as_bytes(), None))));
        }
        seal(&pipeline);
    }
    // A window may have closed at the last seal, and the segment is not whole without it.
    seal(&pipeline);
    assert_eq!(pipeline.hot().cold.len(), 4, "the first and the newest stay in memory");
    for number in numbers {
        let batch = pipeline.outbox.batch(number, false).unwrap();
        assert_eq!(batch.fact_rows(), 7);
        let writing: usize =
            batch.rows.iter().flat_map(|(_, rows)| rows).map(|rows| rows.get_array_memory_size()).sum();
        let segments = pipeline.outbox.segments.lock();
        let later = segments.list.iter().filter(|segment| segment.number > number);
        let waiting: usize = later.map(|segment| segment.content.memory_bytes).sum();
        drop(segments);
        assert!(writing + waiting <= pipeline.config.memory_bytes, "{writing} + {waiting} at segment {number}");
        pipeline.outbox.acknowledge("store", number, false, 0).unwrap();
    }
    assert_eq!(pipeline.ledger().stored, 42);
}

#[test]
fn a_pipeline_that_drops_its_rows_counts_and_journals_them() {
    let folder = tempfile::tempdir().unwrap();
    let mut pipeline = pipeline(folder.path());
    pipeline.sealer.drop_rows();
    let mut live = pipeline.active.subscribe();
    for messages in [3, 0, 5] {
        let number = pipeline.writer.journal.lock().segment();
        for _ in 0..messages {
            take(&pipeline);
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
        pipeline.outbox.acknowledge("store", number, false, 0).unwrap();
    }
    assert_eq!(pipeline.ledger().stored, 8);
}

#[test]
fn a_segment_that_is_set_aside_without_its_state_file_can_be_read_back() {
    let folder = tempfile::tempdir().unwrap();
    let pipeline = pipeline(folder.path());
    seal(&pipeline);
    take(&pipeline);
    let number = pipeline.writer.journal.lock().segment();
    seal(&pipeline);
    std::fs::remove_file(crate::journal::state_file::path(&pipeline.writer.folder, number)).unwrap();
    let sealed = pipeline.outbox.sealed(number).unwrap();
    let kept = crate::journal::set_aside::Note {
        sink: "store".into(),
        messages: 1,
        stored: 0,
        sealed,
        why: String::new(),
        other_sinks: Vec::new(),
        listener: None,
    };
    kept.keep(folder.path(), number).unwrap();
    let aside = folder.path().join("set_aside");
    assert_eq!(
        crate::journal::replay::segment(&aside, number, Some(sealed), &mut crate::journal::replay::Discard)
            .unwrap()
            .facts,
        1
    );
}

#[test]
fn retry_is_journaled_again_if_the_first_attempt_failed_to_sync() {
    let folder = tempfile::tempdir().unwrap();
    let pipeline = pipeline(folder.path());
    let offer = || journaled(pipeline.ingest.offer_unique(0, 2, br#"{"type":"t"}"#, None));
    let (position, _) = offer();
    assert_eq!(offer(), (position, 0), "it waits for the first one's sync");
    owe_what_cannot_be_synced(&pipeline);
    assert!(!pipeline.syncer.sync());
    assert_eq!(offer().1, 1);
}

fn rows_of(bytes: u64) -> super::active::RowBytes {
    super::active::RowBytes { held: bytes, expanded: bytes }
}
