//! Tells a query which objects of the warehouse to read, and defines where objects and their search indexes lie.
//!
//! `read` chooses a query's objects, and `catalog` is the protocol between readers and the compactor.
//!
//! A listing alone does not tell which objects to read, because the same rows can be in an *original* and in a *merged*
//! object. An original is an object as it was stored by a listener. So each day of a table has a *manifest*, which
//! names the merged objects and the *cover* of each: the set of originals that were merged into the object. A merged
//! object starts as a *copy* outside the table's directory, and later becomes the *replacement* of its originals inside
//! that directory.
//!
//! # Invariants
//!
//! - A query reads each stored row exactly once, or gets an error. A slow reader can get an error, but not a wrong
//!   result.
//! - A manifest never changes. A commit creates the next version, and the highest version counts.
//! - The covers of an hour's merged objects have no original in common.
//!
//! # Example
//!
//! An hour's listing has `web-7`, `web-8` and `web-9`, and the manifest has a copy whose cover is `web-7` and `web-8`.
//! A query reads the copy and `web-9`.
//!
//! `web-9` holds segment 9 of the listener `web`. If that listener still has the segment in its journal, the query
//! takes those rows from the listener and reads only the copy.
#![cfg_attr(test, allow(clippy::unwrap_used))]
pub mod catalog;
pub mod error;
pub mod layout;
mod loss;
mod lru;
mod place;
pub mod read;
pub mod rollup;
pub mod series;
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
