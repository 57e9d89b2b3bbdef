//! Removes credentials from the compactor's stored status, where earlier releases recorded errors as they were.
use crate::Store;
use crate::checksum::{add_to_json, check_json};
use crate::secret::redact;
use object_store::{ObjectStoreExt, PutMode, UpdateVersion};
use serde_json::Value;

const KEY: &str = "catalog/status.json";

/// Rewrites the status if its error has a credential, unless a compactor replaces it meanwhile.
///
/// # Errors
/// If the status cannot be read or written.
pub async fn redact_stored_status(store: &Store) -> object_store::Result<()> {
    let path = store.path(KEY);
    let object = store.objects.get(&path).await?;
    let version = UpdateVersion { e_tag: object.meta.e_tag.clone(), version: object.meta.version.clone() };
    let stored = object.bytes().await?;
    let mut status: Value = serde_json::from_slice(&stored).unwrap_or_default();
    if let Some(error) = status["error"].as_str().map(redact).filter(|error| status["error"] != *error) {
        status["error"] = error.into();
        // A damaged status must not come out with a valid checksum.
        let redacted = if check_json(&stored).is_ok() { add_to_json(status.to_string()) } else { Default::default() };
        store.objects.put_opts(&path, redacted.into(), PutMode::Update(version).into()).await?;
    }
    Ok(())
}
