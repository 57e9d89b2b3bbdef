//! Hard-coded limits that no configuration can override: a mesh must never be what breaks the network.
use std::time::Duration;

/// The shortest time between two rounds of probes from one node to another.
pub(crate) const PAIR_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Maximum probe payload, in bytes: with headers it fits in one Ethernet frame.
pub(crate) const PAYLOAD_BYTES_MAX: usize = 1_400;

/// Maximum probe packets that one agent sends per second.
pub(crate) const AGENT_PACKETS_PER_SECOND_MAX: u32 = 2_000;

/// How often a working discovery is expected to confirm its view.
///
/// [`ProbeLimits::is_blind`] uses this in place of a shorter probe interval, so that a view does not expire between two
/// confirmations.
pub(crate) const VIEW_CONFIRMED: Duration = Duration::from_secs(10);

/// For how many intervals an agent keeps probing the nodes of its last view, if discovery does not confirm the view.
pub(crate) const VIEW_INTERVALS_MAX: u32 = 3;

/// The settings that decide an agent's load on the network. [`ProbeLimits::kept`] clamps them to the limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeLimits {
    /// The time between two rounds of probes to one peer.
    pub interval: Duration,
    /// Packets that the agent sends to one peer per interval, across all kinds of probes.
    pub packets_per_pair: u32,
    /// Payload of a probe, in bytes.
    pub payload_bytes: usize,
}

impl ProbeLimits {
    /// The effective settings for this many peers: the interval is at least [`PAIR_INTERVAL_MIN`], and is lengthened if
    /// the agent would otherwise exceed [`AGENT_PACKETS_PER_SECOND_MAX`]; the payload is capped.
    pub fn kept(self, peers: usize) -> ProbeLimits {
        let packets = peers as f64 * f64::from(self.packets_per_pair);
        let needed = Duration::from_secs_f64(packets / f64::from(AGENT_PACKETS_PER_SECOND_MAX));
        ProbeLimits {
            interval: self.interval.max(PAIR_INTERVAL_MIN).max(needed),
            payload_bytes: self.payload_bytes.min(PAYLOAD_BYTES_MAX),
            ..self
        }
    }

    /// Whether an agent must stop probing, because its view was last confirmed `view_age` ago. With an interval of 10 s
    /// or less, probing stops after 30 s.
    pub(crate) fn is_blind(self, view_age: Duration) -> bool {
        view_age > self.interval.max(VIEW_CONFIRMED).saturating_mul(VIEW_INTERVALS_MAX)
    }
}
