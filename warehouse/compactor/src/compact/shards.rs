//! Merges the trace index.
//!
//! Each listener writes its own index objects. This module merges them into shards (see `catalog::Shard`), so that
//! looking up a trace reads few objects.
//!
//! A hash of the trace ID decides which shards can have the entries of a trace. The shards form a tree in which each
//! shard but the leaves has four children. The listeners' objects count as part of the root. A merge reads either some
//! of these objects, or four objects of one shard. A large result is divided among the shard's children, so memory does
//! not grow with the index:
//!
//! ```text
//! 4 objects of shard2 with few entries     become 1 object of shard2
//! 4 objects of shard2 with many entries    become objects of shard20, shard21, shard22 and shard23
//! ```
//!
//! # Invariants
//!
//! - An entry may be in any number of objects, so a merge that is killed, or runs twice, does no harm.
//! - An input is deleted only after its entries have been stored and read back, and the catalog has recorded the new
//!   objects.
use super::context::{Context, download};
use super::integrity::indexed::IndexKeeper;
use super::integrity::notes::read_notes;
use super::integrity::unpartitioned::load_unpartitioned;
use super::lease::Lease;
use super::report::Report;
use super::settings::Mode;
use super::traces::{IndexObject, is_erasing, is_newly_added, last_pruning};
use crate::catalog::{Cover, IndexedSegments, Shard, covered_segments, needs_sharding};
use crate::codec::{ShardBuilder, index_batches, index_entries};
use crate::error::{Error, Result};
use bytes::Bytes;
use futures::StreamExt;
use metlog_model::table::Table;
use metlog_model::time::{Hour, SECOND};
use metlog_model::trace_index::{FOLDER, IndexPath};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A shard that is not a leaf is merged once it has this many objects. The number equals the number of children, so if
/// the entries are divided, each child gets an object about as large as one input.
const SHARD_OBJECTS_DUE: usize = 4;
/// A merge takes no further object of a listener once its inputs have this many bytes.
const INPUT_BYTES: u64 = 16 << 20;
/// The entries that are being sorted take at most the compactor's memory divided by this.
const MEMORY_DIVISOR: u64 = 8;
/// A periodic run of the compactor starts no further merge of the index after this many µs, so that a backlog holds up
/// neither the merging of rows nor retention.
const BACKGROUND_MICROS: i64 = 60 * SECOND;

/// The objects that this pass may still merge.
#[derive(Default)]
struct Candidates {
    /// The listeners' objects, largest first. Merges take the small objects from the end first, since a lookup spends
    /// about as long on a small object as on a large one.
    of_listeners: Vec<IndexObject>,
    of_shards: BTreeMap<Shard, Vec<IndexObject>>,
}

impl Candidates {
    fn new(objects: Vec<IndexObject>) -> Candidates {
        let mut candidates = Candidates::default();
        candidates.extend(objects);
        if !needs_sharding(candidates.of_listeners.iter().map(|object| &object.path)) {
            candidates.of_listeners.clear();
        }
        candidates.of_listeners.sort_by_key(|object| Reverse(object.meta.size));
        candidates
    }

    fn extend(&mut self, objects: Vec<IndexObject>) {
        for object in objects {
            match Shard::from_name(&object.path.listener) {
                Some(shard) if shard.children().is_none() => (),
                Some(shard) => self.of_shards.entry(shard).or_default().push(object),
                None => self.of_listeners.push(object),
            }
        }
    }

    /// Takes the inputs of the next merge, if any is due.
    fn take_next(&mut self) -> Option<(Shard, Vec<IndexObject>)> {
        if self.of_listeners.is_empty() {
            let due = self.of_shards.iter().filter(|(_, objects)| objects.len() >= SHARD_OBJECTS_DUE);
            let fullest = *due.min_by_key(|(_, objects)| Reverse(objects.len()))?.0;
            let objects = self.of_shards.get_mut(&fullest)?;
            return Some((fullest, objects.drain(..SHARD_OBJECTS_DUE).collect()));
        }
        let mut inputs = Vec::new();
        let mut bytes = 0;
        while bytes < INPUT_BYTES
            && let Some(object) = self.of_listeners.pop()
        {
            bytes += object.meta.size;
            inputs.push(object);
        }
        Some((Shard::ROOT, inputs))
    }
}

