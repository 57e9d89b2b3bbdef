//! Holds the *basis* that a group of queries, such as those of one web page, share (see [`super::Round`]). The basis
//! has their listings of the object store, and one snapshot of the rows that peers have received but not stored yet.
//!
//! A query reads the snapshot's rows from the peers, and all older rows from the store, so its listing must have every
//! object that was stored before the snapshot. With many peers, new objects appear all the time, so each new snapshot
//! would need a new listing. Queries can thus share a listing only if they share the snapshot too. They ignore the
//! objects that peers store after the snapshot, so the listing stays complete for all of them.
use crate::permissions::Permissions;
use crate::scan::peers::{PeerSnapshot, Peers};
use crate::scan::store::shared_listings::SharedListings;
use arrow::error::ArrowError;
use metlog_model::time::MINUTE;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// A query whose time range ended longer ago than this, in µs, takes a separate snapshot. The shared snapshot covers
/// all peers, so any peer that is down makes the result partial. A separate snapshot skips the peers whose rows are too
/// new for the query.
const RECENT: i64 = 10 * MINUTE;

pub(crate) struct SharedBasis {
    /// Identifies the basis to workers, which tag their cached listings with this number.
    pub(super) number: u64,
    pub(super) began: Instant,
    pub(super) listings: SharedListings,
    snapshot: OnceCell<PeerSnapshot>,
}

impl SharedBasis {
    pub(super) fn new() -> SharedBasis {
        static BASES: AtomicU64 = AtomicU64::new(0);
        SharedBasis {
            number: BASES.fetch_add(1, Ordering::Relaxed),
            began: Instant::now(),
            listings: SharedListings::default(),
            snapshot: OnceCell::new(),
        }
    }

    /// Like [`Peers::snapshot`], but shared between the basis's queries. A user who may see only some rows gets a
    /// separate snapshot, because a snapshot is tied to the permissions with which it was taken.
    pub(super) async fn snapshot(
        &self,
        peers: &dyn Peers,
        latest: i64,
        permissions: Permissions,
    ) -> Result<PeerSnapshot, ArrowError> {
        if permissions.is_restricted() || latest < chrono::Utc::now().timestamp_micros() - RECENT {
            return peers.snapshot(latest, permissions).await;
        }
        self.snapshot.get_or_try_init(|| peers.snapshot(i64::MAX, permissions)).await.cloned()
    }
}

impl fmt::Debug for SharedBasis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SharedBasis").field(&self.number).finish()
    }
}
