//! The outcome of a single probe of any kind.
use std::time::Duration;

/// If the source or the target delays a probe by at least this long, the probe has measured a busy host, not the
/// network.
pub(crate) const HOST_LATE_MIN: Duration = Duration::from_millis(20);

/// Whether a probe got a reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Outcome {
    /// The reply arrived.
    Received,
    /// The probe did not arrive.
    LostForward,
    /// The probe arrived, but the reply did not.
    LostReverse,
    /// No reply arrived, and it is unknown whether the probe did.
    #[default]
    LostUnknown,
    /// The host reports that nothing is listening.
    Refused,
}

impl Outcome {
    /// The outcome's name in the table `probes`.
    pub fn name(self) -> &'static str {
        match self {
            Outcome::Received => "received",
            Outcome::LostForward => "lost_forward",
            Outcome::LostReverse => "lost_reverse",
            Outcome::LostUnknown => "lost_unknown",
            Outcome::Refused => "refused",
        }
    }
}

/// What is known about one probe once it has been answered or has timed out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ProbeResult {
    /// When the probe was sent, in µs since 1970 UTC.
    pub sent_at: i64,
    /// The source port, or 0 if the probe has none or the port is unknown.
    pub source_port: u16,
    /// Whether the probe got a reply, and if not, where it was lost.
    pub outcome: Outcome,
    /// For a TCP probe that connected only after a retransmission, the direction in which the earlier packet was lost.
    pub lost_on_the_way: Option<Outcome>,
    /// Round-trip time, excluding time spent at the target.
    pub rtt: Option<Duration>,
    /// How often the SYN of a TCP probe was sent again.
    pub syn_retransmits: u32,
    /// How far the source's agent was behind its schedule.
    pub source_late: Duration,
    /// How long the probe waited at the target before being answered; zero if unknown.
    pub target_late: Duration,
}

impl ProbeResult {
    /// The result of a probe that has no reply yet. `at` is when it was sent, in ns since 1970 UTC.
    pub(super) fn unanswered(at: u64, source_late: Duration) -> ProbeResult {
        ProbeResult { sent_at: i64::try_from(at / 1_000).unwrap_or(i64::MAX), source_late, ..ProbeResult::default() }
    }

    /// True if the source or the target delayed the probe so much that its time says nothing about the network.
    pub(crate) fn is_host_late(&self) -> bool {
        self.source_late.max(self.target_late) >= HOST_LATE_MIN
    }

    /// The round-trip time, unless a late host or a retransmission has distorted it.
    pub(crate) fn network_rtt(&self) -> Option<Duration> {
        self.rtt.filter(|_| !self.is_host_late() && self.syn_retransmits == 0)
    }

    /// True if something went wrong, so that the probe gets a row of its own in the table `probes`.
    pub(crate) fn is_remarkable(&self) -> bool {
        self.outcome != Outcome::Received
            || self.is_host_late()
            || self.syn_retransmits > 0
            || self.lost_on_the_way.is_some()
    }
}
