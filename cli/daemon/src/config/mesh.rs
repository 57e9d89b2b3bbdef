//! The `[mesh]` section: the settings of the mesh agent.
use super::document::{InvalidSetting, Section, ValueError, VariableError};
use super::values;
use metlog_mesh::agent::{ProbeKind, Probing};
use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::ops::RangeInclusive;
use std::time::Duration;
use toml::de::DeValue;

/// The default port at which an agent answers probes, over UDP and TCP.
pub(crate) const PORT_MESH: u16 = 5570;
/// The default UDP port for gossip, by which agents find each other.
pub(crate) const PORT_GOSSIP: u16 = 5571;
const INTERVAL: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(3_600);
const TIMEOUT: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(10);

/// How other nodes are found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Discovery {
    /// The nodes are listed in `peers`.
    Static,
    /// The nodes are found by resolving the names in `peers`.
    Dns,
    /// The nodes find each other by gossip, with `peers` as seeds.
    Gossip,
    /// The nodes register themselves in ZooKeeper.
    Zookeeper,
}

/// The agent's configuration.
#[derive(Debug, Clone)]
pub struct MeshConfig {
    /// Whether the file has a `[mesh]` section, in which case `metlog up` also runs an agent.
    pub is_there: bool,
    /// The node's name, which must be unique in the mesh.
    pub name: String,
    /// Whether the file sets `name`. Otherwise `name` is the default, the host name.
    pub is_named: bool,
    /// The node's zone; empty if not set.
    pub zone: String,
    /// The node's rack; empty if not set.
    pub rack: String,
    /// The node's labels other than zone and rack.
    pub labels: BTreeMap<String, String>,
    /// The address at which the agent answers probes, over UDP and TCP.
    pub listen: SocketAddr,
    /// The address at which other nodes reach this one. `None` means `listen`. If that is a wildcard, the local IP
    /// address from which the first peer is reached replaces it.
    pub advertise: Option<String>,
    /// How other nodes are found.
    pub discovery: Discovery,
    /// Other nodes, or seeds for discovering them.
    pub peers: Vec<String>,
    /// Where gossip is received.
    pub gossip: SocketAddr,
    /// The name of the mesh. Agents only hear gossip from agents with the same mesh name.
    pub mesh: String,
    /// The address of the metlog server that gets the results. `None` means the server in this process or on this host.
    pub to: Option<String>,
    /// The interval, kinds and sizes of probes.
    pub probing: Probing,
    /// The settings for discovery through ZooKeeper.
    pub zookeeper: metlog_mesh::discovery::zookeeper::Config,
}

/// Reads `[mesh]`. Default ports are shifted by `offset`.
pub(super) fn read(root: &mut Section<'_>, hostname: &str, offset: u16) -> MeshConfig {
    let is_there = root.has("mesh");
    let mut section = root.section("mesh");
    let at_any = |port: u16| SocketAddr::from(([0, 0, 0, 0], port + offset));
    let list = values::texts;
    let mut config = MeshConfig {
        is_there,
        is_named: section.has("name"),
        name: section.read("name", node_name).unwrap_or_else(|| hostname.to_owned()),
        zone: section.read("zone", place).unwrap_or_default(),
        rack: section.read("rack", place).unwrap_or_default(),
        labels: section.texts("labels", |name, value| Ok((name.to_owned(), value.to_owned()))).into_iter().collect(),
        listen: section.read("listen", values::address).unwrap_or_else(|| at_any(PORT_MESH)),
        advertise: section.read("advertise", values::text),
        discovery: section.read("discovery", discovery).unwrap_or(Discovery::Gossip),
        peers: section.read("peers", list).unwrap_or_default(),
        gossip: section.read("gossip", values::address).unwrap_or_else(|| at_any(PORT_GOSSIP)),
        mesh: section.read("mesh", values::text).unwrap_or_else(|| "metlog".to_owned()),
        to: section.read("to", values::text),
        probing: probing(&mut section),
        zookeeper: metlog_mesh::discovery::zookeeper::Config::default(),
    };
    zookeeper(&mut section, &mut config);
    if is_there
        && config.discovery != Discovery::Gossip
        && config.discovery != Discovery::Zookeeper
        && config.peers.is_empty()
    {
        section.problem("peers", "is required with this discovery method: there are no peers to probe");
    }
    section.finish();
    config
}

fn probing(section: &mut Section<'_>) -> Probing {
    let usual = Probing::default();
    Probing {
        interval: section.read("interval", values::duration(INTERVAL)).unwrap_or(usual.interval),
        kinds: section.read("kinds", kinds).unwrap_or(usual.kinds),
        train: section.read("train", values::integer(1..=64)).map_or(usual.train, |train| train as u8),
        payload_bytes: section
            .read("payload_bytes", values::integer(36..=1_400))
            .map_or(usual.payload_bytes, |bytes| bytes as usize),
        timeout: section.read("timeout", values::duration(TIMEOUT)).unwrap_or(usual.timeout),
        ports: section.read("source_ports", values::integer(1..=256)).map_or(usual.ports, |ports| ports as u16),
        first_port: section
            .read("first_source_port", values::integer(0..=65_000))
            .map_or(usual.first_port, |port| port as u16),
        share: section.read("share", values::number(0.0..=1.0)).unwrap_or(usual.share),
    }
}

