//! The order of the work in one pass.
//!
//! For each table in turn, a pass:
//!
//! 1. moves rows to their hours from the unknown partition;
//! 2. works through the days, newest first (see `day`);
//! 3. updates the export.
//!
//! Then, for the whole warehouse, the pass:
//!
//! 1. checks that no object is missing that a listener has stored, and merges the trace index;
//! 2. applies the size cap;
//! 3. *sweeps*: expires the data that belongs to no hour, in the unknown partition, the trace index and kept tables;
//! 4. stores message counts, combines each quiet day's small objects into one (see `daily`), and writes the status.
//!
//! If one table fails, the error is reported and the pass goes on with the other tables. A *background* pass is one
//! that runs periodically, and skips work that is not due. A command such as `metlog compact` runs a complete pass.
//!
//! Several servers can share a pass through leases (see `lease`). One server holds the lease of the pass, and does the
//! work on the whole warehouse. The others are *guests*, and only work on the tables whose leases they get.
use super::Compactor;
use super::backlog::Pace;
use super::context::{Context, is_store_failing};
use super::crashes::Step;
use super::day::DayJob;
use super::expire::cap::{CapObstacle, CapPlan};
use super::garbage::GRACE_MICROS;
use super::integrity::indexed::IndexKeeper;
use super::integrity::notes::{Notes, read_notes};
use super::integrity::oldest::changed_hours;
use super::moves::{Extent, delete_staged};
use super::one_copy::Replacement;
use super::refusals::is_refused_request;
use super::report::{Progress, Report, STATUS_KEY, read_status};
use super::settings::{Mode, Task};
use super::shards::ShardMerger;
use super::work::remove_expired;
use crate::catalog::{self, Cover, HourState, Versions};
use crate::error::{Error, Result};
use crate::layout::{self, Day};
use metlog_model::table::Table;
use metlog_model::time::{Hour, rfc3339};
use metlog_store::checksum::encode_json;
use metlog_store::late::COMPACTOR_KEY;
use object_store::ObjectMeta;
use std::collections::BTreeSet;
use std::time::Duration;

/// The pass abandons a table once more than this many of its days have failed because of the store.
const STORE_ERRORS_MAX: usize = 3;

/// The result of a pass's work on one table.
enum Visit {
    /// The table still has no rows, so there was nothing to do.
    Empty,
    Finished,
    /// Some of the work has failed, or another server has taken the table over.
    Unfinished,
    /// Another server holds the table's lease.
    Elsewhere,
}

impl Compactor {
    /// Runs a background pass if this compactor gets a lease for the current `interval`. Returns `None` otherwise.
    pub(crate) async fn run_tables_in_turn(&mut self, interval: Duration, tables: &[Table]) -> Result<Option<Report>> {
        self.lease.removal_digest = self.replacement.removal_digest(&self.context.settings);
        if !self.lease.acquire(&self.context.storage, tables, interval, self.context.clock.unchecked()).await? {
            return Ok(None);
        }
        let mut report = self.run_tables(Mode::Background, tables).await?;
        self.retry_crashed_hours(&mut report).await;
        Ok(Some(report))
    }

