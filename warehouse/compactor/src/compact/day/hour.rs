//! The steps that the compactor takes for one hour, in order. The steps run within a cycle. If a step needs the cycle's
//! commit before work can go on, the hour's later steps wait for the next cycle:
//!
//! 1. Compare the listing with the manifest, and heal damaged objects where possible.
//! 2. Finish replacing the inputs of merged objects, delete objects that no reader uses, or remove rows that have
//!    expired or are being erased.
//! 3. Merge originals into copies. Then build any missing summaries and rollups.
//! 4. Let the copies that are due start to replace their inputs, or merge the table's small merged objects again.
//! 5. Write the list of the hour's objects to `history/`, and record row counts (see `describe`). Then seal the hour.
use super::DayJob;
use crate::catalog::{HourState, Manifest, Versions};
use crate::compact::action::{Action, HourOutcome};
use crate::compact::expire::Due;
use crate::compact::integrity::notes::release_if_recent;
use crate::compact::moves::has_unfinished_piece;
use crate::compact::plan::Listing;
use crate::compact::plan::rules::leftovers;
use crate::compact::settings::Mode;
use crate::error::{Error, Result};
use crate::layout::{self, Kind};
use crate::storage::Listed;
use metlog_model::object_path::ObjectPath;
use metlog_model::time::Hour;
use metlog_model::trace_summary;
use metlog_store::MOVED;
use object_store::path::Path;
use std::collections::BTreeMap;

