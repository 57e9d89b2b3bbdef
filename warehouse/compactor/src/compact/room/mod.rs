//! Makes room on a volume that is too full for a commit.
//!
//! Normally the compactor first commits that an object is no longer used, takes the object out of the Iceberg export
//! that other engines read, waits for running queries, and only then deletes the object. But a full volume takes no
//! commit, so retention could never free any space. When a pass fails for lack of space, this module therefore:
//!
//! 1. deletes the objects whose rows are all due to go, without a commit;
//! 2. deletes old manifests and unused merged objects, and if necessary, objects that can be built again;
//! 3. runs the pass again, which records the deletions.
//!
//! This exception is safe because no row is lost that the commit would have kept. The module `note` tells other
//! compactors about the deletions, and `snapshot` keeps the Iceberg export readable.
mod note;
mod snapshot;

use super::Compactor;
use super::context::{Context, is_full};
use super::expire::remaining::remaining_rows;
use super::garbage::{Collect, GarbageCollector};
use super::integrity::history::history_of;
use super::plan::rules::{Removal, removal};
use super::report::Report;
use super::settings::{Cutoffs, Mode};
use super::traces::{matching_traces, write_trace_note};
use crate::catalog::{self, Manifest, State, Versions};
use crate::codec::RowFilter;
use crate::error::{Error, Result};
use crate::layout::{self, COPIES, Day, Kind};
use crate::read::Object;
use metlog_model::object_path::Partition;
use metlog_model::table::Table;
use metlog_model::time::{Hour, rfc3339};
use note::{FreedNote, delete_old_notes, read_freed};
use object_store::path::Path;
use snapshot::{Doomed, delete_exported, exported_paths};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The space that a pass needs to write the manifests, the export and the status.
const COMMIT_BYTES: u64 = 256 << 10;
/// A temporary file that is older than this is assumed to be abandoned, and no longer being written.
const WRITE_TIME: Duration = Duration::from_secs(60);

/// What was deleted to make room before a pass is repeated.
#[derive(Debug, Default)]
struct Room {
    report: Report,
    note: FreedNote,
    /// The size cap has deleted all hours before this one.
    deleted_before: Option<Hour>,
    /// The size of the largest object that must be written in order to remove rows. `None` if no rows are to be
    /// removed.
    rewritten_bytes: Option<u64>,
}

impl Room {
    /// Records that rows are to be removed, and that this takes a new object of `bytes`, or none if `bytes` is 0.
    fn needs(&mut self, bytes: u64) {
        self.rewritten_bytes = self.rewritten_bytes.max(Some(bytes));
    }
}

impl Compactor {
    /// Runs `pass`. If the pass runs out of space, makes room and runs the pass again. If the pass erases the rows that
    /// match a condition, `erasure` gives the table and the condition, and room is made by deleting these rows.
    pub(crate) async fn with_room(
        &mut self,
        erasure: Option<(Table, &dyn RowFilter)>,
        pass: impl AsyncFn(&mut Compactor) -> Result<Option<Report>>,
    ) -> Result<Option<Report>> {
        let notes = read_freed(&self.context.storage, &mut self.freed).await?;
        let failed = match Box::pin(pass(self)).await {
            Ok(Some(report)) if report.errors.iter().any(|(_, _, error)| is_full(error)) => report,
            Err(error) if is_full(&error) => Report::default(),
            // A report has a status only if the pass went over the whole warehouse. Such a pass has recorded in the
            // manifests all that was deleted to make room, so the notes about these deletions can go.
            Ok(Some(report)) if report.errors.is_empty() && report.status.updated_at > 0 => {
                self.freed.clear();
                return delete_old_notes(&self.context, notes).await.map(|()| Some(report));
            }
            other => return other,
        };
        let mut room = Room { report: failed, ..Room::default() };
        match erasure {
            Some((table, filter)) => {
                self.room_maker().delete_due(table, &Cutoffs::none(table), Some(filter), &mut room).await?;
            }
            None => self.delete_expired(&mut room).await?,
        }
        if self.context.export_url.is_some() {
            for table in Table::ALL {
                self.exporter().delete_unused_links(table).await?;
            }
        }
        self.room_maker().delete_spare(&room).await?;
        room.note.write(&self.context.storage, &self.freed).await;
        self.context.has_run_full = true;
        let outcome = Box::pin(pass(self)).await;
        self.context.has_run_full = false;
        let Some(mut report) = outcome? else { return Ok(None) };
        report.replaced += room.report.replaced;
        report.expired += room.report.expired;
        report.erased_rows += room.report.erased_rows;
        self.cap_outcome.deleted_before = self.cap_outcome.deleted_before.max(room.deleted_before);
        if report.errors.is_empty() && !self.lease.is_guest() {
            self.freed.clear();
            room.note.withdraw(&self.context.storage).await?;
        }
        Ok(Some(report))
    }

