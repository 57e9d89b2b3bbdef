//! The read side: SQL over hot and stored rows, and the APIs that serve it.
//!
//! This crate only re-exports `metlog-engine`, `metlog-graphite`, `metlog-traces` and `metlog-read`, which the rest of
//! the workspace uses directly.
pub use api::{graphite, jaeger, router, zipkin};
pub use metlog_engine::api::flight::{BeginSession, flight_router};
pub use metlog_engine::api::sql::PARTIAL;
pub use metlog_engine::{Batches, ColdSegment, Condition, Config, Decoder, Engine, HotRows, ObjectCache, ResultRows};
pub use metlog_engine::{Evaluator, Task, run_worker, run_worker_with};
pub use metlog_engine::{Launch, Opened, Pool, PoolConfig, Query, StoreOptions, Streamed, memory_within};
pub use metlog_engine::{SQL_BYTES_MAX, Scanned, SeriesScan, TextCondition, Values};
pub use metlog_engine::{output, output as format, peers, trace};
pub use metlog_read::permissions::{Permissions, Permissions as Rights, Role};
pub use metlog_read::service::OWNER_TAGS;
pub use metlog_read::{Error, ErrorKind, Hot, decode_cold, filter, service};

/// The protocols served over the engine.
pub mod api {
    pub use metlog_engine::api::{flight, sql};
    pub use metlog_graphite as graphite;
    pub use metlog_traces::{jaeger, router, zipkin};
}
