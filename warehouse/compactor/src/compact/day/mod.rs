//! The work on one day of a table. The work is done in *cycles*, each of which has these steps:
//!
//! 1. Read the day's newest manifest.
//! 2. List and plan the hours, and run their merge jobs.
//! 3. Commit the next version of the manifest.
//! 4. Take the objects that step 5 deletes out of the export.
//! 5. Act: replace or delete objects in the table.
//!
//! A cycle's decisions rest on listings made after step 1, and the commit fails if another compactor has committed
//! since. An hour that was acted on is planned again in the next cycle, until nothing is left to do. For an hour that
//! has expired:
//!
//! ```text
//! cycle 1    list web-7 and web-8, commit that the hour has expired, delete both objects
//! cycle 2    list nothing, commit that the hour is empty
//! ```
//!
//! An original that appears after an hour's first listing is left to the next pass. Listeners that store late rows
//! would otherwise keep the hour from ever being finished.
//!
//! `hour` has the order of the steps for one hour, `preview` has the same steps for a dry run, and `components`
//! constructs the helpers that carry out the steps, each with the state that it needs.
mod components;
mod describe;
mod hour;
mod preview;

use super::Compactor;
use super::action::{Action, HourOutcome};
use super::crashes::Step;
use super::export::Release;
use super::garbage::{Collect, Garbage, tidy};
use super::merge::UncommittedCopy;
use super::refusals::is_refused_request;
use super::report::Report;
use super::settings::{Mode, Task};
use crate::catalog::{self, CLOCK_LEAD_MICROS, Cover, Expired, HourState, Manifest, Merged, State, Versions};
use crate::error::{Error, Result};
use crate::layout::Day;
use metlog_model::object_path::Partition;
use metlog_model::table::Table;
use metlog_model::time::{Hour, SECOND};
use object_store::path::Path;
use std::collections::{BTreeMap, BTreeSet};

/// A cycle starts no further work after this many µs, which bounds the work that a kill or a conflict wastes.
const CYCLE_MICROS: i64 = 30 * SECOND;
/// A cycle also ends when its actions name this many objects, which bounds memory.
const CYCLE_OBJECTS_MAX: usize = 50_000;
/// A cycle plans no further hour once it has this many jobs.
const CYCLE_JOBS: usize = 64;
/// The pass abandons a day after more than this many conflicts.
const CONFLICTS_MAX: usize = 8;
/// The pass also abandons a day after more than this many actions on one hour.
const ACTIONS_MAX: usize = 12;
/// The length of a *hold*, in µs: the time for which background passes keep away from a day in which rows are being
/// erased.
const HOLD_MICROS: i64 = 15 * 60 * SECOND;

/// Runs the cycles for one day of a table.
pub(super) struct DayJob<'j> {
    compactor: &'j mut Compactor,
    task: &'j Task<'j>,
    table: Table,
    day: Day,
    report: &'j mut Report,
    /// The markers, which were listed before any hour was, and are deleted once their hour is finished. An hour with an
    /// entry here is planned even if the entry is empty.
    markers: BTreeMap<Hour, Vec<Path>>,
    /// The originals in this job's first listing of each hour. Originals that appear later are left to the next pass.
    first_listed: BTreeMap<Hour, Cover>,
    /// The number and size of the expired objects that this job has deleted, and not yet added to the manifest's
    /// totals.
    expired: Expired,
    /// The copies written in this cycle.
    uncommitted: Vec<UncommittedCopy>,
    /// The day's copies, summaries and rollups at the start of this cycle, with their sizes.
    copies: BTreeMap<Path, u64>,
    /// The hour that is being planned or acted on.
    current_hour: Option<Hour>,
    /// False if this pass has read too many footers already, and leaves recording row counts (see `describe`) to a
    /// later pass.
    may_describe: bool,
    /// When this job started, in µs.
    started_at: i64,
    /// True if the last cycle ran out of time before all due merges were done.
    is_behind: bool,
}

