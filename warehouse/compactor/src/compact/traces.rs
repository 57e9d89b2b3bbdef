//! Maintains the trace index. The index is normally written by listeners. This module lists the index, removes erased
//! traces, and adds traces that no listener has indexed.
//!
//! An erasure removes traces in three steps, so that a later erasure can finish the work after an interruption:
//!
//! 1. Write the IDs of the affected traces to a note in `catalog/erased-traces`.
//! 2. Erase the spans.
//! 3. Drop the index entries of the noted traces that have no spans left, and delete the notes.
use super::context::Context;
use super::report::Report;
use crate::catalog::{Cover, Shard, covered_segments};
use crate::codec::{RowFilter, build_index, prune_index};
use crate::error::{Error, Result};
use crate::layout;
use arrow::array::{AsArray, BooleanArray, RecordBatch};
use arrow::error::ArrowError;
use bytes::Bytes;
use metlog_model::object_path::Partition;
use metlog_model::table::Table;
use metlog_model::time::{HOUR, Hour, SECOND};
use metlog_model::trace_index::{IndexPath, UNKNOWN_HOUR};
use metlog_store::checksum::{Damage, encode_json};
use object_store::ObjectMeta;
use rand::RngExt;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// The directory of the notes. A note is named `<hour>_<random>_<checksum>`, and has one trace ID on each line.
const NOTES: &str = "catalog/erased-traces";
/// An object that gets new content whenever an erasure has pruned the index. A merge of the index compares the content
/// before and after its work.
const PRUNING_KEY: &str = "catalog/pruned-traces.json";
/// An erasure whose newest note is older than this many µs is taken to have been interrupted.
const ERASURE_MICROS: i64 = HOUR;
/// The number of random bits in the name of an index object that the compactor adds. A listener names its objects after
/// the numbers of its segments. The compactor uses the time in seconds instead, followed by these bits.
const RANDOM_BITS: u32 = 24;
/// The listener name under which the compactor adds entries. An entry normally leads to one object of spans by the
/// listener's name and the segment. No such object has this name, so a lookup reads all objects of the entry's hour.
pub(super) const REBUILT: &str = "metlog.rebuilt";
/// Added entries are stored in a new object once this many have gathered.
pub(super) const ADDED_ENTRIES_MAX: usize = 1 << 20;
/// The total size of the notes that one rewrite of the index handles.
const NOTE_BYTES_MAX: u64 = 16 << 20;
/// The most times that pruning starts again because the index was being merged, or rows were being moved.
const CONFLICTS_MAX: usize = 4;

/// An object of the trace index, as listed.
pub(super) struct IndexObject {
    pub(super) path: IndexPath,
    pub(super) meta: ObjectMeta,
}

pub(super) async fn list_index(context: &Context) -> Result<Vec<IndexObject>> {
    let parse =
        |meta: ObjectMeta| Some(IndexObject { path: IndexPath::parse(context.storage.key(&meta.location))?, meta });
    Ok(context.index_objects(Table::Spans).await?.into_iter().filter_map(parse).collect())
}

/// True if spans are being erased. Merging the index meanwhile is safe, but would make the erasure start again, so
/// merges wait.
pub(super) async fn is_erasing(context: &Context) -> Result<bool> {
    let since = context.store_time() - ERASURE_MICROS;
    Ok(context.storage.list(NOTES).await?.iter().any(|note| note.last_modified.timestamp_micros() > since))
}

/// Returns a value that changes whenever an erasure prunes the index.
pub(super) async fn last_pruning(context: &Context) -> Result<Option<Bytes>> {
    context.storage.get(&context.storage.path(PRUNING_KEY)).await
}

/// True for an object that a compactor has added to the index in the last minute, and that must not be merged yet.
///
/// The catalog records the number of each object that the index should have, so that a loss is noticed. A merge retires
/// the numbers of its inputs, and all lower numbers that are not recorded, so that they are never recorded again. Added
/// objects are numbered by the time, and a slower compactor may be about to add one with a slightly lower number. If a
/// merge had retired that number already, the loss of that object would go unnoticed.
pub(super) fn is_newly_added(context: &Context, path: &IndexPath) -> bool {
    path.listener == REBUILT && (path.first >> RANDOM_BITS) + 60 > (context.now() / SECOND).unsigned_abs()
}

