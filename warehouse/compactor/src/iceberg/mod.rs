//! The read-only Iceberg table in `iceberg/<table>/metadata/`: reading the newest version, committing the next, and
//! deleting old versions.
//!
//! Iceberg is a table format that other query engines understand. Its metadata files list the table's Parquet objects.
//! `compact::export` decides which objects these are.
//!
//! ```text
//! v7.metadata.json                  version 7, with one snapshot
//!   7-list-<random>.avro            the snapshot's manifest list
//!     3-2025-01-01-<random>.avro    the manifest of a day that is unchanged since version 3
//!     7-2025-01-02-<random>.avro    the manifest of a day that version 7 has changed
//! ```
//!
//! A commit creates `v<N+1>.metadata.json`, and fails if that file exists. The objects in the commit were listed after
//! version N was read, so a later version never shows an older state.
//!
//! Old files can be deleted without reading every version. An Avro file's name starts with the number of the version
//! for which it was written, and any later version can only inherit the file from its predecessor. So if version 7 does
//! not use a file whose name starts with 3, no later version does either.
mod avro;
mod data_file;
mod links;
mod manifest;
mod metadata;
mod schema;

pub(crate) use data_file::DataFile;
pub(crate) use links::directory as link_directory;
pub(crate) use manifest::ManifestFile;
pub(crate) use schema::RECEIVED_AT;

use crate::error::{Error, Result};
use crate::layout::Day;
use crate::read::FoundObjects;
use crate::storage::{CONCURRENT_REQUESTS, Storage};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use metadata::Metadata;
use metlog_model::ddl::{ICEBERG_CURRENT_METADATA, ICEBERG_DIRECTORY};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_store::checksum::{check_json, decode_json, encode_json};
use object_store::ObjectMeta;
use schema::TableSchema;
use serde_json::Value;
use std::collections::{BTreeMap, HashMap};

/// The file with the newest version's number, for engines that have no Iceberg catalog service to ask.
const VERSION_HINT: &str = "version-hint.text";
/// A file that exists while the first version is being made, and is deleted once that version is stored.
///
/// A listing never misses both this file and the first version. Listings go by name, and this name sorts before the
/// versions. So if the file is already deleted when the listing passes it, the version is stored by the time the
/// listing gets there.
const FIRST_EXPORT: &str = "first-export.text";
/// A superseded version is normally kept for an hour. If there are more versions than this, the oldest are kept for
/// only half an hour, which is the time for which running queries are promised to keep working.
const VERSIONS_MAX: usize = 100;
/// New manifests stay in memory until the commit, so that a failed export leaves none behind. Beyond this many bytes,
/// they are written early.
const UNWRITTEN_BYTES_MAX: usize = 8 << 20;

impl ManifestFile {
    /// Returns the day of this manifest, or `None` for the unknown partition.
    pub(crate) fn day(&self) -> Option<Day> {
        self.hours.map(|(first, _)| Hour(first).into())
    }
}

/// A version as a listing shows it. Versions sort by their numbers.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ListedVersion {
    number: u64,
    /// When the version's metadata file was stored, in µs.
    created_at: i64,
}

/// The content of one version. Fields that cannot be read keep their defaults.
#[derive(Debug, Default)]
struct Version {
    number: u64,
    bytes: Bytes,
    metadata: Value,
    /// The entries of the manifest list. `None` if the list is missing or damaged, or another program wrote it.
    manifests: Option<Vec<ManifestFile>>,
}

/// Reads the newest version of a table's export, and builds and commits the next version.
#[derive(Debug)]
pub(crate) struct Transaction {
    storage: Storage,
    /// The warehouse's URL, without percent-encoding.
    url: String,
    /// The table's location, relative to the warehouse.
    root: String,
    schema: TableSchema,
    /// The files in `metadata/` and in `links/` (see `links`), by name.
    files: BTreeMap<String, ObjectMeta>,
    /// The newest version when the transaction began. Its number is 0 if the table has no version.
    base: Version,
    /// The new manifests that are not stored yet, by name.
    unwritten: Vec<(String, Bytes)>,
}

