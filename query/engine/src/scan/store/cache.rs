//! Caches byte ranges of stored objects from one query to the next, in memory and optionally on disk.
//!
//! **Invariant.** No entry is ever stale. A key names one range of one version of an object, and queries learn about
//! versions from listings of the store and from the catalog, never from this cache. Partial aggregates are cached here
//! too, and name the conditions that they hold for, which their reader checks: see `aggregate_cache::shared`.
use async_trait::async_trait;
use bytes::Bytes;
use metlog_catalog::Lru;
use metlog_runtime::budget::{Budget, Reservation, Use};
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

pub(super) use super::key::key;
pub(crate) use super::key::{Key, digest_version};

/// The longest range that is cached.
pub(crate) const ENTRY_BYTES_MAX: usize = 4 << 20;

/// The memory that an entry takes besides its bytes.
const ENTRY_OVERHEAD_BYTES: u64 = 256;

/// The least space that an entry takes in the cache file. This limits the number of entries, and so keeps the in-memory
/// index below 1 % of the file's size.
const SLOT_BYTES: u64 = 16 << 10;

/// Access to an [`ObjectCache`], which is either in this process or, if this is a query worker, in the server process
/// that started it. A failure counts as a cache miss.
#[async_trait]
pub(crate) trait RangeCache: Send + Sync {
    async fn get(&self, key: Key) -> Option<Bytes>;
    async fn put(&self, key: Key, bytes: Bytes);
}

/// A cache of the bytes that the workers of a [`crate::Pool`] have fetched from a remote store.
pub struct ObjectCache {
    memory: Mutex<Lru<Key, Arc<(Bytes, Reservation)>>>,
    budget: Budget,
    disk: Option<Arc<Disk>>,
}

impl ObjectCache {
    /// Creates a cache that keeps the most recently used `bytes_max` bytes in memory, and charges the memory to
    /// `budget`.
    pub fn in_memory(bytes_max: u64, budget: Budget) -> ObjectCache {
        ObjectCache { memory: Mutex::new(Lru::new(bytes_max)), budget, disk: None }
    }

    /// Adds a file in `directory` that keeps the last `bytes_max` bytes fetched. The file has no name, so the system
    /// deletes it when the process ends, and no copy of the warehouse's rows outlives the process.
    ///
    /// # Errors
    /// If no file can be created in `directory`.
    pub fn with_disk(self, directory: &std::path::Path, bytes_max: u64) -> io::Result<ObjectCache> {
        let disk = Disk { file: tempfile::tempfile_in(directory)?, bytes_max, index: Mutex::default() };
        Ok(ObjectCache { disk: Some(Arc::new(disk)), ..self })
    }

    /// The bytes that the cache has charged to the budget.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.memory.lock().weight()
    }

    fn keep_in_memory(&self, key: Key, bytes: Bytes) {
        let size = bytes.len() as u64 + ENTRY_OVERHEAD_BYTES;
        let entry = Arc::new((bytes, self.budget.charge(Use::Queries, size)));
        self.memory.lock().insert_if_fits(key, entry, size);
    }
}

#[async_trait]
impl RangeCache for ObjectCache {
    async fn get(&self, key: Key) -> Option<Bytes> {
        let in_memory = self.memory.lock().get(&key).map(|entry| entry.0.clone());
        if in_memory.is_some() {
            return in_memory;
        }
        let disk = Arc::clone(self.disk.as_ref()?);
        let bytes = tokio::task::spawn_blocking(move || disk.get(&key)).await.ok()??;
        self.keep_in_memory(key, bytes.clone());
        Some(bytes)
    }

    async fn put(&self, key: Key, bytes: Bytes) {
        self.keep_in_memory(key, bytes.clone());
        if let Some(disk) = self.disk.clone()
            && let Ok(Err(error)) = tokio::task::spawn_blocking(move || disk.put(key, &bytes)).await
        {
            tracing::debug!(%error, "cannot write to the disk cache");
        }
    }
}

/// A file that is used as a ring buffer, so the oldest entries are overwritten first.
struct Disk {
    file: File,
    bytes_max: u64,
    /// The lock is also held during file I/O, so that no entry is overwritten while being read.
    index: Mutex<Index>,
}

/// Locates entries in the file. Positions grow without wrapping, and an entry's file offset is the position modulo the
/// file's size.
#[derive(Default)]
struct Index {
    entries: HashMap<Key, Slot>,
    oldest_first: VecDeque<(u64, Key)>,
    end: u64,
}

/// The location of one entry's bytes.
#[derive(Clone, Copy)]
struct Slot {
    position: u64,
    length: usize,
}

impl Disk {
    fn get(&self, key: &Key) -> Option<Bytes> {
        let index = self.index.lock();
        let Slot { position, length } = *index.entries.get(key)?;
        let mut bytes = vec![0; length];
        self.file.read_exact_at(&mut bytes, position % self.bytes_max).ok()?;
        Some(bytes.into())
    }

    fn put(&self, key: Key, bytes: &[u8]) -> io::Result<()> {
        let size = SLOT_BYTES.max(bytes.len() as u64);
        let mut index = self.index.lock();
        if size > self.bytes_max || index.entries.contains_key(&key) {
            return Ok(());
        }
        let fits = index.end % self.bytes_max + size <= self.bytes_max;
        let position = if fits { index.end } else { index.end.next_multiple_of(self.bytes_max) };
        index.end = position + size;
        while let Some(&(oldest, key)) = index.oldest_first.front()
            && oldest + self.bytes_max < index.end
        {
            index.oldest_first.pop_front();
            index.entries.remove(&key);
        }
        self.file.write_all_at(bytes, position % self.bytes_max)?;
        index.oldest_first.push_back((position, key));
        index.entries.insert(key, Slot { position, length: bytes.len() });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(n: u8) -> (Key, Bytes) {
        ([n; 32], vec![n; 1_000 + usize::from(n) * 7_919 % 40_000].into())
    }

    #[tokio::test]
    async fn memory_evicts_the_least_recently_used_within_its_budget() {
        let budget = Budget::default();
        let cache = ObjectCache::in_memory(3 * (1_000 + ENTRY_OVERHEAD_BYTES), budget.clone());
        for n in 0..4 {
            cache.put([n; 32], vec![n; 1_000].into()).await;
            assert!(cache.get([0; 32]).await.is_some());
        }
        assert_eq!(cache.get([1; 32]).await, None);
        assert_eq!(cache.get([2; 32]).await, Some(vec![2; 1_000].into()));
        assert_eq!(budget.used_by(Use::Queries), 3 * (1_000 + ENTRY_OVERHEAD_BYTES));
    }

    #[tokio::test]
    async fn disk_stays_within_its_budget_and_never_returns_overwritten_bytes() {
        let directory = tempfile::tempdir().unwrap();
        let cache = ObjectCache::in_memory(0, Budget::default()).with_disk(directory.path(), 200_000).unwrap();
        for newest in 0..60 {
            let (key, bytes) = entry(newest);
            cache.put(key, bytes).await;
            for (n, (key, bytes)) in (0..=newest).map(|n| (n, entry(n))) {
                match cache.get(key).await {
                    Some(found) => assert!(found == bytes, "{n} after {newest}"),
                    None => assert!(newest - n >= 3, "{n} after {newest}"),
                }
            }
        }
        assert!(cache.disk.unwrap().file.metadata().unwrap().len() <= 200_000);
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    }
}
