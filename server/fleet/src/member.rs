//! This process's listener, as the fleet knows it.
use crate::profile::Profile;
use arrow::error::ArrowError;
use bytes::Bytes;
use futures::stream::BoxStream;
use metlog_model::fleet::Report;
use metlog_read::{Hot, HotRows, Permissions};
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;

/// A running listener.
pub trait Local: Hot {
    /// The listener's ledger and lag. May block for a few ms.
    fn report(&self) -> Report;
    /// The lines of the listener's live tail from now on; `None` if the parameters are invalid.
    fn tail(&self, parameters: Value, permissions: Permissions) -> Option<BoxStream<'static, Bytes>>;
}

/// A listener with its identity.
pub struct Member {
    name: watch::Sender<String>,
    profile: OnceLock<watch::Receiver<Profile>>,
    pub(crate) instance: String,
    pub(crate) address: SocketAddr,
    pub(crate) local: Arc<dyn Local>,
}

impl Member {
    /// `name` is the one in its object keys, and `address` is where peers reach it.
    pub fn new(name: String, address: SocketAddr, local: Arc<dyn Local>) -> Arc<Member> {
        Arc::new(Member {
            name: watch::Sender::new(name),
            profile: OnceLock::new(),
            instance: format!("{:032x}", rand::random::<u128>()),
            address,
            local,
        })
    }

    /// Sets the profile that is announced, and keeps carbon's addresses in it up to date. Only the first call counts.
    pub async fn set_profile(&self, profile: Profile) {
        let followed = profile.follow_carbon(Profile::clone).await;
        self.profile.get_or_init(|| followed);
    }

    pub(crate) fn profile(&self) -> Option<Profile> {
        Some(self.profile.get()?.borrow().clone())
    }

    /// The listener's name as of the last observation. The name changes if a twin turns out to store under it.
    pub(crate) fn name(&self) -> String {
        self.name.borrow().clone()
    }

    /// The listener's unstored rows and its report.
    pub(crate) async fn observe(&self) -> Result<(HotRows, Report), ArrowError> {
        let rows = self.local.rows().await?;
        self.name.send_replace(rows.listener.to_string());
        let local = Arc::clone(&self.local);
        let mut report = blocking(move || Ok(local.report())).await?;
        // A new journal does not start at zero.
        report.stored_segment = rows.first_segment.checked_sub(1).filter(|_| report.ledger.stored > 0);
        Ok((rows, report))
    }
}

/// Runs work off the threads that serve connections.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ArrowError> + Send + 'static,
) -> Result<T, ArrowError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| ArrowError::ExternalError(Box::new(error)))?
}
