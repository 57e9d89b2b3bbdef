//! One attempt to carry out a move. A move cuts its sources into pieces, one for each hour:
//!
//! 1. Stage the pieces: store them outside the table.
//! 2. Commit that the move has begun.
//! 3. Write guards.
//! 4. *Publish* the pieces: copy them into the table.
//! 5. Commit that the move has finished, and delete the sources.
//!
//! The parent module deletes the guards afterwards, and explains why a kill at any step is safe.
//!
//! A move is *repeated* if its sources have been moved before, wholly or partly, as when a backup has brought them
//! back. A repeated move leaves out the rows that the table already has, and the rows that were erased since.
use super::{Mover, Source, staging_directory};
use crate::catalog::{self, Cover, Defect, Manifest, Move, Moves, Versions};
use crate::codec::Piece;
use crate::compact::integrity::history::with_erased;
use crate::compact::integrity::moved::{MoveRecord, add_to_record};
use crate::compact::integrity::rows::rows_of;
use crate::compact::integrity::unpartitioned::commit_unpartitioned;
use crate::compact::traces::{store_traces, traces_in};
use crate::error::{Error, Result};
use crate::layout::{self, MergedId};
use crate::read::TableView;
use crate::storage::CONCURRENT_REQUESTS;
use bytes::Bytes;
use futures::future::try_join_all;
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_model::trace_index::UNKNOWN_HOUR;
use metlog_store::{MOVED, late};
use std::collections::BTreeSet;

const GUARD_TEXT: &[u8] =
    b"metlog is moving the rows of this directory to their hours. This file is not Parquet, so that queries fail \
rather than count rows twice. If it stays, run `metlog compact`. Do not delete it.\n";

/// The pieces that an attempt has staged, by their partitions.
#[derive(Default)]
struct Staged {
    partitions: Vec<Partition>,
    /// The entries for the trace index: each trace ID, with the hour of a piece that has spans of the trace.
    traces: Vec<(String, i64)>,
}

fn staged_key(table: Table, attempt: MergedId, partition: Partition) -> String {
    let number = attempt.piece(table, partition).segment;
    format!("{}/{number}_{}", staging_directory(table), partition.hour().map_or(UNKNOWN_HOUR, |hour| hour.0))
}

