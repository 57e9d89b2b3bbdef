//! ICMP echo requests, which the target's kernel answers. The probe uses an unprivileged ICMP socket, which Linux
//! allows only for the user groups in the setting `net.ipv4.ping_group_range`.
use super::outcome::{Outcome, ProbeResult};
use super::socket::{Event, Stamped, wall_nanos};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// The error message for a process that may not send echo requests.
pub(crate) const NOT_ALLOWED: &str =
    "this process may not send ICMP: its group has to be within net.ipv4.ping_group_range, such as \"0 2147483647\"";
const ECHO_REQUEST_V4: u8 = 8;
const ECHO_REQUEST_V6: u8 = 128;
/// The size of the header, which has the type, code, checksum, id and sequence. The kernel fills in the checksum and
/// the id.
const HEADER_BYTES: usize = 8;

/// Sends an echo request and returns the outcome. `late` is how far the agent is behind its schedule.
///
/// # Errors
/// [`NOT_ALLOWED`] if this process is not allowed to send one, or the kernel's error if the socket cannot be set up.
pub(crate) async fn echo(
    to: SocketAddr,
    payload_bytes: usize,
    timeout: Duration,
    late: Duration,
) -> io::Result<ProbeResult> {
    let socket = Stamped::icmp(to.is_ipv4()).map_err(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => io::Error::new(error.kind(), NOT_ALLOWED),
        _ => error,
    })?;
    let mut bytes = vec![0; HEADER_BYTES + payload_bytes];
    bytes[0] = if to.is_ipv4() { ECHO_REQUEST_V4 } else { ECHO_REQUEST_V6 };
    let at = wall_nanos();
    let single = ProbeResult::unanswered(at, late);
    if socket.send(&bytes, SocketAddr::new(to.ip(), 0)).is_err() {
        return Ok(single);
    }
    // The times at which the request left and the reply came, from the kernel's timestamps where it gives them.
    let mut left = None;
    let mut came = None;
    let socket = socket.watch()?;
    let reply = async {
        while came.is_none() {
            let heard = socket.events(|event| match event {
                Event::Sent(_, stamp) => left = Some(stamp),
                // The kernel delivers only replies meant for this socket.
                Event::Received(_, from, stamp) if from.ip() == to.ip() => {
                    came = Some(stamp.unwrap_or_else(wall_nanos))
                }
                Event::Received(..) => {}
            });
            if heard.await.is_err() {
                break;
            }
        }
    };
    let _ = tokio::time::timeout(timeout, reply).await;
    let Some(came) = came else { return Ok(single) };
    let rtt = came.checked_sub(left.unwrap_or(at)).map(Duration::from_nanos).filter(|rtt| *rtt <= timeout);
    Ok(ProbeResult { outcome: Outcome::Received, rtt, ..single })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An echo comes back with a measurement, or an error explains why none can be sent.
    #[tokio::test]
    async fn an_echo_comes_back_or_it_is_said_why_not() {
        let to = ([127, 0, 0, 1], 5_570).into();
        match echo(to, 56, Duration::from_secs(10), Duration::ZERO).await {
            Ok(single) => assert_eq!((single.outcome, single.rtt.is_some()), (Outcome::Received, true)),
            Err(error) => assert_eq!(error.to_string(), NOT_ALLOWED),
        }
    }
}
