//! Reads a Parquet object's search index, which tells a search which rows can have a value.
//!
//! An index has a section for each row group, with a directory that says where the parts of that
//! section are. A section records which of its blocks have which keys.
//!
//! A missing or damaged part of the index gives `None` instead of an error, and the caller then reads the object
//! itself.
use super::selection::Selection;
use crate::scan::cached;
use crate::scan::objects::Object;
use crate::scan::objects::reader::{OpenObject, spawn_if_pending};
use bytes::Bytes;
use datafusion::physical_plan::metrics::Count;
use metlog_catalog::search::embedded::Place;
use metlog_catalog::search::tally::Tally;
use metlog_catalog::search::{Column, Directory, Section};
use object_store::ObjectMeta;
use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

/// Alternative sets of index keys. A block with a matching row has all the keys of at least one set.
pub(super) type KeySets = Vec<Vec<u64>>;

/// The index of one object.
pub(super) struct Index {
    pub(super) object: Object,
    pub(super) open: Arc<OpenObject>,
    pub(super) bytes_scanned: Count,
}

impl Index {
    async fn read(&self, ranges: Vec<Range<u64>>) -> Option<Vec<Bytes>> {
        let open = Arc::clone(&self.open);
        let parts = spawn_if_pending(async move { open.read_index(&ranges).await }).await;
        parts.ok().inspect(|parts| self.bytes_scanned.add(parts.iter().map(Bytes::len).sum()))
    }

    async fn read_one(&self, range: Range<u64>) -> Option<Bytes> {
        self.read(vec![range]).await?.pop()
    }

    /// Returns the directory that is cached for `meta`, or else awaits `load` and caches the result. `load` yields a
    /// directory and its stored size.
    async fn cached(
        &self,
        meta: &ObjectMeta,
        load: impl Future<Output = Option<(Directory, usize)>>,
    ) -> Option<Arc<Directory>> {
        if let Some(entry) = self.open.store().cached_footer(meta) {
            return entry.file_metadata.as_any().downcast_ref::<Arc<Directory>>().cloned();
        }
        let (directory, size) = load.await?;
        let directory = Arc::new(directory);
        let entry = cached::entry(meta.clone(), Arc::clone(&directory), 2 * size);
        self.open.store().shared.footers.put(&meta.location, entry);
        Some(directory)
    }

    /// Returns the directory of the embedded index at `place`, which covers the row group with `rows`.
    pub(super) async fn embedded(&self, place: &Place, rows: Range<usize>) -> Option<Arc<Directory>> {
        let object = &self.object.meta;
        // No object has this path, so the cache key cannot collide with the key of a footer.
        let location = format!("{}/{}", object.location, place.section.start).into();
        let load = async {
            let bytes = self.read_one(place.directory.clone()).await?;
            Some((place.decode(&bytes, rows)?, bytes.len()))
        };
        self.cached(&ObjectMeta { location, ..object.clone() }, load).await
    }

    /// Returns the rows of a section that may satisfy all `clauses`, each of which is a condition in the form of keys.
    /// Returns `None` if the index rules out nothing.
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
        Some(Selection::of_blocks(section, &Vec::from_iter((0..section.blocks()).map(may_match))))
    }

    /// Reads the index column at `bytes`.
    ///
    /// Some index columns store one value per stream instead of per row. For these, `streams` locates a second column,
    /// which gives each row's stream.
    pub(super) async fn column(
        &self,
        section: &Section,
        bytes: Range<u64>,
        streams: Option<Range<u64>>,
    ) -> Option<Column> {
        let parts = self.read([bytes.clone()].into_iter().chain(streams.clone()).collect()).await?;
        match streams {
            Some(streams) => {
                section.decode_by_stream(&parts[0], bytes.start, section.decode_column(&parts[1], streams.start)?)
            }
            None => section.decode_column(&parts[0], bytes.start),
        }
    }

    /// Reads the section's tally.
    pub(super) async fn tally(&self, section: &Section) -> Option<Tally> {
        section.decode_tally(&self.read_one(section.tally()?).await?)
    }

    /// Reads the index column at `bytes` that holds a map entry's values as numbers.
    pub(super) async fn numbers(&self, section: &Section, bytes: Range<u64>) -> Option<Column> {
        section.decode_numbers(&self.read_one(bytes.clone()).await?, bytes.start)
    }
}
