//! Reads and writes single objects in the warehouse. Each write is atomic.
//!
//! In a remote store, an object appears when its upload completes. In a local folder, the object is written under a
//! name that readers ignore, synced and renamed. The folders above it are then synced too, because the journal deletes
//! data once a sink has acknowledged it.
use crate::SinkError;
use bytes::Bytes;
use futures::StreamExt;
use futures::future::try_join_all;
use metlog_runtime::atomic_file::{self, Readers};
use metlog_store::{Store, UNHURRIED_BYTES_MIN};
use object_store::path::Path;
use object_store::{Error, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Objects larger than this many bytes are uploaded in parts of this size.
const PART_BYTES: usize = 16 * 1024 * 1024;

/// An upload that is slower than this on average counts as stalled.
const SLOWEST_BYTES_PER_SECOND: u64 = 100;

/// The `number` in the names of temporary files, for a writer whose keys no other writer uses.
const ONLY_WRITER: u32 = 1;

/// Why an object was not written.
#[derive(Debug)]
pub(crate) struct PutError {
    pub error: SinkError,
    /// True if a permission is missing, in a remote store or in a local folder.
    pub is_denied: bool,
}

impl From<SinkError> for PutError {
    fn from(error: SinkError) -> PutError {
        PutError { error, is_denied: false }
    }
}

impl From<Error> for PutError {
    fn from(error: Error) -> PutError {
        PutError { is_denied: is_denied(&error), error: sink_error(error) }
    }
}

impl From<io::Error> for PutError {
    fn from(error: io::Error) -> PutError {
        PutError { is_denied: atomic_file::is_forbidden(&error), error: SinkError::retry(error) }
    }
}

/// Puts objects into a store.
#[derive(Debug, Clone)]
pub(crate) struct ObjectWriter {
    /// The warehouse. `store.folder` is its directory if the warehouse is local, and `None` if it is remote.
    store: Store,
    timeout: Duration,
    /// Held while writing a file, since an abandoned write may still be running when it is retried.
    writing: Arc<Mutex<()>>,
    /// The suffix of this writer's temporary files.
    number: u32,
}

impl ObjectWriter {
    /// Creates a writer. `timeout` applies to each object, except that large uploads get longer.
    pub(crate) fn new(store: Store, timeout: Duration) -> ObjectWriter {
        ObjectWriter { store, timeout, writing: Arc::default(), number: ONLY_WRITER }
    }

    /// Creates a writer for keys that another writer may put at the same time. Each such writer has its own temporary
    /// files, because sharing one would mix their bytes.
    pub(crate) fn among_others(store: Store, timeout: Duration) -> ObjectWriter {
        ObjectWriter { number: rand::random_range(ONLY_WRITER + 1..=u32::MAX), ..ObjectWriter::new(store, timeout) }
    }

    /// True if a warehouse folder contains anything.
    pub(crate) async fn has_any(&self, folder: &str) -> Result<bool, SinkError> {
        let mut listed = self.store.objects.list(Some(&self.store.path(folder)));
        let first = metlog_store::timeout(self.timeout, listed.next());
        match first.await {
            Ok(Some(Err(error))) => Err(sink_error(error)),
            Ok(found) => Ok(found.is_some()),
            Err(_) => Err(SinkError::retry(format!("listing {folder} timed out after {:?}", self.timeout))),
        }
    }

    /// The destination store.
    pub(crate) fn store(&self) -> &Store {
        &self.store
    }

    /// The time limit for one object.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Runs a request with the time limit for one object.
    pub(crate) async fn in_time<T>(&self, request: impl Future<Output = T>) -> Result<T, SinkError> {
        let timed_out = |_| SinkError::retry(format!("the store did not respond within {:?}", self.timeout));
        metlog_store::timeout(self.timeout, request).await.map_err(timed_out)
    }

    /// A listed object's key in the warehouse.
    pub(crate) fn key_of<'o>(&self, object: &'o ObjectMeta) -> &'o str {
        object.location.as_ref().strip_prefix(self.store.prefix.as_ref()).unwrap_or_default().trim_start_matches('/')
    }

    /// The object at `key`, if there is one that the credentials may read.
    pub(crate) async fn head(&self, key: &str) -> Result<Option<ObjectMeta>, SinkError> {
        match self.in_time(self.store.objects.head(&self.store.path(key))).await? {
            Ok(object) => Ok(Some(object)),
            Err(Error::NotFound { .. }) => Ok(None),
            // Only a remote store may answer with a denial for an object that is missing.
            Err(error) if is_denied(&error) && self.store.folder.is_none() => Ok(None),
            Err(error) => Err(SinkError::retry(error)),
        }
    }

    /// Deletes the object at `key` in the warehouse, if there is one.
    pub(crate) async fn delete(&self, key: &str) -> Result<(), Error> {
        match self.store.objects.delete(&self.store.path(key)).await {
            Err(Error::NotFound { .. }) => Ok(()),
            deleted => deleted,
        }
    }

    /// Puts `bytes` at `key` in the warehouse, replacing any existing object.
    pub(crate) async fn put(&self, key: &str, bytes: Bytes) -> Result<(), SinkError> {
        self.try_put(key, bytes).await.map_err(|failed| failed.error)
    }

    /// Like [`ObjectWriter::put`], but the error tells a missing permission from an outage.
    pub(crate) async fn try_put(&self, key: &str, bytes: Bytes) -> Result<(), PutError> {
        let limit = self.time_limit(bytes.len());
        let put = async {
            match &self.store.folder {
                Some(root) => self.put_file(root.clone(), root.join(key), bytes).await,
                None => {
                    put_object(self.store.objects.as_ref(), &self.store.path(key), bytes).await.map_err(PutError::from)
                }
            }
        };
        let mut failed = match metlog_store::timeout(limit, put).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(failed)) => failed,
            Err(_) => SinkError::retry(format!("not written within {limit:?}")).into(),
        };
        failed.error.message = format!("{key}: {}", failed.error.message);
        Err(failed)
    }

    /// The time limit for putting an object of this size. A local file or a small upload gets `timeout`.
    ///
    /// A remote store's client already ends an upload of `UNHURRIED_BYTES_MIN` or more as soon as it stalls, so the
    /// limit for such an upload only has to be long enough for the slowest link. That limit is the fallback for stores
    /// without such a client.
    fn time_limit(&self, bytes: usize) -> Duration {
        if self.store.folder.is_some() || bytes < UNHURRIED_BYTES_MIN {
            return self.timeout;
        }
        self.timeout.saturating_add(Duration::from_secs(bytes as u64 / SLOWEST_BYTES_PER_SECOND))
    }

    /// Puts an empty object at `key`. Ignores a denied permission, because credentials may be limited to the tables.
    pub(crate) async fn put_if_allowed(&self, key: &str) -> Result<(), SinkError> {
        match self.try_put(key, Bytes::new()).await {
            Err(failed) if !failed.is_denied => Err(failed.error),
            _ => Ok(()),
        }
    }

    /// Writes an object of the local warehouse `root` on a blocking thread. Fails if an abandoned write is still
    /// running.
    async fn put_file(&self, root: PathBuf, path: PathBuf, bytes: Bytes) -> Result<(), PutError> {
        let writing = self.writing.clone();
        let number = self.number;
        let write = move || {
            let Some(_writing) = writing.try_lock() else {
                return Err(SinkError::retry("the last file is still being written").into());
            };
            write_atomically(&root, &path, number, &bytes).map_err(PutError::from)
        };
        tokio::task::spawn_blocking(write).await.map_err(SinkError::retry)?
    }
}

