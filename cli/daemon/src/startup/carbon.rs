//! Refuses to start a listener that would overwrite the points of a running one in carbon.
//!
//! The listeners of one host need not share a warehouse. So each *claims* its paths with an abstract Unix socket, whose
//! name only one process can have, and which ends with that process. The fleet tells of the listeners on other hosts.
use super::fleet;
use super::reload::local::short_hash;
use crate::config::Config;
use crate::failure::Failure;
use metlog_runtime::boxed;
use metlog_store::Store;
use std::io::ErrorKind;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};

/// This listener's paths are its own on this host until the value is dropped.
#[derive(Default)]
pub(crate) struct Claim {
    _sockets: Vec<UnixListener>,
}

/// Claims the listener's paths. `configured_name` is `listener.name` before the warehouse has settled it. A store that
/// does not respond is no reason to refuse.
///
/// # Errors
/// If another listener has the paths.
#[boxed(?Send)]
pub(crate) async fn claim_paths(config: &Config, configured_name: &str, warehouse: &Store) -> Result<Claim, Failure> {
    let profile = fleet::profile(config).resolved().await;
    let Some(target) = &profile.carbon else { return Ok(Claim::default()) };
    let refusal =
        |problem: String| Failure::usage(format!("sink.graphite: this listener {}", metlog_read::escape(&problem)));

    let mut sockets = Vec::new();
    for place in target.exclusive_places() {
        let address = SocketAddr::from_abstract_name(format!("metlog-carbon-{}", short_hash(&place)));
        match address.and_then(|address| UnixListener::bind_addr(&address)) {
            Ok(socket) => sockets.push(socket),
            Err(error) if error.kind() == ErrorKind::AddrInUse => {
                return Err(refusal(target.describe_overwriting("another listener on this host")));
            }
            Err(error) => tracing::warn!("cannot tell whether this host has another listener for carbon: {error}"),
        }
    }

    // Where paths name their host, a fleet may be large, and no start should have to list it.
    if !config.sinks.naming.names_hosts()
        && let Some(fleet) = fleet::open(config, warehouse, None)?
        && let Some(rival) = fleet.find_rival(configured_name, &config.listener.name, &profile).await
    {
        return Err(refusal(target.describe_overwriting(&rival)));
    }
    Ok(Claim { _sockets: sockets })
}
