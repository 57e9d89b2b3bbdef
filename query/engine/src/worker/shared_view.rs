//! Holds what the queries of a [`super::Round`] share: their listings of the store, and one snapshot of the rows that
//! *peers*, the other listeners, have not stored yet.
//!
//! A query reads the snapshot's rows from the peers, and all older rows from the store, so its listing must have every
//! object that was stored before the snapshot. In a large fleet, some listener stores an object all the time, and each
//! new snapshot would need a new listing. Queries with the same snapshot ignore all objects stored after it, so one
//! listing stays complete for all of them.
use crate::permissions::Permissions;
use crate::scan::peers::{PeerSnapshot, Peers};
use crate::scan::store::shared_listings::SharedListings;
use arrow::error::ArrowError;
use metlog_model::time::MINUTE;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// A query whose time range ended longer ago than this, in µs, takes a separate snapshot. Such a query may not need a
/// peer that is down, whereas the shared snapshot covers all peers.
const RECENT: i64 = 10 * MINUTE;

pub(crate) struct SharedView {
    /// Identifies the view to workers, which tag their cached listings with this number.
    pub(super) number: u64,
    pub(super) began: Instant,
    pub(super) listings: SharedListings,
    snapshot: OnceCell<PeerSnapshot>,
}

impl SharedView {
    pub(super) fn new() -> SharedView {
        static VIEWS: AtomicU64 = AtomicU64::new(0);
        SharedView {
            number: VIEWS.fetch_add(1, Ordering::Relaxed),
            began: Instant::now(),
            listings: SharedListings::default(),
            snapshot: OnceCell::new(),
        }
    }

    /// Like [`Peers::snapshot`], but shared between the view's queries. A restricted user's snapshot is never shared,
    /// because the snapshot carries the restriction.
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

/// The snapshot is set only once, so a panic cannot leave a view half changed. This keeps [`super::Query`] unwind safe.
impl std::panic::RefUnwindSafe for SharedView {}

impl fmt::Debug for SharedView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SharedView").field(&self.number).finish()
    }
}
