//! A simulation that compares the trace index with a plain list of spans. The listeners use the real sink and real
//! Parquet. Each listener writes index objects of its own, which compactors merge into shards.
//!
//! Listeners, two compactors, an erasure and a reader take turns between requests, and are killed at random. A lookup
//! may *distrust* the index, because the catalog expects an index object that is not listed. But a lookup that trusts
//! the index must find every span. `METLOG_SIMULATION_SEEDS` adds seeds.
use super::store::{Client, World};
use crate::catalog::{IndexScope, Shard};
use crate::codec::read_index;
use crate::storage::Storage;
use crate::tests::{Logger, spans};
use crate::{Compactor, Event, Mode, Retention, Scope, Settings};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use metlog_catalog::Catalog;
use metlog_model::table::{Table, TableMap};
use metlog_model::time::{Hour, SECOND};
use metlog_model::trace_index::{FOLDER, IndexPath, current};
use metlog_sink::parquet::{Config, Parquet};
use metlog_sink::{Batch, Sink};
use metlog_store::Store;
use rand::rngs::{SmallRng, StdRng};
use rand::{RngExt, SeedableRng};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

const NOW: Hour = Hour(480_010);
/// Each listener, with the number of segments that it stores in one [phase](Fleet::run_phase). The first two store
/// enough segments to merge their own index objects.
const LISTENERS: [(&str, u64); 5] = [("api", 20), ("old", 20), ("db", 10), ("web", 10), ("zoo", 10)];
/// The listener name of the entries that a compactor adds for spans that the index lacks.
const REBUILT: &str = "metlog.rebuilt";
/// The traces with this ID or a higher one consist only of spans that are erased.
const FIRST_SECRET: u128 = 1 << 64;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Span {
    trace: String,
    listener: String,
    segment: u64,
    hour: i64,
}

struct Fleet {
    client: Client,
    /// The model: the spans that are stored, and that lookups must find.
    spans: RefCell<BTreeSet<Span>>,
    last_segments: RefCell<BTreeMap<&'static str, u64>>,
    /// A cache of the entries of the index objects that have been read, by ETag.
    decoded: RefCell<BTreeMap<String, Vec<Span>>>,
}

impl Fleet {
    fn new(seed: u64) -> Fleet {
        let world = World {
            now: NOW.start(),
            random: SmallRng::seed_from_u64(seed),
            failure_rate: 0.0,
            damages_writes: false,
            runs_full: false,
            page_size: 7,
            bug: None,
            objects: BTreeMap::new(),
            table_changes: 0,
            requests: 0,
            writes: 0,
            split_reads: 0,
            deleted: BTreeSet::new(),
            watch: Default::default(),
        };
        Fleet {
            client: Client::new(world),
            spans: RefCell::default(),
            last_segments: RefCell::default(),
            decoded: RefCell::default(),
        }
    }

    fn store(&self) -> Store {
        Store { objects: Arc::new(self.client.clone()), prefix: Default::default(), folder: None, address: None }
    }

    fn draw(&self, end: usize) -> usize {
        self.client.world().random.random_range(0..end)
    }

    fn keys(&self, prefix: &str) -> Vec<String> {
        self.client.world().below(prefix).map(|(meta, _)| meta.location.to_string()).collect()
    }

    fn compactor(&self, settings: Settings) -> Compactor {
        let client = self.client.clone();
        let mut compactor = Compactor::new(self.store(), settings).with_clock(move || client.world().now);
        compactor.context.limits.shard_entries_max = 48;
        compactor.context.generator = StdRng::seed_from_u64(self.draw(usize::MAX) as u64).into();
        compactor
    }

    /// Stores a listener's segments up to `last`, half of them hours late. After a kill, the listener stores its
    /// unfinished segment again.
    async fn listen(&self, listener: &'static str, last: u64) {
        let first = self.last_segments.borrow().get(listener).map_or(1, |stored| stored + 1);
        let mut sink = Parquet::new(Config::default(), self.store());
        for segment in first..=last {
            // The listener `old` imitates an earlier release, which listed the index before every segment. A sink does
            // that only when it is new, so create one each time.
            if listener == "old" {
                sink = Parquet::new(Config::default(), self.store());
            }
            let hour = NOW.0 - [0, 5][segment as usize % 2];
            let shared = u128::from(segment / 4 + 1);
            let own = u128::from(segment) * 1_000 + u128::from(listener.as_bytes()[0]);
            let mut traces = vec![(shared, "pay"), (own, "pay")];
            traces.extend((listener == "api" && segment <= 10).then_some((FIRST_SECRET + own, "secret")));
            let mut rows = TableMap::default();
            rows[Table::Spans] = vec![spans(Hour(hour).start(), &traces)];
            sink.write(&Batch { listener: listener.into(), segment, rows, windows: Vec::new() }).await.unwrap();
            let span = |trace: u128| Span { trace: format!("{trace:032x}"), listener: listener.into(), segment, hour };
            self.spans.borrow_mut().extend([shared, own].map(span));
            self.last_segments.borrow_mut().insert(listener, segment);
        }
    }

