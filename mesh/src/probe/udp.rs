//! Sends trains, and *queries*, which ask the target to report which probes have arrived. All peers share one set of
//! sockets, and each socket has its own source port.
//!
//! The kernel timestamps each reply as it arrives, so reading a reply late does not distort the measurement. Therefore
//! the task that sent a train polls for the replies instead of being woken by each one.
//!
//! Segmentation offload (passing the kernel one buffer to split into many datagrams) is not used, because a whole train
//! would get one send timestamp, and virtual networks would forward or drop the train as one packet.
use super::outcome::ProbeResult;
use super::packet::{self, Head, PacketKind};
use super::socket::{Event, Stamped, wall_nanos};
use super::train::Train;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The time between two polls for late replies, and between two queries.
const POLL: Duration = Duration::from_millis(250);
/// The most queries that ask for a report after a loss. Each uses another source port, and so perhaps another path.
const REPORT_TRIES: usize = 4;
/// This many queries must go unanswered on a train's own port before the path counts as a black hole.
const BLACK_HOLE_TRIES: usize = 2;
/// The fewest probes with which a train is checked for a black hole. Shorter trains are too often lost whole by chance.
const BLACK_HOLE_TRAIN_MIN: u8 = 5;
/// The most queries that one train causes.
pub(crate) const QUERIES_MAX: u32 = (1 + REPORT_TRIES + BLACK_HOLE_TRIES) as u32;
/// A socket that expects more replies than this is not just polled, but read whenever a reply arrives, so that its
/// buffer cannot overflow.
const UNWATCHED_REPLIES_MAX: usize = 48;
/// Bounds the time spent on a flooded socket, in calls of `Stamped::drain`.
const DRAINS_MAX: usize = 64;
/// The most datagrams of one socket that are remembered until their send timestamps arrive.
const UNSTAMPED_MAX: usize = 4_096;

/// The parameters of a train.
#[derive(Debug, Clone, Copy)]
pub struct Order {
    /// The destination.
    pub to: SocketAddr,
    /// The index of the socket to send from, which selects the source port.
    pub socket: usize,
    /// The number of probes, from 1 to [`packet::TRAIN_MAX`].
    pub count: u8,
    /// The size of each probe's payload, in bytes.
    pub payload_bytes: usize,
    /// How long to wait for the last reply.
    pub timeout: Duration,
    /// How far the agent is already behind its schedule.
    pub late: Duration,
}

/// What became of a train.
#[derive(Debug, Default)]
pub struct Finished {
    /// The result of each probe.
    pub singles: Vec<ProbeResult>,
    /// True if the train's source port is a black hole: no probe got a reply, a query from another port was answered,
    /// and further queries from the train's port were not.
    pub is_black_holed: bool,
}

/// A train that was sent. Dropping this value makes the prober forget the train.
#[derive(Debug)]
pub struct InFlight<'a> {
    prober: &'a Prober,
    order: Order,
    head: Head,
    deadline: Instant,
}

/// One source port.
#[derive(Debug)]
struct Port {
    socket: Stamped,
    /// The number of replies that the socket may have to hold: one for each probe of this port's unfinished trains.
    expected: AtomicUsize,
    /// Wakes [`Prober::listen`] when `expected` exceeds [`UNWATCHED_REPLIES_MAX`].
    crowded: Notify,
}

/// The datagrams of one socket whose send timestamps the kernel has yet to deliver. `first` is the kernel's number for
/// the front entry. An entry has a probe's train and number, or `None` for a query.
#[derive(Debug, Default)]
struct Unstamped {
    first: u32,
    of: VecDeque<Option<(u64, u8)>>,
}

#[derive(Debug, Default)]
struct State {
    /// The unfinished trains, by ID.
    running: HashMap<u64, Train>,
    /// One entry for each of the prober's ports.
    unstamped: Vec<Unstamped>,
    /// The buffer in which each outgoing datagram is built.
    bytes: Vec<u8>,
}

/// The prober's sockets, and the trains in progress.
#[derive(Debug)]
pub struct Prober {
    ports: Vec<Port>,
    state: Mutex<State>,
    /// A random ID that each datagram carries, by which the prober recognises the responses that are meant for it.
    identity: u64,
}

