//! The tests' harness: a query engine and a fleet over simulated listeners. Each listener has the real announcer, and
//! the real service on loopback.
mod access;
mod discovery;
mod newest;
mod queries;
mod simulation;
mod successors;

use crate::{Announcer, Config, Fleet, Local, Member, router};
use arrow::array::{AsArray, RecordBatch};
use arrow::error::ArrowError;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use metlog_engine::peers::Peers;
use metlog_engine::{ColdSegment, Decoder, Engine, Hot, HotRows, Permissions};
use metlog_model::fleet::{Report, State};
use metlog_model::rows::MessageRows;
use metlog_model::status::{Ledger, SenderRow};
use metlog_model::table::{Table, TableMap};
use metlog_model::time::HOUR;
use metlog_model::wire::Message;
use metlog_net::{Limits, Tls};
use metlog_runtime::budget::Budget;
use metlog_sink::parquet::Parquet;
use metlog_sink::{Batch, Sink};
use metlog_store::flush::{FlushRequest, Remains};
use metlog_store::{Store, open_store};
use object_store::ObjectStoreExt;
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tempfile::TempDir;
use tokio::net::TcpListener;

/// A timeout that is long enough for a loaded machine. Tests of slow peers use a shorter one.
const PATIENCE: Duration = Duration::from_secs(60);
const ALL: &str = "select payload from messages";

fn config() -> Config {
    Config { timeout: PATIENCE, ..Config::default() }
}

/// A message, as its time and payload. The logger is the payload's first letter, and the field `k` is the payload.
type Row = (i64, String);

fn batch(rows: &[Row]) -> RecordBatch {
    let mut batch = MessageRows::default();
    for (timestamp, payload) in rows {
        let message = Message {
            timestamp: *timestamp,
            logger: payload.chars().take(1).collect(),
            pid: payload.len() as i64,
            payload: payload.clone(),
            tokens: vec![payload.clone()],
            fields: vec![("k".into(), payload.clone())],
            ..Message::default()
        };
        batch.push_message(&message, *timestamp);
    }
    batch.finish().unwrap()
}

fn messages(batches: Vec<RecordBatch>) -> TableMap<Vec<RecordBatch>> {
    let mut tables = TableMap::default();
    tables[Table::Messages] = batches;
    tables
}

/// A simulated journal segment that is not in memory. Its description is the rows themselves, as JSON.
struct Cold(Vec<Row>);

impl ColdSegment for Cold {
    fn description(&self) -> String {
        serde_json::to_string(&self.0).unwrap()
    }

    fn bytes(&self) -> std::io::Result<u64> {
        Ok(0)
    }

    fn read_at(&self, _: &mut [u8], _: u64) -> std::io::Result<usize> {
        Ok(0)
    }
}

fn decoder() -> Decoder {
    Arc::new(|description, _| Ok(messages(vec![batch(&serde_json::from_str::<Vec<Row>>(description).unwrap())])))
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
enum Health {
    #[default]
    Good,
    Failing,
    Hanging,
}

#[derive(Default)]
struct Journal {
    /// The rows of each segment. The last segment is open.
    segments: Vec<Vec<Row>>,
    /// How many segments the listener knows to be stored.
    stored: usize,
    /// The index of the first segment that is in memory. Earlier unstored segments are only in the journal.
    warm_from: usize,
    health: Health,
}

/// A listener whose every step the test controls.
struct Fake {
    name: String,
    journal: Mutex<Journal>,
    calls: AtomicUsize,
}

impl Fake {
    fn journal(&self) -> MutexGuard<'_, Journal> {
        self.journal.lock()
    }

    fn accept_at(&self, time: i64, payload: &str) {
        self.journal().segments.last_mut().unwrap().push((time, payload.to_owned()));
    }

    fn accept(&self, payload: &str) {
        self.accept_at(crate::announcement::now(), payload);
    }

    /// Writes the oldest unstored segment to the store. The listener also keeps serving the segment until the segment
    /// is counted in `stored`.
    async fn write(&self, store: &Store) {
        let (segment, rows) = {
            let mut journal = self.journal();
            if journal.stored + 1 == journal.segments.len() {
                journal.segments.push(Vec::new());
            }
            (journal.stored as u64, messages(vec![batch(&journal.segments[journal.stored])]))
        };
        let batch = Batch { listener: self.name.as_str().into(), segment, rows, windows: Vec::new() };
        Parquet::new(Default::default(), store.clone()).write(&batch).await.unwrap();
    }

    async fn store(&self, store: &Store) {
        self.write(store).await;
        self.journal().stored += 1;
    }
}

