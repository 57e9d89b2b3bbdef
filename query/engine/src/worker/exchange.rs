//! The *exchange*: the server's side of one query on one worker process.
//!
//! The exchange forwards the result as fast as the client reads, and answers the worker's requests. The worker asks for
//! cached bytes, listings of the object store, reports, and hot rows. Hot rows come from this server, or from peers.
//! Afterwards the worker is returned to the pool, or killed if the query did not end cleanly.
use super::affinity::Lease;
use super::frame::{Frame, FrameKind};
use super::messages::{Begin, BytesOf, Cold, Done, Failed, Query, Taken, to_ipc, write_hot_reply};
use super::peers::PeerSession;
use super::pool::Pool;
use super::process::{Failure, Worker};
use super::reports;
use super::scheduler::Permit;
use super::shared_basis::SharedBasis;
use crate::error::{Error, ErrorKind, too_late};
use crate::permissions::Permissions;
use crate::plan::statistics::Scanned;
use crate::scan::hot::{Request, chunk, missing};
use crate::scan::store::cache::RangeCache;
use crate::scan::store::shared_listings::{ListingServer, ListingSession};
use arrow::error::ArrowError;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use metlog_model::hot::HotRows;
use metlog_model::table::Table;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::Instrument;

/// The extra time that a query gets to notice its own timeout, before the worker is killed.
const GRACE: Duration = Duration::from_millis(500);

/// How long a worker that reports progress may be silent after the query's time has run out.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The result chunks that the server buffers, besides the chunk that is waiting to be forwarded.
const CHUNKS_MAX: usize = 2;

/// If the client reads nothing for this long, the query gives up its permit, so that other queries can run.
const STALL_TIME: Duration = Duration::from_secs(1);

/// A query's streaming result.
pub struct Reply {
    /// What is known of the result when it begins.
    pub begin: Begin,
    /// The result's bytes, in the query's format.
    pub chunks: mpsc::Receiver<Vec<u8>>,
    /// True once the last chunk has been queued.
    pub is_complete: Arc<AtomicBool>,
    /// Why the result was cut off, if known. Set by the time `chunks` ends.
    failure: Arc<OnceLock<Error>>,
}

impl Reply {
    /// Returns why the result ended before being complete.
    pub fn failure(&self) -> Error {
        self.failure.get().cloned().unwrap_or_else(|| Error::new(ErrorKind::Internal, "the result is truncated"))
    }
}

/// Runs the exchange in a separate task, and waits for the result to begin.
///
/// # Errors
/// If the query fails before the result begins.
pub(crate) async fn start(
    pool: Arc<Pool>,
    worker: Worker,
    lease: Lease,
    permit: Permit,
    until: Instant,
    query: &Query,
    progress: watch::Sender<Scanned>,
) -> Result<Reply, Failure> {
    let (body, chunks) = mpsc::channel(CHUNKS_MAX);
    let (head, begun) = oneshot::channel();
    let is_complete = Arc::new(AtomicBool::new(false));
    let failure = Arc::new(OnceLock::new());
    let exchange = Exchange {
        peers: pool
            .peers()
            .map(|peers| PeerSession::new(Arc::clone(peers), query.permissions.clone(), query.basis.clone())),
        pool,
        worker,
        lease,
        permit,
        until: until + GRACE,
        head: Some(head),
        body,
        is_complete: Arc::clone(&is_complete),
        failure: Arc::clone(&failure),
        progress,
        left: None,
        hot: None,
        basis: query.basis.clone(),
        permissions: query.permissions.clone(),
    };
    // The query's text is left out, since it has the words that a user searches for.
    let language = query.evaluator.as_deref().unwrap_or("sql");
    let span = tracing::info_span!("query", language, is_restricted = query.permissions.is_restricted());
    tokio::spawn(exchange.run().instrument(span));
    // If this future is dropped, so is `chunks`, which ends the exchange.
    match begun.await {
        Ok(begin) => Ok(Reply { begin: begin?, chunks, is_complete, failure }),
        Err(_) => Err(Error::new(ErrorKind::Internal, "the query was never started").into()),
    }
}

