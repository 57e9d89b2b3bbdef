//! Describes where a Graphite sink writes, and decides whether two sinks overwrite each other's points.
//!
//! Carbon names each series by a dotted path, and keeps one point per path and time, so two sinks conflict if they use
//! the same paths in one carbon.
//!
//! One carbon can be reached under several addresses. For sinks on the hosts 10.0.0.1 and 10.0.0.2:
//!
//! | first sink's address | second sink's address | same carbon |
//! |---|---|---|
//! | `10.0.0.9:2003` | `10.0.0.9:2004` | yes: these are the default ports of carbon's two protocols |
//! | `127.0.0.1:2003` | `10.0.0.1:2003` | yes: both lead to the first host |
//! | `127.0.0.1:2003` | `127.0.0.1:2003` | no: each leads to the sink's own host |
use crate::trust::{HOST, interface_addresses};
use metlog_model::carbon::{self, Naming};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

/// The most addresses in each list of a [`CarbonTarget`]. The target is part of the state that a listener publishes for
/// the others, whose size is limited.
const ADDRESSES_MAX: usize = 32;
/// Carbon's default port for the plaintext protocol.
const PLAINTEXT_PORT: u16 = 2003;
/// Carbon's default port for the pickle protocol.
const PICKLE_PORT: u16 = 2004;

/// The destination of a Graphite sink.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CarbonTarget {
    /// `host:port`, as configured.
    address: String,
    /// What `address` resolves to on the listener's host. Empty until a lookup has succeeded.
    resolved: BTreeSet<SocketAddr>,
    /// The listener's host, if carbon is on that host's loopback interface.
    local: Option<LocalHost>,
    /// The start of every path, with `{hostname}` replaced.
    prefix: String,
    /// The end of every path: the constant fields that paths keep.
    #[serde(skip_serializing_if = "String::is_empty")]
    tags: String,
    /// True if the configured prefix has `{hostname}`.
    names_host: bool,
    /// True if the receiver adds up the points of equal paths.
    is_aggregator: bool,
}

/// A host whose listener reaches carbon over loopback.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct LocalHost {
    /// The host's ID; see [`HOST`].
    id: String,
    /// The addresses at which other hosts might reach the same carbon.
    addresses: BTreeSet<IpAddr>,
}

impl CarbonTarget {
    /// Creates the target of the listener on host `hostname`. A host name in `address` is not looked up yet.
    pub fn new(address: &str, naming: &Naming, hostname: &str, is_aggregator: bool) -> CarbonTarget {
        let mut target = CarbonTarget {
            address: address.to_owned(),
            prefix: naming.prefix_of(hostname),
            names_host: naming.names_hosts(),
            is_aggregator,
            ..CarbonTarget::default()
        };
        target.set_resolved(address.parse().into_iter());
        target
    }

    /// Sets the tags that all of the sink's paths have.
    #[must_use]
    pub fn with_tags<'t>(self, tags: impl Iterator<Item = (&'t str, &'t str)>) -> CarbonTarget {
        CarbonTarget { tags: carbon::tags(BTreeSet::from_iter(tags)), ..self }
    }

    /// Names the sink's paths at each of carbon's addresses. Two sinks on one host overwrite each other if they have a
    /// name in common. Empty for an aggregator.
    pub fn exclusive_places(&self) -> BTreeSet<String> {
        let resolved =
            self.resolved.iter().map(|address| SocketAddr::new(address.ip(), carbon_port(address)).to_string());
        let addresses = resolved.chain([self.address.to_ascii_lowercase()]).filter(|_| !self.is_aggregator);
        addresses.map(|address| format!("{address} {} {}", self.prefix, self.tags)).collect()
    }

    /// True if a second host with the same settings would overwrite this sink's points.
    pub(crate) fn is_for_one_host(&self) -> bool {
        !self.names_host && !self.is_aggregator && self.local.is_none()
    }

    /// Looks up carbon's name. Returns false, and keeps the earlier result, if the lookup fails.
    pub(crate) async fn resolve(&mut self) -> bool {
        let Ok(found) = tokio::net::lookup_host(self.address.clone()).await else { return false };
        self.set_resolved(found);
        true
    }

    fn set_resolved(&mut self, found: impl Iterator<Item = SocketAddr>) {
        let canonical = found.map(|address| SocketAddr::new(address.ip().to_canonical(), address.port()));
        self.resolved = BTreeSet::from_iter(canonical).into_iter().take(ADDRESSES_MAX).collect();
        self.local = self.resolved.iter().any(|address| is_local(address.ip())).then(|| LocalHost {
            id: HOST.clone(),
            addresses: interface_addresses().filter(|ip| !is_local(*ip)).take(ADDRESSES_MAX).collect(),
        });
    }

    /// The start of every path, with `{hostname}` replaced.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// True if a series has the same path in the same carbon for both sinks.
    pub fn shares_paths_with(&self, other: &CarbonTarget) -> bool {
        self.prefix == other.prefix && self.tags == other.tags && self.is_same_carbon(other)
    }

    /// True if the two sinks replace each other's points.
    pub(crate) fn overwrites(&self, other: &CarbonTarget) -> bool {
        !(self.is_aggregator && other.is_aggregator) && self.shares_paths_with(other)
    }

    /// True if the two addresses are known to lead to one carbon.
    pub fn is_same_carbon(&self, other: &CarbonTarget) -> bool {
        if self.resolved.is_empty() || other.resolved.is_empty() {
            let is_remote = self.local.is_none() && other.local.is_none();
            return is_remote && self.address.eq_ignore_ascii_case(&other.address);
        }
        for own in &self.resolved {
            for theirs in other.resolved.iter().filter(|theirs| carbon_port(own) == carbon_port(theirs)) {
                let is_same = match (is_local(own.ip()), is_local(theirs.ip())) {
                    (false, false) => own.ip() == theirs.ip(),
                    (true, true) => own.ip() == theirs.ip() && self.host_id() == other.host_id(),
                    (true, false) => self.host_has(theirs.ip()),
                    (false, true) => other.host_has(own.ip()),
                };
                if is_same {
                    return true;
                }
            }
        }
        false
    }

    fn host_id(&self) -> Option<&str> {
        self.local.as_ref().map(|host| host.id.as_str())
    }

    fn host_has(&self, ip: IpAddr) -> bool {
        self.local.as_ref().is_some_and(|host| host.addresses.contains(&ip))
    }

    /// Describes the conflict and its cure. The text is meant to follow the name of this sink's listener. `others`
    /// names the conflicting listeners.
    pub fn describe_overwriting(&self, others: &str) -> String {
        let cure = match self.names_host {
            true => "give each its own `listener.hostname` or `sink.graphite.prefix`",
            false => "put {hostname} into `sink.graphite.prefix`, or give each its own",
        };
        format!(
            "shares its paths in carbon at {} with {others}, so they overwrite each other's points of any metric \
             that both send: {cure}. If an aggregator there sums equal paths, set \
             `sink.graphite.running_totals = false` instead",
            self.address
        )
    }
}