/// Merges the trace index across listeners.
pub(super) struct ShardMerger<'a> {
    pub(super) index: IndexKeeper<'a>,
    pub(super) lease: &'a mut Lease,
}

impl ShardMerger<'_> {
    /// Runs the merges that are due among the objects that `IndexKeeper::survey` last listed. If none is due, no
    /// request is made.
    pub(super) async fn run(&mut self, mode: Mode, report: &mut Report) {
        match Box::pin(self.merge_due(mode, report)).await {
            // After a conflict, the next pass tries again.
            Ok(()) | Err(Error::Conflict) => (),
            Err(error) => report.errors.push((Table::Spans, Hour::of(self.index.context.now()).into(), error)),
        }
    }

    async fn merge_due(&mut self, mode: Mode, report: &mut Report) -> Result<()> {
        let context = self.index.context;
        let started = context.now();
        let mut listed = self.index.index_health.take_listing();
        // Skip the objects that are too large for the memory, are too new to be merged, or cannot be downloaded.
        listed.retain(|it| it.meta.size <= context.limits.memory_bytes / 4 && !is_newly_added(context, &it.path));
        listed.retain(|it| !context.refusals.contains(&it.path.key()));
        let mut candidates = Candidates::new(listed);
        let mut is_prepared = false;
        while let Some((shard, inputs)) = candidates.take_next() {
            let is_late = mode == Mode::Background && context.now() - started > BACKGROUND_MICROS;
            is_prepared = is_prepared || Box::pin(self.prepare()).await?;
            if is_late || !is_prepared || context.is_low_on_disk() || is_erasing(context).await? {
                break;
            }
            self.lease.renew(&context.storage, context.clock.unchecked()).await?;
            candidates.extend(Box::pin(self.merge(shard, inputs, report)).await?);
        }
        Ok(())
    }

    /// Prepares the first merge of a pass. Returns false if the store does not allow deleting inputs, because each
    /// merge would then only enlarge the index.
    async fn prepare(&mut self) -> Result<bool> {
        let storage = &self.index.context.storage;
        if let Err(error) = storage.delete(vec![storage.path(&format!("{FOLDER}/delete-check"))]).await {
            tracing::warn!("warehouse: cannot merge the trace index, so lookups by trace ID will be slow: {error}");
            return Ok(false);
        }
        // The catalog keeps a record of the segments for which it expects an index object, so that a lost object is
        // noticed. A merge retires the segments of its inputs, so that they are no longer expected, and with them all
        // lower segments that the catalog does not expect yet. For example, retiring 7 also retires an unexpected 5,
        // whose loss would then go unnoticed.
        //
        // So first make the catalog expect every stored segment. Listeners write a note about each segment that they
        // store. The notes are read after the index was listed, and so name all segments that are new to the catalog.
        let noted = read_notes(storage).await?.of_table(Table::Spans);
        let noted = noted.values().fold(Cover::default(), |all, some| all.union(some));
        self.index.survey(&noted, true).await?;
        self.index.index_health.take_listing();
        Ok(true)
    }

    /// Replaces the readable inputs with new objects of the shard or its children, and returns the new objects.
    async fn merge(&mut self, shard: Shard, inputs: Vec<IndexObject>, report: &mut Report) -> Result<Vec<IndexObject>> {
        let context = self.index.context;
        let indexed = load_unpartitioned(&context.storage, Table::Spans).await?.indexed;
        // The catalog's record of the index (see `prepare`) at first expects only the segments that the index had then.
        // Until the record has been compared with the stored spans, the index may lack other segments, and retiring
        // these would hide the loss.
        if !indexed.is_compared {
            return Err(Error::Conflict);
        }
        let mut merge = Merge { context, shard, indexed, builder: ShardBuilder::default(), outputs: Vec::new() };
        let copied = merge.copy_all(inputs, report).await;
        let outputs = merge.outputs;
        match copied {
            Ok(inputs) => {
                Box::pin(self.index.replace(&segments(&inputs), &segments(&outputs))).await?;
                delete(context, inputs).await?;
                Ok(outputs)
            }
            Err(error) => {
                // Another compactor may have listed the outputs, and made the catalog expect them. So retire the
                // outputs before deleting them, or they would count as lost.
                Box::pin(self.index.retire(&segments(&outputs))).await?;
                delete(context, outputs).await?;
                Err(error)
            }
        }
    }
}

