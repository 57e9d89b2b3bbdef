//! A snapshot of the *peers*, the other listeners, and a set of listings that several queries share.
//!
//! In a large fleet, listeners store new objects all the time, which outdates the workers' listings. But queries with
//! the same snapshot of the peers hide the same objects, so one listing stays complete for all these queries.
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