impl Prober {
    /// Binds this many sockets, on ports starting at `first_port`, or on free ports if that is 0.
    ///
    /// # Errors
    /// If a socket cannot be bound.
    pub fn bind(is_ipv4: bool, first_port: u16, ports: u16) -> io::Result<Arc<Prober>> {
        let ip = if is_ipv4 { IpAddr::V4(Ipv4Addr::UNSPECIFIED) } else { IpAddr::V6(Ipv6Addr::UNSPECIFIED) };
        let port = |nth: u16| if first_port == 0 { 0 } else { first_port.saturating_add(nth) };
        let sockets = (0..ports.max(1))
            .map(|nth| Stamped::bind(SocketAddr::new(ip, port(nth))))
            .collect::<io::Result<Vec<_>>>()?;
        let unstamped = sockets.iter().map(|_| Unstamped::default()).collect();
        let state = Mutex::new(State { unstamped, ..State::default() });
        let port = |socket| Port { socket, expected: AtomicUsize::new(0), crowded: Notify::new() };
        Ok(Arc::new(Prober { ports: sockets.into_iter().map(port).collect(), state, identity: rand::random() }))
    }

    /// Keeps one socket's buffer from overflowing between two polls. While the socket expects more than
    /// `UNWATCHED_REPLIES_MAX` replies, reads each reply as it arrives. Runs for ever.
    ///
    /// # Errors
    /// If the socket cannot be waited for.
    pub async fn listen(self: Arc<Self>, socket: usize) -> io::Result<()> {
        let Some(port) = self.ports.get(socket) else { return Ok(()) };
        loop {
            port.crowded.notified().await;
            let watched = port.socket.watch()?;
            while port.expected.load(Ordering::Relaxed) > UNWATCHED_REPLIES_MAX {
                watched.events(|event| self.take(socket, event)).await?;
            }
        }
    }

    /// Sends a train, followed by a query. The report that answers the query says exactly how long each probe stayed at
    /// the target, which is subtracted from the round-trip time.
    pub fn send(&self, order: Order) -> InFlight<'_> {
        let count = order.count.clamp(1, packet::TRAIN_MAX);
        let order = Order { socket: order.socket % self.ports.len(), count, ..order };
        let port = &self.ports[order.socket];
        // Empty the receive buffer first, since stray datagrams may have piled up since the port was last used.
        self.drain(order.socket);
        if port.expected.fetch_add(count.into(), Ordering::Relaxed) + usize::from(count) > UNWATCHED_REPLIES_MAX {
            port.crowded.notify_one();
        }
        let head = Head { kind: PacketKind::Probe, count, number: 0, prober: self.identity, train: rand::random() };
        let mut state = self.state.lock();
        let mut train = Train::new(count);
        for number in 0..count {
            packet::write_probe(Head { number, ..head }, order.payload_bytes, &mut state.bytes);
            let at = wall_nanos();
            let since = Instant::now();
            let is_taken = port.socket.send(&state.bytes, order.to).is_ok();
            train.sent(at, since, is_taken);
            state.unstamped[order.socket].expect(is_taken, Some((head.train, number)));
        }
        state.running.insert(head.train, train);
        drop(state);
        self.query(order.socket, head, order.to);
        port.socket.stamps(|event| self.take(order.socket, event));
        InFlight { prober: self, order, head, deadline: Instant::now() + order.timeout }
    }

    fn drain(&self, socket: usize) {
        _ = (0..DRAINS_MAX).any(|_| self.ports[socket].socket.drain(|event| self.take(socket, event)));
    }

    /// Passes a send timestamp, a reply or a report to the train that it belongs to.
    fn take(&self, socket: usize, event: Event<'_>) {
        let mut state = self.state.lock();
        match event {
            Event::Sent(number, stamp) => {
                if let Some((train, number)) = state.unstamped[socket].take(number)
                    && let Some(train) = state.running.get_mut(&train)
                {
                    train.left(number, stamp);
                }
            }
            // The sender is not checked: a host with several addresses may reply from another one.
            Event::Received(bytes, _, stamp) => {
                if let Some(head) = packet::read_head(bytes)
                    && head.prober == self.identity
                    && matches!(head.kind, PacketKind::Reply | PacketKind::Report)
                    && let Some(heard) = packet::read_heard(head, bytes)
                    && let Some(train) = state.running.get_mut(&head.train)
                {
                    // A reply without a kernel timestamp still counts as received. It gets the arrival time 0, which is
                    // before the probe was sent, so no round-trip time is computed for it.
                    train.heard(head, &heard, stamp.unwrap_or(0), Instant::now());
                }
            }
        }
    }

    fn query(&self, socket: usize, head: Head, to: SocketAddr) {
        let mut state = self.state.lock();
        packet::write_query(head, &mut state.bytes);
        let is_taken = self.ports[socket].socket.send(&state.bytes, to).is_ok();
        state.unstamped[socket].expect(is_taken, None);
    }
}

