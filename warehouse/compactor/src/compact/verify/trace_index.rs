//! Checks that the trace index finds every stored trace. A repair adds the traces that are missing.
//!
//! A verification goes hour by hour, but the index is sorted by trace ID. So the index is read again for each range of
//! hours whose entries fit in memory.
use super::content::Format;
use super::remedy::Fix;
use super::{ATTEMPTS_MAX, Inspector, Problem, Verifier};
use crate::catalog::{Cover, Defect};
use crate::codec::read_index;
use crate::compact::context::download;
use crate::compact::integrity::indexed::{OWN_PREFIX, span_partitions};
use crate::compact::traces::{ADDED_ENTRIES_MAX, IndexObject, list_index, traces_in};
use crate::error::{Error, Result};
use crate::layout;
use crate::storage::Listed;
use futures::TryStreamExt;
use metlog_model::time::{Hour, SECOND};
use metlog_model::trace_index::{FOLDER, IndexPath, UNKNOWN_HOUR, current};
use object_store::ObjectMeta;
use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::time::Duration;

/// The most entries that are kept in memory at a time, each as a hash of eight bytes. A single hour with more entries
/// is still loaded whole.
const LOADED_ENTRIES_MAX: u64 = 8 << 20;
/// A listener stores the spans first and their index entries afterwards. So if unindexed spans are younger than this
/// many µs, the check waits for `PATIENCE` and looks again.
const FRESH_MICROS: i64 = 60 * SECOND;
/// How long the check waits for the index entries of fresh spans.
const PATIENCE: Duration = Duration::from_secs(2);

/// What a verification has read of the trace index: the number of entries for every hour, and the entries of a range of
/// hours.
#[derive(Default)]
pub(super) struct TraceIndex {
    /// The objects of the index that lookups use.
    objects: BTreeMap<IndexPath, CountedObject>,
    loaded: Range<i64>,
    /// The sorted hashes of the entries of the `loaded` hours.
    hashes: Vec<u64>,
}

struct CountedObject {
    meta: ObjectMeta,
    /// The number of the object's entries for each hour. The map is empty for a damaged object.
    counts: BTreeMap<i64, u64>,
}

fn hash(trace: &str, hour: i64) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((trace, hour))
}

