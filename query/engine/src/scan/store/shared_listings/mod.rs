//! Lets several queries share one listing of the store. Queries run in workers, and this module is the part that runs
//! in their server.
//!
//! Any queries may share a listing of a table's last few hours. The queries of a [`crate::Round`] also share their
//! listings of other hours.
//!
//! Queries A, B and C make the same [`Request`]. A is told to list, and the server delays its answers to the other two.
//! If A delivers, B and C get A's listing. If A ends first, because it was cancelled or its worker died, B is told to
//! list, and C waits for B.
use super::key::Key;
use async_trait::async_trait;
use metlog_store::LISTING_REUSE_TIME;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// A larger listing is not shared.
pub(crate) const LISTING_BYTES_MAX: usize = 4 << 20;
/// The most bytes of all listings in one [`SharedListings`] together.
const BYTES_MAX: usize = 2 * LISTING_BYTES_MAX;

/// What a shared listing covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Subject {
    /// The [listing of the last few hours](super::recent_listing) of the table with this index. It is reused for a
    /// short time, by queries with the same [`Request::progress`].
    Recent(usize),
    /// The objects of some partitions, identified by a digest. The queries of a [`crate::Round`] reuse the result for
    /// as long as they share a basis.
    InRound(Key),
}

/// Time limits, each measured from the start of an attempt to list.
struct Limits {
    /// After this time, requests no longer wait for an attempt that is still running.
    wait: Duration,
    /// After this time, a successful attempt's listing is no longer reused.
    reuse: Duration,
    /// After this time, a failed attempt no longer prevents a new attempt.
    pause: Duration,
}

impl Subject {
    fn limits(self) -> Limits {
        let seconds = Duration::from_secs;
        match self {
            Subject::Recent(_) => Limits { wait: seconds(1), reuse: LISTING_REUSE_TIME, pause: seconds(60) },
            Subject::InRound(_) => Limits { wait: seconds(10), reuse: Duration::MAX, pause: Duration::MAX },
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(super) subject: Subject,
    /// The digest of the listeners' *progress*, which says how far each listener has stored its rows. A listing is
    /// complete only for queries that have seen the same progress.
    pub(super) progress: u64,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// Another query's listing, which was begun at most `age` before the request arrived.
    Ready { json: Arc<str>, age: Duration },
    /// The query must make the listing, and deliver the result with this ticket. `earlier_digest` is the
    /// `manifests_digest` of an earlier [`Delivery`], and saves one request to the store.
    List { ticket: u64, earlier_digest: Option<Key> },
    /// The query must manage without a shared listing.
    Unavailable,
}

/// The outcome that a query sends to the server after being told to list.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Delivery {
    pub(super) ticket: u64,
    /// The serialised listing, or `None` if the attempt failed.
    pub(super) json: Option<Arc<str>>,
    /// For a recent listing, a hash of the listed manifests. The next listing uses the hash to check that the manifests
    /// have not changed.
    pub(super) manifests_digest: Option<Key>,
}

/// Access to a [`ListingSession`], which is either in this process or in the server.
#[async_trait]
pub(crate) trait ListingServer: Send + Sync {
    async fn ask(&self, request: Request) -> Answer;
    async fn deliver(&self, delivery: Delivery);
}

/// The latest attempt to list each subject. The server has one instance for recent listings, and one for each basis of
/// a round.
#[derive(Debug, Default, Clone)]
pub(crate) struct SharedListings(Arc<Mutex<HashMap<Subject, Attempt>>>);

#[derive(Debug, Clone)]
struct Attempt {
    progress: u64,
    started: Instant,
    earlier_digest: Option<Key>,
    /// Receives the result. The channel closes without a value if the query that was told to list ends before
    /// delivering.
    delivery: watch::Receiver<Option<Delivery>>,
}

impl Attempt {
    /// True if this attempt settles `request`, so that no new attempt is made.
    ///
    /// An abandoned attempt settles nothing. A failed attempt settles every request until [`Limits::pause`] is over. A
    /// running or successful attempt settles requests with the same progress until [`Limits::reuse`] is over.
    fn serves(&self, request: Request) -> bool {
        let age = self.started.elapsed();
        let is_closed = self.delivery.has_changed().is_err();
        match &*self.delivery.borrow() {
            None if is_closed => false,
            Some(Delivery { json: None, .. }) => age < request.subject.limits().pause,
            _ => self.progress == request.progress && age < request.subject.limits().reuse,
        }
    }

    fn json(&self) -> Option<Arc<str>> {
        self.delivery.borrow().as_ref()?.json.clone()
    }

    fn latest_digest(&self) -> Option<Key> {
        self.delivery.borrow().as_ref().and_then(|delivery| delivery.manifests_digest).or(self.earlier_digest)
    }
}

/// The server's side for one query. Dropping the session abandons the listings that the query has not delivered.
pub(crate) struct ListingSession {
    recent: SharedListings,
    round: Option<SharedListings>,
    /// The listings that the query was told to make and has not delivered yet, by ticket.
    owed: Mutex<HashMap<u64, OwedListing>>,
}

struct OwedListing {
    shared: SharedListings,
    sender: watch::Sender<Option<Delivery>>,
}

impl ListingSession {
    pub(crate) fn new(recent: SharedListings, round: Option<SharedListings>) -> ListingSession {
        ListingSession { recent, round, owed: Mutex::default() }
    }

    /// Ends one of the query's attempts, and releases the requests that wait for the attempt.
    pub(crate) fn accept(&self, mut delivery: Delivery) {
        let Some(OwedListing { shared, sender }) = self.owed.lock().remove(&delivery.ticket) else { return };
        let attempts = shared.0.lock();
        let kept_bytes: usize = attempts.values().filter_map(Attempt::json).map(|json| json.len()).sum();
        delivery.json.take_if(|json| kept_bytes + json.len() > BYTES_MAX);
        sender.send_replace(Some(delivery));
    }
}

#[async_trait]
impl ListingServer for ListingSession {
    async fn ask(&self, request: Request) -> Answer {
        static TICKETS: AtomicU64 = AtomicU64::new(0);
        let shared = match (request.subject, &self.round) {
            (Subject::Recent(_), _) => &self.recent,
            (Subject::InRound(_), Some(round)) => round,
            (Subject::InRound(_), None) => return Answer::Unavailable,
        };
        let arrived = Instant::now();
        loop {
            let mut attempt = {
                let mut attempts = shared.0.lock();
                let latest = attempts.get(&request.subject);
                let Some(attempt) = latest.filter(|attempt| attempt.serves(request)).cloned() else {
                    let earlier_digest = latest.and_then(Attempt::latest_digest);
                    let (sender, delivery) = watch::channel(None);
                    let new = Attempt { progress: request.progress, started: Instant::now(), earlier_digest, delivery };
                    attempts.insert(request.subject, new);
                    let ticket = TICKETS.fetch_add(1, Ordering::Relaxed);
                    self.owed.lock().insert(ticket, OwedListing { shared: shared.clone(), sender });
                    return Answer::List { ticket, earlier_digest };
                };
                attempt
            };
            let until = attempt.started + request.subject.limits().wait;
            let is_abandoned =
                matches!(timeout_at(until, attempt.delivery.wait_for(Option::is_some)).await, Ok(Err(_)));
            if !is_abandoned {
                let age = arrived.saturating_duration_since(attempt.started);
                return attempt.json().map_or(Answer::Unavailable, |json| Answer::Ready { json, age });
            }
        }
    }

    async fn deliver(&self, delivery: Delivery) {
        self.accept(delivery);
    }
}

#[cfg(test)]
mod tests;
