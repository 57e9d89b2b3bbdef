//! Gossip: nodes discover each other through their peers, with no central service. The crate `chitchat` implements the
//! protocol.
//!
//! Each node publishes its name, probe address, zone, rack and labels as its own key-value pairs. Before a node shuts
//! down, it sets one more key to announce its departure. The others then see it as leaving, and not as lost, which
//! means gone without notice.
use super::{Discovery, DiscoveryError, Identity, Roster, Sighting};
use crate::node::View;
use chitchat::transport::UdpTransport;
use chitchat::{
    ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, NodeState, ProtocolVersion, spawn_chitchat,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The key under which a node publishes the address at which it answers probes.
const ADDRESS: &str = "address";
const ZONE: &str = "zone";
const RACK: &str = "rack";
/// The key that a node sets to announce its departure.
const LEAVING: &str = "leaving";
/// The prefix of the keys of labels. The label `role` is published as `label.role`.
const LABEL: &str = "label.";

/// A view, the list of the mesh's nodes, is produced once in this many rounds of gossip.
const LOOK_INTERVALS: u32 = 2;

/// How many rounds a leaving node keeps gossiping, so that its announcement reaches the next view of every peer.
const LEAVING_ROUNDS: u32 = LOOK_INTERVALS + 4;

/// How long the gossip protocol remembers a dead node or a deleted key.
const FORGOTTEN: Duration = Duration::from_secs(3_600);

/// Gossip settings.
#[derive(Debug, Clone)]
pub struct Config {
    /// The UDP address on which gossip is received.
    pub listen: SocketAddr,
    /// The address at which other nodes reach `listen`.
    pub advertise: SocketAddr,
    /// The name of the mesh. A node ignores gossip from a mesh with another name.
    pub mesh: String,
    /// The gossip addresses, as `host:port`, of some nodes through which to join. Host names are resolved again
    /// periodically.
    pub seeds: Vec<String>,
    /// The time between two rounds of gossip.
    pub interval: Duration,
}

/// A [`Discovery`] that learns the mesh's nodes by gossip.
pub struct Gossip {
    handle: ChitchatHandle,
    own: Identity,
    interval: Duration,
    roster: Roster,
    is_begun: bool,
}

impl Gossip {
    /// Starts gossiping. Needs a Tokio runtime.
    ///
    /// # Errors
    /// If the socket cannot be opened.
    pub async fn start(own: &Identity, config: Config) -> Result<Gossip, DiscoveryError> {
        // Each start of a node is a new *generation*, numbered by its start time. Gossip treats the generations as
        // separate nodes with the same name, and `look` picks one of them.
        let generation = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64;
        let id = ChitchatId::new(own.name.as_str(), generation, config.advertise);
        let mut pairs = vec![
            (ADDRESS.to_owned(), own.address.to_string()),
            (ZONE.to_owned(), own.zone.clone()),
            (RACK.to_owned(), own.rack.clone()),
        ];
        pairs.extend(own.labels.iter().map(|(key, value)| (format!("{LABEL}{key}"), value.clone())));
        let detector = FailureDetectorConfig {
            max_interval: config.interval * 10,
            initial_interval: config.interval * 5,
            dead_node_grace_period: FORGOTTEN,
            ..FailureDetectorConfig::default()
        };
        let chitchat = ChitchatConfig {
            chitchat_id: id,
            cluster_id: config.mesh,
            gossip_interval: config.interval,
            listen_addr: config.listen,
            seed_nodes: config.seeds,
            failure_detector_config: detector,
            marked_for_deletion_grace_period: FORGOTTEN,
            catchup_callback: None,
            extra_liveness_predicate: None,
            protocol_version: ProtocolVersion::V0,
        };
        let handle = spawn_chitchat(chitchat, pairs, &UdpTransport)
            .await
            .map_err(|why| DiscoveryError::Gossip { address: config.listen, why: format!("{why:#}") })?;
        Ok(Gossip { handle, own: own.clone(), interval: config.interval, roster: Roster::default(), is_begun: false })
    }

    /// Builds a view of the nodes that gossip currently hears, and the nodes that have announced their departure.
    async fn look(&mut self) -> View {
        let seen = self.handle.with_chitchat(|chitchat| {
            let live: BTreeSet<ChitchatId> = chitchat.live_nodes().cloned().collect();
            let mut newest: BTreeMap<String, ((bool, u64), Sighting)> = BTreeMap::new();
            for (id, state) in chitchat.node_states() {
                let Some(sighting) = sighting(id, state) else { continue };
                // A generation (one run of a node) that is no longer heard is kept only if it announced its departure
                // and the node has not started again since. Otherwise a node that left, restarted and then crashed
                // would look as if it had left, instead of being lost.
                let is_superseded = || {
                    chitchat
                        .node_states()
                        .keys()
                        .any(|other| other.node_id == id.node_id && other.generation_id > id.generation_id)
                };
                if !live.contains(id) && (!sighting.is_leaving || is_superseded()) {
                    continue;
                }
                // Prefer the live generation to one with a higher number. The numbers are start times, so the newest
                // generation has a lower number if the clock was set back before the restart.
                let rank = (live.contains(id), id.generation_id);
                if newest.get(&sighting.name).is_none_or(|(known, _)| rank >= *known) {
                    newest.insert(sighting.name.clone(), (rank, sighting));
                }
            }
            newest
        });
        let mut seen = seen.await;
        seen.entry(self.own.name.clone()).or_insert_with(|| ((true, 0), Sighting::from(&self.own)));
        self.roster.look(seen.into_values().map(|(_, sighting)| sighting), SystemTime::now())
    }
}

fn sighting(id: &ChitchatId, state: &NodeState) -> Option<Sighting> {
    let text = |key: &str| state.get(key).unwrap_or_default().to_owned();
    let label = |(key, value): (&str, &str)| Some((key.strip_prefix(LABEL)?.to_owned(), value.to_owned()));
    Some(Sighting {
        name: id.node_id.to_string(),
        address: state.get(ADDRESS)?.parse().ok()?,
        zone: text(ZONE),
        rack: text(RACK),
        labels: state.key_values().filter_map(label).collect(),
        is_leaving: state.get(LEAVING).is_some(),
    })
}

#[async_trait::async_trait]
impl Discovery for Gossip {
    async fn next(&mut self) -> View {
        if self.is_begun {
            tokio::time::sleep(self.interval * LOOK_INTERVALS).await;
        }
        self.is_begun = true;
        self.look().await
    }

    fn is_loss_a_fault(&self) -> bool {
        true
    }

    async fn leave(&mut self) {
        self.handle.with_chitchat(|chitchat| chitchat.self_node_state().set(LEAVING, "true")).await;
        // Sleep round by round. If the process is stalled, one long sleep could end without any gossip having been
        // sent.
        for _ in 0..LEAVING_ROUNDS {
            tokio::time::sleep(self.interval).await;
        }
        if let Err(error) = self.handle.initiate_shutdown() {
            tracing::debug!(%error, "gossip had ended before");
        }
    }
}

impl Drop for Gossip {
    fn drop(&mut self) {
        self.handle.abort();
    }
}
