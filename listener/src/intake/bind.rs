//! Creates and binds sockets, sets their options, and reads back the buffer size and drop count from the kernel.
//!
//! An inherited socket is one that systemd has bound and passed to this process. systemd keeps the socket open during a
//! restart, so an inherited socket is always preferred to a new one.
use super::permissions;
use crate::config::UnixPermissions;
use metlog_net::{inherited, listen_tcp};
use nix::sys::socket::{self as kernel, sockopt};
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::time::Duration;

/// How often a receiver checks whether it should stop.
pub(crate) const RECEIVE_TIMEOUT: Duration = Duration::from_millis(400);
/// A UDP buffer of this size, as the kernel counts it, holds more than any link delivers in 1 ms. A receiver with such
/// a buffer can pause between reads.
const PAUSABLE_BUFFER_BYTES: usize = 4 << 20;

/// A bound datagram socket.
#[derive(Debug)]
pub(crate) struct Bound {
    /// The socket, blocking, with [`RECEIVE_TIMEOUT`].
    pub socket: Socket,
    /// The bound address, as text.
    pub address: String,
    /// Bytes of receive buffer that the kernel granted.
    pub receive_buffer: usize,
    /// True if the buffer holds a few ms of traffic, so nothing is lost while the receiver pauses.
    pub is_patient: bool,
    /// The kernel's drop count that earlier processes have already reported: see [`note_counted`].
    pub counted_drops: u32,
    /// True if the socket stays open during a restart.
    pub is_inherited: bool,
}

impl Bound {
    fn inherited(self) -> Bound {
        Bound { is_inherited: true, ..self }
    }
}

/// The sockets for a UDP address: the inherited sockets, or else a new one for each worker. `all` are the addresses of
/// its input. As for TCP, `[::]` takes IPv4 too, unless one of those is an IPv4 address with the same port.
///
/// # Errors
/// Kernel errors, with the address.
pub(crate) fn udp(
    mut address: SocketAddr,
    all: &[SocketAddr],
    workers: usize,
    receive_buffer: usize,
) -> io::Result<Vec<Bound>> {
    let is_ipv6_only = address.is_ipv6() && all.iter().any(|other| other.is_ipv4() && other.port() == address.port());
    let take_over =
        |socket: io::Result<Socket>| socket.and_then(|socket| finish_udp(socket, receive_buffer)).map(Bound::inherited);
    let mut sockets: Vec<Bound> = inherited::at(Type::DGRAM, address).map(take_over).collect::<io::Result<_>>()?;
    if !sockets.is_empty() {
        if sockets.len() < workers {
            let count = sockets.len();
            tracing::warn!("UDP {address}: each of the {workers} workers needs a socket, and systemd passes {count}");
        }
        return Ok(sockets);
    }
    // The packaged systemd socket unit listens on the default addresses. Take those sockets over too, so that they do
    // not prevent binding a wildcard address with the same port.
    let narrower: Vec<Bound> = inherited::within(address, is_ipv6_only).map(take_over).collect::<io::Result<_>>()?;
    for Bound { address: held, .. } in &narrower {
        tracing::warn!("UDP {address}: systemd holds only {held}, so other datagrams are lost during a restart");
    }
    for _ in 0..workers {
        let is_shared = workers > 1;
        let overlaps = !narrower.is_empty();
        let bound = new_udp(address, is_ipv6_only, is_shared, overlaps, receive_buffer);
        let bound = bound.inspect_err(|error| inherited::explain(error, Type::DGRAM, address))?;
        // If the configured port was 0, the other workers share the port that the kernel chose.
        address = bound.address.parse().unwrap_or(address);
        sockets.push(bound);
    }
    sockets.extend(narrower);
    Ok(sockets)
}

/// Binds a new UDP socket. `is_shared` lets several sockets share the address. `overlaps` means that another socket
/// already has the port on one interface.
fn new_udp(
    address: SocketAddr,
    is_ipv6_only: bool,
    is_shared: bool,
    overlaps: bool,
    receive_buffer: usize,
) -> io::Result<Bound> {
    let bind = || {
        let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
        if address.is_ipv6() {
            socket.set_only_v6(is_ipv6_only)?;
        }
        socket.set_reuse_address(overlaps)?;
        // With `SO_REUSEPORT` already set, port 0 may yield a port that other sockets share.
        socket.set_reuse_port(is_shared && address.port() != 0)?;
        socket.bind(&address.into())?;
        socket.set_reuse_port(is_shared)?;
        finish_udp(socket, receive_buffer)
    };
    bind().map_err(|error| with_context(&format!("UDP {address}"), &error))
}

