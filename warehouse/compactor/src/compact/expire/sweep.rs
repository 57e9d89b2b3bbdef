//! Expires the entries of the trace index. Each entry says that a trace has spans in a certain hour.
//!
//! An object of the index has entries for many hours, so it cannot be deleted together with an hour's directory.
//! Instead, a sweep rewrites each object without the entries whose spans are gone.
//!
//! For example, an object has entries for the hours 3, 4 and 5. Once hour 3 has expired, the object is rewritten with
//! the entries for 4 and 5. Once all three hours have expired, the object is deleted.
use crate::catalog::covered_segments;
use crate::codec::prune_index;
use crate::compact::integrity::indexed::IndexKeeper;
use crate::compact::report::Report;
use crate::compact::settings::Cutoffs;
use crate::compact::traces::REBUILT;
use crate::error::{Error, Result};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_model::trace_index::{IndexPath, UNKNOWN_HOUR};
use object_store::ObjectMeta;
use std::collections::BTreeSet;

impl IndexKeeper<'_> {
    /// Expires the index entries of a table. Only the `wanted` objects are read.
    pub(in crate::compact) async fn sweep(
        &mut self,
        table: Table,
        cutoffs: &Cutoffs,
        wanted: &dyn Fn(&ObjectMeta) -> bool,
        report: &mut Report,
    ) -> Result<()> {
        for meta in self.context.index_objects(table).await?.into_iter().filter(wanted) {
            self.prune_index_object(&meta, cutoffs, report).await?;
        }
        Ok(())
    }

    /// Rewrites one object without the entries whose spans are gone, or deletes the object if no entry is left.
    async fn prune_index_object(&mut self, meta: &ObjectMeta, cutoffs: &Cutoffs, report: &mut Report) -> Result<()> {
        let context = self.context;
        let Some(path) = IndexPath::parse(context.storage.key(&meta.location)) else { return Ok(()) };
        let Some(bytes) = context.get_unless_refused(&meta.location).await? else { return Ok(()) };
        // List the spans after reading the index object. An entry is written after its spans, so the listing has the
        // spans of every entry that is still needed.
        let root = Table::Spans.name();
        let mut hours = BTreeSet::new();
        // To save listings, only the oldest day and the days that have begun to expire are listed by hour. Other days
        // are assumed to have all their hours.
        for (nth, day) in context.storage.days(root).await?.into_iter().enumerate() {
            if nth == 0 || cutoffs.expires_all(Hour(day.0 * 24)) {
                hours.extend(context.storage.hours(root, day).await?);
            } else {
                hours.extend(day.hours());
            }
        }
        let unknown = context.list_unpartitioned(Table::Spans).await?;
        let segments: BTreeSet<_> = unknown.iter().map(|it| (it.path.listener.as_str(), it.path.segment)).collect();
        // An entry with `UNKNOWN_HOUR` refers to spans in the unknown partition. The entry names the spans' object by
        // its writer (`listener`) and number (`segment`), and is kept while that object exists. An entry that the
        // compactor has added (`REBUILT`) names no object, so it is kept until the partition is empty.
        let pruned = prune_index(&path, bytes, |entry| match entry.hour {
            UNKNOWN_HOUR if entry.listener == REBUILT => !unknown.is_empty(),
            UNKNOWN_HOUR => segments.contains(&(entry.listener, entry.segment)),
            hour => hours.contains(&Hour(hour)),
        });
        match context.skip_unreadable(meta, pruned, report)?.flatten() {
            None => Ok(()),
            Some((_, 0)) => {
                self.retire(&covered_segments([&path])).await?;
                context.storage.delete(vec![meta.location.clone()]).await
            }
            Some((rest, _)) => match context.storage.update(meta, rest).await {
                // The object has been merged meanwhile. The next sweep prunes the result of that merge.
                Err(Error::Conflict) => Ok(()),
                other => other,
            },
        }
    }
}
