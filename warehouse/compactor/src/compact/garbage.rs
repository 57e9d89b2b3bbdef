//! Deletes the copies and side objects that no manifest needs, and old manifests.
use super::day::DayJob;
use crate::catalog::{self, Manifest, Merged, State, Versions};
use crate::error::{Error, Result};
use crate::layout::MergedId;
use metlog_model::time::HOUR;
use object_store::path::Path;

/// How long a superseded manifest and its copies stay, in µs, for queries that are still running.
pub(super) const GRACE_MICROS: i64 = HOUR;

/// Which unused copies go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Collect {
    /// Those past the grace, if a manifest is too.
    IfDue,
    /// Those past the grace, and those that were never committed.
    Now,
    /// All of them: their rows must not outlive the originals.
    WithoutGrace,
}

impl DayJob<'_> {
    pub(super) async fn collect_garbage(&mut self, versions: &Versions, collect: Collect) -> Result<()> {
        let storage = &self.compactor.storage.clone();
        let now = self.compactor.now();
        let all: Vec<_> = versions.all(self.day).collect();
        let Some((newest, _)) = all.last() else { return Ok(()) };
        // The newest version that is past the grace is the oldest that a running query can have read.
        let is_old = |modified: i64| modified + GRACE_MICROS <= now;
        let first_kept = all.iter().rposition(|(_, meta)| is_old(meta.last_modified.timestamp_micros())).unwrap_or(0);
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

    /// Deletes the copies that this job has both written and moved into the table. They get no grace, as their originals
    /// got none: only a query that began in those seconds can be reading them.
    pub(super) async fn delete_replaced_copies(&mut self, manifest: &Manifest) {
        let is_new = |merged: &Merged| merged.state == State::Replaced && merged.created_at >= self.started_at;
        let new = manifest.merged_by_hour(self.day).filter(|(_, merged)| is_new(merged));
        let paths = new.map(|(hour, merged)| self.compactor.storage.path(&merged.id.copy_key(self.table, hour)));
        self.tidy(paths.filter(|path| self.copies.contains_key(path)).collect()).await;
    }

    /// Deletes objects that only take up space, and returns true if it could. A failure is reported once for the day,
    /// and does not stop the merging.
    pub(super) async fn tidy(&mut self, paths: Vec<Path>) -> bool {
        let Err(error) = self.compactor.storage.delete(paths).await else { return true };
        let is_same = |(table, day, _): &(_, _, Error)| (*table, *day) == (self.table, self.day);
        if !self.report.errors.iter().any(is_same) {
            self.report.errors.push((self.table, self.day, error));
        }
        false
    }
}
