//! Expires what belongs to no hour: objects of the unknown partition, and entries of the trace index.
use super::notice::Notices;
use super::rewrite::rewrite_objects;
use crate::catalog::{Cover, covered_segments};
use crate::codec::prune_index;
use crate::compact::context::Context;
use crate::compact::export::{Exporter, Refresh};
use crate::compact::integrity::indexed::{IndexHealth, IndexKeeper};
use crate::compact::integrity::unpartitioned::UnpartitionedKeeper;
use crate::compact::lease::Lease;
use crate::compact::moves::delete_staged;
use crate::compact::outlines::Outlines;
use crate::compact::report::Report;
use crate::compact::settings::{Cutoffs, Mode};
use crate::compact::traces::REBUILT;
use crate::error::{Error, Result};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_model::trace_index::{IndexPath, UNKNOWN_HOUR};
use object_store::ObjectMeta;
use object_store::path::Path;
use std::collections::BTreeSet;

/// Expires the objects that have no hour.
pub(in crate::compact) struct Sweeper<'a> {
    pub(in crate::compact) context: &'a Context,
    /// The objects that were deleted from a full volume ahead of the commit. They are not lost.
    pub(in crate::compact) freed: &'a BTreeSet<Path>,
    pub(in crate::compact) outlines: &'a mut Outlines,
    pub(in crate::compact) index_health: &'a mut IndexHealth,
    pub(in crate::compact) lease: &'a mut Lease,
    /// The warehouse's URL, or `None` if tables are not exported.
    pub(in crate::compact) export_url: Option<&'a str>,
}

impl Sweeper<'_> {
    fn unpartitioned(&mut self) -> UnpartitionedKeeper<'_> {
        UnpartitionedKeeper { context: self.context, freed: self.freed, outlines: self.outlines }
    }

    fn index(&mut self) -> IndexKeeper<'_> {
        IndexKeeper {
            context: self.context,
            freed: self.freed,
            outlines: self.outlines,
            index_health: self.index_health,
        }
    }

    fn exporter(&mut self) -> Exporter<'_> {
        Exporter { context: self.context, outlines: self.outlines, lease: self.lease, export_url: self.export_url }
    }

    /// Expires rows and index entries of a table. It looks only into the objects that are `wanted`.
    pub(in crate::compact) async fn sweep(
        &mut self,
        table: Table,
        cutoffs: &Cutoffs,
        mode: Mode,
        wanted: impl Fn(&ObjectMeta) -> bool,
        report: &mut Report,
    ) -> Result<()> {
        if mode != Mode::DryRun {
            delete_staged(&self.context.storage, table).await?;
        }
        if !cutoffs.is_empty() {
            let mut objects = self.context.list_unpartitioned(table).await?;
            objects.retain(|object| wanted(&object.meta));
            let writes = mode != Mode::DryRun && !objects.is_empty();
            if writes && self.context.storage.days(table.name()).await?.is_empty() {
                self.context.keep_columns(table).await?;
            }
            let emptied =
                rewrite_objects(self.context, &objects, cutoffs, true, mode, &mut Notices::default(), report).await?;
            if writes && !emptied.is_empty() {
                let released = emptied.iter().map(|object| &object.path).collect();
                self.unpartitioned().update(table, &Cover::default(), |state| state.release(&released)).await?;
                self.context
                    .storage
                    .delete(emptied.iter().map(|object| object.meta.location.clone()).collect())
                    .await?;
            }
            report.expired += emptied.len() as u64;
            if writes {
                self.exporter().export(table, cutoffs, Refresh::Changed, report).await;
            }
        }
        if mode != Mode::DryRun && (!cutoffs.is_empty() || self.context.settings.max_bytes.is_some()) {
            for meta in self.context.index_objects(table).await?.into_iter().filter(&wanted) {
                self.prune_index_object(&meta, cutoffs, report).await?;
            }
        }
        Ok(())
    }

    /// Drops the entries whose spans are gone.
    async fn prune_index_object(&mut self, meta: &ObjectMeta, cutoffs: &Cutoffs, report: &mut Report) -> Result<()> {
        let Some(path) = IndexPath::parse(self.context.storage.key(&meta.location)) else { return Ok(()) };
        let Some(bytes) = self.context.storage.get(&meta.location).await? else { return Ok(()) };
        // An entry is written after its spans, so a later listing has the spans of all entries that are still needed.
        let root = Table::Spans.name();
        let mut hours = BTreeSet::new();
        for (nth, day) in self.context.storage.days(root).await?.into_iter().enumerate() {
            if nth == 0 || cutoffs.expires_all(Hour(day.0 * 24)) {
                hours.extend(self.context.storage.hours(root, day).await?);
            } else {
                hours.extend(day.hours());
            }
        }
        let unknown = self.context.list_unpartitioned(Table::Spans).await?;
        let segments: BTreeSet<_> = unknown.iter().map(|it| (it.path.listener.as_str(), it.path.segment)).collect();
        let pruned = prune_index(&path, bytes, |entry| match entry.hour {
            UNKNOWN_HOUR if entry.listener == REBUILT => !unknown.is_empty(),
            UNKNOWN_HOUR => segments.contains(&(entry.listener, entry.segment)),
            hour => hours.contains(&Hour(hour)),
        });
        match self.context.skip_unreadable(meta, pruned, report)?.flatten() {
            None => Ok(()),
            Some((_, 0)) => {
                self.index().retire(&covered_segments([&path])).await?;
                self.context.storage.delete(vec![meta.location.clone()]).await
            }
            Some((rest, _)) => match self.context.storage.update(meta, rest).await {
                // It has been merged; the next sweep finds the result.
                Err(Error::Conflict) => Ok(()),
                other => other,
            },
        }
    }
}
