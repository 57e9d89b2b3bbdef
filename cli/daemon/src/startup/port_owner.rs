//! Looks up sockets in `/proc`, to name the process that holds a port, or the user behind a local client's connection.
use crate::failure::Failure;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

/// The protocol of a port, which selects the socket tables in `/proc/net` to search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// A bound UDP socket.
    Udp,
    /// A listening TCP socket.
    Tcp,
}

/// The state of a listening socket in /proc/net/tcp.
const TCP_LISTEN: &str = "0A";

/// By default, Linux lets only privileged programs listen on lower ports.
const UNPRIVILEGED_PORT_MIN: u16 = 1024;

/// How many times the socket tables are searched for a client. A table that changes during the read can omit a line.
const READ_ATTEMPTS: usize = 3;

/// Returns the ID of the local user who has connected from `client` to `server`, if `/proc` shows the connection.
pub fn account_of_client(client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let plain = |address: SocketAddr| (address.ip().to_canonical(), address.port());
    let account = |line: &str| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let ends = [address(columns.get(1)?)?, address(columns.get(2)?)?];
        // Skip sockets that were closed. The kernel lists a closed socket with inode 0, and with root as the owner.
        let is_open = *columns.get(9)? != "0";
        columns.get(7).filter(|_| is_open && ends.map(plain) == [client, server].map(plain))?.parse().ok()
    };
    let mut tables = ["/proc/net/tcp", "/proc/net/tcp6"].repeat(READ_ATTEMPTS).into_iter();
    tables.find_map(|table| std::fs::read_to_string(table).ok()?.lines().find_map(account))
}

/// Builds the error for an address that cannot be bound. If the address is in use, the message names the process that
/// holds it, and advises changing the configuration's `key` or the command line's `flag`. If the port needs privileges,
/// the message says how to allow it.
pub(crate) fn not_bound(
    key: &str,
    flag: &str,
    protocol: Protocol,
    address: SocketAddr,
    error: &std::io::Error,
) -> Failure {
    let refused = format!("{key}: cannot listen on {address}");
    if error.kind() == std::io::ErrorKind::PermissionDenied && address.port() < UNPRIVILEGED_PORT_MIN {
        return Failure::failed(format!(
            "{refused}: permission denied for a port below {UNPRIVILEGED_PORT_MIN}. Under systemd, add \
             AmbientCapabilities=CAP_NET_BIND_SERVICE and CapabilityBoundingSet=CAP_NET_BIND_SERVICE to the service with \
             `systemctl edit`. Otherwise choose a higher port in `{key}`, which a container can publish as port {}",
            address.port()
        ));
    }
    if error.kind() != std::io::ErrorKind::AddrInUse {
        return Failure::failed(format!("{refused}: {error}"));
    }
    let by = owner(protocol, address).unwrap_or_else(|| "another user's process".to_owned());
    let flags =
        if flag.is_empty() { String::new() } else { format!(", or start with {flag} ADDR or --listen-offset N") };
    Failure::failed(format!("{refused}: already in use by {by}; choose another address in `{key}`{flags}"))
}

/// Describes the process that holds an address: "`metlog` (pid 12)". Returns `None` if `/proc` does not show the
/// process.
fn owner(protocol: Protocol, address: SocketAddr) -> Option<String> {
    let names: [&str; 2] = match protocol {
        Protocol::Udp => ["udp", "udp6"],
        Protocol::Tcp => ["tcp", "tcp6"],
    };
    let inodes: Vec<String> = names
        .iter()
        .filter_map(|name| std::fs::read_to_string(Path::new("/proc/net").join(name)).ok())
        .flat_map(|table| sockets(&table, protocol, address))
        .collect();
    let processes = std::fs::read_dir("/proc").ok()?.flatten();
    let mut pids: Vec<u32> = processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    pids.sort_unstable();
    let pid = pids.into_iter().find(|pid| has_one(*pid, &inodes))?;
    let program = std::fs::read_to_string(format!("/proc/{pid}/comm")).ok()?;
    Some(format!("`{}` (pid {pid})", program.trim()))
}

fn has_one(pid: u32, inodes: &[String]) -> bool {
    let Ok(files) = std::fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
    let targets = files.flatten().filter_map(|file| std::fs::read_link(file.path()).ok());
    targets.filter_map(|target| target.to_str().map(str::to_owned)).any(|target| {
        let inode = target.strip_prefix("socket:[").and_then(|rest| rest.strip_suffix(']'));
        inode.is_some_and(|inode| inodes.iter().any(|wanted| wanted == inode))
    })
}

/// The inodes of the sockets in a /proc/net table that hold an address.
fn sockets(table: &str, protocol: Protocol, wanted: SocketAddr) -> Vec<String> {
    let inode = |line: &str| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let local = columns.get(1)?;
        let state = columns.get(3)?;
        let inode = columns.get(9)?;
        let listens = protocol == Protocol::Udp || *state == TCP_LISTEN;
        let held = address(local)?;
        let meets = held.port() == wanted.port()
            && (held.ip() == wanted.ip() || held.ip().is_unspecified() || wanted.ip().is_unspecified());
        (listens && meets).then(|| (*inode).to_owned())
    };
    table.lines().skip(1).filter_map(inode).collect()
}

/// Parses an address of a `/proc/net` table, such as `0100007F:15BD` for 127.0.0.1:5565. The IP address consists of
/// 32-bit words in native byte order, and the port is big-endian.
fn address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let words: Option<Vec<u32>> =
        (0..ip.len() / 8).map(|word| u32::from_str_radix(ip.get(8 * word..8 * word + 8)?, 16).ok()).collect();
    let bytes: Vec<u8> = words?.into_iter().flat_map(u32::to_ne_bytes).collect();
    let v4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
    let ip = v4.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok()?;
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_is_found_by_its_sockets() {
        // Avoid 127.0.0.1, where another test may be listening on the TCP port with the same number.
        let udp = std::net::UdpSocket::bind("127.0.0.77:0").unwrap();
        // Some machines have no IPv6.
        let tcp =
            std::net::TcpListener::bind("[::1]:0").or_else(|_| std::net::TcpListener::bind("127.0.0.78:0")).unwrap();
        let pid = format!("(pid {})", std::process::id());
        for (protocol, address) in [(Protocol::Udp, udp.local_addr()), (Protocol::Tcp, tcp.local_addr())] {
            let found = owner(protocol, address.unwrap()).unwrap();
            assert!(found.ends_with(&pid), "{found}");
        }
        assert_eq!(owner(Protocol::Tcp, udp.local_addr().unwrap()), None, "another table");
    }

    #[test]
    fn a_wildcard_holds_every_address() {
        let table = "  sl  local_address rem_address   st\n   \
            1: 00000000:15BD 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 4711 2\n   \
            2: nonsense\n";
        let at = |address: &str| sockets(table, Protocol::Udp, address.parse().unwrap());
        assert_eq!(at("127.0.0.1:5565"), ["4711"]);
        assert!(at("127.0.0.1:5566").is_empty());
    }
}