    /// Deletes what retention and the size cap would delete, without a commit.
    async fn delete_expired(&mut self, room: &mut Room) -> Result<()> {
        self.context.check_clock(Mode::Complete).await?;
        if self.context.settings.max_bytes.is_some() {
            // A dry run finds out which hours the size cap deletes. Run it without the compactor's lease. Otherwise the
            // run would try to renew the lease, and that write would fail on the full volume.
            let lease = std::mem::take(&mut self.lease);
            let outcome = Box::pin(self.run_tables(Mode::DryRun, &Table::ALL)).await;
            self.lease = lease;
            outcome?;
            room.deleted_before = self.cap_outcome.deleted_before;
        }
        let floor = room.deleted_before.map_or(0, Hour::start);
        if floor > 0 {
            tracing::info!("warehouse: above `warehouse.max_bytes`, so rows before {} are deleted", rfc3339(floor));
        }
        for table in Table::ALL {
            let cutoffs = self.context.cutoffs(table, floor);
            self.room_maker().delete_due(table, &cutoffs, None, room).await?;
            if !cutoffs.is_empty() {
                Box::pin(self.context.note_expiry(table, &cutoffs)).await?;
            }
        }
        Ok(())
    }

    fn room_maker(&mut self) -> RoomMaker<'_> {
        RoomMaker { context: &self.context, freed: &mut self.freed }
    }
}

/// Deletes objects without committing anything first.
struct RoomMaker<'a> {
    context: &'a Context,
    /// The objects that have been deleted, which the next pass must not report as lost.
    freed: &'a mut BTreeSet<Path>,
}

