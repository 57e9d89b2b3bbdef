//! Stores the cached *partial aggregates*, which are intermediate results of an aggregate over some objects. Memory is
//! limited. The least recently used entries are evicted first.
//!
//! The cache also remembers the earliest and latest time in each [extent](super::extent). A later query can then tell,
//! without reading the object's Parquet footer, whether its time range covers the whole extent.
use super::recipe::Recipe;
use super::time_range::TimeRange;
use crate::scan::store::cache::RangeCache;
use arrow::array::RecordBatch;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

/// The number of entries is limited, because a lookup is a linear search.
const ENTRIES_MAX: usize = 4_096;
/// An entry that no lookup has found yet is dropped after this many queries.
///
/// If a query's time range begins or ends within an entry's rows, that exact time is part of the entry's key. A time
/// such as `now()` never recurs, so these entries are never found, and would otherwise fill the cache.
const FIRST_USE_QUERIES_MAX: u64 = 512;
/// One entry may take at most the cache's size divided by this number.
const ENTRY_FRACTION: usize = 4;
/// The time ranges of at most this many extents are kept, in under 2 MiB. At the limit, all are forgotten and learned
/// again.
const TIMES_MAX: usize = 28_000;

/// Identifies a partial aggregate: what was computed, and over which rows of which objects.
#[derive(Debug, Clone)]
pub(super) struct Key {
    /// What was computed: the aggregate and the operators below it, without their conditions on time. Equal recipes
    /// share one allocation (see [`Session::intern`]), so a lookup compares only addresses.
    pub(super) recipe: Arc<Recipe>,
    /// The ends of the query's time range that may cut through the extents. An end that excludes none of their rows is
    /// left open.
    pub(super) time_range: TimeRange,
    /// For each comparison with the time column that is not a plain filter, such as one in a selected column, the time
    /// range in which the comparison was true.
    pub(super) comparisons: Vec<TimeRange>,
    /// A digest of the extents that were read, and of the versions of their objects.
    pub(super) objects: [u8; 32],
}

#[derive(Debug)]
struct Entry {
    key: Key,
    /// The partial aggregate's output, such as a sum and a count for each group of an average.
    states: RecordBatch,
    bytes: usize,
    /// The number of the last query that used the entry.
    used_by: u64,
    was_found: bool,
}

#[derive(Debug, Default)]
struct Entries {
    list: Vec<Entry>,
    queries: u64,
    /// The time range of each extent's rows, keyed by the extent's digest.
    times: HashMap<[u8; 32], TimeRange>,
}

/// Partial aggregates that an engine keeps from one query to the next.
pub(crate) struct AggregateCache {
    bytes_max: usize,
    entries: Mutex<Entries>,
    /// The server's cache, which has the [copies](super::shared) for all workers.
    shared: OnceLock<Arc<dyn RangeCache>>,
}

impl fmt::Debug for AggregateCache {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.debug_struct("AggregateCache").field("bytes_max", &self.bytes_max).finish_non_exhaustive()
    }
}

impl AggregateCache {
    /// Creates an empty cache of at most `bytes_max`. A size of 0 disables the cache.
    pub(crate) fn new(bytes_max: usize) -> Arc<AggregateCache> {
        Arc::new(AggregateCache { bytes_max, entries: Mutex::default(), shared: OnceLock::new() })
    }

    /// Exchanges partial aggregates with the other engines that use `cache`.
    pub(crate) fn share(&self, cache: Arc<dyn RangeCache>) {
        self.shared.get_or_init(|| cache);
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.bytes_max > 0
    }

    pub(super) fn session(self: &Arc<Self>) -> Session {
        let mut entries = self.entries.lock();
        entries.queries += 1;
        let query = entries.queries;
        entries.list.retain(|entry| entry.was_found || query - entry.used_by <= FIRST_USE_QUERIES_MAX);
        Session { cache: Arc::clone(self), query }
    }
}

/// One query's handle to the cache. The query's number marks the entries that the query uses.
#[derive(Debug, Clone)]
pub(super) struct Session {
    cache: Arc<AggregateCache>,
    query: u64,
}

