//! Sends datagrams to one destination, on the sender thread. Failed sends are not retried: the listener sees a gap in
//! the sequence.
//!
//! An [`Outlet`] opens its socket at the first send, and then adapts to three kinds of trouble:
//!
//! - The socket is full. The outlet waits briefly for room, but only once until the socket accepts a datagram again.
//! - A send fails. The outlet opens a new socket, unless the last attempt to open one was recent.
//! - A hostname gets a new address. The outlet looks the name up every five seconds, in another thread, and keeps
//!   sending to the old address until an answer no longer includes it.
//!
//! The targets `Stderr`, `Capture`, which keeps datagrams for tests, and `Noop`, which discards them, have no socket.
use super::moves::Moves;
use crate::destination::{Destination, Target};
use crate::stderr;
use metlog_wire::limits::DATAGRAM_BYTES_MAX;
use socket2::SockRef;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
#[cfg(unix)]
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError, sync_channel};
use std::time::{Duration, Instant};

/// How often a hostname is looked up, and how long until a UDP socket is reopened after an error.
const REOPEN_UDP_AFTER: Duration = Duration::from_secs(5);
/// After an error on a Unix socket, how long until its path is opened again. A listener that restarts creates a new
/// socket at the same path.
const REOPEN_UNIX_AFTER: Duration = Duration::from_millis(100);
/// How long the sender thread waits for a DNS lookup. If the lookup takes longer, sends fail until the answer arrives.
const LOOK_UP_WAIT: Duration = Duration::from_millis(50);
/// How long the sender thread waits for a destination's first DNS lookup. This is longer than [`LOOK_UP_WAIT`], so that
/// a process's start-up messages, and everything that a short-lived process sends, are not lost to a slow resolver.
const FIRST_LOOK_UP_WAIT: Duration = Duration::from_secs(1);
/// How long to wait for room in a full socket. If the wait is in vain, later sends do not wait at all until the socket
/// accepts a datagram again.
const CONGESTION_WAIT: Duration = Duration::from_millis(20);

#[cfg(unix)]
const ENOBUFS: i32 = libc::ENOBUFS;
/// Winsock's `WSAENOBUFS`.
#[cfg(not(unix))]
const ENOBUFS: i32 = 10_055;

#[derive(Debug)]
enum Socket {
    Udp(UdpSocket),
    #[cfg(unix)]
    Unix(UnixDatagram),
}

/// The addresses that a lookup has found, the preferred one first.
type Answer = io::Result<Vec<SocketAddr>>;

/// Tells callers whether the sender thread is waiting for a socket or a repeated DNS lookup, so that they do not wait
/// for the thread.
#[derive(Debug, Clone, Default)]
pub(super) struct Blocked(Arc<AtomicBool>);

impl Blocked {
    pub(super) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Sets the flag while `wait` runs.
    pub(super) fn during<T>(&self, wait: impl FnOnce() -> T) -> T {
        self.0.store(true, Ordering::Relaxed);
        let result = wait();
        self.0.store(false, Ordering::Relaxed);
        result
    }
}

/// One destination and its socket, opened when it is first needed.
#[derive(Debug)]
pub(super) struct Outlet {
    destination: Destination,
    socket: Option<Socket>,
    /// When the last attempt to open the socket, or to look up its hostname, began.
    opened_at: Option<Instant>,
    /// The pending DNS lookup. It runs in its own thread, so a resolver that does not answer holds up no other outlet.
    looking_up: Option<Receiver<Answer>>,
    /// True once a lookup of the hostname has been started.
    looked_up: bool,
    /// True if a send has failed since a lookup last replaced the socket.
    has_failed: bool,
    /// True if the socket stayed full for [`CONGESTION_WAIT`], and has not taken a datagram since.
    congested: bool,
    /// The destination's former addresses. When the address changes, `Moves` tells the new listener which sequence
    /// numbers went elsewhere, so that they do not count as lost. `None` for statsd lines, whose datagrams are not
    /// numbered.
    moves: Option<Moves>,
    pub blocked: Blocked,
}

