//! The query engine, which runs SQL over stored rows and over hot rows.
//!
//! An [`Engine`] plans a query against one snapshot: the rows that a running listener still holds ([`Hot`]), those of
//! its [`peers`], and the warehouse's objects. A [`Pool`] runs engines in separate processes ([`run_worker`]), which
//! `metlog-api` exposes over HTTP. [`output`] serialises results.
//!
//! Each module imports only from modules that come later in this list: `worker`, `engine`, `plan`, `scan`,
//! `functions`, `trace`, `memory`, `output`, `walk`. Permissions, filters and errors are in `metlog-read`.
//!
//! **Invariants.** Queries are read-only. The engine opens no object store but the given one, and never a file,
//! environment variable or URL that a query names. Each query is bounded in time, memory and disk space.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod engine;
mod functions;
mod memory;
pub mod output;
mod plan;
mod scan;
#[cfg(test)]
mod tests;
pub mod trace;
mod walk;
mod worker;

use metlog_read::{conventions, error, exception, filter, permissions, service};

pub use engine::as_of::AsOf;
pub use engine::condition::Condition;
pub use engine::evaluator::{DEFAULT_EVALUATOR, Evaluator, Task};
pub use engine::reports::{ReportRows, ReportSource, ReportTable};
pub use engine::result::ResultRows;
pub use engine::{Config, Engine};
pub use functions::sketch::quantile_of as sketch_quantile;
pub use functions::time::calendar::calendar_bucket;
pub use memory::results::{ResultBudget, ResultMemory};
pub use memory::spill::Spill;
pub use metlog_catalog::rollup::Resolution;
pub use metlog_catalog::series::SeriesKey;
pub use metlog_model::hot::{ColdSegment, Decoder, HotRows};
pub use metlog_read::{Error, ErrorKind, Hot, Permissions};
pub use output::Batches;
pub use output::buffer::OutputBuffer;
pub use plan::distribution;
pub use plan::expired::is_expired;
pub use plan::meaning::{Bound, Measure, NOTES, is_zero_if_absent, mark_zero_if_absent, notes};
pub use plan::prepare::SQL_BYTES_MAX;
pub use plan::reports::{ReportCall, TimeFrame};
pub use plan::statistics::Scanned;
pub use scan::csv_table::{InvalidCsv, read as read_csv};
pub use scan::hot::external::MessageSource;
pub use scan::lookback::{LastReports, Lookback};
pub use scan::peers;
pub use scan::series::{Detail, SeriesScan, series_runs};
pub use scan::snapshot::{CATALOG, SCHEMA, SERIES};
pub use scan::store::cache::ObjectCache;
pub use scan::tag_condition::TagCondition;
pub use scan::text_condition::{TextCondition, Values};
pub use worker::{Begin, Reply, Round};
pub use worker::{Launch, Opened, Pool, PoolConfig, Query, StoreOptions, Streamed, memory_within, run_worker};
