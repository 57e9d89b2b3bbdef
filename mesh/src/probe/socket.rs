//! A UDP socket with kernel send and receive timestamps.
//!
//! Timestamps are wall-clock ns since 1970 UTC. A receive timestamp comes with its datagram. A send timestamp is read
//! later from the socket's *error queue*, which Linux also uses for this purpose. The kernel numbers the sent
//! datagrams, and labels each send timestamp with that number.
use nix::errno::Errno;
use nix::sys::socket::{
    ControlMessageOwned, MsgFlags, SockaddrStorage, TimestampingFlag, recvmsg, sendto, setsockopt, sockopt,
};
use nix::sys::time::TimeSpec;
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// The size that is requested for the receive buffer. It is large because datagrams from many peers may arrive at once.
const BUFFER_BYTES: usize = 1 << 20;
/// At most this many bytes of a datagram are read.
const DATAGRAM_BYTES: usize = 2_048;
/// At most this many datagrams are read before other tasks get a turn.
const TURN: usize = 64;
/// The error origin that marks a timestamp, `SO_EE_ORIGIN_TIMESTAMPING`.
const ORIGIN_STAMP: u8 = 4;

/// A socket with kernel timestamps. The socket wakes no task unless it is [watched](Stamped::watch), because a wake-up
/// costs more CPU time than handling a datagram.
#[derive(Debug)]
pub struct Stamped {
    socket: UdpSocket,
    port: u16,
}

/// A socket that is registered with the runtime until this value is dropped.
pub struct Watched<'a> {
    stamped: &'a Stamped,
    readiness: AsyncFd<BorrowedFd<'a>>,
}

/// Room for a timestamp and an extended error with its address, aligned as control messages must be.
#[repr(align(8))]
struct Control([u8; 256]);

/// What reading a socket yields: a received datagram, or the timestamp of a sent one.
pub enum Event<'a> {
    /// A datagram, its source, and its arrival time if the kernel reports one.
    Received(&'a [u8], SocketAddr, Option<u64>),
    /// The datagram with this number left at this time. A socket's sent datagrams are numbered from 0.
    Sent(u32, u64),
}

/// The current time, in ns since 1970 UTC.
pub(crate) fn wall_nanos() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |age| u64::try_from(age.as_nanos()).unwrap_or(u64::MAX))
}

impl Stamped {
    /// Binds a socket; port 0 picks a free one.
    ///
    /// # Errors
    /// If the kernel refuses the socket or the address.
    pub fn bind(address: SocketAddr) -> io::Result<Stamped> {
        let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
        // A smaller buffer will do if the kernel grants less.
        let _ = socket.set_recv_buffer_size(BUFFER_BYTES);
        socket.bind(&address.into())?;
        Stamped::from_socket(socket)
    }

    /// A socket for ICMP echo requests.
    ///
    /// # Errors
    /// `PermissionDenied` if this process may not open one.
    pub fn icmp(is_ipv4: bool) -> io::Result<Stamped> {
        let (domain, protocol) =
            if is_ipv4 { (Domain::IPV4, Protocol::ICMPV4) } else { (Domain::IPV6, Protocol::ICMPV6) };
        Stamped::from_socket(Socket::new(domain, Type::DGRAM, Some(protocol))?)
    }

    fn from_socket(socket: Socket) -> io::Result<Stamped> {
        socket.set_nonblocking(true)?;
        let socket = UdpSocket::from(socket);
        stamp(&socket)?;
        let port = socket.local_addr()?.port();
        Ok(Stamped { socket, port })
    }

    /// The local port of the socket.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Sends a datagram, without waiting.
    ///
    /// # Errors
    /// If the kernel refuses the datagram. It is then unknown whether the kernel has used up a number for the datagram,
    /// so this method restarts the numbering of [`Event::Sent`] at 0.
    pub fn send(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        let to = SockaddrStorage::from(to);
        let sent = sendto(self.socket.as_raw_fd(), bytes, &to, MsgFlags::MSG_DONTWAIT).map(drop);
        if sent.is_err() {
            // Discard the queued timestamps, which would be mistaken for those of the new numbering. Then turn
            // timestamps off and on again, which restarts the numbering.
            self.stamps(|_| ());
            let _ = setsockopt(&self.socket, sockopt::Timestamping, &TimestampingFlag::empty());
            let _ = stamp(&self.socket);
        }
        Ok(sent?)
    }

