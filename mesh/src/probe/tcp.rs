//! TCP connect probes. Each probe uses a new port, is timed by the kernel, and is closed without leaving state behind.
//!
//! The target's kernel completes the handshake (SYN, SYN-ACK, ACK) by itself. The probe ends there if no packet was
//! lost and the *responder*, the mesh's process on the target, is known to be running. In any other case the prober
//! sends a four-byte *greeting*. The responder then reports how often its SYN-ACK was retransmitted and how long the
//! greeting waited to be read.
use super::outcome::{Outcome, ProbeResult};
use super::socket::wall_nanos;
use super::tcp_info::{TcpInfo, tcp_info};
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// What a prober sends first, prompting the responder's report.
pub const GREETING: [u8; 4] = *b"MLT1";
/// The size of the response: the greeting again, then two little-endian `u32`s with the SYN-ACKs retransmitted, and the
/// ms that the greeting waited.
pub(crate) const RESPONSE_BYTES: usize = 12;
/// A handshake that took at least this long has waited for a retransmission, which TCP first sends after one second.
const RETRANSMITTED_MICROS: u32 = 900_000;

/// A connection whose SYN was sent.
#[derive(Debug)]
pub struct Connecting {
    socket: io::Result<Socket>,
    /// The probe's result so far, which [`Connecting::finish`] completes.
    single: ProbeResult,
    started: Instant,
}

/// The responder's answer to the greeting.
#[derive(Debug, Clone, Copy)]
struct Response {
    retransmits: u32,
    late: Duration,
}

impl Connecting {
    /// Sends the SYN. `late` is how far the agent is behind its schedule.
    pub fn start(to: SocketAddr, late: Duration) -> Connecting {
        let at = wall_nanos();
        let socket = begin(to);
        let from = socket.as_ref().ok().and_then(|socket| socket.local_addr().ok()?.as_socket());
        let source_port = from.map_or(0, |from| from.port());
        let single = ProbeResult { source_port, ..ProbeResult::unanswered(at, late) };
        Connecting { socket, single, started: Instant::now() }
    }

    /// Waits for the handshake until `limit` after the SYN. `is_responsive` says that the target's process is known to
    /// be running, so that a clean handshake needs no greeting.
    pub async fn finish(self, limit: Duration, is_responsive: bool) -> ProbeResult {
        let Connecting { socket, mut single, started } = self;
        let measured = async {
            let socket = socket?;
            let info = tcp_info(&socket)?;
            if is_responsive && info.is_established && direction(info, None).is_none() {
                single = connected(single, info, None);
                return Ok(());
            }
            follow(TcpStream::from_std(socket.into())?, started, limit, &mut single).await
        };
        match measured.await {
            Ok(()) => single,
            Err(error) => ProbeResult { outcome: of_error(&error), ..single },
        }
    }
}

fn begin(to: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(to), Type::STREAM.nonblocking(), Some(Protocol::TCP))?;
    // Close with a reset: a port in TIME_WAIT per probe would add up.
    socket.set_linger(Some(Duration::ZERO))?;
    match socket.connect(&to.into()) {
        Err(error) if error.raw_os_error() != Some(libc::EINPROGRESS) => Err(error),
        _ => Ok(socket),
    }
}

/// Waits for the handshake, and greets the responder.
async fn follow(mut socket: TcpStream, started: Instant, limit: Duration, single: &mut ProbeResult) -> io::Result<()> {
    let _ = timeout(limit.saturating_sub(started.elapsed()), socket.writable()).await;
    let info = tcp_info(&socket)?;
    single.source_late = single.source_late.max(started.elapsed().saturating_sub(limit));
    single.syn_retransmits = info.retransmits;
    if let Some(error) = socket.take_error()? {
        return Err(error);
    }
    // `peer_addr` fails unless the socket is connected. Ask the kernel rather than trust the timeout above, so that a
    // stalled agent does not report an established connection as lost.
    socket.peer_addr()?;
    let response = timeout(limit, greet(&mut socket)).await;
    // If the greeting timed out without being retransmitted, the target's kernel acknowledged it, but the process never
    // answered.
    let is_stalled = response.is_err() && tcp_info(&socket)?.retransmits == info.retransmits;
    *single = connected(*single, info, response.ok().and_then(Result::ok));
    if is_stalled {
        single.target_late = limit;
    }
    Ok(())
}

