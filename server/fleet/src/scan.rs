//! Reads the rows of one table scan from many peers, within bounded memory and a bounded wait. Each peer sends the rows
//! that it has not stored yet.
//!
//! Two limits bound the wait. Each peer must send every message within its own `limit`, and all peers together must
//! finish within the scan's `patience`. A peer that misses a limit is reported as failed, and the scan continues.
use crate::client::describe;
use crate::peer::no_response;
use arrow_flight::FlightData;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use metlog_read::peers::{Piece, Portion, Selection};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tonic::Status;

/// How many peers one scan reads concurrently. Each peer takes up to about 1 MiB of memory.
const READS_AT_ONCE: usize = 32;
/// How many received messages can wait for the query to take them.
const PIECES_MAX: usize = 8;
/// The wait for `patience` is measured in this many steps. A step does not count if the peers were waiting for the
/// query to take their rows.
const CHECKS: u32 = 64;

/// What a scan requests from each peer.
#[derive(Debug, Clone, Default)]
pub(crate) struct Wanted {
    pub(crate) selection: Selection,
    pub(crate) portion: Portion,
}

/// A peer's response to a selection.
pub(crate) type Messages = BoxStream<'static, Result<FlightData, Status>>;

/// One peer as a source of rows, shared by all scans of a query.
pub(crate) struct Source {
    name: String,
    /// The longest wait for one message.
    limit: Duration,
    open: Box<dyn Fn(Wanted) -> Messages + Send + Sync>,
    /// Why a scan gave up on this peer. Once set, the query's other scans do not wait for the peer again.
    failure: OnceLock<String>,
}

/// Why a scan goes on without the rest of a peer's rows.
#[derive(Debug, thiserror::Error)]
enum SourceError {
    /// Another scan of the query has given up on the peer, for this reason.
    #[error("{0}")]
    FailedEarlier(String),
    #[error("{}", no_response(*limit))]
    NoResponse { limit: Duration },
    #[error("{}", describe(status))]
    Failed { status: Status },
}

/// Returns the messages of all sources, interleaved. After a total wait of `patience`, the sources that have not ended
/// are reported as failed. A limit per message alone would not bound the wait if many peers stall one after another, or
/// if one keeps sending slowly.
pub(crate) fn read(sources: Vec<Arc<Source>>, wanted: Wanted, patience: Duration) -> BoxStream<'static, Piece> {
    let (pieces, mut received) = mpsc::channel(PIECES_MAX);
    // Read in a separate task, so that a query that pauses does not make peers seem slow.
    tokio::spawn(async move {
        tokio::select! {
            () = read_all(sources, wanted, patience, pieces.clone()) => (),
            () = pieces.closed() => (),
        }
    });
    stream::poll_fn(move |context| received.poll_recv(context)).boxed()
}

async fn read_all(sources: Vec<Arc<Source>>, wanted: Wanted, patience: Duration, pieces: mpsc::Sender<Piece>) {
    let mut unread = BTreeMap::new();
    for source in &sources {
        unread.insert(source.name.clone(), Arc::clone(source));
    }
    let sender = pieces.clone();
    let reads = stream::iter(sources).map(move |source: Arc<Source>| source.read(wanted.clone(), sender.clone()));
    let mut ended = reads.buffer_unordered(READS_AT_ONCE).take_until(wait_out(patience, pieces.clone())).boxed();
    while let Some(name) = ended.next().await {
        unread.remove(&name);
    }
    drop(ended);
    for source in unread.into_values() {
        source.fail(format!("the listeners did not send their rows within {patience:?}"), &pieces).await;
    }
}

/// Returns once the scan has waited `patience` for peers. Time does not count while the channel is full, because the
/// peers are then waiting for the query.
async fn wait_out(patience: Duration, pieces: mpsc::Sender<Piece>) {
    let mut left = CHECKS;
    while left > 0 {
        sleep(patience / CHECKS).await;
        left -= u32::from(pieces.capacity() > 0);
    }
}

impl Source {
    pub(crate) fn new(
        name: String,
        limit: Duration,
        open: impl Fn(Wanted) -> Messages + Send + Sync + 'static,
    ) -> Arc<Source> {
        Arc::new(Source { name, limit, open: Box::new(open), failure: OnceLock::new() })
    }

