//! The read side: SQL over stored rows and hot rows, and the APIs that serve it.
//!
//! This crate re-exports `metlog-engine`, `metlog-graphite`, `metlog-traces` and `metlog-read`, which the rest of the
//! workspace uses directly.
pub use api::{graphite, jaeger, router, zipkin};
pub use metlog_engine::api::flight::{BeginSession, flight_router};
pub use metlog_engine::api::sql::PARTIAL;
pub use metlog_engine::{Batches, ColdSegment, Condition, Config, Decoder, Engine, HotRows, ObjectCache, ResultRows};
pub use metlog_engine::{Evaluator, Task};
pub use metlog_engine::{Launch, Opened, Pool, PoolConfig, Query, StoreOptions, Streamed, memory_within};
pub use metlog_engine::{SQL_BYTES_MAX, Scanned, SeriesScan, TextCondition, Values};
pub use metlog_engine::{output, output as format, peers, trace};
pub use metlog_read::permissions::{Permissions, Permissions as Rights, Role};
pub use metlog_read::service::OWNER_TAGS;
pub use metlog_read::{Error, ErrorKind, Hot, decode_cold, filter, service};

/// The version of Arrow in this crate's signatures. The version follows DataFusion's, so programs should use this path.
pub use arrow;
/// The version of `object_store` in this crate's signatures. The version follows DataFusion's, so programs should use
/// this path.
pub use object_store;

use serde_json::Value;
use std::io;

/// Runs this process as a worker of a [`Pool`], which executes queries for the server that started it, until that
/// server is gone. `open` opens the store from its description in [`Launch`]. Call this first, before any other threads
/// exist.
///
/// # Errors
/// If the process was not started by a server, or cannot be confined.
pub fn run_worker(open: impl FnOnce(&Value) -> Result<Opened, String>, decoder: Decoder) -> io::Result<()> {
    run_worker_with(open, decoder, None)
}

/// Runs this process as a worker like [`run_worker`], with an evaluator: a function that answers the queries that are
/// marked [`Query::for_evaluator`], such as PromQL.
///
/// # Errors
/// If the process was not started by a server, or cannot be confined.
pub fn run_worker_with(
    open: impl FnOnce(&Value) -> Result<Opened, String>,
    decoder: Decoder,
    evaluator: Option<Evaluator>,
) -> io::Result<()> {
    let mut evaluators: Vec<(&str, Evaluator)> = vec![(graphite::EVALUATOR, graphite::evaluate)];
    evaluators.extend(evaluator.map(|evaluator| (metlog_engine::DEFAULT_EVALUATOR, evaluator)));
    metlog_engine::run_worker_with(open, decoder, &evaluators, None, || ())
}

/// The protocols served over the engine.
pub mod api {
    pub use metlog_engine::api::{flight, sql};
    pub use metlog_graphite as graphite;
    pub use metlog_traces::{jaeger, router, zipkin};
}
