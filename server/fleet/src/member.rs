//! Represents this process's own listener in the fleet: its name, its address, its [`Profile`] (where its metrics go),
//! and access to its rows.
use crate::profile::Profile;
use arrow::error::ArrowError;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use metlog_model::fleet::Report;
use metlog_read::{Hot, HotRows, Permissions};
use metlog_store::flush::{FlushRequest, Remains};
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// The longest that a stop waits for the queries that are reading this listener's rows.
const READERS_WAIT: Duration = Duration::from_secs(10);

/// What the fleet needs from the running listener of this process.
pub trait Local: Hot {
    /// The listener's counts of received and stored rows, and its lag. This call can block for a few ms.
    fn report(&self) -> Report;
    /// The messages that the listener receives from now on, as the lines of `/api/tail`; `None` if the parameters are
    /// invalid.
    fn tail(&self, parameters: Value, permissions: Permissions) -> Option<BoxStream<'static, Bytes>>;
    /// Performs a [flush](metlog_store::flush).
    fn flush<'f>(&'f self, request: &'f FlushRequest) -> BoxFuture<'f, ()>;
    /// What the listener holds that a flush does not empty.
    fn remains(&self, has_stopped: bool) -> Remains;
    /// The length of a window of metrics.
    fn window_length(&self) -> Duration;
    /// Learns whether the warehouse has other listeners. This call can block for a few ms.
    fn set_has_peers(&self, _has_peers: bool) {}
}

/// This process's listener, with the identity under which it is announced.
pub struct Member {
    name: watch::Sender<String>,
    profile: OnceLock<watch::Receiver<Profile>>,
    pub(crate) instance: String,
    pub(crate) address: SocketAddr,
    pub(crate) local: Arc<dyn Local>,
    /// Makes the announcer look for a request for a flush before its next poll.
    pub(crate) wake: Notify,
    /// Has a receiver for each open snapshot with rows, which a peer's query may yet ask for.
    pub(crate) readers: watch::Sender<()>,
}

impl Member {
    /// Creates a member with a new random instance ID. `name` is the listener's name in its object keys, and `address`
    /// is where peers reach the listener.
    pub fn new(name: String, address: SocketAddr, local: Arc<dyn Local>) -> Arc<Member> {
        Arc::new(Member {
            name: watch::Sender::new(name),
            profile: OnceLock::new(),
            instance: format!("{:032x}", rand::random::<u128>()),
            address,
            local,
            wake: Notify::new(),
            readers: watch::Sender::new(()),
        })
    }

    /// Waits briefly for the queries that began while rows were still unstored. They skip the objects of those rows,
    /// and so would be partial if the listener left now, although it has stored everything.
    pub async fn finish_reads(&self) {
        let _ = tokio::time::timeout(READERS_WAIT, self.readers.closed()).await;
    }

    /// Sets the profile to announce. If the profile names a carbon server (Graphite's receiver), that name is looked up
    /// periodically from now on. Later calls have no effect.
    pub async fn set_profile(&self, profile: Profile) {
        let followed = profile.follow_carbon(Profile::clone).await;
        self.profile.get_or_init(|| followed);
    }

    pub(crate) fn profile(&self) -> Option<Profile> {
        Some(self.profile.get()?.borrow().clone())
    }

    /// The listener's name as of the last call of [`Member::observe`]. A listener renames itself if another listener
    /// turns out to store under the same name.
    pub(crate) fn name(&self) -> String {
        self.name.borrow().clone()
    }

    /// Returns the listener's unstored rows and its report, and takes note of the listener's current name.
    pub(crate) async fn observe(&self) -> Result<(HotRows, Report), ArrowError> {
        let rows = self.local.rows().await?;
        self.name.send_replace(rows.listener.to_string());
        let local = Arc::clone(&self.local);
        let mut report = blocking(move || Ok(local.report())).await?;
        // The segments before `first_segment` are stored, so the last stored one is `first_segment - 1`. But a new
        // listener's numbers do not start at zero, so that could name a segment that never existed. Therefore report it
        // only once some message has been stored.
        report.stored_segment = rows.first_segment.checked_sub(1).filter(|_| report.ledger.stored > 0);
        Ok((rows, report))
    }
}

/// Runs `work` on a blocking thread, away from the threads that serve connections.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ArrowError> + Send + 'static,
) -> Result<T, ArrowError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| ArrowError::ExternalError(Box::new(error)))?
}