    /// Sends the peer's rows, or its failure, to `pieces`. Returns the peer's name when done.
    async fn read(self: Arc<Self>, wanted: Wanted, pieces: mpsc::Sender<Piece>) -> String {
        if let Err(why) = self.forward(wanted, &pieces).await {
            self.fail(why.to_string(), &pieces).await;
        }
        self.name.clone()
    }

    async fn forward(&self, wanted: Wanted, pieces: &mpsc::Sender<Piece>) -> Result<(), SourceError> {
        if let Some(why) = self.failure.get() {
            return Err(SourceError::FailedEarlier(why.clone()));
        }
        let mut messages = (self.open)(wanted);
        let too_late = |_| SourceError::NoResponse { limit: self.limit };
        while let Some(message) = timeout(self.limit, messages.next()).await.map_err(too_late)? {
            let data = Some(message.map_err(|status| SourceError::Failed { status })?);
            // Sending fails only if the query has ended, and this future is then dropped anyway.
            let _ = pieces.send(Piece { listener: self.name.clone(), data, failure: String::new() }).await;
        }
        Ok(())
    }

    async fn fail(&self, why: String, pieces: &mpsc::Sender<Piece>) {
        let failure = self.failure.get_or_init(|| why).clone();
        let _ = pieces.send(Piece { listener: self.name.clone(), data: None, failure }).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};

    const SHORT: Duration = Duration::from_millis(50);
    const LONG: Duration = Duration::from_secs(3_600);

    fn healthy(messages: usize) -> Arc<Source> {
        Source::new("healthy".to_owned(), LONG, move |_| {
            stream::iter(vec![FlightData::new(); messages]).map(Ok).boxed()
        })
    }

    /// The number of messages, and the failures by listener.
    async fn outcome(pieces: BoxStream<'static, Piece>) -> (usize, BTreeMap<String, String>) {
        let pieces = timeout(Duration::from_secs(60), pieces.collect::<Vec<Piece>>()).await.unwrap();
        let (rows, failures): (Vec<Piece>, Vec<Piece>) = pieces.into_iter().partition(|piece| piece.data.is_some());
        (rows.len(), failures.into_iter().map(|piece| (piece.listener, piece.failure)).collect())
    }

    #[tokio::test(start_paused = true)]
    async fn any_number_of_stalled_peers_is_named_and_waited_for_once() {
        let calls = Arc::new(AtomicUsize::new(0));
        let mut sources = vec![healthy(3)];
        for number in 0..1_000 {
            let calls = Arc::clone(&calls);
            sources.push(Source::new(number.to_string(), LONG, move |_| {
                calls.fetch_add(1, Ordering::SeqCst);
                stream::pending().boxed()
            }));
        }
        for patience in [SHORT, LONG] {
            let (messages, failures) = outcome(read(sources.clone(), Wanted::default(), patience)).await;
            assert_eq!((messages, failures.len(), calls.load(Ordering::SeqCst)), (3, 1_000, READS_AT_ONCE));
            assert_eq!(failures["999"], "the listeners did not send their rows within 50ms");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn silent_peer_has_its_own_limit() {
        let silent = Source::new("silent".to_owned(), SHORT, |_| stream::pending().boxed());
        let (messages, failures) = outcome(read(vec![silent, healthy(3)], Wanted::default(), LONG)).await;
        assert_eq!((messages, failures.len()), (3, 1));
        assert_eq!(failures["silent"], "no response within 50ms");
    }

    #[tokio::test(start_paused = true)]
    async fn peer_that_never_ends_is_named() {
        let trickling = Source::new("trickling".to_owned(), LONG, |_| {
            stream::repeat(SHORT / 10).then(sleep).map(|()| Ok(FlightData::new())).boxed()
        });
        let (_, failures) = outcome(read(vec![trickling], Wanted::default(), SHORT)).await;
        assert!(failures.contains_key("trickling"));
    }

    #[tokio::test(start_paused = true)]
    async fn query_that_pauses_loses_nothing() {
        let pieces = read(vec![healthy(4 * PIECES_MAX)], Wanted::default(), SHORT);
        sleep(10 * SHORT).await;
        assert_eq!(outcome(pieces).await, (4 * PIECES_MAX, BTreeMap::new()));
    }
}