    /// Returns the entries of an index object, or `None` if the object is gone or damaged.
    fn read(&self, path: &IndexPath) -> Option<Vec<Span>> {
        let (meta, object) = self.client.world().objects.get(&path.key())?.clone();
        let tag = meta.e_tag.unwrap();
        if let Some(entries) = self.decoded.borrow().get(&tag) {
            return Some(entries.clone());
        }
        let mut entries = Vec::new();
        let read = read_index(path, object, |it| {
            let listener = it.listener.to_owned();
            entries.push(Span { trace: it.trace.to_owned(), listener, segment: it.segment, hour: it.hour });
        });
        read.ok()?;
        let shard = Shard::from_name(&path.listener).unwrap_or(Shard::ROOT);
        assert!(entries.iter().map(|entry| &entry.trace).is_sorted(), "{path:?}");
        assert!(entries.iter().all(|entry| shard.may_have(entry.trace.as_bytes())), "{path:?}");
        self.decoded.borrow_mut().insert(tag, entries.clone());
        Some(entries)
    }

    /// Looks up all traces as the query engine does, and checks the result. Returns the entries, or `None` if the
    /// lookup distrusts the index.
    async fn look_up(&self) -> Option<BTreeSet<Span>> {
        let stored = self.spans.borrow().clone();
        let scope = IndexScope::new(stored.iter().map(|span| &span.trace));
        let storage = Storage::from(self.store());
        let catalog = Catalog::new(Default::default(), None);
        let before = catalog.index_demands(self.store().objects).await.ok()?.segments;
        let listed = storage.list(FOLDER).await.unwrap();
        let listed: Vec<_> = listed.iter().filter_map(|meta| IndexPath::parse(meta.location.as_ref())).collect();
        if before.misses_object(&listed, &scope) {
            return None;
        }
        if before.may_be_sharding(&listed) {
            let after = catalog.index_demands(self.store().objects).await.ok()?.segments;
            if after.misses_shard(&listed, &scope) {
                return None;
            }
        }
        let mut found = BTreeSet::new();
        for path in current(listed, |path| path).0 {
            found.extend(self.read(&path)?);
        }
        for span in stored.difference(&found) {
            assert!(found.contains(&Span { listener: REBUILT.into(), segment: 0, ..span.clone() }), "{span:?}");
        }
        Some(found)
    }

    /// Starts a process by its number: first the listeners, then two compactors, an eraser and a reader. The eraser
    /// acts as a second reader until phase 3.
    fn start(&self, process: usize, phase: u64) -> LocalBoxFuture<'_, ()> {
        let work = async move {
            match process.checked_sub(LISTENERS.len()) {
                None => self.listen(LISTENERS[process].0, phase * LISTENERS[process].1).await,
                Some(0 | 1) => {
                    let mut compactor = self.compactor(Settings::default());
                    // A pass over no tables spends all its requests on the index.
                    let _ = Box::pin(compactor.run_tables(Mode::Background, &[])).await;
                }
                Some(2) if phase == 3 => {
                    let _ = Box::pin(self.compactor(Settings::default()).erase(Table::Spans, &Logger("secret"))).await;
                    // Idle until the scheduler kills this process, so that the erasure is repeated only after a kill.
                    loop {
                        let _ = Storage::from(self.store()).head(FOLDER).await;
                    }
                }
                Some(_) => drop(self.look_up().await),
            }
        };
        work.boxed_local()
    }

    /// Runs all processes in random turns, until the listeners have stored this phase's segments.
    async fn run_phase(&self, phase: u64) {
        let mut processes: Vec<_> = (0..LISTENERS.len() + 4).map(|process| self.start(process, phase)).collect();
        while LISTENERS.iter().any(|(name, segments)| self.last_segments.borrow()[name] < phase * segments) {
            let process = self.draw(processes.len());
            let is_maintenance = (LISTENERS.len()..LISTENERS.len() + 3).contains(&process);
            let requests = self.draw(if is_maintenance { 60 } else { 8 }) as u64;
            let last = self.client.world().requests + requests;
            let turn = std::future::poll_fn(|context| match processes[process].poll_unpin(context) {
                Poll::Ready(()) => Poll::Ready(true),
                Poll::Pending if self.client.world().requests > last => Poll::Ready(false),
                Poll::Pending => Poll::Pending,
            });
            let has_ended = turn.await;
            if has_ended || self.draw(16) == 0 {
                processes[process] = self.start(process, phase);
            }
        }
    }

    /// Runs a pass while no other process runs. Checks that the index is then complete and has few objects, and returns
    /// its entries.
    async fn settle(&self, settings: Settings) -> BTreeSet<Span> {
        self.client.world().now += 120 * SECOND;
        let report = Box::pin(self.compactor(settings).run_tables(Mode::Complete, &[Table::Spans])).await.unwrap();
        assert!(report.errors.is_empty() && report.status.error.is_none(), "{report:?}");
        let mut counts = BTreeMap::<Option<Shard>, usize>::new();
        for key in self.keys(FOLDER) {
            *counts.entry(Shard::from_name(&IndexPath::parse(&key).unwrap().listener)).or_default() += 1;
        }
        assert!(counts.iter().all(|(shard, count)| *count <= if shard.is_some() { 3 } else { 32 }), "{counts:?}");
        self.look_up().await.unwrap()
    }

    /// Verifies the spans and their index, and returns the number of findings.
    async fn verify(&self, repairs: bool) -> usize {
        let hours = Hour(0)..Hour(i64::MAX);
        let tables = vec![Table::Spans];
        let scope = Scope { tables, hours, repairs, accepts_losses: false, damage_of_saved: |_| None };
        let mut findings = 0;
        let mut on_event = |event| findings += usize::from(matches!(event, Event::Finding(_)));
        Box::pin(self.compactor(Settings::default()).verify(&scope, &mut on_event)).await.unwrap();
        findings
    }
}