/// Lets the kernel coalesce the datagrams of a bound UDP socket (GRO), and sets the options of all datagram sockets.
fn finish_udp(socket: Socket, receive_buffer: usize) -> io::Result<Bound> {
    let address = socket.local_addr()?.as_socket().ok_or(io::ErrorKind::AddrNotAvailable)?;
    // Older kernels do not coalesce datagrams, so each arrives separately.
    let _ = kernel::setsockopt(&socket, sockopt::UdpGroSegment, &true);
    finish(socket, address.to_string(), receive_buffer)
}

/// A Unix datagram socket. An existing socket file is replaced; any other file is not.
///
/// # Errors
/// Kernel errors, with the path.
pub(crate) fn unix(path: &Path, permissions: &UnixPermissions, receive_buffer: usize) -> io::Result<Bound> {
    let bind = || {
        let finish = |socket| finish(socket, format!("unix:{}", path.display()), receive_buffer);
        match inherited::at_path(Type::DGRAM, path)? {
            Some(socket) => finish(socket).map(Bound::inherited),
            None => finish(new_unix(Type::DGRAM, path, permissions)?),
        }
    };
    bind().map_err(|error| with_context(&format!("unix socket {}", path.display()), &error))
}

/// A listening TCP socket.
///
/// # Errors
/// Kernel errors, with the address.
pub(crate) fn tcp(address: SocketAddr) -> io::Result<Socket> {
    listen_tcp(address).map(Socket::from).map_err(|error| with_context(&format!("TCP {address}"), &error))
}

/// A listening Unix stream socket. An existing socket file is replaced; any other file is not.
///
/// # Errors
/// Kernel errors, with the path.
pub(crate) fn unix_stream(path: &Path, permissions: &UnixPermissions) -> io::Result<Socket> {
    let bind = || {
        if let Some(socket) = inherited::at_path(Type::STREAM, path)? {
            return Ok(socket);
        }
        let socket = new_unix(Type::STREAM, path, permissions)?;
        socket.listen(libc::SOMAXCONN)?;
        Ok(socket)
    };
    bind().map_err(|error| with_context(&format!("unix socket {}", path.display()), &error))
}

fn new_unix(kind: Type, path: &Path, permissions: &UnixPermissions) -> io::Result<Socket> {
    remove_stale_socket(path)?;
    let socket = Socket::new(Domain::UNIX, kind, None)?;
    permissions::bind(&socket, path, permissions)?;
    Ok(socket)
}

/// Removes a socket file left by an earlier process.
fn remove_stale_socket(path: &Path) -> io::Result<()> {
    match std::fs::symlink_metadata(path) {
        Ok(metadata) if metadata.file_type().is_socket() => std::fs::remove_file(path),
        Ok(_) => Err(io::Error::new(io::ErrorKind::AlreadyExists, "the path exists and is not a socket")),
        Err(_) => Ok(()),
    }
}

/// Asks for a receive buffer, and returns what the kernel grants.
fn request_buffer(socket: &Socket, bytes: usize) -> io::Result<usize> {
    socket.set_recv_buffer_size(bytes)?;
    // Only root may exceed the system limit; other users keep what was granted.
    let _ = kernel::setsockopt(socket, sockopt::RcvBufForce, &bytes);
    socket.recv_buffer_size()
}

/// Sets the options that every datagram socket needs, whether the socket is new or inherited.
fn finish(socket: Socket, address: String, receive_buffer: usize) -> io::Result<Bound> {
    // systemd may have set a buffer beyond the system limit, and requesting a size again would shrink that buffer. So
    // use a throwaway socket, `fresh`, to learn the default size and what a request would be granted. Request the size
    // for the real socket only if it still has the default, or if its buffer would grow.
    let fresh = Socket::new(socket.domain()?, Type::DGRAM, None)?;
    let size = socket.recv_buffer_size()?;
    let has_default_size = size == fresh.recv_buffer_size()?;
    if has_default_size || size < request_buffer(&fresh, receive_buffer)? {
        request_buffer(&socket, receive_buffer)?;
    }
    socket.set_nonblocking(false)?;
    // An earlier process may have left this number in the send timeout: see `note_counted`.
    let counted_drops = socket.write_timeout()?.map_or(0, |noted| noted.as_secs() as u32);
    // Have the kernel report its drop count with each datagram.
    kernel::setsockopt(&socket, sockopt::RxqOvfl, &1)?;
    socket.set_read_timeout(Some(RECEIVE_TIMEOUT))?;
    let receive_buffer = socket.recv_buffer_size()?;
    // A Unix socket queues few datagrams, regardless of size, and its senders block.
    let is_patient = !address.starts_with("unix:") && receive_buffer >= PAUSABLE_BUFFER_BYTES;
    Ok(Bound { socket, address, receive_buffer, is_patient, counted_drops, is_inherited: false })
}