impl Outlet {
    pub(super) fn new(destination: Destination) -> Outlet {
        Outlet {
            destination,
            socket: None,
            opened_at: None,
            looking_up: None,
            looked_up: false,
            has_failed: false,
            congested: false,
            moves: None,
            blocked: Blocked::default(),
        }
    }

    /// An outlet for datagrams with sequence numbers, which notifies the new listener when the destination's address
    /// changes.
    pub(super) fn with_moves(destination: Destination, moves: Moves) -> Outlet {
        Outlet { moves: Some(moves), ..Outlet::new(destination) }
    }

    /// Sends a datagram of messages. Returns false if the socket refused it.
    pub(super) fn send_messages(&mut self, bytes: &[u8]) -> bool {
        if let Target::Capture(captured) = &self.destination.0 {
            captured.keep_datagram(bytes);
            return true;
        }
        if let Target::Stderr = self.destination.0 {
            return stderr::print_messages(bytes);
        }
        let is_sent = self.send(bytes);
        if let Some(moves) = &mut self.moves {
            moves.sequence += 1;
        }
        is_sent
    }

    /// Sends a datagram of statsd lines. Returns false if the socket refused it.
    pub(super) fn send_lines(&mut self, bytes: &[u8]) -> bool {
        if let Target::Capture(captured) = &self.destination.0 {
            captured.keep_lines(bytes);
            return true;
        }
        if let Target::Stderr = self.destination.0 {
            return stderr::print_lines(bytes);
        }
        self.send(bytes)
    }

    /// True if the destination is a socket. The destinations for tests lose nothing.
    pub(super) fn is_network(&self) -> bool {
        self.destination.is_socket()
    }

    /// Sends a heartbeat. A capturing destination gets none, because heartbeats hold no messages.
    pub(super) fn send_heartbeat(&mut self, bytes: &[u8]) {
        if self.is_network() {
            self.send(bytes);
        }
    }

    /// Sends a datagram of any kind, and updates the outlet's state from the result. Returns false on failure.
    fn send(&mut self, bytes: &[u8]) -> bool {
        if let Target::Noop = self.destination.0 {
            return true;
        }
        self.follow_name();
        let mut sent = self.try_send(bytes);
        if matches!(&sent, Err(error) if error.kind() == ErrorKind::ConnectionRefused) {
            // On UDP, `ConnectionRefused` reports the failure of an earlier datagram, and the current one was not sent.
            // On a Unix socket, the listener may have restarted at the same path. In both cases a second attempt may
            // work.
            self.reconnect_if_due();
            sent = self.try_send(bytes);
        }
        match &sent {
            Ok(()) => self.congested = false,
            Err(error) if error.kind() == ErrorKind::WouldBlock => self.congested = true,
            Err(_) => self.reconnect_if_due(),
        }
        sent.is_ok()
    }