fn checksum(note: &[u8]) -> String {
    format!("{:08x}", crc32c::crc32c(note))
}

/// A filter that matches no row, but passes each batch and the batch's trace IDs to a function. The filter lets callers
/// read rows through `Codec::count`.
pub(super) struct Inspect<F>(pub(super) RefCell<F>);

impl<F: FnMut(&RecordBatch, Vec<&str>) -> std::result::Result<(), ArrowError>> RowFilter for Inspect<F> {
    fn matches(&self, rows: &RecordBatch) -> std::result::Result<BooleanArray, ArrowError> {
        let ids = rows.column_by_name("trace_id").and_then(|ids| ids.as_string_opt::<i32>());
        (self.0.borrow_mut())(rows, ids.into_iter().flatten().flatten().collect())?;
        Ok(vec![false; rows.num_rows()].into())
    }
}

/// Writes a note with the traces that have matching spans in `objects`, which are all in one partition.
pub(super) async fn note_traces(
    context: &Context,
    table: Table,
    partition: Partition,
    objects: Vec<ObjectMeta>,
    filter: &dyn RowFilter,
    report: &mut Report,
) -> Result<()> {
    let traces = matching_traces(context, table, objects, filter, report).await?;
    write_trace_note(context, partition, traces).await
}

/// Returns the IDs of the traces that have matching spans in `objects`, in the format of a note.
pub(super) async fn matching_traces(
    context: &Context,
    table: Table,
    objects: Vec<ObjectMeta>,
    filter: &dyn RowFilter,
    report: &mut Report,
) -> Result<String> {
    if !layout::has_traces(table) {
        return Ok(String::new());
    }
    let mut traces = BTreeSet::new();
    let collect = |rows: &RecordBatch, ids: Vec<&str>| {
        let matches = filter.matches(rows)?;
        traces
            .extend(ids.into_iter().zip(&matches).filter(|(_, it)| *it == Some(true)).map(|(id, _)| format!("{id}\n")));
        Ok(())
    };
    context.count_rows(table, objects, &Inspect(collect.into()), report).await?;
    Ok(traces.into_iter().collect())
}

pub(super) async fn write_trace_note(context: &Context, partition: Partition, traces: String) -> Result<()> {
    if traces.is_empty() {
        return Ok(());
    }
    let hour = partition.hour().map_or(UNKNOWN_HOUR, |hour| hour.0);
    let key = format!("{NOTES}/{hour}_{:08x}_{}", context.random::<u32>(), checksum(traces.as_bytes()));
    context.storage.put(&key, traces.into()).await
}

/// Returns the IDs of all traces in an object of spans.
pub(super) fn traces_in(context: &Context, spans: Bytes) -> Result<BTreeSet<String>> {
    let mut traces = BTreeSet::new();
    let collect = |_: &RecordBatch, ids: Vec<&str>| {
        traces.extend(ids.into_iter().map(str::to_owned));
        Ok(())
    };
    context.codec.count(Table::Spans, spans, &Inspect(collect.into()))?;
    Ok(traces)
}

/// Stores `entries`, each a trace ID and an hour, as a new object of the index. Returns the segments that the object's
/// name covers. Nothing is stored if there are no entries.
pub(super) async fn store_traces(context: &Context, mut entries: Vec<(String, i64)>) -> Result<Cover> {
    if entries.is_empty() {
        return Ok(Cover::default());
    }
    entries.sort_unstable();
    entries.dedup();
    // The number starts with the time, so that it is above all numbers that merges have retired (see `is_newly_added`).
    let random = context.generator.borrow_mut().random_range(0..1_u64 << RANDOM_BITS);
    let number = ((context.now() / SECOND).unsigned_abs() << RANDOM_BITS) | random;
    let path = IndexPath { listener: REBUILT.to_owned(), level: 0, first: number, last: number };
    context.storage.put(&path.key(), build_index(&entries)?).await?;
    Ok(covered_segments([&path]))
}

