//! Where a data directory claims its name: in the store, or through a gateway.
use super::claim::{Claim, ClaimError, Stored};
use crate::parquet::put::ObjectWriter;
use metlog_store::Store;
use std::path::Path;
use std::time::Duration;

/// The longest that a remote store, or one gateway, can delay a start.
pub const REMOTE_TIMEOUT: Duration = Duration::from_secs(3);
/// A local directory is only ever slow to sync, which is no reason to give up a name.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(30);

/// What grants names.
pub trait Registry: Sync {
    /// Identifies the warehouse: a name that another one granted must be claimed again.
    fn warehouse(&self) -> String;
    /// The warehouse's directory, if it is on this host.
    fn folder(&self) -> Option<&Path>;
    /// Succeeds if the name is this directory's, or was free and now is. `is_patient`: it may take as long as storing.
    fn acquire(
        &self,
        name: &str,
        id: &str,
        stored: Stored,
        is_patient: bool,
    ) -> impl Future<Output = Result<(), ClaimError>> + Send;
    /// Tries to delete the announcement under a name that the directory no longer has.
    fn withdraw(&self, name: &str, id: &str) -> impl Future<Output = ()> + Send;
}

impl Registry for ObjectWriter {
    fn warehouse(&self) -> String {
        format!("{}/{}", self.store().objects, self.store().prefix)
    }

    fn folder(&self) -> Option<&Path> {
        self.store().folder.as_deref()
    }

    async fn acquire(&self, name: &str, id: &str, stored: Stored, is_patient: bool) -> Result<(), ClaimError> {
        let limit = if is_patient { self.timeout() } else { timeout(self.store()) };
        Claim { writer: self, name, id }.acquire(stored, limit).await
    }

    async fn withdraw(&self, name: &str, _: &str) {
        let _ = tokio::time::timeout(timeout(self.store()), self.delete(&format!("listeners/{name}.json"))).await;
    }
}

pub(super) fn timeout(store: &Store) -> Duration {
    if store.folder.is_some() { LOCAL_TIMEOUT } else { REMOTE_TIMEOUT }
}
