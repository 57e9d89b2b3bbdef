//! Loads and caches manifests for readers.
//!
//! A large manifest also has a split. The cache reads only what a query needs from the split, and falls back to the
//! whole manifest if the split is missing or damaged.
use super::manifest::{HourState, Manifest};
use super::outline::Outline;
use super::split::{Detail, Split};
use super::{Versions, load};
use crate::error::Result;
use crate::layout::Day;
use crate::lru::Lru;
use crate::storage::Storage;
use chrono::{DateTime, Utc};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use object_store::ObjectMeta;
use object_store::path::Path;
use parking_lot::Mutex;
use std::ops::Deref;
use std::sync::Arc;

/// The size limit of the cache of whole manifests, in bytes of JSON.
const MANIFEST_BYTES_MAX: u64 = 32 << 20;
/// The size limit of the cache of single hours, in bytes of JSON.
const PART_BYTES_MAX: u64 = 16 << 20;
/// The cached outlines take about this much memory at most.
const OUTLINE_BYTES_MAX: u64 = 32 << 20;
/// The estimated memory of an outline, without the entries that [`NAME_BYTES`] accounts for.
const OUTLINE_BYTES: u64 = 20 << 10;
/// The estimated memory of each entry that an outline has for a writer of objects, or for a lost object.
const NAME_BYTES: u64 = 64;
/// Manifests of this size or more are read one at a time, since a month of large manifests would not fit in memory.
const LARGE_BYTES_MIN: u64 = 2 << 20;

/// Identifies one version of a file. The path is not enough, because a rebuilt catalog uses the same names again.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct FileVersion {
    path: Path,
    size: u64,
    e_tag: Option<String>,
    modified: DateTime<Utc>,
}

impl From<&ObjectMeta> for FileVersion {
    fn from(meta: &ObjectMeta) -> FileVersion {
        let path = meta.location.clone();
        FileVersion { path, size: meta.size, e_tag: meta.e_tag.clone(), modified: meta.last_modified }
    }
}

/// One version of a day's manifest, of which only the outline has to be in memory.
#[derive(Debug, Clone, Default)]
pub struct OpenDay {
    /// The manifest's totals for each hour.
    pub outline: Arc<Outline>,
    /// `None` if the day has no manifest.
    manifest: Option<ObjectMeta>,
    split: Option<Arc<Split>>,
}

/// The state of an hour, borrowed from a cached manifest or split.
///
/// Ask the day's outline whether the hour is sealed, and not this state: a compactor with a fast clock can seal an hour
/// too early, and opening a split removes such a seal only from the outline.
#[derive(Debug)]
pub enum SharedHour {
    /// An hour of a whole manifest.
    InManifest(Arc<Manifest>, Hour),
    /// An hour that was read by itself from a split.
    Part(Arc<HourState>),
}

impl Deref for SharedHour {
    type Target = HourState;

    fn deref(&self) -> &HourState {
        match self {
            SharedHour::InManifest(manifest, hour) => manifest.hour(*hour),
            SharedHour::Part(state) => state,
        }
    }
}

/// Parsed manifests, outlines and single hours. Each kind has its own size limit, so that the hours which one long
/// query reads do not evict the outlines.
#[derive(Debug)]
pub struct ManifestCache {
    manifests: Mutex<Lru<FileVersion, Arc<Manifest>>>,
    /// Keyed by the file that a reader opens first: the split if there is one, or else the manifest.
    days: Mutex<Lru<FileVersion, OpenDay>>,
    /// Single hours from splits. Keyed by checksum, so that an unchanged hour stays cached across versions of the
    /// manifest.
    parts: Mutex<Lru<u64, Arc<HourState>>>,
    /// Held while a large manifest is being read.
    reading_large: futures::lock::Mutex<()>,
}

impl Default for ManifestCache {
    fn default() -> ManifestCache {
        ManifestCache {
            manifests: Mutex::new(Lru::new(MANIFEST_BYTES_MAX)),
            days: Mutex::new(Lru::new(OUTLINE_BYTES_MAX)),
            parts: Mutex::new(Lru::new(PART_BYTES_MAX)),
            reading_large: futures::lock::Mutex::new(()),
        }
    }
}

