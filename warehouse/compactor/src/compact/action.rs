//! The only code that changes a table's hours. Each action follows a commit that allows it, and can be repeated.
use super::day::DayJob;
use super::{Compactor, Mode, Report, download};
use crate::catalog::{HourState, Merged, State};
use crate::codec::RowFilter;
use crate::error::{Error, Result};
use crate::layout;
use crate::storage::Listed;
use bytes::Bytes;
use futures::StreamExt;
use metlog_model::time::Hour;
use metlog_model::trace_summary;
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
                self.compactor.rewrite(&listing, filter, false, self.task.mode, self.report).await?;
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

/// An object without its matching rows.
pub(super) struct Rest {
    pub(super) object: Bytes,
    pub(super) rows: u64,
    erased_rows: u64,
}

impl Compactor {
    /// `None` if no row matches, or the object cannot be decoded.
    pub(super) fn without(
        &self,
        listed: &Listed,
        bytes: Bytes,
        filter: &dyn RowFilter,
        report: &mut Report,
    ) -> Result<Option<Rest>> {
        let count = self.codec.count(listed.path.table, bytes.clone(), filter);
        let Some(erased_rows @ 1..) = self.skip_unreadable(&listed.meta, count, report)? else { return Ok(None) };
        let (object, rows) = self.codec.erase(&listed.path, bytes, filter)?;
        Ok(Some(Rest { object, rows, erased_rows }))
    }

    /// Overwrites each object that has matching rows with the rest of it, which is atomic for every reader.
    pub(super) async fn rewrite(
        &self,
        objects: &[Listed],
        filter: &dyn RowFilter,
        deletes_empty: bool,
        mode: Mode,
        report: &mut Report,
    ) -> Result<()> {
        let metas = objects.iter().map(|object| object.meta.clone()).collect();
        let mut downloads = std::pin::pin!(download(&self.storage, metas));
        for listed in objects {
            let (meta, bytes) = downloads.next().await.unwrap_or(Err(Error::Conflict))?;
            let Some(rest) = self.without(listed, bytes, filter, report)? else { continue };
            let deletes = rest.rows == 0 && deletes_empty;
            if mode != Mode::DryRun {
                if layout::has_traces(listed.path.table) {
                    self.storage.delete(vec![self.storage.path(&trace_summary::key(&listed.path))]).await?;
                }
                if deletes {
                    self.storage.delete(vec![meta.location]).await?;
                } else {
                    self.storage.update(&meta, rest.object).await?;
                }
            }
            report.expired += u64::from(deletes);
            report.erased_rows += rest.erased_rows;
        }
        Ok(())
    }
}
