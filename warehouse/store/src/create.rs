//! Stores an object only if its key is free. Commits, leases, saved reports and shared alerts rely on this operation.
use crate::remote::watch_for_doubt;
use bytes::Bytes;
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode, Result};

/// Stores an object unless its key exists. Returns true if this call stored the object.
///
/// A store may carry out a write and still respond with an error, or not at all. The retry then finds the key taken. So
/// after such a response, the object is read back, and counts as this call's own if the content is the same.
///
/// # Errors
/// If the store fails, and the object is not known to be stored.
pub async fn create(store: &dyn ObjectStore, path: &Path, content: Bytes) -> Result<bool> {
    let put = store.put_opts(path, content.clone().into(), PutMode::Create.into());
    let (Err(error), is_in_doubt) = watch_for_doubt(put).await else { return Ok(true) };
    let is_taken = matches!(error, Error::AlreadyExists { .. } | Error::Precondition { .. });
    if !is_in_doubt {
        return if is_taken { Ok(false) } else { Err(error) };
    }
    match read(store, path).await {
        Ok(stored) => Ok(stored == content),
        Err(Error::NotFound { .. }) if is_taken => Ok(false),
        Err(read_error) if is_taken => Err(read_error),
        Err(_) => Err(error),
    }
}

async fn read(store: &dyn ObjectStore, path: &Path) -> Result<Bytes> {
    store.get(path).await?.bytes().await
}