    /// Runs one whole pass over `tables`.
    pub(crate) async fn run_tables(&mut self, mode: Mode, tables: &[Table]) -> Result<Report> {
        if mode != Mode::DryRun {
            self.check_store(mode).await?;
        }
        self.context.check_clock(mode).await?;
        self.forget_refusals(mode).await?;
        let mut report = Report::default();
        let mut status = read_status(&self.context.storage).await?.unwrap_or_default();
        // Sweeping reads many objects, so background passes sweep only twice a day.
        let sweeps = mode != Mode::Background
            || (self.context.store_time() - status.swept_at).abs() >= catalog::TRUST_MICROS / 2;
        self.replacement.decide(&mut self.context, mode).await?;
        report.is_low_on_memory = mode != Mode::Background && self.crashes.has_given_up();
        // List the listeners' notes before the tables, so that the listings of the tables include every noted object
        // that still exists.
        let has_notes = mode != Mode::DryRun && !self.lease.is_guest();
        let notes = if has_notes { read_notes(&self.context.storage).await? } else { Notes::default() };
        let mut finished = Vec::new();
        let mut empty = Vec::new();
        let mut visited = tables.to_vec();
        for table in tables.iter().copied() {
            let outcome = Box::pin(self.visit_table(table, mode, sweeps, &mut report)).await;
            match self.or_report(table, outcome, &mut report) {
                Some(Visit::Empty) => {
                    empty.push(table);
                    finished.push(table);
                }
                Some(Visit::Finished) => finished.push(table),
                Some(Visit::Elsewhere) => visited.retain(|other| *other != table),
                Some(Visit::Unfinished) | None => (),
            }
        }
        if self.lease.is_guest() {
            self.backlog().publish_pass(tables, &visited, &finished, &report).await;
            return Ok(report);
        }
        if mode != Mode::DryRun {
            Box::pin(self.index_keeper().enter_notes(notes, mode != Mode::Background, &mut report)).await;
            let Compactor { context, freed, outlines, index_health, lease, .. } = self;
            let mut index = IndexKeeper { context, freed, outlines, index_health };
            index.complete(lease, &mut report).await;
            ShardMerger { index, lease }.run(mode, &mut report).await;
        }
        status.tables = self.outlines.measure(&self.context, tables, &empty, &mut report).await;
        let total: u64 = status.tables.values().map(|table| table.bytes).sum();
        let cap = match self.context.settings.max_bytes.filter(|max_bytes| total > *max_bytes) {
            // The store refused to delete at the start of this pass, so merged objects have not replaced their inputs,
            // and the rows take up space twice. The size cap waits. Otherwise it would delete history to make room for
            // duplicates that the next pass may remove.
            Some(_) if self.replacement == Replacement::ByDefault(Some(false)) => {
                CapPlan::blocked_by(CapObstacle::CannotDelete)
            }
            Some(max_bytes) => self.cap_planner().plan(tables, max_bytes, &mut report).await?,
            None => CapPlan::default(),
        };
        // The cap deletes the hours before `floor`, by treating them as expired.
        let is_news = self.cap_outcome.deleted_before != cap.outcome.deleted_before;
        self.cap_outcome = cap.outcome;
        let floor = self.cap_outcome.deleted_before.map_or(0, Hour::start);
        if mode == Mode::DryRun {
            report.expired += cap.objects;
        } else if floor > 0 && is_news {
            tracing::info!("warehouse: above `warehouse.max_bytes`, so rows before {} are deleted", rfc3339(floor));
        }
        for table in tables {
            let task = Task::new(mode, self.context.cutoffs(*table, floor));
            // Go through the table again if the cap deletes hours. Also do so if an earlier pass has taken an hour out
            // of the export for the cap, and the hour is now spared and must be exported again.
            let withheld = self.outlines.withheld_hours(&self.context, *table);
            let is_spared = withheld.into_iter().any(|hour| !task.cutoffs.expires_all(hour));
            if (floor > 0 || is_spared) && mode != Mode::DryRun {
                let for_cap = Task { mode: Mode::Background, cutoffs: task.cutoffs.clone(), ..task };
                let outcome = Box::pin(self.run_and_export(&for_cap, *table, &mut report)).await;
                self.or_report(*table, outcome, &mut report);
            }
            if sweeps || !cap.to_sweep.is_empty() {
                let wanted = |meta: &ObjectMeta| sweeps || cap.to_sweep.contains(&meta.location);
                let outcome = Box::pin(self.sweep(&task, *table, &wanted, &mut report)).await;
                self.or_report(*table, outcome, &mut report);
            }
            // The export's links normally outlive their objects, for the sake of running queries. Delete the unused
            // links at once in a command, which never waits for queries, or if the disk is full.
            let may_skip_wait = mode == Mode::Complete || (mode == Mode::Background && self.context.is_disk_full());
            if may_skip_wait && self.context.export_url.is_some() {
                let outcome = self.exporter().delete_unused_links(*table).await;
                self.or_report(*table, outcome, &mut report);
            }
        }
        if sweeps {
            Box::pin(self.context.expire_kept(mode, &mut report)).await;
        }
        if mode != Mode::DryRun {
            if floor > 0 || sweeps || !cap.to_sweep.is_empty() {
                status.tables = self.outlines.measure(&self.context, tables, &empty, &mut report).await;
            }
            Box::pin(self.tally_builder().update(mode, &mut status, &mut report)).await;
            Box::pin(self.daily_builder().update(mode, tables, &mut status, &mut report)).await;
            let refused_elsewhere = self.backlog().publish_pass(tables, &visited, &finished, &report).await;
            if sweeps && let Err(error) = remove_expired(&self.context.storage, self.context.now()).await {
                tracing::warn!("warehouse: cannot delete old jobs: {error}");
            }
            status.updated_at = self.context.store_time();
            status.replaces = self.context.settings.replace_after.is_some();
            status.error = self.describe_problems(&report, refused_elsewhere);
            status.swept_at = if sweeps { status.updated_at } else { status.swept_at };
            self.context.storage.put(STATUS_KEY, encode_json(&status)).await?;
            self.context.storage.remove_temporary_files(Duration::from_micros(GRACE_MICROS.unsigned_abs()));
            report.status = status;
        }
        self.context.report_refusals(&mut report);
        Ok(report)
    }

