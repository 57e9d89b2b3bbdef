//! Calls all peers together, to collect their snapshots and rows for a query, or their status.
use crate::announcement::now;
use crate::carbon::CarbonTarget;
use crate::client::Dialer;
use crate::config::{Config, Error};
use crate::directory::Directory;
use crate::gone_hosts::gone_hosts;
use crate::member::Member;
use crate::peer::{Peer, Reply};
use crate::profile::{self, KnownListener, Overwriting, Profile};
use crate::protocol::{Call, Summary};
use crate::scan::{self, Source, Wanted};
use arrow::error::ArrowError;
use arrow_flight::FlightData;
use futures::future::{BoxFuture, join_all};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use metlog_model::fleet::{FleetStatus, ListenerRow, State};
use metlog_read::Permissions;
use metlog_read::peers::{Coverage, PeerRows, PeerSnapshot, Peers, Piece, Portion, Selection};
use metlog_store::Store;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Status, Streaming};

/// A scan waits at most this many times `fleet.timeout` for all peers together. With the defaults that is 16 s, well
/// within the 30 s of `query.time_max`.
const SCAN_TIMEOUTS: u32 = 8;
/// A peer has `fleet.timeout` to send each message, and as long again for each cold segment, which must be decoded
/// first. At most this many segments count. For example, with 2 segments the wait is 3 timeouts, and with 9 it is 5.
const COLD_TIMEOUTS_MAX: u32 = 4;

/// A server's view of the other listeners of its warehouse. Clones share state.
#[derive(Clone)]
pub struct Fleet {
    pub(crate) directory: Arc<Directory>,
    own: Option<Arc<Member>>,
}

/// A peer, and its reply if there was one.
pub(crate) type CallOutcome = (Arc<Peer>, Option<Reply>);

/// All listeners, sorted by name, and an error message if the list may be incomplete.
type Survey = (Vec<KnownListener>, Option<String>);

impl Fleet {
    /// Creates the view without contacting anyone. `own` is the listener of this process, if there is one.
    ///
    /// # Errors
    /// If TLS cannot be set up.
    pub fn new(config: Config, store: Store, own: Option<Arc<Member>>) -> Result<Fleet, Error> {
        Ok(Fleet { directory: Directory::new(store, own.clone(), Dialer::new(config)?), own })
    }

    /// Reads the announcements now, so that the next query need not wait for the listing.
    pub fn refresh(&self) -> impl Future<Output = ()> + use<> {
        Arc::clone(&self.directory).refresh(None)
    }

    pub(crate) fn config(&self) -> &Config {
        &self.directory.dialer.config
    }

    /// Calls these peers concurrently. A peer whose announcement turns out to be deleted is left out.
    pub(crate) async fn call(&self, peers: Vec<Arc<Peer>>, call: Call, permissions: &Permissions) -> Vec<CallOutcome> {
        let calls: Vec<_> = peers.into_iter().map(|peer| self.call_one(peer, &call, permissions)).collect();
        join_all(calls).await.into_iter().flatten().collect()
    }

    async fn call_one(&self, peer: Arc<Peer>, call: &Call, permissions: &Permissions) -> Option<CallOutcome> {
        let was_expected = peer.is_expected();
        let reply = peer.call(call, permissions, self.config()).await;
        if reply.is_some() || !was_expected {
            return Some((peer, reply));
        }
        // The peer may have stopped or restarted since the last listing, or only the connection may have ended. Read
        // its announcement again, and retry unless the call timed out.
        let peer = self.directory.reread(&peer.name).await?;
        let reply = if peer.is_slow() { None } else { peer.call(call, permissions, self.config()).await };
        Some((peer, reply))
    }

    /// For a peer that has not responded, returns the reason to give when a result is marked as partial. Returns `None`
    /// if the result is not marked, for example because the peer has stopped after storing everything.
    pub(crate) fn problem(&self, peer: &Peer) -> Option<String> {
        peer.row(false, self.config()).problem
    }

