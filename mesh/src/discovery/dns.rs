//! Discovery through DNS: each address of a name is a node, the way a Kubernetes headless service lists its pods.
//!
//! Each successful lookup gives a view.
use super::{Discovery, DiscoveryError, Identity, Roster, Sighting, host_and_port};
use crate::node::View;
use metlog_runtime::outage::Outage;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

/// How often the name is resolved.
pub(crate) const LOOK_INTERVAL: Duration = Duration::from_secs(10);

/// A name resolver: the system's, or a test's fake.
#[async_trait::async_trait]
pub trait Resolve: Send {
    /// All current addresses of a name.
    async fn resolve(&mut self, host: &str, port: u16) -> std::io::Result<BTreeSet<SocketAddr>>;
}

/// The system resolver.
pub struct SystemResolver;

#[async_trait::async_trait]
impl Resolve for SystemResolver {
    async fn resolve(&mut self, host: &str, port: u16) -> std::io::Result<BTreeSet<SocketAddr>> {
        Ok(tokio::net::lookup_host((host, port)).await?.collect())
    }
}

/// A [`Discovery`] that resolves one or more DNS names. A lookup returns only addresses, so each of the other nodes
/// gets its address as its name. This node keeps its configured name.
pub struct Dns<R> {
    own: Sighting,
    names: Vec<(String, u16)>,
    resolver: R,
    interval: Duration,
    roster: Roster,
    /// False until the first lookup, which is made without waiting for `interval`.
    is_begun: bool,
    outage: Outage,
}

impl Dns<SystemResolver> {
    /// Creates a discovery that resolves `names`, which are given as `host:port`.
    ///
    /// # Errors
    /// If a name is invalid.
    pub fn new(own: &Identity, names: &[String]) -> Result<Dns<SystemResolver>, DiscoveryError> {
        Dns::with_resolver(own, names, SystemResolver, LOOK_INTERVAL)
    }
}

impl<R: Resolve> Dns<R> {
    /// Like [`Dns::new`], with the caller's own resolver.
    ///
    /// # Errors
    /// Same as [`Dns::new`].
    pub(crate) fn with_resolver(
        own: &Identity,
        names: &[String],
        resolver: R,
        interval: Duration,
    ) -> Result<Dns<R>, DiscoveryError> {
        let names = names.iter().map(|name| host_and_port(name)).collect::<Result<_, _>>()?;
        Ok(Dns {
            own: Sighting::from(own),
            names,
            resolver,
            interval,
            roster: Roster::default(),
            is_begun: false,
            outage: Outage::default(),
        })
    }

    /// The current view; `None` if a name cannot be resolved or has no address, since that more often means a DNS
    /// failure than a vanished mesh.
    async fn look(&mut self) -> Option<View> {
        let mut addresses = BTreeSet::new();
        for (host, port) in &self.names {
            match self.resolver.resolve(host, *port).await {
                Ok(found) if !found.is_empty() => addresses.extend(found),
                Ok(_) => {
                    self.outage.fail(format_args!("{host} has no address, so the last view stays"));
                    return None;
                }
                Err(error) => {
                    self.outage.fail(format_args!("{host} cannot be resolved, so the last view stays: {error}"));
                    return None;
                }
            }
        }
        self.outage.end("the mesh's names resolve again");
        let own = self.own.address;
        let others = addresses.into_iter().filter(|address| *address != own).map(|address| Sighting {
            name: address.to_string(),
            address,
            zone: String::new(),
            rack: String::new(),
            labels: BTreeMap::new(),
            is_leaving: false,
        });
        let seen: Vec<Sighting> = others.chain([self.own.clone()]).collect();
        Some(self.roster.look(seen, SystemTime::now()))
    }
}

#[async_trait::async_trait]
impl<R: Resolve> Discovery for Dns<R> {
    async fn next(&mut self) -> View {
        loop {
            if self.is_begun {
                tokio::time::sleep(self.interval).await;
            }
            let found = self.look().await;
            self.is_begun = true;
            if let Some(view) = found {
                return view;
            }
        }
    }
}
