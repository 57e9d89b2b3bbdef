//! Wraps the client of a remote store, so that all stores behave alike.
//!
//! Errors lose their credentials but keep their kinds, which callers branch on. Listings, deletes and copies are
//! complete when they return, even on a store that would otherwise leave some work undone.
use super::listings::{Offsets, list_level};
use super::pages;
use super::retry::Retries;
use crate::class::mentions;
use crate::secret::redact;
use async_trait::async_trait;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt};
use metlog_runtime::error::with_causes;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, UploadPart,
};
use parking_lot::RwLock;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The most keys that S3 takes in one bulk delete.
const BULK_KEYS: usize = 1_000;
/// The most bulk deletes that are in flight at a time.
const CONCURRENT_BULKS: usize = 20;
/// How S3 and Azure say, within a successful bulk delete, that one key should be tried again.
const TRANSIENT_CODES: [&str; 6] =
    ["code: InternalError", "code: SlowDown", "code: ServiceUnavailable", "code: 429", "code: 500", "code: 503"];

/// Flattens the causes of an error into one text without credentials. The error keeps its kind.
pub(crate) fn redacted(mut error: Error) -> Error {
    if let Error::Generic { source, .. }
    | Error::NotFound { source, .. }
    | Error::NotSupported { source }
    | Error::AlreadyExists { source, .. }
    | Error::Precondition { source, .. }
    | Error::NotModified { source, .. }
    | Error::PermissionDenied { source, .. }
    | Error::Unauthenticated { source, .. } = &mut error
    {
        *source = redact(&with_causes(&**source)).into();
    }
    error
}

/// The client of a remote store. The inner client can be replaced while the store is in use, to renew credentials.
pub struct Remote {
    client: RwLock<Arc<dyn ObjectStore>>,
    offsets: Arc<Offsets>,
    /// True for Azure, where a copy may still be pending when the response arrives.
    copies_in_background: bool,
}

impl Remote {
    pub(crate) fn new(client: Arc<dyn ObjectStore>, copies_in_background: bool) -> Remote {
        Remote { client: RwLock::new(client), offsets: Arc::default(), copies_in_background }
    }

    /// Uses the client of `other` for all later requests. Requests in progress, uploads included, keep their
    /// credentials.
    pub fn replace(&self, other: &Remote) {
        let client = other.client();
        *self.client.write() = client;
    }

    fn client(&self) -> Arc<dyn ObjectStore> {
        Arc::clone(&self.client.read())
    }
}

/// Deletes objects in bulk, and retries the keys for which the store reports a transient error.
async fn delete_all(client: Arc<dyn ObjectStore>, paths: Vec<Result<Path>>) -> Vec<Result<Path>> {
    let mut pending: Vec<(usize, Path)> =
        paths.iter().enumerate().filter_map(|(at, path)| Some((at, path.as_ref().ok()?.clone()))).collect();
    let mut outcomes = paths;
    let mut retries = Retries::new();
    loop {
        let sent: Vec<Result<Path>> = pending.iter().map(|(_, path)| Ok(path.clone())).collect();
        let results: Vec<Result<Path>> = client.delete_stream(stream::iter(sent).boxed()).collect().await;
        // A request that fails as a whole gives one error for all keys, and the transport has already retried it.
        if results.len() != pending.len() {
            return outcomes.into_iter().filter(Result::is_err).chain(results).collect();
        }
        for ((at, _), result) in pending.iter().zip(results) {
            outcomes[*at] = result;
        }
        pending.retain(|(at, _)| outcomes[*at].as_ref().is_err_and(|error| mentions(error, &TRANSIENT_CODES)));
        if pending.is_empty() || !retries.wait(Duration::ZERO).await {
            return outcomes;
        }
    }
}

/// Waits while the target of a copy is empty. In Azure, the target stays empty until the copy is finished.
async fn wait_for_copy(client: &dyn ObjectStore, from: &Path, to: &Path) -> Result<()> {
    let mut retries = Retries::new();
    while client.head(to).await?.size == 0 && client.head(from).await?.size > 0 {
        if !retries.wait(Duration::ZERO).await {
            let source = format!("the copy to {to} is still pending").into();
            return Err(Error::Generic { store: "MicrosoftAzure", source });
        }
    }
    Ok(())
}

/// Omits the inner client, whose own `Debug` output includes secret keys.
impl fmt::Debug for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Remote").finish_non_exhaustive()
    }
}

impl fmt::Display for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.client(), f)
    }
}

#[async_trait]
impl ObjectStore for Remote {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.client().put_opts(location, payload, options).await.map_err(redacted)
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let upload: Box<dyn MultipartUpload> =
            self.client().put_multipart_opts(location, options).await.map_err(redacted)?;
        Ok(Box::new(Upload(upload)))
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let mut result = self.client().get_opts(location, options).await.map_err(redacted)?;
        if let GetResultPayload::Stream(body) = result.payload {
            result.payload = GetResultPayload::Stream(body.map_err(redacted).boxed());
        }
        Ok(result)
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let client = self.client();
        let bulks = locations.chunks(BULK_KEYS).map(move |paths| delete_all(Arc::clone(&client), paths));
        bulks.buffered(CONCURRENT_BULKS).flat_map(stream::iter).map_err(redacted).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let client = self.client();
        let directory = prefix.cloned();
        let from = move |offset: Option<&Path>| match offset {
            Some(offset) => client.list_with_offset(directory.as_ref(), offset),
            None => client.list(directory.as_ref()),
        };
        pages::list(prefix.cloned().unwrap_or_default(), from).map_err(redacted).boxed()
    }

    fn list_with_offset(&self, prefix: Option<&Path>, offset: &Path) -> BoxStream<'static, Result<ObjectMeta>> {
        let directory = prefix.cloned().unwrap_or_default();
        Arc::clone(&self.offsets).list(self.client(), directory, offset.clone()).map_err(redacted).boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        list_level(&*self.client(), prefix).await.map_err(redacted)
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        let client = self.client();
        client.copy_opts(from, to, options).await.map_err(redacted)?;
        if self.copies_in_background {
            wait_for_copy(&*client, from, to).await.map_err(redacted)?;
        }
        Ok(())
    }
}

struct Upload(Box<dyn MultipartUpload>);

impl fmt::Debug for Upload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Upload").finish_non_exhaustive()
    }
}

#[async_trait]
impl MultipartUpload for Upload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        self.0.put_part(data).map_err(redacted).boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        self.0.complete().await.map_err(redacted)
    }

    async fn abort(&mut self) -> Result<()> {
        self.0.abort().await.map_err(redacted)
    }
}
