//! Decides which announced addresses are contacted, and which of them get signed calls.
//!
//! A process announces its address to the others by writing it to an object in the warehouse. Anyone who can write
//! there can announce any address, so the decision rests on the local configuration. For example, with a token (the
//! shared secret that signs calls) and `fleet.networks = ["10.0.0.0/8"]`:
//!
//! | announced address | decision |
//! |---|---|
//! | `10.1.2.3` | called with signatures |
//! | `127.0.0.1` on this host | called without credentials |
//! | `127.0.0.1` on another host | not called |
//! | `192.0.2.1` | not called |
use crate::config::{Config, Error};
use std::net::{IpAddr, SocketAddr};
use std::sync::LazyLock;

/// What may be done with an announced address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trust {
    /// The address is in a configured network, and gets signed calls.
    WithToken,
    /// The address is on loopback, and gets no credentials.
    Anonymous,
    /// The address is on the loopback interface of another host, and so cannot be reached.
    Elsewhere,
    /// The address is never contacted.
    Refused,
}

/// Decides how an announced address may be called. `is_same_host` is only the announcement's claim, so it grants no
/// trust: it merely keeps another host's loopback address from being called here.
pub(crate) fn judge(config: &Config, address: SocketAddr, is_same_host: bool) -> Trust {
    let ip = address.ip().to_canonical();
    match ip.is_loopback() {
        // Connecting to an unspecified address, such as `0.0.0.0`, would reach this host although the address is not a
        // loopback address.
        _ if ip.is_unspecified() || ip.is_multicast() => Trust::Refused,
        true if !is_same_host => Trust::Elsewhere,
        _ if config.token.is_some() && is_in_networks(config, ip) => Trust::WithToken,
        true => Trust::Anonymous,
        false => Trust::Refused,
    }
}

fn is_in_networks(config: &Config, ip: IpAddr) -> bool {
    config.networks.iter().any(|network| network.contains(&ip))
}

/// An ID that is equal for all processes that share a loopback interface. It consists of the kernel's boot ID and the
/// network namespace.
pub(crate) static HOST: LazyLock<String> = LazyLock::new(|| {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let namespace = std::fs::read_link("/proc/self/ns/net").unwrap_or_default();
    format!("{} {}", boot.trim(), namespace.display())
});

/// The address to announce for a socket that is bound to `bound`.
///
/// # Errors
/// If the socket is bound to all interfaces, and none of them is in a configured network.
pub fn reachable_address(config: &Config, bound: SocketAddr) -> Result<SocketAddr, Error> {
    choose_address(config, bound, interface_addresses()).ok_or(Error::NoAddress)
}

/// The IP addresses of this host's interfaces.
pub(crate) fn interface_addresses() -> impl Iterator<Item = IpAddr> {
    let interfaces = std::iter::once_with(nix::ifaddrs::getifaddrs).flatten().flatten();
    interfaces.filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|address| IpAddr::from(address.ip()));
        v4.or_else(|| Some(address.as_sockaddr_in6()?.ip().into()))
    })
}

fn choose_address(config: &Config, bound: SocketAddr, own: impl Iterator<Item = IpAddr>) -> Option<SocketAddr> {
    config.advertise.or((!bound.ip().is_unspecified()).then_some(bound)).or_else(|| {
        let usable = own.filter(|ip| ip.is_ipv4() == bound.is_ipv4() && is_in_networks(config, *ip));
        Some(SocketAddr::new(usable.min_by_key(IpAddr::is_loopback)?, bound.port()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Token;

    fn config(networks: &[&str]) -> Config {
        let networks = networks.iter().map(|network| network.parse().unwrap()).collect();
        Config { token: Token::new("0123456789abcdef"), networks, ..Config::default() }
    }

    #[test]
    fn only_configured_networks_get_the_token() {
        for (networks, address, is_same_host, expected) in [
            (&["10.0.0.0/8"][..], "10.1.2.3:1", false, Trust::WithToken),
            (&["10.0.0.0/8"], "[::ffff:10.1.2.3]:1", false, Trust::WithToken),
            (&["10.0.0.0/8"], "192.0.2.1:1", true, Trust::Refused),
            (&["10.0.0.0/8"], "127.0.0.1:1", true, Trust::Anonymous),
            (&["127.0.0.1/32"], "127.0.0.1:1", true, Trust::WithToken),
            (&["127.0.0.1/32"], "127.0.0.2:1", true, Trust::Anonymous),
            (&["127.0.0.1/32"], "127.0.0.1:1", false, Trust::Elsewhere),
            (&["::/0"], "[::ffff:192.0.2.1]:1", false, Trust::Refused),
            (&["0.0.0.0/0"], "0.0.0.0:1", true, Trust::Refused),
            (&["0.0.0.0/0"], "[::ffff:0.0.0.0]:1", true, Trust::Refused),
            (&[], "[::1]:1", true, Trust::Anonymous),
            (&[], "[2001:db8::1]:1", true, Trust::Refused),
        ] {
            let trust = judge(&config(networks), address.parse().unwrap(), is_same_host);
            assert_eq!(trust, expected, "{address} with {networks:?}");
        }
        let without_token = Config { token: None, ..config(&["10.0.0.0/8"]) };
        assert_eq!(judge(&without_token, "10.1.2.3:1".parse().unwrap(), false), Trust::Refused);
    }

    #[test]
    fn announces_the_own_address_in_a_configured_network() {
        let own = || ["127.0.0.1", "192.0.2.7", "2001:db8::7", "10.0.0.7"].into_iter().map(|ip| ip.parse().unwrap());
        let chosen = |config: &Config, bound: &str| {
            choose_address(config, bound.parse().unwrap(), own()).map(|address| address.to_string())
        };
        let both = config(&["127.0.0.0/8", "10.0.0.0/8", "2001:db8::/32"]);
        assert_eq!(chosen(&both, "0.0.0.0:5").unwrap(), "10.0.0.7:5");
        assert_eq!(chosen(&both, "[::]:5").unwrap(), "[2001:db8::7]:5");
        assert_eq!(chosen(&both, "192.0.2.7:5").unwrap(), "192.0.2.7:5");
        assert_eq!(chosen(&config(&["172.16.0.0/12"]), "0.0.0.0:5"), None);
        let translated = Config { advertise: "10.9.9.9:6".parse().ok(), ..both };
        assert_eq!(chosen(&translated, "0.0.0.0:5").unwrap(), "10.9.9.9:6");
    }
}
