//! Finds the rows of an hour that have expired or are being erased.
//!
//! If all rows of an hour have expired, the hour's objects are deleted unread. Otherwise this module finds the objects
//! that have matching rows, and `replace::filter` replaces each with an object that lacks these rows. For example, if
//! the logger `debug` is kept for 7 days and all others for 30:
//!
//! ```text
//! the hour is 3 days old     nothing is due
//! the hour is 8 days old     the objects with rows of `debug` are rewritten
//! the hour is 31 days old    all objects are deleted
//! ```
//!
//! `cap` decides which hours expire early for lack of room, `counts` counts the rows of each rule, and `sweep` expires
//! the entries of the trace index.
pub(super) mod cap;
pub(super) mod counts;
mod kept;
pub(super) mod remaining;
pub(super) mod sweep;

use super::context::{Context, SkippedObjects, UnreadableInput};
use super::integrity::history::{history_of, note_erased};
use super::integrity::rows::Recording;
use super::plan::rules::{Removal, removal};
use super::replace::filter::Matching;
use super::report::Report;
use super::settings::{Mode, Task};
use super::soundness::CopyChecker;
use super::traces::note_traces;
use crate::catalog::{Cover, HourState, Manifest, State};
use crate::codec::RowFilter;
use crate::error::{Error, Result};
use crate::layout::{Day, MergedId};
use crate::read::Resolver;
use crate::storage::Listed;
use counts::Counting;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use object_store::ObjectMeta;

/// What must be removed from an hour.
pub(super) enum Due {
    Nothing,
    WholeHour,
    /// The matching rows of these objects.
    Rows(Vec<Matching>),
}

/// Finds what to remove from the hours of one day of a table.
pub(super) struct Expirer<'a> {
    pub(super) context: &'a Context,
    pub(super) task: &'a Task<'a>,
    pub(super) table: Table,
    pub(super) skipped: &'a SkippedObjects,
    pub(super) report: &'a mut Report,
}

