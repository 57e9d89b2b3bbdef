//! The request for a *flush*, in which a listener hands all that it has received to its sinks, and deletes it from its
//! journal. An erasure needs that, since it can change only stored rows.
//!
//! The request is an object in the warehouse, because that is all that every listener can reach, directly or through a
//! gateway. A listener responds in its announcement, with the ID of the request. No clocks are compared.
use crate::Store;
use crate::checksum::{decode_json, encode_json};
use metlog_model::fleet::ANNOUNCEMENTS;
use object_store::ObjectStoreExt;
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Asks every listener of a warehouse for a flush. A warehouse has at most one request, which a later one replaces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlushRequest {
    /// A random ID.
    pub id: String,
    /// Whether the flush waits for the open window of metrics to end, and includes its values.
    pub includes_window: bool,
}

/// What a listener announces about flushes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FlushStatus {
    /// The ID of the last request that the listener has completed.
    pub completed: Option<String>,
    /// How often the listener looks for a request.
    pub poll_seconds: u64,
    /// The length of the listener's windows.
    pub window_seconds: u64,
}

impl FlushStatus {
    /// The status of a listener that has completed no request yet.
    pub fn new(poll_interval: Duration, window: Duration) -> FlushStatus {
        FlushStatus { completed: None, poll_seconds: poll_interval.as_secs(), window_seconds: window.as_secs() }
    }

    /// True if the listener has yet to complete this request.
    pub fn lacks(&self, request: &FlushRequest) -> bool {
        self.completed.as_ref() != Some(&request.id)
    }
}

/// The name does not end in `.json`, so it is no listener's announcement.
fn path(store: &Store) -> Path {
    store.path(&format!("{ANNOUNCEMENTS}/flush-request"))
}

impl FlushRequest {
    /// Writes a new request, and returns it.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn write(store: &Store, includes_window: bool) -> object_store::Result<FlushRequest> {
        let request = FlushRequest { id: format!("{:032x}", rand::random::<u128>()), includes_window };
        store.objects.put(&path(store), encode_json(&request).into()).await?;
        Ok(request)
    }

    /// Returns the present request, or `None` if there is none or it is damaged.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn read(store: &Store) -> object_store::Result<Option<FlushRequest>> {
        match store.objects.get(&path(store)).await {
            Ok(object) => Ok(decode_json(&object.bytes().await?).ok()),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Deletes this request, unless another has replaced it.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn withdraw(&self, store: &Store) -> object_store::Result<()> {
        if FlushRequest::read(store).await?.as_ref() == Some(self) {
            store.objects.delete(&path(store)).await?;
        }
        Ok(())
    }
}