impl InFlight<'_> {
    /// Whether every probe has its reply by now.
    pub fn is_complete(&self) -> bool {
        self.train(|train| train.is_complete()) || {
            self.prober.drain(self.order.socket);
            self.train(|train| train.is_complete())
        }
    }

    /// Waits for the replies until the timeout, then asks the responder about the missing ones. If the responder
    /// reports but no reply has come at all, also checks whether the train's own port is a black hole.
    pub async fn finish(self) -> Finished {
        while !self.is_complete() && Instant::now() < self.deadline {
            tokio::time::sleep_until(self.deadline.min(Instant::now() + POLL).into()).await;
        }
        let late = self.order.late.max(Instant::now().saturating_duration_since(self.deadline));
        let own = self.order.socket;
        let ports = &self.prober.ports;
        let others: [usize; REPORT_TRIES] = std::array::from_fn(|nth| (own + 1 + nth) % ports.len());
        let has_report = !self.is_complete() && self.ask(&others).await;
        let singles = self.train(|train| train.singles(ports[own].socket.port(), late));
        let is_suspect =
            has_report && self.order.count >= BLACK_HOLE_TRAIN_MIN && self.train(|train| train.is_silent());
        Finished { singles, is_black_holed: is_suspect && !self.ask(&[own; BLACK_HOLE_TRIES]).await }
    }

    /// Sends a query from each of `sockets` in turn, until a report arrives. Returns false if none does.
    async fn ask(&self, sockets: &[usize]) -> bool {
        self.train(Train::expect_report);
        for socket in sockets {
            self.prober.query(*socket, self.head, self.order.to);
            tokio::time::sleep(POLL).await;
            // Drain the train's own socket last, because the replies arrive there. A responder that was stalled sends
            // its replies just before the report. In the other order, both could arrive between the two reads, and the
            // replies would count as lost.
            sockets.iter().chain([&self.order.socket]).for_each(|socket| self.prober.drain(*socket));
            if self.train(|train| train.has_report()) {
                return true;
            }
        }
        false
    }

    fn train<T: Default>(&self, with: impl FnOnce(&mut Train) -> T) -> T {
        self.prober.state.lock().running.get_mut(&self.head.train).map(with).unwrap_or_default()
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.prober.state.lock().running.remove(&self.head.train);
        self.prober.ports[self.order.socket].expected.fetch_sub(self.order.count.into(), Ordering::Relaxed);
    }
}

impl Unstamped {
    /// Records a datagram that was just sent. If the kernel refused it (`is_taken` is false), the kernel's numbering
    /// restarts at 0, so all entries are forgotten.
    fn expect(&mut self, is_taken: bool, of: Option<(u64, u8)>) {
        if !is_taken {
            *self = Unstamped::default();
            return;
        }
        self.of.push_back(of);
        if self.of.len() > UNSTAMPED_MAX {
            self.of.pop_front();
            self.first = self.first.wrapping_add(1);
        }
    }

    /// Removes the datagram that the kernel has given this number. Returns its train's ID and its number in the train,
    /// or `None` for a query or an unknown datagram.
    fn take(&mut self, number: u32) -> Option<(u64, u8)> {
        let at = number.wrapping_sub(self.first) as usize;
        if at >= self.of.len() {
            return None;
        }
        // The kernel delivers timestamps in the order of sending, so the datagrams before this one will never get
        // theirs.
        self.of.drain(..at);
        self.first = number.wrapping_add(1);
        self.of.pop_front().flatten()
    }
}
