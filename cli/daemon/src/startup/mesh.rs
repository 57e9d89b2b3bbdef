//! Starts this process's mesh agent, which measures the network by probing the agents of other nodes.
use crate::config::{Discovery, MeshConfig};
use crate::failure::Failure;
use crate::startup::mesh_kafka::Publisher;
use crate::startup::port_owner::{Protocol, not_bound};
use metlog::{Client, Config as ClientConfig};
use metlog_mesh::agent::{Agent, Config};
use metlog_mesh::discovery::{self, DiscoveryError, Identity};
use metlog_model::wire::v1::SigningKey;
use metlog_runtime::boxed;
use metlog_sink::kafka;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// Why the metlog client, through which the agent sends its results, could not be created.
#[derive(Debug, thiserror::Error)]
enum ClientError {
    #[error(transparent)]
    Destination(#[from] metlog::MalformedDestination),
    #[error(transparent)]
    Config(#[from] metlog::ConfigError),
}

/// The address to advertise cannot be resolved.
#[derive(Debug, thiserror::Error)]
#[error("`{address}` is not host:port, or has no address")]
struct Unresolved {
    address: String,
}

/// A running agent.
#[derive(Debug)]
pub struct Mesh {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
    publisher: Option<Publisher>,
    /// The address at which the agent answers probes.
    pub address: SocketAddr,
}

impl Mesh {
    /// Starts the agent. Results go to the metlog server at `to`, signed with `key`, and also to Kafka if a `KAFKA_…`
    /// variable is set. Needs a Tokio runtime.
    ///
    /// # Errors
    /// A message naming the configuration key at fault.
    #[boxed(?Send)]
    pub async fn start(
        config: &MeshConfig,
        to: &str,
        key: Option<&SigningKey>,
        kafka: &kafka::Config,
    ) -> Result<Mesh, Failure> {
        let failed = |what: &str, error: &dyn std::fmt::Display| Failure::failed(format!("{what}: {error}"));
        let cannot_listen = |key: &str, address: SocketAddr, why: &dyn std::fmt::Display| {
            Failure::failed(format!(
                "mesh.{key}: cannot listen on {address}: {why}; choose another address in `mesh.{key}`, or with \
                 `metlog mesh --{key} ADDR`"
            ))
        };
        let publisher = Publisher::start(kafka, &config.name)?;
        let client = client(config, to, key, publisher.as_ref()).map_err(|error| failed("mesh.to", &error))?;
        let mut own = Identity {
            name: config.name.clone(),
            address: config.listen,
            zone: config.zone.clone(),
            rack: config.rack.clone(),
            labels: config.labels.clone(),
        };
        let agent =
            Agent::bind(Config { own: own.clone(), listen: config.listen, probing: config.probing.clone() }).await;
        let agent = agent.map_err(|error| match error.kind() {
            ErrorKind::PermissionDenied => not_bound("mesh.listen", "", Protocol::Tcp, config.listen, &error),
            _ => cannot_listen("listen", config.listen, &error),
        })?;
        own.address = advertised(config, agent.address().port()).map_err(|error| failed("mesh.advertise", &error))?;
        let discovery = discovery(config, &own).await.map_err(|error| match &error {
            DiscoveryError::Gossip { address, why } => cannot_listen("gossip", *address, why),
            DiscoveryError::Address(_) => failed("mesh.peers", &error),
        })?;
        let (stop, stopped) = oneshot::channel::<()>();
        let address = agent.address();
        tracing::info!("mesh: {} responds at {address}, and is reached at {}", own.name, own.address);
        let task = tokio::spawn(agent.run(discovery, client, async {
            let _ = stopped.await;
        }));
        Ok(Mesh { stop, task, publisher, address })
    }

    /// Tells the other agents that this one is leaving, and waits for work in progress.
    pub async fn stop(self) {
        drop(self.stop);
        let _ = self.task.await;
        if let Some(publisher) = self.publisher {
            publisher.stop().await;
        }
    }
}

fn client(
    config: &MeshConfig,
    to: &str,
    key: Option<&SigningKey>,
    publisher: Option<&Publisher>,
) -> Result<Client, ClientError> {
    // That destination of the client prints only messages, so the results would be lost.
    if to.trim() == "stderr" {
        return Err(metlog::MalformedDestination(to.to_owned()).into());
    }
    let destination: metlog::Destination = to.parse()?;
    let mut client =
        ClientConfig::default().destination(destination).statsd(false).logger("mesh").hostname(config.name.clone());
    if let Some(key) = key {
        client = client.key(key.id.clone(), key.secret.clone());
    }
    if let Some(publisher) = publisher {
        client = client.destination(publisher.destination.clone());
    }
    Ok(Client::new(client)?)
}

/// Returns where others reach this node: `mesh.advertise` if it is set, or else the address of `mesh.listen`. If that
/// is a wildcard such as `0.0.0.0`, takes the local IP address from which the first peer is reached.
fn advertised(config: &MeshConfig, port: u16) -> Result<SocketAddr, Unresolved> {
    if let Some(text) = &config.advertise {
        let found = text.to_socket_addrs().ok().and_then(|mut found| found.next());
        return found.ok_or_else(|| Unresolved { address: text.clone() });
    }
    if !config.listen.ip().is_unspecified() {
        return Ok(SocketAddr::new(config.listen.ip(), port));
    }
    let peer = config
        .peers
        .iter()
        .filter_map(|peer| peer.rsplit('=').next())
        .find_map(|peer| peer.to_socket_addrs().ok()?.next());
    // Without a peer, use an address reserved for documentation. Connecting a UDP socket sends nothing, and only makes
    // the kernel choose a source address.
    let peer = peer.unwrap_or(SocketAddr::from(([192, 0, 2, 1], 9)));
    let any: SocketAddr = if peer.is_ipv4() { ([0, 0, 0, 0], 0).into() } else { ([0u16; 8], 0).into() };
    let own = UdpSocket::bind(any).and_then(|socket| socket.connect(peer).and_then(|()| socket.local_addr()));
    let ip = own.map_or(IpAddr::V4(Ipv4Addr::LOCALHOST), |own| own.ip());
    Ok(SocketAddr::new(ip, port))
}

async fn discovery(config: &MeshConfig, own: &Identity) -> Result<Box<dyn discovery::Discovery>, DiscoveryError> {
    Ok(match config.discovery {
        Discovery::Static => Box::new(discovery::listed::Listed::new(own, &config.peers)?),
        Discovery::Dns => Box::new(discovery::dns::Dns::new(own, &config.peers)?),
        Discovery::Zookeeper => Box::new(discovery::zookeeper::ZooKeeper::new(own, config.zookeeper.clone())),
        Discovery::Gossip => {
            let gossip = discovery::gossip::Config {
                listen: config.gossip,
                advertise: SocketAddr::new(own.address.ip(), config.gossip.port()),
                mesh: config.mesh.clone(),
                seeds: config.peers.clone(),
                interval: std::time::Duration::from_secs(1),
            };
            Box::new(discovery::gossip::Gossip::start(own, gossip).await?)
        }
    })
}
