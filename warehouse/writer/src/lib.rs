//! Writes the Parquet objects of a warehouse, for the sink, which stores new rows, and the compactor, which merges
//! them.
//!
//! [`order`] sorts rows without moving them, `group` writes one row group, `encode` encodes string columns, and `index`
//! builds a row group's section of the search index. [`Writer`] assembles an object from new and copied row groups.
//!
//! Most of the cost of writing logs is in the strings, and most strings repeat. So the writer first gives each distinct
//! field (a key with its value) a number, and then sorts, indexes and encodes the numbers. The rows themselves never
//! move.
//!
//! # Invariants
//!
//! - An object is ordinary Parquet, which other engines read without knowing of the index.
//! - A row group's section of the index depends on nothing outside that group, so the two can be copied unchanged.
//!
//! # Example
//!
//! Two Kubernetes pods log by turns, and each row has its pod's five labels. In an indexed object, the writer finds
//! that the rows form two streams, and sorts the rows by logger, shape and stream. Similar lines then lie together and
//! compress well, and the index holds each label once per stream instead of once per row.
#![cfg_attr(test, allow(clippy::unwrap_used))]
mod dictionary;
mod encode;
mod file;
mod group;
mod index;
mod keys;
mod maps;
pub mod order;
mod rows;
#[cfg(test)]
mod tests;

pub use file::{Writer, footer};
pub use metlog_search::ROWS_MIN as INDEXED_ROWS_MIN;
