//! The configuration of an agent: where the agent listens, which probes it sends, and how often.
use crate::discovery::Identity;
use crate::plan::{PAYLOAD_BYTES_MAX, ProbeLimits};
use crate::probe::packet::{PAYLOAD_BYTES_MIN, TRAIN_MAX};
use crate::probe::udp::QUERIES_MAX;
use std::net::SocketAddr;
use std::time::Duration;

/// A kind of probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeKind {
    /// A train: a burst of UDP datagrams, each of which gets a reply.
    Udp,
    /// A TCP handshake.
    Tcp,
    /// `GET /` on a fresh connection.
    Http,
    /// The gRPC call `PingNode`, for nodes that run the [older heartbeat service](crate) instead of this agent. They
    /// answer no other probe.
    Grpc,
    /// An ICMP echo request, as from `ping`. Sent only if the kernel allows this process to do so.
    Icmp,
}

impl ProbeKind {
    /// All kinds.
    pub const ALL: [ProbeKind; 5] = [ProbeKind::Udp, ProbeKind::Tcp, ProbeKind::Http, ProbeKind::Grpc, ProbeKind::Icmp];

    /// The kind's name in tables and in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            ProbeKind::Udp => "udp",
            ProbeKind::Tcp => "tcp",
            ProbeKind::Http => "http",
            ProbeKind::Grpc => "grpc",
            ProbeKind::Icmp => "icmp",
        }
    }
}

/// An agent's configuration.
#[derive(Debug, Clone)]
pub struct Config {
    /// The identity that the agent advertises to other nodes.
    pub own: Identity,
    /// The address on which the agent answers probes, over both UDP and TCP.
    pub listen: SocketAddr,
    /// The kinds, sizes and timing of the agent's own probes.
    pub probing: Probing,
}

/// How an agent probes.
#[derive(Debug, Clone)]
pub struct Probing {
    /// The time from one round of probes to the next, for each peer.
    pub interval: Duration,
    /// The kinds of probes that each peer gets in every interval.
    pub kinds: Vec<ProbeKind>,
    /// The number of datagrams in a train.
    pub train: u8,
    /// The size of each datagram's payload, in bytes.
    pub payload_bytes: usize,
    /// A probe with no reply within this time is lost.
    pub timeout: Duration,
    /// The number of source ports that trains cycle through. Each port may take another path through the network.
    pub ports: u16,
    /// The first source port; 0 picks free ones.
    pub first_port: u16,
    /// The fraction of probes without any anomaly that get their own row in the table `probes`. A probe that was lost,
    /// refused, retransmitted or delayed by a host always gets one.
    pub share: f64,
}

impl Default for Probing {
    fn default() -> Probing {
        Probing {
            interval: Duration::from_secs(10),
            kinds: vec![ProbeKind::Udp, ProbeKind::Tcp],
            train: 10,
            payload_bytes: 64,
            timeout: Duration::from_secs(3),
            ports: 16,
            first_port: 0,
            share: 0.0,
        }
    }
}

impl Probing {
    /// Returns the settings to use for this many peers, clamped to the fixed limits that protect the network.
    pub(super) fn kept(&self, peers: usize) -> ProbeLimits {
        // Count the packets per peer in the worst case. A UDP probe is a train, plus the queries that ask the target
        // which of the datagrams have arrived. Each other kind takes about six packets.
        let packets: u32 = self
            .kinds
            .iter()
            .map(|kind| if *kind == ProbeKind::Udp { u32::from(self.count()) + QUERIES_MAX } else { 6 })
            .sum();
        let limits = ProbeLimits {
            interval: self.interval,
            packets_per_pair: packets,
            payload_bytes: self.payload_bytes.clamp(PAYLOAD_BYTES_MIN, PAYLOAD_BYTES_MAX),
        };
        limits.kept(peers)
    }

    /// Whether the trains to several peers can be sent back to back, without filling a socket's buffer or a switch's
    /// queue.
    pub(super) fn can_batch(&self) -> bool {
        usize::from(self.count()) * self.payload_bytes <= 2_048 && self.ports >= 8
    }

    /// The effective number of datagrams per train.
    pub(super) fn count(&self) -> u8 {
        self.train.clamp(1, TRAIN_MAX)
    }
}
