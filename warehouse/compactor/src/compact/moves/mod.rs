//! Moves rows from the unknown partition to their hours, so that imported history becomes ordinary history.
//!
//! A listener normally stores a segment as one object for each hour. When old data is imported, one segment can span
//! thousands of hours. Among the hours with few rows, the listener gives only 64 their own objects. The remaining rows
//! go into one object in the unknown partition. A move cuts such objects into pieces, one for each hour. The compactor
//! then merges the pieces like any objects from listeners. Moves are the first step of each pass over a table.
//!
//! # Example
//!
//! The source `web-7` has rows of 3 and 4 o'clock, and one row of the year 2099.
//!
//! 1. Three pieces are staged in `merged/moving/`: one for each hour, and one for the row that stays.
//! 2. A commit begins the move. Readers still use `web-7`, and ignore the pieces.
//! 3. Guards go into the unknown partition. The pieces are copied into the table and read back, and for each piece a
//!    marker tells readers to list the piece's hour again.
//! 4. The staged pieces are deleted, and a second commit finishes the move. Readers now use the pieces, not `web-7`.
//! 5. The Iceberg export, which other query engines read, is updated to name the pieces. Then `web-7` is deleted, and
//!    finally the guards. These have made engines that list the directory fail rather than count rows twice. Queries on
//!    an earlier Iceberg snapshot keep working, because a snapshot names a hard link to `web-7`, or a copy of it (see
//!    `iceberg::links`), and that file stays.
//!
//! # Invariants
//!
//! - After a kill, any compactor takes the move over from step 1, and keeps the pieces that are already in the table.
//! - Pieces enter the table only as copies of staged pieces. So once the staged pieces are deleted, a stalled compactor
//!   can add nothing.
//! - An attempt deletes its sources only if it has made all their pieces itself. So a source can outlive its move. That
//!   also happens if the compactor is killed in step 5, the listener stores the source again, a backup is restored, or
//!   the catalog is lost. Such a source gets a *repeated move*, which takes only the rows that the table lacks.
//! - Other engines see the guards for as long as a row is in the table twice.
mod attempt;
mod days;
mod filter;

use super::context::{Context, SkippedObjects, is_guard};
use super::crashes::{Crashes, Step};
use super::export::{Exporter, Release};
use super::integrity::heal::{Health, heal_object};
use super::integrity::moved::{MoveRecord, recorded_sources};
use super::integrity::unpartitioned::{UnpartitionedKeeper, commit_unpartitioned, load_unpartitioned};
use super::lease::Lease;
use super::outlines::Outlines;
use super::policy::{MEMORY_FACTOR, MOVE_BYTES};
use super::report::Report;
use super::settings::Mode;
use crate::catalog::{Cover, Manifest, Move, Versions};
use crate::error::{Error, Result};
use crate::layout::{self, COPIES, Day, MergedId};
use crate::storage::{Listed, Storage};
use bytes::Bytes;
use days::{RowsByDay, choose_days, count_by_day};
use metlog_model::object_path::Partition;
use metlog_model::table::Table;
use metlog_model::time::{Hour, SECOND};
use metlog_store::MOVED;
use object_store::path::Path;
use std::collections::BTreeSet;

/// A background pass leaves a new source alone for this many µs. By then the listener has most likely learnt that the
/// source is stored, and will not store it again. The wait also lets the next segments of an import go into the same
/// pieces.
const REST_MICROS: i64 = 5 * 60 * SECOND;
/// A background pass begins no further move after this many µs, so that a long import does not hold up merging.
const STAGE_MICROS: i64 = 60 * SECOND;
/// Moving is given up for this pass after this many conflicts.
const CONFLICTS_MAX: usize = 4;

/// Which moves a caller wants carried out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    /// Only the unfinished and repeated moves, which are needed for each row to be in the table once.
    Unfinished,
    /// Also the new moves that are due for a pass in this mode.
    Due(Mode),
}

/// A source that has been downloaded and decoded.
struct Source {
    listed: Listed,
    bytes: Bytes,
    days: RowsByDay,
}

fn staging_directory(table: Table) -> String {
    format!("{COPIES}/moving/{}", table.name())
}

/// Deletes the pieces that killed compactors have staged. At worst, a running move fails and is started again.
pub(super) async fn delete_staged(storage: &Storage, table: Table) -> Result<()> {
    let staged = storage.list(&staging_directory(table)).await?;
    storage.delete(staged.into_iter().map(|meta| meta.location).collect()).await
}

/// True if an hour's `objects` include a piece of an unfinished move. Readers ignore such a piece.
pub(super) async fn has_unfinished_piece(storage: &Storage, table: Table, objects: &[Listed]) -> Result<bool> {
    if objects.iter().all(|object| object.path.listener != MOVED) {
        return Ok(false);
    }
    let manifest = load_unpartitioned(storage, table).await?;
    Ok(objects.iter().any(|object| manifest.moves.is_unfinished_piece(&object.path)))
}

