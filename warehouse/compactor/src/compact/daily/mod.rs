//! Builds the daily objects that are due, and drops the ones that do not fit under the size cap. This is the last stage
//! of a pass.
//!
//! A query of a quiet day makes fewer requests if a daily object combines the day's small merged objects. These parts
//! stay in place. A daily object only duplicates rows, so it is never urgent. This stage commits the day's manifest
//! separately from merging, and if another compactor commits first, the day is simply left to the next pass.
//!
//! For a table with one small merged object an hour, and with `PARTS_MIN` at 6:
//!
//! ```text
//! 5 hours are finished     no daily object yet
//! 6 hours are finished     the object is built from 6 parts
//! 12 hours are finished    the object is built again, from 12 parts
//! the day is over          the object is built again as soon as it lacks any part
//! ```
pub(super) mod tallies;

use super::context::{Context, SkippedObjects, download};
use super::crashes::{Crashes, Step};
use super::garbage::GRACE_MICROS;
use super::outlines::Outlines;
use super::report::Report;
use super::settings::Mode;
use crate::catalog::{
    self, CLOSED_AFTER_MICROS, DailyKind, Manifest, Merged, Outline, State, StoredDaily, StoredSide, Versions,
};
use crate::codec::{Reading, combine_sides, is_joined};
use crate::error::{Error, Result};
use crate::layout::{self, Day, MergedId};
use crate::read::{Object, Resolver};
use bytes::Bytes;
use futures::TryStreamExt;
use metlog_model::table::Table;
use metlog_model::time::{Hour, SECOND};
use metlog_model::warehouse_status::WarehouseStatus;
use parquet::errors::ParquetError;

/// A daily object is built only from at least this many parts. Until the day is over, rebuilding also waits for this
/// many new parts.
pub(super) const PARTS_MIN: usize = 6;
/// The decoded rows of all parts may take the compactor's memory divided by this number. A limit is needed because
/// parts can unpack to far more than their stored size.
const ROWS_MEMORY_FRACTION: u64 = 3;
/// A background pass starts no further day after this many µs, so that a long history does not hold up merging.
const STAGE_MICROS: i64 = 30 * SECOND;

/// A change to one daily object.
enum Change {
    /// Builds the daily object from the suitable merged objects of these hours.
    Build(Vec<Hour>),
    Drop,
}

/// Builds and drops daily objects.
pub(super) struct DailyBuilder<'a> {
    pub(super) context: &'a Context,
    pub(super) crashes: &'a Crashes,
    pub(super) outlines: &'a mut Outlines,
    pub(super) skipped: &'a mut SkippedObjects,
    /// The least number of parts that a daily object has.
    pub(super) parts_min: usize,
}