impl Expirer<'_> {
    /// Finds what must be removed from an hour. If the whole hour has expired, its copies are removed from `manifest`.
    pub(super) async fn plan(&mut self, manifest: &mut Manifest, hour: Hour, objects: &[Listed]) -> Result<Due> {
        let state = manifest.hour_mut(hour);
        match removal(&self.task.cutoffs, hour, state.checked_rules, self.task.erase.is_some()) {
            _ if objects.is_empty() => Ok(Due::Nothing),
            Removal::Nothing => Ok(Due::Nothing),
            Removal::WholeHour => {
                self.note_expiry().await?;
                state.merged.retain(|merged| merged.state != State::Copy && !merged.is_held_back());
                state.merged.iter_mut().for_each(|merged| merged.sides.clear());
                state.checked_rules = None;
                Ok(Due::WholeHour)
            }
            Removal::MatchingRows => {
                Box::pin(self.end_holds_for_erasure(state, objects)).await?;
                // An earlier removal is still waiting to delete its inputs. The hour is read again once the inputs are
                // gone.
                if state.merged.iter().any(|it| it.state == State::Replacing && it.is_filtered && !it.is_held) {
                    return Ok(Due::Nothing);
                }
                self.find_rows(manifest, hour, objects).await
            }
        }
    }

    async fn note_expiry(&self) -> Result<()> {
        if self.task.mode == Mode::DryRun {
            return Ok(());
        }
        Box::pin(self.context.note_expiry(self.table, &self.task.cutoffs)).await
    }

    /// In an erasure, lets each held-back copy replace its inputs at once if the inputs have rows to erase.
    ///
    /// A *held-back* copy was written to remove expired rows. It does not replace its inputs while a listener might
    /// upload one of them a second time, as after a crash (see `replace::filter`). Meanwhile the expired rows are still
    /// in the inputs, but the search for rows to erase reads only the copy. So without this step, an expired row that
    /// should be erased would survive.
    async fn end_holds_for_erasure(&mut self, state: &mut HourState, objects: &[Listed]) -> Result<()> {
        let Some(filter) = self.task.erase else { return Ok(()) };
        for merged in state.merged.iter_mut().filter(|merged| merged.is_held_back()) {
            let inputs = merged.inputs_in(objects).map(|input| input.meta.clone()).collect();
            merged.is_held = self.context.count_rows(self.table, inputs, filter, self.report).await? == 0;
        }
        Ok(())
    }

    /// Reads the objects that a query would read, and returns the ones to rewrite. An erasure also records the matching
    /// rows and traces before they are removed.
    async fn find_rows(&mut self, manifest: &mut Manifest, hour: Hour, objects: &[Listed]) -> Result<Due> {
        let Expirer { context, task, table, .. } = *self;
        let cutoffs = &task.cutoffs;
        let filter = task.erase.unwrap_or(cutoffs);
        let resolver = Resolver { storage: &context.storage, table, hot: None };
        let visible = resolver.resolve(manifest, hour, objects, |_| true)?.into_iter().map(|it| it.meta).collect();
        let recording = Recording { filter, hashes: Default::default() };
        let counting = Counting::new(table, cutoffs);
        // An erasure records the hashes of the rows that it removes, so that the rows are recognised if a restore
        // brings them back. Retention needs no such record, because restored rows simply expire again.
        let counted: &dyn RowFilter = if task.erase.is_some() { &recording } else { &counting };
        let matching = context.find_matching(table, visible, counted, self.report).await?;
        if let Some(objection) = counting.doubts.objection(context, table).await? {
            self.report.note_once(table, Day::from(hour), objection);
            return Ok(Due::Nothing);
        }
        let checker = CopyChecker { context, table, cutoffs, skipped: self.skipped };
        let state = manifest.hour_mut(hour);
        if checker.drop_unreadable_copies(state, hour, objects, self.report).await? {
            return Box::pin(self.find_rows(manifest, hour, objects)).await;
        }
        // No row matches, and the store has delivered every object. Remember which retention rules were checked, so
        // that later passes need not read the hour again.
        if matching.is_empty() && !context.refusals.has_any_in(table, hour) {
            state.checked_rules = cutoffs.rules(hour).or(state.checked_rules);
        }
        let mut inputs = Vec::new();
        for (meta, rows) in &matching {
            inputs.extend(Box::pin(self.inputs_for(state, hour, objects, meta, *rows)).await?);
        }
        if inputs.is_empty() {
            return Ok(Due::Nothing);
        }
        if task.erase.is_some() {
            note_erased(&context.storage, table, hour, recording.hashes.into_inner()).await?;
            let metas = matching.into_iter().map(|(meta, _)| meta).collect();
            note_traces(context, table, hour.into(), metas, filter, self.report).await?;
        } else if task.mode != Mode::DryRun {
            self.note_expiry().await?;
            counting.log(hour);
        }
        Ok(Due::Rows(inputs))
    }

    /// Returns the objects to rewrite in order to remove `rows` matching rows from the object `meta`, which queries
    /// read.
    ///
    /// Usually `meta` itself is rewritten. But if `meta` is a copy that has not begun to replace its inputs, only the
    /// inputs with matching rows are rewritten. A warehouse that keeps its originals then keeps the unaffected ones.
    async fn inputs_for(
        &mut self,
        state: &HourState,
        hour: Hour,
        listing: &[Listed],
        meta: &ObjectMeta,
        rows: u64,
    ) -> Result<Vec<Matching>> {
        let storage = &self.context.storage;
        let input = |meta: &ObjectMeta, cover, rows| Matching {
            key: storage.key(&meta.location).to_owned(),
            size: meta.size,
            cover,
            rows,
        };
        let id = meta.location.filename().and_then(MergedId::parse);
        let Some(merged) = state.merged.iter().find(|merged| Some(merged.id) == id) else {
            return Ok(vec![input(meta, None, rows)]);
        };
        let itself = vec![input(meta, Some(merged.cover.clone()), rows)];
        match merged.state {
            State::Replaced => return Ok(itself),
            State::Replacing if merged.is_held => {
                let own = Cover::from_iter([&merged.id.path(self.table, hour)]);
                return Ok(vec![input(meta, Some(merged.cover.union(&own)), rows)]);
            }
            // The object is filtered later, once it has replaced its inputs.
            State::Replacing => return Ok(Vec::new()),
            State::Copy => (),
        }
        match self.context.unreadable_input(self.table, merged.inputs_in(listing)).await? {
            None => (),
            Some(UnreadableInput { reason: Error::Refused { .. }, .. }) => return Ok(itself),
            // Rewriting the inputs would discard the copy, which may be the last source of the unreadable input's rows.
            // So report an error, and remove nothing.
            Some(UnreadableInput { key, reason }) => {
                self.report.note_unreadable(&key, &reason);
                self.report.errors.push((self.table, Day::from(hour), Error::OnlyInCopy(key)));
                return Ok(Vec::new());
            }
        }
        let originals = merged.inputs_in(listing).map(|original| original.meta.clone()).collect();
        let filter = self.task.erase.unwrap_or(&self.task.cutoffs);
        let matching = self.context.find_matching(self.table, originals, filter, self.report).await?;
        Ok(matching.iter().map(|(meta, rows)| input(meta, None, *rows)).collect())
    }

    /// Deletes an hour that has expired.
    pub(super) async fn delete_hour(&mut self, hour: Hour, listing: &[Listed]) -> Result<()> {
        let storage = &self.context.storage;
        // First delete the hour's inventory, the list of its objects in `history/`. If the inventory outlived the
        // objects, they would be reported as lost.
        storage.delete(history_of(storage, self.table, hour).await?).await?;
        storage.delete(listing.iter().map(|it| it.meta.location.clone()).collect()).await?;
        self.report.expired += listing.len() as u64;
        Ok(())
    }
}
