//! A *recent listing*: all that a reader needs to find a table's objects of the last hours, from two requests to the
//! store.
//!
//! Most queries want those hours. Finding them one by one takes a listing for each, one for the unknown partition, and
//! three of the catalog. But the keys of recent hours and of the unknown partition sort after all others of their
//! table, so one listing from an offset has them all. A second listing then shows that the table's manifests are the
//! same as at some time before the first, usually at the end of the previous recent listing.
//!
//! **Invariant.** The manifests did not change while the objects were listed. So the catalog's reader, which lists the
//! manifests before and after the objects, can be given the recent listing's entries in answer to all of those
//! listings.
//!
//! A recent listing lacks the markers of late objects. They only tell which sealed hours must be listed all the same,
//! so a reader that trusts no seal does not need them.
use super::key::{Key, digest_version};
use chrono::DateTime;
use futures::{StreamExt, TryStreamExt};
use metlog_catalog::layout;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_store::late;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, Result};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The hours before the current one that a recent listing has: enough to compare the last 60 minutes with the 60
/// before.
const PAST_HOURS: i64 = 2;
/// A table with this many recent objects gets no recent listing. It is cheaper to list only the hours that a query
/// wants.
const OBJECTS_MAX: usize = 2_000;
/// How often the objects are listed, if the manifests keep changing.
const ATTEMPTS_MAX: usize = 3;

/// The first hour that a recent listing made now would have.
pub(crate) fn first_recent_hour() -> Hour {
    Hour(Hour::of(chrono::Utc::now().timestamp_micros()).0 - PAST_HOURS)
}

/// The recent objects of one table, and its manifests.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RecentListing {
    table_directory: String,
    manifest_directory: String,
    marker_directory: String,
    /// The directory of its first hour. It has all objects of the table whose keys sort after this.
    offset: String,
    objects: Vec<Entry>,
    manifests: Vec<Entry>,
    /// Identifies `manifests`.
    pub(super) manifests_digest: Key,
}

/// An [`ObjectMeta`] that can be sent to another process.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    key: String,
    /// Seconds since 1970, and nanoseconds.
    modified: (i64, u32),
    size: u64,
    e_tag: Option<String>,
    version: Option<String>,
}

impl From<ObjectMeta> for Entry {
    fn from(meta: ObjectMeta) -> Entry {
        let modified = (meta.last_modified.timestamp(), meta.last_modified.timestamp_subsec_nanos());
        Entry { key: meta.location.into(), modified, size: meta.size, e_tag: meta.e_tag, version: meta.version }
    }
}

impl Entry {
    pub(super) fn meta(&self) -> Option<ObjectMeta> {
        Some(ObjectMeta {
            location: Path::parse(&self.key).ok()?,
            last_modified: DateTime::from_timestamp(self.modified.0, self.modified.1)?,
            size: self.size,
            e_tag: self.e_tag.clone(),
            version: self.version.clone(),
        })
    }
}

impl RecentListing {
    /// Lists the recent objects of a table of the warehouse at `prefix`. `earlier_digest` is that of any recent listing
    /// that has ended, and saves a listing. Returns `None` if the table has too many recent objects, or its manifests
    /// keep changing.
    ///
    /// # Errors
    /// If the store fails.
    pub(super) async fn make(
        store: &dyn ObjectStore,
        prefix: &Path,
        table: Table,
        earlier_digest: Option<Key>,
    ) -> Result<Option<RecentListing>> {
        let path = |key: &str| Path::from_iter(prefix.parts().chain(Path::from(key).parts()));
        let table_directory = path(table.name());
        let manifest_directory = path(&layout::manifest_directory(table));
        let offset = path(&layout::directory(table.name(), first_recent_hour()));
        let mut digest_before = match earlier_digest {
            Some(digest) => digest,
            None => list_manifests(store, &manifest_directory).await?.digest,
        };
        for _ in 0..ATTEMPTS_MAX {
            let listing = store.list_with_offset(Some(&table_directory), &offset).take(OBJECTS_MAX);
            let objects: Vec<ObjectMeta> = listing.try_collect().await?;
            if objects.len() == OBJECTS_MAX {
                return Ok(None);
            }
            let manifests = list_manifests(store, &manifest_directory).await?;
            if manifests.digest == digest_before {
                return Ok(Some(RecentListing {
                    table_directory: table_directory.into(),
                    manifest_directory: manifest_directory.into(),
                    marker_directory: path(&late::directory(table)).into(),
                    offset: offset.into(),
                    objects: objects.into_iter().map(Entry::from).collect(),
                    manifests: manifests.files.into_iter().map(Entry::from).collect(),
                    manifests_digest: manifests.digest,
                }));
            }
            digest_before = manifests.digest;
        }
        Ok(None)
    }

    /// Everything below a directory, as it was when this listing was made; nothing for the markers of late objects.
    /// `None` if the recent listing does not cover that directory.
    pub(super) fn list(&self, directory: Option<&Path>) -> Option<Vec<ObjectMeta>> {
        let directory = directory?.to_string();
        if directory == self.marker_directory {
            Some(Vec::new())
        } else if directory == self.manifest_directory {
            self.manifests.iter().map(Entry::meta).collect()
        } else if is_below(&directory, &self.table_directory) && directory >= self.offset {
            self.objects.iter().filter(|entry| is_below(&entry.key, &directory)).map(Entry::meta).collect()
        } else {
            None
        }
    }
}

fn is_below(key: &str, directory: &str) -> bool {
    key.strip_prefix(directory).is_some_and(|rest| rest.starts_with('/'))
}

/// A table's manifests, as they were listed.
struct Manifests {
    files: Vec<ObjectMeta>,
    /// Changes with any of the files.
    digest: Key,
}

async fn list_manifests(store: &dyn ObjectStore, directory: &Path) -> Result<Manifests> {
    let mut manifests: Vec<ObjectMeta> = store.list(Some(directory)).try_collect().await?;
    manifests.sort_unstable_by(|a, b| a.location.cmp(&b.location));
    let mut digest = Sha256::new();
    for manifest in &manifests {
        digest_version(&mut digest, manifest);
    }
    Ok(Manifests { files: manifests, digest: digest.finalize().into() })
}
