//! Requests to the store, by keys relative to the warehouse.
//!
//! In a local directory, files are written by [`files`] rather than by `object_store`, which does not sync. The writes
//! must be durable, because the inputs of a merge are deleted once the merged object is written.
use crate::error::{Error, Result};
use crate::layout::{self, COPIES, Day};
use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::{DataType, Int64Type};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use metlog_model::object_path::ObjectPath;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_store::checksum::{Checksums, Damage, Integrity, Tail, tail_start};
use metlog_store::files;
use metlog_store::{ErrorClass, Store, names_refusal};
use object_store::path::Path;
use object_store::{GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, UpdateVersion};
use parquet::DecodeResult;
use parquet::arrow::ProjectionMask;
use parquet::arrow::push_decoder::ParquetPushDecoderBuilder;
use parquet::errors::ParquetError;
use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataReader};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// Maximum number of concurrent requests of one operation.
pub const CONCURRENT_REQUESTS: usize = 32;
/// Larger objects are uploaded in parts of this size, so that a failed request repeats only one part.
const PART_BYTES: usize = 16 << 20;
/// The first request for a footer reads this many bytes from the end of an object.
const TAIL_BYTES: u64 = 64 << 10;
/// An object is checked in pieces of this size, which is a whole number of checksummed blocks.
const CHECKED_BYTES: u64 = 8 << 20;

/// The outcome of checking an object that the store has delivered. A failed request is a separate, outer error.
type Checked<T> = std::result::Result<T, Damage>;

/// An object in a table's directory.
#[derive(Debug, Clone)]
pub struct Listed {
    /// The parts of the object's key: table, partition, writer (`listener`) and batch number (`segment`).
    pub path: ObjectPath,
    /// The size, time and version that the store has listed.
    pub meta: ObjectMeta,
}

/// A warehouse in a store.
#[derive(Debug, Clone)]
pub struct Storage {
    /// The client for the store.
    pub store: Arc<dyn ObjectStore>,
    /// Where the warehouse begins in the store.
    pub prefix: Path,
    /// The local directory, if the warehouse has a `file://` URL.
    pub directory: Option<PathBuf>,
}

impl From<Store> for Storage {
    fn from(store: Store) -> Storage {
        Storage { store: store.objects, prefix: store.prefix, directory: store.folder }
    }
}

impl Storage {
    /// The store's path for a key, which is relative to the warehouse.
    pub fn path(&self, key: &str) -> Path {
        Path::from_iter(self.prefix.parts().chain(Path::from(key).parts()))
    }