    /// Opens a snapshot on each peer that may have unstored rows from the time `latest` or earlier.
    async fn take_snapshot(&self, latest: i64, permissions: Permissions) -> PeerSnapshot {
        let (peers, discovery_error) = self.directory.peers().await;
        let (wanted, mut others): (Vec<_>, Vec<_>) =
            peers.into_iter().partition(|peer| !peer.has_stopped() && peer.may_hold(latest));
        let mut coverage = Coverage { discovery_error, ..Coverage::default() };
        let mut of_peers = vec![];
        let mut open = vec![];
        let mut responding = vec![];
        for (peer, reply) in self.call(wanted, Call::Snapshot, &permissions).await {
            let Some(Reply { summary, rest }) = reply else {
                coverage.missing.extend(self.problem(&peer).map(|why| (peer.name.clone(), why)));
                others.push(peer);
                continue;
            };
            coverage.first_segments.insert(peer.name.clone(), summary.first_segment);
            coverage.tables.extend(summary.tables.iter().cloned());
            responding.push(Arc::clone(&peer));
            of_peers.push(Snapshot::new(peer, summary, permissions.clone(), self.config().timeout));
            open.push(rest);
        }
        // The rows of the peers without a snapshot are visible only once stored. Hash how far each has stored. When the
        // hash changes, a query knows that there are new files, and that its cached listing of the warehouse is out of
        // date.
        let mut hasher = DefaultHasher::new();
        others.iter().for_each(|peer| (&peer.name, peer.stored_segment()).hash(&mut hasher));
        coverage.others = hasher.finish();

        let own = self.own.as_ref().and_then(|own| own.profile());
        let running = own.iter().chain(responding.iter().filter_map(|peer| peer.profile())).map(|it| (it, None));
        let uncertain = others.iter().filter_map(|peer| Some((peer.profile()?, peer.gone_at(self.config()))));
        coverage.gone_hosts = gone_hosts(running.chain(uncertain));

        let patience = self.config().timeout * SCAN_TIMEOUTS;
        PeerSnapshot { coverage, rows: Arc::new(Snapshots { of_peers, patience, _open: open.into() }) }
    }

    /// Returns every listener with its profile (where its metrics go), sorted by name, and an error message if the list
    /// may be incomplete.
    ///
    /// # Errors
    /// If the listener of this process cannot report.
    pub fn listeners(&self) -> BoxFuture<'_, Result<Survey, ArrowError>> {
        Box::pin(self.survey(|_| true))
    }

    /// Finds listeners that send metrics under the same names to one carbon, and so overwrite each other's points.
    ///
    /// With `is_for_all`, or if this process has no listener, reports the problems of all listeners. Otherwise reports
    /// only that of this process's listener, and calls only the peers that conflict with it.
    ///
    /// # Errors
    /// If the listener of this process cannot report.
    pub fn shared_paths(&self, is_for_all: bool) -> BoxFuture<'_, Result<Overwriting, ArrowError>> {
        Box::pin(async move {
            let only = self.own.as_ref().filter(|_| !is_for_all);
            let listeners = match only.map(|own| own.profile()?.carbon) {
                None => self.survey(|peer| carbon_of(peer).is_some()).await?.0,
                Some(None) => return Ok(Overwriting::default()),
                Some(Some(own)) => self.survey(|peer| carbon_of(peer).is_some_and(|it| it.overwrites(&own))).await?.0,
            };
            let mut overwriting = Overwriting::default();
            for listener in &listeners {
                if matches!(listener.row.state, State::Up | State::Isolated)
                    && only.is_none_or(|own| own.name() == listener.row.name)
                    && let Some(problem) = listener.row.warning()
                {
                    overwriting.problems.push(problem);
                    overwriting.hostnames.insert(profile::overwriting_hosts(listener, &listeners));
                }
            }
            Ok(overwriting)
        })
    }

    /// Checks whether a listener with this configured name and profile would overwrite the points of running listeners
    /// in carbon. Returns the problem as a sentence without its subject, such as "shares its paths in carbon at …".
    pub fn predict_overwriting<'a>(&'a self, name: &'a str, profile: Profile) -> BoxFuture<'a, Option<String>> {
        Box::pin(async move {
            let profile = profile.resolved().await;
            let (listeners, _) = self.survey(|peer| carbon_of(peer).is_some()).await.ok()?;
            profile::predict_overwriting(name, &profile, &listeners)
        })
    }

    /// Collects the status of this process's listener, and of each peer that `is_wanted` accepts.
    async fn survey(&self, is_wanted: impl Fn(&Peer) -> bool) -> Result<Survey, ArrowError> {
        let (mut peers, error) = self.directory.peers().await;
        peers.retain(|peer| is_wanted(peer));
        let mut listeners = Vec::new();
        for (peer, reply) in self.call(peers, Call::Status, &Permissions::everything()).await {
            let row = peer.row(reply.is_some(), self.config());
            listeners.push(KnownListener { row, profile: peer.profile().cloned() });
        }
        if let Some(own) = &self.own {
            let address = Some(own.address.to_string());
            let (_, report) = own.observe().await?;
            let name = own.name();
            let row = ListenerRow { name, state: State::Up, address, last_contact: now(), problem: None, report };
            listeners.push(KnownListener { row, profile: own.profile() });
        }
        listeners.sort_unstable_by(|a, b| a.row.name.cmp(&b.row.name));
        profile::mark_overwriting(&mut listeners);
        Ok((listeners, error))
    }

    async fn collect_status(&self) -> Result<FleetStatus, ArrowError> {
        let (listeners, error) = self.listeners().await?;
        Ok(FleetStatus::new(listeners.into_iter().map(|listener| listener.row).collect(), error))
    }
}

