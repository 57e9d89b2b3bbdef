//! Chooses the source ports of probes.
//!
//! A switch picks one of several equal-cost paths by hashing a packet's addresses and ports, so probes must vary the
//! source port to cover all paths.
use super::hash;

/// The largest number that [`ports_for`] returns.
pub const PORTS_MAX: u16 = 256;

/// Returns how many source ports are needed so that, with the given `probability`, each of `paths` equal-cost paths is
/// used by at least one port. The result is between 1 and [`PORTS_MAX`].
///
/// For m paths and the probability p, the count is ⌈ln(1 − p^(1/m)) / ln((m−1)/m)⌉.
///
/// For example, 16 paths need 78 ports for a probability of 0.9.
///
/// `probability` is clamped to between 0.5 and 0.9999.
pub fn ports_for(paths: u16, probability: f64) -> u16 {
    if paths <= 1 {
        return 1;
    }
    let m = f64::from(paths);
    let p = probability.clamp(0.5, 0.9999);
    let n = ((1.0 - p.powf(1.0 / m)).ln() / ((m - 1.0) / m).ln()).ceil();
    (n as u16).clamp(1, PORTS_MAX)
}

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
