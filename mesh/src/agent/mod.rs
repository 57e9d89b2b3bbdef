//! The *agent*, the process on each node that measures the network. It discovers the other nodes, probes its peers,
//! answers other agents' probes, and sends the results to a listener.
//!
//! From the view, the plan picks this agent's *peers*, the nodes that it probes. A *round* is one probe of each
//! configured kind to one peer.
mod config;
mod result;
mod round;
mod schedule;
mod status;

pub use config::{Config, ProbeKind, Probing};

use crate::discovery::Discovery;
use crate::discovery::introduced::{Introduced, Introduction};
use crate::node::View;
use crate::plan::{AGENT_PACKETS_PER_SECOND_MAX, Plan, ProbeLimits};
use crate::probe::socket::Stamped;
use crate::probe::udp::Prober;
use crate::respond;
use metlog::Client;
use round::Shared;
use schedule::{Round, Schedule};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// The most rounds that run at once. Further rounds are skipped and counted.
const ROUNDS_MAX: usize = 4_096;

/// How many ports are tried if the configured port is 0. A port that is free for TCP may be taken for UDP.
const PORT_TRIES: usize = 16;

/// An agent whose sockets are open.
#[derive(Debug)]
pub struct Agent {
    config: Config,
    /// The UDP socket on which other agents' probes are answered.
    responder: Stamped,
    /// The TCP socket on which other agents' probes are answered.
    listener: TcpListener,
    prober: Arc<Prober>,
    address: SocketAddr,
}

/// A running agent's state.
struct Running {
    shared: Arc<Shared>,
    /// True if nodes that vanished without notice are still probed, because that may be an outage. With DNS discovery,
    /// for example, it is not, since the address was removed on purpose: see [`Discovery::is_loss_a_fault`].
    probes_lost_nodes: bool,
    started: Instant,
    view: Option<View>,
    /// When discovery last delivered a view, whether changed or not.
    seen: Instant,
    schedule: Schedule,
    /// The interval and payload size in force, which depend on the number of peers.
    limits: ProbeLimits,
    rounds: JoinSet<()>,
    budget: Budget,
    /// True while probing is paused, because discovery has not delivered a view for too long.
    is_blind: bool,
    /// The number of rounds that were skipped because [`ROUNDS_MAX`] were running, or the [`Budget`] was used up.
    left_out: u64,
}

/// A token bucket of the packets that the agent is still allowed to send, which holds at most one second's worth.
#[derive(Debug)]
struct Budget {
    left: f64,
    at: Instant,
}

impl Budget {
    fn new(now: Instant) -> Budget {
        Budget { left: f64::from(AGENT_PACKETS_PER_SECOND_MAX), at: now }
    }

    /// Takes this many packets from the budget. Returns false, and takes none, if too few are left.
    fn take(&mut self, packets: u32, now: Instant) -> bool {
        let most = f64::from(AGENT_PACKETS_PER_SECOND_MAX);
        self.left = (self.left + now.saturating_duration_since(self.at).as_secs_f64() * most).min(most);
        self.at = now;
        let is_enough = self.left >= f64::from(packets);
        if is_enough {
            self.left -= f64::from(packets);
        }
        is_enough
    }
}

impl Agent {
    /// Opens the sockets: UDP and TCP on one port. Needs a Tokio runtime.
    ///
    /// # Errors
    /// If an address cannot be listened on.
    pub async fn bind(config: Config) -> io::Result<Agent> {
        let mut tries = if config.listen.port() == 0 { PORT_TRIES } else { 1 };
        let (listener, address, responder) = loop {
            let listener = TcpListener::bind(config.listen).await?;
            let address = listener.local_addr()?;
            match Stamped::bind(address) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && tries > 1 => tries -= 1,
                responder => break (listener, address, responder?),
            }
        };
        let prober = Prober::bind(address.is_ipv4(), config.probing.first_port, config.probing.ports.max(1))?;
        Ok(Agent { config, responder, listener, prober, address })
    }

    /// The address on which the agent answers probes, with the port that was actually bound.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Runs until `stop` completes. Then tells the other nodes that this one is leaving, and waits for rounds in
    /// progress.
    pub async fn run(self, discovery: Box<dyn Discovery>, client: Client, stop: impl Future<Output = ()>) {
        let Agent { config, responder, listener, prober, .. } = self;
        let introduction = Introduction::of(&config.own);
        let probes_lost_nodes = discovery.is_loss_a_fault();
        let mut tasks = JoinSet::new();
        tasks.spawn(logged(async move { respond::udp::respond(&responder).await }));
        tasks.spawn(respond::tcp::respond(listener, introduction.to_bytes().into()));
        for socket in 0..usize::from(config.probing.ports.max(1)) {
            tasks.spawn(logged(prober.clone().listen(socket)));
        }
        // Run discovery in a task of its own. The `select!` below cancels its other branches whenever a round is due,
        // which would otherwise restart discovery's timer each time.
        let mut discovery = crate::discovery::Running::start(Box::new(Introduced::new(discovery, introduction)));
        let shared = Arc::new(Shared { config, client, prober, probes: 0.into() });
        tasks.spawn(status::report_usage(shared.clone()));
        let mut running = Running::new(shared, probes_lost_nodes);
        tokio::pin!(stop);
        loop {
            let due = tokio::time::Instant::from_std(running.schedule.next(Instant::now()));
            tokio::select! {
                () = &mut stop => break,
                view = discovery.next() => running.see(view),
                () = tokio::time::sleep_until(due) => running.begin_due(),
            }
            while running.rounds.try_join_next().is_some() {}
        }
        discovery.leave().await;
        let all = async { while running.rounds.join_next().await.is_some() {} };
        let _ = tokio::time::timeout(running.shared.config.probing.timeout + Duration::from_secs(2), all).await;
        running.shared.client.flush();
    }
}

