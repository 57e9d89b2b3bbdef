//! Decides which scans are worth distributing, and which server reads which object.
use crate::link::Peer;
use crate::nodes::Plan;
use metlog_engine::distribution::StoredScan;
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use std::hash::{DefaultHasher, Hash, Hasher};

/// An aggregate or a join is shuffled between servers only if it reads at least this many times the size at which a
/// scan is distributed.
const SHUFFLE_FACTOR: u64 = 8;

/// The sizes from which the parts of a query are distributed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Thresholds {
    /// A scan is distributed if it costs at least this many bytes: the size of its objects, plus a fixed amount for
    /// opening each. At 0, every scan qualifies, and the coordinator leaves all objects to the other servers.
    pub(crate) scan_bytes: u64,
    /// The stored bytes that a final aggregate or a join must read to be shuffled.
    pub(crate) shuffle_bytes: u64,
}

impl Thresholds {
    /// The default of `query.distribute_from`: 512 small objects, or fewer large ones.
    pub const DEFAULT_BYTES: u64 = 32 << 20;

    /// Creates thresholds that distribute a scan of at least `scan_bytes`, where each object counts 64 KiB extra.
    pub fn new(scan_bytes: u64) -> Thresholds {
        Thresholds { scan_bytes, shuffle_bytes: scan_bytes.saturating_mul(SHUFFLE_FACTOR) }
    }

    /// Returns the reason why a scan gains nothing from other servers, or `None` if the scan should be distributed.
    pub(super) fn why_local(self, scan: StoredScan<'_>, limit: Option<usize>) -> Option<String> {
        let cost = scan.cost_in_bytes();
        if cost == 0 || cost < self.scan_bytes {
            return Some("it is below `query.distribute_from`".to_owned());
        }
        if scan.has_chosen_rows() {
            return Some("an index has already found its rows".to_owned());
        }
        limit.filter(|_| !scan.is_filtered()).map(|limit| format!("it stops after {limit} rows"))
    }

    /// Returns true if an aggregate or a join reads enough stored bytes to be shuffled. What really matters is the
    /// number of groups, which is unknown. But a small input cannot have many groups.
    pub(super) fn is_worth_shuffling(self, plan: &Plan) -> bool {
        stored_bytes(plan) >= self.shuffle_bytes
    }

    /// Returns, for each server, the indexes of the scan's objects that the server reads.
    pub(super) fn shares(self, scan: StoredScan<'_>, servers: &[Peer]) -> Vec<Vec<usize>> {
        let first_reader = usize::from(self.scan_bytes == 0);
        let mut shares = vec![Vec::new(); servers.len()];
        for (place, object) in scan.objects().enumerate() {
            let reader = reader_of(&object.location, &servers[first_reader..]);
            shares[reader.map_or(0, |reader| first_reader + reader)].push(place);
        }
        shares
    }
}

/// Returns the index of the server that reads an object, by rendezvous hashing: the server with the highest hash of its
/// ID and the object's path.
///
/// Whichever server coordinates, an object thus goes to the same server, which may have it cached. When a server joins
/// or leaves, only that server's objects move.
fn reader_of(object: &Path, servers: &[Peer]) -> Option<usize> {
    let weight = |server: &usize| {
        let mut hasher = DefaultHasher::new();
        (&servers[*server].id, object).hash(&mut hasher);
        hasher.finish()
    };
    (0..servers.len()).max_by_key(weight)
}

fn stored_bytes(plan: &Plan) -> u64 {
    match StoredScan::from_plan(plan) {
        Some(scan) => scan.objects().map(|object| object.size).sum(),
        None => plan.children().into_iter().map(stored_bytes).sum(),
    }
}

/// Returns EXPLAIN's name for a scan.
pub(super) fn describe(scan: StoredScan<'_>) -> String {
    let objects = scan.objects().len();
    format!("a scan of {objects} object{}", if objects == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the ID of the server that reads each of 6,000 objects.
    fn readers(ids: &[u32]) -> Vec<u32> {
        let servers: Vec<Peer> = ids.iter().map(|id| Peer { id: format!("{id:032x}"), name: "same".into() }).collect();
        let objects = (0..6_000).map(|segment| Path::from(format!("messages/hour=10/web-{segment}.parquet")));
        objects.map(|object| ids[reader_of(&object, &servers).unwrap()]).collect()
    }

    #[test]
    fn servers_get_similar_shares_whichever_coordinates() {
        let all = readers(&[1, 2, 3]);
        assert_eq!(readers(&[3, 1, 2]), all);
        for id in 1..=3 {
            let share = all.iter().filter(|reader| **reader == id).count();
            assert!((1_800..2_200).contains(&share), "{share}");
        }
    }

    #[test]
    fn only_the_objects_of_a_server_that_leaves_move() {
        for (before, after) in readers(&[1, 2, 3, 4]).into_iter().zip(readers(&[1, 3, 4])) {
            assert_eq!(before != after, before == 2);
        }
    }
}
