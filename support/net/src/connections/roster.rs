//! The open connections of one port (its *roster*), and the choice of which to close when the port is full.
//!
//! Refusing new connections would let one client lock everybody out by holding connections. Instead, the address with
//! the most connections loses the connection that has been idle longest. A request in progress is cut off only for a
//! new client whose address has fewer connections.
use metlog_runtime::budget::{Budget, Reservation, Use};
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Instant;
use tokio::sync::Notify;

/// Memory of a connection: its read buffer and the buffers of TLS.
const CONNECTION_BYTES: u64 = 192 << 10;
/// Connections that each port may have outside the budget, so that `/health` answers when memory is short.
const GUARANTEED: usize = 16;

/// The client of an open connection. The connection counts as open until this value is dropped.
#[derive(Debug)]
pub(super) struct Peer {
    pub address: SocketAddr,
    activity: Mutex<Activity>,
    evicted: Notify,
    /// The connection's share of the memory budget; `None` for a guaranteed connection.
    memory: Mutex<Option<Reservation>>,
}

#[derive(Debug, Clone, Copy)]
struct Activity {
    requests: usize,
    idle_since: Instant,
}

/// A guard that marks a request as in progress until the guard is dropped.
#[derive(Debug)]
pub(super) struct Busy(Arc<Peer>);

impl Peer {
    pub(super) fn busy(self: &Arc<Peer>) -> Busy {
        self.activity.lock().requests += 1;
        Busy(Arc::clone(self))
    }

    /// Completes when the connection must be closed to make way for another.
    pub(super) async fn evicted(&self) {
        self.evicted.notified().await;
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        let mut activity = self.0.activity.lock();
        *activity = Activity { requests: activity.requests - 1, idle_since: Instant::now() };
    }
}

/// The decision about a new connection.
#[derive(Debug)]
pub(super) enum Entry {
    Admitted(Arc<Peer>),
    /// Admitted in place of a connection from this address.
    Replaced(Arc<Peer>, SocketAddr),
    Refused,
}

/// The open connections of one port. Decides whether a new connection is admitted, and which connection it replaces.
#[derive(Debug)]
pub(super) struct Roster {
    open: Vec<Weak<Peer>>,
    open_max: usize,
    budget: Budget,
}

impl Roster {
    pub(super) fn new(open_max: usize, budget: Budget) -> Roster {
        Roster { open: Vec::new(), open_max, budget }
    }

    pub(super) fn admit(&mut self, address: SocketAddr) -> Entry {
        self.open.retain(|peer| peer.strong_count() > 0);
        if self.open.len() < GUARANTEED.min(self.open_max) {
            return Entry::Admitted(self.add(address, None));
        }
        if self.open.len() < self.open_max
            && let Some(memory) = self.budget.reserve(Use::Intake, CONNECTION_BYTES)
        {
            return Entry::Admitted(self.add(address, Some(memory)));
        }
        let Some(victim) = self.victim(address.ip()) else { return Entry::Refused };
        self.open.retain(|peer| peer.as_ptr() != Arc::as_ptr(&victim));
        victim.evicted.notify_one();
        let memory = victim.memory.lock().take();
        Entry::Replaced(self.add(address, memory), victim.address)
    }

    fn add(&mut self, address: SocketAddr, memory: Option<Reservation>) -> Arc<Peer> {
        let activity = Mutex::new(Activity { requests: 0, idle_since: Instant::now() });
        let peer = Arc::new(Peer { address, activity, evicted: Notify::new(), memory: Mutex::new(memory) });
        self.open.push(Arc::downgrade(&peer));
        peer
    }

    /// The connection to close for a new one from `newcomer`; `None` if the new connection must be refused.
    fn victim(&self, newcomer: IpAddr) -> Option<Arc<Peer>> {
        let open: Vec<Arc<Peer>> = self.open.iter().filter_map(Weak::upgrade).collect();
        // The number of connections of each address, including the new connection.
        let mut counts = HashMap::from([(newcomer, 1)]);
        for peer in &open {
            *counts.entry(peer.address.ip()).or_default() += 1_usize;
        }
        let mut candidates = Vec::new();
        for peer in open {
            let count = counts[&peer.address.ip()];
            let activity = *peer.activity.lock();
            let is_busy = activity.requests > 0;
            let may_be_evicted = if is_busy { count > counts[&newcomer] } else { count >= counts[&newcomer] };
            if may_be_evicted {
                // The lowest rank is evicted: the address with the most connections, then idle before busy, then the
                // longest idle.
                let rank = (Reverse(count), is_busy, activity.idle_since);
                candidates.push((rank, peer));
            }
        }
        candidates.into_iter().min_by_key(|(rank, _)| *rank).map(|(_, peer)| peer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    fn enter(roster: &mut Roster, host: u8) -> Option<Arc<Peer>> {
        match roster.admit(([127, 0, 0, host], 1).into()) {
            Entry::Admitted(peer) | Entry::Replaced(peer, _) => Some(peer),
            Entry::Refused => None,
        }
    }

    fn evicted(peers: &[Arc<Peer>]) -> Vec<usize> {
        (0..peers.len()).filter(|at| peers[*at].evicted().now_or_never().is_some()).collect()
    }

    #[test]
    fn a_flood_evicts_its_own_idle_connections_and_yields_to_other_hosts() {
        let mut roster = Roster::new(4, Budget::default());
        let mut peers: Vec<_> = [1, 2, 2, 2].iter().filter_map(|host| enter(&mut roster, *host)).collect();
        let _first = peers[1].busy();
        peers.extend(enter(&mut roster, 2));
        assert_eq!(evicted(&peers), [2]);
        let _all = [peers[3].busy(), peers[4].busy()];
        assert!(enter(&mut roster, 2).is_none(), "the idle connection of another host stays");
        peers.extend(enter(&mut roster, 3));
        assert_eq!(evicted(&peers), [1]);
    }

    #[test]
    fn connections_stay_within_their_share_of_memory() {
        let budget = Budget::new(8 * 3 * CONNECTION_BYTES);
        let mut roster = Roster::new(512, budget.clone());
        let peers: Vec<_> = (0..100).filter_map(|_| enter(&mut roster, 1)).collect();
        assert_eq!((peers.len() - evicted(&peers).len(), budget.used()), (GUARANTEED + 3, 3 * CONNECTION_BYTES));
        drop(peers);
        assert_eq!(budget.used(), 0);
    }
}
