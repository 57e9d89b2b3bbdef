//! Refuses to start a listener that would overwrite the points of a running one in carbon.
//!
//! The listeners of one host need not share a warehouse. So each *claims* its paths with an abstract Unix socket, whose
//! name only one process can have, and which ends with that process. The fleet tells of the listeners on other hosts.
//!
//! `metlog check` must tell the claim of the listener that it checks from another's. So a listener also has a socket
//! whose name adds its data directory to the claim's, and one that adds its configuration file.
use super::fleet;
use super::reload::local::short_hash;
use crate::config::Config;
use crate::failure::Failure;
use metlog_runtime::boxed;
use metlog_store::Store;
use std::io::ErrorKind;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};

/// How a refusal names the owner of a claim.
const NEIGHBOUR: &str = "another listener on this host";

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
        match bind(&claim_name(&place)) {
            Ok(socket) => {
                sockets.push(socket);
                sockets.extend(owner_names(config, &place).iter().filter_map(|name| bind(name).ok()));
            }
            Err(error) if error.kind() == ErrorKind::AddrInUse => {
                return Err(refusal(target.describe_overwriting(NEIGHBOUR)));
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

/// Returns the problem that [`claim_paths`] would find on this host, once the listener of `config` has stopped. Claims
/// nothing, since that could keep a listener from starting.
pub(crate) async fn predict_refusal(config: &Config) -> Option<String> {
    let target = fleet::profile(config).resolved().await.carbon?;
    let table = std::fs::read("/proc/net/unix").ok()?;
    let table = String::from_utf8_lossy(&table);
    let is_bound =
        |name: &str| table.lines().any(|line| line.rsplit_once(" @").is_some_and(|(_, bound)| bound == name));

    let is_taken = target
        .exclusive_places()
        .iter()
        .any(|place| is_bound(&claim_name(place)) && !owner_names(config, place).iter().any(|name| is_bound(name)));
    is_taken.then(|| target.describe_overwriting(NEIGHBOUR))
}

fn claim_name(place: &str) -> String {
    format!("metlog-carbon-{}", short_hash(place))
}

/// The names that show a claim to be that of the listener of `config`. Either will do: `--data` may have replaced the
/// directory, and the checked file may be an edited copy.
fn owner_names(config: &Config, place: &str) -> Vec<String> {
    let paths = config.source.iter().map(|source| &source.file).chain([&config.listener.data]);
    let paths = paths.filter_map(|path| path.canonicalize().ok());
    paths.map(|path| format!("{}-{}", claim_name(place), short_hash(&path.to_string_lossy()))).collect()
}

fn bind(name: &str) -> std::io::Result<UnixListener> {
    UnixListener::bind_addr(&SocketAddr::from_abstract_name(name)?)
}
