//! Makes a query's requests to the store. Requests are read-only and concurrent, have timeouts, and go through the
//! caches. Failures are recorded so that the result can be marked as partial.
mod bounded;
pub(crate) mod cache;
mod gaps;
mod key;
pub(crate) mod listings;
mod page_cache;
mod ranges;
pub(crate) mod recent_listing;
pub(crate) mod shared_listings;
mod shared_listings_client;
mod sides;

pub(crate) use bounded::Bounded;
pub(crate) use gaps::Gaps;
pub(crate) use sides::Stage;

use crate::error::ErrorKind;
use cache::RangeCache;
use datafusion::execution::cache::cache_manager::{CachedFileMetadataEntry, FileMetadataCache};
use gaps::Verb;
use listings::Listings;
use metlog_catalog::Catalog;
use metlog_store::timeout;
use object_store::path::Path;
use object_store::{Error, ObjectMeta, ObjectStore, Result};
use page_cache::PageCache;
use shared_listings::ListingServer;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;

/// The most reads that one query has in flight.
pub(crate) const REQUESTS_MAX: usize = 64;

/// The extra timeout per MiB that a request reads, on top of the wait for the first byte.
const WAIT_A_MIB: Duration = Duration::from_secs(1);

/// The approximate memory that a query needs for each listed object.
const LISTED_OBJECT_BYTES: usize = 512;

/// The store, and the caches that an engine keeps from one query to the next.
#[derive(Clone)]
pub(crate) struct SharedStore {
    inner: Arc<dyn ObjectStore>,
    /// The path of the warehouse within the store.
    pub(crate) prefix: Path,
    /// Knows which stored objects are current.
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) listings: Arc<Listings>,
    pub(crate) footers: Arc<FileMetadataCache>,
    /// The cache of byte ranges that were read from objects.
    pub(crate) ranges: Option<Arc<dyn RangeCache>>,
    /// The cache of the rows in which a word was found. Unlike `ranges`, it is also of use for a local directory.
    pub(crate) matches: Option<Arc<dyn RangeCache>>,
    /// In a worker: the connection to its server, through which workers share their listings.
    pub(crate) listing_server: Option<Arc<dyn ListingServer>>,
    /// Reads bytes that the kernel already has in memory. Set only if the warehouse is a local directory.
    page_cache: Option<Arc<PageCache>>,
}

impl SharedStore {
    pub(crate) fn new(inner: Arc<dyn ObjectStore>, prefix: Path, footers: Arc<FileMetadataCache>) -> SharedStore {
        let catalog = Arc::new(Catalog::new(prefix.clone(), None));
        let listings = Arc::default();
        SharedStore {
            inner,
            prefix,
            catalog,
            listings,
            footers,
            ranges: None,
            matches: None,
            listing_server: None,
            page_cache: None,
        }
    }

    /// Declares that the warehouse is this local directory.
    pub(crate) fn set_directory(&mut self, directory: PathBuf) {
        self.page_cache = Some(Arc::new(PageCache::new(directory.clone())));
        self.catalog = Arc::new(Catalog::new(self.prefix.clone(), Some(directory)));
        self.ranges = None;
    }

    /// Returns true if the warehouse is a local directory, where the kernel caches files and a read costs no round
    /// trip.
    pub(crate) fn is_local(&self) -> bool {
        self.page_cache.is_some()
    }

    /// Discards cached listings and catalog state. Called when a listed object turns out to be missing.
    pub(crate) fn invalidate(&self) {
        self.listings.clear();
        self.catalog.invalidate();
    }

    /// Returns the store as a new query sees it. `wait` is the timeout for each request, and the query's listings may
    /// take at most `memory_bytes`.
    pub(crate) fn for_query(&self, wait: Duration, memory_bytes: usize, gaps: Gaps) -> Arc<QueryStore> {
        let requests = Semaphore::new(REQUESTS_MAX);
        let listed_max = memory_bytes / LISTED_OBJECT_BYTES;
        let fetched_bytes = AtomicU64::new(0);
        let listed = AtomicUsize::new(0);
        Arc::new(QueryStore { shared: self.clone(), wait, gaps, requests, fetched_bytes, listed, listed_max })
    }
}

/// One query's view of the store.
pub(crate) struct QueryStore {
    pub(crate) shared: SharedStore,
    wait: Duration,
    /// The record of what the query could not read.
    pub(crate) gaps: Gaps,
    requests: Semaphore,
    fetched_bytes: AtomicU64,
    /// The number of objects that the query has listed so far.
    listed: AtomicUsize,
    listed_max: usize,
}

impl fmt::Debug for QueryStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.shared.inner)
    }
}

fn failure(message: String) -> Error {
    Error::Generic { store: "store", source: message.into() }
}

impl QueryStore {
    /// Returns how many bytes of objects the query has requested from the store itself, because no cache had them.
    pub(crate) fn fetched_bytes(&self) -> u64 {
        self.fetched_bytes.load(Ordering::Relaxed)
    }

    /// Fails if the query has listed more objects than fit in its memory, in which case the listings were cut short.
    pub(crate) fn check_listed(&self) -> Result<(), crate::error::Error> {
        if self.listed.load(Ordering::Relaxed) <= self.listed_max {
            return Ok(());
        }
        let message = format!(
            "the query covers more than {} unmerged objects: run `metlog compact`, or filter on `timestamp`",
            self.listed_max
        );
        Err(crate::error::Error::new(ErrorKind::Limit, message))
    }

    /// Fails if the query's memory cannot hold a list of this many objects. Unlike [`QueryStore::check_listed`], this
    /// is called before listing, with a count from the catalog.
    pub(crate) fn check_planned(&self, objects: u64) -> Result<(), crate::error::Error> {
        if objects <= self.listed_max as u64 {
            return Ok(());
        }
        let message = format!(
            "the query would open {objects} objects, and `query.memory` allows {}: choose a shorter time range",
            self.listed_max
        );
        Err(crate::error::Error::new(ErrorKind::Limit, message))
    }

    /// Returns the cached footer for exactly this version of an object, if the query trusts caches.
    pub(crate) fn cached_footer(&self, object: &ObjectMeta) -> Option<CachedFileMetadataEntry> {
        self.shared.footers.get(&object.location).filter(|entry| entry.meta == *object && self.gaps.trusts_caches())
    }

    /// Makes a request with a timeout that grows with the `bytes` to read, and records the outcome. A read first waits
    /// until fewer than [`REQUESTS_MAX`] are in flight. Fails at once if the query has given up on the store.
    async fn bounded<T>(&self, verb: Verb, bytes: u64, request: impl Future<Output = Result<T>>) -> Result<T> {
        let _permit = match verb {
            Verb::Read => self.requests.acquire().await.ok(),
            Verb::List => None,
        };
        if self.gaps.gives_up(verb) {
            return Err(failure("an earlier request failed".into()));
        }
        self.fetched_bytes.fetch_add(bytes, Ordering::Relaxed);
        let wait = self.wait + WAIT_A_MIB * u32::try_from(bytes >> 20).unwrap_or(u32::MAX).min(600);
        let too_late = |_| Err(failure(format!("no response within {wait:?}")));
        let outcome = timeout(wait, request).await.unwrap_or_else(too_late);
        self.gaps.note(verb, outcome.as_ref().err(), self.wait / 2);
        outcome
    }
}
