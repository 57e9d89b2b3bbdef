//! Chooses the source ports of probes.
//!
//! A switch picks one of several equal-cost paths by hashing a packet's addresses and ports, so probes must vary the
//! source port to cover all paths.
use super::hash;

/// The source ports that the probes from one node to another cycle through.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Walk {
    first: u16,
    count: u16,
    offset: u16,
}

impl Walk {
    /// Creates a cycle over `count` ports from `first`, or over fewer if the range would exceed 65,535. Each pair
    /// starts at its own offset.
    pub fn new(source: &str, target: &str, first: u16, count: u16) -> Walk {
        let count = count.clamp(1, (u16::MAX - first).saturating_add(1).max(1));
        let offset = (hash::of(&["port", source, target]) % u64::from(count)) as u16;
        Walk { first, count, offset }
    }

    /// The source port of the pair's probe with this number.
    pub fn port(&self, number: u64) -> u16 {
        let step = (u64::from(self.offset) + number % u64::from(self.count)) % u64::from(self.count);
        self.first + step as u16
    }

    /// The number of ports: after this many probes, each has been used once.
    pub fn count(&self) -> u16 {
        self.count
    }
}
