//! Stores the versions of saved items as objects called `saved/<kind>/<name>.<version>.toml`.
//!
//! Each object is written once, and the highest version of a name is the current one. Deleting an item writes a version
//! too, so that a deletion conflicts with a concurrent edit:
//!
//! ```text
//! saved/reports/errors-1a2b3c4d.1.toml   the first text
//! saved/reports/errors-1a2b3c4d.2.toml   an edit
//! saved/reports/errors-1a2b3c4d.3.toml   "# deleted", which hides the item
//! ```
use super::item::{Damage, Item, Kind, Origin};
use super::{Error, TEXT_BYTES_MAX};
use crate::range::Micros;
use chrono::{TimeDelta, Utc};
use futures::{StreamExt, TryStreamExt, stream};
use metlog_runtime::error::with_causes;
use metlog_store::files;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The content of a version that marks the item as deleted.
const DELETED: &str = "# deleted\n";
/// The number of versions that are kept of each item.
///
/// A writer that has read version 4 creates version 5, and notices a concurrent edit because 5 exists already. If 5 has
/// been pruned by then, the write succeeds, but a higher version hides it. An edit can thus be lost unnoticed, but only
/// if this many versions were written between its read and its write.
pub(super) const VERSIONS_KEPT: usize = 10;
/// How long the versions of a deleted item stay, and those of a submission.
const DELETED_KEPT: TimeDelta = TimeDelta::days(1);
/// The largest file that is read. The limit exceeds that of the text to leave room for the header line.
const FILE_BYTES_MAX: u64 = 4 * TEXT_BYTES_MAX as u64;
const CONCURRENT_READS: usize = 16;
/// The longest that a page waits for one operation on the store.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The objects of each name, by version.
type Listing = BTreeMap<String, BTreeMap<u64, ObjectMeta>>;
/// For each name, the object that was read last and the parsed item. The item is `None` for a deletion.
type Cache = HashMap<(Kind, String), (ObjectMeta, Option<Item>)>;

/// Returns what is wrong with the file of a version, if anything.
pub fn damage_of(file: &[u8]) -> Option<String> {
    Origin::split(file).err().filter(|_| file != DELETED.as_bytes()).map(|damage| damage.to_string())
}

#[derive(Debug)]
pub(super) struct Versions {
    store: Arc<dyn ObjectStore>,
    prefix: Path,
    /// The root of the store if it is a local directory, and `None` for a remote store.
    directory: Option<PathBuf>,
    cache: Mutex<Cache>,
    /// How many versions this server has written. A caller that keeps a listing compares this to notice a change.
    changes: AtomicU64,
}

impl Versions {
    pub(super) fn new(store: Arc<dyn ObjectStore>, prefix: Path, directory: Option<PathBuf>) -> Versions {
        Versions { store, prefix, directory, cache: Mutex::default(), changes: AtomicU64::new(0) }
    }

    pub(super) fn is_remote(&self) -> bool {
        self.directory.is_none()
    }