/// A file of the export that cannot be read.
pub(crate) struct DamagedFile {
    pub(crate) key: String,
    /// True for a manifest, which a repair must delete. The next export replaces a damaged version or list by itself,
    /// but reuses a manifest for as long as the file exists.
    pub(crate) is_manifest: bool,
}

impl Transaction {
    pub(crate) async fn begin(storage: Storage, url: &str, table: Table) -> Result<Transaction> {
        let mut transaction = Transaction {
            storage,
            url: percent_encoding::percent_decode_str(url.trim_end_matches('/')).decode_utf8_lossy().into_owned(),
            root: format!("{ICEBERG_DIRECTORY}/{}", table.name()),
            schema: TableSchema::new(&table.schema(), table.definition().time)?,
            files: BTreeMap::new(),
            base: Version::default(),
            unwritten: Vec::new(),
        };
        transaction.list().await?;
        if let Some(newest) = transaction.versions().pop() {
            transaction.base = transaction.load(newest.number).await?;
        }
        // Paths are absolute, so the manifests of a warehouse that has moved are useless.
        if transaction.base.metadata["location"] != transaction.location() {
            transaction.base.manifests = None;
        }
        Ok(transaction)
    }

    /// True if the table has no version, and no compactor has begun to make one.
    pub(crate) fn is_unexported(&self) -> bool {
        self.base.number == 0 && !self.files.contains_key(FIRST_EXPORT)
    }

    /// Tells other compactors that the first version is being made. Call this method before looking up any object for
    /// that version.
    ///
    /// A compactor normally updates the export before deleting objects, but skips that for a table without an export.
    /// The first version could then name objects that are being deleted. The announcement, the file `FIRST_EXPORT`,
    /// prevents that.
    ///
    /// The deleting compactor first records in metlog's catalog that the objects are no longer used, and then looks for
    /// the announcement. If it finds one, it updates the export too. If it finds none, the lookup for the first version
    /// has not begun yet, and will leave out the objects because of that record.
    pub(crate) async fn announce_if_first(&self) -> Result<()> {
        if self.is_unexported() {
            self.storage.put(&self.key(FIRST_EXPORT), "metlog is writing the first version.\n".into()).await?;
        }
        Ok(())
    }

    /// True if the newest version has manifests that the next version can reuse.
    pub(crate) fn has_snapshot(&self) -> bool {
        self.base.manifests.is_some()
    }

    /// Returns the manifests of the newest version.
    pub(crate) fn manifests(&self) -> &[ManifestFile] {
        self.base.manifests.as_deref().unwrap_or_default()
    }

    /// Returns the newest version's manifest of a day, unless the file is gone, for example because a bucket's
    /// lifecycle rule has deleted it for its age.
    pub(crate) fn manifest(&self, day: Option<Day>) -> Option<&ManifestFile> {
        self.manifests().iter().find(|manifest| manifest.day() == day && self.files.contains_key(&manifest.name))
    }

    /// Returns the newest version's metadata files that cannot be read.
    pub(crate) async fn damaged_files(&self) -> Result<Vec<DamagedFile>> {
        let has_moved = self.base.metadata["location"].as_str().is_some_and(|location| location != self.location());
        if self.base.number == 0 || has_moved {
            return Ok(Vec::new());
        }
        let Some(manifests) = &self.base.manifests else {
            let version = metadata_name(self.base.number);
            let key = self.key(metadata::list_name(&self.base.metadata).unwrap_or(&version));
            return Ok(vec![DamagedFile { key, is_manifest: false }]);
        };
        let mut damaged = Vec::new();
        for manifest in manifests {
            let content = self.get(&manifest.name).await?.filter(|bytes| bytes.len() == manifest.size);
            if content.and_then(|bytes| avro::source::<Vec<DataFile>>(&bytes)).is_none() {
                damaged.push(DamagedFile { key: self.key(&manifest.name), is_manifest: true });
            }
        }
        let current = self.get(ICEBERG_CURRENT_METADATA).await?;
        if current.is_some_and(|bytes| check_json(&bytes).is_err()) {
            damaged.push(DamagedFile { key: self.key(ICEBERG_CURRENT_METADATA), is_manifest: false });
        }
        Ok(damaged)
    }

