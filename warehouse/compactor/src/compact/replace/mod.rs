//! Lets a merged object take the place of its inputs, but only after the object has been read back whole.
//!
//! The merged object starts as a copy outside the table. Every replacement follows the same order:
//!
//! 1. The copy is committed in the day's manifest, and then named in the Iceberg export, which other query engines
//!    read.
//! 2. Queries that began earlier get time to finish.
//! 3. `swap` puts the copy into the table, and deletes the inputs.
//!
//! The order holds for all three kinds of copy. An ordinary copy merges newly stored objects. It starts in the state
//! `Copy`, in which readers may still use the inputs instead. The other two kinds merge objects that were merged before
//! (`join`), or leave out rows (`filter`). These are committed as `Replacing` at once, a state in which readers must
//! not fall back to the inputs.
//!
//! The object is checked twice. The copy is read before the commit that starts the replacement, and is merged again if
//! damaged. The object is read again once it is in the table, before the inputs are deleted. If it is damaged there,
//! the inputs are merged again, and the result replaces both them and the damaged object. Nothing is deleted for being
//! damaged until a good substitute is committed.
pub(super) mod filter;
mod join;
mod swap;

use super::action::{Action, HourOutcome};
use super::context::{Context, SkippedObjects};
use super::plan::Planner;
use super::report::Report;
use super::settings::{Mode, Task};
use super::soundness::CopyChecker;
use super::work::{Job, JobResult, JobRunner};
use crate::catalog::{self, HourState, Manifest, Merged, State};
use crate::error::{Error, Result};
use crate::layout::{Day, MergedId};
use crate::storage::Listed;
use futures::{StreamExt, TryStreamExt, stream};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use std::collections::BTreeSet;

/// Replaces the objects of one day of a table with merged objects.
pub(super) struct Replacer<'a> {
    pub(super) context: &'a Context,
    pub(super) task: &'a Task<'a>,
    pub(super) table: Table,
    pub(super) day: Day,
    /// When the work on this day started, in µs.
    pub(super) started_at: i64,
    pub(super) planner: Planner<'a>,
    pub(super) runner: JobRunner<'a>,
    pub(super) skipped: &'a mut SkippedObjects,
    /// The merged objects that failed their check after being copied into the table. These objects are merged again
    /// when their hour is next planned.
    pub(super) unsound: &'a mut BTreeSet<MergedId>,
    pub(super) report: &'a mut Report,
}

impl Replacer<'_> {
    fn checker(&self) -> CopyChecker<'_> {
        CopyChecker { context: self.context, table: self.table, cutoffs: &self.task.cutoffs, skipped: self.skipped }
    }

    /// Reports the inputs of a job that could not be read, and skips these inputs from now on.
    fn note_unreadable(&mut self, job: &Job, done: &JobResult) {
        for at in done.unreadable.keys() {
            done.report_input(*at, &job.inputs[*at].0, self.context, self.report);
            self.skipped.insert(job.inputs[*at].clone());
        }
    }

    /// Reads a job's copy back to check for damage, and returns the copy's entry for the manifest.
    async fn read_back(&self, job: &Job, mut done: JobResult, listing: &[Listed]) -> Result<Merged> {
        let hour = Hour(job.hour);
        let cover = job.cover(&done);
        let copy = done.copy.take().ok_or(Error::Conflict)?;
        let mut merged =
            Merged { state: State::Replacing, ..copy.entry(self.context.now(), Default::default(), cover) };
        merged.inputs = catalog::fingerprint(merged.inputs_in(listing));
        let checker = self.checker();
        if self.task.mode != Mode::DryRun && !checker.is_sound(checker.copy_of(hour, &merged), &merged, listing).await?
        {
            return Err(Error::BadWrite(merged.id.copy_key(self.table, hour)));
        }
        Ok(merged)
    }

    /// Adds a merged object that is `Replacing` to `state`, and removes the entries that have any of the same rows.
    fn start(&self, state: &mut HourState, hour: Hour, merged: Merged) {
        state.merged.retain(|other| {
            let is_outdated = other.state == State::Copy && other.cover.overlaps(&merged.cover);
            !is_outdated && !merged.cover.contains(&other.id.path(self.table, hour))
        });
        state.merged.push(merged);
        state.epoch += 1;
    }

    /// Reads back the copies that have just `started` replacing, and returns what the hour needs next.
    ///
    /// A damaged copy is removed from `state`, so that its inputs are merged again. A copy that the store refuses to
    /// deliver, such as an archived one, goes back to the state `Copy`. Returns `None` if the store has refused all of
    /// the copies.
    pub(super) async fn confirm_replacing(
        &mut self,
        state: &mut HourState,
        hour: Hour,
        listing: &[Listed],
        mut started: Vec<MergedId>,
    ) -> Result<Option<HourOutcome>> {
        let now = self.context.now();
        self.runner.lease.renew(&self.context.storage, now).await?;
        let check = async |merged: &Merged| {
            let is_sound = self.checker().is_sound(self.checker().copy_of(hour, merged), merged, listing).await;
            Result::Ok((merged.id, merged.created_at, self.context.skip_refused(is_sound)?))
        };
        let checks = stream::iter(state.merged.iter().filter(|merged| started.contains(&merged.id))).map(&check);
        let checks: Vec<_> = checks.buffered(self.runner.workers()).try_collect().await?;
        let mut bad = Vec::new();
        for (id, created_at, is_sound) in checks.into_iter().filter(|(.., is_sound)| *is_sound != Some(true)) {
            started.retain(|other| *other != id);
            if is_sound.is_some() {
                state.merged.retain(|merged| merged.id != id);
                bad.push((id, created_at));
            } else if let Some(refused) = state.merged.iter_mut().find(|merged| merged.id == id) {
                refused.state = State::Copy;
                refused.is_held = true;
            }
        }
        if started.is_empty() && bad.is_empty() {
            return Ok(None);
        }
        state.pending_since = Some(state.listed_at);
        if !started.is_empty() {
            return Ok(Some(HourOutcome::Act(Action::Replace(listing.to_vec(), started))));
        }
        // Merge again only if the damaged copy is from an earlier run of the compactor. A store that damages every new
        // copy would otherwise keep this run in a loop.
        let Some((id, _)) = bad.iter().find(|(_, created_at)| *created_at >= self.started_at) else {
            return Ok(Some(HourOutcome::MoreToMerge));
        };
        self.report.errors.push((self.table, self.day, Error::BadWrite(id.copy_key(self.table, hour))));
        Ok(Some(HourOutcome::Finished))
    }

    /// Returns the action that continues the hour's replacements, if any is due. A replacement that was found damaged
    /// in the table is first merged again.
    pub(super) async fn resume_replacing(
        &mut self,
        manifest: &mut Manifest,
        hour: Hour,
        listing: &[Listed],
    ) -> Result<Option<Action>> {
        let version = manifest.version + 1;
        let state = manifest.hour_mut(hour);
        let mut due = self.planner.due_swaps(state, hour, listing);
        let unsound = &mut *self.unsound;
        if let Some(bad) = state.merged.iter().find(|it| due.contains(&it.id) && unsound.remove(&it.id)).cloned() {
            if self.task.cutoffs.expires_all(hour) {
                state.merged.clear();
                return Ok(Some(Action::Expire(listing.to_vec())));
            }
            let substitute = self.merge_again(state, hour, &bad, listing, version).await?;
            due.push(substitute.ok_or_else(|| Error::BadReplacement(bad.id.path(self.table, hour).key()))?);
        }
        Ok((!due.is_empty()).then(|| Action::Replace(listing.to_vec(), due)))
    }
}
