//! Connects this process to the fleet, unless the fleet is turned off.
//!
//! A listener whose fleet is turned off is *unlisted*. It announces itself only in its data directory, where
//! `metlog delete` finds it.
use super::reload::{self, Reloader};
use crate::config::Config;
use crate::failure::Failure;
use metlog_fleet::{Announcer, Fleet, Member, Profile};
use metlog_http::PeerPort;
use metlog_listener::{Listener, former_hostnames};
use metlog_runtime::boxed;
use metlog_store::Store;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::watch;

/// Binds `fleet.listen`. Returns `None` if the fleet is turned off.
///
/// # Errors
/// If the address or the certificate is unusable.
#[boxed(?Send)]
pub async fn bind(config: &Config) -> Result<Option<PeerPort>, Failure> {
    let Some(fleet) = &config.fleet else { return Ok(None) };
    PeerPort::bind(&fleet.peers, fleet.certificate.as_ref()).await.map(Some).map_err(super::ports::not_started)
}

/// Makes the port serve a renewed certificate after a reload of the configuration.
pub fn follow_certificate(port: &PeerPort, reloader: &Reloader) {
    reload::certificate(reloader, "fleet.tls", port.tls(), |config| config.fleet.as_ref()?.certificate.clone());
}

/// Returns what this listener tells the fleet about itself: its host, its data directory, and where it writes in
/// carbon.
pub fn profile(config: &Config) -> Profile {
    let listener = &config.listener;
    let carbon = config.sinks.graphite.target(&listener.hostname, &config.intake.rules.fields);
    let profile = Profile::new(&listener.hostname, &listener.data, carbon);
    Profile { former_hostnames: former_hostnames(&listener.data), ..profile }
}

/// Answers the calls of peers on `port`, and writes the listener's address into the warehouse, where peers find it.
///
/// From then on, a reload of the configuration can change the port's certificate, and whether peers must authenticate.
/// Returns `None` if there is no port.
#[boxed(?Send)]
pub async fn join(
    port: Option<PeerPort>,
    config: &Config,
    listener: &Listener,
    warehouse: &Store,
    reloader: &Reloader,
) -> Option<(Arc<Member>, Announcer)> {
    let port = port?.with_profile(profile(config));
    follow_certificate(&port, reloader);
    let (protection, is_protected) = watch::channel(config.requires_authentication());
    reloader.add(move |change| {
        let protection = protection.clone();
        let is_protected = change.config.requires_authentication();
        Ok(Some(Box::new(move || protection.send_modify(|now| *now = is_protected))))
    });
    let name = config.listener.name.clone();
    let budget = config.listener.budget.clone();
    Some(port.join_following(listener, name, warehouse.clone(), is_protected, budget).await)
}

/// The directory in which an unlisted listener is announced.
pub fn unlisted_directory(config: &Config) -> PathBuf {
    config.listener.data.join("unlisted")
}

/// Opens [`unlisted_directory`] as a store.
///
/// # Errors
/// If the directory cannot be created.
pub fn open_unlisted(config: &Config) -> Result<Store, Failure> {
    let directory = std::path::absolute(unlisted_directory(config)).map_err(Failure::failed)?;
    let url = reqwest::Url::from_file_path(&directory);
    let url = url.map_err(|()| Failure::failed(format!("{} has no URL", directory.display())))?;
    metlog_store::open_store(url.as_str(), &[], []).map_err(Failure::failed)
}

/// Announces the listener if it is unlisted. A host that forwards to gateways is not, since they announce it.
#[boxed(?Send)]
pub async fn announce_unlisted(config: &Config, listener: &Listener) -> Option<Announcer> {
    if config.fleet.is_some() || config.sinks.forward.is_some() {
        return None;
    }
    let store = open_unlisted(config).inspect_err(|error| tracing::warn!("erasures cannot reach the journal: {error}"));
    Some(metlog_http::announce_unlisted(listener, config.listener.name.clone(), store.ok()?).await)
}

/// Opens this process's view of all listeners. `own` is this process's listener, if any. Needs a Tokio runtime.
///
/// # Errors
/// If TLS cannot be set up.
pub fn open(config: &Config, warehouse: &Store, own: Option<Arc<Member>>) -> Result<Option<Fleet>, Failure> {
    let fleet = config.fleet.as_ref().map(|fleet| Fleet::new(fleet.peers.clone(), warehouse.clone(), own));
    fleet.transpose().map_err(Failure::failed)
}
