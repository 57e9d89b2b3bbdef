//! Lets any value be kept in DataFusion's cache of Parquet footers, so that all such values share one memory limit.
use datafusion::common::HashMap;
use datafusion::execution::cache::cache_manager::{CachedFileMetadataEntry, FileMetadata};
use object_store::ObjectMeta;
use std::any::Any;
use std::sync::Arc;

struct Cached<T> {
    value: T,
    bytes: usize,
}

impl<T: Send + Sync + 'static> FileMetadata for Cached<T> {
    fn as_any(&self) -> &dyn Any {
        &self.value
    }

    fn memory_size(&self) -> usize {
        self.bytes
    }

    fn extra_info(&self) -> HashMap<String, String> {
        HashMap::default()
    }
}

/// Makes an entry that counts as `bytes` of memory. The entry's `file_metadata.as_any()` returns `value`.
pub(crate) fn entry<T: Send + Sync + 'static>(object: ObjectMeta, value: T, bytes: usize) -> CachedFileMetadataEntry {
    CachedFileMetadataEntry::new(object, Arc::new(Cached { value, bytes }))
}
