//! This process's listener, as the fleet knows it.
use crate::profile::Profile;
use arrow::error::ArrowError;
use bytes::Bytes;
use futures::stream::BoxStream;
use metlog_model::fleet::Report;
use metlog_read::{Hot, HotRows, Permissions};
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

/// How often carbon's name is looked up, and how soon after a lookup has failed.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(300);
const LOOKUP_RETRY_AFTER: Duration = Duration::from_secs(15);
/// The longest that the first lookup can delay a start.
const LOOKUP_WAIT: Duration = Duration::from_millis(500);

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
    profile: watch::Sender<Option<Profile>>,
    pub(crate) instance: String,
    pub(crate) address: SocketAddr,
    pub(crate) local: Arc<dyn Local>,
}

impl Member {
    /// `name` is the one in its object keys, and `address` is where peers reach it.
    pub fn new(name: String, address: SocketAddr, local: Arc<dyn Local>) -> Arc<Member> {
        Arc::new(Member {
            name: watch::Sender::new(name),
            profile: watch::Sender::new(None),
            instance: format!("{:032x}", rand::random::<u128>()),
            address,
            local,
        })
    }

    /// Sets the profile that is announced, and keeps carbon's addresses in it up to date.
    pub async fn set_profile(self: &Arc<Self>, profile: Profile) {
        self.profile.send_replace(Some(profile.clone()));
        let (looked_up, has_looked_up) = oneshot::channel();
        tokio::spawn(follow_carbon(Arc::downgrade(self), profile, looked_up));
        let _ = timeout(LOOKUP_WAIT, has_looked_up).await;
    }

    pub(crate) fn profile(&self) -> Option<Profile> {
        self.profile.borrow().clone()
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

/// Looks up carbon's name for as long as the member exists. `looked_up` is dropped after the first lookup.
async fn follow_carbon(member: Weak<Member>, mut profile: Profile, looked_up: oneshot::Sender<()>) {
    let mut looked_up = Some(looked_up);
    while let Some(carbon) = &mut profile.carbon {
        let is_resolved = carbon.resolve().await;
        let Some(member) = member.upgrade() else { return };
        member.profile.send_replace(Some(profile.clone()));
        drop((member, looked_up.take()));
        sleep(if is_resolved { LOOKUP_INTERVAL } else { LOOKUP_RETRY_AFTER }).await;
    }
}

/// Runs work off the threads that serve connections.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ArrowError> + Send + 'static,
) -> Result<T, ArrowError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| ArrowError::ExternalError(Box::new(error)))?
}