impl<'j> DayJob<'j> {
    pub(super) fn new(
        compactor: &'j mut Compactor,
        task: &'j Task<'j>,
        table: Table,
        day: Day,
        markers: BTreeMap<Hour, Vec<Path>>,
        report: &'j mut Report,
    ) -> DayJob<'j> {
        DayJob {
            started_at: compactor.context.now(),
            may_describe: task.mode != Mode::Background || compactor.pace.described < describe::FOOTERS_MAX,
            compactor,
            task,
            table,
            day,
            report,
            markers,
            first_listed: BTreeMap::new(),
            expired: Expired::default(),
            uncommitted: Vec::new(),
            copies: BTreeMap::new(),
            current_hour: None,
            is_behind: false,
        }
    }

    /// Works on the day until nothing is left to do. `exists` tells whether the table has a directory for the day.
    pub(super) async fn run(mut self, versions: &Versions, exists: bool) -> Result<()> {
        // Boxed, like other large futures, to spare the stack.
        match Box::pin(self.run_cycles(versions, exists)).await {
            Err(Error::DamagedManifest(key)) if self.task.mode != Mode::DryRun => {
                tracing::warn!("warehouse: {key} is damaged, so it is rebuilt from the objects");
                let versions = catalog::rebuild(&self.compactor.context.storage, self.table, self.day).await?;
                Box::pin(self.run_cycles(&versions, exists)).await?;
            }
            other => other?,
        }
        // An erasure fails if matching rows may survive in an object that it cannot rewrite. That is either a damaged
        // object, or a copy that is kept only so that a lost object can be repaired from it.
        let outline = self.compactor.outlines.days.get(&(self.table, self.day)).filter(|_| self.task.erase.is_some());
        let mut losses = outline.into_iter().flat_map(|outline| {
            let unreachable = self.day.hours().map(|hour| (hour, &outline.head.hour(hour).losses));
            let unreachable =
                unreachable.filter(|(hour, losses)| outline.hour(*hour).has_lost_merged || !losses.damaged.is_empty());
            unreachable.flat_map(|(hour, losses)| losses.iter(self.table, hour))
        });
        losses.next().map_or(Ok(()), |loss| Err(Error::Lost(loss)))
    }

    /// Finds the hours that need work, and runs cycles until all are finished or the day has to be abandoned.
    async fn run_cycles(&mut self, versions: &Versions, exists: bool) -> Result<()> {
        let key = (self.table, self.day);
        // A large manifest should also be stored as a split. The split is missing if an earlier release committed the
        // manifest, if the compactor was killed after the commit, or if the manifest comes from a backup. Only a
        // background pass needs to add the split here. A command commits the day again anyway, which writes the split.
        if self.task.mode == Mode::Background && self.compactor.context.lacks_split(versions, self.day) {
            Box::pin(self.add_split(versions)).await?;
        }
        self.compactor.outlines.refresh(&self.compactor.context.storage, self.table, self.day, versions).await?;
        let outline = self.compactor.outlines.days.get(&key).cloned().unwrap_or_default();
        let is_empty = |hour| !outline.head.hour(hour).expects_objects() && outline.head.hour(hour).summary_bytes == 0;
        // A day whose objects are all gone needs no cycle. Its manifest is kept, so that the day's version numbers are
        // never used twice.
        let is_gone = !exists && self.markers.is_empty() && self.day.hours().all(is_empty);
        let age_max = self.compactor.pace.listing_age_max();
        let is_wanted = |hour: Hour| self.markers.contains_key(&hour) || self.is_description_due(&outline, hour);
        let needs_planning = |hour: Hour| self.planner().needs_planning(hour, &outline, is_wanted(hour), age_max);
        let mut queue: BTreeSet<Hour> = self.day.hours().filter(|hour| needs_planning(*hour)).collect();
        if queue.is_empty() || (is_gone && self.task.erase.is_none()) {
            if self.task.mode != Mode::DryRun {
                let garbage = self.garbage().find(versions, Collect::IfDue).await?;
                self.release_and_collect(garbage, &[], &[]).await?;
            }
            return Ok(());
        }
        let sealed = queue.iter().map(|hour| outline.head.hour(*hour)).filter(|state| state.is_sealed);
        self.compactor.pace.relisted += sealed.map(|state| state.listed.objects).sum::<u64>();
        let mut conflicts = 0;
        let mut actions = BTreeMap::<Hour, usize>::new();
        while !queue.is_empty() {
            let counts = (self.report.replaced, self.report.expired, self.report.erased_rows);
            let outcome = self.cycle(&mut queue).await;
            if outcome.is_err() && self.task.mode == Mode::DryRun {
                // Undo this cycle's counts, because the next cycle counts the same hours again.
                (self.report.replaced, self.report.expired, self.report.erased_rows) = counts;
            }
            self.compactor.crashes.step(None);
            match (outcome, self.current_hour.take()) {
                (Ok(acted), _) => {
                    // `ACTIONS_MAX` is only meant to stop an hour that makes no progress. Removing rows is progress, so
                    // count this cycle's actions only if the cycle has removed no rows.
                    let cost = usize::from(self.report.erased_rows == counts.2);
                    acted.into_iter().for_each(|hour| *actions.entry(hour).or_default() += cost);
                }
                (Err(Error::Conflict), _) => {
                    conflicts += 1;
                    Box::pin(self.hold_for_erasure()).await?;
                }
                // The store refuses to deliver an object, for example an archived one. That blocks only the object's
                // own hour, so go on with the other hours.
                (Err(Error::Refused { key, cause }), Some(hour)) => {
                    self.compactor.context.refusals.note(&key, &cause);
                    queue.remove(&hour);
                }
                (Err(error), _) => return Err(error),
            }
            if conflicts > CONFLICTS_MAX || actions.values().any(|count| *count > ACTIONS_MAX) {
                return Err(Error::Conflict);
            }
        }
        if !actions.is_empty() {
            match self.compactor.outlines.days.get(&key).is_some_and(|outline| outline.head.expired.objects > 0) {
                true => self.compactor.context.storage.remove_empty_directories(self.table, self.day),
                false => self.compactor.context.storage.remove_empty_derived_directories(self.table, self.day),
            }
        }
        Ok(())
    }

    /// In an erasure, asks background passes to leave the day alone, so that their commits cause no further conflicts.
    async fn hold_for_erasure(&mut self) -> Result<()> {
        if self.task.erase.is_none() {
            return Ok(());
        }
        let context = &self.compactor.context;
        let hold = async {
            let versions = Versions::list(&context.storage, self.table).await?;
            let mut manifest = catalog::load(&context.storage, versions.newest(self.day)).await?;
            manifest.held_until = context.now() + HOLD_MICROS;
            context.commit(self.table, self.day, &mut manifest).await
        };
        match hold.await {
            Ok(_) | Err(Error::Conflict) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Deletes the `garbage`, the files that no query needs any more. First updates the Iceberg export, so that it
    /// names neither the garbage nor the objects that the `actions` will delete.
    ///
    /// In the `waiting` hours, the commit has just told readers to stop using some objects, which are deleted only
    /// after running queries have had time to finish. These hours are exported now as well. Otherwise other engines
    /// would go on starting queries on these objects until the whole table is exported, which may be a long time away.
    ///
    /// Returns false if the export has failed, in which case nothing may be deleted. Merging goes on even if the export
    /// or the deletion fails.
    async fn release_and_collect(
        &mut self,
        garbage: Garbage,
        actions: &[(Hour, Action)],
        waiting: &[Hour],
    ) -> Result<bool> {
        let storage = self.compactor.context.storage.clone();
        let hours = garbage
            .hours(&storage)
            .into_iter()
            .chain(actions.iter().map(|(hour, _)| *hour))
            .chain(waiting.iter().copied());
        let is_final = actions.iter().any(|(_, action)| matches!(action, Action::Expire(_)));
        let release = Release { partitions: hours.map(Partition::Hour).collect(), is_final, ..Release::default() };
        let table = self.table;
        match self.compactor.exporter().release(table, &release).await {
            Ok(()) => (),
            Err(Error::Conflict) if actions.is_empty() && self.task.erase.is_none() => return Ok(false),
            Err(Error::Conflict) => return Err(Error::Conflict),
            Err(error) => {
                self.report.note_once(table, self.day, error);
                return Ok(false);
            }
        }
        if let Err(error) = garbage.delete(&storage).await {
            self.report.note_once(table, self.day, error);
        }
        Ok(true)
    }

    async fn add_split(&mut self, versions: &Versions) -> Result<()> {
        let Compactor { context, lease, outlines, .. } = &mut *self.compactor;
        lease.renew(&context.storage, context.now()).await?;
        let manifest = catalog::load(&context.storage, versions.newest(self.day)).await?;
        context.split(self.table, self.day, &manifest).await;
        outlines.remember(self.table, self.day, &manifest);
        Ok(())
    }

    /// Empties `uncommitted`, and adds to the report the copies that `manifest` names, since these have been committed.
    /// The result of the commit request cannot tell that: if the request succeeds but its response is lost, the retry
    /// reports a conflict.
    fn count_committed(&mut self, manifest: &Manifest) {
        let is_committed = |id| manifest.merged().any(|merged| merged.id == id);
        for copy in self.uncommitted.drain(..) {
            match copy {
                UncommittedCopy::Merged { id, new_originals } if is_committed(id) => {
                    self.report.merged += new_originals;
                    self.report.written += 1;
                }
                UncommittedCopy::Filtered { id, erased_rows } if is_committed(id) => {
                    self.report.erased_rows += erased_rows
                }
                _ => (),
            }
        }
    }

    /// Runs one cycle. Removes the finished hours from `queue`, and returns the hours that were acted on.
    async fn cycle(&mut self, queue: &mut BTreeSet<Hour>) -> Result<Vec<Hour>> {
        let storage = self.compactor.context.storage.clone();
        let versions = Versions::list(&storage, self.table).await?;
        let mut manifest = catalog::load(&storage, versions.newest(self.day)).await?;
        self.count_committed(&manifest);
        let started = self.compactor.context.now();
        self.compactor.lease.renew(&storage, started).await?;
        // An erasure holds the day, by setting `held_until`, to keep background passes away. A hold that ends too far
        // ahead is ignored, so that an eraser with a fast clock cannot block the day for longer than `HOLD_MICROS`.
        let is_held = (started + 1..=started + HOLD_MICROS + CLOCK_LEAD_MICROS).contains(&manifest.held_until);
        if (is_held && self.task.mode == Mode::Background) || self.compactor.lease.has_lost_table() {
            queue.clear();
            return Ok(Vec::new());
        }
        let (mut finished, mut actions) = self.plan_hours(&mut manifest, queue, started).await?;
        if self.task.mode == Mode::DryRun {
            queue.clear();
            self.count_committed(&manifest);
            self.compactor.outlines.remember(self.table, self.day, &manifest);
            // The compactor now remembers a manifest that was never committed. Give it an impossible version, so that
            // the next pass reads the stored manifest again.
            self.compactor.outlines.days.entry((self.table, self.day)).or_default().head.version = u64::MAX;
            return Ok(Vec::new());
        }
        let has_filtered = self.has_filtered();
        manifest.held_until =
            if has_filtered && self.task.erase.is_some() { self.compactor.context.now() + HOLD_MICROS } else { 0 };
        manifest.store_reached = self.compactor.context.clock.reached;
        manifest.expired.objects += self.expired.objects;
        manifest.expired.bytes += self.expired.bytes;
        let versions = self.compactor.context.commit(self.table, self.day, &mut manifest).await?;
        self.expired = Expired::default();
        self.compactor.lease.is_failing = false;
        self.count_committed(&manifest);
        self.compactor.outlines.remember(self.table, self.day, &manifest);
        let markers = finished.iter().filter_map(|hour| self.markers.remove(hour)).flatten().collect();
        tidy(&storage, self.table, self.day, markers, self.report).await;
        let expiring = actions.iter().filter(|(_, action)| matches!(action, Action::Expire(_)));
        let expiring: Vec<Hour> = expiring.map(|(hour, _)| *hour).collect();
        // Unused copies normally stay for a grace period, in case queries still read them. They go at once if a command
        // has removed rows that the copies may still hold, or if objects have been `freed` because the volume is full.
        let collect = match self.task.mode {
            _ if self.task.erase.is_some() || !self.compactor.freed.is_empty() => Collect::WithoutGrace,
            Mode::Complete if has_filtered || !expiring.is_empty() => Collect::WithoutGrace,
            Mode::Complete => Collect::Now,
            _ if expiring.is_empty() => Collect::IfDue,
            _ => Collect::Expired(&expiring),
        };
        let mut garbage = self.garbage().find(&versions, collect).await?;
        if self.task.mode == Mode::Complete {
            garbage.copies.extend(self.garbage().replaced_copies(&manifest, self.started_at));
            garbage.copies.sort();
            garbage.copies.dedup();
        }
        // Find the hours in which readers must stop using some objects from this commit on, because a merged object has
        // begun to replace them, or because the hour is about to be deleted.
        let is_new = |merged: &Merged| merged.state == State::Replacing && merged.id.version() == manifest.version;
        let begins_to_wait = |state: &HourState| state.merged.iter().any(is_new) || state.released_at >= Some(started);
        let waiting = Vec::from_iter(self.day.hours().filter(|hour| begins_to_wait(manifest.hour(*hour))));
        if !self.release_and_collect(garbage, &actions, &waiting).await? {
            finished.extend(actions.drain(..).map(|(hour, _)| hour));
        }
        queue.retain(|hour| !finished.contains(hour));
        if self.is_behind {
            self.compactor.backlog().publish_backlog(self.table, |hour| queue.contains(&hour)).await?;
        }
        let mut acted = Vec::new();
        for (hour, action) in actions {
            self.turn_to(hour);
            Box::pin(self.rescuer().keep_unique_rows(&manifest, hour, &action)).await?;
            match self.act(hour, action, manifest.hour(hour)).await {
                Ok(()) => acted.push(hour),
                // One locked object must not keep the other hours from being finished.
                Err(error) if is_refused_request(&error) => {
                    self.report.errors.push((self.table, self.day, error));
                    queue.remove(&hour);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(acted)
    }

    /// Records the hour that is being worked on, so that a crash or a refusal is attributed to that hour.
    fn turn_to(&mut self, hour: Hour) {
        self.current_hour = Some(hour);
        self.compactor.crashes.step(Some(Step::new(self.table, hour)));
    }

    /// True if this cycle has written a copy that leaves out rows.
    fn has_filtered(&self) -> bool {
        self.uncommitted.iter().any(|copy| matches!(copy, UncommittedCopy::Filtered { .. }))
    }

    /// Plans hours, newest first, until the cycle reaches one of its limits, and runs their merge jobs. Returns the
    /// finished hours, and the actions that other hours need.
    async fn plan_hours(
        &mut self,
        manifest: &mut Manifest,
        queue: &BTreeSet<Hour>,
        started: i64,
    ) -> Result<(Vec<Hour>, Vec<(Hour, Action)>)> {
        let storage = self.compactor.context.storage.clone();
        // For more than two hours, first ask which hours have a directory, which saves listing the others.
        let existing = if queue.len() > 2 { Some(storage.hours(self.table.name(), self.day).await?) } else { None };
        // Avoid listing the copies if possible. A day without merged objects has copies only if its manifests were
        // deleted, or if copies are kept for lost objects.
        let lists_copies = manifest.version == 0
            || manifest.merged().next().is_some()
            || manifest.has_losses()
            || self.task.mode != Mode::Background;
        let copies = if lists_copies { storage.list_copies(self.table, self.day).await? } else { BTreeMap::new() };
        manifest.drop_lost_daily(self.table, self.day, |key| copies.get(&storage.path(key)).copied());
        let is_unlisted = |hour: &Hour| manifest.hour(*hour).listed_at == 0;
        if self.task.mode != Mode::Background || queue.iter().any(is_unlisted) {
            Box::pin(self.history().recall_inventories(manifest)).await?;
        }
        let mut outcomes = Vec::new();
        let mut jobs = Vec::new();
        let mut objects = 0;
        // A dry run does all hours in one cycle, because it commits nothing that another cycle could start from.
        let deadline = if self.task.mode == Mode::DryRun { i64::MAX } else { started + CYCLE_MICROS };
        for hour in queue.iter().copied().rev() {
            let now = self.compactor.context.now();
            self.compactor.lease.renew(&storage, now).await?;
            self.turn_to(hour);
            let is_absent = existing.as_ref().is_some_and(|existing| !existing.contains(&hour));
            let listing =
                self.list(hour, (is_absent && manifest.hour(hour).summary_bytes == 0).then_some(started)).await?;
            let outcome = self.plan_hour(manifest, hour, listing, &copies).await?;
            match &outcome {
                HourOutcome::Act(action) => objects += action.objects(),
                HourOutcome::Merge(merges, listing) => {
                    jobs.extend(merges.jobs.iter().cloned());
                    objects += listing.len();
                }
                HourOutcome::Finished | HourOutcome::MoreToMerge => (),
            }
            outcomes.push((hour, outcome));
            // On a disk that is nearly full, the inputs of one copy must go before the next is written.
            let is_cramped =
                self.task.mode != Mode::DryRun && self.has_filtered() && self.compactor.context.is_low_on_disk();
            if is_cramped
                || objects >= CYCLE_OBJECTS_MAX
                || jobs.len() >= CYCLE_JOBS
                || self.compactor.context.now() >= deadline
            {
                break;
            }
        }
        self.copies = copies;
        let results = self.merger().run_jobs(&jobs, deadline).await?;
        self.is_behind = results.iter().any(Option::is_none) || (!jobs.is_empty() && outcomes.len() < queue.len());
        let mut finished = Vec::new();
        let mut actions = Vec::new();
        let mut results = results.into_iter();
        for (hour, mut outcome) in outcomes {
            if let HourOutcome::Merge(merges, listing) = outcome {
                self.turn_to(hour);
                let version = manifest.version + 1;
                let state = manifest.hour_mut(hour);
                let unreadable = self.report.unreadable.len();
                let has_more = self.merger().enter(state, &listing, &merges, &mut results).await?;
                // If a job has found an unreadable object, leave the hour to the next cycle, which records the damage.
                if has_more || self.report.unreadable.len() > unreadable {
                    continue;
                }
                outcome = self.conclude(state, hour, listing, version).await?;
            }
            match outcome {
                HourOutcome::Finished => finished.push(hour),
                HourOutcome::Act(action) => actions.push((hour, action)),
                HourOutcome::Merge(..) | HourOutcome::MoreToMerge => (),
            }
        }
        self.current_hour = None;
        Ok((finished, actions))
    }
}
