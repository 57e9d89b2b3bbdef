//! Removes credentials from the compactor's stored status, in which earlier releases recorded errors unredacted.
use crate::Store;
use crate::checksum::{add_to_json, check_json};
use crate::secret::redact;
use object_store::{ObjectStoreExt, PutMode, UpdateVersion};
use serde_json::Value;

const KEY: &str = "catalog/status.json";

/// Rewrites the stored status if its error contains a credential. The write is conditional, so a newer status from a
/// compactor is never overwritten.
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
