//! The worker's side of [shared recent listings](super::shared_listings): it asks for one, waits for it, or makes it.
use super::recent_listing::RecentListing;
use super::shared_listings::{ListingAnswer, ListingKey};
use super::{Bounded, QueryStore};
use metlog_model::table::Table;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often a waiting query asks again.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A larger recent listing is not sent to the server.
const BYTES_MAX: usize = 1 << 20;

impl QueryStore {
    /// A recent listing that is fresh for a query that has seen this progress, and when it began. `None` if there is
    /// none to be had, for whatever reason: the query then lists what it needs, and reports any failure of the store.
    pub(crate) async fn recent_listing(
        self: &Arc<Self>,
        table: Table,
        progress: u64,
    ) -> Option<(Arc<RecentListing>, Instant)> {
        // After an object was missing, the shared recent listing may still name it.
        let cache = self.shared.ranges.as_ref().filter(|_| !self.shared.catalog.is_distrustful())?;
        loop {
            let asked = Instant::now();
            let answer = cache.get(ListingKey::encode(table, progress)).await?;
            match serde_json::from_slice::<ListingAnswer>(&answer).ok()? {
                ListingAnswer::Ready { recent, age } => return Some((recent, asked.checked_sub(age)?)),
                ListingAnswer::Wait => sleep(POLL_INTERVAL).await,
                ListingAnswer::Unavailable => return None,
                ListingAnswer::Make { ticket, earlier_digest } => {
                    let store = Bounded::new(Arc::clone(self));
                    let recent =
                        RecentListing::make(&store, &self.shared.prefix, table, earlier_digest).await.ok().flatten();
                    let encoded = recent.as_ref().and_then(|recent| serde_json::to_vec(recent).ok());
                    let encoded = encoded.filter(|bytes| bytes.len() <= BYTES_MAX).unwrap_or_default();
                    cache.put(ListingKey::encode(table, ticket), encoded.into()).await;
                    return Some((Arc::new(recent?), asked));
                }
            }
        }
    }
}