    /// Returns the newest version's data files of a day, or of the unknown partition if `day` is `None`. The result is
    /// `None` if the manifest cannot be read.
    pub(crate) async fn files(&self, day: Option<Day>) -> Result<Option<Vec<DataFile>>> {
        self.files_among(self.manifests(), day).await
    }

    async fn files_among(&self, manifests: &[ManifestFile], day: Option<Day>) -> Result<Option<Vec<DataFile>>> {
        let Some(manifest) = manifests.iter().find(|it| it.day() == day) else { return Ok(Some(Vec::new())) };
        let stored = self.get(&manifest.name).await?;
        Ok(stored.and_then(|bytes| manifest::decode_manifest(&self.schema, &bytes)))
    }

    /// Builds a day's manifest from the objects that were `found`, and the old files that `keeps` accepts. Returns
    /// `None` if there are no files.
    ///
    /// Footers are read only for new or changed objects, and for old entries that lack the bounds of `received_at`. If
    /// nothing has changed, the old manifest is reused.
    pub(crate) async fn add_manifest(
        &mut self,
        day: Option<Day>,
        old_files: Vec<DataFile>,
        keeps: &dyn Fn(&DataFile) -> bool,
        found: &FoundObjects,
        digest: Option<u32>,
    ) -> Result<Option<ManifestFile>> {
        let has_received_at = self.schema.received_id.is_some();
        let storage = &self.storage;
        let known = &old_files.iter().map(|it| (&*it.key, it)).collect::<HashMap<_, _>>();
        let files = stream::iter(&found.objects).map(|object| async move {
            let contents = found.contents.get(&object.path).copied();
            match known.get(storage.key(&object.meta.location)).filter(|file| file.describes(&object.meta)) {
                // Add the missing bounds of `received_at`. The entry is still correct without them, so keep the old
                // entry if the object cannot be read.
                Some(file) if has_received_at && file.times.is_some() && file.received.is_none() => {
                    Ok(DataFile::read(storage, object).await.unwrap_or_else(|_| (*file).clone()))
                }
                Some(file) => Ok((*file).clone()),
                None => match DataFile::read(storage, object).await {
                    Err(Error::Refused { .. }) => Ok(DataFile::from_contents(storage, object, contents)),
                    other => other,
                },
            }
        });
        let mut files: Vec<DataFile> = files.buffered(CONCURRENT_REQUESTS).try_collect().await?;
        if day.is_none() {
            Box::pin(self.link_all(&mut files, &found.objects)).await?;
        }
        files.extend(old_files.iter().filter(|file| keeps(file)).cloned());
        files.sort_by_key(|file| file.hour);
        let (Some(first), Some(last)) = (files.first(), files.last()) else { return Ok(None) };
        let first = first.hour.map(Hour);
        let last = last.hour.map(Hour);
        if files == old_files {
            return Ok(self.manifest(day).map(|old| ManifestFile { digest: digest.or(old.digest), ..old.clone() }));
        }
        let bytes = manifest::encode_manifest(&self.url, &self.schema, &files)?;
        let manifest = ManifestFile {
            hours: first.zip(last).map(|(first, last)| (first.0, last.0)),
            digest,
            name: self.new_name(&first.map_or_else(|| "unknown".to_owned(), Hour::date)),
            size: bytes.len(),
            version: self.base.number + 1,
            files: files.len(),
            rows: files.iter().filter_map(|file| file.rows).sum(),
            bytes: files.iter().map(|file| file.size).sum(),
        };
        self.unwritten.push((manifest.name.clone(), bytes));
        if self.unwritten.iter().map(|(_, bytes)| bytes.len()).sum::<usize>() > UNWRITTEN_BYTES_MAX {
            self.store_unwritten().await?;
        }
        Ok(Some(manifest))
    }