impl RoomMaker<'_> {
    /// Deletes the hours that have expired, and the objects in which every row has expired or is to be erased.
    async fn delete_due(
        &mut self,
        table: Table,
        cutoffs: &Cutoffs,
        erase: Option<&dyn RowFilter>,
        room: &mut Room,
    ) -> Result<()> {
        if cutoffs.is_empty() && erase.is_none() {
            return Ok(());
        }
        let versions = Versions::list(&self.context.storage, table).await?;
        let days = self.context.storage.days(table.name()).await?;
        for day in days.iter().copied() {
            let manifest = self.readable_manifest(&versions, day).await?;
            for hour in self.context.storage.hours(table.name(), day).await? {
                match removal(cutoffs, hour, manifest.hour(hour).checked_rules, erase.is_some()) {
                    Removal::Nothing => (),
                    Removal::WholeHour => self.delete_hour(table, hour, room).await?,
                    Removal::MatchingRows => {
                        self.delete_matching(table, hour.into(), erase.unwrap_or(cutoffs), erase.is_some(), room)
                            .await?;
                    }
                }
            }
            self.context.storage.remove_empty_directories(table, day);
            room.note.write(&self.context.storage, self.freed).await;
        }
        self.delete_matching(table, Partition::Unknown, erase.unwrap_or(cutoffs), erase.is_some(), room).await?;
        if !days.is_empty() && self.context.storage.days(table.name()).await?.is_empty() {
            self.context.keep_columns(table).await?;
        }
        Ok(())
    }

    /// Loads a day's newest manifest. A damaged manifest is treated as empty here, and the pass reports the damage
    /// later.
    async fn readable_manifest(&self, versions: &Versions, day: Day) -> Result<Manifest> {
        match catalog::load(&self.context.storage, versions.newest(day)).await {
            Err(Error::Manifest { .. } | Error::DamagedManifest(_)) => Ok(Manifest::default()),
            other => other,
        }
    }

    async fn delete_hour(&mut self, table: Table, hour: Hour, room: &mut Room) -> Result<()> {
        let storage = &self.context.storage;
        // First delete the hour's inventory, the list of its objects in `history/`. If the inventory outlived the
        // objects, they would be reported as lost.
        storage.delete(history_of(storage, table, hour).await?).await?;
        let mut doomed = Doomed::new();
        for root in layout::roots(table).flat_map(|root| [format!("{COPIES}/{root}"), root.to_owned()]) {
            let listed = storage.list(&layout::directory(&root, hour)).await?;
            if root == table.name() {
                room.report.expired += listed.len() as u64;
                self.freed.extend(listed.iter().map(|meta| meta.location.clone()));
                room.needs(0);
            }
            doomed.extend(listed.into_iter().map(|meta| (meta.location, Vec::new())));
        }
        Box::pin(delete_exported(self.context, table, Some(hour.into()), doomed)).await
    }

    /// Deletes a partition's objects in which every row matches `filter`. If only some rows of an object match, records
    /// in `room` how much space the rewrite needs.
    async fn delete_matching(
        &mut self,
        table: Table,
        partition: Partition,
        filter: &dyn RowFilter,
        is_erasure: bool,
        room: &mut Room,
    ) -> Result<()> {
        let objects = self.context.storage.list_objects(&layout::directory(table.name(), partition)).await?;
        // A guard file means that a merged object is still replacing its inputs, and some rows are present twice. Leave
        // the partition to the pass, and only note how much room the pass needs.
        if objects.iter().any(|object| matches!(Kind::from(&object.path), Kind::Guard(_))) {
            room.needs(objects.iter().map(|object| object.meta.size).max().unwrap_or_default());
            return Ok(());
        }
        // Leave an hour with an unreadable object alone. That object's rows may survive only in a merged object, which
        // would be discarded if any of its other inputs were deleted here.
        if partition != Partition::Unknown && self.context.unreadable_input(table, objects.iter()).await?.is_some() {
            return Ok(());
        }
        let mut doomed = Doomed::new();
        let mut traces = String::new();
        let mut erased_rows = 0;
        for object in objects {
            let Some(bytes) = self.context.get_unless_refused(&object.meta.location).await? else { continue };
            let Some(rest) = remaining_rows(self.context, &object, bytes, filter, &mut room.report)? else { continue };
            if rest.rows > 0 {
                room.needs(rest.object.len() as u64);
                continue;
            }
            room.needs(0);
            let metas = Vec::from_iter(is_erasure.then(|| object.meta.clone()));
            traces += &matching_traces(self.context, table, metas, filter, &mut room.report).await?;
            doomed.insert(object.meta.location, Vec::new());
            erased_rows += rest.erased_rows;
        }
        self.freed.extend(doomed.keys().cloned());
        Box::pin(delete_exported(self.context, table, partition.hour().map(Day::from), doomed)).await?;
        room.report.erased_rows += erased_rows;
        write_trace_note(self.context, partition, traces).await
    }

    /// Deletes the garbage without waiting for running queries. If there is still too little room to remove rows, also
    /// deletes objects that can be built again.
    async fn delete_spare(&self, room: &Room) -> Result<()> {
        self.context.storage.remove_temporary_files(WRITE_TIME);
        let needed = room.rewritten_bytes.map_or(0, |bytes| bytes + COMMIT_BYTES);
        let has_room = || self.context.storage.free_bytes().is_some_and(|free| free >= needed);
        for table in Table::ALL {
            let versions = Versions::list(&self.context.storage, table).await?;
            for day in versions.days() {
                match self.delete_garbage(table, day, &versions).await {
                    Ok(()) | Err(Error::Manifest { .. } | Error::DamagedManifest(_) | Error::Conflict) => (),
                    Err(error) => return Err(error),
                }
                if needed > 0 && !has_room() {
                    self.delete_derived(table, day, &self.readable_manifest(&versions, day).await?).await?;
                }
            }
        }
        if let Some(bytes @ 1..) = room.rewritten_bytes.filter(|_| !has_room()) {
            tracing::warn!("warehouse: the disk is full; removing rows may need {} KiB", (bytes + COMMIT_BYTES) >> 10);
        }
        Ok(())
    }

    /// Deletes a day's garbage. Merged objects that the Iceberg export still names are kept, since there may have been
    /// no room to update the export.
    async fn delete_garbage(&self, table: Table, day: Day, versions: &Versions) -> Result<()> {
        let collector = GarbageCollector { context: self.context, table, day, copies: &BTreeMap::new() };
        let mut garbage = collector.find(versions, Collect::WithoutGrace).await?;
        if !garbage.copies.is_empty() {
            let exported = Box::pin(exported_paths(self.context, table, day)).await?;
            garbage.copies.retain(|path| !exported.contains(path));
        }
        garbage.delete(&self.context.storage).await
    }

    /// Deletes the objects of a day that can be built again: summaries, rollups, daily objects (see `daily`), and the
    /// merged copies whose inputs are all readable.
    async fn delete_derived(&self, table: Table, day: Day, manifest: &Manifest) -> Result<()> {
        // A daily object may be the last source of a lost object's rows, so a day with losses keeps its daily objects.
        let daily = manifest.daily_files(table, day).filter(|_| !manifest.has_losses());
        let mut keys: Vec<String> = daily.map(|(key, _)| key).collect();
        let mut doomed = Doomed::new();
        let listing = self.context.storage.list_objects(&day.directory(table.name())).await?;
        for (hour, merged) in manifest.merged_by_hour(day) {
            keys.extend(merged.stored_sides(table).map(|(side, stored)| side.key(table, hour, stored.id)));
            let start = listing.partition_point(|object| object.path.partition < Partition::Hour(hour));
            let end = listing.partition_point(|object| object.path.partition <= Partition::Hour(hour));
            let inputs = || merged.inputs_in(&listing[start..end]);
            if merged.state == State::Copy
                && catalog::fingerprint(inputs()) == merged.inputs
                && self.context.unreadable_input(table, inputs()).await?.is_none()
            {
                let copy = self.context.storage.path(&merged.id.copy_key(table, hour));
                doomed.insert(copy, inputs().map(Object::from).collect());
            }
        }
        doomed.extend(keys.iter().map(|key| (self.context.storage.path(key), Vec::new())));
        Box::pin(delete_exported(self.context, table, Some(day), doomed)).await
    }
}
