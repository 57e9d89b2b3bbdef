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

pub use limits::ProbeLimits;
pub(crate) use limits::{AGENT_PACKETS_PER_SECOND_MAX, PAIR_INTERVAL_MIN, PAYLOAD_BYTES_MAX};
pub use ports::Walk;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Maximum number of nodes that all probe each other, regardless of zone.
pub(crate) const FULL_MESH_NODES_MAX: usize = 128;

/// Edges between two zones in a larger mesh: enough to detect a loss of one probe in a thousand within ten minutes.
pub(crate) const EDGES_BETWEEN_ZONES: usize = 16;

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
            let own_nodes = zones.remove(own.zone).unwrap_or_default();
            // For each slot that `me` holds, the peer is the node that holds the slot in the other zone.
            for (zone, nodes) in zones {
                // Both ends order the pair of zones the same way, so that they agree on the slots.
                let pair = hash::of(&[own.zone.min(zone), own.zone.max(zone)]);
                let own_holder = holder_among(own_nodes.iter().copied(), pair);
                let other_holder = holder_among(nodes.iter().copied(), pair);
                let own_slots = (0..self.edges_between_zones as u64).filter(|slot| own_holder(*slot) == Some(me));
                peers.extend(own_slots.filter_map(other_holder));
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
                let low_holder = holder_among(low_nodes.iter().map(|node| places[*node].name), pair);
                let high_holder = holder_among(high_nodes.iter().map(|node| places[*node].name), pair);
                for slot in 0..self.edges_between_zones as u64 {
                    let one = low_holder(slot).and_then(|name| find(low_nodes, places, name));
                    let other = high_holder(slot).and_then(|name| find(high_nodes, places, name));
                    edges.extend(one.zip(other).into_iter().flat_map(|(one, other)| [(one, other), (other, one)]));
                }
            }
        }
        edges
    }
}

fn find(nodes: &[usize], places: &[Place<'_>], name: &str) -> Option<usize> {
    nodes.iter().copied().find(|node| places[*node].name == name)
}

/// Returns a function that gives the holder of a slot: the node with the highest hash for it, where ties go to the
/// greater name. `pair` is the hash of the two zones that the slots are between.
fn holder_among<'a>(names: impl Iterator<Item = &'a str>, pair: u64) -> impl Fn(u64) -> Option<&'a str> {
    let hashed: Vec<(u64, &'a str)> = names.map(|name| (hash::with(pair, hash::of(&[name])), name)).collect();
    move |slot| hashed.iter().map(|(own, name)| (hash::with(*own, slot), *name)).max().map(|(_, name)| name)
}

/// Returns the offset in each interval at which a source probes a target, which is less than `interval`. The offsets
/// are evenly spread over the pairs and stable across restarts, so that agents that start together do not probe
/// together.
pub fn phase(source: &str, target: &str, interval: Duration) -> Duration {
    let part = hash::of(&["phase", source, target]) as f64 / (u64::MAX as f64 + 1.0);
    interval.mul_f64(part).min(interval.saturating_sub(Duration::from_nanos(1)))
}
