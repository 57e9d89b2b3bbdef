//! The TCP socket options that probes need and that require `unsafe`: reading a connection's round-trip time and
//! retransmissions (`TCP_INFO`), and accepting a connection only once it has data (`TCP_DEFER_ACCEPT`).
use std::io;
use std::mem::{MaybeUninit, size_of};
use std::os::fd::{AsFd, AsRawFd};

/// The part of `TCP_INFO` that a probe uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct TcpInfo {
    /// The smoothed round-trip time in µs. Until data is sent, this is the time of the handshake.
    pub rtt_micros: u32,
    /// The number of retransmitted segments. Until data is sent these are SYNs, or SYN-ACKs on the accepting side.
    pub retransmits: u32,
    /// The handshake is over and the connection is open.
    pub is_established: bool,
    /// The time since data last arrived, in ms, in steps of the kernel's tick.
    pub idle_millis: u32,
}

/// `tcpi_state` of an open connection.
const TCP_ESTABLISHED: u8 = 1;

/// Makes the kernel hold back new connections until they send data, for about `seconds` (`TCP_DEFER_ACCEPT`). Neither
/// `nix` nor `socket2` has this option.
///
/// # Errors
/// If the socket is not a TCP socket.
pub(crate) fn defer_accept(listener: impl AsFd, seconds: libc::c_int) -> io::Result<()> {
    let fd = listener.as_fd().as_raw_fd();
    let length = size_of::<libc::c_int>() as libc::socklen_t;
    // SAFETY: the pointer and the length describe `seconds`, which outlives the call; the kernel only reads it.
    #[allow(unsafe_code)]
    let status =
        unsafe { libc::setsockopt(fd, libc::IPPROTO_TCP, libc::TCP_DEFER_ACCEPT, (&raw const seconds).cast(), length) };
    if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Reads a socket's `TCP_INFO`. The `nix` crate lacks this option.
///
/// # Errors
/// If the socket is not a TCP socket.
pub(crate) fn tcp_info(socket: impl AsFd) -> io::Result<TcpInfo> {
    let mut info = MaybeUninit::<libc::tcp_info>::zeroed();
    let mut length = size_of::<libc::tcp_info>() as libc::socklen_t;
    // SAFETY: the pointer and length describe a live, unshared buffer, and the kernel writes at most `length` bytes.
    // The struct contains only numbers, so all zeros is a valid value, as is anything the kernel writes; fields that an
    // older kernel does not write stay zero.
    #[allow(unsafe_code)]
    let (status, info) = unsafe {
        let fd = socket.as_fd().as_raw_fd();
        let status = libc::getsockopt(fd, libc::IPPROTO_TCP, libc::TCP_INFO, info.as_mut_ptr().cast(), &mut length);
        (status, info.assume_init())
    };
    if status != 0 {
        return Err(io::Error::last_os_error());
    }
    // Take the larger of two counters. During the handshake, the kernel has not yet updated `tcpi_total_retrans`, but
    // `tcpi_retransmits` already counts the repeated SYNs.
    let retransmits = info.tcpi_total_retrans.max(info.tcpi_retransmits.into());
    Ok(TcpInfo {
        rtt_micros: info.tcpi_rtt,
        retransmits,
        is_established: info.tcpi_state == TCP_ESTABLISHED,
        idle_millis: info.tcpi_last_data_recv,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream, UdpSocket};

    #[test]
    fn both_ends_of_a_connection_are_known() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let connected = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (accepted, _) = listener.accept().unwrap();
        for end in [&connected, &accepted] {
            let info = tcp_info(end).unwrap();
            assert!(info.rtt_micros > 0 && info.rtt_micros < 10_000_000 && info.retransmits == 0, "{info:?}");
        }
    }

    #[test]
    fn other_sockets_have_none() {
        assert!(tcp_info(UdpSocket::bind("127.0.0.1:0").unwrap()).is_err());
    }

    #[test]
    fn a_deferred_connection_is_accepted_once_it_sends() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        defer_accept(&listener, 60).unwrap();
        let connect = || TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let _silent = connect();
        let mut second = connect();
        io::Write::write_all(&mut second, b"x").unwrap();
        assert_eq!(listener.accept().unwrap().1, second.local_addr().unwrap());
    }
}