fn connected(single: ProbeResult, info: TcpInfo, response: Option<Response>) -> ProbeResult {
    let lost_on_the_way = direction(info, response.map(|response| response.retransmits));
    ProbeResult {
        outcome: Outcome::Received,
        lost_on_the_way,
        rtt: lost_on_the_way.is_none().then(|| Duration::from_micros(info.rtt_micros.into())),
        target_late: response.map_or(Duration::ZERO, |response| response.late),
        ..single
    }
}

/// Returns the direction in which a handshake lost a packet, if any. `target` is the number of SYN-ACKs that the target
/// has retransmitted, if known.
///
/// The kernel's round-trip time tells the two directions apart, because a SYN-ACK echoes the timestamp of the first SYN
/// that arrived. After a lost SYN, the time is measured from the repeated SYN, and is normal. After a lost SYN-ACK, the
/// time includes the wait of about a second for the retransmission. That holds even if the target's timer fired first,
/// so that no SYN was resent.
///
/// `target` alone is ambiguous: the target also repeats its SYN-ACK if the prober's final ACK was lost. So `target`
/// decides the direction only if the round-trip time is 0. That happens when TCP timestamps are off, since the kernel
/// then cannot time a handshake in which it repeated the SYN.
fn direction(info: TcpInfo, target: Option<u32>) -> Option<Outcome> {
    match (info.rtt_micros, target) {
        (RETRANSMITTED_MICROS.., None | Some(1..)) => Some(Outcome::LostReverse),
        _ if info.retransmits == 0 => None,
        (0, Some(1..)) => Some(Outcome::LostReverse),
        (0, None) => Some(Outcome::LostUnknown),
        _ => Some(Outcome::LostForward),
    }
}

async fn greet(socket: &mut TcpStream) -> io::Result<Response> {
    socket.write_all(&GREETING).await?;
    let mut bytes = [0; RESPONSE_BYTES];
    // The response comes in one segment, so one read is enough.
    let length = socket.read(&mut bytes).await?;
    match bytes.as_chunks::<4>().0 {
        [GREETING, retransmits, late] if length == RESPONSE_BYTES => Ok(Response {
            retransmits: u32::from_le_bytes(*retransmits),
            late: Duration::from_millis(u32::from_le_bytes(*late).into()),
        }),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

fn of_error(error: &io::Error) -> Outcome {
    match error.kind() {
        io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset => Outcome::Refused,
        _ => Outcome::LostUnknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Cases measured on Linux 6.18: lost SYNs and lost SYN-ACKs.
    #[test]
    fn the_direction_is_known_with_and_without_the_targets_count() {
        let of = |rtt_micros, retransmits, target| {
            direction(TcpInfo { rtt_micros, retransmits, ..TcpInfo::default() }, target)
        };
        let forward = Some(Outcome::LostForward);
        let reverse = Some(Outcome::LostReverse);
        assert_eq!([of(48, 0, Some(0)), of(48, 0, Some(1))], [None; 2]);
        assert_eq!([of(1_000, 1, Some(0)), of(1_000, 1, None)], [forward; 2]);
        assert_eq!([of(1_024_000, 1, Some(2)), of(2_048_000, 2, None)], [reverse; 2]);
        assert_eq!(of(1_000, 1, Some(1)), forward, "the final ACK was lost as well");
        assert_eq!(of(1_024_000, 0, Some(1)), reverse, "the target retransmitted first");
        assert_eq!([of(0, 1, Some(0)), of(0, 1, Some(1))], [forward, reverse], "without TCP timestamps");
    }

    async fn connect(to: SocketAddr, limit: Duration, late: Duration) -> ProbeResult {
        Connecting::start(to, late).finish(limit, false).await
    }

    #[tokio::test]
    async fn a_port_that_nobody_listens_on_refuses() {
        let single = connect(([127, 0, 0, 1], 1).into(), Duration::from_secs(30), Duration::ZERO).await;
        assert_eq!((single.outcome, single.rtt), (Outcome::Refused, None));
        assert!(single.source_port > 0);
    }

    /// A target whose kernel connects but whose process does not respond is late, and not lost.
    #[tokio::test]
    async fn a_process_that_stands_still_is_late_and_not_lost() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let single = connect(silent.local_addr().unwrap(), Duration::from_millis(60), Duration::ZERO).await;
        assert_eq!(single.outcome, Outcome::Received);
        assert!(single.is_host_late() && single.network_rtt().is_none(), "{single:?}");
    }
}
