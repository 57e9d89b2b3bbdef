//! What the engine's tests share: an engine over an in-memory store, and ways to query it.
mod attacks;
mod casts;
mod corrections;
mod ddl;
mod error_messages;
mod every_function;
mod fake_store;
mod filters;
mod fixtures;
mod functions;
mod limits;
mod memory;
mod optimizer;
mod permissions;
mod rejections;
mod rounded_times;
mod scan;
mod services;
mod sketches;
mod steps;
mod windows;

use crate::{Config, Engine, Error, Hot};
use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray};
use arrow::error::ArrowError;
use fixtures::*;
use futures::FutureExt;
use futures::future::BoxFuture;
use metlog_model::object_path::ObjectPath;
use metlog_model::rows::MessageRows;
use metlog_model::table::{Table, TableMap, metrics_rows};
use metlog_model::time::Hour;
use metlog_model::window::Window;
use metlog_model::wire::message::Message;
use metlog_test_libraries::random_cases;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use parquet::file::properties::WriterProperties;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

fn engine(store: &Arc<InMemory>, hot: Option<Arc<FakeHot>>) -> Engine {
    engine_with(Config::default(), store, hot)
}

fn engine_with(config: Config, store: &Arc<InMemory>, hot: Option<Arc<FakeHot>>) -> Engine {
    let hot = hot.map(|hot| (hot as Arc<dyn Hot>, decoder()));
    Engine::new(config, Arc::clone(store) as Arc<dyn ObjectStore>, Path::default(), hot).unwrap()
}

async fn ask(engine: &Engine, sql: &str) -> Result<Value, Error> {
    let answer = engine.query(sql).await?;
    let schema = answer.schema();
    let batches = answer.collect().await?;
    let mut writer = crate::output::Writer::new(crate::output::Format::Json, &schema, Vec::new()).unwrap();
    batches.iter().try_for_each(|batch| writer.write(batch)).unwrap();
    Ok(serde_json::from_slice(&writer.finish().unwrap()).unwrap())
}

/// Checks that a query returned the expected rows.
#[track_caller]
fn check(found: Result<Value, Error>, expected: Value) {
    assert_eq!(found, Ok(expected));
}

/// Stack size of the server's query threads.
const STACK_BYTES: usize = 16 << 20;

/// Runs `work` on a thread with a worker's stack size, and propagates panics.
fn on_a_workers_stack<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> T {
    on_a_stack_of(STACK_BYTES, work)
}

fn on_a_stack_of<T: Send + 'static>(bytes: usize, work: impl Future<Output = T> + Send + 'static) -> T {
    let run = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work);
    std::thread::Builder::new().stack_size(bytes).spawn(run).unwrap().join().unwrap()
}
