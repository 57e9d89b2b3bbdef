//! Lets a worker read the unstored rows of peers.
//!
//! The worker ([`RemotePeers`]) sends each request to its server ([`PeerSession`]). The server holds the connections
//! and the credentials, and applies the query's permissions whatever the worker asks for.
use super::frame::FrameKind;
use super::remote::Channel;
use super::shared_basis::SharedBasis;
use crate::permissions::Permissions;
use crate::scan::hot::missing;
use crate::scan::peers::{PeerRows, PeerSnapshot, Peers, Piece, Portion, Selection};
use arrow::error::ArrowError;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, ReadyChunks};
use futures::{FutureExt, StreamExt, TryStreamExt};
use metlog_model::fleet::FleetStatus;
use prost::Message;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;

/// The most pieces (messages from peers) that one reply to the worker carries.
const PIECES_MAX: usize = 4;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Takes a snapshot of the peers' unstored rows. `latest` is the end of the query's time range, and a peer that can
    /// have only later rows is skipped. The reply is a `Coverage`, which says which peers and rows are in the snapshot.
    Snapshot { latest: i64 },
    /// Starts a scan of the last snapshot. The reply is the scan's number.
    Open(Selection, Portion),
    /// Reads from the scan with this number. The reply is the next pieces, each with a length prefix, or is empty at
    /// the end.
    Read(u64),
    /// Asks for the state of this server and all peers. The reply is a [`FleetStatus`].
    Status,
}

/// The server's side, which holds one query's snapshot and open scans.
pub(super) struct PeerSession {
    peers: Arc<dyn Peers>,
    permissions: Permissions,
    basis: Option<Arc<SharedBasis>>,
    rows: Option<Arc<dyn PeerRows>>,
    scans: HashMap<u64, ReadyChunks<BoxStream<'static, Result<Piece, ArrowError>>>>,
    opened: u64,
}

impl PeerSession {
    pub(super) fn new(peers: Arc<dyn Peers>, permissions: Permissions, basis: Option<Arc<SharedBasis>>) -> PeerSession {
        PeerSession { peers, permissions, basis, rows: None, scans: HashMap::new(), opened: 0 }
    }

    pub(super) async fn reply(&mut self, request: Request) -> Result<Vec<u8>, ArrowError> {
        let json = match request {
            Request::Snapshot { latest } => {
                self.scans.clear();
                let snapshot = match &self.basis {
                    Some(basis) => basis.snapshot(self.peers.as_ref(), latest, self.permissions.clone()).await?,
                    None => self.peers.snapshot(latest, self.permissions.clone()).await?,
                };
                self.rows = Some(snapshot.rows);
                serde_json::to_vec(&snapshot.coverage)
            }
            Request::Open(selection, portion) => {
                let pieces = self.rows.as_ref().ok_or_else(|| missing("snapshot"))?.read_portion(selection, portion);
                self.opened += 1;
                self.scans.insert(self.opened, pieces.ready_chunks(PIECES_MAX));
                serde_json::to_vec(&self.opened)
            }
            Request::Read(scan) => return self.read(scan).await,
            Request::Status if self.permissions.is_restricted() => return Err(missing("table")),
            Request::Status => serde_json::to_vec(&self.peers.status().await?),
        };
        json.map_err(external)
    }

    async fn read(&mut self, scan: u64) -> Result<Vec<u8>, ArrowError> {
        let pieces = self.scans.get_mut(&scan).ok_or_else(|| missing("scan"))?.next().await;
        if pieces.is_none() {
            self.scans.remove(&scan);
        }
        let mut bytes = Vec::new();
        for piece in pieces.into_iter().flatten() {
            piece?.encode_length_delimited(&mut bytes).map_err(external)?;
        }
        Ok(bytes)
    }
}

fn external(error: impl std::error::Error + Send + Sync + 'static) -> ArrowError {
    ArrowError::ExternalError(Box::new(error))
}

/// The worker's side, which forwards every call to the server.
#[derive(Clone)]
pub(super) struct RemotePeers(pub(super) Arc<Channel>);

impl RemotePeers {
    async fn request<T: DeserializeOwned>(&self, request: Request) -> Result<T, ArrowError> {
        serde_json::from_slice(&self.0.request(FrameKind::Peers, &request).await?).map_err(external)
    }

    async fn pieces(self, scan: u64) -> Result<Option<(Vec<Piece>, RemotePeers)>, ArrowError> {
        let mut bytes = Bytes::from(self.0.request(FrameKind::Peers, &Request::Read(scan)).await?);
        let mut pieces = Vec::new();
        while !bytes.is_empty() {
            pieces.push(Piece::decode_length_delimited(&mut bytes).map_err(external)?);
        }
        Ok((!pieces.is_empty()).then_some((pieces, self)))
    }
}

impl Peers for RemotePeers {
    fn snapshot(&self, latest: i64, _: Permissions) -> BoxFuture<'_, Result<PeerSnapshot, ArrowError>> {
        let coverage = self.request(Request::Snapshot { latest });
        async move { Ok(PeerSnapshot { coverage: coverage.await?, rows: Arc::new(self.clone()) }) }.boxed()
    }

    fn status(&self) -> BoxFuture<'_, Result<FleetStatus, ArrowError>> {
        self.request(Request::Status).boxed()
    }
}

impl PeerRows for RemotePeers {
    fn read(&self, selection: Selection) -> BoxStream<'static, Result<Piece, ArrowError>> {
        self.read_portion(selection, Portion::All)
    }

    fn read_portion(&self, selection: Selection, portion: Portion) -> BoxStream<'static, Result<Piece, ArrowError>> {
        let peers = self.clone();
        let replies = stream::once(async move {
            let scan: u64 = peers.request(Request::Open(selection, portion)).await?;
            Ok::<_, ArrowError>(stream::try_unfold(peers, move |peers| peers.pieces(scan)))
        });
        replies.try_flatten().map_ok(|pieces| stream::iter(pieces).map(Ok)).try_flatten().boxed()
    }
}
