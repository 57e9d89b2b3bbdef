//! This process's listener, as the fleet knows it.
use arrow::error::ArrowError;
use bytes::Bytes;
use futures::stream::BoxStream;
use metlog_model::fleet::Report;
use metlog_read::{Hot, HotRows, Permissions};
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::watch;

/// A running listener.
pub trait Local: Hot {
    /// Its ledger and lag. May block for a few ms.
    fn report(&self) -> Report;
    /// The lines of its live tail from now on; `None` if the parameters are invalid.
    fn tail(&self, parameters: Value, permissions: Permissions) -> Option<BoxStream<'static, Bytes>>;
}

/// A listener with its identity.
pub struct Member {
    name: watch::Sender<String>,
    pub(crate) instance: String,
    pub(crate) address: SocketAddr,
    pub(crate) local: Arc<dyn Local>,
}

impl Member {
    /// `name` is the one in its object keys, and `address` is where peers reach it.
    pub fn new(name: String, address: SocketAddr, local: Arc<dyn Local>) -> Arc<Member> {
        Arc::new(Member {
            name: watch::Sender::new(name),
            instance: format!("{:032x}", rand::random::<u128>()),
            address,
            local,
        })
    }

    /// Its name as of the last observation. It changes if a twin turns out to store under the same one.
    pub(crate) fn name(&self) -> String {
        self.name.borrow().clone()
    }

    /// Its unstored rows, and its state.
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
