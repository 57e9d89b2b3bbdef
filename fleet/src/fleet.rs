//! All peers at once: their snapshots and rows for a query, and their status.
use crate::announcement::now;
use crate::client::{Dialer, describe};
use crate::config::{Config, Error};
use crate::directory::Directory;
use crate::member::Member;
use crate::peer::{Peer, Reply, no_response};
use crate::protocol::{Call, Summary};
use arrow::error::ArrowError;
use arrow_flight::FlightData;
use futures::future::{BoxFuture, join_all};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use metlog_query::Permissions;
use metlog_query::peers::{Coverage, PeerRows, PeerSnapshot, Peers, Piece, Selection};
use metlog_schemas::fleet::{FleetStatus, ListenerRow, State};
use metlog_sink::store::Store;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::{Status, Streaming};

/// Peers whose rows one scan reads at a time. Each takes up to about 1 MiB.
const READS_AT_ONCE: usize = 32;
/// Messages that wait for the query.
const PIECES_MAX: usize = 8;
/// A peer gets one more timeout for each segment that it must decode, up to this many.
const COLD_TIMEOUTS_MAX: u32 = 4;

/// A server's view of the other listeners of its warehouse. Clones share state.
#[derive(Clone)]
pub struct Fleet {
    pub(crate) directory: Arc<Directory>,
    own: Option<Arc<Member>>,
}

/// A peer, and its reply if there was one.
pub(crate) type Outcome = (Arc<Peer>, Option<Reply>);

impl Fleet {
    /// `own` is the listener of this process, if it has one. Nothing is contacted yet.
    ///
    /// # Errors
    /// If TLS cannot be set up.
    pub fn new(config: Config, store: Store, own: Option<Arc<Member>>) -> Result<Fleet, Error> {
        let name = own.as_ref().map(|own| own.name.clone());
        Ok(Fleet { directory: Directory::new(store, name, Dialer::new(config)?), own })
    }

    /// Reads the announcements now, so that the next query need not wait for that.
    pub fn refresh(&self) -> impl Future<Output = ()> + use<> {
        Arc::clone(&self.directory).refresh(None)
    }

    pub(crate) fn config(&self) -> &Config {
        &self.directory.dialer.config
    }

    /// Calls these peers side by side. Those whose announcements turn out to be deleted are left out.
    pub(crate) async fn call(&self, peers: Vec<Arc<Peer>>, call: Call, permissions: &Permissions) -> Vec<Outcome> {
        let calls: Vec<_> = peers.into_iter().map(|peer| self.call_one(peer, &call, permissions)).collect();
        join_all(calls).await.into_iter().flatten().collect()
    }

    async fn call_one(&self, peer: Arc<Peer>, call: &Call, permissions: &Permissions) -> Option<Outcome> {
        let was_expected = peer.is_expected();
        let reply = peer.call(call, permissions, self.config()).await;
        if reply.is_some() || !was_expected {
            return Some((peer, reply));
        }
        // It may have stopped or restarted since the last listing, or only its connection has ended.
        let peer = self.directory.reread(&peer.name).await?;
        let reply = if peer.is_slow() { None } else { peer.call(call, permissions, self.config()).await };
        Some((peer, reply))
    }

    /// Why a peer that has not responded makes a result partial; `None` if it does not.
    pub(crate) fn problem(&self, peer: &Peer) -> Option<String> {
        peer.row(false, self.config()).problem
    }

    async fn take_snapshot(&self, latest: i64, permissions: Permissions) -> PeerSnapshot {
        let (peers, discovery_error) = self.directory.peers().await;
        let (wanted, mut others): (Vec<_>, Vec<_>) = peers.into_iter().partition(|peer| peer.may_hold(latest));
        let (mut coverage, mut held, mut open) = (Coverage { discovery_error, ..Coverage::default() }, vec![], vec![]);
        for (peer, reply) in self.call(wanted, Call::Snapshot, &permissions).await {
            let Some(Reply { summary, rest }) = reply else {
                coverage.missing.extend(self.problem(&peer).map(|why| (peer.name.clone(), why)));
                others.push(peer);
                continue;
            };
            coverage.first_segments.insert(peer.name.clone(), summary.first_segment);
            coverage.tables.extend(summary.tables.iter().cloned());
            held.push(Arc::new(Held {
                peer,
                summary,
                permissions: permissions.clone(),
                timeout: self.config().timeout,
            }));
            open.push(rest);
        }
        let mut hasher = DefaultHasher::new();
        others.iter().for_each(|peer| (&peer.name, peer.stored_segment()).hash(&mut hasher));
        coverage.others = hasher.finish();
        PeerSnapshot { coverage, rows: Arc::new(Snapshots { held, _open: open.into() }) }
    }

