//! The interface through which a query fetches recent rows from other hosts.
//!
//! A query must ask the peers for the rows that they have not stored yet.
mod portion;
mod selection;

pub use portion::{Limit, Portion};
pub use selection::{Selection, Selector};

use crate::permissions::Permissions;
use arrow::error::ArrowError;
use arrow_flight::FlightData;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use metlog_model::fleet::FleetStatus;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The name of the table that lists the sending programs, and how much of their data was lost. It is never stored, so
/// only running listeners have it.
pub const SENDERS: &str = "senders";

/// The other listeners of a warehouse. A peer that fails is reported in the result, not as an error.
pub trait Peers: Send + Sync + 'static {
    /// Takes a *snapshot* on each peer, which keeps the rows that are unstored at this moment available for reading.
    ///
    /// `latest` is the end of the query's time range, in µs since 1970. A peer that can have only later rows is
    /// skipped.
    fn snapshot(&self, latest: i64, permissions: Permissions) -> BoxFuture<'_, Result<PeerSnapshot, ArrowError>>;
    /// The state of every listener, including this one.
    fn status(&self) -> BoxFuture<'_, Result<FleetStatus, ArrowError>>;
    /// Some listeners cannot be called from here, so their rows are visible only once stored. Returns the time, in µs
    /// since 1970, up to which all such listeners have stored what they received; `None` if none is behind.
    fn stored_until(&self) -> BoxFuture<'_, Option<i64>> {
        Box::pin(async { None })
    }
}

/// The snapshots of all peers. Each peer keeps its snapshot until this value is dropped.
#[derive(Clone)]
pub struct PeerSnapshot {
    /// Which rows the snapshots hold, and which peers are missing.
    pub coverage: Coverage,
    /// The reader of the snapshots' rows.
    pub rows: Arc<dyn PeerRows>,
}

/// Which rows come from peers, and which are missing.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Coverage {
    /// For each peer that responded, this has the first segment whose rows are in the snapshot. The rows of earlier
    /// segments are in the warehouse.
    pub first_segments: BTreeMap<String, u64>,
    /// The tables of which any peer may have rows.
    pub tables: BTreeSet<String>,
    /// The peers that did not respond, and why.
    pub missing: BTreeMap<String, String>,
    /// The error that kept the peers from being discovered, in which case some may be unknown.
    pub discovery_error: Option<String>,
    /// A hash of how far the peers without a snapshot have stored their rows. A query can see such a peer's rows only
    /// in the warehouse. If the hash changes, the warehouse has new files, and a cached listing of it is out of date.
    pub others: u64,
    /// The host names that no listener has any more, each with the time at which its gauges end, in µs since 1970.
    pub gone_hosts: BTreeMap<String, i64>,
}

/// The rows of a [`PeerSnapshot`].
pub trait PeerRows: Send + Sync {
    /// Reads the selected rows from all peers, as interleaved Arrow Flight messages.
    fn read(&self, selection: Selection) -> BoxStream<'static, Result<Piece, ArrowError>>;
    /// Like [`PeerRows::read`], but reads only each peer's newest rows, or only the rest. By default, all rows count as
    /// the newest.
    fn read_portion(&self, selection: Selection, portion: Portion) -> BoxStream<'static, Result<Piece, ArrowError>> {
        match portion {
            Portion::All | Portion::Newest(_) => self.read(selection),
            Portion::Rest(_) => Box::pin(stream::empty()),
        }
    }
}

/// One message from a peer. The message is decoded only in the query's own process, which has a memory limit.
#[derive(Clone, prost::Message)]
pub struct Piece {
    /// The peer's name.
    #[prost(string, tag = "1")]
    pub listener: String,
    /// The schema in a peer's first message, and rows in the later ones; `None` if the peer failed.
    #[prost(message, optional, tag = "2")]
    pub data: Option<FlightData>,
    /// Why the peer failed, if `data` is `None`.
    #[prost(string, tag = "3")]
    pub failure: String,
}
