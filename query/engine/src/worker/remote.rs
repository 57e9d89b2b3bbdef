//! Lets a worker use data that stays in the server: hot rows, the cache of objects, and the listings of the store that
//! workers share. The worker requests them as the plan needs them, over the channel.
//!
//! Hot rows that are no longer in memory are read from cold segments. A segment is sent as bytes and decoded here, so
//! that decoding uses the worker's limited memory and not the server's.
use super::frame::{Frame, FrameKind};
use super::messages::{BytesOf, Cold, Taken, from_ipc, read_hot_reply};
use crate::scan::hot::{HotReply, HotSnapshot, Request, Source, TableRows, missing};
use crate::scan::store::cache::{Key, RangeCache};
use crate::scan::store::shared_listings::{self, Answer, Delivery, ListingServer};
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use metlog_model::hot::Decoder;
use metlog_model::table::Table;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::sync::{mpsc, oneshot};

/// Delivers a reply's payload or error to the task that made the request.
type Waiting = oneshot::Sender<Result<Vec<u8>, ArrowError>>;

/// The worker's end of the channel.
pub(crate) struct Channel {
    out: mpsc::Sender<Frame>,
    requests: Mutex<HashMap<u32, Waiting>>,
    next: AtomicU32,
}

impl Channel {
    pub(crate) fn new(out: mpsc::Sender<Frame>) -> Channel {
        Channel { out, requests: Mutex::default(), next: AtomicU32::new(1) }
    }

    /// Queues a frame for the server, and waits if the queue is full.
    ///
    /// # Errors
    /// If the server is gone.
    pub(crate) async fn send(&self, frame: Frame) -> io::Result<()> {
        self.out.send(frame).await.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    /// Passes a reply to the task that made the request.
    pub(crate) fn settle(&self, frame: Frame) {
        let waiting = self.requests.lock().remove(&frame.id);
        let Some(waiting) = waiting else { return };
        let reply = match frame.kind {
            FrameKind::Reply => Ok(frame.payload),
            _ => Err(ArrowError::ComputeError(String::from_utf8_lossy(&frame.payload).into_owned())),
        };
        // The requesting task may have been cancelled.
        let _ = waiting.send(reply);
    }

    pub(super) async fn request(&self, kind: FrameKind, value: &impl serde::Serialize) -> Result<Vec<u8>, ArrowError> {
        self.exchange(Frame::json(kind, 0, value)?).await
    }

    async fn exchange(&self, request: Frame) -> Result<Vec<u8>, ArrowError> {
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let (sender, reply) = oneshot::channel();
        // Forget the requests that no task waits for. Some never get a reply, and would stay in the map forever: when a
        // query ends, the server drops its unanswered requests for listings.
        self.requests.lock().retain(|_, waiting| !waiting.is_closed());
        self.requests.lock().insert(id, sender);
        self.send(Frame { id, ..request }).await?;
        let gone = |_| ArrowError::from(io::Error::from(io::ErrorKind::BrokenPipe));
        reply.await.map_err(gone)?
    }
}

#[async_trait]
impl RangeCache for Channel {
    async fn get(&self, key: Key) -> Option<Bytes> {
        let reply = self.exchange(Frame::new(FrameKind::CacheGet, 0, key.to_vec())).await;
        reply.ok().filter(|bytes| !bytes.is_empty()).map(Bytes::from)
    }

    async fn put(&self, key: Key, bytes: Bytes) {
        // If the server is gone, this process is about to end.
        let _ = self.send(Frame::new(FrameKind::CachePut, 0, [&key[..], &bytes].concat())).await;
    }
}

#[async_trait]
impl ListingServer for Channel {
    async fn ask(&self, request: shared_listings::Request) -> Answer {
        let reply = self.request(FrameKind::AskListing, &request).await.unwrap_or_default();
        serde_json::from_slice(&reply).unwrap_or(Answer::Unavailable)
    }

    async fn deliver(&self, delivery: Delivery) {
        if let Ok(frame) = Frame::json(FrameKind::DeliverListing, 0, &delivery) {
            // If the server is gone, this process is about to end.
            let _ = self.send(frame).await;
        }
    }
}

/// A source of hot rows that fetches the rows from the server.
pub(crate) struct Remote {
    pub(crate) line: Arc<Channel>,
    pub(crate) decoder: Decoder,
}

impl Source for Remote {
    fn take(&self) -> BoxFuture<'_, Result<Arc<dyn HotSnapshot>, ArrowError>> {
        async move {
            let taken = self.line.request(FrameKind::Take, &()).await?;
            let taken = serde_json::from_slice(&taken).map_err(|error| ArrowError::JsonError(error.to_string()))?;
            let snapshot = RemoteSnapshot { line: Arc::clone(&self.line), decoder: Arc::clone(&self.decoder), taken };
            Ok(Arc::new(snapshot) as Arc<dyn HotSnapshot>)
        }
        .boxed()
    }

    fn senders(&self) -> BoxFuture<'_, Result<RecordBatch, ArrowError>> {
        async move { from_ipc(&self.line.request(FrameKind::Senders, &()).await?) }.boxed()
    }
}

struct RemoteSnapshot {
    line: Arc<Channel>,
    decoder: Decoder,
    taken: Taken,
}

impl HotSnapshot for RemoteSnapshot {
    fn listener(&self) -> &str {
        &self.taken.listener
    }

    fn first_segment(&self) -> u64 {
        self.taken.first_segment
    }

    fn backlog(&self) -> Option<&str> {
        self.taken.backlog.as_deref()
    }

    fn batches(&self, table: Table) -> usize {
        let found = self.taken.tables.iter().find(|(name, _)| name == table.name());
        found.map_or(0, |(_, batches)| *batches)
    }

    fn cold(&self) -> usize {
        self.taken.cold.len()
    }

    fn rows(&self, request: Request) -> BoxFuture<'_, Result<HotReply, ArrowError>> {
        async move { read_hot_reply(&self.line.request(FrameKind::Rows, &request).await?) }.boxed()
    }

    fn decode(&self, cold: usize) -> BoxFuture<'_, Result<TableRows, ArrowError>> {
        async move {
            let Cold { description, bytes } = self.taken.cold.get(cold).ok_or_else(|| missing("segment"))?;
            let description = description.clone();
            // Allocate once, because a growing buffer would take up to three times the segment's size.
            let mut bytes = Vec::with_capacity(*bytes as usize);
            loop {
                let request = BytesOf { segment: cold, offset: bytes.len() as u64 };
                let chunk = self.line.request(FrameKind::Bytes, &request).await?;
                if chunk.is_empty() {
                    break;
                }
                bytes.extend_from_slice(&chunk);
            }
            let decoder = Arc::clone(&self.decoder);
            // Decoding blocks, so keep the work off the runtime's main threads.
            let decoded = tokio::task::spawn_blocking(move || decoder(&description, &bytes));
            decoded.await.map_err(|error| ArrowError::ExternalError(Box::new(error)))?
        }
        .boxed()
    }
}