fn zookeeper(section: &mut Section<'_>, config: &mut MeshConfig) {
    let mut section = section.section("zookeeper");
    let to = &mut config.zookeeper;
    to.interval = config.probing.interval;
    to.servers = section.read("servers", values::text).unwrap_or_else(|| to.servers.clone());
    to.root = section.read("root", values::text).unwrap_or_else(|| to.root.clone());
    to.path = section.read("path", values::text).unwrap_or_else(|| to.path.clone());
    let time = values::duration(Duration::from_millis(100)..=Duration::from_secs(600));
    to.connect_timeout = section.read("connect_timeout", time).unwrap_or(to.connect_timeout);
    section.finish();
}

/// Applies the environment variables of Distributed-trace, another project's network prober, which this agent can
/// replace. A variable that is set overrides the value in `config`.
///
/// # Errors
/// The first variable that is invalid.
pub fn with_environment(
    config: &mut MeshConfig,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<(), VariableError> {
    let port = |name: &'static str| -> Result<Option<u16>, VariableError> {
        let Some(text) = variable(name) else { return Ok(None) };
        text.parse().map(Some).map_err(|_| VariableError { name, cause: ValueError::unexpected_text("a port", &text) })
    };
    if let Some(servers) = variable("SERVERS_ZK") {
        config.zookeeper.servers = servers;
        config.discovery = Discovery::Zookeeper;
    }
    if let Some(root) = variable("ROOT_PATH_ZK") {
        config.zookeeper.root = root;
    }
    if let Some(path) = variable("HEART_BEAT_NODE_PATH") {
        config.zookeeper.path = path;
    }
    if let Some(text) = variable("CONN_TIMEOUT") {
        let seconds = text.parse().map_err(|_| VariableError {
            name: "CONN_TIMEOUT",
            cause: ValueError::unexpected_text("a number of seconds", &text),
        })?;
        config.zookeeper.connect_timeout = Duration::from_secs(seconds);
    }
    if let Some(port) = port("REGISTER_LISTENER_PORT")? {
        config.listen.set_port(port);
    }
    if let Some(host) = variable("REGISTER_LISTENER_DNS") {
        let found = (host.as_str(), config.listen.port()).to_socket_addrs().ok().and_then(|mut found| found.next());
        config.listen = found.ok_or_else(|| VariableError {
            name: "REGISTER_LISTENER_DNS",
            cause: ValueError::item(&host, "does not resolve"),
        })?;
    }
    let host = variable("REGISTER_PUBLIC_DNS");
    let port = port("REGISTER_PUBLIC_PORT")?;
    if host.is_some() || port.is_some() {
        let port = port.unwrap_or(config.listen.port());
        let host = host.unwrap_or_else(|| "localhost".to_owned());
        config.advertise = Some(format!("{host}:{port}"));
        // Distributed-trace publishes its results to Kafka, and their consumers expect a node to be named `host:port`.
        if !config.is_named {
            config.name = format!("{host}:{port}");
        }
        config.zookeeper.host = Some(host);
    }
    Ok(())
}

fn discovery(value: &DeValue<'_>) -> Result<Discovery, ValueError> {
    match values::text(value)?.as_str() {
        "static" => Ok(Discovery::Static),
        "dns" => Ok(Discovery::Dns),
        "gossip" => Ok(Discovery::Gossip),
        "zookeeper" => Ok(Discovery::Zookeeper),
        other => Err(ValueError::unexpected_text("\"static\", \"dns\", \"gossip\" or \"zookeeper\"", other)),
    }
}

fn kinds(value: &DeValue<'_>) -> Result<Vec<ProbeKind>, ValueError> {
    let names = values::texts(value)?;
    let kind = |name: &String| {
        let found = ProbeKind::ALL.into_iter().find(|kind| kind.name() == name);
        found.ok_or_else(|| ValueError::refused(InvalidSetting::UnknownProbeKind(name.clone())))
    };
    let kinds = names.iter().map(kind).collect::<Result<Vec<_>, _>>()?;
    let is_twice = kinds.iter().enumerate().any(|(at, kind)| kinds[..at].contains(kind));
    if kinds.is_empty() || is_twice {
        Err(ValueError::Constraint { rule: "must have at least one entry, and no duplicates" })
    } else {
        Ok(kinds)
    }
}

/// Parses a name that fits the wire format's limit of 255 bytes.
fn place(value: &DeValue<'_>) -> Result<String, ValueError> {
    let text = values::any_text(value)?;
    if text.len() <= 255 { Ok(text) } else { Err(ValueError::Malformed { expected: "at most 255 bytes long" }) }
}

fn node_name(value: &DeValue<'_>) -> Result<String, ValueError> {
    values::text(value)?;
    place(value)
}
