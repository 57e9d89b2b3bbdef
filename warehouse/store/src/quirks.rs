//! Finds out whether a remote store behaves as the warehouse needs, beyond granting permissions.
use crate::Store;
use metlog_runtime::boxed;
use object_store::path::Path;
use object_store::{Error, ObjectStoreExt, PutMode, UpdateVersion};
use std::time::Duration;

/// Google Cloud Storage allows one write a second to an object, so a write that follows another may have to wait this long.
pub const REWRITE_PAUSE: Duration = Duration::from_millis(1_100);
const NEEDS_CONDITIONS: &str = "merging, `metlog delete`, saved reports and shared alerts need conditional writes";

/// A way in which a store differs from what the warehouse needs.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Quirk {
    /// It responds with 403 instead of 404.
    #[error(
        "the store responds with 403 instead of 404 for a missing object, so that cannot be told from a denied read; \
         allow listing the whole bucket (s3:ListBucket without a prefix condition)"
    )]
    ForbidsMissing,
    /// It writes although the condition in this header does not hold.
    #[error("the store ignores the condition {0}, and overwrites objects; {NEEDS_CONDITIONS}")]
    IgnoresCondition(&'static str),
    /// It fails a write with the condition in this header, for this reason.
    #[error("the store rejects writes with the condition {0}; {NEEDS_CONDITIONS}: {1}")]
    RejectsCondition(&'static str, String),
}

/// Tries a store that is known to allow writing and deleting, with one object in `_probe`.
#[boxed]
pub async fn quirks(store: &Store) -> Vec<Quirk> {
    if store.folder.is_some() {
        return Vec::new();
    }
    let path = store.path(&format!("_probe/conditions-{:016x}", rand::random::<u64>()));
    let is_forbidden = matches!(store.objects.get(&path).await, Err(Error::PermissionDenied { .. }));
    let conditions = try_conditions(store, &path).await.err();
    // The check of permissions reports a store that does not delete.
    let _ = store.objects.delete(&path).await;
    is_forbidden.then_some(Quirk::ForbidsMissing).into_iter().chain(conditions).collect()
}

async fn try_conditions(store: &Store, path: &Path) -> Result<(), Quirk> {
    // Each has its own content, because an entity tag may be a hash of that.
    let put = |content: &'static str, mode: PutMode| store.objects.put_opts(path, content.into(), mode.into());
    let rejects = |header, error: Error| Quirk::RejectsCondition(header, error.to_string());
    let must_fail = |header, outcome| match outcome {
        Ok(_) => Err(Quirk::IgnoresCondition(header)),
        Err(Error::AlreadyExists { .. } | Error::Precondition { .. }) => Ok(()),
        Err(error) => Err(rejects(header, error)),
    };
    let first = put("first", PutMode::Create).await.map_err(|error| rejects("If-None-Match", error))?;
    let first = UpdateVersion::from(first);
    tokio::time::sleep(REWRITE_PAUSE).await;
    must_fail("If-None-Match", put("second", PutMode::Create).await)?;
    put("third", PutMode::Update(first.clone())).await.map_err(|error| rejects("If-Match", error))?;
    tokio::time::sleep(REWRITE_PAUSE).await;
    must_fail("If-Match", put("fourth", PutMode::Update(first)).await)
}