    /// Builds the error text of the warehouse's status. `refused_elsewhere` has other servers' warnings about requests
    /// that the store has refused.
    fn describe_problems(&self, report: &Report, refused_elsewhere: Vec<String>) -> Option<String> {
        let mut refusals = self.context.refusals.warnings(report, None);
        for warning in refused_elsewhere {
            if !refusals.contains(&warning) {
                refusals.push(warning);
            }
        }
        let unfinished = report.describe_first_error(|_, error| !is_refused_request(error));
        let others = [
            report.is_low_on_disk.then(|| "the disk is nearly full, so nothing is merged".to_owned()),
            self.cap_outcome.obstacle.as_ref().map(CapObstacle::to_string),
            self.context.clock.leap_warning(&self.context.settings),
            self.index_health.warning(),
        ];
        let problems = unfinished.into_iter().chain(refusals).chain(others.into_iter().flatten());
        problems.reduce(|first, second| format!("{first}; {second}"))
    }

    /// Lets the pass retry the objects that the store has refused to deliver. A background pass forgets only the
    /// objects that the store now delivers, and any other pass forgets all refusals.
    pub(super) async fn forget_refusals(&mut self, mode: Mode) -> Result<()> {
        let Context { refusals, storage, .. } = &mut self.context;
        let keys = if mode == Mode::Background { refusals.ask_again(storage).await? } else { refusals.clear() };
        let keys = BTreeSet::from_iter(keys);
        self.skipped.retain(|(key, _)| !keys.contains(key));
        Ok(())
    }

    /// Adds the failure of one table to the report and returns `None`, so that the pass can go on to the next table.
    fn or_report<T>(&mut self, table: Table, outcome: Result<T>, report: &mut Report) -> Option<T> {
        let error = match outcome {
            Ok(value) => return Some(value),
            Err(error) => error,
        };
        self.context.note_if_refused(&error);
        self.lease.release_table();
        self.crashes.step(None);
        self.outlines.finished_tables.remove(&table);
        report.errors.push((table, Hour::of(self.context.now()).into(), error));
        None
    }

    /// Works on a table, unless the table has no rows or another server holds its lease.
    async fn visit_table(&mut self, table: Table, mode: Mode, sweeps: bool, report: &mut Report) -> Result<Visit> {
        // A table without rows needs no work. Check that before taking the lease, which costs as much as the check.
        if !sweeps && self.outlines.is_still_empty(&self.context.storage, table).await? {
            self.lease.skip_table(table);
            return Ok(Visit::Empty);
        }
        if !self.lease.acquire_table(&self.context.storage, table, self.context.clock.unchecked()).await? {
            self.outlines.observe(&self.context.storage, table).await?;
            return Ok(Visit::Elsewhere);
        }
        self.outlines.finished_tables.remove(&table);
        self.context.check_clock(mode).await?;
        let task = Task { awaits_cap: mode == Mode::Background, ..Task::new(mode, self.context.cutoffs(table, 0)) };
        Box::pin(self.run_and_export(&task, table, report)).await?;
        if mode != Mode::DryRun {
            self.tend_unpartitioned(table, mode, report).await?;
        }
        let has_failed = report.errors.iter().any(|(of, ..)| *of == table);
        if !self.lease.release_table() || has_failed {
            return Ok(Visit::Unfinished);
        }
        self.outlines.finished_tables.extend((mode != Mode::DryRun).then_some(table));
        Ok(Visit::Finished)
    }