fn segments(objects: &[IndexObject]) -> Cover {
    covered_segments(objects.iter().map(|object| &object.path))
}

async fn delete(context: &Context, objects: Vec<IndexObject>) -> Result<()> {
    context.storage.delete(objects.into_iter().map(|object| object.meta.location).collect()).await
}

/// Copies entries into new objects of one shard, or of its children.
struct Merge<'a> {
    context: &'a Context,
    shard: Shard,
    indexed: IndexedSegments,
    builder: ShardBuilder,
    outputs: Vec<IndexObject>,
}

impl Merge<'_> {
    fn entries_max(&self) -> usize {
        let limits = &self.context.limits;
        limits.shard_entries_max.min(limits.memory_bytes / MEMORY_DIVISOR / ShardBuilder::ENTRY_BYTES) as usize
    }

    /// Copies the entries of `inputs`, and returns the inputs that were copied completely. After an error, the caller
    /// must delete the outputs.
    async fn copy_all(&mut self, inputs: Vec<IndexObject>, report: &mut Report) -> Result<Vec<IndexObject>> {
        let context = self.context;
        let pruning = last_pruning(context).await?;
        let metas = inputs.iter().map(|input| input.meta.clone()).collect();
        let mut downloads = std::pin::pin!(download(&context.storage, metas).zip(futures::stream::iter(inputs)));
        let mut copied = Vec::new();
        while let Some((downloaded, input)) = downloads.next().await {
            let bytes = match downloaded {
                // The input is gone, because its listener or another compactor has merged it.
                Err(Error::Conflict) => continue,
                other => context.skip_refused(other)?,
            };
            let Some((_, bytes)) = bytes else { continue };
            let outcome = self.copy(&input.path, bytes).await;
            if context.skip_unreadable(&input.meta, outcome, report)?.is_some() {
                copied.push(input);
            }
        }
        self.flush().await?;
        // If an erasure has pruned the index during this merge, the outputs could bring erased traces back.
        if last_pruning(context).await? == pruning { Ok(copied) } else { Err(Error::Conflict) }
    }

    async fn copy(&mut self, path: &IndexPath, object: Bytes) -> Result<()> {
        let entries_max = self.entries_max();
        for batch in index_batches(path, object)? {
            let batch = batch?;
            for entry in index_entries(path, &batch) {
                if self.builder.entry_count() >= entries_max {
                    self.flush().await?;
                }
                self.builder.push(entry)?;
            }
        }
        Ok(())
    }

    /// Stores the collected entries: in this shard if they are few, or else divided among the shard's children.
    async fn flush(&mut self) -> Result<()> {
        let is_large = self.builder.entry_count() > self.entries_max() / 2;
        let shards = self.shard.children().filter(|_| is_large).map_or(vec![self.shard], Vec::from);
        for (shard, bytes) in self.builder.drain(&shards)? {
            self.store(shard, bytes).await?;
        }
        Ok(())
    }

    async fn store(&mut self, shard: Shard, bytes: Bytes) -> Result<()> {
        let storage = &self.context.storage;
        let path = self.indexed.new_path(shard, self.context.random());
        let key = path.key();
        storage.put(&key, bytes).await?;
        let meta = storage.head(&key).await?.ok_or(Error::Conflict)?;
        let checked = storage.check_parquet(&meta).await;
        self.outputs.push(IndexObject { path, meta });
        checked?.map(drop).map_err(|_| Error::BadWrite(key))
    }
}