    async fn store_unwritten(&mut self) -> Result<()> {
        let unwritten = std::mem::take(&mut self.unwritten);
        let this = &*self;
        let put = |(name, bytes): (String, Bytes)| async move { this.storage.put(&this.key(&name), bytes).await };
        stream::iter(unwritten).map(put).buffer_unordered(CONCURRENT_REQUESTS).try_collect().await
    }

    /// Commits a version with these manifests. No version is made if the newest one has the same manifests, unless
    /// `forced` is set.
    ///
    /// Versions that were superseded before `keep_since` are deleted. Times are in µs.
    pub(crate) async fn commit(
        mut self,
        manifests: &[ManifestFile],
        forced: bool,
        now: i64,
        keep_since: i64,
    ) -> Result<()> {
        let is_unchanged = !forced
            && self.base.manifests.as_deref() == Some(manifests)
            && self.base.metadata["schemas"][0] == self.schema.json;
        let (version, metadata) = if is_unchanged {
            (self.base.number, self.base.bytes.clone())
        } else {
            self.create(manifests, now).await?
        };
        // Two files with fixed names lead engines to the newest version: a duplicate of its metadata, and its number.
        // They are checked even without a change, because an earlier compactor may have been killed or stalled before
        // writing them.
        for (name, content) in [(ICEBERG_CURRENT_METADATA, metadata), (VERSION_HINT, version.to_string().into())] {
            if !is_unchanged || self.get(name).await?.as_ref() != Some(&content) {
                self.storage.put(&self.key(name), content).await?;
            }
        }
        if self.files.contains_key(FIRST_EXPORT) {
            // A failure is ignored, because the announcement has no meaning once there is a version.
            let _ = self.storage.delete(vec![self.storage.path(&self.key(FIRST_EXPORT))]).await;
        }
        self.prune(keep_since, now).await
    }

    /// Stores the next version, and returns its number and content. Fails with a conflict if another compactor has
    /// committed first.
    async fn create(&mut self, manifests: &[ManifestFile], now: i64) -> Result<(u64, Bytes)> {
        let version = self.base.number + 1;
        let location = self.location();
        let list_name = self.new_name("list");
        let directory = format!("{location}/metadata");
        self.unwritten.push((list_name.clone(), manifest::encode_list(&directory, version, manifests)?));
        self.store_unwritten().await?;
        let new_uuid = uuid::Builder::from_random_bytes(rand::random()).into_uuid().to_string();
        let metadata = Metadata {
            uuid: self.base.metadata["table-uuid"].as_str().unwrap_or(&new_uuid),
            location: &location,
            schema: &self.schema,
            version,
            time: now,
            list_url: &format!("{directory}/{list_name}"),
            manifests,
        };
        let bytes = encode_json(&metadata.to_json());
        if !self.storage.create(&self.key(&metadata_name(version)), bytes.clone()).await? {
            return Err(Error::Conflict);
        }
        // If this process has stalled for long, another compactor may meanwhile have committed this version, and
        // deleted it again as outdated. Creating the file then succeeds wrongly. So check that no later version exists.
        self.list().await?;
        let is_newest = self.versions().pop().is_some_and(|newest| newest.number == version);
        if is_newest { Ok((version, bytes)) } else { Err(Error::Conflict) }
    }

