//! The formats and data model that all of metlog's programs share. This crate does no I/O and reads no clock.
//!
//! - Input formats: `format`.
//! - Decoded input: `rows`, `span` and `window`.
//! - The layout of the warehouse: `table`, `object_path` and `ddl`.
//! - Rows that are not stored yet: `hot`.
//! - Metric names in Graphite: `carbon`.
//! - Quoting of text in queries: `sql`.
//! - Status documents: `fleet`, `status`, `merge_status` and `warehouse_status`.
//! - Utilities of the server's crates: the memory budget (`budget`), errors (`error`) and the API's description
//!   (`openapi`).
//!
//! This crate only re-exports `metlog-model`, `metlog-formats` and parts of `metlog-runtime`. The rest of the workspace
//! uses those crates directly.

pub use metlog_formats as format;
pub use metlog_formats::{metlog_json, statsd};
pub use metlog_model::{carbon, ddl, fleet, hot, merge_status, object_path, rows, span, sql};
pub use metlog_model::{status, table, time, trace_index, trace_summary, warehouse_status, window, wire};
pub use metlog_runtime::{budget, error, openapi};

/// The version of Arrow that this crate's API uses. The version follows DataFusion's, so programs should import Arrow
/// through this re-export.
pub use arrow;

/// The former name of the module `table`.
#[deprecated = "use `table`"]
pub mod tables {
    pub use crate::table::*;
}
