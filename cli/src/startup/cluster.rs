//! Makes a server take part in distributed queries, if the configuration says so. The servers of one warehouse then
//! *lend* each other their workers.
use super::{fleet, server};
use crate::config::Config;
use crate::failure::Failure;
use metlog_cluster::{Relay, Thresholds, build_identity};
use metlog_daemon::startup::reload::Reloader;
use metlog_engine::memory_within;
use metlog_fleet::servers::{Membership, Servers};
use metlog_store::Store;
use std::sync::Arc;

/// A server's part in distributed queries.
pub(crate) struct Cluster {
    /// Lets this server's queries use the workers of other servers, and their queries use this server's workers.
    pub relay: Relay,
    /// The server's announcement, by which the other servers find it.
    pub membership: Membership,
}

/// Binds `fleet.listen`, serves the other servers' calls there, and announces the server in the warehouse. Returns
/// `None` unless `query.distributed` is set.
///
/// # Errors
/// If the fleet's address or certificate is unusable.
pub(crate) async fn join(config: &Config, warehouse: &Store, reloader: &Reloader) -> Result<Option<Cluster>, Failure> {
    if !config.query.is_distributed {
        return Ok(None);
    }
    // The `else` is not expected: a configuration with `query.distributed` is valid only if `[fleet]` is on and has a
    // token.
    let (Some(settings), Some(port)) = (&config.fleet, fleet::bind(config).await?) else { return Ok(None) };
    let query = config.query.clone();
    reloader.warn_with(move |in_force| in_force.query_token_warning(&query));
    if server::engine_config(config).memory_bytes >= memory_within(config.listener.budget.bytes_max() / 2) {
        tracing::warn!(
            "this server lends no workers, since it has no room for two queries: raise limits.memory, or lower \
             query.memory"
        );
    }
    let mut peers = settings.peers.clone();
    peers.token = config.query.token.clone().or(peers.token);
    let servers = Servers::new(peers, warehouse.clone()).map_err(Failure::failed)?;
    fleet::follow_certificate(&port, reloader);
    let unreadable = |error| Failure::failed(format!("query.distributed: cannot read this program's file: {error}"));
    let build = build_identity().map_err(unreadable)?;
    let thresholds = Thresholds::new(config.query.distribute_from_bytes.unwrap_or(Thresholds::DEFAULT_BYTES));
    let relay = Relay::new(Arc::clone(&servers), thresholds);
    let name = config.listener.name.clone();
    let (routes, membership) = servers.join(name, port.address(), build, Arc::new(relay.clone()));
    port.serve(routes, config.listener.budget.clone());
    Ok(Some(Cluster { relay, membership }))
}