impl ManifestCache {
    /// Returns a whole manifest. `listed` has its version number and file, and `None` gives an empty manifest.
    pub async fn load(&self, storage: &Storage, listed: Option<(u64, &ObjectMeta)>) -> Result<Arc<Manifest>> {
        let Some((_, meta)) = listed else { return Ok(Arc::default()) };
        let key = FileVersion::from(meta);
        if let Some(manifest) = self.manifests.lock().get(&key) {
            return Ok(manifest);
        }
        let _turn = if meta.size >= LARGE_BYTES_MIN { Some(self.reading_large.lock().await) } else { None };
        // Another task may have loaded the manifest while this one waited for the lock.
        if let Some(manifest) = self.manifests.lock().get(&key) {
            return Ok(manifest);
        }
        self.manifests.lock().make_room(meta.size);
        let manifest = Arc::new(load(storage, listed).await?);
        self.manifests.lock().insert(key, Arc::clone(&manifest), meta.size);
        Ok(manifest)
    }

    /// Opens a day's newest manifest.
    pub async fn open(&self, storage: &Storage, table: Table, day: Day, versions: &Versions) -> Result<OpenDay> {
        match versions.newest(day) {
            Some(listed) => Box::pin(self.open_version(storage, (table, day), versions, listed)).await,
            None => Ok(OpenDay::default()),
        }
    }

    /// Opens one of the `versions` of a day's manifest.
    pub async fn open_version(
        &self,
        storage: &Storage,
        (table, day): (Table, Day),
        versions: &Versions,
        (version, meta): (u64, &ObjectMeta),
    ) -> Result<OpenDay> {
        let listed_split = versions.split(day, version);
        let key = FileVersion::from(listed_split.map_or(meta, |(_, split)| split));
        if let Some(open) = self.days.lock().get(&key).filter(|open| open.manifest.as_ref() == Some(meta)) {
            return Ok(open);
        }
        let root = match listed_split {
            Some((name, split)) => Split::open(storage, name, split, meta).await?,
            None => None,
        };
        let (outline, split) = match root {
            Some((outline, split)) => (outline, Some(Arc::new(split))),
            None => {
                let manifest = self.load(storage, Some((version, meta))).await?;
                (Outline::new(table, day, &manifest), None)
            }
        };
        let losses: u64 = day.hours().map(|hour| outline.head.hour(hour).losses.count()).sum();
        let bytes = OUTLINE_BYTES + NAME_BYTES * (outline.last_segments.len() as u64 + losses);
        let open = OpenDay { outline: Arc::new(outline), manifest: Some(meta.clone()), split };
        self.days.lock().insert(key, open.clone(), bytes);
        Ok(open)
    }

    /// Returns the states of some hours of a day, in the order of `hours`.
    pub async fn hours(
        &self,
        storage: &Storage,
        day: &OpenDay,
        hours: &[Hour],
        detail: Detail,
    ) -> Result<Vec<SharedHour>> {
        if hours.is_empty() {
            return Ok(Vec::new());
        }
        if let Some(split) = &day.split
            && let Some(parts) = Box::pin(self.read_parts(storage, split, hours, detail)).await?
        {
            return Ok(parts);
        }
        let listed = Some(day.outline.head.version).zip(day.manifest.as_ref());
        let manifest = self.load(storage, listed).await?;
        Ok(hours.iter().map(|hour| SharedHour::InManifest(Arc::clone(&manifest), *hour)).collect())
    }

    /// Returns some hours of a split, and fetches the ones that are not cached. Returns `None` if the split is gone or
    /// damaged.
    async fn read_parts(
        &self,
        storage: &Storage,
        split: &Split,
        hours: &[Hour],
        detail: Detail,
    ) -> Result<Option<Vec<SharedHour>>> {
        let mut cached = Vec::new();
        let mut missing = Vec::new();
        for hour in hours {
            let part = split.part(*hour, detail);
            let state = self.parts.lock().get(&part.checksum);
            missing.extend(state.is_none().then_some(part));
            cached.push(state);
        }
        let Some(states) = split.read(storage, &missing).await? else { return Ok(None) };
        let mut fetched = missing.iter().zip(states).map(|(part, state)| {
            let state = Arc::new(state);
            let bytes = part.plain_bytes + size_of::<HourState>() as u64;
            self.parts.lock().insert(part.checksum, Arc::clone(&state), bytes);
            state
        });
        Ok(cached.into_iter().map(|state| state.or_else(|| fetched.next()).map(SharedHour::Part)).collect())
    }
}
