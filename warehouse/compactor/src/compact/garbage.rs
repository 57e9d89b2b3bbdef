//! Finds and deletes a day's *garbage*:
//!
//! - old versions of the day's manifest, and their splits;
//! - the copies and side objects in `merged/` that no remaining version names.
//!
//! A running query may still use a manifest that has been superseded, so garbage has a grace period of one hour. For
//! example, at 12:00:
//!
//! | version | stored at | outcome |
//! |---|---|---|
//! | 1 | 09:00 | deleted, together with the copies that only version 1 names |
//! | 2 | 10:30 | kept, because version 2 was still the newest at 11:00 |
//! | 3 | 11:45 | kept |
use super::context::Context;
use super::report::Report;
use crate::catalog::{Detail, Manifest, ManifestCache, Merged, State, Versions};
use crate::error::Result;
use crate::layout::{COPIES, Day, MergedId};
use crate::storage::Storage;
use metlog_model::object_path::ObjectPath;
use metlog_model::table::Table;
use metlog_model::time::{HOUR, Hour};
use object_store::ObjectMeta;
use object_store::path::Path;
use std::collections::{BTreeMap, BTreeSet};

/// How long a superseded manifest and its copies are kept for queries that are still running, in µs.
pub(super) const GRACE_MICROS: i64 = HOUR;

/// Which of the unused copies are deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Collect<'h> {
    /// Copies whose grace period is over. To save requests, the copies are listed only if an old manifest is due for
    /// deletion too.
    IfDue,
    /// Copies whose grace period is over, and copies that were never committed.
    Now,
    /// Like `Now`, and also all unused copies with rows of these expired hours, whatever their grace period.
    Expired(&'h [Hour]),
    /// Every copy that the newest manifest does not name, because removed rows must not survive in a copy.
    WithoutGrace,
}

/// The objects of a day that no reader needs any more.
#[derive(Debug, Default)]
pub(super) struct Garbage {
    /// Copies, side objects, and the daily objects that combine a day's small objects.
    pub(super) copies: Vec<Path>,
    /// Old manifests and their splits.
    manifests: Vec<Path>,
}

impl Garbage {
    /// Returns the hours of the copies in this garbage. The Iceberg export may still name these copies, so the caller
    /// must export these hours again before deleting.
    pub(super) fn hours(&self, storage: &Storage) -> Vec<Hour> {
        let in_table = |path| ObjectPath::parse(storage.key(path).strip_prefix(COPIES)?.trim_start_matches('/'));
        self.copies.iter().filter_map(|path| in_table(path)?.partition.hour()).collect()
    }

    /// Deletes the garbage. The manifests go last, because a periodic run of the compactor looks for garbage only if it
    /// finds an old manifest. So if deleting the copies fails, the next run tries again.
    pub(super) async fn delete(self, storage: &Storage) -> Result<()> {
        storage.delete(self.copies).await?;
        storage.delete(self.manifests).await
    }
}

/// Finds the garbage of one day of a table.
pub(super) struct GarbageCollector<'a> {
    pub(super) context: &'a Context,
    pub(super) table: Table,
    pub(super) day: Day,
    /// The day's copies and side objects, with their sizes, as listed before the latest commit was prepared.
    pub(super) copies: &'a BTreeMap<Path, u64>,
}

