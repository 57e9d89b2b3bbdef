//! The catalog: the manifests that say which merged objects hold the rows of each table and day. A manifest's file
//! never changes. Each change is stored under the next version number, and the highest number counts.
//!
//! ```text
//! catalog/messages/2026-01-02.0000000006.json
//! catalog/messages/2026-01-02.0000000007.json    the current version
//! ```
//!
//! A commit creates the next version only if that file is absent. So if two processes have both read version 7, only
//! one can commit version 8, and the other gets a conflict.
mod cache;
mod contents;
mod cover;
mod daily;
mod indexed;
mod losses;
mod manifest;
mod moves;
mod outline;
mod shard;
mod split;
mod survey;
mod tallies;
mod unpartitioned;

pub use crate::loss::{Defect, Loss};
pub use cache::{ManifestCache, OpenDay, SharedHour};
pub use contents::{Contents, HourTotals, time_range};
pub use cover::{Cover, Fingerprint};
pub use daily::{DailyKind, StoredDaily};
pub use indexed::{IndexedSegments, covered_segments};
pub use losses::Losses;
pub use manifest::{
    CLOCK_LEAD_MICROS, CLOSED_AFTER_MICROS, Checked, Expired, HourState, Manifest, Merged, State, StoredSide,
    TRUST_MICROS, fingerprint, version_of,
};
pub use moves::{Move, Moves};
pub use outline::{DailyShare, HourOutline, Outline, STAYING_BYTES_MIN};
pub use shard::{IndexScope, Shard, needs_sharding};
pub use split::{Detail, is_split_whole, write_split};
pub use survey::REPLACES_KEY;
pub use tallies::{StoredTally, TalliedHour};

use crate::error::{Error, Result};
use crate::layout::{self, Day, SplitName};
use crate::storage::Storage;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_store::checksum::{Integrity, add_to_json, check_json};
use metlog_store::late;
use object_store::ObjectMeta;
use object_store::path::Path;
use std::collections::BTreeMap;

/// A listing of a table's manifests, by day and version, and of their splits.
#[derive(Debug, Default)]
pub struct Versions {
    manifests: BTreeMap<Day, BTreeMap<u64, ObjectMeta>>,
    splits: BTreeMap<Day, Vec<(SplitName, ObjectMeta)>>,
}

impl Versions {
    /// Lists the manifests of a table.
    pub async fn list(storage: &Storage, table: Table) -> Result<Versions> {
        let mut versions = Versions::default();
        for meta in storage.list(&layout::manifest_directory(table)).await? {
            if let Some((day, version)) = meta.location.filename().and_then(layout::parse_manifest_name) {
                versions.manifests.entry(day).or_default().insert(version, meta);
            } else if let Some(name) = meta.location.filename().and_then(SplitName::parse) {
                versions.splits.entry(name.day).or_default().push((name, meta));
            }
        }
        Ok(versions)
    }

    /// The days that have a manifest.
    pub fn days(&self) -> impl Iterator<Item = Day> {
        self.manifests.keys().copied().filter(|day| *day != Day::UNPARTITIONED)
    }

    /// A day's versions, oldest first.
    pub fn all(&self, day: Day) -> impl DoubleEndedIterator<Item = (u64, &ObjectMeta)> {
        self.manifests.get(&day).into_iter().flatten().map(|(version, meta)| (*version, meta))
    }

    /// The number and the file of a day's highest version.
    pub fn newest(&self, day: Day) -> Option<(u64, &ObjectMeta)> {
        self.all(day).next_back()
    }

    /// All splits of a day, including those whose manifest is gone or has been overwritten.
    pub fn splits(&self, day: Day) -> impl Iterator<Item = (SplitName, &ObjectMeta)> {
        self.splits.get(&day).into_iter().flatten().map(|(name, meta)| (*name, meta))
    }

    /// The split that was made from the currently stored file of a version, if there is one.
    pub fn split(&self, day: Day, version: u64) -> Option<(SplitName, &ObjectMeta)> {
        let manifest = self.manifests.get(&day)?.get(&version)?;
        self.splits(day).find(|(name, _)| name.version == version && name.stored_as == version_of(manifest))
    }
}

/// Lists a table's markers, by hour.
///
/// A marker tells readers and the compactor that the manifest may lack an object of that hour.
pub async fn late_markers(storage: &Storage, table: Table) -> Result<BTreeMap<Hour, Vec<Path>>> {
    let mut markers: BTreeMap<Hour, Vec<Path>> = BTreeMap::new();
    for meta in storage.list(&late::directory(table)).await? {
        if let Some(hour) = meta.location.filename().and_then(late::hour) {
            markers.entry(hour).or_default().push(meta.location);
        }
    }
    Ok(markers)
}

