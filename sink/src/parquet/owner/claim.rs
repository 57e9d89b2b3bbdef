//! Claims a name in the warehouse, without conditional writes.
//!
//! A candidate writes `_owners/<name>/<id>.claim` and then lists that directory. Of two candidates, at least the later one
//! sees the other, so at most one finds itself alone. That one writes `owner.json`, which answers all later questions.
use crate::SinkError;
use crate::parquet::put::ObjectWriter;
use futures::{StreamExt, TryStreamExt, future, stream};
use metlog_schemas::object_path::Partition;
use metlog_schemas::table::Table;
use metlog_schemas::time::Hour;
use object_store::{Error, ObjectStore, ObjectStoreExt};
use serde_json::{Value, json};
use std::time::Duration;

/// Beside the tables, where no reader looks.
const DIRECTORY: &str = "_owners";

/// Why a name was not granted.
#[derive(Debug, thiserror::Error)]
pub enum ClaimError {
    #[error("another data directory uses it in this warehouse")]
    Taken,
    #[error("{0}")]
    Denied(String),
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
    /// Succeeds if the name is this directory's, or was free and now is. `is_in_use`: the directory has stored under this
    /// name before, so objects with it may be its own.
    pub async fn acquire(&self, is_in_use: bool, timeout: Duration) -> Result<(), ClaimError> {
        let late = |_| ClaimError::Unavailable(format!("the store did not respond within {timeout:?}"));
        tokio::time::timeout(timeout, self.compete(is_in_use)).await.map_err(late)?
    }

    async fn compete(&self, is_in_use: bool) -> Result<(), ClaimError> {
        let store = self.writer.store();
        let directory = format!("{DIRECTORY}/{}", self.name);
        let (owner, claim) = (format!("{directory}/owner.json"), format!("{directory}/{}.claim", self.id));
        match store.objects.get(&store.path(&owner)).await {
            Ok(object) => {
                let found: Value = serde_json::from_slice(&object.bytes().await?).unwrap_or_default();
                return if found["id"] == self.id { Ok(()) } else { Err(ClaimError::Taken) };
            }
            Err(Error::NotFound { .. }) => (),
            Err(error) => return Err(error.into()),
        }
        if !is_in_use && self.has_recent_objects().await? {
            return Err(ClaimError::Taken);
        }
        let content = json!({"id": self.id}).to_string();
        self.writer.put(&claim, content.clone().into()).await?;
        let listing = store.objects.list(Some(&store.path(&directory))).map_ok(|object| object.location);
        if listing.try_collect::<Vec<_>>().await? != [store.path(&claim)] {
            // If it stays, it only makes later candidates choose a unique name too.
            let _ = store.objects.delete(&store.path(&claim)).await;
            return Err(ClaimError::Taken);
        }
        Ok(self.writer.put(&owner, content.into()).await?)
    }

    /// Finds a running listener of a version that claims no name. One that has been idle for longer is harmless: new data
    /// directories number their segments by the clock, far above its numbers.
    async fn has_recent_objects(&self) -> Result<bool, Error> {
        let (store, stem) = (self.writer.store(), format!("{}-", self.name));
        let now = Hour::of(chrono::Utc::now().timestamp_micros());
        let mut listings = Vec::new();
        for hour in [now, Hour(now.0 - 1)] {
            let directory = |table: Table| store.path(&format!("{}/{}", table.name(), Partition::Hour(hour).folder()));
            listings.extend(Table::ALL.map(|table| store.objects.list(Some(&directory(table)))));
        }
        let mut named = stream::select_all(listings)
            .try_filter(|object| future::ready(object.location.filename().is_some_and(|file| file.starts_with(&stem))));
        Ok(named.next().await.transpose()?.is_some())
    }
}