async fn logged(task: impl Future<Output = io::Result<()>>) {
    if let Err(error) = task.await {
        tracing::error!("mesh: cannot wait for a UDP socket: {error}");
    }
}

impl Running {
    fn new(shared: Arc<Shared>, probes_lost_nodes: bool) -> Running {
        let Config { own, probing, .. } = &shared.config;
        let schedule = Schedule::new(&own.name).batched(probing.can_batch());
        let limits = probing.kept(0);
        let now = Instant::now();
        Running {
            shared,
            probes_lost_nodes,
            started: now,
            view: None,
            seen: now,
            schedule,
            limits,
            rounds: JoinSet::new(),
            budget: Budget::new(now),
            is_blind: false,
            left_out: 0,
        }
    }

    /// Takes a new view. If the nodes have changed, reports the changes, and plans anew which peers to probe.
    fn see(&mut self, view: View) {
        self.seen = Instant::now();
        if std::mem::take(&mut self.is_blind) {
            tracing::info!("mesh: nodes are known again, probing goes on");
        }
        match &self.view {
            Some(before) if before.nodes == view.nodes => return,
            Some(before) => status::report_changes(&self.shared.client, before, &view, self.started.elapsed()),
            None => {}
        }
        let Config { own, probing, .. } = &self.shared.config;
        let mut places = view.places(self.probes_lost_nodes);
        // The plan gives peers only to the nodes in `places`, so add this node even if discovery has not found it.
        if !places.iter().any(|place| place.name == own.name) {
            places.push(crate::plan::Place { name: &own.name, zone: &own.zone });
        }
        let peers = Plan::default().peers(&own.name, &places);
        self.limits = probing.kept(peers.len());
        let before = self.schedule.peers();
        self.schedule.set(&peers, self.limits.interval, (Instant::now(), SystemTime::now()));
        if self.schedule.peers() != before {
            tracing::info!(
                "mesh: {} of {} nodes are probed every {:?}",
                peers.len(),
                view.nodes.len(),
                self.limits.interval
            );
        }
        self.view = Some(view);
    }

    /// Starts the rounds that are due. A round is skipped if the view is stale, too many rounds are running, or the
    /// budget of packets is used up.
    fn begin_due(&mut self) {
        let now = Instant::now();
        let is_blind = self.limits.is_blind(now.saturating_duration_since(self.seen));
        if is_blind && !self.is_blind {
            tracing::warn!(
                "mesh: discovery has said nothing for {:?}: nobody is probed until it does",
                now - self.seen
            );
        }
        self.is_blind = is_blind;
        while let Some(round) = self.schedule.take((Instant::now(), SystemTime::now())) {
            if is_blind {
                continue;
            }
            let has_room =
                self.rounds.len() < ROUNDS_MAX && self.budget.take(self.limits.packets_per_pair, Instant::now());
            if has_room {
                self.begin(round, now);
            } else {
                self.left_out += 1;
                tracing::warn!(
                    "mesh: the round to {} is left out, {} so far: too many packets",
                    round.target,
                    self.left_out
                );
            }
        }
    }

    fn begin(&mut self, round: Round, now: Instant) {
        if let Some(node) = self.view.as_ref().and_then(|view| view.node(&round.target)) {
            self.rounds.spawn(round::run(self.shared.clone(), node.clone(), round, self.limits, now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_is_that_of_a_second() {
        let now = Instant::now();
        let mut budget = Budget::new(now);
        let taken = (0..10_000).filter(|_| budget.take(1, now)).count();
        assert_eq!(taken, AGENT_PACKETS_PER_SECOND_MAX as usize);
        let later = now + Duration::from_millis(500);
        let taken = (0..10_000).filter(|_| budget.take(1, later)).count();
        assert_eq!(taken, AGENT_PACKETS_PER_SECOND_MAX as usize / 2);
    }
}
