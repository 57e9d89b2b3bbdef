//! Where datagrams go: an address from a configuration, stderr, or the capturing and discarding destinations for tests.
use crate::capture::Captured;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

/// A place that datagrams are sent to: UDP over IPv4 or IPv6, a Unix datagram socket, stderr, or, for tests,
/// memory or nowhere.
///
/// As text, a destination is `host:port`, `[::1]:5565`, `unix:/path` or `stderr`. A host name is resolved by the sender
/// thread, so callers never wait for DNS. A name's IPv6 addresses are used only if there is no route to an IPv4 address.
///
/// `stderr` gets each message as a line of Metlog JSON. If it is the only destination, it also gets the statsd values.
#[derive(Debug, Clone)]
pub struct Destination(pub(crate) Target);

#[derive(Debug, Clone)]
pub(crate) enum Target {
    Udp {
        host: String,
        port: u16,
    },
    #[cfg_attr(not(unix), allow(dead_code, reason = "such a destination is rejected"))]
    Unix(PathBuf),
    Stderr,
    Capture(Captured),
    Noop,
    /// Text that is not a valid destination. The error is reported when the client is created.
    Malformed(String),
}

impl Destination {
    /// A destination for tests, and the [`Captured`] that collects what is sent there. As the first destination, it
    /// also gets the statsd values, unless they have one of their own.
    pub fn capture() -> (Destination, Captured) {
        let captured = Captured::default();
        (Destination(Target::Capture(captured.clone())), captured)
    }

    /// A destination that accepts everything and keeps nothing.
    pub fn noop() -> Destination {
        Destination(Target::Noop)
    }

    /// A Unix datagram socket. Windows has no such sockets, so there a configuration with this destination is invalid.
    pub fn unix(path: impl Into<PathBuf>) -> Destination {
        Destination(Target::Unix(path.into()))
    }

    /// True if a listener receives the datagrams, and may miss some.
    pub(crate) fn is_socket(&self) -> bool {
        matches!(self.0, Target::Udp { .. } | Target::Unix(_))
    }

    /// A UDP destination; `None` unless `host` is a name or an IP address. An IPv6 address may be in brackets.
    pub(crate) fn from_host(host: &str, port: u16) -> Option<Destination> {
        let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
        let is_name = host.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
        let is_valid = is_name || bare.parse::<std::net::Ipv6Addr>().is_ok();
        is_valid.then(|| Destination(Target::Udp { host: bare.to_owned(), port }))
    }
}

/// Text that is not `host:port`, `unix:/path` or `stderr`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MalformedDestination(pub String);

impl fmt::Display for MalformedDestination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` is neither host:port nor unix:/path", self.0)
    }
}

impl std::error::Error for MalformedDestination {}

impl FromStr for Destination {
    type Err = MalformedDestination;

    fn from_str(text: &str) -> Result<Destination, MalformedDestination> {
        parse(text.trim()).map(Destination).ok_or_else(|| MalformedDestination(text.to_owned()))
    }
}

fn parse(text: &str) -> Option<Target> {
    if text == "stderr" {
        return Some(Target::Stderr);
    }
    if let Some(path) = text.strip_prefix("unix:") {
        return (!path.is_empty()).then(|| Target::Unix(path.into()));
    }
    let (host, port) = text.rsplit_once(':')?;
    let port = port.parse().ok().filter(|&port| port != 0)?;
    let host = match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']').filter(|address| address.parse::<std::net::Ipv6Addr>().is_ok())?,
        // An IPv6 address needs brackets, because its last group could be mistaken for the port.
        None if host.contains(':') => return None,
        None => host,
    };
    let valid = !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || "[]/".contains(c));
    valid.then(|| Target::Udp { host: host.to_owned(), port })
}

/// Invalid text is refused when the client is created.
impl From<&str> for Destination {
    fn from(text: &str) -> Destination {
        text.parse().unwrap_or_else(|MalformedDestination(text)| Destination(Target::Malformed(text)))
    }
}

impl From<String> for Destination {
    fn from(text: String) -> Destination {
        Destination::from(text.as_str())
    }
}

impl From<std::net::SocketAddr> for Destination {
    fn from(address: std::net::SocketAddr) -> Destination {
        Destination(Target::Udp { host: address.ip().to_string(), port: address.port() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: &str) {
        let found = match text.parse::<Destination>() {
            Ok(Destination(Target::Udp { host, port })) => format!("udp {host} {port}"),
            Ok(Destination(Target::Unix(path))) => format!("unix {}", path.display()),
            Ok(other) => format!("{other:?}"),
            Err(_) => "malformed".to_owned(),
        };
        assert_eq!(found, expected, "{text:?}");
    }

    #[test]
    fn texts() {
        check("127.0.0.1:5565", "udp 127.0.0.1 5565");
        check("logs.example.com:5565", "udp logs.example.com 5565");
        check("[::1]:8125", "udp ::1 8125");
        check(" localhost:1 ", "udp localhost 1");
        check("unix:/run/metlog.sock", "unix /run/metlog.sock");
        check("stderr", "Destination(Stderr)");
        for text in ["", "localhost", ":5565", "a:0", "a:65536", "a:b", "::1:8125", "[x]:1", "[::1:8", "unix:", "a b:1"]
        {
            check(text, "malformed");
        }
    }

    #[test]
    fn a_socket_address_is_a_destination() {
        let address: std::net::SocketAddr = "[::1]:7".parse().unwrap();
        assert!(matches!(Destination::from(address).0, Target::Udp { host, port: 7 } if host == "::1"));
    }
}
