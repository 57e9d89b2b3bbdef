//! Reads the unstored rows of other listeners, called *peers*.
//!
//! **Invariant.** A query takes every peer's snapshot before listing the store. For each peer that responded, the query
//! hides exactly those objects of the peer whose rows the snapshot has. These are the objects of the snapshot's first
//! segment (a file of the peer's journal) and of later segments. Nothing is hidden for a peer without a snapshot, so
//! all of that peer's stored rows are read.
mod latest_time;
pub(crate) mod newest;
pub(crate) mod plan;

pub(crate) use latest_time::latest_time;
pub use metlog_read::peers::{Coverage, PeerRows, PeerSnapshot, Peers, Piece, SENDERS, Selection, Selector};
pub(crate) use metlog_read::peers::{Limit, Portion};
