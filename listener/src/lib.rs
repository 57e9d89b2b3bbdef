#![cfg_attr(test, allow(clippy::unwrap_used))]
//! The *listener*: the process that receives messages and metrics, writes them to disk, and delivers them to sinks.
//!
//! `intake` passes what arrives to the `pipeline`, which writes it to the `journal`, and decodes it into rows and into
//! the statsd windows of `aggregate`. `delivery` hands sealed segments and closed windows to the sinks. `recovery`
//! reads the data directory at start-up, and `status` reports on the listener. `start` and `stop` have the order of
//! start-up and shutdown. `gateway` stores the segments of other listeners.
//!
//! Windows are defined in `metlog_model::window`, and the ledger in `metlog_model::status`. These terms are used
//! throughout the crate, and by the sinks and formats:
//!
//! - The *journal* is the write-ahead log. Its files are *segments*, and a segment is *sealed* once it is complete.
//! - A sink's *receipt* is the number of the last segment that the sink has taken.
//! - The *store* is the one sink that keeps the data for queries, in the warehouse of Parquet files.
//! - An accepted message is called a *fact*.
//! - Data is *set aside* if it cannot be read or delivered, and is then kept on disk for an operator.
//! - *Constant fields* are configured keys and values that every row of an input gets.
pub mod aggregate;
mod checkpoint;
mod clock;
pub mod config;
mod crowding;
mod delivery;
mod files;
mod gateway;
mod inputs;
mod intake;
pub mod journal;
mod journald;
mod kubernetes;
pub mod ledger;
mod live;
mod losses;
mod pipeline;
mod positions;
mod problems;
mod recovery;
mod retries;
mod scheduling;
pub mod senders;
mod start;
mod status;
mod stop;
mod threads;
mod undated;

/// Remote sampling: the strategies that Jaeger and OpenTelemetry clients request, and how they adapt to traffic.
///
/// A client that gets no response samples nothing; that is the client's decision, which the listener cannot change.
/// Each listener adapts only to the root spans that it receives, so several listeners may give different answers; see
/// `docs/reference/tracing.md`.
// Declared here because the module's public path also includes `serve`, which belongs to `intake`, a higher layer.
pub mod sampling {
    pub mod adaptive;
    mod current;
    pub mod file;
    mod follow;
    pub mod strategy;

    pub use crate::intake::sampling as serve;
    pub use current::{Sampling, SamplingConfig};
}

pub use config::submit::{LoggerPattern, SubmitConfig, SubmitToken};
pub use files::{FilesFinished, FilesStatus};
pub use gateway::OPENAPI as GATEWAY_OPENAPI;
pub use intake::failure::Unavailable;
pub use intake::openapi::{OPENAPI, SHIPPERS_OPENAPI};
pub use intake::scrape::{as_regex as scrape_regex, check_files as check_scrape_files};
pub use intake::server::{SERVERS, Server};
pub use intake::submit::{Submit, Submitted};
pub use journal::cold::decode_segment;
pub use journal::dump::decode;
pub use kubernetes::node as kubernetes_node;
pub use live::{Live, LiveEvent, LiveRows};
pub use metlog_model::hot::{ColdSegment, HotRows};
pub use pipeline::{Rejected, Rejection};
pub use recovery::{
    Redelivered, former_hostnames, last_segment, last_used, lock as lock_data, note_hostname, redeliver,
};
pub use scheduling::yield_to_intake;
pub use status::{Health, JournalRow, SinkRow, metric};
pub use stop::Stopped;
pub use undated::Undated;

use delivery::{Reports, SinkStates};
use gateway::Gateway;
use inputs::Inputs;
use intake::SocketState;
use intake::ending::Barrier;
use intake::scrape::Scrapers;
use losses::Losses;
use metlog_net::PortTls;
use metlog_store::flush::{FlushRequest, Remains};
use parking_lot::Mutex;
use pipeline::Pipeline;
use problems::Problems;
use recovery::Damage;
use std::fs::File;
use std::sync::Arc;
use std::time::Duration;
use threads::Threads;

/// How often windows, segments and batches are checked.
const TICK: Duration = Duration::from_millis(10);

/// Why a listener did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// An address or a path that cannot be bound.
    #[error("cannot listen on {0}")]
    Bind(#[source] std::io::Error),
    /// The data folder cannot be used.
    #[error("the data directory {folder}: {source}", folder = folder.display())]
    Data {
        /// The path of the data folder.
        folder: std::path::PathBuf,
        /// The error that occurred.
        source: std::io::Error,
    },
    /// Exactly one sink must be the store.
    #[error("a listener needs exactly one storage sink")]
    Store,
    /// The certificate cannot be used.
    #[error("listener.tls: {0}")]
    Tls(String),
    /// The sampling strategies file cannot be used.
    #[error("{0}")]
    Sampling(String),
    /// A thread could not be started.
    #[error("cannot start a thread: {0}")]
    Thread(#[source] std::io::Error),
}

/// A running listener. Clones share state.
#[derive(Clone)]
pub struct Listener {
    inner: Arc<Inner>,
}

struct Inner {
    pipeline: Arc<Pipeline>,
    /// The statistics of each datagram socket.
    sockets: Vec<Arc<SocketState>>,
    sinks: SinkStates,
    files: Arc<Mutex<FilesStatus>>,
    problems: Arc<Problems>,
    /// The damage that start-up found in the journal.
    damage: Damage,
    /// The ledger as earlier processes left it.
    ledger_at_start: ledger::Ledger,
    losses: Arc<Losses>,
    /// Tells a stop when the sockets' readers have read the input that was sent before the stop.
    barrier: Barrier,
    submit: Submit,
    /// The threads of all inputs except datagrams. Their end flag also ends the acceptance of requests.
    intake: Threads,
    /// The threads that read datagram sockets.
    datagrams: Threads,
    /// The threads for periodic work: see `start_clock`.
    clock: Threads,
    /// The async tasks that a stop aborts: one for each sink, and those for sampling and Kubernetes.
    deliveries: Mutex<Vec<tokio::task::JoinHandle<()>>>,
    inputs: Inputs,
    tls: PortTls,
    /// Set if the store can take other listeners' segments. The gateway is served only while it has tokens.
    gateway: Option<Arc<Gateway>>,
    scrapers: Scrapers,
    /// The task that reports this listener's status through gateways. Set on a forwarding host, until the host stops.
    reports: Mutex<Option<Reports>>,
    /// Each bound address, after the key of its input in `[listener]`.
    addresses: Vec<(String, String)>,
    /// Descriptions of default addresses in use by another program, and of inherited sockets that are not read.
    left_out: Vec<String>,
    /// The lock that keeps other processes out of the data directory.
    _lock: File,
}

impl std::fmt::Debug for Listener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Listener").field("addresses", &self.inner.addresses).finish_non_exhaustive()
    }
}

