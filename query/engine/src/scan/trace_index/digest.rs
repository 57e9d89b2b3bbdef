//! Four bytes of each id of a small index object, cached with the footers, so that later lookups skip the object.
//!
//! Up to fifteen objects of each listener wait to be merged, and a lookup of twenty traces touches most of their pages.
use datafusion::common::HashMap;
use datafusion::execution::cache::cache_manager::{CachedFileMetadataEntry, FileMetadata, FileMetadataCache};
use metlog_model::trace_summary::outline::id_number;
use object_store::ObjectMeta;
use object_store::path::Path;
use std::any::Any;
use std::sync::Arc;

/// The last eight digits of an id.
pub(super) fn ending(id: &str) -> u32 {
    id_number(id.get(id.len().saturating_sub(8)..).unwrap_or_default()) as u32
}

/// The [`ending`]s of all ids in an object, sorted.
struct Endings(Box<[u32]>);

impl FileMetadata for Endings {
    fn as_any(&self) -> &dyn Any {
        self
    }

    fn memory_size(&self) -> usize {
        size_of_val(&*self.0) + size_of::<CachedFileMetadataEntry>()
    }

    fn extra_info(&self) -> HashMap<String, String> {
        HashMap::default()
    }
}

/// The place in the cache for the digest of one object.
pub(super) struct Digest {
    pub(super) cache: Arc<FileMetadataCache>,
    pub(super) object: ObjectMeta,
}

impl Digest {
    fn key(&self) -> Path {
        self.object.location.clone().join("digest")
    }

    /// Those of the ids that the object may have; `None` if there is no digest of it.
    pub(super) fn candidates(&self, ids: &[String]) -> Option<Arc<[String]>> {
        let entry = self.cache.get(&self.key()).filter(|entry| entry.meta == self.object)?;
        let Endings(endings) = entry.file_metadata.as_any().downcast_ref::<Endings>()?;
        Some(ids.iter().filter(|id| endings.binary_search(&ending(id)).is_ok()).cloned().collect())
    }

    /// Keeps the [`ending`] of every id of the object.
    pub(super) fn keep(self, mut endings: Vec<u32>) {
        endings.sort_unstable();
        let key = self.key();
        self.cache.put(&key, CachedFileMetadataEntry::new(self.object, Arc::new(Endings(endings.into()))));
    }
}