    /// Expires the data that belongs to no hour: rows of the unknown partition, and entries of the trace index. Only
    /// the `wanted` objects are read.
    async fn sweep(
        &mut self,
        task: &Task<'_>,
        table: Table,
        wanted: &dyn Fn(&ObjectMeta) -> bool,
        report: &mut Report,
    ) -> Result<()> {
        let writes = task.mode != Mode::DryRun;
        if writes {
            delete_staged(&self.context.storage, table).await?;
        }
        if !task.cutoffs.is_empty() && self.context.list_unpartitioned(table).await?.iter().any(|it| wanted(&it.meta)) {
            self.mover().remove_rows(table, task, wanted, report).await?;
        }
        if writes && (!task.cutoffs.is_empty() || self.context.settings.max_bytes.is_some()) {
            self.index_keeper().sweep(table, &task.cutoffs, wanted, report).await?;
        }
        Ok(())
    }

    /// Checks that the store has conditional writes.
    ///
    /// The check leaves an object behind, which tells listeners that a compactor runs. Listeners then write a marker
    /// for each object that they store in an old hour, so that the hour is listed again. After one successful check, a
    /// background pass only makes sure that this object still exists, since stores charge a twelfth as much for a
    /// lookup as for a write.
    async fn check_store(&mut self, mode: Mode) -> Result<()> {
        let is_known = mode == Mode::Background && self.has_checked_store;
        if !is_known || self.context.storage.head(COMPACTOR_KEY).await?.is_none() {
            self.context.check_conditional_writes().await?;
            self.has_checked_store = true;
        }
        Ok(())
    }

    /// Moves, merges and exports the rows of a table.
    async fn run_and_export(&mut self, task: &Task<'_>, table: Table, report: &mut Report) -> Result<()> {
        let exports = task.mode != Mode::DryRun;
        // Moves come first, so that the same pass merges and exports the moved rows.
        if exports && let Err(error) = self.mover().move_rows(table, Extent::Due(task.mode), report).await {
            report.errors.push((table, Hour::of(self.context.now()).into(), error));
        }
        self.run_table(task, table, report).await?;
        // Retention removes rows by writing a merged object without them. That object cannot replace its input while
        // the input is the newest object seen from a listener, because the listener might store the input again (see
        // `replace::filter`). But this pass may since have found a newer object from that listener, in another hour,
        // and that ends the wait. A command such as `metlog compact` has no next pass to notice that, so go through the
        // table once more.
        if task.mode == Mode::Complete && self.outlines.ended_holds(table).next().is_some() {
            let again = Task { mode: Mode::Background, cutoffs: task.cutoffs.clone(), ..*task };
            Box::pin(self.run_table(&again, table, report)).await?;
        }
        if exports {
            self.exporter().export(table, &task.cutoffs, report).await;
        }
        Ok(())
    }

