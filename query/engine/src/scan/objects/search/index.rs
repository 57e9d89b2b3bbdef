//! Reads an object's search index. Whatever is missing or damaged is left out, so that the object itself is read.
use super::selection::Selection;
use crate::scan::objects::Object;
use crate::scan::objects::reader::{OpenObject, spawn_if_pending};
use crate::scan::store::QueryStore;
use bytes::Bytes;
use datafusion::execution::cache::cache_manager::{CachedFileMetadataEntry, FileMetadata};
use datafusion::physical_plan::metrics::Count;
use metlog_catalog::Side;
use metlog_catalog::search::embedded::Place;
use metlog_catalog::search::tally::Tally;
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

/// The index of one object: the sections inside it, or the object that an earlier release wrote beside it.
pub(super) struct Index {
    pub(super) store: Arc<QueryStore>,
    pub(super) object: Object,
    pub(super) open: Arc<OpenObject>,
    pub(super) bytes_scanned: Count,
}

/// A directory in the cache of footers.
struct CachedDirectory {
    directory: Arc<Directory>,
    stored_bytes: usize,
}

impl FileMetadata for CachedDirectory {
    fn as_any(&self) -> &dyn Any {
        self
    }

    fn memory_size(&self) -> usize {
        2 * self.stored_bytes
    }

    fn extra_info(&self) -> datafusion::common::HashMap<String, String> {
        Default::default()
    }
}

impl Index {
    async fn read(&self, is_embedded: bool, ranges: Vec<Range<u64>>) -> Option<Vec<Bytes>> {
        let parts = if is_embedded {
            let open = Arc::clone(&self.open);
            spawn_if_pending(async move { open.read_index(&ranges).await }).await
        } else {
            let store = Arc::clone(&self.store);
            let meta = self.object.side(Side::Search)?.clone();
            // Each part has its own checksum.
            spawn_if_pending(async move { store.read_ranges(&meta, &ranges, &Checksums::default()).await }).await
        };
        parts.ok().inspect(|parts| self.bytes_scanned.add(parts.iter().map(Bytes::len).sum()))
    }

    async fn read_one(&self, is_embedded: bool, range: Range<u64>) -> Option<Bytes> {
        self.read(is_embedded, vec![range]).await?.pop()
    }

    /// `load` gives a directory and its stored size.
    async fn cached(
        &self,
        meta: &ObjectMeta,
        load: impl Future<Output = Option<(Directory, usize)>>,
    ) -> Option<Arc<Directory>> {
        if let Some(entry) = self.store.cached_footer(meta) {
            return Some(Arc::clone(&entry.file_metadata.as_any().downcast_ref::<CachedDirectory>()?.directory));
        }
        let (directory, size) = load.await?;
        let directory = Arc::new(directory);
        let cached = Arc::new(CachedDirectory { directory: Arc::clone(&directory), stored_bytes: size });
        self.store.shared.footers.put(&meta.location, CachedFileMetadataEntry::new(meta.clone(), cached));
        Some(directory)
    }

    /// The directory of the index beside the object.
    pub(super) async fn beside(&self) -> Option<Arc<Directory>> {
        let meta = self.object.side(Side::Search)?;
        let load = async {
            let tail_start = meta.size.saturating_sub(TAIL_BYTES);
            let tail = self.read_one(false, tail_start..meta.size).await?;
            let range = Directory::locate(&tail, meta.size)?;
            let bytes = match range.start.checked_sub(tail_start) {
                Some(start) => tail.slice_ref(tail.get(start as usize..(range.end - tail_start) as usize)?),
                None => self.read_one(false, range.clone()).await?,
            };
            Some((Directory::decode(&bytes, range.start)?, bytes.len()))
        };
        self.cached(meta, load).await
    }

    /// The directory of the row group with these rows.
    pub(super) async fn embedded(&self, place: &Place, rows: Range<usize>) -> Option<Arc<Directory>> {
        let object = &self.object.meta;
        // No object has this path, so it serves as a key in the cache.
        let location = format!("{}/{}", object.location, place.section.start).into();
        let load = async {
            let bytes = self.read_one(true, place.directory.clone()).await?;
            Some((place.decode(&bytes, rows)?, bytes.len()))
        };
        self.cached(&ObjectMeta { location, ..object.clone() }, load).await
    }

    /// The rows of a section that may satisfy the clauses; `None` for all.
    pub(super) async fn candidates(&self, section: &Section, clauses: &[KeySets]) -> Option<Selection> {
        if clauses.is_empty() {
            return None;
        }
        let keys: BTreeSet<u64> = clauses.iter().flatten().flatten().copied().collect();
        let ranges: Vec<_> = keys.iter().map(|key| section.bucket(*key)).collect::<Option<_>>()?;
        let buckets = if ranges.is_empty() { Vec::new() } else { self.read(section.is_embedded(), ranges).await? };
        let found = keys.iter().zip(buckets).map(|(key, bucket)| Some((*key, section.blocks_with(*key, &bucket)?)));
        let found: HashMap<u64, Vec<usize>> = found.collect::<Option<_>>()?;
        let may_match = |block: usize| {
            let is_there = |keys: &Vec<u64>| keys.iter().all(|key| found[key].binary_search(&block).is_ok());
            clauses.iter().all(|sets| sets.iter().any(is_there))
        };
        Some(Selection::of_blocks(section, &Vec::from_iter((0..section.blocks()).map(may_match))))
    }

    /// The column at `bytes`, and at `streams` if it is by stream.
    pub(super) async fn column(
        &self,
        section: &Section,
        bytes: Range<u64>,
        streams: Option<Range<u64>>,
    ) -> Option<Column> {
        let parts =
            self.read(section.is_embedded(), [bytes.clone()].into_iter().chain(streams.clone()).collect()).await?;
        match streams {
            Some(streams) => {
                section.decode_by_stream(&parts[0], bytes.start, section.decode_column(&parts[1], streams.start)?)
            }
            None => section.decode_column(&parts[0], bytes.start),
        }
    }

    pub(super) async fn tally(&self, section: &Section) -> Option<Tally> {
        section.decode_tally(&self.read_one(section.is_embedded(), section.tally()?).await?)
    }

    pub(super) async fn numbers(&self, section: &Section, bytes: Range<u64>) -> Option<Column> {
        section.decode_numbers(&self.read_one(section.is_embedded(), bytes.clone()).await?, bytes.start)
    }
}
