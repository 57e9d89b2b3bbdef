//! Uses the main types of the released library crates as a program would. This file fails to compile if a signature
//! changes, a struct that programs build gains a field, or an enum that programs match gains a variant.
#![allow(dead_code)]

use arrow::array::RecordBatch;
use futures::future::BoxFuture;
use metlog_listener::Listener;
use metlog_query::{Decoder, Engine, Error, ErrorKind, Evaluator, Opened, Permissions, Pool, Query, ResultRows};
use metlog_schemas::format::{self, Decoded, Entry, Redacted, Redactor, Scratch, Socket};
use metlog_schemas::object_path::{ObjectPath, Partition};
use metlog_schemas::table::Table;
use metlog_schemas::warehouse_status::WarehouseStatus;
use metlog_sink::store::Store;
use metlog_sink::{Batch, Receipt, Sink, SinkError};
use metlog_warehouse::{Catalog, Compactor, Day, Mode, Object, Report, RowFilter, Settings, TableView};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::time::Duration;

fn schemas(datagram: &[u8], rules: &dyn Redactor, at: Entry, path: ObjectPath) {
    let _: Vec<Socket> = format::sockets();
    let _: u64 = format::count(1, datagram);
    let _: Redacted = format::redact(1, datagram, rules);
    format::decode(1, datagram, at, &mut Scratch::default(), &mut Decoded::default());
    let _: String = metlog_schemas::statsd::sanitise("a b");
    let _: Option<ObjectPath> = ObjectPath::parse(&path.key());
    let ObjectPath { table, partition, listener, segment } = path;
    let _: (Table, Partition, String, u64) = (table, partition, listener, segment);
}

struct OwnSink;

impl Sink for OwnSink {
    fn name(&self) -> &'static str {
        "own"
    }

    fn write<'a>(&'a mut self, _: &'a Batch) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(async { Err(SinkError::retry("later")) })
    }
}

async fn listener(config: metlog_listener::config::Config, store: Store, parquet: metlog_sink::parquet::Config) {
    let sinks: Vec<Box<dyn Sink>> =
        vec![Box::new(OwnSink), Box::new(metlog_sink::parquet::Parquet::new(parquet, store))];
    let Ok(listener) = Listener::start(config, sinks, &tokio::runtime::Handle::current()) else { return };
    let _: Vec<(String, String)> = listener.addresses();
    let _: metlog_listener::ledger::Ledger = listener.ledger();
    let _: metlog_listener::Stopped = listener.stop(async {}).await;
}

async fn warehouse(store: Store, filter: &dyn RowFilter) -> metlog_warehouse::Result<()> {
    let settings = Settings { compression_level: 1, replace_after: None, retention: [].into(), max_bytes: None };
    let mut compactor = Compactor::new(store.clone(), settings).with_clock(|| 0).with_memory(1);
    let _: Report = compactor.run(Mode::Complete).await?;
    let _: Option<Report> = compactor.run_in_turn(Duration::ZERO).await?;
    let _: u64 = compactor.erase(Table::Messages, filter).await?.erased_rows;
    let _: Option<WarehouseStatus> = metlog_warehouse::status(&store).await?;
    let catalog = Arc::new(Catalog::new(store.prefix, None));
    let view: TableView = catalog.table(store.objects, Table::Messages, None, 0).await?;
    let _: Vec<Day> = view.days().await?;
    let _: Vec<Object> = view.objects(&[Partition::Unknown]).await?;
    Ok(())
}

async fn query(store: Store, pool: Arc<Pool>, graphite: metlog_query::graphite::Config) -> Result<(), Error> {
    let engine = Engine::new(metlog_query::Config::default(), store.objects, store.prefix, None)?;
    let _: Vec<RecordBatch> = engine.query("select 1").await?.collect().await?;
    let _: ResultRows = engine.query_within("select 1", &Permissions::everything(), Duration::ZERO, true).await?;
    let query = Query::batches("select 1", &Permissions::everything()).for_evaluator();
    let _: Vec<RecordBatch> = pool.query(query).await?.complete()?.batches;
    let _ = metlog_query::router(Arc::clone(&pool)).merge(metlog_query::graphite::router(pool, graphite));
    Ok(())
}

/// A program needs no dependency of its own on the crates whose types are in our signatures.
async fn with_reexported_crates(batch: Batch) -> Result<(), Error> {
    use metlog_query::object_store::{memory::InMemory, path::Path};
    let objects: Arc<dyn metlog_sink::object_store::ObjectStore> = Arc::new(InMemory::new());
    let _: Catalog = Catalog::new(metlog_warehouse::object_store::path::Path::default(), None);
    let engine = Engine::new(metlog_query::Config::default(), objects, Path::default(), None)?;
    let rows: Vec<metlog_query::arrow::array::RecordBatch> = engine.query("select 1").await?.collect().await?;
    let _: metlog_schemas::arrow::datatypes::SchemaRef = Table::Messages.schema();
    let _: &[metlog_sink::arrow::array::RecordBatch] = &batch.rows[Table::Messages];
    let _: &[metlog_listener::arrow::array::RecordBatch] = &rows;
    let _: &[metlog_logs::arrow::array::RecordBatch] = &rows;
    let _: &[metlog_warehouse::arrow::array::RecordBatch] = &rows;
    let _: &[metlog_fleet::arrow::array::RecordBatch] = &rows;
    let _: &[metlog_web::arrow::array::RecordBatch] = &rows;
    Ok(())
}

fn worker(opened: [Opened; 2], decoder: Decoder, evaluator: Evaluator) -> std::io::Result<()> {
    let [first, second] = opened;
    metlog_query::run_worker(|_| Ok(first), Arc::clone(&decoder))?;
    metlog_query::run_worker_with(|_| Ok(second), decoder, Some(evaluator))
}

fn is_worth_a_retry(Error { kind, message: _, position: _ }: Error) -> bool {
    match kind {
        ErrorKind::Timeout | ErrorKind::Storage => true,
        ErrorKind::Sql | ErrorKind::ReadOnly | ErrorKind::Forbidden | ErrorKind::Request => false,
        ErrorKind::Limit | ErrorKind::Internal => false,
    }
}

fn dimension_of_a_tally(detail: metlog_warehouse::search::tally::Detail) {
    let _ = metlog_warehouse::search::dimensions::Dimension { column: "name", key: None, detail, is_of_callee: false };
}

fn is_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}

/// A `parking_lot` lock in a field makes a type unusable inside `catch_unwind`, unless the type declares otherwise.
fn types_with_locks_are_unwind_safe() {
    is_unwind_safe::<&Catalog>();
    is_unwind_safe::<&metlog_listener::journal::reserve::Reserve>();
    is_unwind_safe::<&metlog_listener::sampling::Sampling>();
    is_unwind_safe::<metlog_listener::config::Config>();
    is_unwind_safe::<metlog_mesh::agent::Agent>();
    is_unwind_safe::<metlog_query::ObjectCache>();
    is_unwind_safe::<metlog_schemas::budget::Reservation>();
    is_unwind_safe::<metlog_sink::fail::Memory>();
    is_unwind_safe::<metlog_sink::graphite::Graphite>();
    is_unwind_safe::<metlog_web::Watch>();
}
