//! Reads the rows that peers have received but not stored yet.
//!
//! A peer's snapshot fixes the rows that a query gets from that peer: all rows from some segment on.
//!
//! **Invariant.** A query takes every peer's snapshot before listing the store. If a snapshot starts at segment 7, the
//! query hides that peer's objects of segment 7 and later, so that no row is read twice. Nothing is hidden for a peer
//! without a snapshot, so all of that peer's stored rows are read.
mod latest_time;
pub(crate) mod newest;
pub(crate) mod plan;

pub(crate) use latest_time::latest_time;
pub use metlog_read::peers::{Coverage, PeerRows, PeerSnapshot, Peers, Piece, SENDERS, Selection, Selector};
pub(crate) use metlog_read::peers::{Limit, Portion};
