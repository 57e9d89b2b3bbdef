//! Removes expired or erased rows from the unknown partition. The rows are removed by a move that leaves them out.
//!
//! A move (see the parent module) reads its sources, and stores their remaining rows under new names, so no object is
//! overwritten. If another compactor takes the move over, as after a kill, it does not know which rows to remove, and
//! moves them all. So the partition is read again after each move, until no object has a matching row.
use super::days::{choose_days, count_by_day};
use super::{CONFLICTS_MAX, Extent, Mover, Source};
use crate::catalog::{Manifest, Move};
use crate::codec::{Rewritten, RowFilter};
use crate::compact::context::download_each;
use crate::compact::expire::counts::Counting;
use crate::compact::integrity::history::note_erased;
use crate::compact::integrity::rows::Recording;
use crate::compact::integrity::unpartitioned::load_unpartitioned;
use crate::compact::policy::MOVE_BYTES;
use crate::compact::report::Report;
use crate::compact::settings::{Mode, Task};
use crate::compact::traces::note_traces;
use crate::error::{Error, Result};
use crate::layout::{self, MergedId};
use crate::storage::Listed;
use futures::StreamExt;
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_model::trace_summary;
use object_store::ObjectMeta;
use std::collections::BTreeSet;

/// The sources of one move, without their matching rows.
#[derive(Default)]
struct Batch {
    sources: Vec<Source>,
    erased_rows: u64,
    /// The number of sources that have no row left.
    emptied: u64,
    /// The hashes of the removed rows. Only an erasure records them.
    hashes: Vec<u64>,
}

