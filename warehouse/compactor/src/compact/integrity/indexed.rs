//! Notices when objects of the trace index are missing.
//!
//! Each object of the index is named after the segments whose spans it indexes. This module keeps a *record* in the
//! catalog (`catalog::IndexedSegments`) of the segments that the index is *expected* to have. A segment is retired from
//! the record before its index object is deleted on purpose. A survey compares the record with a listing of the index.
//!
//! For example, the catalog expects the segments 1 to 9 of the listener `web`, but the names of the index's objects
//! cover only 1 to 6. The segments 7 to 9 are then a *gap*, and lookups search all spans until a repair has indexed the
//! missing traces.
use super::unpartitioned::{UnpartitionedKeeper, load_unpartitioned};
use crate::catalog::{self, Cover, HourState, IndexedSegments, Manifest, Shard, Versions, covered_segments};
use crate::compact::context::Context;
use crate::compact::lease::Lease;
use crate::compact::outlines::Outlines;
use crate::compact::report::Report;
use crate::compact::traces::{ADDED_ENTRIES_MAX, IndexObject, list_index, store_traces, traces_in};
use crate::error::{Error, Result};
use crate::layout::Day;
use crate::storage::Storage;
use metlog_model::object_path::Partition;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_model::trace_index::UNKNOWN_HOUR;
use metlog_store::checksum::{decode_json, encode_json};
use object_store::path::Path;
use std::cell::Cell;
use std::collections::BTreeSet;

/// The prefix of the listener names under which the compactor stores its own objects. Such objects are not segments of
/// a real listener.
pub(in crate::compact) const OWN_PREFIX: &str = "metlog.";
/// The key of a backup of the catalog's record of the index. The compactor merges the listeners' index objects into
/// shards, whose names do not tell which segments they cover. So without the backup, all merged segments would have to
/// be indexed again after the loss of the catalog.
const HISTORY_KEY: &str = "history/trace_index.json";

/// Returns the segments that may have spans in a partition. Objects without rows are left out. For example, a new
/// warehouse has an empty object, from which other engines read the columns, and the index has nothing for it.
fn segments_of(state: &HourState) -> Cover {
    state.covered().union(&state.unmerged).without(&state.rowless())
}

/// What the last [survey](IndexKeeper::survey) of the trace index found.
#[derive(Default)]
pub(in crate::compact) struct IndexHealth {
    /// True if the index lacks an object that the catalog expects.
    has_gaps: bool,
    /// True if the index has never been compared with the stored spans.
    is_comparison_due: bool,
    listing: Vec<IndexObject>,
}

impl IndexHealth {
    /// Takes the objects that the survey listed. A second call returns nothing.
    pub(in crate::compact) fn take_listing(&mut self) -> Vec<IndexObject> {
        std::mem::take(&mut self.listing)
    }

    /// Returns the warning for the warehouse's status, if the index has gaps.
    pub(in crate::compact) fn warning(&self) -> Option<String> {
        let text = "an object of the trace index is missing, so lookups search all spans; run `metlog verify --repair`";
        self.has_gaps.then(|| text.to_owned())
    }
}

/// Returns the partitions of the table `spans` whose segments, according to the catalog, satisfy `is_wanted`.
pub(in crate::compact) async fn span_partitions(
    storage: &Storage,
    is_wanted: impl Fn(&Cover) -> bool,
) -> Result<Vec<Partition>> {
    let versions = Versions::list(storage, Table::Spans).await?;
    let mut partitions = Vec::new();
    for day in versions.days().chain([Day::UNPARTITIONED]) {
        let manifest = catalog::load(storage, versions.newest(day)).await?;
        if day == Day::UNPARTITIONED {
            partitions.extend(is_wanted(&segments_of(manifest.unpartitioned())).then_some(Partition::Unknown));
        } else {
            let hours = day.hours().filter(|hour| is_wanted(&segments_of(manifest.hour(*hour))));
            partitions.extend(hours.map(Partition::Hour));
        }
    }
    Ok(partitions)
}

