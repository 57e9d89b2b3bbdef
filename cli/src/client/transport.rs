//! An outgoing UDP or Unix datagram socket, for commands that must know what happened to each datagram.
use std::io::{Error, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

/// How long to wait for a *refusal*: the ICMP reply to a UDP datagram that was sent to a port where nothing listens.
const REFUSAL_WAIT: Duration = Duration::from_millis(20);

/// A datagram socket that is connected to one destination.
#[derive(Debug)]
pub(crate) enum Transport {
    /// A socket for a destination of the form `host:port`.
    Udp(UdpSocket),
    /// A socket for a destination of the form `unix:/path`.
    Unix(UnixDatagram),
}

impl Transport {
    /// Opens a socket to `host:port`, `[::1]:port` or `unix:/path`.
    ///
    /// # Errors
    /// If the destination is invalid, the name cannot be resolved, or the path is not a socket.
    pub(crate) fn open(to: &str) -> Result<Transport, Error> {
        if let Some(path) = to.strip_prefix("unix:") {
            let socket = UnixDatagram::unbound()?;
            socket.connect(path)?;
            return Ok(Transport::Unix(socket));
        }
        let found: Vec<SocketAddr> = to.to_socket_addrs()?.collect();
        let first = found.iter().find(|address| address.is_ipv4()).or(found.first());
        let address = first.ok_or_else(|| Error::new(ErrorKind::NotFound, "the host name does not resolve"))?;
        let any: SocketAddr =
            if address.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() };
        let socket = UdpSocket::bind(any)?;
        socket.connect(address)?;
        Ok(Transport::Udp(socket))
    }

    /// True if the destination is on this host, so that no network limits the size or the rate of datagrams.
    pub(crate) fn is_local(&self) -> bool {
        match self {
            Transport::Udp(socket) => socket.peer_addr().is_ok_and(|peer| peer.ip().is_loopback()),
            Transport::Unix(_) => true,
        }
    }

    /// Sends one datagram.
    ///
    /// # Errors
    /// If the kernel refuses the datagram. `ConnectionRefused` means that nothing received an earlier datagram.
    pub(crate) fn send(&self, datagram: &[u8]) -> Result<(), Error> {
        match self {
            Transport::Udp(socket) => socket.send(datagram),
            Transport::Unix(socket) => socket.send(datagram),
        }
        .map(|_| ())
    }

    /// Waits for a possible refusal of the last datagram, which arrives only after sending.
    ///
    /// # Errors
    /// `ConnectionRefused` if nothing is listening at the destination.
    pub(crate) fn settle(&self) -> Result<(), Error> {
        // A Unix socket reports a refusal in the send call itself, so there is nothing to wait for.
        let Transport::Udp(socket) = self else { return Ok(()) };
        std::thread::sleep(REFUSAL_WAIT);
        socket.take_error()?.map_or(Ok(()), Err)
    }
}
