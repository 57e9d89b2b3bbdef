//! `metlog serve`: serves the web UI and SQL over a warehouse that other processes write. Receives no messages.
use super::{print, query_worker};
use crate::arguments::ServeOptions;
use crate::config::{self, ParquetConfig};
use crate::failure::Failure;
use crate::output::logs;
use crate::startup::recorded::Recorded;
use crate::startup::server::Role;
use crate::startup::signals::Signals;
use crate::startup::{cluster, fleet, server};
use metlog_daemon::startup::private;
use metlog_daemon::startup::reload::{Reloader, store};
use std::sync::Arc;
use tokio::runtime::Runtime;

/// Serves until a signal stops the process. Running queries may then finish, as may work that this server does for
/// other servers' queries. A second signal, or the end of `listener.stop_timeout`, cuts them off.
///
/// # Errors
/// Exit code 2 if the configuration is invalid, and 1 if the server cannot start.
pub(crate) fn run(options: &ServeOptions) -> Result<(), Failure> {
    let mut config =
        config::load(options.config.config.as_deref(), options.config.data.as_deref(), &options.addresses)?;
    server::require_memory_for_queries(&config)?;
    let runtime = Runtime::new().map_err(Failure::failed)?;
    // Create the reloader before applying `--warehouse`. Reloads compare the file with this configuration, and would
    // otherwise see the flag's URL as a change.
    let reloader = runtime.block_on(async { Reloader::new(&config) })?;
    if let Some(url) = &options.warehouse {
        config.sinks.parquet = ParquetConfig { url: Some(url.clone()), ..config.sinks.parquet };
    }
    // Report a warehouse that cannot be opened before serving anything.
    let warehouse = store::open_warehouse(&config.sinks.parquet, &reloader)?;
    private::close_directories(&config);
    runtime.block_on(async {
        let fleet = fleet::open(&config, &warehouse, None)?;
        let server = server::bind(&config).await?.with_fleet(fleet.clone());
        let cluster = cluster::join(&config, &warehouse, &reloader).await?;
        let relay = cluster.as_ref().map(|cluster| &cluster.relay);
        let addresses = server.addresses();
        // Servers agree on who notifies as members of the fleet. With the fleet turned off, they cannot. Only a server
        // with a listener evaluates rules then, so that nobody is notified twice.
        let port = addresses.first().map_or(0, std::net::SocketAddr::port);
        let recorded = if fleet.is_some() { Some(Recorded::open(&config, port, &warehouse).await) } else { None };
        let hot = recorded.as_ref().map(|recorded| Arc::clone(recorded) as _);
        let pool = query_worker::pool(&config, warehouse.folder.clone(), hot, fleet, relay)?;
        query_worker::follow_credentials(&pool, &config, &reloader)?;
        let gate = server.gate();
        let mut signals = Signals::new().map_err(Failure::failed)?;
        let _servers = server::serve(server, &config, Role::Serve(recorded.as_ref()), Some(pool), warehouse, &reloader)?;
        reloader.start();
        metlog_net::inherited::unused_sockets().iter().for_each(|warning| tracing::warn!("{warning}"));
        metlog_daemon::startup::ready::notify();
        let url = config.sinks.parquet.place();
        let scheme = if config.access.tls.is_some() { "https" } else { "http" };
        let lines = addresses.iter().map(|address| {
            format!("  web UI       {scheme}://{address}/\n  sql          {scheme}://{address}/api/sql\n")
        });
        let _ = print(&format!("metlog is serving {url}\n{}", lines.collect::<String>()));
        signals.next().await;
        logs::say("stopping once the running queries have finished; interrupt again to cut them off");
        // A loan is work that this server does for a query that another server runs.
        let loans = async {
            if let Some(cluster) = &cluster {
                cluster.membership.finish_loans().await;
            }
        };
        let limit = config.stop_timeout_for_queries();
        tokio::select! {
            _ = async { tokio::join!(gate.finish_requests(), loans) } => (),
            () = tokio::time::sleep(limit) => logs::say("the time for running queries has passed: see listener.stop_timeout"),
            () = signals.next() => (),
        }
        gate.abandon_requests().await;
        if let Some(recorded) = recorded {
            recorded.stop().await;
        }
        if let Some(cluster) = cluster {
            cluster.membership.leave().await;
        }
        Ok(())
    })
}
