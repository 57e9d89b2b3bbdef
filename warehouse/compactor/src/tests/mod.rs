//! Tests with the real sink and real Parquet, both in a directory and in an in-memory store. This module has the shared
//! helpers, above all the test [`Warehouse`].
mod backfill;
mod cap;
mod checksums;
mod clock;
mod crashes;
mod daily;
mod export;
mod indexing;
mod losses;
mod mending;
mod merging;
mod moving;
mod quirks;
mod removal;
mod replacing;
mod restores;
mod sides;
mod splits;
mod unnoticed;
mod workers;

use crate::{Compactor, Mode, Report, RowFilter, Settings};
use arrow::array::{AsArray, BooleanArray, RecordBatch, RecordBatchReader};
use arrow::compute::concat_batches;
use arrow::error::ArrowError;
use bytes::Bytes;
use clock::Clock;
use futures::TryStreamExt;
use metlog_catalog::{Catalog, Object};
use metlog_model::object_path::Partition;
use metlog_model::rows::MessageRows;
use metlog_model::span::SpanRows;
use metlog_model::table::{Table, TableMap};
use metlog_model::time::{Hour, SECOND};
use metlog_model::wire::message::Message;
use metlog_sink::parquet::{Config, Parquet};
use metlog_sink::{Batch, Sink};
use metlog_store::{Store, open_store};
use object_store::memory::InMemory;
use object_store::{ObjectStore, ObjectStoreExt};
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use std::cell::Cell;
use std::sync::Arc;
use tempfile::TempDir;

pub(crate) fn read(bytes: Bytes) -> RecordBatch {
    let reader = ParquetRecordBatchReaderBuilder::try_new(bytes).unwrap().build().unwrap();
    concat_batches(&reader.schema(), &reader.map(Result::unwrap).collect::<Vec<_>>()).unwrap()
}

pub(crate) fn strings(rows: &RecordBatch, column: &str) -> Vec<String> {
    rows[column].as_string::<i32>().iter().flatten().map(str::to_owned).collect()
}

/// Builds messages from triples of a time, a logger and a payload.
pub(crate) fn messages(rows: &[(i64, &str, impl AsRef<str>)]) -> RecordBatch {
    let mut builder = MessageRows::default();
    for (timestamp, logger, payload) in rows {
        let logger = (*logger).to_owned();
        let payload = payload.as_ref().to_owned();
        builder.push_message(&Message { timestamp: *timestamp, logger, payload, ..Message::default() }, 0);
    }
    builder.finish().unwrap()
}

/// Builds spans from pairs of a trace ID and a name.
pub(crate) fn spans(time: i64, rows: &[(u128, &str)]) -> RecordBatch {
    let mut builder = SpanRows::default();
    builder.resource("otlp");
    for (nth, (trace, name)) in (1_u64..).zip(rows) {
        let mut row = builder.begin();
        row.trace_id(trace.to_be_bytes()).span_id(nth.to_be_bytes()).name(name);
        row.start(time.unsigned_abs() * 1_000 + 5_000).duration(1);
        row.commit(1).unwrap();
    }
    builder.finish().unwrap()
}

