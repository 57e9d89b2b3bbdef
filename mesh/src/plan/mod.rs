//! The plan: who probes whom, when, and from which port. The plan is a pure function of the nodes, so all agents that
//! see the same nodes agree without talking to each other.
//!
//! With up to [`FULL_MESH_NODES_MAX`] nodes, every node probes every other. In a larger mesh, that holds only within
//! each zone, and any two zones are linked by up to [`Plan::edges_between_zones`] *edges*. An edge is a pair of nodes
//! that probe each other. For example, with 25 zones of 40 nodes, a node probes its 39 neighbours and about 10 nodes of
//! other zones, instead of 999 nodes.
//!
//! Each edge between two zones has a number, its *slot*. In each of the two zones, every node's name is hashed with the
//! slot, and the node with the highest hash holds the slot (rendezvous hashing). The two holders probe each other. A
//! node that joins or leaves therefore changes only the slots that it wins or held.
//!
//! **Invariant.** Each edge is probed from both ends, because comparing the two ends shows the direction of a loss.
mod hash;
mod limits;
mod ports;
#[cfg(test)]
mod tests;

pub use limits::{
    AGENT_PACKETS_PER_SECOND_MAX, Floors, PAIR_INTERVAL_MIN, PAYLOAD_BYTES_MAX, ProbeLimits, VIEW_CONFIRMED,
    VIEW_INTERVALS_MAX,
};
pub use ports::{PORTS_MAX, Walk, ports_for};

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Maximum number of nodes that all probe each other, regardless of zone.
pub const FULL_MESH_NODES_MAX: usize = 128;

/// Edges between two zones in a larger mesh: enough to detect a loss of one probe in a thousand within ten minutes.
pub const EDGES_BETWEEN_ZONES: usize = 16;

/// A node, as far as the plan is concerned. Names are unique.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place<'a> {
    /// The node's name.
    pub name: &'a str,
    /// The node's zone. All nodes with an empty zone form one zone.
    pub zone: &'a str,
}

/// The parameters of the plan, which must be the same for all agents in a mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Plan {
    /// Edges between two zones of a large mesh.
    pub edges_between_zones: usize,
}

impl Default for Plan {
    fn default() -> Plan {
        Plan { edges_between_zones: EDGES_BETWEEN_ZONES }
    }
}

impl Plan {
    /// Returns the sorted names of the nodes that `me` probes, which never include `me`. The result is empty if `me` is
    /// not in `places`. The order of `places` does not matter.
    pub fn peers<'a>(&self, me: &str, places: &[Place<'a>]) -> Vec<&'a str> {
        let Some(own) = places.iter().find(|place| place.name == me).copied() else { return Vec::new() };
        let is_full = places.len() <= FULL_MESH_NODES_MAX;
        let mut peers: BTreeSet<&'a str> = BTreeSet::new();
        let mut zones: BTreeMap<&'a str, Vec<&'a str>> = BTreeMap::new();
        for place in places {
            zones.entry(place.zone).or_default().push(place.name);
            if place.name != me && (is_full || place.zone == own.zone) {
                peers.insert(place.name);
            }
        }
        if !is_full {
            let own_zone = own.zone;
            let own_nodes = zones.remove(own.zone).unwrap_or_default();
            for (zone, nodes) in &zones {
                self.add_between(me, (own_zone, &own_nodes), (zone, nodes), &mut peers);
            }
        }
        peers.into_iter().collect()
    }

    /// All edges, as indices into `places`: [`Plan::peers`] for every node, computed at once. Each edge appears in both
    /// directions.
    pub fn edges(&self, places: &[Place<'_>]) -> BTreeSet<(usize, usize)> {
        let mut edges = BTreeSet::new();
        let is_full = places.len() <= FULL_MESH_NODES_MAX;
        let mut zones: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (at, place) in places.iter().enumerate() {
            zones.entry(if is_full { "" } else { place.zone }).or_default().push(at);
        }
        for nodes in zones.values() {
            let to_others =
                |one: usize| nodes.iter().filter(move |other| **other != one).map(move |other| (one, *other));
            edges.extend(nodes.iter().flat_map(|one| to_others(*one)));
        }
        let zones: Vec<(&str, &Vec<usize>)> = zones.iter().map(|(zone, nodes)| (*zone, nodes)).collect();
        for (at, (low, low_nodes)) in zones.iter().enumerate() {
            for (high, high_nodes) in &zones[at + 1..] {
                let pair = hash::of(&[low, high]);
                let named = |nodes: &[usize]| -> (Vec<&str>, Vec<u64>) {
                    let names = nodes.iter().map(|node| places[*node].name);
                    names.map(|name| (name, hash::with(pair, hash::of(&[name])))).unzip()
                };
                let low_named = named(low_nodes);
                let high_named = named(high_nodes);
                for slot in 0..self.edges_between_zones as u64 {
                    let one = holder(&low_named.0, &low_named.1, slot).and_then(|name| find(low_nodes, places, name));
                    let other =
                        holder(&high_named.0, &high_named.1, slot).and_then(|name| find(high_nodes, places, name));
                    edges.extend(one.zip(other).into_iter().flat_map(|(one, other)| [(one, other), (other, one)]));
                }
            }
        }
        edges
    }

    /// Adds the peers of `me` in another zone: for each slot that `me` holds, the node that holds the slot in the other
    /// zone.
    fn add_between<'a>(
        &self,
        me: &str,
        (own_zone, own): (&'a str, &[&'a str]),
        (zone, nodes): (&'a str, &[&'a str]),
        peers: &mut BTreeSet<&'a str>,
    ) {
        // Both ends order the pair of zones the same way, so that they agree on the slots.
        let (low, high) = if own_zone < zone { (own_zone, zone) } else { (zone, own_zone) };
        let pair = hash::of(&[low, high]);
        let mine = own.iter().map(|name| hash::with(pair, hash::of(&[name]))).collect::<Vec<_>>();
        let theirs = nodes.iter().map(|name| hash::with(pair, hash::of(&[name]))).collect::<Vec<_>>();
        for slot in 0..self.edges_between_zones as u64 {
            if holder(own, &mine, slot) == Some(me)
                && let Some(peer) = holder(nodes, &theirs, slot)
            {
                peers.insert(peer);
            }
        }
    }
}

fn find(nodes: &[usize], places: &[Place<'_>], name: &str) -> Option<usize> {
    nodes.iter().copied().find(|node| places[*node].name == name)
}

/// The node with the highest hash for a slot; ties go to the greater name.
fn holder<'a>(names: &[&'a str], hashes: &[u64], slot: u64) -> Option<&'a str> {
    names.iter().zip(hashes).map(|(name, hash)| (hash::with(*hash, slot), *name)).max().map(|(_, name)| name)
}

/// Returns the offset in each interval at which a source probes a target, which is less than `interval`. The offsets
/// are evenly spread over the pairs and stable across restarts, so that agents that start together do not probe
/// together.
pub fn phase(source: &str, target: &str, interval: Duration) -> Duration {
    let part = hash::of(&["phase", source, target]) as f64 / (u64::MAX as f64 + 1.0);
    interval.mul_f64(part).min(interval.saturating_sub(Duration::from_nanos(1)))
}
