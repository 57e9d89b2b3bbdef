//! One look at the fleet and the store that several queries share.
//!
//! In a large fleet, some listener stores a segment every moment, which outdates the workers' listings. Queries that
//! have the same snapshot of the peers hide the same objects, so a listing stays complete for all of them.
use crate::permissions::Permissions;
use crate::scan::peers::{PeerSnapshot, Peers};
use crate::scan::store::shared_listings::SharedListings;
use arrow::error::ArrowError;
use metlog_model::time::MINUTE;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// A query that ends over this many µs ago takes its own snapshot, since it may not need a peer that is down.
const RECENT: i64 = 10 * MINUTE;

pub(crate) struct SharedView {
    /// Workers keep their listings under this.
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

    /// Like [`Peers::snapshot`]. A restricted reader's is never shared, since it carries the restriction.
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

/// Its snapshot is set once, so a panic cannot leave it half changed. This keeps [`super::Query`] unwind safe.
impl std::panic::RefUnwindSafe for SharedView {}

impl fmt::Debug for SharedView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SharedView").field(&self.number).finish()
    }
}
