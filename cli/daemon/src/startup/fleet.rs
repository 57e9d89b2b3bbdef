//! Joins the fleet of the warehouse, as far as the configuration has one.
use crate::config::Config;
use crate::failure::Failure;
use metlog_fleet::{Announcer, Fleet, Member};
use metlog_http::PeerPort;
use metlog_listener::Listener;
use metlog_store::Store;
use std::sync::Arc;

/// Binds `fleet.listen`.
///
/// # Errors
/// If the address or the certificate is unusable.
pub async fn bind(config: &Config) -> Result<Option<PeerPort>, Failure> {
    let Some(fleet) = &config.fleet else { return Ok(None) };
    PeerPort::bind(&fleet.peers, fleet.certificate.as_ref()).await.map(Some).map_err(super::ports::not_started)
}

/// Serves and announces a listener.
pub async fn join(
    port: Option<PeerPort>,
    config: &Config,
    listener: &Listener,
    warehouse: &Store,
) -> Option<(Arc<Member>, Announcer)> {
    let name = config.listener.name.clone();
    let budget = config.listener.budget.clone();
    Some(port?.join(listener, name, warehouse.clone(), config.access.is_required(), budget).await)
}

/// This process's view of the listeners. Needs a runtime.
///
/// # Errors
/// If TLS cannot be set up.
pub fn open(config: &Config, warehouse: &Store, own: Option<Arc<Member>>) -> Result<Option<Fleet>, Failure> {
    let fleet = config.fleet.as_ref().map(|fleet| Fleet::new(fleet.peers.clone(), warehouse.clone(), own));
    fleet.transpose().map_err(Failure::failed)
}
