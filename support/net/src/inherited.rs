//! The sockets that a service manager passes to this process (`LISTEN_FDS`). The manager keeps them open during a
//! restart.
//!
//! Each socket is found by its type and address, so the configuration alone decides what a socket is for.
use socket2::{SockAddr, Socket, Type};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{FromRawFd, RawFd};
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// The first inherited descriptor, which follows standard input, output and error.
const FIRST_DESCRIPTOR: RawFd = 3;

static SOCKETS: OnceLock<Vec<Inherited>> = OnceLock::new();

struct Inherited {
    socket: Socket,
    kind: Type,
    address: SockAddr,
    is_used: AtomicBool,
}

/// Takes over the sockets that were passed to this process, so that their addresses are not bound again. Call this
/// before the process opens any file.
pub fn inherit_sockets() {
    SOCKETS.get_or_init(|| {
        let number = |name| std::env::var(name).ok()?.parse::<u32>().ok();
        // Check the process ID, since child processes inherit the variables too.
        let is_for_this_process = number("LISTEN_PID") == Some(std::process::id());
        let count = if is_for_this_process { number("LISTEN_FDS").unwrap_or(0) } else { 0 };
        // The descriptors are consecutive. Stop at the first that is not open, and close any that is not a socket.
        (FIRST_DESCRIPTOR..).take(count as usize).map_while(adopt).filter_map(Inherited::new).collect()
    });
}

/// Takes ownership of an inherited descriptor; `None` if the descriptor is not open.
#[expect(unsafe_code, reason = "an inherited descriptor is only a number")]
fn adopt(descriptor: RawFd) -> Option<Socket> {
    // SAFETY: `fcntl` fails for a number that is not open. An open one was passed to this process, and is adopted once.
    unsafe { (libc::fcntl(descriptor, libc::F_SETFD, libc::FD_CLOEXEC) == 0).then(|| Socket::from_raw_fd(descriptor)) }
}

fn all() -> impl Iterator<Item = &'static Inherited> {
    SOCKETS.get().into_iter().flatten()
}

impl Inherited {
    fn new(socket: Socket) -> Option<Inherited> {
        let kind = socket.r#type().ok()?;
        let address = socket.local_addr().ok()?;
        Some(Inherited { socket, kind, address, is_used: AtomicBool::new(false) })
    }

    /// True if the socket is bound to `address`. For a port without an address, systemd makes one IPv6 socket that
    /// accepts IPv4 too.
    fn is_bound_to(&self, address: SocketAddr) -> bool {
        self.address.as_socket().is_some_and(|bound| {
            let is_dual_stack =
                bound.ip().is_unspecified() && bound.is_ipv6() && !self.socket.only_v6().unwrap_or(true);
            bound.port() == address.port()
                && (bound.ip() == address.ip() || (is_dual_stack && address.ip().is_unspecified()))
        })
    }

    fn describe(&self) -> String {
        let is_stream = self.kind == Type::STREAM;
        match (self.address.as_socket(), self.address.as_pathname()) {
            (Some(address), _) => format!("{} {address}", if is_stream { "TCP" } else { "UDP" }),
            (_, Some(path)) => {
                format!("the {} socket {}", if is_stream { "stream" } else { "datagram" }, path.display())
            }
            _ => "a socket without an address or a path".to_owned(),
        }
    }
}

/// The unused inherited sockets that match. Each socket is marked as used when the iterator yields it.
fn take(kind: Type, matches: impl Fn(&Inherited) -> bool) -> impl Iterator<Item = io::Result<Socket>> {
    let matching = all().filter(move |inherited| inherited.kind == kind && matches(inherited));
    matching.filter_map(|inherited| {
        let was_used = inherited.is_used.swap(true, Ordering::Relaxed);
        if was_used { None } else { Some(inherited.socket.try_clone()) }
    })
}

/// The inherited sockets with this address. With `ReusePort=`, there can be several.
pub fn at(kind: Type, address: SocketAddr) -> impl Iterator<Item = io::Result<Socket>> {
    take(kind, move |inherited| inherited.is_bound_to(address))
}

/// If `address` is a wildcard address, the inherited UDP sockets that have its port on a single interface. `[::]` covers
/// IPv4 too, unless `is_ipv6_only`.
pub fn within(address: SocketAddr, is_ipv6_only: bool) -> impl Iterator<Item = io::Result<Socket>> {
    let covers = move |bound: SocketAddr| {
        let has_family = if bound.is_ipv4() { !is_ipv6_only } else { address.is_ipv6() };
        address.ip().is_unspecified() && bound.port() == address.port() && has_family
    };
    take(Type::DGRAM, move |inherited| inherited.address.as_socket().is_some_and(covers))
}

/// The inherited socket at this path, after resolving symbolic links: `/var/run` is `/run`.
pub fn at_path(kind: Type, path: &Path) -> io::Result<Option<Socket>> {
    let Ok(path) = path.canonicalize() else { return Ok(None) };
    let is_same_path = |bound: &Path| bound.canonicalize().is_ok_and(|bound| bound == path);
    take(kind, |inherited| inherited.address.as_pathname().is_some_and(is_same_path)).next().transpose()
}

/// True if the TCP socket at this address is inherited, so connections that this process does not accept wait for the
/// next process.
pub fn outlives_process(address: SocketAddr) -> bool {
    all().any(|inherited| inherited.kind == Type::STREAM && inherited.is_bound_to(address))
}

/// After an "address in use" error, logs the inherited sockets of the same kind and port. The error alone would
/// mislead, since the process that holds the port is this one.
pub fn explain(error: &io::Error, kind: Type, address: SocketAddr) {
    if error.kind() != io::ErrorKind::AddrInUse {
        return;
    }
    for inherited in all().filter(|inherited| inherited.kind == kind) {
        if inherited.address.as_socket().is_some_and(|bound| bound.port() == address.port()) {
            let name = inherited.describe();
            tracing::error!("systemd passes {name}, not {address}: the socket unit needs the configured address");
        }
    }
}

/// A warning for each socket that was passed to this process, and that no setting has asked for.
pub fn unused_sockets() -> Vec<String> {
    let mut warnings = Vec::new();
    for inherited in all().filter(|inherited| !inherited.is_used.load(Ordering::Relaxed)) {
        let name = inherited.describe();
        warnings.push(format!(
            "systemd passes {name}, which is not in the configuration, so nothing reads it: correct the socket unit"
        ));
    }
    warnings
}
