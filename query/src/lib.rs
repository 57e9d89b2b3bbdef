//! The read side: SQL over hot and stored rows.
//!
//! An [`Engine`] plans a query against one snapshot: the rows that a running listener still holds ([`Hot`]), those of
//! its [`peers`], and the warehouse's objects. A [`Pool`] runs engines in separate processes ([`run_worker`]), which
//! [`router`] exposes over HTTP. [`output`] serialises results.
//!
//! Each module imports only those after it: `api`, `worker`, `engine`, `plan`, `scan`, `functions`, `trace`, `filter`,
//! `output`, `permissions`, `exception`, `service`, `error`.
//!
//! **Invariants.** Read-only. Only the given object store is ever opened: no file, environment variable or URL named in
//! a query. Each query is bounded in time, rows and memory.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod api;
mod engine;
mod error;
mod exception;
pub mod filter;
mod functions;
pub mod output;
mod permissions;
mod plan;
mod scan;
pub mod service;
#[cfg(test)]
mod tests;
pub mod trace;
mod worker;

pub use api::router;
pub use engine::condition::Condition;
pub use engine::result::ResultRows;
pub use engine::{Config, Engine};
pub use error::{Error, ErrorKind};
pub use metlog_schemas::hot::{ColdSegment, Decoder, HotRows};
pub use output::Batches;
pub use permissions::{Permissions, Role};
pub use plan::prepare::SQL_BYTES_MAX;
pub use plan::statistics::Scanned;
pub use scan::hot::{Hot, decode_cold};
pub use scan::peers;
pub use scan::series::SeriesScan;
pub use scan::store::cache::ObjectCache;
pub use scan::text_condition::{TextCondition, Values};
pub use service::OWNER_TAGS;
pub use worker::{Evaluator, Task, run_worker_with};
pub use worker::{Launch, Opened, Pool, PoolConfig, Query, StoreOptions, Streamed, memory_within, run_worker};

// Other paths to the same items, which programs written against a release use.
pub use api::flight::{BeginSession, flight_router};
pub use api::sql::PARTIAL;
pub use api::{graphite, jaeger, zipkin};
pub use output as format;
pub use permissions::Permissions as Rights;