impl Hot for Fake {
    fn rows(&self) -> BoxFuture<'_, Result<HotRows, ArrowError>> {
        self.calls.fetch_add(1, Ordering::SeqCst);
        let journal = self.journal();
        let (cold, warm) =
            journal.segments[journal.stored..].split_at(journal.warm_from.saturating_sub(journal.stored));
        let rows = HotRows {
            listener: self.name.as_str().into(),
            first_segment: journal.stored as u64,
            batches: messages(warm.iter().flat_map(|rows| rows.chunks(700)).map(batch).collect()),
            cold: cold.iter().map(|rows| Arc::new(Cold(rows.clone())) as _).collect(),
        };
        match journal.health {
            Health::Good => async { Ok(rows) }.boxed(),
            Health::Failing => async { Err(ArrowError::ComputeError("it is broken".to_owned())) }.boxed(),
            Health::Hanging => std::future::pending().boxed(),
        }
    }

    fn senders(&self) -> Result<RecordBatch, ArrowError> {
        let sender = |logger: &str| SenderRow {
            hostname: self.name.as_str().into(),
            logger: logger.into(),
            ..Default::default()
        };
        SenderRow::batch(&[sender("a"), sender("b")])
    }
}

impl Local for Fake {
    fn report(&self) -> Report {
        let journal = self.journal();
        let count = |segments: &[Vec<Row>]| segments.iter().map(Vec::len).sum::<usize>() as u64;
        let stored = count(&journal.segments[..journal.stored]);
        let held = count(&journal.segments[journal.stored..]);
        Report { ledger: Ledger { received: stored + held, stored, held, ..Ledger::default() }, ..Report::default() }
    }

    fn remains(&self, _: bool) -> Remains {
        Remains::default()
    }

    fn flush<'f>(&'f self, _: &'f FlushRequest) -> BoxFuture<'f, ()> {
        Box::pin(std::future::pending())
    }

    fn window_length(&self) -> Duration {
        Duration::ZERO
    }

    fn tail(&self, _: Value, _: Permissions) -> Option<BoxStream<'static, Bytes>> {
        Some(stream::iter([Bytes::from(self.name.clone())]).chain(stream::pending()).boxed())
    }
}

/// One process of a simulated listener, with its announcer.
struct Process {
    fake: Arc<Fake>,
    announcer: Option<Announcer>,
}

impl std::ops::Deref for Process {
    type Target = Fake;

    fn deref(&self) -> &Fake {
        &self.fake
    }
}

/// The settings with which a simulated listener serves its peers.
#[derive(Default)]
struct Options {
    config: Config,
    is_protected: bool,
    tls: Option<Tls>,
}

struct Warehouse {
    store: Store,
    _folder: TempDir,
}

impl Warehouse {
    fn new() -> Warehouse {
        let folder = tempfile::tempdir().unwrap();
        Warehouse {
            store: open_store(&format!("file://{}", folder.path().display()), &[], []).unwrap(),
            _folder: folder,
        }
    }

    fn fake(name: &str, payloads: &[&str]) -> Arc<Fake> {
        let journal = Journal { segments: vec![Vec::new()], ..Journal::default() };
        let fake = Arc::new(Fake { name: name.to_owned(), journal: journal.into(), calls: 0.into() });
        payloads.iter().for_each(|payload| fake.accept(payload));
        fake
    }

