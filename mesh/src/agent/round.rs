//! Runs one round: sends every configured kind of probe to one peer, and reports the results. An agent runs one round
//! for each of its peers in every interval.
use super::config::{Config, ProbeKind};
use super::result;
use super::schedule::Round;
use crate::node::Node;
use crate::plan::{ProbeLimits, Walk};
use crate::probe::outcome::ProbeResult;
use crate::probe::tcp::Connecting;
use crate::probe::udp::{InFlight, Order, Prober};
use crate::probe::{grpc, http, icmp};
use metlog::{Client, Pair};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once};
use std::time::{Duration, Instant};

/// How long a round waits before it first polls its sockets. A healthy round is over by then, and so costs a single
/// wake-up.
const FIRST_POLL: Duration = Duration::from_millis(50);

/// What all rounds of an agent use.
pub(super) struct Shared {
    pub config: Config,
    /// Delivers the rows of results to metlog's tables.
    pub client: Client,
    pub prober: Arc<Prober>,
    /// The number of probes that have finished since the agent last reported its CPU and memory usage.
    pub probes: AtomicU64,
}

/// A round in progress.
struct Probes<'a> {
    shared: &'a Shared,
    /// Where and how to probe: the peer's address, the number and size of the probes, and their timeout.
    order: Order,
    /// The values that all of this round's rows of results share.
    results: result::Round<'a>,
}

/// Probes `node`, and reports the results.
///
/// `began` is when the agent started this round, along with any others that were due. All these rounds count
/// [`FIRST_POLL`] from that same time, so that one wake-up serves them all.
pub(super) async fn run(shared: Arc<Shared>, node: Node, round: Round, limits: ProbeLimits, began: Instant) {
    let Config { own, probing, .. } = &shared.config;
    let order = Order {
        to: node.address,
        socket: Walk::new(&own.name, &node.name, 0, probing.ports).port(round.sequence).into(),
        count: probing.count(),
        payload_bytes: limits.payload_bytes,
        timeout: probing.timeout,
        late: round.late,
    };
    let results = result::Round {
        pair: Pair {
            source: &own.name,
            source_zone: &own.zone,
            source_rack: &own.rack,
            target: &node.name,
            target_zone: &node.zone,
            target_rack: &node.rack,
            kind: "",
        },
        interval_start: round.interval_start,
        interval: limits.interval,
        sequence: round.sequence,
        payload_bytes: limits.payload_bytes,
        share: probing.share,
    };
    let probes = Probes { shared: &shared, order, results };
    let kinds = if node.is_grpc_only() { &[ProbeKind::Grpc] } else { probing.kinds.as_slice() };
    let others = kinds.iter().copied().filter(|kind| !matches!(kind, ProbeKind::Udp | ProbeKind::Tcp));
    let others = futures::future::join_all(others.map(|kind| probes.other(kind)));
    tokio::join!(probes.udp_and_tcp(kinds, began + FIRST_POLL), others);
}

impl Probes<'_> {
    /// Runs the UDP probes, which are sent as one train, and the TCP probe. Both start at once, but their sockets are
    /// not read before `first_poll`.
    async fn udp_and_tcp(&self, kinds: &[ProbeKind], first_poll: Instant) {
        let train = kinds.contains(&ProbeKind::Udp).then(|| self.shared.prober.send(self.order));
        let connection = kinds.contains(&ProbeKind::Tcp).then(|| Connecting::start(self.order.to, self.order.late));
        tokio::time::sleep_until(first_poll.into()).await;
        // A TCP probe normally sends a few bytes to check that the target's agent is running, and not only its kernel.
        // If all UDP probes are answered already, that is known, and the check can be skipped.
        let is_responsive = train.as_ref().is_some_and(InFlight::is_complete);
        let udp = async {
            let Some(train) = train else { return };
            let finished = train.finish().await;
            self.report(ProbeKind::Udp, &finished.singles);
            if finished.is_black_holed {
                result::send_black_hole(&self.shared.client, &self.results, &finished.singles);
            }
        };
        let tcp = async {
            let Some(connection) = connection else { return };
            self.report(ProbeKind::Tcp, &[connection.finish(self.order.timeout, is_responsive).await]);
        };
        tokio::join!(udp, tcp);
    }

    async fn other(&self, kind: ProbeKind) {
        static WARNED: Once = Once::new();
        let Order { to, timeout, late, payload_bytes, .. } = self.order;
        match kind {
            ProbeKind::Http => self.report(kind, &[http::get(to, timeout, late).await]),
            ProbeKind::Grpc => self.report(kind, &[grpc::ping(to, timeout, late).await]),
            ProbeKind::Icmp => match icmp::echo(to, payload_bytes, timeout, late).await {
                Ok(single) => self.report(kind, &[single]),
                Err(error) => WARNED.call_once(|| tracing::warn!("mesh: ICMP probes are off: {error}")),
            },
            ProbeKind::Udp | ProbeKind::Tcp => {}
        }
    }

    fn report(&self, kind: ProbeKind, singles: &[ProbeResult]) {
        let payload_bytes = if matches!(kind, ProbeKind::Udp | ProbeKind::Icmp) { self.order.payload_bytes } else { 0 };
        self.shared.probes.fetch_add(singles.len() as u64, Ordering::Relaxed);
        result::send(&self.shared.client, &result::Round { payload_bytes, ..self.results }, kind, singles);
    }
}
