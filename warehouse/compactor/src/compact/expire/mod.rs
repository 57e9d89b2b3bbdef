//! Removes rows from an hour: those that have expired, and those that are being erased.
//!
//! An hour all of whose rows have expired is deleted unread. Otherwise each object with matching rows is overwritten
//! with the rest of it. Either way, the hour's copies and side objects leave the manifest first, since they have the
//! same rows. `cap` decides which hours expire early for lack of room, and `sweep` expires what belongs to no hour.
pub(super) mod cap;
pub(super) mod notice;
pub(super) mod rewrite;
pub(super) mod sweep;

use super::action::Action;
use super::context::{Context, SkippedObjects, UnreadableInput};
use super::integrity::history::{history_of, note_erased};
use super::integrity::rows::Recording;
use super::plan::rules::{Removal, removal};
use super::report::Report;
use super::settings::{Mode, Task};
use super::soundness::CopyChecker;
use super::traces::note_traces;
use crate::catalog::{HourState, Manifest, State};
use crate::codec::RowFilter;
use crate::error::{Error, Result};
use crate::layout::Day;
use crate::read::Resolver;
use crate::storage::Listed;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use notice::Notices;
use rewrite::rewrite_objects;

/// Removes rows from the hours of one day of a table.
pub(super) struct Expirer<'a> {
    pub(super) context: &'a Context,
    pub(super) task: &'a Task<'a>,
    pub(super) table: Table,
    pub(super) day: Day,
    pub(super) skipped: &'a SkippedObjects,
    pub(super) report: &'a mut Report,
}

impl Expirer<'_> {
    /// The action that removes an hour's expired or erased rows, if there are any. Their copies are taken out of
    /// `manifest`.
    pub(super) async fn plan(
        &mut self,
        manifest: &mut Manifest,
        hour: Hour,
        objects: &[Listed],
    ) -> Result<Option<Action>> {
        if objects.is_empty() {
            return Ok(None);
        }
        let cutoffs = &self.task.cutoffs;
        let action = match removal(cutoffs, hour, manifest.hour(hour).checked_rules, self.task.erase.is_some()) {
            Removal::Nothing => return Ok(None),
            Removal::WholeHour => Action::Expire(objects.to_vec()),
            Removal::MatchingRows => {
                let filter = self.task.erase.unwrap_or(cutoffs);
                let resolver = Resolver { storage: &self.context.storage, table: self.table, hot: None };
                let visible: Vec<_> =
                    resolver.resolve(manifest, hour, objects, |_| true)?.into_iter().map(|it| it.meta).collect();
                let recording = Recording { filter, hashes: Default::default() };
                // Expired rows that return expire again.
                let counted: &dyn RowFilter = if self.task.erase.is_some() { &recording } else { filter };
                let rows = self.context.count_rows(self.table, visible.clone(), counted, self.report).await?;
                let checker = CopyChecker { context: self.context, table: self.table, cutoffs, skipped: self.skipped };
                if checker.drop_unreadable_copies(manifest.hour_mut(hour), hour, objects, self.report).await? {
                    return Box::pin(self.plan(manifest, hour, objects)).await;
                }
                if rows == 0 {
                    let state = manifest.hour_mut(hour);
                    state.checked_rules = cutoffs.rules(hour).or(state.checked_rules);
                    return Ok(None);
                }
                if Box::pin(self.must_keep_copies(manifest.hour(hour), objects)).await? {
                    return Ok(None);
                }
                self.report.erased_rows += if self.task.mode == Mode::DryRun { rows } else { 0 };
                if self.task.erase.is_some() {
                    note_erased(&self.context.storage, self.table, hour, recording.hashes.into_inner()).await?;
                    note_traces(self.context, self.table, hour.into(), visible, filter, self.report).await?;
                }
                Action::Erase(objects.to_vec())
            }
        };
        let state = manifest.hour_mut(hour);
        state.merged.retain(|merged| merged.state != State::Copy);
        state.merged.iter_mut().for_each(|merged| merged.sides.clear());
        Ok(Some(action))
    }

    /// True if a copy may be the last object that has the rows of one of its inputs, which is then reported.
    async fn must_keep_copies(&mut self, state: &HourState, listing: &[Listed]) -> Result<bool> {
        let copies = state.merged.iter().filter(|merged| merged.state == State::Copy);
        let inputs = copies.flat_map(|copy| copy.inputs_in(listing));
        let Some(UnreadableInput { key, reason }) = self.context.unreadable_input(self.table, inputs).await? else {
            return Ok(false);
        };
        self.report.note_unreadable(&key, &reason);
        self.report.errors.push((self.table, self.day, Error::OnlyInCopy(key)));
        Ok(true)
    }

    /// Carries out [`Action::Expire`].
    pub(super) async fn delete_hour(&mut self, hour: Hour, listing: &[Listed]) -> Result<()> {
        let storage = &self.context.storage;
        // The history goes first. If it outlived the objects, it would report them as lost.
        storage.delete(history_of(storage, self.table, hour).await?).await?;
        storage.delete(listing.iter().map(|it| it.meta.location.clone()).collect()).await?;
        self.report.expired += listing.len() as u64;
        Ok(())
    }

    /// Carries out [`Action::Erase`].
    pub(super) async fn remove_matching_rows(&mut self, listing: &[Listed], notices: &mut Notices) -> Result<()> {
        let filter = self.task.erase.unwrap_or(&self.task.cutoffs);
        rewrite_objects(self.context, listing, filter, false, self.task.mode, notices, self.report).await.map(drop)
    }
}