/// Uploads an object to a remote store, in parts if the object is large.
async fn put_object(store: &dyn ObjectStore, path: &Path, bytes: Bytes) -> Result<(), Error> {
    if bytes.len() <= PART_BYTES {
        return store.put(path, bytes.into()).await.map(|_| ());
    }
    // The guard owns the upload until the upload is complete.
    let mut unfinished = AbortOnDrop(None);
    let upload = unfinished.0.insert(store.put_multipart(path).await?);
    let part = |start: usize| bytes.slice(start..bytes.len().min(start + PART_BYTES));
    try_join_all((0..bytes.len()).step_by(PART_BYTES).map(|start| upload.put_part(part(start).into()))).await?;
    upload.complete().await?;
    // The upload is complete, so the guard must not abort it.
    unfinished.0 = None;
    Ok(())
}

/// A guard that aborts a multipart upload which failed, timed out or was cancelled. The store would otherwise keep the
/// parts and charge for them.
struct AbortOnDrop(Option<Box<dyn MultipartUpload>>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        if let (Some(mut upload), Ok(runtime)) = (self.0.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn(async move {
                if let Err(error) = upload.abort().await {
                    tracing::warn!("parquet: cannot abort a failed upload, so its parts remain: {error}");
                }
            });
        }
    }
}

/// Whether an error means that a permission is missing.
pub(crate) fn is_denied(error: &Error) -> bool {
    match error {
        Error::PermissionDenied { .. } => true,
        Error::Generic { store: "LocalFileSystem", .. } => {
            let causes = std::iter::successors(std::error::Error::source(error), |cause| cause.source());
            causes.filter_map(|cause| cause.downcast_ref::<io::Error>()).any(atomic_file::is_forbidden)
        }
        // For a listing of a remote store, only the error's text shows a denial.
        _ => error.to_string().contains("403 Forbidden"),
    }
}

/// Errors are temporary by default: a store that is down, misconfigured or full recovers once someone fixes it, and the
/// batch is still there.
fn sink_error(error: Error) -> SinkError {
    match error {
        Error::InvalidPath { .. } | Error::NotSupported { .. } | Error::NotImplemented { .. } => {
            SinkError::set_aside(error)
        }
        _ => SinkError::retry(error),
    }
}

/// Writes a file under a temporary name, and then renames it. The temporary name starts with a dot, which Spark and
/// Hive skip, and ends in `#` and a number, which `object_store` does not list and readers do not expect. A key's only
/// writer always uses the same temporary name, so the next process reuses a killed process's leftovers.
fn write_atomically(root: &std::path::Path, path: &std::path::Path, number: u32, bytes: &[u8]) -> io::Result<()> {
    let (Some(folder), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    // The warehouse may have been deleted since it was opened.
    if !root.is_dir() {
        atomic_file::create_directory(root)?;
    }
    std::fs::create_dir_all(folder)?;
    let unfinished = folder.join(format!(".{}#{number}", name.to_string_lossy()));
    atomic_file::replace_with(path, &unfinished, Readers::Default, |file| file.write_all(bytes))?;
    metlog_store::files::sync_up_to_root(root, folder.parent().unwrap_or(root))
}
