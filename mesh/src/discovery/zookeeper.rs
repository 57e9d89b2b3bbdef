//! Finds the mesh's nodes in ZooKeeper, a coordination service that stores a tree of small entries.
//!
//! The registry there is shared with the [older system](crate), whose agents are called *old agents* here. This crate's
//! *new agents* register in the same way as the old ones, so that both kinds see each other.
//!
//! Each node registers an entry `_c_<32 hex>-<host:port><10 digits>` under `/<root>/<path>`. ZooKeeper appends the
//! digits, and deletes the entry when the node's session ends (an *ephemeral sequential* entry). The entry's data is
//! JSON with `My_address`, `My_port`, `Poll_timeout` and `Poll_interval`. New agents add keys such as `name`, which old
//! agents skip. A node without a `name` is an old agent that speaks only gRPC, and gets the label [`PROTOCOL_LABEL`].
mod record;
mod session;

use super::{Discovery, Identity, Roster, Sighting};
use crate::node::View;
use metlog_runtime::backoff::Backoff;
use metlog_runtime::outage::Outage;
use record::Record;
use session::Session;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

/// Initial and maximum backoff when ZooKeeper is unreachable.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));

/// How often the registry is listed again if nothing changes, to confirm that the list of nodes is still current.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(10);

/// Where the registry is, and how this node registers.
#[derive(Debug, Clone)]
pub struct Config {
    /// The ZooKeeper servers as `host:port`, separated by commas.
    pub servers: String,
    /// The first part of the registry's path, which the older system calls `ROOT_PATH_ZK`; `distributed_trace` by
    /// default.
    pub root: String,
    /// The second part of the path, which the older system calls `HEART_BEAT_NODE_PATH`; `heart_beat_nodes` by default.
    pub path: String,
    /// The host that this node registers, if different from its address.
    pub host: Option<String>,
    /// After this much silence ZooKeeper ends the session, and others see the node as lost.
    pub session_timeout: Duration,
    /// The timeout for connecting, which the older system calls `CONN_TIMEOUT`.
    pub connect_timeout: Duration,
    /// The probe interval advertised to old agents, which do not use it.
    pub interval: Duration,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            servers: "localhost:2181".to_owned(),
            root: "distributed_trace".to_owned(),
            path: "heart_beat_nodes".to_owned(),
            host: None,
            session_timeout: Duration::from_secs(10),
            connect_timeout: Duration::from_secs(10),
            interval: Duration::from_secs(10),
        }
    }
}

/// A [`Discovery`] that lists the nodes registered in ZooKeeper. If the session is lost, a new one is opened, and this
/// node registers again.
pub struct ZooKeeper {
    own: Identity,
    config: Config,
    session: Option<Session>,
    backoff: Backoff,
    /// Nodes from the last successful listing, by registration name.
    known: BTreeMap<String, Sighting>,
    roster: Roster,
    /// True once the current session has listed the registry. Only then is there a change to wait for.
    has_looked: bool,
}

impl ZooKeeper {
    /// Creates the discovery, which connects only when the first view is requested.
    pub fn new(own: &Identity, config: Config) -> ZooKeeper {
        ZooKeeper {
            own: own.clone(),
            config,
            session: None,
            backoff: BACKOFF,
            known: BTreeMap::new(),
            roster: Roster::default(),
            has_looked: false,
        }
    }

    /// Updates `known` from the registry. First opens a session if there is none, or else waits for a change.
    async fn step(&mut self) -> Result<(), zookeeper_client::Error> {
        if self.session.is_none() {
            let record = Record::new(&self.own, &self.config);
            self.session = Some(Session::open(&self.config, &record).await?);
            self.has_looked = false;
        }
        let Some(session) = &mut self.session else { return Ok(()) };
        if self.has_looked {
            session.changed(CONFIRM_INTERVAL).await;
        }
        let records = session.records().await?;
        let mut known = BTreeMap::new();
        for (registration, record) in records {
            match record.sighting().await {
                Some(sighting) => _ = known.insert(registration, sighting),
                // The node's host does not resolve at the moment, so keep the previous sighting.
                None => known.extend(self.known.remove(&registration).map(|sighting| (registration, sighting))),
            }
        }
        self.known = known;
        self.has_looked = true;
        Ok(())
    }
}

#[async_trait::async_trait]
impl Discovery for ZooKeeper {
    async fn next(&mut self) -> View {
        let mut outage = Outage::default();
        while let Err(error) = self.step().await {
            let servers = &self.config.servers;
            outage.fail(format_args!(
                "ZooKeeper at {servers}: the last view stays, and the session is made anew: {error}"
            ));
            self.session = None;
            tokio::time::sleep(self.backoff.next_wait()).await;
        }
        outage.end("ZooKeeper responds again");
        self.backoff.reset();
        let others = self.known.values().filter(|sighting| sighting.name != self.own.name);
        // A node that has opened a new session is registered twice until its old session expires, so deduplicate by
        // name.
        let seen: BTreeMap<&str, &Sighting> = others.map(|sighting| (sighting.name.as_str(), sighting)).collect();
        let own = Sighting::from(&self.own);
        self.roster.look(seen.into_values().cloned().chain([own]), SystemTime::now())
    }

    async fn leave(&mut self) {
        if let Some(session) = self.session.take() {
            session.close().await;
        }
    }
}