impl Inspector<'_> {
    /// Checks the objects of the index, and returns a problem for each damaged one.
    pub(super) async fn look_at_index(&mut self) -> Result<Vec<Problem>> {
        if !layout::has_traces(self.table) {
            return Ok(Vec::new());
        }
        for _ in 0..ATTEMPTS_MAX {
            let objects = self.context.index_objects(self.table).await?;
            match self.read(objects.clone(), Format::Parquet).await {
                Err(Error::Conflict) => continue,
                other => other?,
            }
            self.list_index().await?;
            let problem = |meta: &ObjectMeta| {
                let content = self.content(meta)?;
                let key = self.context.storage.key(&meta.location);
                let problem = Problem::new(key, Defect::Damaged, content.damage.as_ref()?, None, Fix::Delete);
                Some(problem.with_rows(content.rows))
            };
            return Ok(objects.iter().filter_map(problem).collect());
        }
        Err(Error::Conflict)
    }

    /// Lists the index, and counts the entries of the objects that are new since the last call.
    async fn list_index(&mut self) -> Result<()> {
        let mut listed = list_index(self.context).await?;
        listed.retain(|object| object.meta.size > 0);
        let (used, _) = current(listed, |object: &IndexObject| &object.path);
        let used: BTreeMap<_, _> = used.into_iter().map(|object| (object.path, object.meta)).collect();
        let index = &mut self.state.index;
        index.objects.retain(|path, known| used.get(path) == Some(&known.meta));
        for (path, meta) in used {
            if index.objects.contains_key(&path) {
                continue;
            }
            // If the object has been merged meanwhile, the next listing has its entries in another object.
            let Some(bytes) = self.context.get_unless_refused(&meta.location).await? else { continue };
            let mut counts = BTreeMap::new();
            if read_index(&path, bytes, |entry| *counts.entry(entry.hour).or_default() += 1).is_err() {
                counts.clear();
            }
            if counts.keys().any(|hour| index.loaded.contains(hour)) {
                index.loaded = Range::default();
            }
            index.objects.insert(path, CountedObject { meta, counts });
        }
        Ok(())
    }

    /// Loads the entries of the hour `first`, and of as many later hours as fit in memory.
    async fn load_index(&mut self, first: i64) -> Result<()> {
        let index = &mut self.state.index;
        let mut counts = BTreeMap::<i64, u64>::new();
        for (hour, count) in index.objects.values().flat_map(|object| object.counts.range(first..)) {
            *counts.entry(*hour).or_default() += count;
        }
        let mut total = 0;
        let too_much = counts.into_iter().find(|(hour, count)| {
            total += count;
            total > LOADED_ENTRIES_MAX && *hour > first
        });
        let hours = first..too_much.map_or(i64::MAX, |(hour, _)| hour);
        let needed = index.objects.iter().filter(|(_, object)| object.counts.range(hours.clone()).next().is_some());
        let (paths, needed): (Vec<_>, Vec<_>) = needed.map(|(path, it)| (path.clone(), it.meta.clone())).unzip();
        index.loaded = Range::default();
        index.hashes.clear();
        let mut downloads = std::pin::pin!(download(&self.context.storage, needed));
        for path in paths {
            let (_, bytes) = downloads.try_next().await?.ok_or(Error::Conflict)?;
            read_index(&path, bytes, |it| {
                index.hashes.extend(hours.contains(&it.hour).then(|| hash(it.trace, it.hour)))
            })?;
        }
        index.hashes.sort_unstable();
        index.loaded = hours;
        Ok(())
    }

    /// Returns the `traces` that have no index entry for `hour`.
    pub(super) async fn unindexed(&mut self, hour: i64, mut traces: Vec<String>) -> Result<Vec<String>> {
        // An index object that the store refuses to deliver may have any entry, so no trace is known to be missing.
        if self.context.refusals.has_any_below(FOLDER) {
            return Ok(Vec::new());
        }
        if !self.state.index.loaded.contains(&hour)
            && let Err(error) = self.load_index(hour).await
        {
            // Objects of the index may have been merged meanwhile. Refresh the listing for the caller's next attempt.
            self.list_index().await?;
            return Err(error);
        }
        traces.retain(|trace| self.state.index.hashes.binary_search(&hash(trace, hour)).is_err());
        Ok(traces)
    }

    /// Returns a problem for each object of a partition that has traces which no lookup would find.
    pub(super) async fn look_at_traces(&mut self, listing: &[Listed]) -> Result<Vec<Problem>> {
        let lacking = listing.iter().filter_map(|object| Some((object, self.content(&object.meta)?.unindexed.clone())));
        let lacking: Vec<_> = lacking.filter(|(_, traces)| !traces.is_empty()).collect();
        if lacking.is_empty() {
            return Ok(Vec::new());
        }
        let fresh_since = self.context.now() - FRESH_MICROS;
        let is_fresh = |object: &Listed| object.meta.last_modified.timestamp_micros() > fresh_since;
        if lacking
            .iter()
            .any(|(object, _)| is_fresh(object) && layout::Kind::from(&object.path) == layout::Kind::Original)
        {
            tokio::time::sleep(PATIENCE).await;
        }
        self.list_index().await?;
        let mut problems = Vec::new();
        for (object, traces) in lacking {
            let hours = object.path.partition.hour().map(|hour| hour..Hour(hour.0 + 1));
            let hour = hours.as_ref().map_or(UNKNOWN_HOUR, |hours| hours.start.0);
            let traces = self.unindexed(hour, traces).await?;
            if !traces.is_empty() {
                let key = format!("the entries in {FOLDER} for {}", object.path.key());
                let reason = format!("{} of its traces cannot be found by ID", traces.len());
                let rows = self.content(&object.meta).and_then(|content| content.rows);
                let fix = Fix::Index { traces, hour };
                problems.push(Problem::new(&key, Defect::Missing, &reason, hours, fix).with_rows(rows));
            }
        }
        Ok(problems)
    }
}

impl Verifier<'_> {
    /// Indexes the traces that are spread over several objects, in the partitions that `gaps` may affect.
    ///
    /// A trace in several objects needs an entry for each object. If only one entry has survived, the trace passes the
    /// check in `look_at_traces`, but a lookup finds only some of its spans.
    pub(super) async fn add_split_traces(&mut self, gaps: &Cover) -> Result<()> {
        let storage = self.compactor.context.storage.clone();
        // A listener's index object is named after its segments, so its loss affects only the partitions that have
        // spans of these segments. The name of an index object that the compactor wrote says nothing about the spans,
        // so its loss may affect every partition.
        let affects_all = gaps.listeners().any(|(name, _)| name.starts_with(OWN_PREFIX));
        let is_affected = |segments: &Cover| segments.overlaps(gaps) || (affects_all && !segments.is_empty());
        for partition in span_partitions(&self.compactor.context.storage, is_affected).await? {
            let hour = partition.hour().map_or(UNKNOWN_HOUR, |hour| hour.0);
            let mut seen = HashSet::new();
            for object in storage.list_objects(&layout::directory(self.table.name(), partition)).await? {
                let bytes = storage.get(&object.meta.location).await?.ok_or(Error::Conflict)?;
                // An object that cannot be decoded is reported by the inspection of its hour.
                let traces = traces_in(&self.compactor.context, bytes).unwrap_or_default();
                let split: Vec<String> = traces.into_iter().filter(|trace| !seen.insert(hash(trace, hour))).collect();
                self.add_to_index(&split, hour).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn add_to_index(&mut self, traces: &[String], hour: i64) -> Result<()> {
        self.new_entries.extend(traces.iter().map(|trace| (trace.clone(), hour)));
        if self.new_entries.len() >= ADDED_ENTRIES_MAX { self.store_index().await } else { Ok(()) }
    }

    pub(super) async fn store_index(&mut self) -> Result<()> {
        self.compactor.index_keeper().index_traces(std::mem::take(&mut self.new_entries)).await
    }
}
