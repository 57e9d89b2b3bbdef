//! Remembers which traces a small object of the trace index may have, so that later lookups can skip the object.
//!
//! The object's *digest* is a sorted list with four bytes of each trace id. If the four bytes of a wanted id are not in
//! the list, the object does not have that trace.
//!
//! Each server that receives spans has up to fifteen such small objects that wait to be merged. Without digests, a
//! lookup of twenty traces would read most pages of these objects. Digests are kept in the cache of Parquet footers.
use crate::scan::cached;
use datafusion::execution::cache::cache_manager::{CachedFileMetadataEntry, FileMetadataCache};
use metlog_model::trace_summary::outline::id_number;
use object_store::ObjectMeta;
use object_store::path::Path;
use std::sync::Arc;

/// Returns the last eight hexadecimal digits of an id, as a number.
pub(super) fn ending(id: &str) -> u32 {
    id_number(id.get(id.len().saturating_sub(8)..).unwrap_or_default()) as u32
}

/// The [`ending`]s of all ids in an object, sorted.
struct Endings(Box<[u32]>);

/// A handle to the cache entry for one index object's digest.
pub(super) struct Digest {
    pub(super) cache: Arc<FileMetadataCache>,
    pub(super) object: ObjectMeta,
}

impl Digest {
    fn key(&self) -> Path {
        self.object.location.clone().join("digest")
    }

    /// Returns the `ids` that the object may contain, or `None` if no digest of the object is cached.
    pub(super) fn candidates(&self, ids: &[String]) -> Option<Arc<[String]>> {
        let entry = self.cache.get(&self.key()).filter(|entry| entry.meta == self.object)?;
        let Endings(endings) = entry.file_metadata.as_any().downcast_ref::<Endings>()?;
        Some(ids.iter().filter(|id| endings.binary_search(&ending(id)).is_ok()).cloned().collect())
    }

    /// Caches the digest. `endings` must have the [`ending`] of every id in the object.
    pub(super) fn keep(self, mut endings: Vec<u32>) {
        endings.sort_unstable();
        let key = self.key();
        let bytes = size_of_val(endings.as_slice()) + size_of::<CachedFileMetadataEntry>();
        self.cache.put(&key, cached::entry(self.object, Endings(endings.into()), bytes));
    }
}
