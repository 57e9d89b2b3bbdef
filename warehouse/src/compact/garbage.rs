//! Deletes the copies and side objects that no manifest needs, and old manifests.
use super::day::DayJob;
use crate::catalog::{self, State, Versions};
use crate::error::Result;
use crate::layout::MergedId;
use metlog_schemas::time::HOUR;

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
    pub(super) async fn collect_garbage(&self, versions: &Versions, collect: Collect) -> Result<()> {
        let (storage, now) = (&self.compactor.storage, self.compactor.now());
        let all: Vec<_> = versions.all(self.day).collect();
        let Some((newest, _)) = all.last() else { return Ok(()) };
        // The newest version that is past the grace is the oldest that a running query can have read.
        let is_old = |modified: i64| modified + GRACE_MICROS <= now;
        let first_kept = all.iter().rposition(|(_, meta)| is_old(meta.last_modified.timestamp_micros())).unwrap_or(0);
        if collect == Collect::IfDue && first_kept == 0 {
            return Ok(());
        }
        let mut garbage = storage.list_copies(self.table, self.day).await?;
        // A later version may yet introduce the others.
        garbage.retain(|path, _| path.filename().and_then(MergedId::parse).is_some_and(|id| id.version() <= *newest));
        let first_used = if collect == Collect::WithoutGrace { all.len() - 1 } else { first_kept };
        for listed in all[first_used..].iter().rev() {
            if garbage.is_empty() {
                break;
            }
            let manifest = catalog::load(storage, Some(*listed)).await?;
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
        storage.delete(garbage.into_keys().collect()).await?;
        storage.delete(all[..first_kept].iter().map(|(_, meta)| meta.location.clone()).collect()).await
    }
}
