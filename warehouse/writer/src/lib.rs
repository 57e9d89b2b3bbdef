//! Writes the Parquet objects of a warehouse, for the sink and the compactor.
//!
//! This crate is internal: its API may change in any release.
//!
//! [`order`] sorts rows without moving them, `group` writes one row group, `encode` its strings, and `index` builds its
//! section of the search index. [`Writer`] puts row groups together, new ones and copied ones.
//!
//! Most of the cost of writing logs is in their strings, and most of those repeat. So the writer first gives each
//! distinct field a number, and then sorts, indexes and encodes the numbers. The rows themselves never move.
//!
//! # Invariants
//!
//! - An object is ordinary Parquet. Other engines read it without knowing of its index.
//! - A row group's section of the index depends on nothing outside that group, so the two can be copied unchanged.
//!
//! # Example
//!
//! Two pods log by turns, and each row has its pod's five labels. In an indexed object, the writer finds that the rows
//! form two *streams*, sets of rows that share some fields, and sorts them by logger, shape and stream. Like lines then
//! lie together and compress well, and the index holds each label once for its stream instead of once for each row.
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
