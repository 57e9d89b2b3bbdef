//! Deletes the copies and side objects that no manifest needs, and old manifests.
use super::context::Context;
use super::report::Report;
use crate::catalog::{self, Manifest, Merged, State, Versions};
use crate::error::{Error, Result};
use crate::layout::{Day, MergedId};
use crate::storage::Storage;
use metlog_model::table::Table;
use metlog_model::time::HOUR;
use object_store::path::Path;
use std::collections::BTreeMap;

/// How long a superseded manifest and its copies stay, in µs, for queries that are still running.
pub(super) const GRACE_MICROS: i64 = HOUR;

/// Which of the unused copies are deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Collect {
    /// Those whose grace period is over, provided that a manifest's is over too.
    IfDue,
    /// Those whose grace period is over, and those that were never committed.
    Now,
    /// All of them: their rows must not outlive the originals.
    WithoutGrace,
}

/// Deletes the garbage of one day of a table.
pub(super) struct GarbageCollector<'a> {
    pub(super) context: &'a Context,
    pub(super) table: Table,
    pub(super) day: Day,
    /// The day's copies and side objects at the start of this round, with their sizes.
    pub(super) copies: &'a BTreeMap<Path, u64>,
    pub(super) report: &'a mut Report,
}

impl GarbageCollector<'_> {
    pub(super) async fn collect(&mut self, versions: &Versions, collect: Collect) -> Result<()> {
        let storage = &self.context.storage.clone();
        let now = self.context.now();
        let all: Vec<_> = versions.all(self.day).collect();
        let Some((newest, _)) = all.last() else { return Ok(()) };
        let first_kept = first_kept_version(all.iter().map(|(_, meta)| meta.last_modified.timestamp_micros()), now);
        if collect == Collect::IfDue && first_kept == 0 {
            return Ok(());
        }
        let mut garbage = storage.list_copies(self.table, self.day).await?;
        // A later version may yet introduce the others. But one that is older than the newest version and names a later
        // one is from a catalog that was deleted, after which versions start again.
        let is_decided = |path: &Path, id: MergedId| id.version() <= *newest || self.copies.contains_key(path);
        garbage.retain(|path, _| path.filename().and_then(MergedId::parse).is_some_and(|id| is_decided(path, id)));
        let first_used = if collect == Collect::WithoutGrace { all.len() - 1 } else { first_kept };
        for listed in all[first_used..].iter().rev() {
            if garbage.is_empty() {
                break;
            }
            let manifest = catalog::load(storage, Some(*listed)).await?;
            let daily = manifest.daily_files(self.table, self.day).map(|(key, _)| key);
            for key in daily.chain(manifest.spare_copies(self.table, self.day)) {
                garbage.remove(&storage.path(&key));
            }
            for hour in self.day.hours() {
                for merged in &manifest.hour(hour).merged {
                    if merged.state != State::Replaced {
                        garbage.remove(&storage.path(&merged.id.copy_key(self.table, hour)));
                    }
                    for (side, stored) in merged.stored_sides(self.table) {
                        garbage.remove(&storage.path(&side.key(self.table, hour, stored.id)));
                    }
                }
            }
        }
        let garbage = garbage.into_keys().collect();
        if collect == Collect::WithoutGrace {
            storage.delete(garbage).await?;
        } else if !self.tidy(garbage).await {
            // The old manifests stay, so that the next pass tries again.
            return Ok(());
        }
        self.tidy(all[..first_kept].iter().map(|(_, meta)| meta.location.clone()).collect()).await;
        Ok(())
    }

    /// Deletes the copies that were written since `started_at`, and are in the table now. They get no grace, as
    /// their originals got none: only a query that began in those seconds can be reading them.
    pub(super) async fn delete_replaced_copies(&mut self, manifest: &Manifest, started_at: i64) {
        let is_new = |merged: &Merged| merged.state == State::Replaced && merged.created_at >= started_at;
        let new = manifest.merged_by_hour(self.day).filter(|(_, merged)| is_new(merged));
        let paths = new.map(|(hour, merged)| self.context.storage.path(&merged.id.copy_key(self.table, hour)));
        self.tidy(paths.filter(|path| self.copies.contains_key(path)).collect()).await;
    }

    async fn tidy(&mut self, paths: Vec<Path>) -> bool {
        tidy(&self.context.storage, self.table, self.day, paths, self.report).await
    }
}

/// The position of the oldest manifest that a running query can have read, given when each version was stored. That is
/// the newest one that is past the grace: it was still current when the grace began.
fn first_kept_version(stored_at: impl Iterator<Item = i64>, now: i64) -> usize {
    let old = stored_at.enumerate().filter(|(_, stored_at)| stored_at + GRACE_MICROS <= now);
    old.last().map_or(0, |(at, _)| at)
}

/// Deletes objects that only take up space, and returns true if it could. A failure is reported once for the day,
/// and does not stop the merging.
pub(super) async fn tidy(storage: &Storage, table: Table, day: Day, paths: Vec<Path>, report: &mut Report) -> bool {
    let Err(error) = storage.delete(paths).await else { return true };
    let is_same = |(of, on, _): &(_, _, Error)| (*of, *on) == (table, day);
    if !report.errors.iter().any(is_same) {
        report.errors.push((table, day, error));
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifests_stay_from_the_one_that_was_current_when_the_grace_began() {
        let now = 10 * GRACE_MICROS;
        let old = now - GRACE_MICROS;
        for (case, stored_at, expected) in [
            ("all are young", vec![old + 1, now], 0),
            ("the old one was current until the young one came", vec![old, now], 0),
            ("an old one was superseded long ago", vec![old - 1, old, now], 1),
            ("all are old", vec![old - 2, old - 1, old], 2),
        ] {
            assert_eq!(first_kept_version(stored_at.into_iter(), now), expected, "{case}");
        }
    }
}