impl Mover<'_> {
    /// Carries out one attempt at a move. `manifest` must have been read before the `sources`. Any commit in between,
    /// such as an erasure's, then makes the attempt fail.
    pub(super) async fn carry_out(
        &mut self,
        table: Table,
        mut manifest: Manifest,
        planned: Move,
        sources: Vec<Source>,
    ) -> Result<()> {
        let (sources, contents): (Vec<_>, Vec<_>) = sources.into_iter().map(|it| (it.listed, it.bytes)).unzip();
        let staged = Box::pin(self.stage(table, &manifest.moves, &planned, contents)).await?;
        let is_first_attempt = manifest.moves.current.replace(planned.clone()).is_none();
        manifest.moves.epoch += u64::from(is_first_attempt);
        commit_unpartitioned(&self.context.storage, table, &mut manifest).await?;

        Box::pin(self.publish_pieces(table, &planned, &staged.partitions)).await?;
        let indexed = store_traces(self.context, staged.traces).await?;
        let moved: Cover = sources.iter().map(|source| &source.path).collect();
        // The commit that finishes the move. It fails if another compactor has taken the move over meanwhile. Raising
        // the epoch makes readers that have listed objects during the move start again.
        let finish = |manifest: &mut Manifest| {
            if manifest.moves.current.as_ref() != Some(&planned) {
                return Err(Error::Moved(table));
            }
            manifest.moves.current = None;
            manifest.moves.epoch += 1;
            manifest.moves.finished = manifest.moves.finished.union(&moved);
            manifest.moves.staying = manifest.moves.staying.without(&moved);
            manifest.unpartitioned_mut().release(&moved);
            manifest.indexed.expect(&indexed);
            Ok(())
        };
        self.unpartitioned().change(table, &Cover::default(), finish).await?;
        add_to_record(self.context, table, MoveRecord::Finished, &moved).await?;

        // Only the first attempt deletes the sources. A later attempt may have kept pieces that an earlier one has
        // published, and so cannot be sure that the pieces have all rows of the sources as they are now. Such an
        // attempt leaves the sources to a repeated move, which compares the rows.
        if is_first_attempt {
            // The Iceberg export must stop naming the sources before they are deleted. Normally all their rows are in
            // the staged partitions, so only these are exported again. After a repeated move, rows may also be in the
            // hours that the earlier move has filled, so the export must look at every day.
            let explained = if planned.is_repeated { Cover::default() } else { moved };
            self.release(table, &staged.partitions, explained).await?;
            let mut unchanged = self.context.list_unpartitioned(table).await?;
            unchanged.retain(|object| sources.iter().any(|source| source.meta == object.meta));
            self.context.storage.delete(unchanged.into_iter().map(|object| object.meta.location).collect()).await?;
        }
        let hours = staged.partitions.iter().filter_map(|partition| partition.hour()).count();
        tracing::info!("warehouse: moved rows of {} from the unknown partition to {hours} hours", table.name());
        Ok(())
    }

    /// Cuts the sources into pieces, and stores the pieces outside the table.
    async fn stage(&mut self, table: Table, moves: &Moves, planned: &Move, mut sources: Vec<Bytes>) -> Result<Staged> {
        let view = if planned.is_repeated { Some(self.context.verified_view(table).await?) } else { None };
        if planned.is_repeated {
            // The earlier move may have left some rows of the sources in the unknown partition, in a new object. If
            // this move took the same rows to an hour, they would count twice. So remove from the sources every row
            // that another object of the partition has, and every row that was erased.
            let mut others = self.context.list_unpartitioned(table).await?;
            others.retain(|object| moves.counts(&object.path) && !planned.sources.contains(&object.path));
            let rows = rows_of(self.context, table, others.into_iter().map(|object| object.meta).collect()).await?;
            let rows = with_erased(&self.context.storage, rows, table, Partition::Unknown).await?;
            let repeats = rows.repeats();
            let path = planned.id.piece(table, Partition::Unknown);
            for source in &mut sources {
                *source = self.context.codec.erase(&path, source.clone(), &repeats)?.object;
            }
        }
        let mut staged = Staged::default();
        let mut pieces = self.context.codec.split(table, sources, planned.days.clone())?.peekable();
        while pieces.peek().is_some() {
            self.lease.renew(&self.context.storage, self.context.clock.unchecked()).await?;
            let mut uploads = Vec::new();
            for piece in pieces.by_ref().take(CONCURRENT_REQUESTS) {
                let Piece { partition, object } = piece?;
                let path = planned.id.piece(table, partition);
                let Some(object) = self.rows_to_add(view.as_ref(), &path, object).await? else { continue };
                if layout::has_traces(table) {
                    let hour = partition.hour().map_or(UNKNOWN_HOUR, |hour| hour.0);
                    staged
                        .traces
                        .extend(traces_in(self.context, object.clone())?.into_iter().map(|trace| (trace, hour)));
                }
                staged.partitions.push(partition);
                uploads.push((staged_key(table, planned.attempt, partition), object));
            }
            try_join_all(uploads.iter().map(|(key, object)| self.context.storage.put(key, object.clone()))).await?;
        }
        Ok(staged)
    }

    /// Returns the part of a piece that must be added to the table, or `None` if nothing must be staged.
    ///
    /// A repeated move passes a `view`. The rows that the piece's hour already has, or that were erased from the hour,
    /// are then left out.
    async fn rows_to_add(&self, view: Option<&TableView>, path: &ObjectPath, piece: Bytes) -> Result<Option<Bytes>> {
        let Some((view, hour)) = view.zip(path.partition.hour()) else { return Ok(Some(piece)) };
        let mut found = view.find(&[path.partition]).await?;
        // Ignore the objects that were deleted to make room on a full volume. The manifest still expects them, because
        // the compactor records these deletions only after the moves.
        found.losses.retain(|loss| !self.freed.contains(&self.context.storage.path(&loss.path.key())));
        let rows =
            rows_of(self.context, path.table, found.objects.into_iter().map(|object| object.meta).collect()).await?;
        let rows = with_erased(&self.context.storage, rows, path.table, hour).await?;
        let rest = self.context.codec.erase(path, piece, &rows.repeats())?;
        match &found.losses[..] {
            [] => Ok((rest.rows > 0).then_some(rest.object)),
            [loss]
                if loss.defect == Defect::Missing && self.rows_of_piece(&loss.path, hour).await? == Some(rest.rows) =>
            {
                // The hour's only missing object is a piece of an earlier move, and had exactly as many rows as remain
                // here. So the remaining rows are taken to be the lost ones. Store the rows under that piece's name, so
                // that the rows count once even if a backup of the piece is restored too.
                self.context.storage.put(&loss.path.key(), rest.object).await?;
                Ok(None)
            }
            // The lost object may have these rows and may yet be restored, so adding the rows could make them count
            // twice.
            [loss, ..] => Err(Error::Lost(loss.clone())),
        }
    }

    /// Returns the number of rows that an object had, if the object is a piece and the manifest has recorded its row
    /// count.
    async fn rows_of_piece(&self, path: &ObjectPath, hour: Hour) -> Result<Option<u64>> {
        let versions = Versions::list(&self.context.storage, path.table).await?;
        let manifest = catalog::load(&self.context.storage, versions.newest(hour.into())).await?;
        let checked = manifest.hour(hour).checked.get(&path.key());
        Ok(checked.filter(|_| path.listener == MOVED).map(|checked| checked.rows))
    }

    /// Copies the staged pieces into the table, and deletes everything that this attempt or an earlier one has staged.
    /// Before copying, records in `history/` that the move has begun, and writes the guards.
    async fn publish_pieces(&mut self, table: Table, planned: &Move, partitions: &[Partition]) -> Result<()> {
        let storage = self.context.storage.clone();
        let own = partitions.iter().map(|partition| storage.path(&staged_key(table, planned.attempt, *partition)));
        let own: BTreeSet<_> = own.collect();
        let all = storage.list(&staging_directory(table)).await?.into_iter().map(|meta| meta.location);
        storage.delete(all.filter(|path| !own.contains(path)).collect()).await?;
        add_to_record(self.context, table, MoveRecord::Begun, &planned.sources).await?;
        for guard in planned.id.guard_keys(table, Partition::Unknown) {
            storage.put(&guard, Bytes::from_static(GUARD_TEXT)).await?;
        }
        for some in partitions.chunks(CONCURRENT_REQUESTS) {
            self.lease.renew(&storage, self.context.clock.unchecked()).await?;
            try_join_all(some.iter().map(|partition| self.publish_piece(table, planned, *partition))).await?;
        }
        storage.delete(own.into_iter().collect()).await
    }

    /// Copies one piece into the table, unless an earlier attempt has left a good one there. Then writes a marker, so
    /// that readers list the piece's hour again.
    async fn publish_piece(&self, table: Table, planned: &Move, partition: Partition) -> Result<()> {
        let path = planned.id.piece(table, partition);
        let key = path.key();
        // Checks the piece in the table against its checksums. Gives `None` if the piece does not exist.
        let is_sound = async || {
            let content = self.context.storage.get(&self.context.storage.path(&key)).await?;
            Result::Ok(content.map(|content| self.context.codec.check(&content).is_ok()))
        };
        let was_sound = if planned.attempt == planned.id { None } else { is_sound().await? };
        if was_sound != Some(true) {
            // In a local directory, copying does not overwrite, so the damaged piece must be deleted first.
            if was_sound.is_some() && self.context.storage.directory.is_some() {
                self.context.storage.delete(vec![self.context.storage.path(&key)]).await?;
            }
            self.context.storage.copy(&staged_key(table, planned.attempt, partition), &key).await?;
            if !is_sound().await?.ok_or(Error::Conflict)? {
                return Err(Error::BadWrite(key));
            }
        }
        let Some(marker) = late::key(&path, i64::MAX) else { return Ok(()) };
        self.context.storage.put(&marker, Bytes::new()).await
    }
}
