//! The unstored rows of other listeners: how a query reads them.
//!
//! **Invariant.** A query takes every peer's snapshot before it lists the store, and hides exactly the objects of the
//! peers that responded, each from its own first segment on. A peer without a snapshot hides nothing, so all that it
//! has stored is read.
mod latest_time;
pub(crate) mod newest;
pub(crate) mod plan;

pub(crate) use latest_time::latest_time;
pub use metlog_read::peers::{Coverage, PeerRows, PeerSnapshot, Peers, Piece, SENDERS, Selection, Selector};
pub(crate) use metlog_read::peers::{Limit, Portion};
