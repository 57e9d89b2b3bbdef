//! Reads an object's search index. Whatever is missing or damaged is left out, so that the object itself is read.
use super::selection::Selection;
use crate::scan::objects::reader::spawned;
use crate::scan::store::QueryStore;
use bytes::Bytes;
use datafusion::execution::cache::cache_manager::{CachedFileMetadataEntry, FileMetadata};
use datafusion::physical_plan::metrics::Count;
use metlog_catalog::search::{Column, Directory, Section};
use metlog_store::checksum::Checksums;
use object_store::ObjectMeta;
use std::any::Any;
use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

/// The end of an index that is fetched for its directory.
const TAIL_BYTES: u64 = 16 << 10;

/// Keys of the index. A block that has a matching row has all the keys of one of these sets.
pub(super) type KeySets = Vec<Vec<u64>>;

pub(super) struct Index {
    pub(super) store: Arc<QueryStore>,
    pub(super) meta: ObjectMeta,
    pub(super) bytes_scanned: Count,
}

/// A directory in the cache of footers, with its stored size.
struct Cached(Arc<Directory>, usize);

impl FileMetadata for Cached {
    fn as_any(&self) -> &dyn Any {
        self
    }

    fn memory_size(&self) -> usize {
        2 * self.1
    }

    fn extra_info(&self) -> datafusion::common::HashMap<String, String> {
        Default::default()
    }
}

impl Index {
    async fn read(&self, ranges: Vec<Range<u64>>) -> Option<Vec<Bytes>> {
        let store = Arc::clone(&self.store);
        let meta = self.meta.clone();
        // Each part has its own checksum.
        let parts =
            spawned(async move { store.read_ranges(&meta, &ranges, &Checksums::default()).await }).await.ok()?;
        self.bytes_scanned.add(parts.iter().map(Bytes::len).sum());
        Some(parts)
    }

    async fn read_one(&self, range: Range<u64>) -> Option<Bytes> {
        self.read(vec![range]).await?.pop()
    }

    pub(super) async fn directory(&self) -> Option<Arc<Directory>> {
        let cache = &self.store.shared.footers;
        let size = self.meta.size;
        if let Some(entry) = self.store.cached_footer(&self.meta) {
            return Some(Arc::clone(&entry.file_metadata.as_any().downcast_ref::<Cached>()?.0));
        }
        let tail_start = size.saturating_sub(TAIL_BYTES);
        let tail = self.read_one(tail_start..size).await?;
        let range = Directory::locate(&tail, size)?;
        let bytes = match range.start.checked_sub(tail_start) {
            Some(start) => tail.slice_ref(tail.get(start as usize..(range.end - tail_start) as usize)?),
            None => self.read_one(range.clone()).await?,
        };
        let directory = Arc::new(Directory::decode(&bytes, range.start)?);
        let cached = Arc::new(Cached(Arc::clone(&directory), bytes.len()));
        cache.put(&self.meta.location, CachedFileMetadataEntry::new(self.meta.clone(), cached));
        Some(directory)
    }

    /// The rows of a section that may satisfy the clauses; `None` for all.
    pub(super) async fn candidates(&self, section: &Section, clauses: &[KeySets]) -> Option<Selection> {
        if clauses.is_empty() {
            return None;
        }
        let keys: BTreeSet<u64> = clauses.iter().flatten().flatten().copied().collect();
        let ranges: Vec<_> = keys.iter().map(|key| section.bucket(*key)).collect::<Option<_>>()?;
        let buckets = if ranges.is_empty() { Vec::new() } else { self.read(ranges).await? };
        let found = keys.iter().zip(buckets).map(|(key, bucket)| Some((*key, section.blocks_with(*key, &bucket)?)));
        let found: HashMap<u64, Vec<usize>> = found.collect::<Option<_>>()?;
        let may_match = |block: usize| {
            let is_there = |keys: &Vec<u64>| keys.iter().all(|key| found[key].binary_search(&block).is_ok());
            clauses.iter().all(|sets| sets.iter().any(is_there))
        };
        Some(Selection::of_blocks(&section.rows, &Vec::from_iter((0..section.blocks()).map(may_match))))
    }

    pub(super) async fn column(&self, section: &Section, bytes: Range<u64>) -> Option<Column> {
        section.decode_column(&self.read_one(bytes.clone()).await?, bytes.start)
    }

    pub(super) async fn numbers(&self, section: &Section, bytes: Range<u64>) -> Option<Column> {
        section.decode_numbers(&self.read_one(bytes.clone()).await?, bytes.start)
    }
}
