//! Claims a listener name in the warehouse for one data directory, without conditional writes.
//!
//! A candidate writes `_owners/<name>/<id>.claim` and then lists that directory. Of two candidates, at least the later
//! one sees the other's file, so at most one sees only its own. That candidate writes `owner.json`, which from then on
//! says who owns the name.
use crate::parquet::put::{ObjectWriter, PutError, is_denied};
use crate::parquet::register::Register;
use futures::TryStreamExt;
use metlog_store::checksum::encode_json;
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::time::Duration;

/// The directory of the claims. It is beside the tables' directories, where no reader looks.
const DIRECTORY: &str = "_owners";

/// What the data directory has stored under the name so far.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stored {
    /// The directory is new.
    Nothing,
    /// The directory has stored no segment above this number.
    UpTo(u64),
    /// The directory may have stored any object with this name.
    Unknown,
}

/// Why a name was not granted.
#[derive(Debug, thiserror::Error)]
pub enum ClaimError {
    /// The name belongs to another data directory.
    #[error("another data directory uses it in this warehouse")]
    Taken,
    /// A permission is missing.
    #[error("{0}")]
    Denied(String),
    /// The store failed or timed out, so the name's owner is unknown.
    #[error("{0}")]
    Unavailable(String),
}

impl From<Error> for ClaimError {
    fn from(error: Error) -> ClaimError {
        if is_denied(&error) || matches!(error, Error::Unauthenticated { .. }) {
            ClaimError::Denied(error.to_string())
        } else {
            ClaimError::Unavailable(error.to_string())
        }
    }
}

impl From<PutError> for ClaimError {
    fn from(PutError { error, is_denied }: PutError) -> ClaimError {
        if is_denied { ClaimError::Denied(error.message) } else { ClaimError::Unavailable(error.message) }
    }
}

/// A data directory's claim to a name.
pub(crate) struct Claim<'a> {
    pub writer: &'a ObjectWriter,
    pub name: &'a str,
    /// The data directory's random ID.
    pub id: &'a str,
}

impl Claim<'_> {
    /// Claims the name. Succeeds if this directory already owns the name, or if the name was free.
    pub(crate) async fn acquire(&self, stored: Stored, timeout: Duration) -> Result<(), ClaimError> {
        let timed_out = |_| ClaimError::Unavailable(format!("the store did not respond within {timeout:?}"));
        metlog_store::timeout(timeout, self.compete(stored)).await.map_err(timed_out)?
    }

    /// Succeeds only if this directory already owns the name.
    pub(crate) async fn verify(&self) -> Result<(), ClaimError> {
        match self.is_owner().await {
            Ok(true) => Ok(()),
            Ok(false) | Err(Error::NotFound { .. }) => Err(ClaimError::Taken),
            Err(error) => Err(error.into()),
        }
    }

    /// Whether `owner.json` names this directory. Fails with `NotFound` if the name has no owner.
    async fn is_owner(&self) -> Result<bool, Error> {
        let store = self.writer.store();
        let path = store.path(&self.key("owner.json"));
        let object = match store.objects.get(&path).await {
            // S3 responds with 403 for a missing object if the permission to list is limited to a prefix.
            Err(Error::PermissionDenied { path: denied, source }) => {
                return Err(match self.list().await {
                    Ok(keys) if !keys.contains(&path) => Error::NotFound { path: denied, source },
                    _ => Error::PermissionDenied { path: denied, source },
                });
            }
            object => object?,
        };
        let found: Value = serde_json::from_slice(&object.bytes().await?).unwrap_or_default();
        Ok(found["id"] == self.id)
    }

    /// Accepts the name's existing owner, if there is one. Otherwise becomes a candidate, and takes the name if there
    /// is no other.
    async fn compete(&self, stored: Stored) -> Result<(), ClaimError> {
        let store = self.writer.store();
        let claim_key = self.key(&format!("{}.claim", self.id));
        match self.is_owner().await {
            Ok(true) => return Ok(()),
            Ok(false) => return Err(ClaimError::Taken),
            Err(Error::NotFound { .. }) => (),
            Err(error) => return Err(error.into()),
        }
        if self.has_other_writer(stored).await? {
            return Err(ClaimError::Taken);
        }
        let content = encode_json(&json!({"id": self.id}));
        self.writer.try_put(&claim_key, content.clone()).await?;
        let is_only_candidate = self.list().await? == [store.path(&claim_key)];
        if !is_only_candidate {
            // A claim file that cannot be deleted only makes later candidates choose a unique name too.
            let _ = store.objects.delete(&store.path(&claim_key)).await;
            return Err(ClaimError::Taken);
        }
        Ok(self.writer.try_put(&self.key("owner.json"), content).await?)
    }

    /// The key of an object in the name's directory.
    fn key(&self, file_name: &str) -> String {
        format!("{DIRECTORY}/{}/{file_name}", self.name)
    }

    /// Lists the name's directory.
    async fn list(&self) -> Result<Vec<Path>, Error> {
        let store = self.writer.store();
        let directory = store.path(&format!("{DIRECTORY}/{}", self.name));
        store.objects.list(Some(&directory)).map_ok(|object| object.location).try_collect().await
    }

    /// Whether the name is used by a listener of an older release, which makes no claims. Such a listener's objects
    /// matter only if this directory's future segments could overwrite them.
    async fn has_other_writer(&self, stored: Stored) -> Result<bool, Error> {
        let register = Register { writer: self.writer, name: self.name };
        match stored {
            // A new directory numbers its segments by the clock, so only a listener that still runs can conflict.
            Stored::Nothing => register.has_recent_objects_above(0).await,
            // An object with a higher number cannot be this directory's own.
            Stored::UpTo(last) => register.finds_objects_above(last).await,
            // Any object may be this directory's own.
            Stored::Unknown => Ok(false),
        }
    }
}
