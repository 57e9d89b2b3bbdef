//! The data model that all of metlog's programs share. This crate does no I/O and reads no clock.
//!
//! - Decoded input: `rows`, `span`, `streams` and `window`.
//! - The layout of the warehouse: `table`, `object_path` and `ddl`.
//! - Rows that are not stored yet: `hot`.
//! - Metric names in Graphite: `carbon`.
//! - The names of rotated log files: `rotation`.
//! - Quoting of text in queries: `sql`.
//! - Status documents that processes exchange: `fleet`, `status`, `merge_status` and `warehouse_status`.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod carbon;
pub mod colours;
mod column;
pub mod ddl;
pub mod duration;
pub mod fleet;
pub mod hot;
pub mod key_numbers;
pub mod losses;
pub mod merge_status;
pub mod object_path;
pub mod omitted_tags;
mod packed;
pub mod privacy;
pub mod rotation;
pub mod rows;
pub mod sent;
pub mod span;
pub mod sql;
pub mod status;
pub mod streams;
pub mod table;
pub mod time;
pub mod trace_index;
pub mod trace_summary;
pub mod warehouse_status;
pub mod window;

pub use metlog_wire as wire;