fn carbon_of(peer: &Peer) -> Option<&CarbonTarget> {
    peer.profile()?.carbon.as_ref()
}

impl Peers for Fleet {
    fn snapshot(&self, latest: i64, permissions: Permissions) -> BoxFuture<'_, Result<PeerSnapshot, ArrowError>> {
        self.take_snapshot(latest, permissions).map(Ok).boxed()
    }

    fn status(&self) -> BoxFuture<'_, Result<FleetStatus, ArrowError>> {
        self.collect_status().boxed()
    }

    fn stored_until(&self) -> BoxFuture<'_, Option<i64>> {
        Box::pin(async {
            let (peers, _) = self.directory.peers().await;
            peers.iter().filter_map(|peer| peer.stored_until(self.config())).min()
        })
    }
}

/// The snapshots of all peers for one query.
struct Snapshots {
    of_peers: Vec<Snapshot>,
    /// The longest that one scan waits for all peers together.
    patience: Duration,
    /// The open responses, which make the peers keep their snapshots. The mutex is only there to make the type `Sync`.
    _open: parking_lot::Mutex<Vec<Streaming<FlightData>>>,
}

/// One peer's snapshot.
struct Snapshot {
    tables: Vec<String>,
    source: Arc<Source>,
}

impl PeerRows for Snapshots {
    fn read(&self, selection: Selection) -> BoxStream<'static, Result<Piece, ArrowError>> {
        self.read_portion(selection, Portion::All)
    }

    fn read_portion(&self, selection: Selection, portion: Portion) -> BoxStream<'static, Result<Piece, ArrowError>> {
        let wanted = self.of_peers.iter().filter(|peer| peer.tables.contains(&selection.table));
        let sources: Vec<_> = wanted.map(|peer| Arc::clone(&peer.source)).collect();
        scan::read(sources, Wanted { selection, portion }, self.patience).map(Ok).boxed()
    }
}

impl Snapshot {
    fn new(peer: Arc<Peer>, summary: Summary, permissions: Permissions, timeout: Duration) -> Snapshot {
        let name = peer.name.clone();
        let snapshot = summary.snapshot;
        let limit = timeout * (1 + summary.cold_segments.min(COLD_TIMEOUTS_MAX));
        let source = Source::new(name, limit, move |Wanted { selection, portion }| {
            let response = request(Arc::clone(&peer), Call::Rows { snapshot, selection, portion }, permissions.clone());
            stream::once(response).try_flatten().boxed()
        });
        Snapshot { tables: summary.tables, source }
    }
}

async fn request(peer: Arc<Peer>, call: Call, permissions: Permissions) -> Result<Streaming<FlightData>, Status> {
    let client = peer.client().ok_or_else(|| Status::internal("it cannot be called"))?;
    client.call(call, &permissions).await
}