impl GarbageCollector<'_> {
    pub(super) async fn find(&self, versions: &Versions, collect: Collect<'_>) -> Result<Garbage> {
        let storage = &self.context.storage;
        let now = self.context.now();
        let all: Vec<_> = versions.all(self.day).collect();
        let Some((newest, _)) = all.last() else { return Ok(Garbage::default()) };
        let first_kept = first_kept_version(all.iter().map(|(_, meta)| meta.last_modified.timestamp_micros()), now);
        if collect == Collect::IfDue && first_kept == 0 {
            return Ok(Garbage::default());
        }
        let mut garbage = storage.list_copies(self.table, self.day).await?;
        // A copy's name has the version of the manifest that will introduce the copy. If that version does not exist
        // yet, a compactor may still commit the copy, so it is not garbage.
        //
        // The exception is a copy in `self.copies`, which existed before the latest commit. For example, if that commit
        // has created version 5, a copy from before it can be meant for version 5 at most. If its name says 9, the copy
        // is left from a catalog that has been deleted, and is garbage.
        let is_decided = |path: &Path, id: MergedId| id.version() <= *newest || self.copies.contains_key(path);
        garbage.retain(|path, _| path.filename().and_then(MergedId::parse).is_some_and(|id| is_decided(path, id)));
        let first_used = if collect == Collect::WithoutGrace { all.len() - 1 } else { first_kept };
        for listed in all[first_used..].iter().rev() {
            if garbage.is_empty() {
                break;
            }
            let expired = match collect {
                Collect::Expired(hours) if listed.0 != *newest => hours,
                _ => &[],
            };
            Box::pin(self.spare_used(versions, *listed, expired, &mut garbage)).await?;
        }
        let kept = all[first_kept..].iter().filter_map(|(version, _)| versions.split(self.day, *version));
        let kept: Vec<_> = kept.map(|(name, _)| name).collect();
        let splits = versions.splits(self.day).filter(|(name, _)| !kept.contains(name)).map(|(_, meta)| meta);
        let old = splits.chain(all[..first_kept].iter().map(|(_, meta)| *meta));
        Ok(Garbage {
            copies: garbage.into_keys().collect(),
            manifests: old.map(|meta| meta.location.clone()).collect(),
        })
    }

    /// Removes from `garbage` the objects that one version of the manifest uses, except objects that may have rows of
    /// the `expired` hours. Only the hours that have garbage are read from the manifest.
    async fn spare_used(
        &self,
        versions: &Versions,
        listed: (u64, &ObjectMeta),
        expired: &[Hour],
        garbage: &mut BTreeMap<Path, u64>,
    ) -> Result<()> {
        let storage = &self.context.storage;
        let cache = ManifestCache::default();
        let open = cache.open_version(storage, (self.table, self.day), versions, listed).await?;
        let with_garbage: BTreeSet<i64> = garbage.keys().filter_map(hour_of_day).collect();
        let hours: Vec<Hour> =
            self.day.hours().filter(|hour| with_garbage.contains(&hour.of_day()) && !expired.contains(hour)).collect();
        let states = cache.hours(storage, &open, &hours, Detail::Objects).await?;
        let daily = open.outline.head.daily_files(self.table, self.day).filter(|_| expired.is_empty());
        let mut used: Vec<String> = daily.map(|(key, _)| key).collect();
        for (hour, state) in hours.into_iter().zip(states) {
            // The copy of a lost object is kept, because it may be the last source of that object's rows.
            let copies = state.merged.iter().filter(|it| it.state != State::Replaced).chain(&state.losses.merged);
            used.extend(copies.map(|merged| merged.id.copy_key(self.table, hour)));
            let sides = state.merged.iter().flat_map(|merged| merged.stored_sides(self.table));
            used.extend(sides.map(|(side, stored)| side.key(self.table, hour, stored.id)));
        }
        for key in used {
            garbage.remove(&storage.path(&key));
        }
        Ok(())
    }

    /// Returns the copies that were written since `started_at` and have already replaced their inputs in the table.
    ///
    /// These copies need no grace period, because only a query that began in the few seconds since `started_at` can be
    /// reading one. This method is only used for a command such as `metlog compact`, which takes the same risk with the
    /// inputs: it deletes them without waiting for queries.
    pub(super) fn replaced_copies(&self, manifest: &Manifest, started_at: i64) -> Vec<Path> {
        let is_new = |merged: &Merged| merged.state == State::Replaced && merged.created_at >= started_at;
        let new = manifest.merged_by_hour(self.day).filter(|(_, merged)| is_new(merged));
        let paths = new.map(|(hour, merged)| self.context.storage.path(&merged.id.copy_key(self.table, hour)));
        paths.filter(|path| self.copies.contains_key(path)).collect()
    }
}

/// Parses the hour of the day from the name of a file's directory, such as `hour=03`.
fn hour_of_day(path: &Path) -> Option<i64> {
    path.as_ref().rsplit('/').nth(1)?.strip_prefix("hour=")?.parse().ok()
}

/// Returns the position of the oldest manifest that a running query can have read, given when each version was stored.
/// This is the last version that was stored before the grace period began, since it was the current one at that moment.
fn first_kept_version(stored_at: impl Iterator<Item = i64>, now: i64) -> usize {
    let old = stored_at.enumerate().filter(|(_, stored_at)| stored_at + GRACE_MICROS <= now);
    old.last().map_or(0, |(at, _)| at)
}

/// Deletes objects that only take up space, and returns true on success. A failure is reported once for the day, and
/// does not stop merging.
pub(super) async fn tidy(storage: &Storage, table: Table, day: Day, paths: Vec<Path>, report: &mut Report) -> bool {
    let Err(error) = storage.delete(paths).await else { return true };
    report.note_once(table, day, error);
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