/// Plans and carries out moves.
pub(super) struct Mover<'a> {
    pub(super) context: &'a Context,
    pub(super) crashes: &'a Crashes,
    /// The objects that were deleted to make room on a full volume, before a commit could record that. These objects
    /// must not be reported as lost.
    pub(super) freed: &'a BTreeSet<Path>,
    pub(super) outlines: &'a mut Outlines,
    pub(super) lease: &'a mut Lease,
    pub(super) skipped: &'a mut SkippedObjects,
    /// False if this compactor only finishes the moves that other compactors have begun.
    pub(super) begins_moves: bool,
}

impl Mover<'_> {
    fn unpartitioned(&mut self) -> UnpartitionedKeeper<'_> {
        UnpartitionedKeeper { context: self.context, freed: self.freed, outlines: self.outlines }
    }

    /// Updates the Iceberg export of the unknown partition and of the `others`, which must happen before sources are
    /// deleted. `moved` has the sources whose rows are now all in these partitions.
    async fn release(&mut self, table: Table, others: &[Partition], moved: Cover) -> Result<()> {
        let partitions = others.iter().copied().chain([Partition::Unknown]).collect();
        let release = Release { partitions, moved, is_final: others.is_empty() };
        Exporter { context: self.context, outlines: self.outlines, lease: self.lease }.release(table, &release).await
    }

    /// Carries out moves until none is due. Sources that are stored meanwhile are left to the next pass.
    pub(super) async fn move_rows(&mut self, table: Table, mut extent: Extent, report: &mut Report) -> Result<()> {
        let deadline = self.context.now() + STAGE_MICROS;
        let mut conflicts = 0;
        let mut first_listed = None;
        loop {
            let outcome = Box::pin(self.move_next(table, extent, &mut first_listed, report)).await;
            self.crashes.step(None);
            match outcome {
                Ok(true) => (),
                Ok(false) => return Ok(()),
                Err(Error::Conflict | Error::Moved(_)) if conflicts < CONFLICTS_MAX => conflicts += 1,
                Err(error) => return Err(error),
            }
            if extent == Extent::Due(Mode::Background) && self.context.now() >= deadline {
                extent = Extent::Unfinished;
            }
        }
    }

    /// Takes over the unfinished move, or else carries out the next move that is due. Returns false if there was
    /// nothing to do. Only the sources in `first_listed`, which the first call fills in, begin a new move.
    async fn move_next(
        &mut self,
        table: Table,
        extent: Extent,
        first_listed: &mut Option<Cover>,
        report: &mut Report,
    ) -> Result<bool> {
        let mut manifest = load_unpartitioned(&self.context.storage, table).await?;
        let listing = self.context.storage.list_objects(&layout::directory(table.name(), Partition::Unknown)).await?;
        let (guards, mut objects): (Vec<Listed>, Vec<Listed>) = listing.into_iter().partition(is_guard);
        let first_listed = first_listed.get_or_insert_with(|| objects.iter().map(|object| &object.path).collect());
        let attempt = MergedId::new(manifest.version + 1, self.context.random());
        if let Some(current) = manifest.moves.current.clone() {
            objects.retain(|object| current.sources.contains(&object.path));
            let sources = self.read_sources(objects, u64::MAX, report).await?;
            self.carry_out(table, manifest, Move { attempt, ..current }, sources).await?;
            return Ok(true);
        }
        objects.retain(|object| {
            // The rows that a move leaves in this partition are in a piece of their own (named `MOVED`), which is
            // normally not moved again. But removing rows from such a piece makes it the source of another move. If
            // that move was interrupted, the piece needs a repeated move.
            //
            // So the piece stays a candidate if the manifest names it as a source (`finished`), or if the manifest may
            // have forgotten a move. The signs of a forgotten move are an `epoch` of 0, as after the loss of the
            // catalog, and guards that are left. The piece is then looked up in `history/` below.
            let may_be_source =
                manifest.moves.finished.contains(&object.path) || manifest.moves.epoch == 0 || !guards.is_empty();
            (object.path.listener != MOVED || may_be_source)
                && !manifest.moves.staying.contains(&object.path)
                && !self.skipped.contains(&(object.path.key(), object.meta.size))
        });
        if objects.is_empty() && guards.is_empty() {
            return Ok(false);
        }
        // Objects that have been moved before get a repeated move, which takes precedence over any new move.
        let begun =
            recorded_sources(&self.context.storage, table, MoveRecord::Begun).await?.union(&manifest.moves.finished);
        let (mut repeated, mut fresh): (Vec<Listed>, Vec<Listed>) =
            objects.into_iter().partition(|object| begun.contains(&object.path));
        let is_repeated = !repeated.is_empty();
        // A source that is itself a piece is moved alone. The piece repeats rows of the sources that it was made from,
        // so moving it together with these sources would store the rows twice.
        if let Some(piece) = repeated.iter().find(|object| object.path.listener == MOVED).cloned() {
            repeated = vec![piece];
        }
        if !is_repeated {
            self.delete_guards(table, &manifest, guards).await?;
            fresh.retain(|object| object.path.listener != MOVED && self.is_due(object, extent));
            fresh.retain(|object| first_listed.contains(&object.path));
        }
        let candidates = if is_repeated { repeated } else { fresh };
        // A move that cannot delete its sources would leave its guards behind, and other engines would fail on the
        // guards for good.
        if candidates.is_empty() || self.context.try_deleting().await.is_err() {
            return Ok(false);
        }
        // After a crash for lack of memory, move one source at a time, so that the next crash shows which source is to
        // blame.
        let bytes_max = if self.crashes.has_any() { 1 } else { MOVE_BYTES };
        let mut sources = self.read_sources(candidates.clone(), bytes_max, report).await?;
        // An unreadable source whose move was finished is simply deleted: all its rows are in pieces, so nothing is
        // lost.
        let finished = candidates.into_iter().filter(|object| manifest.moves.finished.contains(&object.path));
        let void = finished.filter(|object| report.unreadable.remove(&object.path.key()));
        let void: Vec<Path> = void.map(|object| object.meta.location).collect();
        if !void.is_empty() {
            self.release(table, &[], Cover::default()).await?;
            self.context.storage.delete(void).await?;
        }
        let days = choose_days(self.context, table, &sources).await?;
        // Record the sources that have no row to move, so that later passes do not read them again.
        let has_moving_rows = |source: &Source| source.days.keys().any(|day| days.binary_search(day).is_ok());
        let staying: Vec<Source> = sources.extract_if(.., |it| !is_repeated && !has_moving_rows(it)).collect();
        let staying: Cover = staying.iter().map(|source| &source.listed.path).collect();
        manifest.moves.staying = manifest.moves.staying.union(&staying);
        if sources.is_empty() {
            commit_unpartitioned(&self.context.storage, table, &mut manifest).await?;
            return Ok(true);
        }
        let paths = sources.iter().map(|source| &source.listed.path).collect();
        let planned = Move { id: attempt, attempt, sources: paths, days, is_repeated };
        self.carry_out(table, manifest, planned, sources).await?;
        Ok(true)
    }

    /// True if a new move may take this source now: the source is old enough, and memory and disk space suffice.
    fn is_due(&self, source: &Listed, extent: Extent) -> bool {
        let Extent::Due(mode) = extent else { return false };
        let has_rested = source.meta.last_modified.timestamp_micros() + REST_MICROS <= self.context.now();
        self.begins_moves
            && (has_rested || mode != Mode::Background)
            && source.meta.size.saturating_mul(MEMORY_FACTOR) <= self.context.limits.memory_bytes
            && !self.context.is_low_on_disk()
    }

    /// Deletes guards that have no source left to guard. The guards must have been listed after `manifest` was read.
    async fn delete_guards(&self, table: Table, manifest: &Manifest, guards: Vec<Listed>) -> Result<()> {
        if guards.is_empty() {
            return Ok(());
        }
        // The guards may belong to a move that has begun since the manifest was read.
        let versions = Versions::list(&self.context.storage, table).await?;
        if versions.newest(Day::UNPARTITIONED).map_or(0, |(version, _)| version) != manifest.version {
            return Err(Error::Conflict);
        }
        self.context.storage.delete(guards.into_iter().map(|guard| guard.meta.location).collect()).await
    }

    /// Downloads and decodes objects until they add up to `bytes_max`. Unreadable objects are reported, and skipped
    /// from now on.
    async fn read_sources(&mut self, objects: Vec<Listed>, bytes_max: u64, report: &mut Report) -> Result<Vec<Source>> {
        let mut sources = Vec::new();
        let mut total = 0;
        for listed in objects {
            let named = (listed.path.key(), listed.meta.size);
            if total >= bytes_max || self.skipped.contains(&named) {
                continue;
            }
            self.lease.renew(&self.context.storage, self.context.clock.unchecked()).await?;
            self.crashes.step(Some(Step::new(listed.path.table, Hour(0)).merging(Some(&named), named.1)));
            let Some(bytes) = self.context.skip_refused(self.context.storage.get(&listed.meta.location).await)? else {
                self.skipped.insert(named);
                continue;
            };
            let bytes = bytes.filter(|bytes| bytes.len() as u64 == listed.meta.size).ok_or(Error::Conflict)?;
            let days = count_by_day(self.context, listed.path.table, bytes.clone());
            if days.is_err() && heal_object(self.context, &listed.path).await? == Health::Mended {
                return Err(Error::Conflict);
            }
            match self.context.skip_unreadable(&listed.meta, days, report)? {
                Some(days) => {
                    total += listed.meta.size;
                    sources.push(Source { listed, bytes, days });
                }
                None => drop(self.skipped.insert(named)),
            }
        }
        Ok(sources)
    }
}
