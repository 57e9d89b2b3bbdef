//! An *erasure* removes the rows that match a condition from every place where a table stores them. This module can
//! also only count the matching rows.
//!
//! An erasure uses the same code that expires rows: it runs the compactor's usual pass over one table, with a filter in
//! place of the retention rules. This module puts the steps in order:
//!
//! 1. Remove the rows from the unknown partition, and then from the hours.
//! 2. Start again if another compactor has moved rows from the unknown partition to an hour in between.
//! 3. Remove the erased traces from the trace index, and update the export.
use super::Compactor;
use super::integrity::notes::read_notes;
use super::integrity::unpartitioned::{commit_unpartitioned, load_unpartitioned};
use super::moves::delete_staged;
use super::report::{Progress, Report};
use super::settings::{Cutoffs, Mode, Task};
use super::traces::forget_traces;
use crate::catalog::{self, Cover, Versions};
use crate::codec::RowFilter;
use crate::error::{Error, Result};
use crate::layout::{self, Day};
use metlog_model::object_path::Partition;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_runtime::boxed;
use object_store::ObjectMeta;
use std::time::Duration;

/// An erasure makes at most this many attempts when concurrent moves or commits force it to start again.
const ATTEMPTS_MAX: usize = 4;

impl Compactor {
    /// Counts the stored rows that [`Compactor::erase`] would erase, in [`Report::erased_rows`].
    ///
    /// # Errors
    /// If the store or the filter fails.
    #[boxed(?Send)]
    pub async fn count(&mut self, table: Table, filter: &dyn RowFilter) -> Result<Report> {
        self.forget_refusals(Mode::Complete).await?;
        let view = self.context.verified_view(table).await?;
        let days = view.days().await?;
        let mut report = Report::default();
        let versions = Versions::list(&self.context.storage, table).await?;
        let hours = days.iter().map(|day| day.hours().map(Partition::Hour).collect());
        for (days_done, partitions) in hours.chain([vec![Partition::Unknown]]).enumerate() {
            (self.on_progress)(Progress { table, days_done, days: days.len() });
            let found = view.find(&partitions).await?;
            found.losses.iter().for_each(|loss| report.note_unreadable(&loss.path.key(), &Error::Lost(loss.clone())));
            let mut objects = found.objects.into_iter().map(|object| object.meta).collect();
            if let Some(day) = days.get(days_done) {
                Box::pin(self.prefer_held_inputs(table, *day, &versions, &mut objects)).await?;
            }
            report.erased_rows += self.context.count_rows(table, objects, filter, &mut report).await?;
        }
        self.context.report_refusals(&mut report);
        Ok(report)
    }

    /// Replaces each held-back copy among a day's `objects` with the copy's inputs, so that the count includes all rows
    /// that an erasure would remove.
    ///
    /// A held-back copy lacks the expired rows of its inputs (see `replace::filter`). Other engines can still read the
    /// expired rows in the inputs, so an erasure removes matching rows there too.
    async fn prefer_held_inputs(
        &self,
        table: Table,
        day: Day,
        versions: &Versions,
        objects: &mut Vec<ObjectMeta>,
    ) -> Result<()> {
        let storage = &self.context.storage;
        let manifest = match catalog::load(storage, versions.newest(day)).await {
            Err(Error::DamagedManifest(_)) => return Ok(()),
            other => other?,
        };
        for (hour, merged) in manifest.merged_by_hour(day).filter(|(_, merged)| merged.is_held_back()) {
            let listing = storage.list_objects(&layout::directory(table.name(), hour)).await?;
            let copy = storage.path(&merged.id.copy_key(table, hour));
            if merged.is_intact(&listing) && objects.iter().any(|meta| meta.location == copy) {
                objects.retain(|meta| meta.location != copy);
                objects.extend(merged.inputs_in(&listing).map(|input| input.meta.clone()));
            }
        }
        Ok(())
    }

    /// Removes the matching rows from all stored objects of a table, and deletes the merged copies, summaries and
    /// rollups that held these rows.
    ///
    /// The erasure is complete if the report has neither errors nor unreadable objects. Otherwise, run it again.
    ///
    /// # Errors
    /// If the store or the filter fails, or the store lacks conditional writes.
    #[boxed(?Send)]
    pub async fn erase(&mut self, table: Table, filter: &dyn RowFilter) -> Result<Report> {
        let pass = async |compactor: &mut Compactor| compactor.run_erasure(table, filter).await.map(Some);
        self.with_room(Some((table, filter)), pass).await.map(Option::unwrap_or_default)
    }

    /// Erases the rows, and then the references to them in the trace index and the export.
    async fn run_erasure(&mut self, table: Table, filter: &dyn RowFilter) -> Result<Report> {
        self.context.check_conditional_writes().await?;
        self.context.check_clock(Mode::Complete).await?;
        self.forget_refusals(Mode::Complete).await?;
        let mut report = Report::default();
        let task = Task { erase: Some(filter), ..Task::new(Mode::Complete, Cutoffs::none(table)) };
        for attempt in 1..=ATTEMPTS_MAX {
            match Box::pin(self.erase_objects(&task, table, &mut report)).await {
                Err(Error::Conflict | Error::Moved(_)) if attempt < ATTEMPTS_MAX => report.errors.clear(),
                Err(error) => return Err(error),
                Ok(()) => break,
            }
        }
        if layout::has_traces(table) && report.errors.is_empty() {
            forget_traces(&self.context, &mut report).await?;
        }
        // The `freed` objects were deleted without a commit, to make room on a full volume. Record these deletions in
        // the manifests now, or the objects would be reported as lost.
        if !self.freed.is_empty() {
            self.unpartitioned().update(table, &Cover::default(), |_| ()).await?;
            let notes = read_notes(&self.context.storage).await?;
            Box::pin(self.index_keeper().enter_notes(notes, true, &mut report)).await;
        }
        let cutoffs = self.context.cutoffs(table, 0);
        self.exporter().export(table, &cutoffs, &mut report).await;
        if let Err(error) = self.exporter().delete_unused_links(table).await {
            report.errors.push((table, Hour::of(self.context.now()).into(), error));
        }
        self.context.report_refusals(&mut report);
        self.context.storage.remove_temporary_files(Duration::ZERO);
        Ok(report)
    }

    /// Erases the rows from the unknown partition, and then from the hours. Fails if rows have been moved in between.
    async fn erase_objects(&mut self, task: &Task<'_>, table: Table, report: &mut Report) -> Result<()> {
        let epoch = self.mover().remove_rows(table, task, &|_| true, report).await?;
        self.run_table(task, table, report).await?;
        let storage = &self.context.storage;
        let mut after = load_unpartitioned(storage, table).await?;
        // The epoch is a counter that goes up whenever a move begins or finishes.
        if after.moves.epoch != epoch {
            return Err(Error::Moved(table));
        }
        // On a full volume, the module `room` has deleted objects with erased rows without a commit. Another compactor
        // may have read these objects before, in order to move their rows to the hours. Commit now, so that the other
        // compactor's commit fails and its move cannot bring the erased rows back.
        if !self.freed.is_empty() {
            commit_unpartitioned(storage, table, &mut after).await?;
        }
        delete_staged(storage, table).await
    }
}