    /// Deletes the versions that were superseded before `keep_since`, and the files that only these versions use.
    pub(crate) async fn prune(&self, keep_since: i64, now: i64) -> Result<()> {
        let versions = self.versions();
        // Keep the version that was the newest at `keep_since`, and all later ones. If more than `VERSIONS_MAX` exist,
        // delete the oldest of those too, but none that was still the newest halfway between `keep_since` and `now`.
        let in_use_at = |time: i64| versions.iter().rposition(|version| version.created_at <= time).unwrap_or(0);
        let surplus = versions.len().saturating_sub(VERSIONS_MAX).min(in_use_at(keep_since.midpoint(now)));
        let first_kept = in_use_at(keep_since).max(surplus);
        if first_kept == 0 {
            return Ok(());
        }
        let kept = self.load(versions[first_kept].number).await?;
        let Some(manifests) = &kept.manifests else { return Ok(()) };
        let is_used = |name: &str| {
            metadata::list_name(&kept.metadata) == Some(name) || manifests.iter().any(|manifest| manifest.name == name)
        };
        let is_garbage = |name: &str| match metadata_version(name) {
            Some(version) => version < kept.number,
            None => avro_version(name).is_some_and(|version| version <= kept.number) && !is_used(name),
        };
        let garbage = self.files.iter().filter(|(name, _)| is_garbage(name));
        let garbage = garbage.map(|(_, meta)| meta.location.clone()).collect();
        // The old versions go last, so that the next commit tries again after a failure.
        self.delete_links_before(&kept).await?;
        self.storage.delete(garbage).await
    }

    async fn list(&mut self) -> Result<()> {
        let listed = self.storage.list(&self.root).await?.into_iter();
        let named = listed.filter_map(|meta| Some((meta.location.filename()?.to_owned(), meta)));
        self.files = named.filter(|(name, meta)| self.storage.key(&meta.location) == self.key(name)).collect();
        Ok(())
    }

    /// Returns all versions, oldest first.
    fn versions(&self) -> Vec<ListedVersion> {
        let files = self.files.iter().map(|(name, meta)| (name, meta.last_modified.timestamp_micros()));
        let mut versions: Vec<_> = files
            .filter_map(|(name, created_at)| Some(ListedVersion { number: metadata_version(name)?, created_at }))
            .collect();
        versions.sort_unstable();
        versions
    }

    async fn load(&self, number: u64) -> Result<Version> {
        let stored = self.get(&metadata_name(number)).await?;
        let decoded = stored.and_then(|bytes| decode_json(&bytes).ok().map(|metadata| (bytes, metadata)));
        let (bytes, metadata) = decoded.unwrap_or_default();
        let manifests = match metadata::list_name(&metadata) {
            Some(name) => self.get(name).await?.and_then(|list| avro::source(&list)),
            None => None,
        };
        Ok(Version { number, bytes, metadata, manifests })
    }

    /// Reads a file of the export. A file that the store refuses counts as missing: it is just as useless to other
    /// engines, and is written again in the same way.
    async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        match self.storage.get(&self.storage.path(&self.key(name))).await {
            Err(Error::Refused { .. }) => Ok(None),
            other => other,
        }
    }

    fn key(&self, name: &str) -> String {
        let directory = if links::version_in(name).is_some() { links::DIRECTORY } else { "metadata" };
        format!("{}/{directory}/{name}", self.root)
    }

    fn location(&self) -> String {
        format!("{}/{}", self.url, self.root)
    }

    fn new_name(&self, label: &str) -> String {
        format!("{}-{label}-{:016x}.avro", self.base.number + 1, rand::random::<u64>())
    }
}

fn metadata_name(version: u64) -> String {
    format!("v{version}.metadata.json")
}

fn metadata_version(name: &str) -> Option<u64> {
    let version: u32 = name.strip_prefix('v')?.strip_suffix(".metadata.json")?.parse().ok()?;
    (name != ICEBERG_CURRENT_METADATA).then_some(version.into())
}

fn avro_version(name: &str) -> Option<u64> {
    name.strip_suffix(".avro")?.split_once('-')?.0.parse().ok()
}