    /// Opens the socket if that is due, and sends. Waits up to [`CONGESTION_WAIT`] if the socket is full.
    fn try_send(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.socket.is_none() {
            if self.looking_up.is_none() && !self.may_reopen() {
                return Err(ErrorKind::NotConnected.into());
            }
            self.socket = Some(self.open()?);
        }
        let Some(socket) = &self.socket else { return Err(ErrorKind::NotConnected.into()) };
        let give_up_at = Instant::now() + CONGESTION_WAIT;
        loop {
            match socket.send(bytes) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if is_full(&error) && !self.congested && Instant::now() < give_up_at => {
                    self.blocked.during(|| std::thread::sleep(Duration::from_millis(1)));
                }
                Err(error) if is_full(&error) => return Err(ErrorKind::WouldBlock.into()),
                sent => return sent.map(drop),
            }
        }
    }

    /// Opens the socket. For a hostname, fails with `NotConnected` while the DNS lookup is still pending.
    fn open(&mut self) -> io::Result<Socket> {
        let is_new_attempt = self.looking_up.is_none();
        if is_new_attempt {
            self.opened_at = Some(Instant::now());
        }
        match &self.destination.0 {
            Target::Udp { host, port } => match host.parse::<IpAddr>() {
                Ok(address) => open_udp((address, *port).into()),
                Err(_) => {
                    let looking_up = match self.looking_up.take() {
                        Some(looking_up) => looking_up,
                        None => look_up(host.clone(), *port)?,
                    };
                    self.open_when_resolved(looking_up, is_new_attempt)
                }
            },
            #[cfg(unix)]
            Target::Unix(path) => {
                let socket = UnixDatagram::unbound()?;
                socket.set_nonblocking(true)?;
                allow_long_datagrams(&SockRef::from(&socket));
                socket.connect(path)?;
                Ok(Socket::Unix(socket))
            }
            _ => Err(ErrorKind::Unsupported.into()),
        }
    }

    /// Opens a UDP socket to the address that a DNS lookup gives. Only a lookup that has just started is waited for. A
    /// lookup that is still pending is kept for the next send.
    fn open_when_resolved(&mut self, looking_up: Receiver<Answer>, is_new_attempt: bool) -> io::Result<Socket> {
        let answer = if !is_new_attempt {
            looking_up.recv_timeout(Duration::ZERO)
        } else if self.looked_up {
            self.blocked.during(|| looking_up.recv_timeout(LOOK_UP_WAIT))
        } else {
            // Callers may pause meanwhile, because a loop fills the pool faster than even a local resolver answers.
            looking_up.recv_timeout(FIRST_LOOK_UP_WAIT)
        };
        self.looked_up = true;
        match answer {
            Ok(addresses) => open_udp(*addresses?.first().ok_or(ErrorKind::NotFound)?),
            Err(RecvTimeoutError::Timeout) => {
                self.looking_up = Some(looking_up);
                Err(ErrorKind::NotConnected.into())
            }
            Err(RecvTimeoutError::Disconnected) => Err(ErrorKind::NotFound.into()),
        }
    }

    /// Keeps the socket of a hostname up to date with DNS, because a host that has gone away returns no errors. Starts
    /// a background lookup when one is due. Once the answer is there, replaces the socket if the name no longer has the
    /// socket's address, or if a send has failed. If the lookup fails, the old address stays.
    ///
    /// Returns when to call again, even without anything to send: the first datagram after a pause must not go to an
    /// old address. Returns `None`, and does nothing, unless the destination is a hostname with an open UDP socket.
    pub(super) fn follow_name(&mut self) -> Option<Duration> {
        let Target::Udp { host, port } = &self.destination.0 else { return None };
        let Some(Socket::Udp(socket)) = &self.socket else { return None };
        // An IP address is never looked up.
        if !self.looked_up {
            return None;
        }
        // `None` means that no lookup is pending. Otherwise `try_recv` polls the lookup, whose answer may itself be an
        // error.
        match self.looking_up.as_ref().map(Receiver::try_recv) {
            // No lookup is pending, and the last one is old.
            None if self.may_reopen() => {
                self.opened_at = Some(Instant::now());
                self.looking_up = look_up(host.clone(), *port).ok();
            }
            // The last lookup is recent, or is still pending.
            None | Some(Err(TryRecvError::Empty)) => {}
            Some(answer) => {
                self.looking_up = None;
                let found = answer.ok().and_then(Result::ok).unwrap_or_default();
                let current = socket.peer_addr().ok();
                // A resolver may rotate its answers, so their order is no reason to move.
                let stays = found.is_empty() || current.is_some_and(|address| found.contains(&address));
                let address = if stays { current } else { found.first().copied() };
                let reopen_at = if !stays || self.has_failed { address } else { None };
                if let Some(Ok(opened)) = reopen_at.map(open_udp) {
                    self.has_failed = false;
                    if let (Some(moves), Socket::Udp(new)) = (&mut self.moves, &opened) {
                        moves.announce(socket, new);
                    }
                    self.socket = Some(opened);
                }
            }
        }
        let due_in = REOPEN_UDP_AFTER.saturating_sub(self.opened_at?.elapsed());
        Some(due_in.max(LOOK_UP_WAIT))
    }

    /// True if enough time has passed since the last attempt to open the socket.
    fn may_reopen(&self) -> bool {
        let after = if let Target::Unix(_) = self.destination.0 { REOPEN_UNIX_AFTER } else { REOPEN_UDP_AFTER };
        self.opened_at.is_none_or(|opened_at| opened_at.elapsed() >= after)
    }

    /// Handles a failed send by closing the socket, so that the next send reopens it. A socket that is still new stays
    /// open, and so does that of a hostname, which the next lookup replaces.
    fn reconnect_if_due(&mut self) {
        self.has_failed = true;
        let is_hostname = self.follow_name().is_some();
        if !is_hostname && self.may_reopen() {
            self.socket = None;
        }
    }
}

