//! Finds out whether a remote store behaves as the warehouse needs. Permissions are checked elsewhere.
use crate::Store;
use crate::remote::REWRITE_PAUSE;
use futures::TryStreamExt;
use metlog_runtime::boxed;
use object_store::path::Path;
use object_store::{Error, ObjectStoreExt, PutMode, UpdateVersion};

const NEEDS_CONDITIONS: &str = "merging, `metlog delete`, saved reports and shared alerts need conditional writes";

/// A way in which a store differs from what the warehouse needs.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Quirk {
    /// The store responds with 403 instead of 404 for a missing object.
    #[error(
        "the store responds with 403 instead of 404 for a missing object, so that cannot be told from a denied read; \
         allow listing the whole bucket (s3:ListBucket without a prefix condition)"
    )]
    ForbidsMissing,
    /// The store writes although the condition in this header does not hold.
    #[error("the store ignores the condition {0}, and overwrites objects; {NEEDS_CONDITIONS}")]
    IgnoresCondition(&'static str),
    /// The store fails a write with the condition in this header, for this reason.
    #[error("the store rejects writes with the condition {0}; {NEEDS_CONDITIONS}: {1}")]
    RejectsCondition(&'static str, String),
    /// A listing lacks an object that has just been written, or has an object that has just been deleted.
    #[error("the store's listings do not show each write and delete at once, so queries can miss rows or repeat them")]
    StaleListings,
    /// A copy within the store fails or has other content, for this reason.
    #[error(
        "the store cannot copy an object, which replacing originals, retention by logger and `metlog delete` need: {0}"
    )]
    CannotCopy(String),
}

/// Probes a store with two temporary objects in `_probe`. The store must be known to allow writing and deleting.
///
/// Bulk deletes, and the offsets, delimiters and paging of listings, are not probed here, because the store's client
/// checks them during use.
#[boxed]
pub async fn quirks(store: &Store) -> Vec<Quirk> {
    if store.folder.is_some() {
        return Vec::new();
    }
    let directory = store.path(&format!("_probe/{:016x}", rand::random::<u64>()));
    let path = directory.clone().join("conditions");
    let copy = directory.clone().join("below").join("copy");
    let is_forbidden = matches!(store.objects.get(&path).await, Err(Error::PermissionDenied { .. }));
    let conditions = try_conditions(store, &path).await.err();
    let others = if conditions.is_none() { try_copy_and_listings(store, &directory, &path, &copy).await } else { None };
    // A failed delete is reported by the separate check of permissions.
    let _ = store.objects.delete(&path).await;
    is_forbidden.then_some(Quirk::ForbidsMissing).into_iter().chain(conditions).chain(others).collect()
}

/// Copies the object at `path`, deletes the copy, and checks that listings show both changes. A process that only
/// stores rows needs no permission to read or list, so a denied request is not a quirk.
async fn try_copy_and_listings(store: &Store, directory: &Path, path: &Path, copy: &Path) -> Option<Quirk> {
    let read = async |path: &Path| store.objects.get(path).await?.bytes().await;
    let is_listed = async || {
        let listing: Vec<_> = store.objects.list(Some(directory)).try_collect().await.ok()?;
        Some(listing.iter().any(|object| object.location == *copy))
    };
    let content = read(path).await.ok()?;
    match store.objects.copy(path, copy).await {
        Ok(()) => (),
        Err(Error::PermissionDenied { .. }) => return None,
        Err(error) => return Some(Quirk::CannotCopy(error.to_string())),
    }
    let is_wrong = read(copy).await.is_ok_and(|copied| copied != content);
    let is_missed = is_listed().await == Some(false);
    let is_kept = store.objects.delete(copy).await.is_ok() && is_listed().await == Some(true);
    if is_wrong {
        return Some(Quirk::CannotCopy("the copy has other content".to_owned()));
    }
    (is_missed || is_kept).then_some(Quirk::StaleListings)
}

async fn try_conditions(store: &Store, path: &Path) -> Result<(), Quirk> {
    // Each write has different content, because an ETag may be a hash of the content.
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