impl Mover<'_> {
    /// Removes the rows that `task` expires or erases from the `wanted` objects.
    ///
    /// Returns the table's move epoch at the time when no matching row was left. A later change of the epoch tells the
    /// caller that rows have been moved since.
    pub(in crate::compact) async fn remove_rows(
        &mut self,
        table: Table,
        task: &Task<'_>,
        wanted: &dyn Fn(&ObjectMeta) -> bool,
        report: &mut Report,
    ) -> Result<u64> {
        let mut finished = BTreeSet::new();
        let mut conflicts = 0;
        loop {
            match Box::pin(self.remove_next(table, task, wanted, &mut finished, report)).await {
                Ok(Some(epoch)) => return Ok(epoch),
                Ok(None) => (),
                Err(Error::Conflict | Error::Moved(_)) if conflicts < CONFLICTS_MAX => conflicts += 1,
                Err(error) => return Err(error),
            }
        }
    }

    /// Carries out one move and returns `None`, or returns the epoch if no move is needed. `finished` collects the
    /// objects that need not be read again.
    async fn remove_next(
        &mut self,
        table: Table,
        task: &Task<'_>,
        wanted: &dyn Fn(&ObjectMeta) -> bool,
        finished: &mut BTreeSet<ObjectPath>,
        report: &mut Report,
    ) -> Result<Option<u64>> {
        if task.mode != Mode::DryRun {
            self.move_rows(table, Extent::Unfinished, report).await?;
        }
        let manifest = load_unpartitioned(&self.context.storage, table).await?;
        let mut objects = self.context.list_unpartitioned(table).await?;
        objects.retain(|object| wanted(&object.meta) && !finished.contains(&object.path));
        if task.mode != Mode::DryRun && manifest.moves.current.is_some() {
            return Err(Error::Moved(table));
        }
        let batch = self.read_matching(task, objects, finished, report).await?;
        if batch.sources.is_empty() {
            return Ok(Some(manifest.moves.epoch));
        }
        let Batch { erased_rows, emptied, .. } = batch;
        if task.mode == Mode::DryRun {
            finished.extend(batch.sources.into_iter().map(|source| source.listed.path));
        } else {
            if task.erase.is_none() {
                Box::pin(self.context.note_expiry(table, &task.cutoffs)).await?;
            }
            Box::pin(self.move_remaining(table, task, manifest, batch, report)).await?;
        }
        report.erased_rows += erased_rows;
        report.expired += if task.erase.is_some() { 0 } else { emptied };
        Ok(None)
    }

    /// Reads objects until enough of them have matching rows to fill a move. Objects without a match are added to
    /// `finished`.
    async fn read_matching(
        &mut self,
        task: &Task<'_>,
        objects: Vec<Listed>,
        finished: &mut BTreeSet<ObjectPath>,
        report: &mut Report,
    ) -> Result<Batch> {
        let context = self.context;
        let filter = task.erase.unwrap_or(&task.cutoffs);
        let recording = Recording { filter, hashes: Default::default() };
        let Some(table) = objects.first().map(|object| object.path.table) else { return Ok(Batch::default()) };
        let counting = Counting::new(table, &task.cutoffs);
        let counted: &dyn RowFilter = if task.erase.is_some() { &recording } else { &counting };
        let mut batch = Batch::default();
        let mut total = 0;
        let metas = objects.iter().map(|object| object.meta.clone()).collect();
        let mut downloads = std::pin::pin!(download_each(&context.storage, metas).zip(futures::stream::iter(objects)));
        while total < MOVE_BYTES
            && let Some(((meta, bytes), listed)) = downloads.next().await
        {
            self.lease.renew(&context.storage, context.clock.unchecked()).await?;
            let count = bytes.and_then(|bytes| Ok((context.codec.count(table, bytes.clone(), counted)?, bytes)));
            let Some((erased_rows @ 1.., bytes)) = context.skip_unreadable(&meta, count, report)? else {
                finished.insert(listed.path);
                continue;
            };
            let Rewritten { object, rows } = context.codec.erase(&listed.path, bytes, filter)?;
            total += meta.size;
            batch.erased_rows += erased_rows;
            batch.emptied += u64::from(rows == 0);
            batch.sources.push(Source { listed, days: count_by_day(context, table, object.clone())?, bytes: object });
        }
        if let Some(objection) = counting.doubts.objection(context, table).await? {
            return Err(objection);
        }
        batch.hashes = recording.hashes.into_inner();
        Ok(batch)
    }

    /// Moves the remaining rows of a batch. `manifest` must have been read before the batch's sources.
    async fn move_remaining(
        &mut self,
        table: Table,
        task: &Task<'_>,
        manifest: Manifest,
        Batch { sources, hashes, .. }: Batch,
        report: &mut Report,
    ) -> Result<()> {
        let storage = &self.context.storage;
        // First test that the store allows deleting. While rows are in the table twice, a move keeps guards there,
        // which make other engines fail. If the sources could not be deleted, the guards would stay for good.
        self.context.try_deleting().await?;
        // Readers ignore a source that was moved before and has been stored again, because most of its rows are in the
        // table already. An ordinary move would duplicate these rows. So fail, which makes `remove_rows` start again.
        // It first calls `move_rows`, which moves that source without the duplicates.
        if sources.iter().any(|source| !manifest.moves.counts(&source.listed.path)) {
            return Err(Error::Moved(table));
        }
        if let Some(filter) = task.erase {
            note_erased(storage, table, Partition::Unknown, hashes).await?;
            let metas = sources.iter().map(|source| source.listed.meta.clone()).collect();
            note_traces(self.context, table, Partition::Unknown, metas, filter, report).await?;
        }
        if layout::has_traces(table) {
            storage
                .delete(sources.iter().map(|it| storage.path(&trace_summary::key(&it.listed.path))).collect())
                .await?;
        }
        // The sources may be the table's last objects, and other engines need one object to learn the columns from.
        if storage.days(table.name()).await?.is_empty() {
            self.context.keep_columns(table).await?;
        }
        let id = MergedId::new(manifest.version + 1, self.context.random());
        let days = if self.begins_moves { choose_days(self.context, table, &sources).await? } else { Vec::new() };
        let paths = sources.iter().map(|source| &source.listed.path).collect();
        let planned = Move { id, attempt: id, sources: paths, days, is_repeated: false };
        self.carry_out(table, manifest, planned, sources).await
    }
}