impl DayJob<'_> {
    /// Lists an hour. `absent_at` is the time at which this cycle found that the hour has no directory. If that time is
    /// given, an empty listing is returned without a request.
    pub(super) async fn list(&mut self, hour: Hour, absent_at: Option<i64>) -> Result<Listing> {
        let mut listing =
            Listing { started_at: absent_at.unwrap_or(self.compactor.context.now()), ..Listing::default() };
        if absent_at.is_some() {
            return Ok(listing);
        }
        listing.modified_at = self.compactor.context.storage.modified_at(self.table, hour);
        // List the trace summaries before the objects. A listener writes an object first, and its summary afterwards.
        // So if a summary is listed but its object is not, the object has been deleted, and the summary can go too.
        if layout::has_traces(self.table) {
            listing.summaries =
                self.compactor.context.storage.list(&layout::directory(trace_summary::NAME, hour)).await?;
        }
        listing.objects =
            self.compactor.context.storage.list_with_empty(&layout::directory(self.table.name(), hour)).await?;
        listing
            .objects
            .iter()
            .for_each(|object| self.compactor.outlines.note_segment(&object.path.listener, object.path.segment));
        Ok(listing)
    }

    /// Brings the hour's state in `manifest` up to date, and returns what the hour needs next. `copies` has the paths
    /// and sizes of the day's stored copies.
    pub(super) async fn plan_hour(
        &mut self,
        manifest: &mut Manifest,
        hour: Hour,
        mut listing: Listing,
        copies: &BTreeMap<Path, u64>,
    ) -> Result<HourOutcome> {
        let version = manifest.version;
        let state = manifest.hour_mut(hour);
        let known = state.known();
        let has_new_piece = listing.objects.iter().any(|it| it.path.listener == MOVED && !known.contains(&it.path));
        if has_new_piece && has_unfinished_piece(&self.compactor.context.storage, self.table, &listing.objects).await? {
            // Rows are being moved to this hour from the unknown partition (see `moves`). Readers ignore the new piece
            // until the move is finished, so leave the hour alone. The move also writes a marker. The markers of a
            // finished hour are normally deleted, but this one is still needed. So take the hour out of `self.markers`,
            // the markers to delete.
            self.markers.remove(&hour);
            return Ok(HourOutcome::Finished);
        }
        // The hour has expired, but other engines may still be reading it through the export. For now, only record when
        // the hour leaves the export. A later run of the compactor deletes the objects.
        if self.planner().waits_to_expire(hour, state, &listing.objects) {
            state.released_at.get_or_insert(listing.started_at);
            self.markers.remove(&hour);
            return Ok(HourOutcome::Finished);
        }
        state.is_expired |= self.task.cutoffs.expires_all(hour);
        // An hour that was never listed may still have copies, if the catalog has been lost. Enter these copies in the
        // manifest, so that they are kept if their originals are lost too. That is skipped while rows are being erased,
        // because such copies may hold rows to erase, and must be deleted.
        if state.listed_at == 0 && self.task.erase.is_none() {
            self.compactor.surveyor().add_unknown_copies((self.table, hour), state, copies, &listing.objects).await?;
        }
        let unreadable = &self.report.unreadable;
        Box::pin(self.compactor.surveyor().survey((self.table, hour), state, &mut listing.objects, copies, unreadable))
            .await?;
        let healed = Box::pin(self.compactor.healer().heal_all(&state.losses, self.task.mode, self.report)).await?;
        if !healed.is_empty() {
            state.losses.damaged.retain(|key, _| !healed.contains(key));
            listing = self.list(hour, None).await?;
            if has_unfinished_piece(&self.compactor.context.storage, self.table, &listing.objects).await? {
                return Err(Error::Conflict);
            }
            let unreadable = &self.report.unreadable;
            Box::pin(self.compactor.surveyor().survey(
                (self.table, hour),
                state,
                &mut listing.objects,
                copies,
                unreadable,
            ))
            .await?;
        }
        self.check_guards(version, state, &listing.objects).await?;
        self.planner().reconcile(manifest.hour_mut(hour), hour, &listing, copies);
        self.first_listed.entry(hour).or_insert_with(|| manifest.hour(hour).unmerged.clone());
        if self.task.mode == Mode::DryRun {
            return Box::pin(self.preview(manifest, hour, &listing)).await.map(|()| HourOutcome::Finished);
        }
        if let Some(action) = Box::pin(self.plan_removal(manifest, hour, &listing)).await? {
            manifest.hour_mut(hour).pending_since = Some(listing.started_at);
            return Ok(HourOutcome::Act(action));
        }
        let state = manifest.hour_mut(hour);
        let objects = listing.objects;
        let merges = self.merger().plan_merges(state, hour, &objects, version + 1).await?;
        if merges.jobs.is_empty() {
            return self.conclude(state, hour, objects, version + 1).await;
        }
        Ok(HourOutcome::Merge(merges, objects))
    }

    /// Runs the steps of [`DayJob::plan_hour`] that follow merging, for an hour that has nothing left to merge.
    /// `version` is the version of the manifest that this cycle will commit.
    pub(super) async fn conclude(
        &mut self,
        state: &mut HourState,
        hour: Hour,
        objects: Vec<Listed>,
        version: u64,
    ) -> Result<HourOutcome> {
        if Box::pin(self.side_builder().add_sides(state, hour, &objects, version)).await? {
            return Ok(HourOutcome::MoreToMerge);
        }
        let started = self.planner().start_replacing(state, hour, &objects);
        if !started.is_empty()
            && let Some(outcome) = Box::pin(self.replacer().confirm_replacing(state, hour, &objects, started)).await?
        {
            return Ok(outcome);
        }
        Box::pin(self.replacer().join(state, hour, &objects, version)).await?;
        let due = self.planner().due_swaps(state, hour, &objects);
        if !due.is_empty() {
            state.pending_since = Some(state.listed_at);
            return Ok(HourOutcome::Act(Action::Replace(objects, due)));
        }
        Box::pin(self.history().update(state, hour, &objects)).await?;
        let covered = state.covered();
        let staying: Vec<&Listed> =
            objects.iter().filter(|object| self.compactor.context.can_stay(state, &covered, object)).collect();
        Box::pin(self.describe(state, hour, &objects, &staying)).await?;
        state.seal(hour, &objects, &staying);
        Ok(HourOutcome::Finished)
    }

    /// Carries out an action that has been committed.
    pub(super) async fn act(&mut self, hour: Hour, action: Action, state: &HourState) -> Result<()> {
        match action {
            Action::Replace(listing, due) => self.replacer().replace_all(hour, state, &listing, &due).await?,
            Action::Delete(paths) => self.compactor.context.storage.delete(paths).await?,
            Action::Expire(listing) => {
                self.expirer().delete_hour(hour, &listing).await?;
                let directory = crate::layout::directory(self.table.name(), hour);
                tracing::info!(hour = directory, objects = listing.len(), "deleted by the retention or the size cap");
                self.expired.objects += listing.len() as u64;
                self.expired.bytes += state.listed.bytes;
            }
        }
        Ok(())
    }

    /// Fails if the hour has a guard that stems from a later manifest than `version`.
    ///
    /// The guard's name has a version of the manifest. If that version is later, either another compactor has committed
    /// since, or the catalog was lost during a replacement.
    async fn check_guards(&self, version: u64, state: &HourState, objects: &[Listed]) -> Result<()> {
        let is_unknown = |object: &&Listed| match Kind::from(&object.path) {
            Kind::Guard(id) => id.version() > version && !state.replacements().any(|merged| merged.holds(id)),
            _ => false,
        };
        let Some(guard) = objects.iter().find(is_unknown) else { return Ok(()) };
        let versions = Versions::list(&self.compactor.context.storage, self.table).await?;
        let is_outdated = versions.newest(self.day).is_some_and(|(newest, _)| newest > version);
        Err(if is_outdated { Error::Conflict } else { Error::UnknownGuard(guard.path.key()) })
    }

    /// True if the disk is nearly full, and this table already holds some rows twice: in a copy, and in inputs that are
    /// kept only for running queries. No further rows are removed until these inputs are gone, because each removal
    /// writes another copy, which would take the room in which a listener buffers received data.
    fn lacks_room_for_waiting_copy(&self) -> bool {
        self.compactor.context.is_low_on_disk()
            && self.planner().wait() > 0
            && (self.has_filtered() || self.compactor.outlines.is_replacing(self.table))
    }

    /// Returns the deletion or replacement that must happen before anything is merged, if there is one.
    async fn plan_removal(&mut self, manifest: &mut Manifest, hour: Hour, listing: &Listing) -> Result<Option<Action>> {
        let objects = &listing.objects;
        if let Some(action) = self.replacer().resume_replacing(manifest, hour, objects).await? {
            return Ok(Some(action));
        }
        let unused = leftovers(manifest.hour(hour), listing);
        if !unused.is_empty() {
            return Ok(Some(Action::Delete(unused)));
        }
        if !self.task.cutoffs.expires_all(hour) && self.lacks_room_for_waiting_copy() {
            return Ok(None);
        }
        let due = self.expirer().plan(manifest, hour, objects).await?;
        // Originals that have appeared since the hour's first listing are left to the compactor's next run, so that a
        // steady flow of late rows cannot keep the hour from being finished.
        let is_newcomer = |path: &ObjectPath| self.planner().is_newcomer(hour, path);
        let mut inputs = match due {
            Due::Nothing => return Ok(None),
            Due::WholeHour if objects.iter().all(|object| is_newcomer(&object.path)) => return Ok(None),
            Due::WholeHour => {
                release_if_recent(manifest.hour_mut(hour), objects, self.compactor.context.store_time());
                return Ok(Some(Action::Expire(objects.clone())));
            }
            Due::Rows(inputs) => inputs,
        };
        inputs.retain(|input| !ObjectPath::parse(&input.key).is_some_and(|path| is_newcomer(&path)));
        if inputs.is_empty() {
            return Ok(None);
        }
        // First test that the store allows deleting. A replacement that could not delete its inputs would leave its
        // guard files behind, and these files would make other engines fail for good.
        self.compactor.context.try_deleting().await?;
        let version = manifest.version + 1;
        let state = manifest.hour_mut(hour);
        let copies = Box::pin(self.replacer().remove_rows(state, (hour, version), objects, inputs)).await?;
        self.uncommitted.extend(copies);
        let due = self.planner().due_swaps(state, hour, objects);
        Ok((!due.is_empty()).then(|| Action::Replace(objects.clone(), due)))
    }
}
