//! Reads and writes `listeners/<name>.json`, a listener's announcement. Through this object in the warehouse, a
//! listener tells the others its address and state.
//!
//! Later releases may add fields, which readers must ignore.
use crate::profile::Profile;
use metlog_model::fleet::{Report, announcement_key};
use metlog_model::object_path::is_listener_name;
use metlog_model::time::HOUR;
use metlog_store::Store;
use metlog_store::checksum::{JsonError, decode_json, encode_json};
use metlog_store::flush::{FlushStatus, Remains};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// An announcement older than this, in µs, is ignored by all but erasures.
const EXPIRY_MICROS: i64 = 7 * 24 * HOUR;
const BYTES_MAX: u64 = 16 << 10;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Announcement {
    pub(crate) name: String,
    /// A random ID of the process, so that another process on the same port is never mistaken for the listener.
    pub(crate) instance: String,
    pub(crate) address: SocketAddr,
    /// The ID of the listener's host; see [`crate::trust::HOST`].
    pub(crate) host: String,
    /// A lower bound on the times of the rows that the listener has not stored yet, in µs. A query for earlier times
    /// need not call the listener. The listener rewrites its announcement when an older row arrives.
    pub(crate) oldest: i64,
    pub(crate) stopped: bool,
    /// When the listener wrote this, in µs by its own clock, which also dates its rows. `None` from a gateway, and from
    /// earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) written_at: Option<i64>,
    /// Always written as true, and not consulted. Without it, a server of 0.1.1 may send the token itself.
    #[serde(default)]
    pub(crate) verifies_signatures: bool,
    /// Set only for a forwarding host. A gateway stores the rows and writes this announcement. The host counts as down
    /// if the announcement's age plus the lag in `report` exceeds this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) overdue_seconds: Option<u32>,
    /// Where the listener's metrics go. Profiles are compared to find listeners that overwrite each other's points in
    /// Graphite.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) profile: Option<Profile>,
    /// `None` if the listener cannot flush, or its gateway cannot pass the request on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) flush: Option<FlushStatus>,
    /// How many messages the listener has received and stored, and how far behind it is with storing.
    #[serde(flatten)]
    pub(crate) report: Report,
}

/// Why an announcement is unusable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error(transparent)]
    Store(#[from] object_store::Error),
    #[error(transparent)]
    Json(#[from] JsonError),
    #[error("it is larger than {BYTES_MAX} bytes")]
    TooLarge,
    #[error("it is that of another listener")]
    Misplaced,
}

impl Announcement {
    pub(crate) async fn read(store: &Store, name: &str) -> Result<(Announcement, ObjectMeta), ReadError> {
        let object = store.objects.get(&path(store, name)).await?;
        let meta = object.meta.clone();
        if meta.size > BYTES_MAX {
            return Err(ReadError::TooLarge);
        }
        let bytes = object.bytes().await?;
        let announcement: Announcement = decode_json(&bytes)?;
        if announcement.name == name { Ok((announcement, meta)) } else { Err(ReadError::Misplaced) }
    }

    /// What the listener holds that no flush empties. Of a listener that does not say, only its ledger tells.
    pub(crate) fn remains(&self) -> Remains {
        let ledger = &self.report.ledger;
        let by_ledger = || Remains { has_set_aside: ledger.set_aside > ledger.missing, ..Remains::default() };
        self.flush.as_ref().map_or_else(by_ledger, |status| status.remains)
    }

    /// True unless the listener has stopped, and left no row in its data directory.
    pub(crate) fn may_have_rows(&self) -> bool {
        let remains = self.remains();
        !self.stopped || self.report.ledger.held > 0 || remains.has_set_aside || remains.has_undelivered
    }

    pub(crate) async fn write(&self, store: &Store) -> std::io::Result<()> {
        store.objects.put(&path(store, &self.name), encode_json(self).into()).await?;
        Ok(())
    }
}

fn path(store: &Store, name: &str) -> Path {
    store.path(&announcement_key(name))
}

/// Returns the name of the listener that `object` announces, or `None` if the object is not an announcement.
pub(crate) fn name_of<'o>(store: &Store, object: &'o ObjectMeta) -> Option<&'o str> {
    let name = object.location.filename()?.strip_suffix(".json")?;
    (is_listener_name(name) && object.location == path(store, name)).then_some(name)
}

/// When an object was written, in µs, by the store's clock.
pub(crate) fn written_at(object: &ObjectMeta) -> i64 {
    object.last_modified.timestamp_micros()
}

pub(crate) fn is_expired(written_at: i64) -> bool {
    now().saturating_sub(written_at) > EXPIRY_MICROS
}

/// Returns the current time in microseconds since the Unix epoch.
pub(crate) fn now() -> i64 {
    chrono::Utc::now().timestamp_micros()
}
