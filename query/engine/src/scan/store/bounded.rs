//! Wraps a query's store as an [`ObjectStore`], for use by the catalog. Through this wrapper, the catalog lists objects
//! and reads its own files.
use super::gaps::Verb;
use super::recent_listing::RecentListing;
use super::{QueryStore, failure};
use async_trait::async_trait;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The most objects that are taken from a listing under one timeout.
const OBJECTS_A_STEP: usize = 1_000;

/// A read-only store that applies the query's timeouts and records failures.
#[derive(Debug)]
pub(crate) struct Bounded {
    store: Arc<QueryStore>,
    /// A listing of one table's last few hours, made earlier. If set, all listings come from here, and listing a
    /// directory that is not covered fails.
    ///
    /// The real store is not asked for such a directory, because the catalog assumes that each listing is at least as
    /// new as the one before. After a fresh listing from the store, the next answer from `recent` would be older.
    recent: Option<Arc<RecentListing>>,
}

impl Bounded {
    pub(crate) fn new(store: Arc<QueryStore>) -> Bounded {
        Bounded { store, recent: None }
    }

    /// Returns a store that answers listings from `recent`. Objects are still read from the real store.
    pub(crate) fn with_recent_listing(store: Arc<QueryStore>, recent: Arc<RecentListing>) -> Bounded {
        Bounded { store, recent: Some(recent) }
    }

    /// Applies the timeout to each step of a listing instead of the whole, since there may be many objects.
    fn in_steps(&self, listing: BoxStream<'static, Result<ObjectMeta>>) -> BoxStream<'static, Result<ObjectMeta>> {
        let steps = listing.ready_chunks(OBJECTS_A_STEP);
        let steps = stream::try_unfold((steps, Arc::clone(&self.store)), |(mut steps, store)| async move {
            let step =
                async { steps.next().await.map(|step| step.into_iter().collect::<Result<Vec<_>>>()).transpose() };
            let step = store.bounded(Verb::List, 0, step).await?;
            store.listed.fetch_add(step.as_ref().map_or(0, Vec::len), Ordering::Relaxed);
            store.check_listed().map_err(|error| failure(error.message))?;
            Result::<_>::Ok(step.map(|objects| (stream::iter(objects).map(Result::<_>::Ok), (steps, store))))
        });
        steps.try_flatten().boxed()
    }
}

impl fmt::Display for Bounded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.store, f)
    }
}

fn read_only<T>() -> Result<T> {
    Err(failure("queries are read-only".into()))
}

fn not_covered<T>() -> Result<T> {
    Err(failure("the recent listing does not cover this directory".into()))
}

#[async_trait]
impl ObjectStore for Bounded {
    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let request = async {
            let is_head = options.head;
            let response = self.store.shared.inner.get_opts(location, options).await?;
            if is_head {
                return Ok(response);
            }
            // The body is read here, so that the timeout covers it.
            let meta = response.meta.clone();
            let range = response.range.clone();
            let attributes = response.attributes.clone();
            let payload = GetResultPayload::Stream(stream::iter([Ok(response.bytes().await?)]).boxed());
            Ok(GetResult { payload, meta, range, attributes })
        };
        self.store.bounded(Verb::Read, 0, request).await
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        match self.recent.as_ref().map(|recent| recent.list(prefix)) {
            None => self.in_steps(self.store.shared.inner.list(prefix)),
            Some(Some(objects)) => stream::iter(objects).map(Ok).boxed(),
            Some(None) => stream::iter([not_covered()]).boxed(),
        }
    }

    fn list_with_offset(&self, prefix: Option<&Path>, offset: &Path) -> BoxStream<'static, Result<ObjectMeta>> {
        if self.recent.is_some() {
            return stream::iter([not_covered()]).boxed();
        }
        self.in_steps(self.store.shared.inner.list_with_offset(prefix, offset))
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        if self.recent.is_some() {
            return not_covered();
        }
        self.store.bounded(Verb::List, 0, self.store.shared.inner.list_with_delimiter(prefix)).await
    }

    async fn put_opts(&self, _: &Path, _: PutPayload, _: PutOptions) -> Result<PutResult> {
        read_only()
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        read_only()
    }

    fn delete_stream(&self, _: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        stream::iter([read_only()]).boxed()
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        read_only()
    }
}
