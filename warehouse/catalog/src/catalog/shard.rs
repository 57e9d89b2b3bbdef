//! The *shards* of the trace index. Each listener writes index objects of its own. A compactor merges these objects
//! into shards, so that a lookup need not read the objects of every listener.
//!
//! Shards form a tree. The root may have any trace, and each child has a quarter of its parent's traces, chosen by the
//! next two bits of the trace ID's hash. So a lookup reads only the shards on one path:
//!
//! ```text
//! hash      10 00 …
//! shards    metlog.shard, metlog.shard2, metlog.shard20, …
//! ```
//!
//! In the name of an index object, the shard takes the place of the listener. An entry must still tell which listener
//! stored the spans, so a shard's objects have an extra column for that.
use metlog_model::trace_index::IndexPath;
use std::collections::BTreeSet;

const NAME_PREFIX: &str = "metlog.shard";
/// Each level of the tree takes two bits of a 32-bit hash.
const DEPTH_MAX: u32 = 16;
/// With several listeners, sharding starts once the index has more than this many objects that listeners wrote.
const FLEET_OBJECTS_MAX: usize = 32;
/// The same limit for a single listener. A listener merges its own index objects, so it exceeds this limit only when
/// they have grown too large for it to merge.
const OWN_OBJECTS_MAX: usize = 128;

/// A node of the tree: the traces whose hashes begin with the same bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shard {
    depth: u32,
    bits: u64,
}

/// Trace IDs are hashed because many begin with a time, or with sixteen zeros, and so would divide unevenly.
fn hash(trace: &[u8]) -> u32 {
    crc32c::crc32c(trace)
}

impl Shard {
    /// The shard that may have any trace.
    pub const ROOT: Shard = Shard { depth: 0, bits: 0 };

    fn from_hash(hash: u32, depth: u32) -> Shard {
        Shard { depth, bits: u64::from(hash) >> (2 * (DEPTH_MAX - depth)) }
    }

    /// Parses a [`Shard::name`]. Returns `None` for the name of a listener.
    pub fn from_name(name: &str) -> Option<Shard> {
        let mut digits = name.strip_prefix(NAME_PREFIX)?.chars();
        digits.try_fold(Shard::ROOT, |shard, digit| Some(shard.children()?[digit.to_digit(4)? as usize]))
    }

    /// The name that takes the place of a listener's in the shard's file names.
    pub fn name(self) -> String {
        let digits = (0..self.depth).rev().map(|level| char::from(b'0' + ((self.bits >> (2 * level)) & 3) as u8));
        NAME_PREFIX.chars().chain(digits).collect()
    }

    /// The four shards that divide this shard's traces; `None` at the bottom of the tree.
    pub fn children(self) -> Option<[Shard; 4]> {
        let child = |digit: u64| Shard { depth: self.depth + 1, bits: (self.bits << 2) | digit };
        (self.depth < DEPTH_MAX).then(|| [0, 1, 2, 3].map(child))
    }

    /// True if this shard may have entries of the trace with this ID, which is given in hexadecimal digits.
    pub fn may_have(self, trace: &[u8]) -> bool {
        Shard::from_hash(hash(trace), self.depth) == self
    }
}

/// The part of the index that a lookup must read: the shards of its traces, and all listeners' own objects.
#[derive(Debug)]
pub struct IndexScope(BTreeSet<Shard>);

impl IndexScope {
    /// The scope of a lookup of these trace IDs.
    pub fn new<'t>(traces: impl IntoIterator<Item = &'t String>) -> IndexScope {
        let hashes = traces.into_iter().map(|trace| hash(trace.as_bytes()));
        IndexScope(hashes.flat_map(|hash| (0..=DEPTH_MAX).map(move |depth| Shard::from_hash(hash, depth))).collect())
    }

    /// True if the lookup must read the objects of the listener or shard with this name.
    pub fn includes(&self, name: &str) -> bool {
        Shard::from_name(name).is_none_or(|shard| self.0.contains(&shard))
    }
}

/// True if the index has so many objects written by listeners that a compactor should merge them into the shards.
pub fn needs_sharding<'p>(objects: impl IntoIterator<Item = &'p IndexPath>) -> bool {
    let names = objects.into_iter().map(|path| path.listener.as_str());
    let listeners: Vec<&str> = names.filter(|name| Shard::from_name(name).is_none()).collect();
    let is_fleet = listeners.windows(2).any(|pair| pair[0] != pair[1]);
    listeners.len() > if is_fleet { FLEET_OBJECTS_MAX } else { OWN_OBJECTS_MAX }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored objects depend on this mapping, so it must never change. The CRC32C of "123456789" is 0xE3069283.
    #[test]
    fn a_trace_has_one_fixed_path() {
        let trace = "123456789".to_owned();
        let scope = IndexScope::new([&trace]);
        let mut shard = Shard::ROOT;
        while let Some(children) = shard.children() {
            for child in children {
                assert_eq!(Shard::from_name(&child.name()), Some(child));
                assert_eq!(scope.includes(&child.name()), child.may_have(trace.as_bytes()));
            }
            shard = children.into_iter().find(|child| child.may_have(trace.as_bytes())).unwrap();
        }
        assert_eq!(shard.name(), "metlog.shard3203001221022003");
        assert!(["metlog.shard", "web", "metlog.shard4"].iter().all(|name| scope.includes(name)));
    }
}
