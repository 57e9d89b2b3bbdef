//! A store that records requests and fails on demand.
use super::*;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, PutMultipartOptions, PutOptions,
    PutPayload, PutResult, Result as StoreResult,
};
use std::collections::HashMap;
use std::fmt;
use std::time::Duration;

/// How the store answers a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Behavior {
    Fine,
    /// Succeeds after [`Behavior::DELAY`].
    Slow,
    /// Fails after the same delay, with S3's error for an object in an archive tier.
    Archived,
    /// Fails immediately.
    Failing,
    /// Never answers.
    Silent,
    /// Never answers, and blocks the calling thread.
    #[allow(dead_code, reason = "the tests of `metlog-api` include this file")]
    Stuck,
}

impl Behavior {
    pub(super) const DELAY: Duration = Duration::from_millis(20);
}

/// Objects per S3 listing response.
const PAGE: usize = 1_000;

#[derive(Debug)]
pub(super) struct FakeStore {
    pub(super) inner: Arc<InMemory>,
    pub(super) listing: Mutex<Behavior>,
    pub(super) reading: Mutex<Behavior>,
    /// Exceptions to `reading`, by key.
    pub(super) reading_of: Mutex<HashMap<String, Behavior>>,
    /// The number of reads in flight now, and the peak.
    in_flight: Mutex<(usize, usize)>,
    /// The listed folders, one entry per request that S3 would have received.
    pub(super) listed: Mutex<Vec<String>>,
    pub(super) reads: Mutex<usize>,
}

impl FakeStore {
    pub(super) fn new(inner: Arc<InMemory>) -> Arc<FakeStore> {
        let [listing, reading] = [Behavior::Fine, Behavior::Fine].map(Mutex::new);
        let reading_of = Default::default();
        let in_flight = Default::default();
        let listed = Default::default();
        let reads = Default::default();
        Arc::new(FakeStore { inner, listing, reading, reading_of, in_flight, listed, reads })
    }

    pub(super) fn engine(self: &Arc<FakeStore>, config: Config, hot: Option<Arc<FakeHot>>) -> Engine {
        let hot = hot.map(|hot| (hot as Arc<dyn Hot>, decoder()));
        Engine::new(config, Arc::clone(self) as Arc<dyn ObjectStore>, Path::default(), hot).unwrap()
    }

    /// Returns the most reads that were in flight at once since the last call.
    pub(super) fn most_in_flight(&self) -> usize {
        std::mem::take(&mut self.in_flight.lock().1)
    }

    /// Returns the listed folders and the number of reads since the last call.
    pub(super) fn requests(&self) -> (Vec<String>, usize) {
        (std::mem::take(&mut self.listed.lock()), std::mem::take(&mut self.reads.lock()))
    }
}

async fn tell(behavior: Behavior) -> StoreResult<()> {
    match behavior {
        Behavior::Fine => Ok(()),
        Behavior::Slow => {
            tokio::time::sleep(Behavior::DELAY).await;
            Ok(())
        }
        Behavior::Archived => {
            tokio::time::sleep(Behavior::DELAY).await;
            Err(object_store::Error::PermissionDenied { path: String::new(), source: "InvalidObjectState".into() })
        }
        Behavior::Failing => Err(object_store::Error::Generic { store: "fake", source: "out of order".into() }),
        Behavior::Silent => futures::future::pending().await,
        Behavior::Stuck => loop {
            std::thread::sleep(Duration::from_secs(1));
        },
    }
}

impl fmt::Display for FakeStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.inner)
    }
}

#[async_trait::async_trait]
impl ObjectStore for FakeStore {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> StoreResult<PutResult> {
        self.inner.put_opts(path, payload, options).await
    }
    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> StoreResult<Box<dyn MultipartUpload>> {
        self.inner.put_multipart_opts(path, options).await
    }
    async fn get_opts(&self, path: &Path, options: GetOptions) -> StoreResult<GetResult> {
        *self.reads.lock() += 1;
        let exception = self.reading_of.lock().get(path.as_ref()).copied();
        let behavior = exception.unwrap_or(*self.reading.lock());
        {
            let mut in_flight = self.in_flight.lock();
            *in_flight = (in_flight.0 + 1, in_flight.1.max(in_flight.0 + 1));
        }
        let told = tell(behavior).await;
        self.in_flight.lock().0 -= 1;
        told?;
        self.inner.get_opts(path, options).await
    }
    fn delete_stream(&self, paths: BoxStream<'static, StoreResult<Path>>) -> BoxStream<'static, StoreResult<Path>> {
        self.inner.delete_stream(paths)
    }
    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, StoreResult<ObjectMeta>> {
        let name = prefix.map(ToString::to_string).unwrap_or_default();
        let behavior = *self.listing.lock();
        let objects = self.inner.list(prefix);
        let all = self.inner.list(prefix).try_collect::<Vec<_>>().now_or_never().unwrap().unwrap();
        let pages = all.len().div_ceil(PAGE).max(1);
        self.listed.lock().extend(std::iter::repeat_n(name, pages));
        let objects = async move { tell(behavior).await.map(|()| objects) };
        futures::stream::once(objects).try_flatten().boxed()
    }
    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> StoreResult<ListResult> {
        self.listed.lock().push(prefix.map(ToString::to_string).unwrap_or_default());
        let behavior = *self.listing.lock();
        tell(behavior).await?;
        self.inner.list_with_delimiter(prefix).await
    }
    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> StoreResult<()> {
        self.inner.copy_opts(from, to, options).await
    }
}
