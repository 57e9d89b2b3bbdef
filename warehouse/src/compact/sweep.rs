//! Expires what belongs to no hour: objects of the unknown partition, and entries of the trace index.
use super::export::Refresh;
use super::settings::Cutoffs;
use super::{Compactor, Report};
use crate::codec::prune_index;
use crate::error::{Error, Result};
use crate::layout::{self, Day};
use metlog_schemas::object_path::Partition;
use metlog_schemas::table::Table;
use metlog_schemas::time::Hour;
use metlog_schemas::trace_index::{self, IndexPath, UNKNOWN_HOUR};
use object_store::ObjectMeta;
use std::collections::BTreeSet;

impl Compactor {
    pub(super) async fn sweep(&mut self, table: Table, cutoffs: &Cutoffs, report: &mut Report) -> Result<()> {
        if cutoffs.is_empty() {
            return Ok(());
        }
        let objects = self.storage.list_objects(&layout::directory(table.name(), Partition::Unknown)).await?;
        if !objects.is_empty() && self.storage.days(table.name()).await?.is_empty() {
            self.keep_columns(table).await?;
        }
        self.rewrite(&objects, cutoffs, true, report).await?;
        if !objects.is_empty() {
            self.export(table, cutoffs, Refresh::Changed, report).await;
        }
        for meta in self.index_objects(table).await? {
            self.prune_index_object(&meta, report).await?;
        }
        Ok(())
    }

    pub(super) async fn index_objects(&self, table: Table) -> Result<Vec<ObjectMeta>> {
        let mut objects =
            if layout::has_traces(table) { self.storage.list(trace_index::FOLDER).await? } else { Vec::new() };
        objects.retain(|meta| IndexPath::parse(self.storage.key(&meta.location)).is_some());
        Ok(objects)
    }

    /// Drops the entries of days that have no spans.
    async fn prune_index_object(&self, meta: &ObjectMeta, report: &mut Report) -> Result<()> {
        let Some(bytes) = self.storage.get(&meta.location).await? else { return Ok(()) };
        // An entry is written after its spans, so a later listing has the days of all entries that are still needed.
        let days: BTreeSet<Day> = self.storage.days(Table::Spans.name()).await?.into_iter().collect();
        let unknown = layout::directory(Table::Spans.name(), Partition::Unknown);
        let has_unknown = !self.storage.list(&unknown).await?.is_empty();
        let is_needed = |hour| if hour == UNKNOWN_HOUR { has_unknown } else { days.contains(&Hour(hour).into()) };
        let pruned = prune_index(bytes, |_, hour| is_needed(hour));
        match self.skip_unreadable(meta, pruned, report)?.flatten() {
            None => Ok(()),
            Some((_, 0)) => self.storage.delete(vec![meta.location.clone()]).await,
            Some((rest, _)) => match self.storage.update(meta, rest).await {
                // Its listener has merged it; the next sweep finds the result.
                Err(Error::Conflict) => Ok(()),
                other => other,
            },
        }
    }
}