/// Reads and checks the listed manifest. Returns an empty manifest for `None`.
pub async fn load(storage: &Storage, listed: Option<(u64, &ObjectMeta)>) -> Result<Manifest> {
    let Some((version, meta)) = listed else { return Ok(Manifest::default()) };
    let bytes = storage.get(&meta.location).await?.ok_or(Error::Conflict)?;
    let key = storage.key(&meta.location);
    let damaged = || Error::DamagedManifest(key.to_owned());
    let integrity = check_json(&bytes).map_err(|_| damaged())?;
    let parsed = serde_json::from_slice::<Manifest>(&bytes).ok();
    let Some(manifest) = parsed.filter(|manifest| manifest.format == manifest::FORMAT) else {
        let any: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
        let format = any["format"].as_u64().filter(|format| *format > manifest::FORMAT.into()).ok_or_else(damaged)?;
        return Err(Error::Manifest { key: key.to_owned(), reason: format!("it has format {format}; upgrade metlog") });
    };
    let stored_as = Some(version_of(meta));
    let mut manifest = Manifest { version, stored_as, ..manifest.upgraded() };
    if integrity == Integrity::NoChecksum {
        manifest.note_unmarked_expiry();
    }
    if let Some((day, _)) = meta.location.filename().and_then(layout::parse_manifest_name) {
        manifest.correct_times(day, meta.last_modified.timestamp_micros());
    }
    Ok(manifest)
}

/// Returns a day's newest intact manifest, and the paths of all damaged versions.
///
/// If a newer version is damaged, the returned manifest takes that version's number, so that the caller can commit the
/// next version. The manifest may then be out of date, so all its hours are marked as needing a listing.
pub async fn salvage(storage: &Storage, versions: &Versions, day: Day) -> Result<(Manifest, Vec<Path>)> {
    let mut whole = None;
    let mut damaged = Vec::new();
    for (version, meta) in versions.all(day).rev() {
        match load(storage, Some((version, meta))).await {
            Ok(manifest) => whole = whole.or(Some(manifest)),
            Err(Error::DamagedManifest(_)) => damaged.push(meta.location.clone()),
            // This old version was deleted after the listing, and a newer one has been read.
            Err(Error::Conflict) if whole.is_some() => (),
            Err(error) => return Err(error),
        }
    }
    let mut manifest = whole.unwrap_or_default();
    if let Some((newest, _)) = versions.newest(day).filter(|(newest, _)| *newest != manifest.version) {
        manifest.version = newest;
        manifest.stored_as = None;
        for state in manifest.hours.iter_mut() {
            state.unseal();
            state.listed_at = 0;
            // A reader compares `epoch` before and after listing an hour, to notice that merged objects have begun to
            // replace their inputs meanwhile. A reader may have seen a higher value in a version that is now damaged,
            // so jump far enough that no such value is used again.
            state.epoch += newest << 16;
        }
    }
    Ok((manifest, damaged))
}

/// Replaces a day's damaged manifests, and returns a new listing of the versions. The new manifest is based on the
/// newest intact version, and may be out of date. The next listing of each hour brings it up to date, just as for a
/// catalog that was restored from a backup.
pub async fn rebuild(storage: &Storage, table: Table, day: Day) -> Result<Versions> {
    let (mut manifest, damaged) = salvage(storage, &Versions::list(storage, table).await?, day).await?;
    if manifest.stored_as.is_none() {
        commit(storage, table, day, &mut manifest).await?;
    }
    storage.delete(damaged).await?;
    Versions::list(storage, table).await
}

/// Stores `manifest` under the next version number, and returns a listing in which that version is the newest. Fails
/// with [`Error::Conflict`] if another process has committed first.
pub async fn commit(storage: &Storage, table: Table, day: Day, manifest: &mut Manifest) -> Result<Versions> {
    manifest.format = manifest::FORMAT;
    manifest.version += 1;
    manifest.drop_stale_daily(table);
    manifest.shrink_unmerged();
    let key = layout::manifest_key(table, day, manifest.version);
    let invalid = |error: serde_json::Error| Error::Manifest { key: key.clone(), reason: error.to_string() };
    let content = serde_json::to_vec(manifest).map_err(invalid)?;
    if !storage.create(&key, add_to_json(content)).await? {
        return Err(Error::Conflict);
    }
    // A successful create is not enough. While this process was stalled, others may have committed this version and
    // later ones, and then deleted this version as outdated, which freed its name. So check that the version is the
    // newest.
    let versions = Versions::list(storage, table).await?;
    let (_, stored) = versions.newest(day).filter(|(newest, _)| *newest == manifest.version).ok_or(Error::Conflict)?;
    manifest.stored_as = Some(version_of(stored));
    Ok(versions)
}
