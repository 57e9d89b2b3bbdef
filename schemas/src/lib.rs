//! The contract: what any two programs must agree on. It does no I/O and reads no clock.
//!
//! Input formats (`format`), what they are decoded to (`rows`, `window`), how it is stored (`table`, `object_path`,
//! `ddl`), what it is called in Graphite (`carbon`), rows that are not stored yet (`hot`), and how text is quoted in
//! queries (`sql`).
//!
//! It also has what the server's crates share: the memory budget, which is run-time state (`budget`), errors and the API's
//! description (`error`, `openapi`), and status documents (`fleet`, `status`, `warehouse_status`).
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod budget;
pub mod carbon;
mod column;
pub mod ddl;
pub mod error;
pub mod fleet;
pub mod format;
pub mod hot;
pub mod merge_status;
pub mod object_path;
pub mod openapi;
mod packed;
mod privacy;
pub mod rows;
pub mod span;
pub mod sql;
pub mod status;
pub mod table;
pub mod time;
pub mod trace_index;
pub mod trace_summary;
pub mod warehouse_status;
pub mod window;

pub use format::{metlog_json, statsd};
pub use metlog_wire as wire;

/// The module's former name.
#[deprecated = "use `table`"]
pub mod tables {
    pub use crate::table::*;
}
