//! The catalog: numbered, immutable manifests for each table and day. The highest number counts.
//!
//! A commit creates the next version if it is absent, so of two processes that read the same version only one succeeds.
mod cover;
mod daily;
mod manifest;
mod stand_ins;

pub use cover::{Cover, Fingerprint};
pub use daily::{DailyKind, StoredDaily};
pub use manifest::{
    CLOSED_AFTER_MICROS, Expired, HourState, Manifest, Merged, State, StoredSide, TRUST_MICROS, fingerprint,
};

use crate::error::{Error, Result};
use crate::layout::{self, Day};
use crate::storage::Storage;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_store::late;
use object_store::ObjectMeta;
use object_store::path::Path;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, PoisonError};

/// The cache is emptied when its manifests have this many stored bytes.
const CACHE_BYTES_MAX: u64 = 32 << 20;

/// The manifests of a table, by day and version.
#[derive(Debug, Default)]
pub struct Versions(BTreeMap<Day, BTreeMap<u64, ObjectMeta>>);

impl Versions {
    pub async fn list(storage: &Storage, table: Table) -> Result<Versions> {
        let mut versions = Versions::default();
        for meta in storage.list(&layout::manifest_directory(table)).await? {
            if let Some((day, version)) = meta.location.filename().and_then(layout::parse_manifest_name) {
                versions.0.entry(day).or_default().insert(version, meta);
            }
        }
        Ok(versions)
    }

    pub fn days(&self) -> impl Iterator<Item = Day> {
        self.0.keys().copied()
    }

    /// A day's versions, oldest first.
    pub fn all(&self, day: Day) -> impl DoubleEndedIterator<Item = (u64, &ObjectMeta)> {
        self.0.get(&day).into_iter().flatten().map(|(version, meta)| (*version, meta))
    }

    pub fn newest(&self, day: Day) -> Option<(u64, &ObjectMeta)> {
        self.all(day).next_back()
    }
}

/// The markers of late objects, by hour.
pub async fn late_markers(storage: &Storage, table: Table) -> Result<BTreeMap<Hour, Vec<Path>>> {
    let mut markers: BTreeMap<Hour, Vec<Path>> = BTreeMap::new();
    for meta in storage.list(&late::directory(table)).await? {
        if let Some(hour) = meta.location.filename().and_then(late::hour) {
            markers.entry(hour).or_default().push(meta.location);
        }
    }
    Ok(markers)
}

/// Reads a manifest; the empty one for `None`.
pub async fn load(storage: &Storage, listed: Option<(u64, &ObjectMeta)>) -> Result<Manifest> {
    let Some((version, meta)) = listed else { return Ok(Manifest::default()) };
    let bytes = storage.get(&meta.location).await?.ok_or(Error::Conflict)?;
    let invalid = |reason: String| Error::Manifest { key: storage.key(&meta.location).to_owned(), reason };
    let manifest: Manifest = serde_json::from_slice(&bytes).map_err(|error| invalid(error.to_string()))?;
    match manifest.format {
        manifest::FORMAT => Ok(Manifest { version, ..manifest.upgraded().without_stand_ins() }),
        other => Err(invalid(format!("it has format {other}; upgrade metlog"))),
    }
}

/// Stores `manifest` as the version after the one it was read as, and returns a listing in which it is the newest.
pub async fn commit(storage: &Storage, table: Table, day: Day, manifest: &mut Manifest) -> Result<Versions> {
    manifest.format = manifest::FORMAT;
    manifest.version += 1;
    manifest.drop_stale_daily(table);
    let key = layout::manifest_key(table, day, manifest.version);
    let invalid = |error: serde_json::Error| Error::Manifest { key: key.clone(), reason: error.to_string() };
    if !storage.create(&key, serde_json::to_vec(&manifest.with_stand_ins(table, day)).map_err(invalid)?.into()).await? {
        return Err(Error::Conflict);
    }
    // After a long stall, the version may have been free only because it was pruned.
    let versions = Versions::list(storage, table).await?;
    let is_newest = versions.newest(day).is_some_and(|(newest, _)| newest == manifest.version);
    if is_newest { Ok(versions) } else { Err(Error::Conflict) }
}

/// Parsed manifests.
#[derive(Debug, Default)]
pub struct ManifestCache(Mutex<(HashMap<Path, CachedManifest>, u64)>);

type CachedManifest = (ObjectMeta, Arc<Manifest>);

impl ManifestCache {
    pub async fn load(&self, storage: &Storage, listed: Option<(u64, &ObjectMeta)>) -> Result<Arc<Manifest>> {
        let Some((_, meta)) = listed else { return Ok(Arc::default()) };
        let lock = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // A catalog that was deleted and rebuilt uses the same names again.
        if let Some((_, manifest)) = lock().0.get(&meta.location).filter(|(cached, _)| cached == meta) {
            return Ok(Arc::clone(manifest));
        }
        let manifest = Arc::new(load(storage, listed).await?);
        let mut cache = lock();
        if cache.1 + meta.size > CACHE_BYTES_MAX {
            *cache = Default::default();
        }
        cache.1 += meta.size;
        cache.0.insert(meta.location.clone(), (meta.clone(), Arc::clone(&manifest)));
        Ok(manifest)
    }
}
