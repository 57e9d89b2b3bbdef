//! The trait through which a data directory claims the name in its object keys, and its implementation for direct
//! access to the store. A host without access claims its name through a gateway instead.
//!
//! A name's [`Register`] lists the segments that were stored under it, and so reveals a twin.
use super::claim::{Claim, ClaimError, Stored};
use crate::parquet::put::ObjectWriter;
use crate::parquet::register::{Register, highest};
use metlog_model::fleet::announcement_key;
use metlog_store::Store;
use std::path::Path;
use std::time::Duration;

/// The longest that a remote store, or one gateway, can delay start-up.
pub(crate) const REMOTE_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest that a remote store can delay start-up if the data directory already has its name, and only checks
/// whether it was restored from a backup.
const REMOTE_SEARCH_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest that a local warehouse can delay start-up. The limit is generous because a local directory is only ever
/// slow to sync, which is no reason to give up a name.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(30);

/// The authority that grants names to data directories.
pub(crate) trait Registry: Sync {
    /// Identifies the warehouse. A name that a different warehouse granted must be claimed again.
    fn warehouse(&self) -> String;
    /// The warehouse's directory, if it is on this host.
    fn folder(&self) -> Option<&Path>;
    /// Claims `name` for the directory `id`. Succeeds if the directory already owns the name, or if the name was free.
    /// With `is_patient`, the call may take as long as storing an object.
    fn acquire(
        &self,
        name: &str,
        id: &str,
        stored: Stored,
        is_patient: bool,
    ) -> impl Future<Output = Result<(), ClaimError>> + Send;
    /// Detects a twin: whether the warehouse has segments under this name above `last`, the directory's newest segment.
    /// `is_backup` says that the warehouse was copied with the directory, possibly while it was being written. Storing
    /// repeats this check, so an inconclusive search may return false.
    fn is_ahead(&self, _name: &str, _last: u64, _is_backup: bool) -> impl Future<Output = bool> + Send {
        std::future::ready(false)
    }
    /// Tries to delete the announcement (the listener's status in the warehouse) under the directory's former name.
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

    async fn is_ahead(&self, name: &str, last: u64, is_backup: bool) -> bool {
        let register = Register { writer: self, name };
        let search = async {
            // If the register cannot be listed, the check is left to the first attempt to store a segment.
            let Ok(Some(entries)) = register.around(last).await else { return false };
            match highest(&entries) {
                Some(highest) if highest > last => true,
                // A backup may have objects newer than its register, so search all; a failure counts as a twin.
                _ if is_backup => register.has_objects_above(last).await.unwrap_or(true),
                Some(_) => false,
                // Without a register, only the objects can show a twin. Search briefly; a failure counts as no twin.
                None => register.finds_objects_above(last).await.unwrap_or(false),
            }
        };
        let limit = if self.store().folder.is_some() { LOCAL_TIMEOUT } else { REMOTE_SEARCH_TIMEOUT };
        // If the search does not finish, a backup is assumed to have a twin, and any other directory to have none.
        tokio::time::timeout(limit, search).await.unwrap_or(is_backup)
    }

    async fn withdraw(&self, name: &str, _: &str) {
        let _ = tokio::time::timeout(timeout(self.store()), self.delete(&announcement_key(name))).await;
    }
}

/// The longest that a request to `store` may delay start-up.
pub(super) fn timeout(store: &Store) -> Duration {
    if store.folder.is_some() { LOCAL_TIMEOUT } else { REMOTE_TIMEOUT }
}
