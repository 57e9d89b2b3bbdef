//! How the workers of a server share [recent listings](super::recent_listing), so that the queries of a page list each
//! table once.
//!
//! The server keeps the latest recent listing of each table. It is reused by the same rule as a worker's own
//! [listings](super::listings): for [`LISTING_REUSE_TIME`] from its start, by queries that have seen the same progress
//! of the listeners. The first query that finds none makes one, and the others wait for it.
//!
//! Workers reach the server through the requests of the object cache, with keys that begin with [`KEY_PREFIX`]. A `get`
//! is answered with a [`ListingAnswer`], and a `put` delivers a recent listing.
use super::key::Key;
use super::recent_listing::RecentListing;
use bytes::Bytes;
use metlog_model::table::Table;
use metlog_store::LISTING_REUSE_TIME;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// All other keys are SHA-256 hashes, which in practice never begin like this.
const KEY_PREFIX: &[u8; 23] = b"a recent listing of ...";
/// Queries wait for a recent listing until it is this old. The query that began it may have been cancelled.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// How long a table gets no recent listing after an attempt has come to nothing.
const PAUSE: Duration = Duration::from_secs(60);

/// What a key of the object cache says, if it is about a recent listing.
#[derive(Debug, Clone, Copy)]
pub(super) struct ListingKey {
    table: u8,
    /// In a `get`, the digest of the progress that the query has seen. In a `put`, its ticket.
    number: u64,
}

impl ListingKey {
    pub(super) fn parse(key: &Key) -> Option<ListingKey> {
        let (table, number) = key.strip_prefix(KEY_PREFIX)?.split_first()?;
        Some(ListingKey { table: *table, number: u64::from_le_bytes(number.try_into().ok()?) })
    }

    pub(super) fn encode(table: Table, number: u64) -> Key {
        let mut key = Key::default();
        let (prefix, rest) = key.split_at_mut(KEY_PREFIX.len());
        prefix.copy_from_slice(KEY_PREFIX);
        rest[0] = table as u8;
        rest[1..].copy_from_slice(&number.to_le_bytes());
        key
    }
}

/// What the server tells a query that wants a recent listing.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ListingAnswer {
    /// Here is one, which was begun `age` ago.
    Ready { recent: Arc<RecentListing>, age: Duration },
    /// Another query is making one.
    Wait,
    /// The query is to make one, and deliver it with this ticket.
    Make { ticket: u64, earlier_digest: Option<Key> },
    /// The query is to do without.
    Unavailable,
}

/// The server's side: the latest attempt to list each table.
#[derive(Debug, Default)]
pub(super) struct SharedListings(HashMap<u8, Attempt>);

#[derive(Debug)]
struct Attempt {
    /// Counts the table's attempts, so that a slow one cannot pass for a later one.
    ticket: u64,
    progress: u64,
    started: Instant,
    state: State,
    /// The digest of the manifests in the last recent listing that was delivered.
    last_digest: Option<Key>,
}

#[derive(Debug)]
enum State {
    Running,
    Delivered(Arc<RecentListing>),
    Failed,
}

impl Attempt {
    /// `None` if it is of no use to a query that has seen this progress.
    fn answer(&self, progress: u64) -> Option<ListingAnswer> {
        let age = self.started.elapsed();
        match &self.state {
            State::Failed => (age < PAUSE).then_some(ListingAnswer::Unavailable),
            _ if self.progress != progress || age >= LISTING_REUSE_TIME => None,
            State::Running if age < WAIT_MAX => Some(ListingAnswer::Wait),
            State::Running => Some(ListingAnswer::Unavailable),
            State::Delivered(recent) => Some(ListingAnswer::Ready { recent: Arc::clone(recent), age }),
        }
    }
}

impl SharedListings {
    /// The encoded [`ListingAnswer`] to a query.
    pub(super) fn answer(&mut self, key: ListingKey) -> Option<Bytes> {
        let known = self.0.get(&key.table).and_then(|attempt| attempt.answer(key.number));
        let answer = known.unwrap_or_else(|| self.start_attempt(key.table, key.number));
        serde_json::to_vec(&answer).ok().map(Bytes::from)
    }

    fn start_attempt(&mut self, table: u8, progress: u64) -> ListingAnswer {
        let previous = self.0.get(&table);
        let ticket = previous.map_or(0, |attempt| attempt.ticket + 1);
        let last_digest = previous.and_then(|attempt| attempt.last_digest);
        self.0.insert(table, Attempt { ticket, progress, started: Instant::now(), state: State::Running, last_digest });
        ListingAnswer::Make { ticket, earlier_digest: last_digest }
    }

    /// Ends an attempt. Anything but an encoded recent listing means that it has failed.
    pub(super) fn deliver(&mut self, key: ListingKey, bytes: &[u8]) {
        let Some(attempt) = self.0.get_mut(&key.table).filter(|attempt| attempt.ticket == key.number) else { return };
        match serde_json::from_slice::<RecentListing>(bytes) {
            Ok(recent) => {
                attempt.last_digest = Some(recent.manifests_digest);
                attempt.state = State::Delivered(Arc::new(recent));
            }
            Err(_) => attempt.state = State::Failed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    fn key(number: u64) -> ListingKey {
        ListingKey::parse(&ListingKey::encode(Table::Spans, number)).unwrap()
    }

    fn ask(recent_listings: &mut SharedListings, progress: u64) -> ListingAnswer {
        serde_json::from_slice(&recent_listings.answer(key(progress)).unwrap()).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn an_abandoned_attempt_holds_up_others_briefly_and_cannot_end_a_later_one() {
        let mut recent_listings = SharedListings::default();
        assert!(matches!(ask(&mut recent_listings, 7), ListingAnswer::Make { ticket: 0, .. }));
        assert!(matches!(ask(&mut recent_listings, 7), ListingAnswer::Wait));
        sleep(WAIT_MAX).await;
        assert!(matches!(ask(&mut recent_listings, 7), ListingAnswer::Unavailable));
        sleep(LISTING_REUSE_TIME).await;
        assert!(matches!(ask(&mut recent_listings, 7), ListingAnswer::Make { ticket: 1, .. }));
        recent_listings.deliver(key(0), b"");
        assert!(matches!(ask(&mut recent_listings, 7), ListingAnswer::Wait));
        recent_listings.deliver(key(1), b"");
        assert!(matches!(ask(&mut recent_listings, 8), ListingAnswer::Unavailable));
        sleep(PAUSE).await;
        assert!(matches!(ask(&mut recent_listings, 8), ListingAnswer::Make { ticket: 2, .. }));
    }
}