/// Whether `ip` leads to the local host. Connecting to an unspecified address does so too.
fn is_local(ip: IpAddr) -> bool {
    ip.is_loopback() || ip.is_unspecified()
}

/// The port, with carbon's two default ports counted as one.
fn carbon_port(address: &SocketAddr) -> u16 {
    if address.port() == PICKLE_PORT { PLAINTEXT_PORT } else { address.port() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A sink without a prefix on the host 10.0.0.`host`, where `address` resolves to `resolved`.
    fn target(host: u8, address: &str, resolved: &[&str]) -> CarbonTarget {
        let mut target = CarbonTarget::new(address, &Naming::default(), "h", false);
        target.set_resolved(resolved.iter().map(|address| address.parse().unwrap()));
        if let Some(local) = &mut target.local {
            let addresses = [IpAddr::from([10, 0, 0, host]), IpAddr::from([172, 17, 0, 1])];
            *local = LocalHost { id: host.to_string(), addresses: addresses.into() };
        }
        target
    }

    #[test]
    fn a_carbon_is_recognised_under_any_of_its_addresses() {
        let at = |host, address| target(host, address, &[address]);
        let localhost = |host| target(host, "localhost:2003", &["[::1]:2003", "127.0.0.1:2003"]);
        for (a, b, expected) in [
            (at(1, "10.0.0.9:2003"), at(2, "10.0.0.9:2003"), true),
            (at(1, "10.0.0.9:2003"), at(2, "[::ffff:10.0.0.9]:2004"), true),
            (at(1, "10.0.0.9:2003"), at(2, "10.0.0.9:2103"), false),
            (at(1, "10.0.0.9:2003"), at(2, "10.0.0.8:2003"), false),
            (at(1, "10.0.0.9:2003"), target(2, "carbon:2003", &["10.0.0.8:2003", "10.0.0.9:2003"]), true),
            (target(1, "carbon:2003", &["10.0.0.8:2003"]), target(2, "carbon:2003", &["10.0.0.9:2003"]), false),
            (target(1, "Carbon:2003", &[]), target(2, "carbon:2003", &["10.0.0.9:2003"]), true),
            (at(1, "127.0.0.1:2003"), localhost(1), true),
            (at(1, "127.0.0.1:2003"), at(2, "127.0.0.1:2003"), false),
            (localhost(1), localhost(2), false),
            (localhost(1), target(2, "localhost:2003", &[]), false),
            (localhost(1), at(2, "10.0.0.1:2003"), true),
            (localhost(1), at(2, "10.0.0.9:2003"), false),
        ] {
            assert_eq!([a.overwrites(&b), b.overwrites(&a)], [expected; 2], "{a:?} {b:?}");
        }
    }

    #[test]
    fn prefixes_are_compared_as_carbon_gets_them() {
        let target = |prefix: &str, hostname, is_aggregator| {
            let naming = Naming { prefix: prefix.to_owned(), legacy_namespace: false };
            CarbonTarget::new("10.0.0.9:2003", &naming, hostname, is_aggregator)
        };
        assert!(!target("{hostname}", "a", false).overwrites(&target("{hostname}", "b", false)));
        assert!(target("{hostname}", "a.b", false).overwrites(&target("a_b.", "c", false)));
        assert!(!target("", "a", true).overwrites(&target("", "b", true)));
        assert!(target("", "a", true).overwrites(&target("", "b", false)));
    }
}