struct Exchange {
    pool: Arc<Pool>,
    worker: Worker,
    lease: Lease,
    permit: Permit,
    /// When to kill the worker. Each result chunk and each progress report postpones this deadline.
    until: Instant,
    /// Tells the caller that the result has begun, or why the query failed before that. `None` once used.
    head: Option<oneshot::Sender<Result<Begin, Failure>>>,
    /// Carries the chunks of the result to the caller.
    body: mpsc::Sender<Vec<u8>>,
    is_complete: Arc<AtomicBool>,
    failure: Arc<OnceLock<Error>>,
    progress: watch::Sender<Scanned>,
    /// The result bytes still to forward, if the length is known. A client may hang up right after the last byte,
    /// before the worker has reported the end. Cancelling the query then would kill the worker needlessly, so a hang-up
    /// is ignored once this is 0.
    left: Option<u64>,
    /// The query's snapshot of the hot rows.
    hot: Option<Arc<HotRows>>,
    peers: Option<PeerSession>,
    /// Set if the query is in a [`super::Round`], a group of queries such as those of one web page. The group shares
    /// its listings, and one snapshot of the peers' hot rows.
    basis: Option<Arc<SharedBasis>>,
    permissions: Permissions,
}

/// How an exchange ended.
enum ExchangeEnd {
    /// The worker has finished.
    Answered(Done),
    /// The worker reported an error. If `is_clean`, the worker can take another query.
    Failed { error: Error, is_clean: bool },
    /// The channel closed, or carried invalid data.
    Broken(io::Error),
    /// The deadline passed.
    TooLate,
    /// Nobody is waiting for the result any more.
    Left,
    /// The client is still connected, but has stopped reading.
    Stalled,
}

impl ExchangeEnd {
    /// Logs only the kind of a query's error, whose message may quote a stored value.
    fn log(&self, took: Duration) {
        match self {
            ExchangeEnd::Answered(Done { scanned: Some(scanned), .. }) => {
                let Scanned { objects, objects_pruned, objects_cached, rows, bytes, .. } = scanned;
                tracing::info!(objects, objects_pruned, objects_cached, rows, bytes, ?took, "done");
            }
            ExchangeEnd::Answered(_) => tracing::info!(?took, "done"),
            ExchangeEnd::Failed { error, .. } => tracing::info!(kind = ?error.kind, ?took, "failed"),
            ExchangeEnd::Broken(error) => tracing::info!(%error, ?took, "the worker has gone"),
            ExchangeEnd::TooLate => tracing::info!(?took, "ended at its time limit"),
            ExchangeEnd::Left | ExchangeEnd::Stalled => tracing::info!(?took, "given up by its reader"),
        }
    }
}

impl Exchange {
    async fn run(mut self) {
        let began = Instant::now();
        let outcome = self.serve().await;
        outcome.log(began.elapsed());
        let counts = &self.pool.counts;
        let count = |count: &AtomicU64| {
            count.fetch_add(1, Ordering::Relaxed);
        };
        let mut is_clean = false;
        let error = match outcome {
            ExchangeEnd::Answered(done) => {
                is_clean = done.is_clean;
                self.is_complete.store(true, Ordering::Release);
                None
            }
            ExchangeEnd::Failed { error, is_clean: clean } => {
                is_clean = clean;
                Some(error)
            }
            ExchangeEnd::Broken(_) => {
                let failure = self.worker.why_it_ended(self.pool.config.query.memory_bytes).await;
                count(if failure.error.kind == ErrorKind::Limit { &counts.over_memory } else { &counts.broken });
                let pool = Arc::clone(&self.pool);
                fail(self.head, &self.failure, failure);
                return pool.keep_one_ready();
            }
            ExchangeEnd::TooLate => {
                count(&counts.timed_out);
                Some(too_late(self.pool.config.query.time_max))
            }
            ExchangeEnd::Left => {
                count(&counts.left);
                None
            }
            ExchangeEnd::Stalled => {
                count(&counts.readers_dropped);
                tracing::warn!("result discarded: the client stopped reading");
                let _ =
                    self.failure.set(Error::new(ErrorKind::Timeout, "the result was not read in time: read it faster"));
                None
            }
        };
        let is_broken = error.as_ref().is_some_and(|error| error.kind == ErrorKind::Internal);
        if let Some(error) = error {
            fail(self.head, &self.failure, error.into());
        }
        if is_clean {
            self.lease.note_in(&mut self.worker.recent);
            return self.pool.give_back(self.worker);
        }
        if is_broken {
            count(&self.pool.counts.broken);
            self.worker.end_broken().await;
        } else {
            drop(self.worker);
        }
        self.pool.keep_one_ready();
    }

