//! Requests to the store: read-only, many at a time, with timeouts, and through the caches. Failures are recorded so
//! that the result can be marked as partial.
mod bounded;
pub(crate) mod cache;
mod gaps;
pub(crate) mod listings;
mod sides;

pub(crate) use bounded::Bounded;
pub(crate) use gaps::Gaps;
pub(crate) use sides::Stage;

use crate::error::ErrorKind;
use bytes::Bytes;
use cache::{ENTRY_BYTES_MAX, RangeCache};
use datafusion::execution::cache::cache_manager::FileMetadataCache;
use futures::future::try_join_all;
use gaps::Verb;
use listings::Listings;
use metlog_catalog::Catalog;
use object_store::path::Path;
use object_store::{Error, GetOptions, ObjectMeta, ObjectStore, Result};
use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Reads that one query has in flight.
pub(crate) const REQUESTS_MAX: usize = 64;

/// Timeout per MiB of an object, on top of the wait for its first byte.
const WAIT_A_MIB: Duration = Duration::from_secs(1);

/// Ranges that are at most this far apart are fetched together: the bytes between them cost less than a request.
const GAP_BYTES_MAX: u64 = 256 << 10;

/// The memory that a query needs for each object that it lists, roughly.
const LISTED_OBJECT_BYTES: usize = 512;

/// The store, and what an engine remembers of it from one query to the next.
#[derive(Clone)]
pub(crate) struct SharedStore {
    inner: Arc<dyn ObjectStore>,
    /// Where the tables are in it.
    pub(crate) prefix: Path,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) listings: Arc<Listings>,
    pub(crate) footers: Arc<FileMetadataCache>,
    pub(crate) ranges: Option<Arc<dyn RangeCache>>,
    /// True for a directory: the kernel caches its files, and a read costs no round trip.
    pub(crate) is_local: bool,
}

impl SharedStore {
    pub(crate) fn new(inner: Arc<dyn ObjectStore>, prefix: Path, footers: Arc<FileMetadataCache>) -> SharedStore {
        let catalog = Arc::new(Catalog::new(prefix.clone(), None));
        SharedStore { inner, prefix, catalog, listings: Arc::default(), footers, ranges: None, is_local: false }
    }

    /// Declares that the warehouse is this local directory.
    pub(crate) fn set_directory(&mut self, directory: PathBuf) {
        self.catalog = Arc::new(Catalog::new(self.prefix.clone(), Some(directory)));
        self.ranges = None;
        self.is_local = true;
    }

    /// Forgets which objects exist, because one of them no longer does.
    pub(crate) fn invalidate(&self) {
        self.listings.clear();
        self.catalog.invalidate();
    }

    /// The view of a new query, which waits for each request for at most `wait`, and whose listings take at most
    /// `memory_bytes`.
    pub(crate) fn for_query(&self, wait: Duration, memory_bytes: usize, gaps: Gaps) -> Arc<QueryStore> {
        let requests = Semaphore::new(REQUESTS_MAX);
        let listed_max = memory_bytes / LISTED_OBJECT_BYTES;
        Arc::new(QueryStore { shared: self.clone(), wait, gaps, requests, listed: AtomicUsize::new(0), listed_max })
    }
}

/// One query's view of the store.
pub(crate) struct QueryStore {
    pub(crate) shared: SharedStore,
    wait: Duration,
    pub(crate) gaps: Gaps,
    requests: Semaphore,
    /// Objects listed so far.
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
    /// Fails once the query has listed more objects than its memory allows; its listings have then been cut off.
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

    async fn bounded<T>(&self, verb: Verb, bytes: u64, request: impl Future<Output = Result<T>>) -> Result<T> {
        let _permit = match verb {
            Verb::Read => self.requests.acquire().await.ok(),
            Verb::List => None,
        };
        if self.gaps.gives_up(verb) {
            return Err(failure("an earlier request failed".into()));
        }
        let wait = self.wait + WAIT_A_MIB * u32::try_from(bytes >> 20).unwrap_or(u32::MAX).min(600);
        let too_late = |_| Err(failure(format!("no response within {wait:?}")));
        let outcome = timeout(wait, request).await.unwrap_or_else(too_late);
        self.gaps.note(verb, outcome.as_ref().err(), self.wait / 2);
        outcome
    }

    /// Ranges of an object, with few requests.
    pub(crate) async fn read_ranges(&self, object: &ObjectMeta, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        if self.shared.is_local {
            let bytes = ranges.iter().map(|range| range.end - range.start).sum();
            return self.bounded(Verb::Read, bytes, self.shared.inner.get_ranges(&object.location, ranges)).await;
        }
        let spans = coalesce(ranges);
        let fetched = try_join_all(spans.iter().map(|span| self.read(object, span.clone()))).await?;
        let slice = |range: &Range<u64>| {
            let at = spans.partition_point(|span| span.start <= range.start) - 1;
            let offset = |position: u64| (position - spans[at].start) as usize;
            fetched[at].slice(offset(range.start)..offset(range.end))
        };
        Ok(ranges.iter().map(slice).collect())
    }

    /// One range of an object. A long one is fetched in parts, all at once.
    pub(crate) async fn read(&self, object: &ObjectMeta, range: Range<u64>) -> Result<Bytes> {
        let part = |start: u64| self.read_part(object, start..range.end.min(start + ENTRY_BYTES_MAX as u64));
        let mut parts = try_join_all(range.clone().step_by(ENTRY_BYTES_MAX).map(part)).await?;
        Ok(if parts.len() == 1 { parts.swap_remove(0) } else { parts.concat().into() })
    }

    async fn read_part(&self, object: &ObjectMeta, range: Range<u64>) -> Result<Bytes> {
        let cache = self.shared.ranges.as_ref().map(|cache| (cache, cache::key(object, &range)));
        if let Some((cache, key)) = cache
            && let Some(bytes) = cache.get(key).await
        {
            return Ok(bytes);
        }
        let length = range.end - range.start;
        let request = async {
            let options = GetOptions { range: Some(range.into()), ..GetOptions::default() };
            let response = self.shared.inner.get_opts(&object.location, options).await?;
            if response.meta.size != object.size {
                let source = "it was replaced by one of another size".into();
                return Err(Error::NotFound { path: object.location.to_string(), source });
            }
            Ok((is_same_version(&response.meta, object), response.bytes().await?))
        };
        let (is_listed_version, bytes) = self.bounded(Verb::Read, length, request).await?;
        if bytes.len() as u64 != length {
            return Err(failure(format!("{} ends after {} of {length} bytes", object.location, bytes.len())));
        }
        if let Some((cache, key)) = cache.filter(|_| is_listed_version) {
            cache.put(key, bytes.clone()).await;
        }
        Ok(bytes)
    }
}

/// False if the object was overwritten after it was listed. Azure quotes the tag in responses but not in listings.
fn is_same_version(found: &ObjectMeta, listed: &ObjectMeta) -> bool {
    let tags = found.e_tag.as_ref().zip(listed.e_tag.as_ref());
    tags.is_none_or(|(found, listed)| found.trim_matches('"') == listed.trim_matches('"'))
}

/// The fewest sorted, disjoint ranges that hold these, without large gaps.
fn coalesce(ranges: &[Range<u64>]) -> Vec<Range<u64>> {
    let mut spans = ranges.to_vec();
    spans.sort_unstable_by_key(|range| range.start);
    spans.dedup_by(|next, span| {
        let is_near = next.start <= span.end.saturating_add(GAP_BYTES_MAX);
        if is_near {
            span.end = span.end.max(next.end);
        }
        is_near
    });
    spans
}