    /// Works through a table's days, newest first, because recent data is queried most.
    pub(super) async fn run_table(&mut self, task: &Task<'_>, table: Table, report: &mut Report) -> Result<()> {
        // Each hour with a marker here is listed, even if an earlier pass has finished it.
        let mut markers = catalog::late_markers(&self.context.storage, table).await?;
        let versions = Versions::list(&self.context.storage, table).await?;
        let mut existing = self.context.storage.days(table.name()).await?;
        // If even the newest day is expiring, the table may be left without objects. Other engines take a table's
        // columns from its files, so add an empty object.
        if task.mode != Mode::DryRun && existing.last().is_some_and(|day| task.cutoffs.expires_all(Hour(day.0 * 24))) {
            existing.push(self.context.keep_columns(table).await?);
        }
        // Also visit the days whose objects and manifests are both lost. Such a day is known only from the lists of
        // objects in `history/`.
        if task.mode != Mode::Background || versions.days().next().is_none() {
            let remembered = self.context.storage.days(&layout::history(table)).await?;
            existing.extend(remembered.into_iter().filter(|day| versions.newest(*day).is_none()));
        }
        // Also list the old hours from which a bucket's lifecycle rule has deleted objects.
        if task.mode == Mode::Background && self.context.storage.directory.is_none() {
            for hour in changed_hours(&self.context, &mut self.outlines, table, &versions, &existing).await? {
                markers.entry(hour).or_default();
            }
        }
        let late = markers.keys().map(|hour| Day::from(*hour));
        let mut days: BTreeSet<Day> = existing.iter().copied().chain(versions.days()).chain(late).collect();
        // An erasure must also reach the merged objects in `merged/`, even for a day whose directory in the table and
        // whose manifests were both deleted by hand.
        for root in layout::roots(table).filter(|_| task.erase.is_some()) {
            days.extend(self.context.storage.days(&format!("{}/{root}", layout::COPIES)).await?);
        }
        self.outlines.days.retain(|(of, day), _| *of != table || days.contains(day));
        let has_vanished = existing.is_empty() && versions.days().next().is_some();
        let mut store_errors = 0;
        self.pace = Pace::starting_at(self.context.now());
        for (days_done, day) in days.iter().copied().rev().enumerate() {
            if self.lease.has_lost_table() {
                return Ok(());
            }
            (self.on_progress)(Progress { table, days_done, days: days.len() });
            let markers = markers.split_off(&Hour(day.0 * 24));
            let job = DayJob::new(self, task, table, day, markers, report);
            match job.run(&versions, existing.contains(&day)).await {
                Ok(()) => (),
                Err(error @ Error::Predicate(_)) => return Err(error),
                Err(error) if is_store_failing(&error) && store_errors == STORE_ERRORS_MAX => return Err(error),
                Err(error) => {
                    self.context.note_if_refused(&error);
                    store_errors += usize::from(is_store_failing(&error));
                    report.errors.push((table, day, error));
                }
            }
        }
        // A bucket's lifecycle rule can delete even the empty object from which other engines take the columns of an
        // unused table. Write that object again.
        if has_vanished && task.mode != Mode::DryRun && task.erase.is_none() && !self.outlines.expects_objects(table) {
            self.context.keep_columns(table).await?;
        }
        if !self.lease.has_lost_table() && report.errors.iter().all(|(of, ..)| *of != table) {
            self.backlog().withdraw_backlog(table).await;
        }
        Ok(())
    }

    /// Brings the manifest of the unknown partition up to date, and heals its damaged objects where possible.
    async fn tend_unpartitioned(&mut self, table: Table, mode: Mode, report: &mut Report) -> Result<()> {
        self.unpartitioned().update(table, &Cover::default(), |_| ()).await?;
        let losses = self.outlines.unpartitioned.get(&table).cloned().unwrap_or_default();
        let healed = self.healer().heal_all(&losses, mode, report).await?;
        if healed.is_empty() {
            return Ok(());
        }
        let unmark = |state: &mut HourState| state.losses.damaged.retain(|key, _| !healed.contains(key));
        self.unpartitioned().update(table, &Cover::default(), unmark).await
    }

    /// Works on the hours that the pass has postponed because they crashed an earlier process.
    async fn retry_crashed_hours(&mut self, report: &mut Report) {
        for (table, hour) in self.crashes.hours_to_retry() {
            self.crashes.retried = Some(hour);
            if let Err(error) = self.retry(table, hour, report).await {
                tracing::warn!("warehouse: cannot finish {}: {error}", Step::new(table, hour));
                report.errors.push((table, hour.into(), error));
            }
            self.crashes.retried = None;
        }
    }

    async fn retry(&mut self, table: Table, hour: Hour, report: &mut Report) -> Result<()> {
        let markers = catalog::late_markers(&self.context.storage, table).await?;
        let versions = Versions::list(&self.context.storage, table).await?;
        let task = Task { awaits_cap: true, ..Task::new(Mode::Background, self.context.cutoffs(table, 0)) };
        self.pace = Pace::starting_at(self.context.now());
        DayJob::new(self, &task, table, hour.into(), markers, report).run(&versions, true).await?;
        self.backlog().withdraw_backlog(table).await;
        Ok(())
    }
}
