//! A store whose errors have no credentials. They keep their kinds, which callers branch on.
use crate::secret::redact;
use async_trait::async_trait;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt};
use metlog_runtime::error::with_causes;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, UploadPart,
};
use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

/// The error with its causes as one text, without credentials.
pub fn redacted(mut error: Error) -> Error {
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

/// The client of a remote store. It can be replaced by one with other credentials while the store is in use.
pub struct Remote(RwLock<Arc<dyn ObjectStore>>);

impl Remote {
    pub(crate) fn new(client: Arc<dyn ObjectStore>) -> Remote {
        Remote(RwLock::new(client))
    }

    /// Makes all later requests as `other` does. Those in progress, uploads included, keep their credentials.
    pub fn replace(&self, other: &Remote) {
        let client = other.client();
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = client;
    }

    fn client(&self) -> Arc<dyn ObjectStore> {
        Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The client's own output has its keys.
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
        self.client().delete_stream(locations).map_err(redacted).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.client().list(prefix).map_err(redacted).boxed()
    }

    fn list_with_offset(&self, prefix: Option<&Path>, offset: &Path) -> BoxStream<'static, Result<ObjectMeta>> {
        self.client().list_with_offset(prefix, offset).map_err(redacted).boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.client().list_with_delimiter(prefix).await.map_err(redacted)
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.client().copy_opts(from, to, options).await.map_err(redacted)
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