    pub(super) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }

    fn root(&self, kind: Kind) -> Path {
        self.prefix.clone().join("saved").join(kind.plural())
    }

    fn path(&self, kind: Kind, name: &str, version: u64) -> Path {
        self.root(kind).join(format!("{name}.{version}.toml"))
    }

    /// Lists the versions of all items of a kind. Other files in the directory are ignored.
    async fn list(&self, kind: Kind) -> Result<Listing, Error> {
        let root = self.root(kind);
        let objects: Vec<ObjectMeta> = read_in_time(self.store.list(Some(&root)).try_collect()).await?;
        let mut listing = Listing::new();
        for object in objects {
            let stem = object.location.filename().and_then(|file| file.strip_suffix(".toml"));
            if let Some((name, version)) = stem.and_then(|stem| stem.rsplit_once('.'))
                && let Ok(version) = version.parse()
            {
                listing.entry(name.to_owned()).or_default().insert(version, object);
            }
        }
        self.cache.lock().retain(|(of, name), _| *of != kind || listing.contains_key(name));
        Ok(listing)
    }

    /// Returns the items that are not deleted. `only` limits the result to some names.
    pub(super) async fn current(&self, kind: Kind, only: Option<&BTreeSet<String>>) -> Result<Vec<Item>, Error> {
        let listing =
            self.list(kind).await?.into_iter().filter(|(name, _)| only.is_none_or(|only| only.contains(name)));
        let latest: Vec<_> = listing.filter_map(|(name, mut versions)| Some((name, versions.pop_last()?))).collect();
        let items = stream::iter(latest).map(|(name, (version, object))| self.read(kind, name, version, object));
        let items = items.buffered(CONCURRENT_READS).filter_map(std::future::ready).collect();
        read_in_time(async { Ok(items.await) }).await
    }

    /// Returns all kept versions that are no deletions. Fails if one cannot be read.
    pub(super) async fn all(&self, kind: Kind) -> Result<Vec<Item>, Error> {
        let mut items = Vec::new();
        for (name, versions) in self.list(kind).await? {
            for (version, object) in versions {
                match read_in_time(async { Ok(self.read(kind, name.clone(), version, object).await) }).await? {
                    Some(Item { text: Err(Damage::Unreadable(why)), .. }) => return Err(Error::Read(why)),
                    item => items.extend(item),
                }
            }
        }
        Ok(items)
    }

    /// Deletes the object of one version.
    pub(super) async fn remove(&self, kind: Kind, name: &str, version: u64) -> Result<(), Error> {
        match in_time(self.store.delete(&self.path(kind, name, version))).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(Error::Write(with_causes(&error))),
        }
    }

    /// Returns the highest version of each name, with its time, or with `None` for a deletion. Only the listing is
    /// read.
    pub(super) async fn latest(&self, kind: Kind) -> Result<BTreeMap<String, (u64, Option<Micros>)>, Error> {
        let latest = self.list(kind).await?.into_iter().filter_map(|(name, mut versions)| {
            let (version, object) = versions.pop_last()?;
            let saved_at = (object.size != DELETED.len() as u64).then(|| object.last_modified.timestamp_micros());
            Some((name, (version, saved_at)))
        });
        Ok(latest.collect())
    }

    /// Returns the number and time of each kept version of a name, with the oldest first. Deletions are left out.
    pub(super) async fn history(&self, kind: Kind, name: &str) -> Result<Vec<(u64, Micros)>, Error> {
        let versions = self.list(kind).await?.remove(name).unwrap_or_default().into_iter();
        let kept = versions.filter(|(_, object)| object.size != DELETED.len() as u64);
        Ok(kept.map(|(version, object)| (version, object.last_modified.timestamp_micros())).collect())
    }

    /// Returns each kept version of a name, with the oldest first. Deletions are left out.
    pub(super) async fn of_name(&self, kind: Kind, name: &str) -> Result<Vec<Item>, Error> {
        let versions = self.list(kind).await?.remove(name).unwrap_or_default();
        let items = stream::iter(versions).map(|(version, object)| self.read(kind, name.to_owned(), version, object));
        let items = items.buffered(CONCURRENT_READS).filter_map(std::future::ready).collect();
        read_in_time(async { Ok(items.await) }).await
    }

    /// Returns one version, or `None` if that version is a deletion or is no longer kept.
    pub(super) async fn get(&self, kind: Kind, name: &str, version: u64) -> Result<Option<Item>, Error> {
        let object = self.list(kind).await?.remove(name).and_then(|mut versions| versions.remove(&version));
        let Some(object) = object else { return Ok(None) };
        read_in_time(async { Ok(self.read(kind, name.to_owned(), version, object).await) }).await
    }

    async fn read(&self, kind: Kind, name: String, version: u64, object: ObjectMeta) -> Option<Item> {
        let key = (kind, name);
        if let Some((_, item)) = self.cache.lock().get(&key).filter(|(cached, _)| *cached == object) {
            return item.clone();
        }
        let saved_at = object.last_modified.timestamp_micros();
        let item = |(origin, text)| Item { name: key.1.clone(), version, saved_at, origin, text };
        let damaged = |damage| item((Origin::default(), Err(damage)));
        if object.size > FILE_BYTES_MAX {
            return Some(damaged(Damage::TooLarge));
        }
        let file = match async { self.store.get(&object.location).await?.bytes().await }.await {
            Ok(file) => file,
            Err(error) => return Some(damaged(Damage::Unreadable(with_causes(&error)))),
        };
        let found = (file != DELETED)
            .then(|| Origin::split(&file).map_or_else(damaged, |(origin, text)| item((origin, Ok(text)))));
        self.cache.lock().insert(key, (object, found.clone()));
        found
    }

    /// Writes a version, which deletes the item if `file` is `None`, and then prunes old versions. Returns false if
    /// that version already exists.
    pub(super) async fn create(
        &self,
        kind: Kind,
        name: &str,
        version: u64,
        file: Option<String>,
    ) -> Result<bool, Error> {
        let path = self.path(kind, name, version);
        let file = file.unwrap_or_else(|| DELETED.to_owned());
        if !in_time(self.put_new(path, file)).await.map_err(|error| Error::Write(with_causes(&error)))? {
            return Ok(false);
        }
        self.changes.fetch_add(1, Ordering::Relaxed);
        if let Err(error) = self.prune(kind).await {
            tracing::debug!(%error, "old versions of saved {} are kept", kind.plural());
        }
        Ok(true)
    }

    /// Stores an object unless the object exists. Returns true if the object was stored.
    async fn put_new(&self, path: Path, file: String) -> object_store::Result<bool> {
        use object_store::Error::Generic;
        let Some(root) = &self.directory else {
            return metlog_store::create(&*self.store, &path, file.into()).await;
        };
        let written = files::create(root, path.as_ref(), file.into()).await;
        written.map_err(|error| Generic { store: "warehouse directory", source: error.into() })
    }

    /// Deletes old versions, oldest first. If a deleted item's last version went first, a failure halfway would bring
    /// the item back.
    async fn prune(&self, kind: Kind) -> Result<(), Error> {
        let is_long_over = |latest: &ObjectMeta| {
            (kind == Kind::Submission || latest.size == DELETED.len() as u64)
                && Utc::now() - latest.last_modified > DELETED_KEPT
        };
        for versions in self.list(kind).await?.into_values() {
            let kept = if versions.values().next_back().is_some_and(is_long_over) { 0 } else { VERSIONS_KEPT };
            for object in versions.values().take(versions.len().saturating_sub(kept)) {
                in_time(self.store.delete(&object.location)).await.map_err(|error| Error::Write(error.to_string()))?;
            }
        }
        Ok(())
    }
}

async fn read_in_time<T>(request: impl Future<Output = object_store::Result<T>>) -> Result<T, Error> {
    in_time(request).await.map_err(|error| Error::Read(with_causes(&error)))
}

async fn in_time<T>(request: impl Future<Output = object_store::Result<T>>) -> object_store::Result<T> {
    let late =
        |_| object_store::Error::Generic { store: "store", source: format!("no response in {TIMEOUT:?}").into() };
    metlog_store::timeout(TIMEOUT, request).await.map_err(late)?
}
