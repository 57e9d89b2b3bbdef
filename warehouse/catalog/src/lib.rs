//! What readers of the warehouse need: where objects lie, which of them a query must read, and their search indexes.
//!
//! `read` tells a query which objects to read; `catalog` is the protocol between readers and the compactor. This
//! crate is internal: its API may change in any release, except where `metlog_warehouse` re-exports it.
//!
//! A listing alone does not tell which objects to read, because the same rows can be in an *original*, which a listener
//! has stored, and in a *merged* object. So each day of a table has a *manifest*, which names the merged objects and
//! the *cover* of each: the originals whose rows it has.
//!
//! # Invariants
//!
//! - A query reads each stored row exactly once, or is told that it cannot. A slow reader can fail, but not be wrong.
//! - A manifest never changes. A commit creates the next version, and the highest one counts.
//! - The covers of an hour's merged objects have no original in common.
//!
//! # Example
//!
//! An hour's listing has `web-7`, `web-8` and `web-9`, and its manifest has a copy whose cover is `web-7` and `web-8`.
//! A query reads the copy and `web-9`. If the listener still has segment 9 in its journal, the query takes those rows
//! from there, and reads only the copy.
#![cfg_attr(test, allow(clippy::unwrap_used))]
pub mod catalog;
pub mod error;
pub mod layout;
mod loss;
mod lru;
mod place;
pub mod read;
pub mod rollup;
pub mod storage;
pub mod tally;

pub use catalog::{Contents, HourTotals};
pub use error::{Error, Result};
pub use layout::{Day, Side};
pub use loss::{Defect, Loss};
pub use lru::Lru;
pub use metlog_search as search;
pub use place::Place;
pub use read::{
    BusyHours, Catalog, DailyPart, FoundObjects, Hot, IndexDemands, Object, Substitute, TableView, substitute_daily,
};
