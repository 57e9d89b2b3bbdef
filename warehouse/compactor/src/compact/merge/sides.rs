//! Builds the side objects that merged objects lack.
//!
//! A merge normally writes the side objects together with the merged object. A side object is missing if it was lost,
//! or if an earlier release did the merge. The merged object may be a copy or a replacement.
use crate::catalog::{HourState, State, StoredSide};
use crate::codec::lacks_index;
use crate::compact::context::{Context, SkippedObjects, download_each};
use crate::compact::report::Report;
use crate::compact::settings::Task;
use crate::compact::soundness::CopyChecker;
use crate::compact::work::Worker;
use crate::error::{Error, Result};
use crate::layout::{MergedId, Side};
use crate::read::Resolver;
use crate::storage::Listed;
use futures::StreamExt;
use metlog_model::table::Table;
use metlog_model::time::Hour;

/// Adds the missing side objects to the merged objects of one table.
pub(in crate::compact) struct SideBuilder<'a> {
    pub(in crate::compact) context: &'a Context,
    pub(in crate::compact) task: &'a Task<'a>,
    pub(in crate::compact) table: Table,
    pub(in crate::compact) skipped: &'a mut SkippedObjects,
    pub(in crate::compact) report: &'a mut Report,
}

impl SideBuilder<'_> {
    fn checker(&self) -> CopyChecker<'_> {
        CopyChecker { context: self.context, table: self.table, cutoffs: &self.task.cutoffs, skipped: self.skipped }
    }

    /// Builds the missing side objects of at most one merged object. `version` is the version of the manifest that will
    /// name them. Returns true if `state` has changed so that the hour must be planned again.
    pub(in crate::compact) async fn add_sides(
        &mut self,
        state: &mut HourState,
        hour: Hour,
        listing: &[Listed],
        version: u64,
    ) -> Result<bool> {
        let storage = self.context.storage.clone();
        let worker = Worker::for_task(self.context, self.task, self.table);
        if !self.task.builds_objects(&self.context.settings)
            || self.task.erase.is_some()
            || self.context.is_low_on_disk()
        {
            return Ok(false);
        }
        for (at, merged) in state.merged.iter_mut().enumerate() {
            let mut missing: Vec<Side> =
                Side::of(self.table).filter(|it| !merged.sides.contains_key(it.name())).collect();
            if missing.is_empty() {
                continue;
            }
            let meta = match (merged.state, merged.replacement_in(listing)) {
                (State::Copy, _) => {
                    Resolver { storage: &storage, table: self.table, hot: None }.copy(hour, merged).meta
                }
                // If a replacement's size differs from the manifest's, the object has been overwritten since. It is
                // skipped until `replace::join` has written it again under a new name.
                (State::Replaced, Some(listed)) if listed.meta.size == merged.size => listed.meta.clone(),
                _ => continue,
            };
            let version_key = (storage.key(&meta.location).to_owned(), meta.size);
            if self.skipped.contains(&version_key) {
                continue;
            }
            // The search index is embedded in the object, so it cannot be added later. A copy without an index is
            // dropped and merged again. A replacement without an index is left to `replace::join`.
            if missing.contains(&Side::Search)
                && self.context.reads_footers
                && let Some(footer) = self.context.skip_refused(storage.footer(&meta).await)?.flatten()
            {
                let is_copy = merged.state == State::Copy;
                if lacks_index(&footer) && is_copy && self.checker().can_merge_again(merged, listing).await? {
                    state.merged.remove(at);
                    return Ok(true);
                }
                if is_copy || !lacks_index(&footer) {
                    merged.sides.insert(Side::Search.name().to_owned(), StoredSide { id: merged.id, size: 0 });
                }
                missing.retain(|side| *side != Side::Search);
                if missing.is_empty() {
                    continue;
                }
            }
            let (meta, bytes) =
                std::pin::pin!(download_each(&storage, vec![meta])).next().await.ok_or(Error::Conflict)?;
            let built = bytes.and_then(|bytes| worker.codec.sides(self.table, bytes, &missing));
            let Some(sides) = self.context.skip_unreadable(&meta, built, self.report)? else {
                self.skipped.insert(version_key);
                continue;
            };
            let id = MergedId::new(version, self.context.random());
            merged.sides.extend(worker.store_sides(hour, id, sides).await?);
            return Ok(true);
        }
        Ok(false)
    }
}