    /// Registers the socket with the runtime, so that a task can wait for datagrams.
    ///
    /// # Errors
    /// If the socket is being watched already.
    #[allow(
        unsafe_code,
        reason = "tokio has no safe way to register a borrowed descriptor; every UDP probe in the tests runs this"
    )]
    pub fn watch(&self) -> io::Result<Watched<'_>> {
        // SAFETY: a `BorrowedFd` stays open and unchanged for as long as the `AsyncFd` that holds it can live.
        let readiness = unsafe { AsyncFd::register_with_interest(self.socket.as_fd(), Interest::READABLE) }?;
        Ok(Watched { stamped: self, readiness })
    }

    /// Passes up to [`TURN`] datagrams and then the send timestamps to `with`, without waiting. Returns true if no
    /// datagram is left.
    pub fn drain(&self, mut with: impl FnMut(Event<'_>)) -> bool {
        let mut bytes = [0; DATAGRAM_BYTES];
        let is_empty = (0..TURN).any(|_| match receive(&self.socket, &mut bytes, MsgFlags::empty()) {
            Ok((length, Some(from), stamp, _)) => {
                with(Event::Received(&bytes[..length], from, stamp));
                false
            }
            // Only `EAGAIN` means that the socket is empty. Other errors, such as an unreachable host, are about a
            // datagram that was sent.
            other => other == Err(Errno::EAGAIN),
        });
        self.stamps(with);
        is_empty
    }

    /// Passes only the send timestamps to `with`, without waiting.
    pub(crate) fn stamps(&self, mut with: impl FnMut(Event<'_>)) {
        while let Ok(entry) = receive(&self.socket, &mut [0; 1], MsgFlags::MSG_ERRQUEUE) {
            if let (_, _, Some(stamp), Some(number)) = entry {
                with(Event::Sent(number, stamp));
            }
        }
    }
}

impl Watched<'_> {
    /// Waits for a datagram, then [drains](Stamped::drain) the socket.
    ///
    /// # Errors
    /// If the runtime is shutting down.
    pub async fn events(&self, with: impl FnMut(Event<'_>)) -> io::Result<()> {
        let mut ready = self.readiness.ready(Interest::READABLE | Interest::ERROR).await?;
        if self.stamped.drain(with) {
            ready.clear_ready();
        } else {
            // A flood must not starve the agent's other tasks.
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

fn stamp(socket: &impl AsFd) -> io::Result<()> {
    let flags = TimestampingFlag::SOF_TIMESTAMPING_SOFTWARE
        | TimestampingFlag::SOF_TIMESTAMPING_RX_SOFTWARE
        | TimestampingFlag::SOF_TIMESTAMPING_TX_SOFTWARE
        | TimestampingFlag::SOF_TIMESTAMPING_OPT_ID
        | TimestampingFlag::SOF_TIMESTAMPING_OPT_TSONLY;
    Ok(setsockopt(socket, sockopt::Timestamping, &flags)?)
}

type Received = (usize, Option<SocketAddr>, Option<u64>, Option<u32>);

/// Reads one datagram, or one entry of the error queue. Returns its length, source and timestamp and, for a send
/// timestamp, the number of the sent datagram.
fn receive(socket: &UdpSocket, bytes: &mut [u8], flags: MsgFlags) -> Result<Received, Errno> {
    let mut control = Control([0; 256]);
    let mut parts = [io::IoSliceMut::new(bytes)];
    let flags = flags | MsgFlags::MSG_DONTWAIT;
    let message = recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut parts, Some(&mut control.0), flags)?;
    let mut stamp = None;
    let mut number = None;
    for control in message.cmsgs()? {
        match control {
            ControlMessageOwned::ScmTimestampsns(stamps) => stamp = nanos(stamps.system),
            ControlMessageOwned::Ipv4RecvErr(error, _) | ControlMessageOwned::Ipv6RecvErr(error, _)
                if error.ee_origin == ORIGIN_STAMP =>
            {
                number = Some(error.ee_data);
            }
            _ => {}
        }
    }
    let from = message.address.as_ref().and_then(|address| {
        let v4 = address.as_sockaddr_in().map(|address| SocketAddr::V4((*address).into()));
        v4.or_else(|| address.as_sockaddr_in6().map(|address| SocketAddr::V6((*address).into())))
    });
    Ok((message.bytes, from, stamp, number))
}

fn nanos(time: TimeSpec) -> Option<u64> {
    let seconds = u64::try_from(time.tv_sec()).ok()?;
    let nanos = u64::try_from(time.tv_nsec()).ok()?;
    (seconds > 0).then(|| seconds * 1_000_000_000 + nanos)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The kernel reports when each datagram left and when it arrived, in that order.
    #[tokio::test]
    async fn datagrams_are_stamped_at_both_ends() {
        let a = bound();
        let b = bound();
        let mut first = 0;
        loop {
            let before = wall_nanos();
            for number in 0..3_u8 {
                a.send(&[number], ([127, 0, 0, 1], b.port()).into()).unwrap();
            }
            let mut sent = Vec::new();
            let mut received = Vec::new();
            while sent.len() < 3 {
                a.watch()
                    .unwrap()
                    .events(|event| {
                        if let Event::Sent(number, stamp) = event {
                            sent.push((number - first, stamp));
                        }
                    })
                    .await
                    .unwrap();
            }
            while received.len() < 3 {
                b.watch()
                    .unwrap()
                    .events(|event| {
                        if let Event::Received(bytes, from, stamp) = event {
                            assert_eq!(from.port(), a.port());
                            received.push((u32::from(bytes[0]), stamp));
                        }
                    })
                    .await
                    .unwrap();
            }
            first += 3;
            // The kernel starts timestamping arrivals shortly after the first socket requests it.
            if received.iter().any(|(_, came)| came.is_none()) {
                continue;
            }
            for ((number, left), (of, came)) in sent.iter().zip(&received) {
                let came = came.unwrap();
                assert_eq!(number, of);
                assert!(before <= *left && *left <= came && came <= wall_nanos(), "{before} {left} {came}");
            }
            return;
        }
    }

    /// After a failed send, timestamps still match the right datagrams.
    #[tokio::test]
    async fn numbers_begin_anew_after_an_error() {
        let a = bound();
        let b = bound();
        let to = ([127, 0, 0, 1], b.port()).into();
        a.send(b"x", to).unwrap();
        let mut numbers = Vec::new();
        a.watch()
            .unwrap()
            .events(|event| {
                if let Event::Sent(number, _) = event {
                    numbers.push(number)
                }
            })
            .await
            .unwrap();
        a.send(&[0; 70_000], to).unwrap_err();
        a.send(b"y", to).unwrap();
        a.watch()
            .unwrap()
            .events(|event| {
                if let Event::Sent(number, _) = event {
                    numbers.push(number)
                }
            })
            .await
            .unwrap();
        assert_eq!(numbers, [0, 0]);
    }

    fn bound() -> Stamped {
        Stamped::bind(([127, 0, 0, 1], 0).into()).unwrap()
    }
}