async fn simulate(seed: u64) {
    let fleet = Fleet::new(seed);
    for (listener, segments) in LISTENERS {
        fleet.listen(listener, segments).await;
    }
    let unmerged = fleet.look_up().await.unwrap();
    assert_eq!(fleet.settle(Settings::default()).await, unmerged);
    assert_eq!(fleet.keys("trace_index/metlog.shard"), fleet.keys(FOLDER));

    fleet.run_phase(2).await;
    fleet.settle(Settings::default()).await;
    fleet.run_phase(3).await;
    let erasure = Box::pin(fleet.compactor(Settings::default()).erase(Table::Spans, &Logger("secret"))).await.unwrap();
    assert!(erasure.errors.is_empty() && erasure.unreadable.is_empty(), "{erasure:?}");
    let backup = fleet.client.world().objects.clone();
    for listener in ["cart", "mail", "shop"] {
        fleet.listen(listener, 11).await;
    }
    let stored = fleet.spans.borrow().clone();
    assert_eq!(fleet.settle(Settings::default()).await, stored);

    // First the catalog is lost. Then an older catalog is restored, along with some index objects that have been merged
    // since. In both cases the index is still complete, so no compactor may add `REBUILT` entries.
    for restored in [BTreeMap::new(), backup] {
        fleet.client.world().objects.retain(|key, _| !key.starts_with("catalog/"));
        for (key, object) in restored {
            if !key.starts_with(FOLDER) || fleet.draw(2) == 0 {
                fleet.client.world().objects.entry(key).or_insert(object);
            }
        }
        fleet.look_up().await;
        assert_eq!(fleet.settle(Settings::default()).await, stored);
    }

    // Lose or damage a quarter of the shards.
    for (nth, key) in fleet.keys(&format!("trace_index/metlog.shard{}", fleet.draw(4))).into_iter().enumerate() {
        fleet.client.world().write(&key.into(), (nth % 2 == 1).then(|| "damaged".into()));
    }
    assert_eq!(fleet.look_up().await, None);
    assert!(fleet.verify(true).await > 0);
    fleet.look_up().await.unwrap();

    let retention = Retention { default: Some(Duration::from_secs(2 * 3_600)), ..Retention::default() };
    fleet.spans.borrow_mut().retain(|span| span.hour == NOW.0);
    let left = fleet.settle(Settings { retention: [("spans".into(), retention)].into(), ..Settings::default() }).await;
    assert!(left.iter().all(|entry| entry.hour == NOW.0));
    assert_eq!(fleet.verify(false).await, 0);
}

#[tokio::test(start_paused = true)]
async fn no_lookup_misses_a_span() {
    // One run takes as long as hundreds of runs of the main simulation, so there are far fewer seeds.
    for seed in 0..metlog_test_libraries::simulation_seeds(1, 1_000).div_ceil(1_000) {
        println!("seed {seed}");
        Box::pin(simulate(seed)).await;
    }
}