/// Maintains the catalog's record of the trace index, and adds the entries that the index lacks.
pub(in crate::compact) struct IndexKeeper<'a> {
    pub(in crate::compact) context: &'a Context,
    /// The objects that were deleted to make room on a full volume, before a commit could record that. These objects
    /// must not be reported as lost.
    pub(in crate::compact) freed: &'a BTreeSet<Path>,
    pub(in crate::compact) outlines: &'a mut Outlines,
    pub(in crate::compact) index_health: &'a mut IndexHealth,
}

impl IndexKeeper<'_> {
    pub(super) fn unpartitioned(&mut self) -> UnpartitionedKeeper<'_> {
        UnpartitionedKeeper { context: self.context, freed: self.freed, outlines: self.outlines }
    }

    /// Adds entries, each a trace ID and an hour, to the index. The catalog then expects the new object, so that
    /// lookups notice if it is lost.
    pub(in crate::compact) async fn index_traces(&mut self, entries: Vec<(String, i64)>) -> Result<()> {
        let added = store_traces(self.context, entries).await?;
        if !added.is_empty() {
            self.survey(&added, true).await?;
        }
        Ok(())
    }

    async fn list_indexed_segments(&mut self) -> Result<Cover> {
        self.index_health.listing = list_index(self.context).await?;
        Ok(covered_segments(self.index_health.listing.iter().map(|object| &object.path)))
    }

    /// Reads the backup of the record from `history/`. Returns `None` if the index has no shards, and so needs no
    /// backup, or if the backup expects a segment that the listed index lacks. `seen` has the segments of the listed
    /// index.
    async fn read_history(&self, seen: &Cover) -> Result<Option<IndexedSegments>> {
        if seen.listeners().all(|(name, _)| Shard::from_name(name).is_none()) {
            return Ok(None);
        }
        let bytes = self.context.get_unless_refused(&self.context.storage.path(HISTORY_KEY)).await?;
        let record: Option<IndexedSegments> = bytes.and_then(|bytes| decode_json(&bytes).ok());
        Ok(record.filter(|record| record.gaps(seen).is_empty()))
    }

    /// Lists the index, and records in the catalog that the index must cover both the listed segments and the `noted`
    /// segments, which listeners have reported. Returns the gaps of the index.
    ///
    /// If there is no index and nothing is noted, the catalog is read only if `thorough` is set. Without an index,
    /// lookups search all spans anyway.
    pub(in crate::compact) async fn survey(&mut self, noted: &Cover, thorough: bool) -> Result<Cover> {
        self.index_health.is_comparison_due = false;
        let mut seen = self.list_indexed_segments().await?;
        if seen.is_empty() && noted.is_empty() && !thorough {
            self.index_health.has_gaps = false;
            return Ok(Cover::default());
        }
        let mut indexed = load_unpartitioned(&self.context.storage, Table::Spans).await?.indexed;
        indexed.expect(noted);
        // A gap may be false. The listing was made before the record was read, so it may lack a new object that the
        // record expects. It may also have missed an object while a listener was merging its own index objects. So list
        // the index again.
        if !indexed.gaps(&seen).is_empty() {
            seen = seen.union(&self.list_indexed_segments().await?);
        }
        // A record that is new or has gaps may come from a catalog that was lost or restored, so consult the backup.
        let may_be_restored = !indexed.is_compared || !indexed.gaps(&seen).is_empty();
        let history = if may_be_restored { self.read_history(&seen).await? } else { None };
        if let Some(history) = &history {
            indexed.adopt(history);
        }
        let gaps = indexed.gaps(&seen);
        let record = |manifest: &mut Manifest| {
            manifest.indexed.expect(&seen.union(noted));
            if let Some(history) = &history {
                manifest.indexed.adopt(history);
            }
            manifest.indexed.note_lost(&gaps);
            Ok(())
        };
        self.unpartitioned().change(Table::Spans, &Cover::default(), record).await?;
        self.index_health.has_gaps = !gaps.is_empty();
        self.index_health.is_comparison_due = !indexed.is_compared && !seen.is_empty();
        Ok(gaps)
    }

    /// Compares a new record with the stored spans, and indexes the traces that the index lacks.
    ///
    /// A new record starts from a listing of the index, and so cannot reveal the objects that were lost before. The
    /// comparison takes the stored segments from the manifests of the table `spans`, so it runs only once the compactor
    /// has brought these manifests up to date. A survey must have run before.
    pub(in crate::compact) async fn complete(&mut self, lease: &mut Lease, report: &mut Report) {
        if !self.index_health.is_comparison_due || !self.outlines.finished_tables.contains(&Table::Spans) {
            return;
        }
        match Box::pin(self.index_unknown_segments(lease, report)).await {
            // After a conflict or a concurrent move, the next pass tries again.
            Ok(()) | Err(Error::Conflict | Error::Moved(_)) => (),
            Err(error) => report.errors.push((Table::Spans, Hour::of(self.context.now()).into(), error)),
        }
    }

    /// Indexes all traces in the partitions that have segments unknown to the index.
    ///
    /// An unknown segment need not be a loss: the segment may be new, or its spans may have been erased. So no gap is
    /// recorded, which would slow down lookups until a repair. Adding the traces at worst repeats some entries.
    async fn index_unknown_segments(&mut self, lease: &mut Lease, report: &mut Report) -> Result<()> {
        let indexed = load_unpartitioned(&self.context.storage, Table::Spans).await?.indexed;
        let has_unknown =
            |segments: &Cover| indexed.unknown(segments).listeners().any(|(name, _)| !name.starts_with(OWN_PREFIX));
        let mut entries = Vec::new();
        for partition in span_partitions(&self.context.storage, has_unknown).await? {
            let hour = partition.hour().map_or(UNKNOWN_HOUR, |hour| hour.0);
            let view = self.context.verified_view(Table::Spans).await?;
            for object in view.objects(&[partition]).await? {
                lease.renew(&self.context.storage, self.context.clock.unchecked()).await?;
                let bytes = self.context.storage.get(&object.meta.location).await;
                let traces = bytes.and_then(|bytes| traces_in(self.context, bytes.ok_or(Error::Conflict)?));
                let traces = self.context.skip_unreadable(&object.meta, traces, report)?;
                entries.extend(traces.into_iter().flatten().map(|trace| (trace, hour)));
                if entries.len() >= ADDED_ENTRIES_MAX {
                    Box::pin(self.index_traces(std::mem::take(&mut entries))).await?;
                }
            }
        }
        Box::pin(self.index_traces(entries)).await?;
        let record = |manifest: &mut Manifest| {
            manifest.indexed.is_compared = true;
            Ok(())
        };
        self.unpartitioned().change(Table::Spans, &Cover::default(), record).await
    }

    /// Records that the index no longer needs to cover these segments.
    pub(in crate::compact) async fn retire(&mut self, segments: &Cover) -> Result<()> {
        let retire = |manifest: &mut Manifest| {
            manifest.indexed.retire(segments);
            Ok(())
        };
        self.commit(retire).await
    }

    /// Records that the entries of `inputs` are now in `outputs`.
    pub(in crate::compact) async fn replace(&mut self, inputs: &Cover, outputs: &Cover) -> Result<()> {
        self.commit(|manifest| manifest.indexed.replace(inputs, outputs)).await
    }

    /// Commits a change that allows deleting objects of the index. If the index has shards, the new record is also
    /// copied to `history/`.
    async fn commit(&mut self, change: impl Fn(&mut Manifest) -> Result<()>) -> Result<()> {
        let record = Cell::new(None);
        let change = |manifest: &mut Manifest| {
            change(manifest)?;
            record.set(manifest.indexed.has_shards().then(|| encode_json(&manifest.indexed)));
            Ok(())
        };
        self.unpartitioned().change(Table::Spans, &Cover::default(), change).await?;
        match record.take() {
            Some(record) => self.context.storage.put(HISTORY_KEY, record).await,
            None => Ok(()),
        }
    }
}
