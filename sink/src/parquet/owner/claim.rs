//! Claims a name in the warehouse, without conditional writes.
//!
//! A candidate writes `_owners/<name>/<id>.claim` and then lists that directory. Of two candidates, at least the later one
//! sees the other, so at most one finds itself alone. That one writes `owner.json`, which answers all later questions.
use crate::SinkError;
use crate::parquet::put::ObjectWriter;
use futures::{TryStreamExt, stream};
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use object_store::{Error, ObjectStore, ObjectStoreExt};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::time::Duration;

/// Beside the tables, where no reader looks.
const DIRECTORY: &str = "_owners";
/// How long whole tables are searched for another writer's objects. A large warehouse is searched only in part.
const SEARCH_TIME: Duration = Duration::from_millis(1_500);

/// What the data directory has stored under the name so far.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stored {
    /// The directory is new.
    Nothing,
    /// At most the segments up to this one.
    UpTo(u64),
    /// Any object with the name may be its own.
    Unknown,
}

/// Why a name was not granted.
#[derive(Debug, thiserror::Error)]
pub enum ClaimError {
    /// It is not this directory's.
    #[error("another data directory uses it in this warehouse")]
    Taken,
    /// A permission is missing.
    #[error("{0}")]
    Denied(String),
    /// It cannot be told now.
    #[error("{0}")]
    Unavailable(String),
}

impl From<Error> for ClaimError {
    fn from(error: Error) -> ClaimError {
        match error {
            Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => ClaimError::Denied(error.to_string()),
            _ => ClaimError::Unavailable(error.to_string()),
        }
    }
}

impl From<SinkError> for ClaimError {
    fn from(error: SinkError) -> ClaimError {
        ClaimError::Unavailable(error.message)
    }
}

/// A data directory's claim to a name.
pub struct Claim<'a> {
    pub writer: &'a ObjectWriter,
    pub name: &'a str,
    pub id: &'a str,
}

impl Claim<'_> {
    /// Succeeds if the name is this directory's, or was free and now is.
    pub async fn acquire(&self, stored: Stored, timeout: Duration) -> Result<(), ClaimError> {
        let late = |_| ClaimError::Unavailable(format!("the store did not respond within {timeout:?}"));
        tokio::time::timeout(timeout, self.compete(stored)).await.map_err(late)?
    }

    /// Succeeds if the name is this directory's already.
    pub async fn verify(&self) -> Result<(), ClaimError> {
        match self.is_owner().await {
            Ok(true) => Ok(()),
            Ok(false) | Err(Error::NotFound { .. }) => Err(ClaimError::Taken),
            Err(error) => Err(error.into()),
        }
    }

    async fn is_owner(&self) -> Result<bool, Error> {
        let store = self.writer.store();
        let object = store.objects.get(&store.path(&format!("{DIRECTORY}/{}/owner.json", self.name))).await?;
        let found: Value = serde_json::from_slice(&object.bytes().await?).unwrap_or_default();
        Ok(found["id"] == self.id)
    }

    async fn compete(&self, stored: Stored) -> Result<(), ClaimError> {
        let store = self.writer.store();
        let directory = format!("{DIRECTORY}/{}", self.name);
        let owner = format!("{directory}/owner.json");
        let claim = format!("{directory}/{}.claim", self.id);
        let list = || {
            store.objects.list(Some(&store.path(&directory))).map_ok(|object| object.location).try_collect::<Vec<_>>()
        };
        match self.is_owner().await {
            Ok(true) => return Ok(()),
            Ok(false) => return Err(ClaimError::Taken),
            Err(Error::NotFound { .. }) => (),
            // S3 responds with 403 for a missing object if the permission to list is limited to a prefix.
            Err(Error::PermissionDenied { .. })
                if list().await.is_ok_and(|keys| !keys.contains(&store.path(&owner))) => {}
            Err(error) => return Err(error.into()),
        }
        if self.has_other_writer(stored).await? {
            return Err(ClaimError::Taken);
        }
        let content = json!({"id": self.id}).to_string();
        self.writer.put(&claim, content.clone().into()).await?;
        if list().await? != [store.path(&claim)] {
            // If it stays, it only makes later candidates choose a unique name too.
            let _ = store.objects.delete(&store.path(&claim)).await;
            return Err(ClaimError::Taken);
        }
        Ok(self.writer.put(&owner, content.into()).await?)
    }

    /// Finds the objects of a version that claims no name. Only higher segment numbers than this directory's own could be
    /// hidden or overwritten. A new directory numbers by the clock, so for it only a running listener matters.
    async fn has_other_writer(&self, stored: Stored) -> Result<bool, Error> {
        let now = Hour::of(chrono::Utc::now().timestamp_micros());
        let in_hour = |hour| Table::ALL.map(|table| format!("{}/{}", table.name(), Partition::Hour(hour).folder()));
        let recent = [in_hour(now), in_hour(Hour(now.0 - 1))].concat();
        match stored {
            Stored::Nothing => self.has_objects_above(0, &recent).await,
            Stored::UpTo(last) if self.has_objects_above(last, &recent).await? => Ok(true),
            Stored::UpTo(last) => {
                let tables = Table::ALL.map(|table| table.name().to_owned());
                tokio::time::timeout(SEARCH_TIME, self.has_objects_above(last, &tables)).await.unwrap_or(Ok(false))
            }
            Stored::Unknown => Ok(false),
        }
    }

    async fn has_objects_above(&self, segment: u64, directories: &[String]) -> Result<bool, Error> {
        let store = self.writer.store();
        let listings: Vec<_> = directories.iter().map(|key| store.objects.list(Some(&store.path(key)))).collect();
        let mut objects = stream::select_all(listings);
        while let Some(object) = objects.try_next().await? {
            let key = object.location.as_ref().strip_prefix(store.prefix.as_ref()).unwrap_or_default();
            let path = ObjectPath::parse(key.trim_start_matches('/'));
            if path.is_some_and(|path| path.listener == self.name && path.segment > segment) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
