//! Tests the API on fixture rows, and functions against graphite-web's results for the same series (`vectors.json`,
//! written by `tests/graphite/graphite_vectors.py`).
mod api;
mod functions;
mod points;
mod vectors;

use super::evaluate::Evaluator;
use super::fetch::Lives;
use super::names::Names;
use super::render::RenderRequest;
use super::request::{ApiError, Parameters};
use super::rows::{MetricSource, OfEngine};
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use futures::FutureExt;
use futures::future::BoxFuture;
use metlog_engine::output::MaybePartial;
use metlog_engine::{Config, Decoder, Engine, Error, Hot, HotRows, Permissions};
use metlog_model::carbon::Naming;
use metlog_model::table::{Table, TableMap, metrics_rows};
use metlog_model::window::{Metric, MetricData, Window};
use object_store::memory::InMemory;
use object_store::path::Path;
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// A fake listener that serves these rows of `metrics` from memory, and counts how often.
struct Windows(RecordBatch, Arc<AtomicUsize>);

impl Hot for Windows {
    fn rows(&self) -> BoxFuture<'_, Result<HotRows, ArrowError>> {
        self.1.fetch_add(1, Ordering::Relaxed);
        let mut batches = TableMap::default();
        batches[Table::Metrics] = vec![self.0.clone()];
        async { Ok(HotRows { listener: "a".into(), first_segment: 1, batches, cold: Vec::new() }) }.boxed()
    }

    fn senders(&self) -> Result<RecordBatch, ArrowError> {
        Ok(RecordBatch::new_empty(Arc::new(arrow::datatypes::Schema::empty())))
    }
}

/// A metric source that runs queries on a real engine, and counts them.
struct Fixture {
    engine: Engine,
    /// Caches results by SQL, because the rows never change and hundreds of targets read the same series.
    results: Mutex<HashMap<String, Vec<RecordBatch>>>,
    names: Names,
    lives: Lives,
    queries: AtomicUsize,
    /// The number of scans of series, and of queries that were not cached.
    reads: Arc<AtomicUsize>,
    /// If set, results are empty and partial.
    is_store_down: AtomicBool,
    /// See [`MetricSource::reader`].
    reader: &'static str,
}

impl Fixture {
    fn new(windows: &[Window], naming: Naming, idle_after_seconds: i64) -> Fixture {
        let reads = Arc::default();
        let hot: Arc<dyn Hot> = Arc::new(Windows(metrics_rows(windows).unwrap(), Arc::clone(&reads)));
        let decoder: Decoder = Arc::new(|_, _| Ok(TableMap::default()));
        let store = Arc::new(InMemory::new());
        let engine = Engine::new(Config::default(), store, Path::default(), Some((hot, decoder))).unwrap();
        Fixture {
            engine,
            results: Mutex::default(),
            names: Names::new(naming, Default::default()),
            lives: Lives { idle_after_seconds, kept_gauge_seconds: idle_after_seconds },
            queries: AtomicUsize::default(),
            reads,
            is_store_down: false.into(),
            reader: "",
        }
    }

    fn scanner(&self) -> OfEngine {
        OfEngine::new(self.engine.clone(), Permissions::everything(), Instant::now() + Duration::from_secs(3_600))
    }

    async fn render(&self, parameters: &[(&str, &str)], now: i64) -> Result<Value, String> {
        let parameters = Parameters::from_pairs(parameters);
        let request = RenderRequest::read(&parameters, now).map_err(|ApiError(_, why)| why)?;
        let scanner = self.scanner();
        let evaluator = Evaluator::new(self, &scanner, &self.names, self.lives, parameters.templates());
        let series = evaluator.targets(&request.context, request.targets()).await.map_err(|error| error.message)?;
        Ok(serde_json::from_str(&request.write(series)).unwrap())
    }

    async fn result(&self, sql: String) -> Result<Vec<RecordBatch>, Error> {
        if let Some(batches) = self.results.lock().get(&sql) {
            return Ok(batches.clone());
        }
        let batches = self.engine.query(&sql).await?.collect().await?;
        self.results.lock().insert(sql, batches.clone());
        Ok(batches)
    }
}

impl MetricSource for Fixture {
    fn rows(&self, sql: String) -> BoxFuture<'_, Result<MaybePartial<Vec<RecordBatch>>, Error>> {
        self.queries.fetch_add(1, Ordering::Relaxed);
        if self.is_store_down.load(Ordering::Relaxed) {
            return async { Ok(MaybePartial::new(Vec::new(), Some("the store is down".to_owned()))) }.boxed();
        }
        async move { Ok(MaybePartial::new(self.result(sql).await?, None)) }.boxed()
    }

    fn reader(&self) -> &str {
        self.reader
    }
}

/// Builds a ten-second window that ends at `end`, in seconds since 1970 UTC.
fn window(end: i64, hostname: &str, rows: Vec<Metric>) -> Window {
    let length = 10_000_000;
    Window {
        end: end * 1_000_000,
        length,
        hostname: hostname.into(),
        values: 1,
        bad_lines: 0,
        packets: 1,
        lines: 1,
        rows,
    }
}

fn metric(name: &str, tags: &[(&str, &str)], data: MetricData) -> Metric {
    let tags = tags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    Metric { name: name.into(), tags, fresh: true, data }
}