/// Matches the messages of this logger, or the spans with this name.
pub(crate) struct Logger(pub(crate) &'static str);

impl RowFilter for Logger {
    fn matches(&self, rows: &RecordBatch) -> Result<BooleanArray, ArrowError> {
        let column = if rows.column_by_name("logger").is_some() { "logger" } else { "name" };
        Ok(strings(rows, column).iter().map(|value| Some(value == self.0)).collect())
    }
}

struct Warehouse {
    store: Store,
    catalog: Arc<Catalog>,
    clock: Clock,
    /// When the test started, in µs.
    started: i64,
    /// How far the time of compactors and readers is ahead of `clock`, in µs.
    ahead: Cell<i64>,
    segment: Cell<u64>,
    _directory: Option<TempDir>,
}

impl Warehouse {
    fn new(store: Store, directory: Option<TempDir>, clock: Clock) -> Warehouse {
        Warehouse {
            catalog: Arc::new(Catalog::new(store.prefix.clone(), store.folder.clone())),
            store: clock.dating(store),
            clock,
            started: clock.now(),
            ahead: Cell::new(0),
            segment: Cell::new(0),
            _directory: directory,
        }
    }

    fn remote() -> Warehouse {
        Warehouse::remote_by(Clock::usual())
    }

    fn remote_by(clock: Clock) -> Warehouse {
        let store =
            Store { objects: Arc::new(InMemory::new()), prefix: "ware/house".into(), folder: None, address: None };
        Warehouse::new(store, None, clock)
    }

    fn local() -> Warehouse {
        Warehouse::local_by(Clock::usual())
    }

    fn local_by(clock: Clock) -> Warehouse {
        let directory = TempDir::new().unwrap();
        let store = open_store(&format!("file://{}", directory.path().display()), &[], []).unwrap();
        Warehouse::new(store, Some(directory), clock)
    }

    fn both() -> [Warehouse; 2] {
        [Warehouse::remote(), Warehouse::local()]
    }

    fn now(&self) -> i64 {
        self.clock.now() + self.ahead.get()
    }

    /// Returns the time one second into the hour that is `hours` before the test's start, in µs.
    fn hours_ago(&self, hours: i64) -> i64 {
        Hour(Hour::of(self.started).0 - hours).start() + SECOND
    }

    async fn store_rows(&self, table: Table, batch: RecordBatch) {
        let mut rows = TableMap::default();
        rows[table] = vec![batch];
        self.segment.set(self.segment.get() + 1);
        let batch = Batch { listener: "web".into(), segment: self.segment.get(), rows, windows: Vec::new() };
        Parquet::new(Config::default(), self.store.clone()).write(&batch).await.unwrap();
    }

    /// Stores one segment for each payload.
    async fn store(&self, hours_ago: i64, logger: &str, payloads: &[&str]) {
        for payload in payloads {
            self.store_rows(Table::Messages, messages(&[(self.hours_ago(hours_ago), logger, payload)])).await;
        }
    }

    fn compactor(&self, settings: &Settings) -> Compactor {
        self.compactor_through(Arc::clone(&self.store.objects), settings)
    }

    /// Returns a compactor that reaches the warehouse through `objects`, which may delay or refuse requests.
    fn compactor_through(&self, objects: Arc<dyn ObjectStore>, settings: &Settings) -> Compactor {
        let clock = self.clock;
        let ahead = self.ahead.get();
        Compactor::new(Store { objects, ..self.store.clone() }, settings.clone())
            .with_clock(move || clock.now() + ahead)
    }

    async fn compact(&self, mode: Mode, settings: &Settings) -> Report {
        let report = Box::pin(self.compactor(settings).run(mode)).await.unwrap();
        assert!(report.errors.is_empty(), "{report:?}");
        report
    }

    async fn keys(&self, directory: &str) -> Vec<String> {
        let listed: Vec<_> = self.store.objects.list(Some(&self.store.path(directory))).try_collect().await.unwrap();
        let below = |meta: &object_store::ObjectMeta| {
            meta.location.as_ref()[self.store.prefix.as_ref().len()..].trim_start_matches('/').to_owned()
        };
        let mut keys: Vec<String> = listed.iter().map(below).collect();
        keys.sort();
        keys
    }

    async fn get(&self, path: &object_store::path::Path) -> RecordBatch {
        read(self.store.objects.get(path).await.unwrap().bytes().await.unwrap())
    }

    async fn delete(&self, key: &str) {
        self.store.objects.delete(&self.store.path(key)).await.unwrap();
    }

    /// Returns the sorted values of a column in all files below a directory, as another engine would read them.
    async fn glob(&self, directory: &str, column: &str) -> Vec<String> {
        let mut values = Vec::new();
        for key in self.keys(directory).await {
            values.extend(strings(&self.get(&self.store.path(&key)).await, column));
        }
        values.sort();
        values
    }

    async fn objects(&self, table: Table) -> Vec<Object> {
        let catalog = Arc::clone(&self.catalog);
        let store = Arc::clone(&self.store.objects);
        let now = self.now();
        // Read in a spawned task, as the query engine does, which requires the futures to be `Send`.
        let objects = tokio::spawn(async move {
            let view = catalog.table(store, table, None, now).await.unwrap();
            let hours = view.days().await.unwrap().into_iter().flat_map(|day| day.hours()).map(Partition::Hour);
            let partitions: Vec<_> = hours.chain([Partition::Unknown]).collect();
            view.objects(&partitions).await.unwrap()
        });
        objects.await.unwrap()
    }

    /// Returns the sorted payloads that a metlog query sees.
    async fn payloads(&self) -> Vec<String> {
        let mut payloads = Vec::new();
        for object in self.objects(Table::Messages).await {
            payloads.extend(strings(&self.get(&object.meta.location).await, "payload"));
        }
        payloads.sort();
        payloads
    }
}