    async fn collect_status(&self) -> Result<FleetStatus, ArrowError> {
        let (peers, error) = self.directory.peers().await;
        let outcomes = self.call(peers, Call::Status, &Permissions::everything()).await;
        let mut rows: Vec<_> =
            outcomes.into_iter().map(|(peer, reply)| peer.row(reply.is_some(), self.config())).collect();
        if let Some(own) = &self.own {
            let (name, address, (_, report)) = (own.name.clone(), Some(own.address.to_string()), own.observe().await?);
            rows.push(ListenerRow { name, state: State::Up, address, last_contact: now(), problem: None, report });
        }
        Ok(FleetStatus::new(rows, error))
    }
}

impl Peers for Fleet {
    fn snapshot(&self, latest: i64, permissions: Permissions) -> BoxFuture<'_, Result<PeerSnapshot, ArrowError>> {
        self.take_snapshot(latest, permissions).map(Ok).boxed()
    }

    fn status(&self) -> BoxFuture<'_, Result<FleetStatus, ArrowError>> {
        self.collect_status().boxed()
    }
}

struct Snapshots {
    held: Vec<Arc<Held>>,
    /// Dropping these responses releases the snapshots. The mutex only makes them `Sync`.
    _open: std::sync::Mutex<Vec<Streaming<FlightData>>>,
}

/// One peer's snapshot.
struct Held {
    peer: Arc<Peer>,
    summary: Summary,
    permissions: Permissions,
    timeout: Duration,
}

impl PeerRows for Snapshots {
    fn read(&self, selection: Selection) -> BoxStream<'static, Result<Piece, ArrowError>> {
        let wanted: Vec<_> =
            self.held.iter().filter(|it| it.summary.tables.contains(&selection.table)).cloned().collect();
        let (pieces, mut received) = mpsc::channel(PIECES_MAX);
        // In a task of its own, so that a query that pauses does not make peers seem slow.
        tokio::spawn(async move {
            let read = |held: Arc<Held>| held.read(selection.clone(), pieces.clone());
            tokio::select! {
                () = stream::iter(wanted).for_each_concurrent(READS_AT_ONCE, read) => (),
                () = pieces.closed() => (),
            }
        });
        stream::poll_fn(move |context| received.poll_recv(context)).map(Ok).boxed()
    }
}

impl Held {
    async fn read(self: Arc<Self>, selection: Selection, pieces: mpsc::Sender<Piece>) {
        if let Err(status) = self.forward(selection, &pieces).await {
            let _ =
                pieces.send(Piece { listener: self.peer.name.clone(), data: None, failure: describe(&status) }).await;
        }
    }

    async fn forward(&self, selection: Selection, pieces: &mpsc::Sender<Piece>) -> Result<(), Status> {
        let limit = self.timeout * (1 + self.summary.cold_segments.min(COLD_TIMEOUTS_MAX));
        let late = |_| Status::deadline_exceeded(no_response(limit));
        let client = self.peer.client().ok_or_else(|| Status::internal("it cannot be called"))?;
        let call = client.call(Call::Rows { snapshot: self.summary.snapshot, selection }, &self.permissions);
        let mut messages = timeout(limit, call).await.map_err(late)??;
        while let Some(data) = timeout(limit, messages.message()).await.map_err(late)?? {
            // If the query has ended, this future is dropped.
            let _ =
                pieces.send(Piece { listener: self.peer.name.clone(), data: Some(data), failure: String::new() }).await;
        }
        Ok(())
    }
}