    /// Starts a listener that holds these messages, and announces itself only once.
    async fn listener(&self, name: &str, payloads: &[&str]) -> Process {
        Process { announcer: None, ..self.start(Warehouse::fake(name, payloads), Options::default()).await }
    }

    async fn start(&self, fake: Arc<Fake>, Options { config, is_protected, tls }: Options) -> Process {
        let socket = TcpListener::bind(config.listen).await.unwrap();
        let member = Member::new(fake.name.clone(), socket.local_addr().unwrap(), fake.clone());
        let routes = router(Arc::clone(&member), &config, is_protected, decoder(), Budget::default());
        tokio::spawn(metlog_net::serve_grpc(socket, routes, "test", Limits::default(), Budget::default(), tls));
        let announcer = Some(Announcer::start(Arc::clone(&member), self.store.clone(), &config).await);
        // On a loaded machine, the first announcement may come after `Announcer::start` has stopped waiting.
        while self.announcement(&fake.name).await["instance"] != member.instance {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Process { fake, announcer }
    }

    /// Reads a listener's announcement as JSON; `null` if there is none.
    async fn announcement(&self, name: &str) -> Value {
        let found = crate::announcement::Announcement::read(&self.store, name).await;
        found.map(|(announcement, _)| serde_json::to_value(announcement).unwrap()).unwrap_or_default()
    }

    async fn announce(&self, name: &str, text: impl ToString) {
        let path = self.store.path(&format!("listeners/{name}.json"));
        self.store.objects.put(&path, text.to_string().into()).await.unwrap();
    }

    fn fleet(&self, config: Config) -> Fleet {
        Fleet::new(config, self.store.clone(), None).unwrap()
    }

    fn engine(&self, peers: impl Peers, own: Option<Arc<Fake>>) -> Engine {
        let store = self.store.clone();
        let own = own.map(|own| (own as Arc<dyn Hot>, decoder()));
        let limits = metlog_engine::Config { time_max: 10 * PATIENCE, store_wait: PATIENCE, ..Default::default() };
        Engine::new(limits, store.objects, store.prefix, own).unwrap().with_peers(Some(Arc::new(peers)))
    }

    /// Creates the query engine of a server that has no listener of its own.
    fn server(&self, config: Config) -> Engine {
        self.engine(self.fleet(config), None)
    }
}

/// Runs a query, and returns the sorted first column and, if the result is partial, the reason.
async fn query_as(engine: &Engine, sql: &str, permissions: &Permissions) -> (Vec<String>, Option<String>) {
    let mut rows = engine.query_within(sql, permissions, 10 * PATIENCE, false).await.unwrap();
    let mut values = Vec::new();
    while let Some(batch) = rows.next().await {
        values.extend(batch.unwrap().column(0).as_string::<i32>().iter().map(|value| value.unwrap().to_owned()));
    }
    values.sort();
    (values, rows.partial())
}

async fn query(engine: &Engine, sql: &str) -> (Vec<String>, Option<String>) {
    query_as(engine, sql, &Permissions::everything()).await
}

/// Runs a query, asserts that the result is not partial, and returns the sorted first column.
async fn complete(engine: &Engine, sql: &str) -> Vec<String> {
    let (values, partial) = query(engine, sql).await;
    assert_eq!(partial, None, "{sql}");
    values
}

async fn states(fleet: &Fleet) -> Vec<(String, State, u64)> {
    let rows = fleet.status().await.unwrap().listeners.into_iter();
    rows.map(|row| (row.name, row.state, row.report.ledger.held)).collect()
}

async fn until(holds: impl AsyncFn() -> bool) {
    let waiting = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, waiting).await.unwrap();
}

fn hours_ago(hours: i64) -> i64 {
    crate::announcement::now() - hours * HOUR
}