    /// The key for one of the store's paths.
    pub fn key<'p>(&self, path: &'p Path) -> &'p str {
        path.as_ref().strip_prefix(self.prefix.as_ref()).unwrap_or_default().trim_start_matches('/')
    }

    /// Lists all objects below a directory, recursively.
    pub async fn list(&self, directory: &str) -> Result<Vec<ObjectMeta>> {
        Ok(self.store.list(Some(&self.path(directory))).try_collect().await?)
    }

    /// Lists the objects below a table's directory, sorted by path. Empty objects and foreign files are ignored.
    pub async fn list_objects(&self, directory: &str) -> Result<Vec<Listed>> {
        let mut objects = self.list_with_empty(directory).await?;
        objects.retain(|object| object.meta.size > 0);
        Ok(objects)
    }

    /// Like [`Storage::list_objects`], but includes empty objects, which are damaged.
    pub async fn list_with_empty(&self, directory: &str) -> Result<Vec<Listed>> {
        let parse = |meta: ObjectMeta| Some(Listed { path: ObjectPath::parse(self.key(&meta.location))?, meta });
        let mut objects: Vec<Listed> = self.list(directory).await?.into_iter().filter_map(parse).collect();
        objects.sort_by(|a, b| a.path.cmp(&b.path));
        // Some file systems list a file twice if it is overwritten during the listing.
        objects.dedup_by(|a, b| a.path == b.path);
        Ok(objects)
    }

    /// Lists a day's files in [`COPIES`], with their sizes: the merged objects outside the table, and the summaries and
    /// rollups derived from merged objects. Callers treat a file as lost if the catalog records another size.
    pub async fn list_copies(&self, table: Table, day: Day) -> Result<BTreeMap<Path, u64>> {
        let mut paths = BTreeMap::new();
        for root in layout::roots(table) {
            let listed = self.list(&day.directory(&format!("{COPIES}/{root}"))).await?;
            paths.extend(listed.into_iter().map(|meta| (meta.location, meta.size)));
        }
        Ok(paths)
    }

    async fn subdirectories(&self, directory: &str) -> Result<Vec<Path>> {
        Ok(self.store.list_with_delimiter(Some(&self.path(directory))).await?.common_prefixes)
    }

    /// The days that have a directory below `root`, in order.
    pub async fn days(&self, root: &str) -> Result<Vec<Day>> {
        let found = self.subdirectories(root).await?;
        let mut days: Vec<Day> =
            found.iter().filter_map(|path| Day::parse(path.filename()?.strip_prefix("dt=")?)).collect();
        days.sort();
        Ok(days)
    }

    /// The hours of a day that have a directory below `root`, in order.
    pub async fn hours(&self, root: &str, day: Day) -> Result<Vec<Hour>> {
        let found = self.subdirectories(&day.directory(root)).await?;
        let exists = |hour: &Hour| {
            let directory = layout::directory(root, *hour);
            found.iter().any(|path| self.key(path) == directory)
        };
        Ok(if found.is_empty() { Vec::new() } else { day.hours().filter(exists).collect() })
    }

    /// When an hour's local directory last gained or lost a file, in µs; `None` if there is no such directory.
    pub fn modified_at(&self, table: Table, hour: Hour) -> Option<i64> {
        let directory = self.directory.as_ref()?.join(layout::directory(table.name(), hour));
        let modified = fs::metadata(directory).ok()?.modified().ok()?;
        i64::try_from(modified.duration_since(UNIX_EPOCH).ok()?.as_micros()).ok()
    }

    /// The size of a local file; `None` if the file is missing, or the warehouse is remote.
    pub(crate) fn file_size(&self, key: &str) -> Option<u64> {
        Some(fs::metadata(self.directory.as_ref()?.join(key)).ok()?.len())
    }

    /// The total size of an hour's local files; `None` if the directory is missing, or the warehouse is remote.
    pub(crate) fn directory_size(&self, table: Table, hour: Hour) -> Option<u64> {
        let directory = layout::directory(table.name(), hour);
        let files = fs::read_dir(self.directory.as_ref()?.join(&directory)).ok()?.flatten();
        let keys = files.map(|file| format!("{directory}/{}", file.file_name().display()));
        keys.filter(|key| ObjectPath::parse(key).is_some()).map(|key| self.file_size(&key)).sum()
    }

    /// The free space on the disk of a local warehouse, in bytes; `None` if unknown.
    pub fn free_bytes(&self) -> Option<u64> {
        let disk = nix::sys::statvfs::statvfs(self.directory.as_deref()?).ok()?;
        // Some network file systems report no sizes.
        (disk.blocks() > 0).then(|| (disk.blocks_available() as u64).saturating_mul(disk.fragment_size() as u64))
    }

    /// The whole content of an object; `None` if it does not exist.
    pub async fn get(&self, path: &Path) -> Result<Option<Bytes>> {
        self.found(path, async { self.store.get(path).await?.bytes().await }.await).await
    }

    /// Classifies the response to a read. Returns `None` if the object is gone, and [`Error::Refused`] if the store
    /// refuses only this object.
    async fn found<T>(&self, path: &Path, response: object_store::Result<T>) -> Result<Option<T>> {
        let cause = match response {
            Ok(value) => return Ok(Some(value)),
            Err(cause) => cause,
        };
        let class = match ErrorClass::from(&cause) {
            ErrorClass::Refused if !names_refusal(&cause) => self.class_of_forbidden(path).await,
            class => class,
        };
        match class {
            ErrorClass::Gone => Ok(None),
            ErrorClass::Refused => Err(Error::Refused { key: self.key(path).to_owned(), cause }),
            ErrorClass::Failing => Err(cause.into()),
        }
    }

    /// Finds out what a 403 without a reason means, by listing the object's directory. The object may be forbidden, or
    /// the credentials may allow nothing. Some stores also respond with 403 for a missing object, if the permission to
    /// list is limited to a prefix.
    async fn class_of_forbidden(&self, path: &Path) -> ErrorClass {
        let mut parts: Vec<_> = path.parts().collect();
        parts.pop();
        match self.store.list_with_delimiter(Some(&Path::from_iter(parts))).await {
            Ok(listing) if listing.objects.iter().any(|meta| meta.location == *path) => ErrorClass::Refused,
            Ok(_) => ErrorClass::Gone,
            Err(_) => ErrorClass::Failing,
        }
    }

    /// True if the store still refuses to deliver an object.
    pub async fn is_refused(&self, key: &str) -> Result<bool> {
        let path = self.path(key);
        match self.found(&path, self.store.get_range(&path, 0..1).await).await {
            Err(Error::Refused { .. }) => Ok(true),
            other => other.map(|_| false),
        }
    }

    /// Reads a range of an object. Fails with [`Error::Conflict`] if the object has gone or changed in size since it
    /// was listed.
    pub async fn range(&self, meta: &ObjectMeta, range: Range<u64>) -> Result<Bytes> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let options = GetOptions { range: Some(range.into()), ..GetOptions::default() };
        let response = self.found(&meta.location, self.store.get_opts(&meta.location, options).await).await?;
        Ok(response.filter(|it| it.meta.size == meta.size).ok_or(Error::Conflict)?.bytes().await?)
    }

    /// Reads and checks the end of a Parquet object. The result has the whole footer, and at least `bytes` bytes if the
    /// object is that large.
    async fn tail(&self, meta: &ObjectMeta, bytes: u64) -> Result<Checked<(Bytes, Checksums)>> {
        let mut start = tail_start(meta.size, bytes);
        loop {
            let tail = self.range(meta, start..meta.size).await?;
            match Checksums::of_tail(&tail, meta.size) {
                Ok(Tail::Checked(checksums)) => return Ok(Ok((tail, checksums))),
                Ok(Tail::StartsAt(earlier)) if earlier < start => start = earlier,
                Ok(Tail::StartsAt(_)) => return Err(Error::Conflict),
                Err(damage) => return Ok(Err(damage)),
            }
        }
    }

    /// Compares a whole Parquet object with its checksums, a piece at a time. Fails with [`Error::Conflict`] if the
    /// object has gone or changed in size since it was listed.
    pub async fn check_parquet(&self, meta: &ObjectMeta) -> Result<Checked<Integrity>> {
        let (unchecked, checksums) = match self.tail(meta, CHECKED_BYTES).await? {
            Ok((tail, checksums)) if checksums.integrity() == Integrity::Verified => {
                (meta.size - tail.len() as u64, checksums)
            }
            other => return Ok(other.map(|_| Integrity::NoChecksum)),
        };
        for start in (0..unchecked).step_by(CHECKED_BYTES as usize) {
            let piece = self.range(meta, start..unchecked.min(start + CHECKED_BYTES)).await?;
            if let Err(damage) = checksums.check(start, &piece) {
                return Ok(Err(damage));
            }
        }
        Ok(Ok(Integrity::Verified))
    }

    /// Reads an object's footer, and returns `None` if the footer is damaged. Fails with [`Error::Conflict`] if the
    /// object has gone or changed in size since it was listed.
    pub async fn footer(&self, meta: &ObjectMeta) -> Result<Option<ParquetMetaData>> {
        Ok(self.tail(meta, TAIL_BYTES).await?.ok().and_then(|(tail, _)| decode_footer(&tail, meta.size)))
    }

    /// The distinct results of `map` for a column of integers or timestamps. No other column is downloaded.
    pub async fn distinct<T: Ord>(&self, meta: &ObjectMeta, column: &str, map: fn(i64) -> T) -> Result<BTreeSet<T>> {
        let mut values = BTreeSet::new();
        let add = |batch: &ArrayRef| -> Result<()> {
            let numbers = arrow::compute::cast(batch, &DataType::Int64)?;
            values.extend(numbers.as_primitive::<Int64Type>().iter().flatten().map(map));
            Ok(())
        };
        self.read_column(meta, column, add).await?;
        Ok(values)
    }

    /// Downloads one column of an object, and passes it to `visit` in batches.
    pub async fn read_column(
        &self,
        meta: &ObjectMeta,
        column: &str,
        mut visit: impl FnMut(&ArrayRef) -> Result<()>,
    ) -> Result<()> {
        let corrupt = || ParquetError::General("it is corrupt".to_owned());
        let (tail, checksums) = self.tail(meta, TAIL_BYTES).await??;
        let footer = decode_footer(&tail, meta.size).ok_or_else(corrupt)?;
        let builder = ParquetPushDecoderBuilder::try_new_decoder(footer.into())?;
        let projection = ProjectionMask::columns(builder.parquet_schema(), [column]);
        let mut decoder = builder.with_projection(projection).build()?;
        loop {
            match catch_unwind(AssertUnwindSafe(|| decoder.try_decode())).map_err(|_| corrupt())?? {
                DecodeResult::NeedsData(ranges) if ranges.iter().any(|range| range.end > meta.size) => {
                    return Err(corrupt().into());
                }
                DecodeResult::NeedsData(ranges) => {
                    let ranges: Vec<_> = ranges.iter().map(|range| checksums.cover(range)).collect();
                    let parts = self.found(&meta.location, self.store.get_ranges(&meta.location, &ranges).await);
                    let parts = parts.await?.ok_or(Error::Conflict)?;
                    ranges.iter().zip(&parts).try_for_each(|(range, part)| checksums.check(range.start, part))?;
                    decoder.push_ranges(ranges, parts)?;
                }
                DecodeResult::Data(rows) => visit(rows.columns().first().ok_or_else(corrupt)?)?,
                DecodeResult::Finished => return Ok(()),
            }
        }
    }

    /// An object's size and version; `None` if it does not exist.
    pub async fn head(&self, key: &str) -> Result<Option<ObjectMeta>> {
        let path = self.path(key);
        self.found(&path, self.store.head(&path).await).await
    }

    /// Stores an object, replacing any object with the same key.
    pub async fn put(&self, key: &str, bytes: Bytes) -> Result<()> {
        if let Some(root) = &self.directory {
            return files::put(root, key, bytes).await.map_err(file_error);
        }
        if bytes.len() <= PART_BYTES {
            return Ok(self.store.put(&self.path(key), bytes.into()).await.map(drop)?);
        }
        let mut upload = self.store.put_multipart(&self.path(key)).await?;
        let uploaded = async {
            for start in (0..bytes.len()).step_by(PART_BYTES) {
                upload.put_part(bytes.slice(start..bytes.len().min(start + PART_BYTES)).into()).await?;
            }
            upload.complete().await.map(drop)
        };
        let result = uploaded.await;
        if result.is_err() {
            // The first error is the one to report.
            let _ = upload.abort().await;
        }
        Ok(result?)
    }

    /// Stores an object unless its key exists. Returns true if this call stored the object.
    pub async fn create(&self, key: &str, bytes: Bytes) -> Result<bool> {
        use object_store::Error::{NotImplemented, NotSupported};
        if let Some(root) = &self.directory {
            return files::create(root, key, bytes).await.map_err(file_error);
        }
        match metlog_store::create(&*self.store, &self.path(key), bytes).await {
            Ok(is_created) => Ok(is_created),
            Err(NotImplemented { .. } | NotSupported { .. }) => Err(Error::NoConditionalWrites),
            Err(error) if error.to_string().contains("501 Not Implemented") => Err(Error::NoConditionalWrites),
            Err(error) => Err(error.into()),
        }
    }

    /// Overwrites an object, provided that it has not changed since it was listed. Use this method only for the trace
    /// index, which no other engine reads, and for damaged objects.
    pub async fn update(&self, listed: &ObjectMeta, bytes: Bytes) -> Result<()> {
        use object_store::Error::{NotFound, Precondition};
        let key = self.key(&listed.location);
        if self.directory.is_some() {
            let is_unchanged = self.head(key).await?.as_ref() == Some(listed);
            return if is_unchanged { self.put(key, bytes).await } else { Err(Error::Conflict) };
        }
        // A conditional write to Google Cloud Storage needs the object's version. A listing has no versions, so ask for
        // the object's own metadata.
        let current = self.head(key).await?.filter(|current| current.size == listed.size);
        let current = current.filter(|current| unquoted(current) == unquoted(listed)).ok_or(Error::Conflict)?;
        let mode = PutMode::Update(UpdateVersion { e_tag: current.e_tag, version: current.version });
        match self.store.put_opts(&listed.location, bytes.clone().into(), mode.into()).await {
            // If the response to a write is lost, the client retries, and the condition fails because of the first
            // write. So an error counts as success if the object has the new content.
            Err(_) if self.get(&listed.location).await.is_ok_and(|stored| stored.as_ref() == Some(&bytes)) => Ok(()),
            Err(Precondition { .. } | NotFound { .. }) => Err(Error::Conflict),
            other => Ok(other.map(drop)?),
        }
    }

    /// Copies an immutable object within the store.
    pub async fn copy(&self, from: &str, to: &str) -> Result<()> {
        let Some(root) = &self.directory else {
            let from = self.path(from);
            return self.found(&from, self.store.copy(&from, &self.path(to)).await).await?.ok_or(Error::Conflict);
        };
        match files::link(root, from, to).await {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            Err(error) if error.kind() == ErrorKind::NotFound => Err(Error::Conflict),
            other => other.map_err(file_error),
        }
    }

    /// Deletes objects, in any order; missing ones are no error.
    pub async fn delete(&self, paths: Vec<Path>) -> Result<()> {
        if paths.is_empty() {
            return Ok(());
        }
        let mut deleted = self.store.delete_stream(futures::stream::iter(paths).map(Ok).boxed());
        let mut refusal = None;
        while let Some(result) = deleted.next().await {
            let Err(error) = result else { continue };
            match ErrorClass::from(&error) {
                ErrorClass::Gone => (),
                // One locked object, for example under a legal hold, must not keep the others from being deleted.
                ErrorClass::Refused => refusal = refusal.or(Some(error)),
                ErrorClass::Failing => return Err(error.into()),
            }
        }
        refusal.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Removes the local directories of a day if they are empty.
    pub fn remove_empty_directories(&self, table: Table, day: Day) {
        self.remove_empty_derived_directories(table, day);
        self.remove_empty([table.name().to_owned()], day);
    }

    /// Removes a day's empty directories outside the table. Inside the table, an empty directory may be the only sign
    /// of a loss.
    pub fn remove_empty_derived_directories(&self, table: Table, day: Day) {
        let roots = layout::roots(table).flat_map(|root| [root.to_owned(), format!("{COPIES}/{root}")]);
        self.remove_empty(roots.filter(|root| root != table.name()).chain([layout::history(table)]), day);
    }

    fn remove_empty(&self, roots: impl IntoIterator<Item = String>, day: Day) {
        let Some(warehouse) = &self.directory else { return };
        for root in roots {
            for directory in day.hours().map(|hour| layout::directory(&root, hour)).chain([day.directory(&root)]) {
                // `remove_dir` fails for a directory that is not empty, which is the intent.
                let _ = fs::remove_dir(warehouse.join(directory));
            }
        }
    }

    /// Removes the files that killed processes left unfinished.
    pub fn remove_temporary_files(&self, older_than: Duration) {
        if let Some(root) = &self.directory {
            files::remove_abandoned(root, older_than);
        }
    }
}

fn decode_footer(tail: &Bytes, size: u64) -> Option<ParquetMetaData> {
    let decode = || {
        let mut reader = ParquetMetaDataReader::new();
        reader.try_parse_sized(tail, size).and_then(|()| reader.finish())
    };
    // The decoder panics on some corrupt objects.
    catch_unwind(decode).ok()?.ok()
}

/// Returns the ETag without quotes, because some stores quote ETags in headers but not in listings.
pub(crate) fn unquoted(meta: &ObjectMeta) -> Option<&str> {
    meta.e_tag.as_deref().map(|tag| tag.trim_matches('"'))
}

fn file_error(error: io::Error) -> Error {
    object_store::Error::Generic { store: "warehouse directory", source: error.into() }.into()
}