/// True if a send failed for lack of room: `WouldBlock` from a Unix socket whose receiver is full, or `ENOBUFS` from a
/// network device whose queue is full.
fn is_full(error: &io::Error) -> bool {
    error.kind() == ErrorKind::WouldBlock || error.raw_os_error() == Some(ENOBUFS)
}

impl Socket {
    fn send(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Socket::Udp(socket) => socket.send(bytes),
            #[cfg(unix)]
            Socket::Unix(socket) => socket.send(bytes),
        }
    }
}

/// Enlarges a small send buffer. macOS and the BSDs reject a datagram that is larger than the send buffer, which there
/// is at most 9,216 bytes by default.
fn allow_long_datagrams(socket: &SockRef<'_>) {
    let needed = 2 * DATAGRAM_BYTES_MAX;
    if socket.send_buffer_size().is_ok_and(|bytes| bytes < needed) {
        // If this fails, long datagrams count as send errors.
        let _ = socket.set_send_buffer_size(needed);
    }
}

fn open_udp(address: SocketAddr) -> io::Result<Socket> {
    let any: SocketAddr = match address {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(any)?;
    socket.set_nonblocking(true)?;
    allow_long_datagrams(&SockRef::from(&socket));
    socket.connect(address)?;
    Ok(Socket::Udp(socket))
}

/// Resolves a hostname in a new thread, which ends after sending the answer.
fn look_up(host: String, port: u16) -> io::Result<Receiver<Answer>> {
    let (sender, receiver) = sync_channel(1);
    std::thread::Builder::new()
        .name("metlog-resolver".into())
        .spawn(move || drop(sender.send(resolve(&host, port))))?;
    Ok(receiver)
}

/// The usable addresses of a host. Blocks until the resolver answers.
fn resolve(host: &str, port: u16) -> Answer {
    // Connecting a UDP socket sends nothing.
    Ok(usable((host, port).to_socket_addrs()?, |address| open_udp(address).is_ok()))
}

/// A name's IPv4 addresses, on which listeners wait by default, or its IPv6 addresses if only those have a route.
fn usable(found: impl Iterator<Item = SocketAddr>, has_route: impl Fn(SocketAddr) -> bool) -> Vec<SocketAddr> {
    let (four, six): (Vec<_>, Vec<_>) = found.partition(SocketAddr::is_ipv4);
    match (four.first(), six.first()) {
        (Some(&first), Some(_)) if has_route(first) => four,
        (Some(_), Some(&first)) if has_route(first) => six,
        _ => [four, six].concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn received(socket: &UdpSocket) -> Vec<u8> {
        socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        let mut bytes = [0; 128];
        let length = socket.recv(&mut bytes).unwrap();
        bytes[..length].to_vec()
    }

    #[test]
    fn udp_over_both_protocols() {
        for any in ["127.0.0.1:0", "[::1]:0"] {
            let Ok(listener) = UdpSocket::bind(any) else { continue }; // a host without IPv6
            let mut outlet = Outlet::new(listener.local_addr().unwrap().into());
            assert!(outlet.send_lines(b"a:1|c"));
            assert_eq!(received(&listener), b"a:1|c", "{any}");
        }
    }

    #[test]
    fn a_name_has_the_addresses_of_the_family_with_a_route() {
        let vectors = std::fs::read("../schemas/examples/client.hosts.json").unwrap();
        let vectors: serde_json::Value = serde_json::from_slice(&vectors).unwrap();
        for case in vectors["addresses"].as_array().unwrap() {
            let addresses = |key: &str| -> Vec<SocketAddr> {
                let texts = case[key].as_array().unwrap().iter();
                texts.map(|text| SocketAddr::new(text.as_str().unwrap().parse().unwrap(), 1)).collect()
            };
            let chosen = usable(addresses("found").into_iter(), |address| addresses("routes").contains(&address));
            assert_eq!(chosen, addresses("usable"), "{case}");
        }
    }

    #[test]
    fn a_name_is_looked_up() {
        let listener = UdpSocket::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let mut outlet = Outlet::new(Destination::from(format!("localhost:{port}")));
        let deadline = Instant::now() + Duration::from_secs(10);
        while !outlet.send_lines(b"a:1|c") {
            assert!(Instant::now() < deadline, "never looked up");
            std::thread::yield_now();
        }
        assert_eq!(received(&listener), b"a:1|c");
    }

    /// Scenario: the name moves while the old address still accepts datagrams; later a lookup fails.
    #[test]
    fn look_up_follows_a_change_and_keeps_the_last_good_address() {
        let [old, new] = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        let mut outlet = Outlet::new(Destination::from(format!("localhost:{}", new.local_addr().unwrap().port())));
        outlet.socket = open_udp(old.local_addr().unwrap()).ok();
        outlet.looked_up = true;
        outlet.opened_at = Instant::now().checked_sub(REOPEN_UDP_AFTER);
        assert!(outlet.send_lines(b"meanwhile"));
        assert_eq!(received(&old), b"meanwhile");
        while outlet.looking_up.is_some() {
            std::thread::yield_now();
            assert!(outlet.send_lines(b"moved"));
        }
        assert_eq!(received(&new), b"moved");
        outlet.looking_up = Some(sync_channel(1).1);
        assert!(outlet.send_lines(b"kept"));
        assert_eq!(received(&new), b"kept");
    }

    #[test]
    fn a_name_is_followed_while_nothing_is_sent() {
        let [old, new] = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        let mut outlet = Outlet::new(Destination::from(format!("localhost:{}", new.local_addr().unwrap().port())));
        assert_eq!(outlet.follow_name(), None, "an unused destination needs no lookups");
        outlet.socket = open_udp(old.local_addr().unwrap()).ok();
        outlet.looked_up = true;
        outlet.opened_at = Instant::now().checked_sub(Duration::from_secs(5));
        assert!(outlet.follow_name().unwrap() <= Duration::from_secs(5));
        while outlet.looking_up.is_some() {
            std::thread::yield_now();
            outlet.follow_name();
        }
        assert!(outlet.send_lines(b"after the pause"));
        assert_eq!(received(&new), b"after the pause");
    }

    /// Scenario: a name has two addresses, whose order changes with each lookup; later a send fails.
    /// Guarantees: the outlet keeps its listener, and keeps its socket until the failure.
    #[test]
    fn rotating_answers_change_neither_listener_nor_socket() {
        let listeners = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        let [first, second] = listeners.each_ref().map(|listener| listener.local_addr().unwrap());
        let mut outlet = Outlet::new(first.into());
        assert!(outlet.send_lines(b"a:1|c"));
        outlet.looked_up = true;
        let ends_after = |outlet: &mut Outlet, addresses: &[SocketAddr]| {
            let (answer, receiver) = sync_channel(1);
            answer.send(Ok(addresses.to_vec())).unwrap();
            outlet.looking_up = Some(receiver);
            outlet.follow_name();
            let Some(Socket::Udp(socket)) = &outlet.socket else { panic!("it stays open") };
            (socket.local_addr().unwrap(), socket.peer_addr().unwrap())
        };
        let (source, _) = ends_after(&mut outlet, &[first, second]);
        assert_eq!(ends_after(&mut outlet, &[second, first]), (source, first));
        assert_eq!(ends_after(&mut outlet, &[]), (source, first));
        assert!(!outlet.send_lines(&vec![0; 70_000]));
        let (new_source, peer) = ends_after(&mut outlet, &[second, first]);
        assert!(new_source != source && peer == first);
        assert_eq!(ends_after(&mut outlet, &[first]), (new_source, first));
        assert_eq!(ends_after(&mut outlet, &[second]).1, second);
    }

    /// Scenario: the first lookup of a name does not answer while the sender thread waits.
    #[test]
    fn callers_may_pause_for_the_first_lookup() {
        let mut outlet = Outlet::new(Destination::from("localhost:9"));
        let blocked = outlet.blocked.clone();
        let (_answer, looking_up) = sync_channel(1);
        let sender = std::thread::spawn(move || outlet.open_when_resolved(looking_up, true));
        while !sender.is_finished() {
            assert!(!blocked.is_set());
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    #[test]
    fn a_new_address_is_told_what_went_elsewhere() {
        let listeners = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        let address = |at: usize| listeners[at].local_addr().unwrap();
        let moves = Moves::new(metlog_wire::v1::Encoder::new(1_432, 9, 1, "h", "l", None));
        let mut outlet = Outlet::with_moves(address(0).into(), moves);
        assert!(outlet.send_messages(b"first"));
        assert_eq!(received(&listeners[0]), b"first");
        outlet.looked_up = true;
        for (at, next, left_at) in [(1, 1, 0), (0, 2, 1), (1, 3, 2)] {
            let (answer, receiver) = sync_channel(1);
            answer.send(Ok(vec![address(at)])).unwrap();
            outlet.looking_up = Some(receiver);
            assert!(outlet.send_messages(b"moved"));
            for _ in 0..3 {
                let bytes = received(&listeners[at]);
                let notice = metlog_wire::v1::Datagram::decode(&bytes).unwrap();
                assert_eq!((notice.heartbeat.unwrap().next, notice.header.dropped), (next, left_at + 1));
            }
            assert_eq!(received(&listeners[at]), b"moved");
        }
    }

    #[test]
    fn a_listener_that_comes_back_misses_nothing_that_was_sent_afterwards() {
        let listener = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mut outlet = Outlet::new(address.into());
        // While the listener's socket is connected to another peer, it refuses datagrams as if it were closed, but no
        // other process can take its port.
        listener.connect("127.0.0.1:1").unwrap();
        for _ in 0..5 {
            outlet.send_messages(b"lost");
        }
        let Some(Socket::Udp(socket)) = &outlet.socket else { panic!("it stays open") };
        listener.connect(socket.local_addr().unwrap()).unwrap();
        assert!(outlet.send_messages(b"found"), "an old ICMP error is not about this datagram");
        assert_eq!(received(&listener), b"found");
    }

    #[test]
    fn a_small_send_buffer_is_enlarged() {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let socket = SockRef::from(&socket);
        socket.set_send_buffer_size(9_216).unwrap();
        allow_long_datagrams(&socket);
        assert!(socket.send_buffer_size().unwrap() > DATAGRAM_BYTES_MAX);
    }

    #[cfg(unix)]
    #[test]
    fn a_full_unix_socket_refuses_and_is_waited_for_once() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("socket");
        let listener = UnixDatagram::bind(&path).unwrap();
        let mut outlet = Outlet::new(Destination::unix(&path));
        let mut sent = 0;
        while outlet.send_lines(b"a:1|c") {
            sent += 1;
            assert!(sent < 1_000_000, "a Unix socket's queue has a bound");
        }
        assert!(outlet.congested && sent > 0);
        assert!(!outlet.send_lines(b"a:1|c"));
        listener.recv(&mut [0; 8]).unwrap();
        assert!(outlet.send_lines(b"a:1|c") && !outlet.congested);
    }

    #[cfg(unix)]
    #[test]
    fn a_unix_listener_may_restart() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("socket");
        let mut outlet = Outlet::new(Destination::unix(&path));
        assert!(!outlet.send_lines(b"too early"));
        let mut reached = |name: &[u8]| {
            let listener = UnixDatagram::bind(&path).unwrap();
            let deadline = Instant::now() + Duration::from_secs(10);
            while !outlet.send_lines(name) {
                assert!(Instant::now() < deadline, "never opened again");
                std::thread::yield_now();
            }
            let mut bytes = [0; 8];
            let length = listener.recv(&mut bytes).unwrap();
            assert_eq!(&bytes[..length], name);
            std::fs::remove_file(&path).unwrap();
        };
        reached(b"first");
        reached(b"second");
    }
}