impl DailyBuilder<'_> {
    /// Brings the daily objects of `tables` up to date, and corrects the sizes in `status`. Both `status` and
    /// `self.outlines`, the summaries of the days' manifests, must come from a finished pass.
    pub(super) async fn update(
        &mut self,
        mode: Mode,
        tables: &[Table],
        status: &mut WarehouseStatus,
        report: &mut Report,
    ) {
        let mut days: Vec<(Table, Day)> =
            self.outlines.days.keys().copied().filter(|(of, _)| tables.contains(of)).collect();
        days.sort_by_key(|(_, day)| std::cmp::Reverse(*day));
        let total: u64 = status.tables.values().map(|table| table.bytes).sum();
        let total = total.saturating_sub(self.outlines.released_bytes());
        let others = total.saturating_sub(days.iter().map(|key| self.stored_bytes(*key)).sum());
        // `others` is the size of everything but the daily objects, without the hours that are about to be deleted.
        // Daily objects get only the room that is then left under the size cap, so no history is ever deleted to fit a
        // daily object.
        let mut room = self.context.settings.max_bytes.map_or(u64::MAX, |max_bytes| max_bytes.saturating_sub(others));
        let started = self.context.now();
        for key @ (table, day) in days {
            let before = self.stored_bytes(key);
            if !self.daily_changes(&self.outlines.days[&key], key, mode, room).is_empty() {
                let outcome = self.change_daily(table, day, mode, room).await;
                self.crashes.step(None);
                match outcome {
                    Ok(()) | Err(Error::Conflict) => (),
                    Err(error) => return report.errors.push((table, day, error)),
                }
            }
            let after = self.stored_bytes(key);
            room = room.saturating_sub(after);
            if let Some(status) = status.tables.get_mut(table.name()) {
                status.bytes = (status.bytes + after).saturating_sub(before);
            }
            if mode == Mode::Background && self.context.now() >= started + STAGE_MICROS {
                return;
            }
        }
    }

    /// Returns the size of a day's daily objects. The files of message counts that `tallies` stores are excluded. The
    /// size cap treats these files like the rows, so they are never dropped to make room here.
    fn stored_bytes(&self, key: (Table, Day)) -> u64 {
        self.outlines.days[&key].head.daily.values().map(StoredDaily::bytes).sum()
    }

    /// Decides which of a day's daily objects to build or drop, given that all together may take `room` bytes.
    fn daily_changes(
        &self,
        outline: &Outline,
        key: (Table, Day),
        mode: Mode,
        mut room: u64,
    ) -> Vec<(DailyKind, Change)> {
        let (table, day) = key;
        let manifest = &outline.head;
        let now = self.context.now();
        let mut changes = Vec::new();
        // A day with missing or damaged objects is left alone, because its daily object may be the last source of the
        // lost rows.
        if manifest.has_losses() {
            return changes;
        }
        let first = Hour(day.0 * 24);
        let last = Hour(day.0 * 24 + 23);
        let cutoffs = self.context.cutoffs(table, 0);
        // A day that is expiring hour by hour gets no daily object, which would have to be rebuilt every hour.
        let may_build = manifest.expired.objects == 0
            && cutoffs.rules(first) == cutoffs.rules(last)
            && now >= manifest.held_until
            && day.hours().all(|hour| self.crashes.allows(table, hour, Mode::Background, false));
        let is_over = mode != Mode::Background || now >= layout::end(last) + 2 * GRACE_MICROS;
        // An hour contributes parts once it has been listed well after its end, and has nothing left to merge.
        let is_ready = |hour: &Hour| {
            let state = manifest.hour(*hour);
            state.listed_at >= layout::end(*hour) + CLOSED_AFTER_MICROS
                && state.pending_since.is_none()
                // Late rows tend to be followed by more, so wait until the hour has been quiet for a while.
                && (mode != Mode::Background || outline.hour(*hour).merged_at + GRACE_MICROS <= now)
        };
        let ready: Vec<Hour> = day.hours().filter(is_ready).collect();
        for kind in DailyKind::for_table(table) {
            let stored = manifest.daily.get(&kind.name());
            // Each ready hour's share: how many parts it offers, their size, and how many of them the stored daily
            // object lacks.
            let shares: Vec<_> = ready.iter().map(|hour| outline.hour(*hour).daily(table, kind)).collect();
            let parts: usize = shares.iter().map(|share| share.candidates).sum();
            let new: usize = shares.iter().map(|share| share.new).sum();
            // Build only if the result has at least as many parts as the stored object, and enough of them are new.
            let is_due = may_build
                && parts >= self.parts_min.max(stored.map_or(0, |daily| daily.parts))
                && new >= if is_over { 1 } else { self.parts_min }
                && !self.skipped.contains(&attempt(key, kind, manifest));
            // Assume that the daily object will be twice as large as its parts together. With too low an estimate, one
            // pass would build the object, the next would drop it for exceeding `room`, and so on for ever.
            let estimate = 2 * shares.iter().map(|share| share.bytes).sum::<u64>();
            let bytes = stored.map_or(0, StoredDaily::bytes);
            if is_due && estimate <= room && !self.context.is_low_on_disk() {
                room -= estimate;
                changes.push((kind, Change::Build(ready.clone())));
            } else if bytes <= room {
                room -= bytes;
            } else {
                changes.push((kind, Change::Drop));
            }
        }
        changes
    }

    /// Reads a day's newest manifest, builds or drops the day's daily objects, and commits the result.
    async fn change_daily(&mut self, table: Table, day: Day, mode: Mode, room: u64) -> Result<()> {
        let versions = Versions::list(&self.context.storage, table).await?;
        let mut manifest = catalog::load(&self.context.storage, versions.newest(day)).await?;
        let before = manifest.daily.clone();
        let mut dropped = Vec::new();
        for (kind, change) in self.daily_changes(&Outline::new(table, day, &manifest), (table, day), mode, room) {
            let Change::Build(hours) = change else {
                let files = manifest.daily.remove(&kind.name()).into_iter().flat_map(|it| it.files(table, day, kind));
                dropped.extend(files.map(|(key, _)| self.context.storage.path(&key)));
                continue;
            };
            let mut parts = Vec::new();
            for hour in hours {
                parts.extend(manifest.hour(hour).daily_candidates(kind).map(|merged| (hour, merged.id)));
            }
            match self.build_daily(&mut manifest, table, day, kind, &parts).await {
                Err(error) if error.is_unreadable() => {
                    let attempt = attempt((table, day), kind, &manifest);
                    tracing::warn!("warehouse: cannot build {}: {error}", attempt.0);
                    self.skipped.insert(attempt);
                }
                other => other?,
            }
        }
        if manifest.daily != before {
            self.context.commit(table, day, &mut manifest).await?;
        }
        self.outlines.remember(table, day, &manifest);
        self.context.storage.delete(dropped).await
    }

    /// Builds and stores a daily object, and records it in `manifest`.
    async fn build_daily(
        &mut self,
        manifest: &mut Manifest,
        table: Table,
        day: Day,
        kind: DailyKind,
        parts: &[(Hour, MergedId)],
    ) -> Result<()> {
        self.crashes.step(parts.first().map(|(hour, _)| Step::new(table, *hour)));
        let wanted = manifest.merged_by_hour(day).filter(|(hour, merged)| parts.contains(&(*hour, merged.id)));
        let found = Vec::from_iter(wanted.map(|(hour, merged)| self.object(table, hour, merged)));
        let metas = found.iter().map(|object| object.part(kind).cloned().ok_or(Error::Conflict));
        let downloads = download(&self.context.storage, metas.collect::<Result<_>>()?).map_ok(|(_, bytes)| bytes);
        let contents: Vec<Bytes> = downloads.try_collect().await?;
        // A daily object combines either the merged objects themselves, or one kind of their side objects, such as
        // summaries or rollups.
        let object = match kind.0 {
            Some(side) => combine_sides(table, side, contents, self.context.settings.compression_level)?,
            None => {
                let mut merger =
                    self.context.codec.merger(table, if is_joined(table) { Reading::Lazy } else { Reading::Eager })?;
                for content in contents {
                    merger.add(content)?;
                    if merger.held_bytes() > self.context.limits.memory_bytes / ROWS_MEMORY_FRACTION {
                        return Err(ParquetError::General("it needs more than `warehouse.memory`".to_owned()).into());
                    }
                }
                merger.finish()?.object
            }
        };
        let id = MergedId::new(manifest.version + 1, self.context.random());
        let size = object.len() as u64;
        let daily = StoredDaily { id, created_at: self.context.now(), parts: parts.len(), size, index_size: 0 };
        self.context.storage.put(&id.daily_key(table, day, kind.0), object).await?;
        // Mark each part with the daily object's ID. A part that changes loses its mark, and the next commit then drops
        // the outdated daily object.
        for (hour, part) in parts {
            for merged in manifest.hour_mut(*hour).merged.iter_mut().filter(|merged| merged.id == *part) {
                merged.sides.insert(kind.name(), StoredSide { id, size: 0 });
            }
        }
        manifest.daily.insert(kind.name(), daily);
        Ok(())
    }

    /// Returns a merged object with its current location: in the table if it has replaced its inputs, or else in
    /// `merged/`.
    fn object(&self, table: Table, hour: Hour, merged: &Merged) -> Object {
        let mut object = Resolver { storage: &self.context.storage, table, hot: None }.copy(hour, merged);
        if merged.state == State::Replaced {
            object.meta.location = self.context.storage.path(&object.path.key());
        }
        object
    }
}

/// Returns the key under which a failed build is remembered among the skipped objects. The key includes the manifest's
/// version, so the build is tried again once the day has changed.
fn attempt((table, day): (Table, Day), kind: DailyKind, manifest: &Manifest) -> (String, u64) {
    (format!("{} of {}", kind.name(), day.directory(table.name())), manifest.version)
}