impl Listener {
    /// Serves Zipkin's read API at the addresses its clients send to (`zipkin` in the configuration). Takes effect
    /// once; the routes do their own access control.
    pub fn serve_zipkin_reads(&self, routes: axum::Router) {
        self.inner.submit.serve_reads(routes);
    }

    /// Sockets and the addresses they are bound to.
    pub fn addresses(&self) -> Vec<(String, String)> {
        self.inner.addresses.clone()
    }

    /// The bytes of receive buffer that the kernel has granted at one of the [`Listener::addresses`] of datagrams.
    pub fn receive_buffer(&self, address: &str) -> Option<usize> {
        self.inner.sockets.iter().filter(|socket| socket.address == address).map(|socket| socket.receive_buffer).min()
    }

    /// An exact snapshot of the ledger. Waits for batches in progress, a few ms at most.
    pub fn ledger(&self) -> ledger::Ledger {
        self.inner.pipeline.ledger()
    }

    /// [`Listener::ledger`] as it is reported to users and peers, with the dates of its losses.
    pub fn dated_ledger(&self) -> ledger::Ledger {
        self.inner.losses.dated_ledger()
    }

    /// Says which metrics fill which limit, if valid values found no room within the last day.
    pub fn lack_of_room(&self) -> Option<String> {
        self.inner.losses.lack_of_room()
    }

    /// Notes whether the warehouse has other listeners, to which a new sender's earlier datagrams may have gone.
    pub fn set_has_peers(&self, has_peers: bool) {
        self.inner.pipeline.ingest.set_has_peers(has_peers);
    }

    /// The ledger as it was when this listener started.
    pub fn ledger_at_start(&self) -> &ledger::Ledger {
        &self.inner.ledger_at_start
    }

    /// The statistics of each sender of wire datagrams.
    pub fn senders(&self) -> Vec<senders::SenderRow> {
        // Copy first: formatting takes too long to do under a lock that intake needs.
        self.inner.pipeline.active.with_ordered(|ordered| ordered.senders.clone()).rows()
    }

    /// Syncs the journal, and returns a sender's sequence numbers from `from` on that the journal holds. Only the
    /// sender's last 1,024 numbers are known. Returns `None` if the sync fails.
    pub async fn synced_sequences(&self, sender: u64, from: u64) -> Option<Vec<u64>> {
        self.inner.pipeline.synced_sequences(sender, from).await
    }

    /// The rows that are not in the store, in batches that may be [compact](metlog_model::streams). Blocks for a few ms
    /// at most.
    pub fn hot(&self) -> HotRows {
        self.inner.pipeline.hot()
    }

    /// Performs a [flush](metlog_store::flush), which takes as long as a sink is unavailable. Cancel safe.
    pub async fn flush(&self, request: &FlushRequest) {
        self.inner.pipeline.flush(request).await;
    }

    /// What the data directory holds that a flush does not empty.
    pub fn remains(&self, has_stopped: bool) -> Remains {
        self.inner.pipeline.remains(has_stopped)
    }

    /// The length of a window of metrics.
    pub fn window_length(&self) -> Duration {
        self.inner.pipeline.config.statsd_windows.flush_interval
    }

    /// Subscribes to rows as they arrive.
    pub fn subscribe(&self) -> Live {
        self.inner.pipeline.active.subscribe()
    }

    /// A handle for submitting requests that expect a response.
    pub fn submit(&self) -> Submit {
        self.inner.submit.clone()
    }

    /// A bounded sample of rejected input, newest first.
    pub fn rejected(&self) -> Vec<Rejected> {
        self.inner.pipeline.counters.rejected()
    }

    /// The input that was rejected within the last day, by its sender's address and its reason.
    pub fn rejections(&self) -> Vec<Rejection> {
        self.inner.pipeline.counters.rejections.recent(clock::wall())
    }

    /// True once a datagram without a sequence number has arrived, whose sender's losses would go unseen.
    pub fn has_unnumbered_senders(&self) -> bool {
        self.inner.pipeline.counters.has_unnumbered(pipeline::Unnumbered::AtInherited)
    }

    /// The sinks that have not received everything that is sealed.
    pub fn waiting(&self) -> Vec<String> {
        self.inner.pipeline.outbox.waiting()
    }
}

impl Inner {
    fn threads(&self) -> [&Threads; 3] {
        [&self.intake, &self.datagrams, &self.clock]
    }

    /// Wakes the threads for periodic work, so that they see their end flag.
    fn wake_clock(&self) {
        self.pipeline.counters.activity.note();
        self.pipeline.background.wake();
        self.pipeline.syncer.wake();
    }
}
