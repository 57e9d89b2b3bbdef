//! Sockets: creation, options, binding; and what the kernel granted.
use super::permissions;
use crate::config::UnixPermissions;
use nix::sys::socket::{self as kernel, sockopt};
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::time::Duration;

/// How often a receiver checks whether it should stop.
pub const RECEIVE_TIMEOUT: Duration = Duration::from_millis(400);
/// A UDP buffer of this size, as the kernel counts it, holds more than any link delivers in 1 ms.
const PATIENT_FROM_BYTES: usize = 4 << 20;

/// A bound datagram socket.
#[derive(Debug)]
pub struct Bound {
    /// The socket, blocking, with [`RECEIVE_TIMEOUT`].
    pub socket: Socket,
    /// Where it is bound, as text.
    pub address: String,
    /// Bytes of receive buffer that the kernel granted.
    pub receive_buffer: usize,
    /// It buffers a few ms of traffic, so nothing is lost while the receiver pauses.
    pub is_patient: bool,
}

/// A UDP socket. If `shared`, several may share the address.
///
/// # Errors
/// Kernel errors, with the address.
pub fn udp(address: SocketAddr, shared: bool, receive_buffer: usize) -> io::Result<Bound> {
    let bind = || {
        let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
        if address.is_ipv6() {
            socket.set_only_v6(true)?;
        }
        // With the option already set, port 0 may yield a port that other sockets share.
        socket.set_reuse_port(shared && address.port() != 0)?;
        socket.bind(&address.into())?;
        socket.set_reuse_port(shared)?;
        let bound = socket.local_addr()?.as_socket().unwrap_or(address);
        // Older kernels do not coalesce datagrams, so each arrives separately.
        let _ = kernel::setsockopt(&socket, sockopt::UdpGroSegment, &true);
        finish(socket, bound.to_string(), receive_buffer)
    };
    bind().map_err(|error| named(&format!("UDP {address}"), &error))
}

/// A Unix datagram socket. An existing socket file is replaced; any other file is not.
///
/// # Errors
/// Kernel errors, with the path.
pub fn unix(path: &Path, permissions: &UnixPermissions, receive_buffer: usize) -> io::Result<Bound> {
    let bind = || {
        make_room(path)?;
        let socket = Socket::new(Domain::UNIX, Type::DGRAM, None)?;
        permissions::bind(&socket, path, permissions)?;
        finish(socket, format!("unix:{}", path.display()), receive_buffer)
    };
    bind().map_err(|error| named(&format!("unix socket {}", path.display()), &error))
}

/// A listening TCP socket.
///
/// # Errors
/// Kernel errors, with the address.
pub fn tcp(address: SocketAddr) -> io::Result<Socket> {
    TcpListener::bind(address).map(Socket::from).map_err(|error| named(&format!("TCP {address}"), &error))
}

/// A listening Unix stream socket. An existing socket file is replaced; any other file is not.
///
/// # Errors
/// Kernel errors, with the path.
pub fn unix_stream(path: &Path, permissions: &UnixPermissions) -> io::Result<Socket> {
    let bind = || {
        make_room(path)?;
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        permissions::bind(&socket, path, permissions)?;
        socket.listen(libc::SOMAXCONN)?;
        Ok(socket)
    };
    bind().map_err(|error| named(&format!("unix socket {}", path.display()), &error))
}

/// Removes a socket file left by an earlier process.
fn make_room(path: &Path) -> io::Result<()> {
    match std::fs::symlink_metadata(path) {
        Ok(there) if there.file_type().is_socket() => std::fs::remove_file(path),
        Ok(_) => Err(io::Error::new(io::ErrorKind::AlreadyExists, "the path exists and is not a socket")),
        Err(_) => Ok(()),
    }
}

fn finish(socket: Socket, address: String, receive_buffer: usize) -> io::Result<Bound> {
    socket.set_recv_buffer_size(receive_buffer)?;
    // Only root may exceed the system limit; other users keep what was granted.
    let _ = kernel::setsockopt(&socket, sockopt::RcvBufForce, &receive_buffer);
    kernel::setsockopt(&socket, sockopt::RxqOvfl, &1)?;
    socket.set_read_timeout(Some(RECEIVE_TIMEOUT))?;
    let receive_buffer = socket.recv_buffer_size()?;
    // A Unix socket queues few datagrams, regardless of size, and its senders block.
    let is_patient = !address.starts_with("unix:") && receive_buffer >= PATIENT_FROM_BYTES;
    Ok(Bound { socket, address, receive_buffer, is_patient })
}

fn named(what: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{what}: {error}"))
}

/// Datagrams dropped by the kernel at a socket (`sk_drops`): the count that `SO_RXQ_OVFL` reports with each datagram,
/// read here without one.
#[expect(unsafe_code, reason = "no kept crate has SO_MEMINFO; without it drops after the last datagram go unseen")]
pub fn kernel_drops(socket: &Socket) -> Option<u32> {
    // Source: linux/sock_diag.h, SK_MEMINFO_VARS and SK_MEMINFO_DROPS.
    const DROPS: usize = 8;
    let mut values = [0u32; DROPS + 1];
    let size = size_of_val(&values);
    let mut length = size as libc::socklen_t;
    // SAFETY: the pointers are to `values` and `length`, which outlive the call, and `length` is the size of
    // `values` in bytes, which the kernel does not exceed.
    let answer = unsafe {
        libc::getsockopt(
            std::os::fd::AsRawFd::as_raw_fd(socket),
            libc::SOL_SOCKET,
            libc::SO_MEMINFO,
            values.as_mut_ptr().cast(),
            &raw mut length,
        )
    };
    (answer == 0 && length as usize == size).then_some(values[DROPS])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_are_counted_without_a_datagram() {
        let bound = udp("127.0.0.1:0".parse().unwrap(), false, 4_096).unwrap();
        assert_eq!(kernel_drops(&bound.socket), Some(0));
        let sender = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        for _ in 0..1_000 {
            sender.send_to(&[0; 1_000], &bound.address).unwrap();
        }
        assert!(kernel_drops(&bound.socket).is_some_and(|drops| drops > 0 && drops < 1_000));
    }
}
