//! The only code that changes a table's hours. Each action follows a commit that allows it, and can be repeated.
use super::day::DayJob;
use super::{Compactor, Report, download};
use crate::catalog::{HourState, Merged, State};
use crate::codec::RowFilter;
use crate::error::{Error, Result};
use crate::layout;
use crate::storage::Listed;
use bytes::Bytes;
use futures::StreamExt;
use metlog_schemas::time::Hour;
use metlog_schemas::trace_summary;
use object_store::path::Path;

const GUARD_TEXT: &[u8] =
    b"metlog is replacing the small objects of this directory with a merged one. This file is not \
Parquet, so that queries fail rather than count rows twice. If it stays, run `metlog compact`. Do not delete it.\n";

/// Each has the listing that it was decided on.
#[derive(Debug)]
pub(super) enum Action {
    /// Swaps the inputs of all merged objects that are `Replacing`.
    Replace(Vec<Listed>),
    /// Deletes objects that no reader uses.
    Delete(Vec<Path>),
    /// Deletes all objects.
    Expire(Vec<Listed>),
    /// Rewrites the objects that have matching rows.
    Erase(Vec<Listed>),
}

impl Action {
    pub(super) fn objects(&self) -> usize {
        match self {
            Action::Replace(listing) | Action::Expire(listing) | Action::Erase(listing) => listing.len(),
            Action::Delete(paths) => paths.len(),
        }
    }
}

impl DayJob<'_> {
    pub(super) async fn act(&mut self, hour: Hour, action: Action, state: &HourState) -> Result<()> {
        match action {
            Action::Replace(listing) => {
                for merged in state.merged.iter().filter(|merged| merged.state == State::Replacing) {
                    self.replace(hour, merged, &listing).await?;
                }
            }
            Action::Delete(paths) => self.compactor.storage.delete(paths).await?,
            Action::Expire(listing) => {
                self.compactor.storage.delete(listing.iter().map(|it| it.meta.location.clone()).collect()).await?;
                self.report.expired += listing.len() as u64;
                self.expired.objects += listing.len() as u64;
                self.expired.bytes += state.listed.bytes;
            }
            Action::Erase(listing) => {
                let filter = self.task.erase.unwrap_or(&self.task.cutoffs);
                self.compactor.rewrite(&listing, filter, false, self.report).await?;
            }
        }
        Ok(())
    }

    /// A row cannot move in one step, so guards make other engines fail for as long as it is there twice.
    async fn replace(&mut self, hour: Hour, merged: &Merged, listing: &[Listed]) -> Result<()> {
        let storage = &self.compactor.storage;
        let guards = merged.id.guard_keys(self.table, hour);
        for guard in &guards {
            storage.put(guard, Bytes::from_static(GUARD_TEXT)).await?;
        }
        let target = merged.id.path(self.table, hour).key();
        match storage.copy(&merged.id.copy_key(self.table, hour), &target).await {
            // The copy is gone, but it is not needed if an earlier attempt got this far.
            Ok(()) | Err(Error::Conflict) => (),
            Err(error) => return Err(error),
        }
        if storage.head(&target).await?.is_none_or(|meta| meta.size != merged.size) {
            return Err(Error::Conflict);
        }
        let inputs: Vec<Path> = merged.inputs_in(listing).map(|input| input.meta.location.clone()).collect();
        let count = inputs.len() as u64;
        storage.delete(inputs).await?;
        self.report.replaced += count;
        storage.delete(guards.iter().map(|guard| storage.path(guard)).collect()).await
    }
}

impl Compactor {
    /// Overwrites each object that has matching rows with the rest of it, which is atomic for every reader.
    pub(super) async fn rewrite(
        &self,
        objects: &[Listed],
        filter: &dyn RowFilter,
        deletes_empty: bool,
        report: &mut Report,
    ) -> Result<()> {
        let metas = objects.iter().map(|object| object.meta.clone()).collect();
        let mut downloads = std::pin::pin!(download(&self.storage, metas));
        for Listed { path, .. } in objects {
            let (meta, bytes) = downloads.next().await.unwrap_or(Err(Error::Conflict))?;
            let count = self.skip_unreadable(&meta, self.codec.count(path.table, bytes.clone(), filter), report)?;
            let Some(count) = count.filter(|count| *count > 0) else { continue };
            let (rest, rows_left) = self.codec.erase(path, bytes, filter)?;
            if layout::has_traces(path.table) {
                self.storage.delete(vec![self.storage.path(&trace_summary::key(path))]).await?;
            }
            if rows_left == 0 && deletes_empty {
                self.storage.delete(vec![meta.location]).await?;
                report.expired += 1;
            } else {
                self.storage.update(&meta, rest).await?;
            }
            report.erased_rows += count;
        }
        Ok(())
    }
}