impl Session {
    /// Returns the cache's own copy of `recipe` if there is one, so that equal recipes share an address.
    pub(super) fn intern(&self, recipe: Recipe) -> Arc<Recipe> {
        let entries = self.cache.entries.lock();
        let runs = entries.list.chunk_by(|a, b| Arc::ptr_eq(&a.key.recipe, &b.key.recipe));
        let known = runs.map(|run| &run[0].key.recipe).find(|known| ***known == recipe);
        known.cloned().unwrap_or_else(|| Arc::new(recipe))
    }

    pub(super) fn get(&self, key: &Key) -> Option<RecordBatch> {
        let mut entries = self.cache.entries.lock();
        let is_same = |Entry { key: other, .. }: &&mut Entry| {
            Arc::ptr_eq(&other.recipe, &key.recipe)
                && other.objects == key.objects
                && other.time_range == key.time_range
                && other.comparisons == key.comparisons
        };
        let entry = entries.list.iter_mut().find(is_same)?;
        entry.used_by = self.query;
        entry.was_found = true;
        Some(entry.states.clone())
    }

    /// Returns the time range of an extent's rows, if an earlier query has read the footer.
    pub(super) fn times(&self, extent: &[u8; 32]) -> Option<TimeRange> {
        self.cache.entries.lock().times.get(extent).copied()
    }

    pub(super) fn put_times(&self, extent: [u8; 32], times: TimeRange) {
        let known = &mut self.cache.entries.lock().times;
        if known.len() >= TIMES_MAX {
            known.clear();
        }
        known.insert(extent, times);
    }

    pub(super) fn shared(&self) -> Option<&Arc<dyn RangeCache>> {
        self.cache.shared.get()
    }

    pub(super) fn bytes_max(&self) -> usize {
        self.cache.bytes_max
    }

    /// The size of the largest entry that [`Session::put`] accepts, in bytes.
    pub(super) fn entry_bytes_max(&self) -> usize {
        self.cache.bytes_max / ENTRY_FRACTION
    }

    /// Adds an entry if there is room. A query never evicts its own entries. Otherwise, a query that needs more than
    /// the whole cache would push out its first entries with its last ones, and find none of them when it is repeated.
    pub(super) fn put(&self, key: Key, states: RecordBatch) {
        let bytes = states.get_array_memory_size() + key.recipe.bytes;
        if bytes > self.entry_bytes_max() {
            return;
        }
        let list = &mut self.cache.entries.lock().list;
        let mut total = bytes + list.iter().map(|entry| entry.bytes).sum::<usize>();
        while total > self.cache.bytes_max || list.len() >= ENTRIES_MAX {
            let older = (0..list.len()).filter(|at| list[*at].used_by < self.query);
            let Some(oldest) = older.min_by_key(|at| list[*at].used_by) else { return };
            total -= list.remove(oldest).bytes;
        }
        list.push(Entry { key, states, bytes, used_by: self.query, was_found: false });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{ArrayRef, Int8Array};

    #[test]
    fn a_full_cache_evicts_the_entries_of_older_queries_only() {
        let cache = AggregateCache::new(44_000);
        let states =
            |bytes| RecordBatch::try_from_iter([("n", Arc::new(Int8Array::from(vec![0; bytes])) as ArrayRef)]).unwrap();
        let recipe = Arc::new(Recipe::default());
        let key = |n| Key {
            recipe: Arc::clone(&recipe),
            time_range: TimeRange::ALWAYS,
            comparisons: Vec::new(),
            objects: [n; 32],
        };
        let kept = || cache.entries.lock().list.iter().map(|entry| entry.key.objects[0]).collect::<Vec<_>>();
        let first = cache.session();
        (0..6).for_each(|n| first.put(key(n), states(10_000)));
        assert_eq!(kept(), [0, 1, 2, 3]);
        let second = cache.session();
        assert!(second.get(&key(0)).is_some() && second.get(&key(5)).is_none());
        second.put(key(6), states(10_000));
        second.put(key(7), states(12_000));
        assert_eq!(kept(), [0, 2, 3, 6], "0 was used again, and 7 is too large");
        (0..=FIRST_USE_QUERIES_MAX).for_each(|_| drop(cache.session()));
        assert_eq!(kept(), [0], "the others were never used again");
    }
}