/// Makes the kernel record when each datagram arrives. Returning the timestamps with each read takes time, so the
/// kernel returns them only while `is_wanted` is true.
pub(crate) fn report_arrivals(bound: &Bound, is_wanted: bool) {
    let flags = kernel::TimestampingFlag::SOF_TIMESTAMPING_RX_SOFTWARE;
    // A Unix socket records arrival times only while it also returns them, so a Unix socket always returns them.
    let is_timestamping =
        !bound.address.starts_with("unix:") && kernel::setsockopt(&bound.socket, sockopt::Timestamping, &flags).is_ok();
    // If this fails, a datagram counts as having arrived when it is read.
    let _ = kernel::setsockopt(&bound.socket, sockopt::ReceiveTimestamp, &(is_wanted || !is_timestamping));
}

/// Stores in the socket how many of its drops have been counted, so that a process which inherits the socket counts
/// only later drops. The kernel's counter cannot be reset.
///
/// The number is kept as the seconds of the send timeout. These sockets never send, and unlike a file the timeout lasts
/// exactly as long as the counter.
pub(crate) fn note_counted(socket: &Socket, drops: u32) {
    // If this fails, the only harm is that the next process counts the same drops again.
    let _ = socket.set_write_timeout(Some(Duration::from_secs(drops.into())));
}

fn with_context(what: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{what}: {error}"))
}

/// Datagrams dropped by the kernel at a socket (`sk_drops`): the count that `SO_RXQ_OVFL` reports with each datagram,
/// read here without one.
#[expect(unsafe_code, reason = "no kept crate has SO_MEMINFO; without it drops after the last datagram go unseen")]
pub(crate) fn kernel_drops(socket: &Socket) -> Option<u32> {
    // Source: linux/sock_diag.h, SK_MEMINFO_VARS and SK_MEMINFO_DROPS.
    const DROPS: usize = 8;
    let mut values = [0u32; DROPS + 1];
    let size = size_of_val(&values);
    let mut length = size as libc::socklen_t;
    // SAFETY: the pointers are to `values` and `length`, which outlive the call, and `length` is the size of
    // `values` in bytes, which the kernel does not exceed.
    let status = unsafe {
        libc::getsockopt(
            std::os::fd::AsRawFd::as_raw_fd(socket),
            libc::SOL_SOCKET,
            libc::SO_MEMINFO,
            values.as_mut_ptr().cast(),
            &raw mut length,
        )
    };
    (status == 0 && length as usize == size).then_some(values[DROPS])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_owner_of_a_socket_knows_what_was_counted() {
        let bound = udp("127.0.0.1:0".parse().unwrap(), &[], 1, 4_096).unwrap().remove(0);
        assert_eq!(bound.counted_drops, 0);
        for drops in [1, 70_001, u32::MAX, 0] {
            note_counted(&bound.socket, drops);
            assert_eq!(finish_udp(bound.socket.try_clone().unwrap(), 4_096).unwrap().counted_drops, drops);
        }
    }

    #[test]
    fn drops_are_counted_without_a_datagram() {
        let bound = udp("127.0.0.1:0".parse().unwrap(), &[], 1, 4_096).unwrap().remove(0);
        assert_eq!(kernel_drops(&bound.socket), Some(0));
        let sender = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        for _ in 0..1_000 {
            sender.send_to(&[0; 1_000], &bound.address).unwrap();
        }
        assert!(kernel_drops(&bound.socket).is_some_and(|drops| drops > 0 && drops < 1_000));
    }

    #[test]
    fn all_addresses_of_ipv6_include_ipv4_unless_that_has_its_own_socket() {
        let Ok(mut both) = udp("[::]:0".parse().unwrap(), &[], 1, 4_096) else { return }; // a host without IPv6
        let both = std::net::UdpSocket::from(both.remove(0).socket);
        let sender = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        sender.send_to(b"a", ("127.0.0.1", both.local_addr().unwrap().port())).unwrap();
        both.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        assert_eq!(both.recv(&mut [0; 8]).unwrap(), 1);

        let ipv4 = sender.local_addr().unwrap();
        let ipv6 = SocketAddr::new("::".parse().unwrap(), ipv4.port());
        assert!(udp(ipv6, &[ipv4, ipv6], 1, 4_096).unwrap()[0].socket.only_v6().unwrap());
    }
}