/// Drops the index entries of the noted traces that have no spans left in their hour, and then deletes the notes.
pub(super) async fn forget_traces(context: &Context, report: &mut Report) -> Result<()> {
    let mut conflicts = 0;
    loop {
        let mut notes = context.storage.list(NOTES).await?;
        let mut bytes = 0;
        notes.retain(|note| {
            bytes += note.size;
            bytes - note.size < NOTE_BYTES_MAX
        });
        if notes.is_empty() {
            return Ok(());
        }
        match prune_traces(context, &notes, report).await {
            // The store has refused an object, so keep the notes for a later erasure that can read everything.
            Ok(false) => return Ok(()),
            Ok(true) => context.storage.delete(notes.into_iter().map(|note| note.location).collect()).await?,
            Err(Error::Conflict | Error::Moved(_)) if conflicts < CONFLICTS_MAX => conflicts += 1,
            Err(error) => return Err(error),
        }
    }
}

/// Drops the index entries of the traces in `notes` that have no spans left. Returns false if entries may be left
/// because the store refuses an object.
async fn prune_traces(context: &Context, notes: &[ObjectMeta], report: &mut Report) -> Result<bool> {
    // List the index before scanning the spans. An entry is written after its spans, so the scan finds the spans of
    // every listed entry that is still needed.
    let index = list_index(context).await?;
    let mut gone: BTreeMap<i64, BTreeSet<String>> = BTreeMap::new();
    for note in notes {
        let hour = note.location.filename().and_then(|name| name.split_once('_')?.0.parse().ok());
        if let Some((hour, ids)) = hour.zip(context.storage.get(&note.location).await?) {
            // Earlier releases write no checksum.
            let stored = note.location.filename().and_then(|name| name.split('_').nth(2));
            if stored.is_some_and(|stored| stored != checksum(&ids)) {
                let damage = Damage::Mismatch { start: 0, end: note.size };
                report.note_unreadable(context.storage.key(&note.location), &damage);
            }
            gone.entry(hour).or_default().extend(String::from_utf8_lossy(&ids).lines().map(str::to_owned));
        }
    }
    // Spans may first have been stored in the unknown partition, and moved to their hour later. Their old entries
    // remain, so check all noted traces in that partition too.
    let all: BTreeSet<String> = gone.values().flatten().cloned().collect();
    gone.insert(UNKNOWN_HOUR, all);
    let view = context.verified_view(Table::Spans).await?;
    // While spans are being moved to their hours, the index may already have entries for spans that this view does not
    // show yet. These entries would be dropped wrongly, so start again.
    if view.is_moving() {
        return Err(Error::Moved(Table::Spans));
    }
    // Remove from `gone` the traces that still have spans in their hour.
    let mut is_complete = true;
    for (hour, traces) in &mut gone {
        let partition = if *hour == UNKNOWN_HOUR { Partition::Unknown } else { Hour(*hour).into() };
        let objects = view.objects(&[partition]).await?.into_iter().map(|object| object.meta).collect();
        let spare = |_: &RecordBatch, ids: Vec<&str>| {
            for id in ids {
                traces.remove(id);
            }
            Ok(())
        };
        context.count_rows(Table::Spans, objects, &Inspect(spare.into()), report).await?;
        // A refused object may have spans of any trace, so keep all entries of this partition.
        if context.refusals.has_any_in(Table::Spans, partition) {
            traces.clear();
            is_complete = false;
        }
    }
    for IndexObject { path, meta } in &index {
        let Some(bytes) = context.skip_refused(context.storage.get(&meta.location).await)? else {
            is_complete = false;
            continue;
        };
        let bytes = bytes.ok_or(Error::Conflict)?;
        let pruned = prune_index(path, bytes, |it| gone.get(&it.hour).is_none_or(|gone| !gone.contains(it.trace)));
        if let Some((rest, _)) = context.skip_unreadable(meta, pruned, report)?.flatten() {
            context.storage.update(meta, rest).await?;
        }
    }
    // A concurrent merge of the index may have read the erased entries, and would write them to its outputs. That merge
    // checks `PRUNING_KEY` after storing its outputs. So either it sees the following write and discards its outputs,
    // or the outputs appear in the listing below, and pruning starts again.
    context.storage.put(PRUNING_KEY, encode_json(&[context.random::<u64>()])).await?;
    let pruned: BTreeSet<&IndexPath> = index.iter().map(|object| &object.path).collect();
    let is_output = |path: &IndexPath| Shard::from_name(&path.listener).is_some() && !pruned.contains(path);
    if list_index(context).await?.iter().any(|object| is_output(&object.path)) {
        return Err(Error::Conflict);
    }
    Ok(is_complete)
}
