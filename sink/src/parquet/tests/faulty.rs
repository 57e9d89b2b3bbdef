//! An in-memory object store for tests, which logs requests and can fail or stall the requests of chosen kinds.
//!
//! The store has no conditional writes: every put overwrites, whatever mode the caller asks for.
use async_trait::async_trait;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use metlog_store::Store;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMode,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, UploadPart,
};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// A kind of request. `Part`, `Complete` and `Abort` are the steps of a multipart upload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Request {
    Put,
    Get,
    List,
    Delete,
    Part,
    Complete,
    Abort,
}

/// How a request fails: with a missing permission, with a temporary error, or by never getting a response.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Fault {
    Denied,
    Unavailable,
    Stalled,
}

/// The store. Clones share their objects, faults and log.
#[derive(Debug, Clone, Default)]
pub(crate) struct Faulty {
    /// The stored objects. Direct access bypasses the faults and the log.
    pub objects: Arc<InMemory>,
    faults: Arc<Mutex<HashMap<Request, Fault>>>,
    log: Arc<Mutex<Vec<Request>>>,
    /// Each request takes up to this many milliseconds.
    latency_max: u64,
    /// The state of the generator of latencies.
    random: Arc<Mutex<u64>>,
    /// How far the store's clock is ahead of this host's. The skew shows in the modification time that a get returns.
    skew: chrono::TimeDelta,
    /// Nothing below this directory may be written.
    read_only: Option<&'static str>,
}

impl Faulty {
    /// A store whose requests take random times that depend on `seed`. Meant for tests with a paused clock.
    pub(crate) fn with_latency(seed: u64) -> Faulty {
        Faulty { latency_max: 50, random: Arc::new(Mutex::new(seed)), ..Faulty::default() }
    }

    pub(crate) fn with_clock_ahead(hours: i64) -> Faulty {
        Faulty { skew: chrono::TimeDelta::hours(hours), ..Faulty::default() }
    }

    pub(crate) fn with_read_only(directory: &'static str) -> Faulty {
        Faulty { read_only: Some(directory), ..Faulty::default() }
    }

    /// A warehouse under the prefix `w` in this store.
    pub(crate) fn store(&self) -> Store {
        Store { objects: Arc::new(self.clone()), prefix: Path::from("w"), folder: None, address: None }
    }

    /// Makes every request of this kind fail, until [`Faulty::repair`] is called.
    pub(crate) fn fail(&self, request: Request, fault: Fault) {
        self.faults.lock().insert(request, fault);
    }

    pub(crate) fn repair(&self) {
        self.faults.lock().clear();
    }

    /// How many requests of a kind there were since the last call for that kind.
    pub(crate) fn take_count(&self, request: Request) -> usize {
        self.log.lock().extract_if(.., |logged| *logged == request).count()
    }

    /// The keys below a directory of the warehouse.
    pub(crate) async fn keys(&self, directory: &str) -> Vec<String> {
        let listing = self.objects.list(Some(&self.store().path(directory)));
        listing.map_ok(|object| object.location.to_string()).try_collect().await.unwrap()
    }

    /// Logs a request, waits for its latency, and then applies the fault that is set for its kind, if any.
    async fn intercept(&self, request: Request) -> Result<()> {
        self.log.lock().push(request);
        if self.latency_max > 0 {
            // One step of a linear congruential generator, whose high bits are the most random.
            let random = {
                let mut state = self.random.lock();
                *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                *state >> 33
            };
            tokio::time::sleep(Duration::from_millis(random % self.latency_max)).await;
        }
        let fault = self.faults.lock().get(&request).copied();
        match fault {
            None => Ok(()),
            Some(Fault::Denied) => Err(Error::PermissionDenied { path: String::new(), source: "denied".into() }),
            Some(Fault::Unavailable) => Err(Error::Generic { store: "faulty", source: "unavailable".into() }),
            Some(Fault::Stalled) => std::future::pending().await,
        }
    }
}

impl std::fmt::Display for Faulty {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Faulty({:p})", self.objects)
    }
}

#[async_trait]
impl ObjectStore for Faulty {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.intercept(Request::Put).await?;
        if self.read_only.is_some_and(|directory| path.prefix_matches(&self.store().path(directory))) {
            return Err(Error::PermissionDenied { path: path.to_string(), source: "denied".into() });
        }
        self.objects.put_opts(path, payload, PutOptions { mode: PutMode::Overwrite, ..options }).await
    }

    async fn put_multipart_opts(&self, path: &Path, options: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        let inner = self.objects.put_multipart_opts(path, options).await?;
        Ok(Box::new(Upload { store: self.clone(), inner }))
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.intercept(Request::Get).await?;
        let mut object = self.objects.get_opts(path, options).await?;
        object.meta.last_modified += self.skew;
        Ok(object)
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let allowed = paths.and_then(move |path| {
            let store = store.clone();
            async move { store.intercept(Request::Delete).await.map(|()| path) }
        });
        self.objects.delete_stream(allowed.boxed())
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let store = self.clone();
        let prefix = prefix.cloned();
        let listing = async move { store.intercept(Request::List).await.map(|()| store.objects.list(prefix.as_ref())) };
        stream::once(listing).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.intercept(Request::List).await?;
        self.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.intercept(Request::Put).await?;
        self.objects.copy_opts(from, to, options).await
    }
}

/// A multipart upload whose steps are subject to the faults of `store`.
#[derive(Debug)]
struct Upload {
    store: Faulty,
    inner: Box<dyn MultipartUpload>,
}

#[async_trait]
impl MultipartUpload for Upload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let store = self.store.clone();
        let part = self.inner.put_part(data);
        Box::pin(async move {
            store.intercept(Request::Part).await?;
            part.await
        })
    }

    async fn complete(&mut self) -> Result<PutResult> {
        self.store.intercept(Request::Complete).await?;
        self.inner.complete().await
    }

    async fn abort(&mut self) -> Result<()> {
        self.store.intercept(Request::Abort).await?;
        self.inner.abort().await
    }
}
