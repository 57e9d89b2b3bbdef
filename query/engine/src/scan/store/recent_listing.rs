//! A *recent listing* finds all of a table's objects from the last few hours with two requests to the store.
//!
//! Most queries want these hours. Normally that takes one listing per hour, one for the unknown partition, and three
//! for the catalog. But the keys of recent hours and of the unknown partition sort after all other keys of the table,
//! so two requests are enough:
//!
//! 1. List the table from the offset of the first recent hour.
//! 2. List the table's manifests, and check that they are the same as at some time before step 1. That time is usually
//!    the end of the previous recent listing.
//!
//! **Invariant.** The manifests did not change while the objects were listed. Normally the catalog lists the manifests,
//! then the objects, and then the manifests again, to detect a merge of objects that ran in between. With unchanged
//! manifests, both of their listings are the same, so one recent listing can answer all three requests.
//!
//! A recent listing lacks the markers of late objects, so its reader must trust no seal.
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

/// How many hours before the current hour a recent listing covers. Two are enough to compare the last 60 minutes with
/// the 60 before.
const PAST_HOURS: i64 = 2;
/// A table with this many recent objects gets no recent listing, because listing only the hours that a query wants is
/// cheaper.
const OBJECTS_MAX: usize = 2_000;
/// The most times that the objects are listed while the manifests keep changing.
const ATTEMPTS_MAX: usize = 3;

/// Returns the first hour that a recent listing made now would cover.
pub(crate) fn first_recent_hour() -> Hour {
    Hour(Hour::of(chrono::Utc::now().timestamp_micros()).0 - PAST_HOURS)
}

/// The recent objects of one table, and its manifests.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RecentListing {
    table_directory: String,
    manifest_directory: String,
    marker_directory: String,
    /// The directory of the first recent hour. `objects` has all objects of the table whose keys sort after this.
    offset: String,
    objects: Vec<Entry>,
    manifests: Vec<Entry>,
    /// A digest of `manifests`, which the next recent listing compares with its own.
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
    /// Lists the recent objects of a table of the warehouse at `prefix`. Returns `None` if the table has too many
    /// recent objects, or if the manifests keep changing.
    ///
    /// `earlier_digest` is the `manifests_digest` of any completed recent listing, and stands for the manifests before
    /// step 1. Without it, the manifests must be listed one more time.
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

    /// Returns the objects that were below `directory` when this listing was made, or `None` if the listing does not
    /// cover the directory. The directory of markers always appears empty.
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

/// The listed manifests of a table.
struct Manifests {
    files: Vec<ObjectMeta>,
    /// Changes whenever a manifest is added, removed or overwritten.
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
