//! `metlog mesh`: runs only a mesh agent, which measures the network by probing the agents of other nodes.
mod kubernetes;

use crate::arguments::MeshOptions;
use crate::client::runtime;
use crate::config;
use crate::failure::Failure;
use crate::output::logs;
use crate::startup::footprint;
use crate::startup::mesh::Mesh;
use crate::startup::signals::Signals;
use metlog_daemon::startup::ready;
use metlog_model::wire::limits::PORT_METLOG;

/// Runs the agent until a signal stops it.
///
/// # Errors
/// Exit code 2 if the configuration is invalid, and 1 if the agent cannot start.
pub(crate) fn run(options: &MeshOptions) -> Result<(), Failure> {
    footprint::restart_without_huge_pages();
    let config = config::look_into(options.config.as_deref())?;
    let mut mesh = config.mesh;
    config::with_environment(&mut mesh, |name| std::env::var(name).ok()).map_err(Failure::failed)?;
    if let Some(name) = &options.name {
        mesh.name.clone_from(name);
    }
    if let Some(listen) = options.listen {
        mesh.listen = listen;
    }
    if let Some(gossip) = options.gossip {
        mesh.gossip = gossip;
    }
    if !options.peers.is_empty() {
        mesh.peers.clone_from(&options.peers);
    }
    let to = options.to.clone().or_else(|| mesh.to.clone()).unwrap_or_else(|| format!("127.0.0.1:{PORT_METLOG}"));
    // The runtime has one thread, because an agent runs on every node and should use few resources.
    runtime()?.block_on(async {
        kubernetes::locate(&mut mesh, &options.node_labels).await?;
        let mut signals = Signals::new().map_err(Failure::failed)?;
        let agent = Mesh::start(&mesh, &to, config.listener.keys.first(), &config.sinks.kafka).await?;
        let address = agent.address;
        logs::say(&format!("mesh: {} responds at {address}, results go to {to}", mesh.name));
        ready::notify();
        footprint::release_startup_pages();
        signals.next().await;
        agent.stop().await;
        Ok(())
    })
}