    async fn serve(&mut self) -> ExchangeEnd {
        let round = self.basis.as_ref().map(|basis| basis.listings.clone());
        let listings = ListingSession::new(self.pool.recent_listings.clone(), round);
        // Workers share listings of the store. If another query is already making the listing that this worker asks
        // for, the answer waits in `held`. Keep reading frames meanwhile, since this worker may have to deliver a
        // listing that another query waits for.
        let mut held = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                () = self.body.closed(), if self.left != Some(0) => return ExchangeEnd::Left,
                Some(reply) = held.next() => match self.send_held(reply).await {
                    Ok(()) => continue,
                    Err(error) => return ExchangeEnd::Broken(error),
                },
                _ = timeout_at(self.until, self.worker.readable()) => (),
            }
            let frame = match timeout_at(self.until, self.worker.receive()).await {
                Err(_) => return ExchangeEnd::TooLate,
                Ok(Err(error)) => return ExchangeEnd::Broken(error),
                Ok(Ok(frame)) => frame,
            };
            let outcome = match frame.kind {
                FrameKind::Begin => frame.value().map(|begin: Begin| {
                    self.left = begin.length;
                    if let Some(head) = self.head.take() {
                        // The caller may be gone by now.
                        let _ = head.send(Ok(begin));
                    }
                    None
                }),
                FrameKind::Progress => frame.value().map(|scanned: Scanned| {
                    self.progress.send_replace(scanned);
                    // In the worker, the task that reports progress also enforces the query's time limit. A report thus
                    // shows that the worker can still stop the query itself, so postpone the kill.
                    self.until = self.until.max(Instant::now() + SILENCE_MAX);
                    None
                }),
                FrameKind::Body => Ok(self.pass_on(frame.payload).await),
                FrameKind::Done => frame.value().map(|done| Some(ExchangeEnd::Answered(done))),
                FrameKind::Failed => frame.value::<Failed>().map(|failed| {
                    let is_clean = failed.is_clean;
                    Some(ExchangeEnd::Failed { error: failed.error(), is_clean })
                }),
                FrameKind::CacheGet | FrameKind::CachePut => self.use_cache(frame).await.map(|()| None),
                FrameKind::AskListing => {
                    held.push(answer_listing_request(&listings, frame));
                    Ok(None)
                }
                FrameKind::DeliverListing => frame.value().map(|delivery| listings.accept(delivery)).map(|()| None),
                _ => self.reply(&frame).await.map(|()| None),
            };
            match outcome {
                Ok(None) => (),
                Ok(Some(outcome)) => return outcome,
                Err(error) => return ExchangeEnd::Broken(error),
            }
        }
    }

    async fn send_held(&mut self, reply: io::Result<Frame>) -> io::Result<()> {
        self.worker.send(&reply?).await
    }

    /// Forwards a chunk once the buffer has room. Returns `Some` if the client has left or stalled.
    async fn pass_on(&mut self, chunk: Vec<u8>) -> Option<ExchangeEnd> {
        let began = Instant::now();
        let permit = match timeout(STALL_TIME, self.body.reserve()).await {
            Ok(permit) => permit,
            Err(_) => {
                self.permit.give_back(self.worker.memory_bytes());
                let last = began + self.pool.config.reader_wait;
                tokio::select! {
                    permit = timeout_at(last, self.body.reserve()) => match permit {
                        Ok(permit) => permit,
                        Err(_) => return Some(ExchangeEnd::Stalled),
                    },
                    () = self.permit.evicted.notified() => return Some(ExchangeEnd::Stalled),
                }
            }
        };
        let Ok(permit) = permit else { return Some(ExchangeEnd::Left) };
        self.left = self.left.map(|left| left.saturating_sub(chunk.len() as u64));
        if self.left == Some(0) {
            self.lease.expect_return();
        }
        permit.send(chunk);
        // The worker decides whether the query makes enough progress. This deadline only catches a silent worker.
        self.until = Instant::now() + self.pool.config.query.time_max + GRACE;
        None
    }

    /// Serves a worker's read from, or write to, the server's cache of object bytes.
    async fn use_cache(&mut self, frame: Frame) -> io::Result<()> {
        let key = *frame.payload.first_chunk().ok_or(io::ErrorKind::InvalidData)?;
        let Some(cache) = self.pool.options.cache.clone() else { return Err(io::ErrorKind::InvalidData.into()) };
        if frame.kind == FrameKind::CachePut {
            cache.put(key, Bytes::from(frame.payload).slice(key.len()..)).await;
            return Ok(());
        }
        let found = cache.get(key).await.unwrap_or_default();
        self.worker.send(&Frame::new(FrameKind::Reply, frame.id, found.into())).await
    }

    /// Answers a request from the worker.
    async fn reply(&mut self, frame: &Frame) -> io::Result<()> {
        let reply = match self.requested(frame).await {
            Ok(payload) => Frame::new(FrameKind::Reply, frame.id, payload),
            Err(error) => Frame::new(FrameKind::Refusal, frame.id, error.to_string().into_bytes()),
        };
        self.worker.send(&reply).await
    }

    async fn requested(&mut self, frame: &Frame) -> Result<Vec<u8>, ArrowError> {
        if let (FrameKind::Peers, Some(peers)) = (frame.kind, &mut self.peers) {
            let reply = timeout_at(self.until, peers.reply(frame.value()?)).await;
            return reply.map_err(io::Error::from)?;
        }
        if frame.kind == FrameKind::Report {
            let reply = reports::reply(self.pool.reports.get().map(Arc::as_ref), frame.value()?, &self.permissions);
            return Ok(timeout_at(self.until, reply).await.map_err(io::Error::from)??);
        }
        if frame.kind == FrameKind::ReportNames {
            let reply = reports::names_reply(self.pool.reports.get().map(Arc::as_ref), &self.permissions);
            return Ok(timeout_at(self.until, reply).await.map_err(io::Error::from)??);
        }
        let hot = self.pool.hot.clone().ok_or_else(|| missing("listener"))?;
        match frame.kind {
            FrameKind::Take => {
                // Run in a separate task, so that a panic becomes an error too.
                let taken = tokio::spawn(async move {
                    let backlog = hot.backlog();
                    let rows = hot.rows().await?;
                    if rows.cold.is_empty() {
                        return Ok((describe(&rows, backlog), rows));
                    }
                    // Cold segments are files on the local disk. `describe` accesses these files, so keep it off the
                    // threads that serve connections.
                    let described = tokio::task::spawn_blocking(move || (describe(&rows, backlog), rows));
                    described.await.map_err(|error| ArrowError::ExternalError(Box::new(error)))
                });
                let taken = taken.await.map_err(|error| ArrowError::ExternalError(Box::new(error)))?;
                let (description, taken) = taken?;
                self.hot = Some(Arc::new(taken));
                serde_json::to_vec(&description).map_err(|error| ArrowError::JsonError(error.to_string()))
            }
            FrameKind::Rows => {
                let request = frame.value::<Request>()?;
                let hot = self.hot.clone().ok_or_else(|| missing("snapshot"))?;
                let found = tokio::task::spawn_blocking(move || write_hot_reply(&request.answer(&hot)?));
                found.await.map_err(|error| ArrowError::ExternalError(Box::new(error)))?
            }
            FrameKind::Bytes => {
                let BytesOf { segment, offset } = frame.value()?;
                let hot = self.hot.as_ref().ok_or_else(|| missing("snapshot"))?;
                let segment = hot.cold.get(segment).cloned().ok_or_else(|| missing("segment"))?;
                let read = tokio::task::spawn_blocking(move || chunk(&*segment, offset));
                Ok(read.await.map_err(|error| ArrowError::ExternalError(Box::new(error)))??)
            }
            FrameKind::Senders => {
                let senders = tokio::task::spawn_blocking(move || to_ipc(&hot.senders()?));
                senders.await.map_err(|error| ArrowError::ExternalError(Box::new(error)))?
            }
            _ => Err(missing("request")),
        }
    }
}

async fn answer_listing_request(listings: &ListingSession, frame: Frame) -> io::Result<Frame> {
    let request = frame.value()?;
    Frame::json(FrameKind::Reply, frame.id, &listings.ask(request).await)
}

/// Reports the error to the caller. If the result has already begun, the result is cut off, and the error is stored in
/// `kept`, where [`Reply::failure`] finds it.
fn fail(head: Option<oneshot::Sender<Result<Begin, Failure>>>, kept: &OnceLock<Error>, failure: Failure) {
    match head {
        Some(head) => drop(head.send(Err(failure))),
        None => {
            tracing::warn!(error = ?failure.error.to_string(), "result truncated");
            let _ = kept.set(failure.error);
        }
    }
}

fn describe(hot: &HotRows, backlog: Option<String>) -> Taken {
    Taken {
        listener: hot.listener.to_string(),
        first_segment: hot.first_segment,
        backlog,
        tables: Table::ALL.into_iter().map(|table| (table.name().to_owned(), hot.batches[table].len())).collect(),
        cold: hot
            .cold
            .iter()
            .map(|it| Cold { description: it.description(), bytes: it.bytes().unwrap_or(0) })
            .collect(),
    }
}
