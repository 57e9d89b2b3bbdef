//! Manages a server's workers. Workers are started on demand, and stopped after some time without work.
//!
//! So that a query need not wait for a process to start, the pool tries to keep one worker ready. It starts one in
//! advance, never stops the last idle one, and starts a replacement if a worker exits while no other is idle.
//!
//! A query waits in turn for a permit, for memory in the server's budget, and for a worker. If the worker dies for lack
//! of memory and the pool can spill to disk, a SQL query is tried once more on a new worker.
use super::affinity::{Busy, Idle, Template};
use super::exchange::{self, Reply};
use super::frame::{Frame, FrameKind};
use super::messages::{Failed, Query, Setup};
use super::process::{Failure, Worker};
use super::scheduler::{Permit, Scheduler};
use crate::engine::Config;
use crate::engine::reports::ReportSource;
use crate::error::{Error, ErrorKind, too_late};
use crate::memory::results::ResultBudget;
use crate::memory::size_text;
use crate::memory::spill::Spill;
use crate::permissions::Permissions;
use crate::plan::distribution::{Terms, WorkerLinks};
use crate::plan::statistics::Scanned;
use crate::scan::hot::Hot;
use crate::scan::peers::Peers;
use crate::scan::store::cache::ObjectCache;
use crate::scan::store::shared_listings::SharedListings;
use crate::trace::KnownCalls;
use futures::future::BoxFuture;
use metlog_model::fleet::ServersStatus;
use metlog_runtime::budget::{Budget, Reservation, Use};
use metlog_runtime::exposition::Exposition;
use parking_lot::Mutex;
use serde_json::Value;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

/// Worker start-up timeout.
const START_TIME_MAX: Duration = Duration::from_secs(30);

/// A worker that is idle for this long is stopped, unless no other worker is idle. The time is long enough that alerts
/// and dashboards that run every minute or two keep their workers' cached aggregates.
const IDLE_TIME_MAX: Duration = Duration::from_secs(150);

/// How often a waiting query checks for available memory.
const MEMORY_AGAIN: Duration = Duration::from_millis(50);

/// The deadline for a loan. That server ends the loan, so this deadline is only nominal.
const LOAN_TIME_MAX: Duration = Duration::from_secs(365 * 24 * 3_600);

/// A query reserves twice its memory limit, because its worker may use that much. It reserves these bytes in addition,
/// for the process's overhead and for the result in flight.
const PROCESS_BYTES: u64 = 64 << 20;

/// While a query runs, another starts only if `1 / INTAKE_FRACTION` of the budget stays free for receiving data.
const INTAKE_FRACTION: u64 = 16;

/// Returns how much of the memory budget a query with a limit of `memory_bytes` reserves.
pub(crate) fn reserved_bytes(memory_bytes: usize) -> u64 {
    2 * memory_bytes as u64 + PROCESS_BYTES
}

/// Returns the largest [`Config::memory_bytes`] at which one query reserves at most `bytes` of the budget.
pub fn memory_within(bytes: u64) -> usize {
    usize::try_from(bytes.saturating_sub(PROCESS_BYTES) / 2).unwrap_or(usize::MAX)
}

/// How often idle workers are checked.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How to start a worker.
#[derive(Debug, Clone)]
pub struct Launch {
    /// The program to run, which must call [`super::run_worker`].
    pub program: PathBuf,
    /// The program's arguments. Every user of the machine can read them, so they must not hold secrets.
    pub arguments: Vec<OsString>,
    /// Environment variables in addition to the server's.
    pub environment: Vec<(String, String)>,
    /// The description of the object store: its location and options. May hold secrets, since it is sent over the
    /// worker's private socket.
    pub store: Value,
}

/// A pool's limits.
#[derive(Debug, Clone)]
pub struct PoolConfig {
    /// Per-query limits, and how many queries run concurrently.
    pub query: Config,
    /// A client that reads nothing of a result for this long is dropped.
    pub reader_wait: Duration,
    /// The budget that query processes share with the rest of the server.
    pub budget: Budget,
}

impl Default for PoolConfig {
    fn default() -> PoolConfig {
        PoolConfig { query: Config::default(), reader_wait: Duration::from_secs(30), budget: Budget::default() }
    }
}

/// What a pool knows about the store, besides how to open the store.
#[derive(Default)]
pub struct StoreOptions {
    /// The directory of the warehouse, if that is on a local disk; see [`crate::Engine::with_directory`].
    pub directory: Option<PathBuf>,
    /// The cache for the bytes that workers fetch from a remote store, and for the rows in which they find a word.
    pub cache: Option<Arc<ObjectCache>>,
    /// The other listeners.
    pub peers: Option<Arc<dyn Peers>>,
    /// Where workers write data that does not fit in memory; see [`crate::Engine::with_spill`].
    pub spill: Option<Spill>,
    /// The links to other servers, if queries may be distributed.
    pub cluster: Option<Arc<dyn WorkerLinks>>,
}

/// Counts of queries, started workers and abnormal ends since start-up, which are exported as metrics.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    queries: AtomicU64,
    pub(crate) started: AtomicU64,
    pub(crate) timed_out: AtomicU64,
    pub(crate) over_memory: AtomicU64,
    pub(crate) broken: AtomicU64,
    /// Queries whose caller went away before the result was complete.
    pub(crate) left: AtomicU64,
    /// Results that were discarded because the client stayed connected but stopped reading.
    pub(crate) readers_dropped: AtomicU64,
}

/// Runs SQL in separate processes.
pub struct Pool {
    pub(crate) config: PoolConfig,
    launch: Launch,
    /// The description from which new workers open the store. Starts as [`Launch::store`], and can be replaced.
    store: Mutex<Arc<Value>>,
    pub(crate) options: StoreOptions,
    /// The rows that this server has received but not stored yet, if it is a listener.
    pub(crate) hot: Option<Arc<dyn Hot>>,
    pub(crate) reports: OnceLock<Arc<dyn ReportSource>>,
    idle: Mutex<Vec<Worker>>,
    busy: Busy,
    scheduler: Arc<Scheduler>,
    /// Separate permits for workers that are lent to other servers.
    lending: Arc<Scheduler>,
    results: ResultBudget,
    pub(crate) counts: Counts,
    /// Caches which services call which, as computed from traces.
    pub(crate) known_calls: KnownCalls,
    /// Listings of the store's objects for each table's last few hours. All workers share them.
    pub(crate) recent_listings: SharedListings,
}

impl Pool {
    /// Creates a pool, and immediately starts the first worker in the background. Must be called within the Tokio
    /// runtime that the pool will use.
    pub fn new(config: PoolConfig, launch: Launch, hot: Option<Arc<dyn Hot>>) -> Arc<Pool> {
        Pool::with_options(config, launch, hot, StoreOptions::default())
    }

    /// Creates a pool like [`Pool::new`], with options for how workers read the store.
    pub fn with_options(
        config: PoolConfig,
        launch: Launch,
        hot: Option<Arc<dyn Hot>>,
        options: StoreOptions,
    ) -> Arc<Pool> {
        // Queries whose clients have stalled may together hold as much memory as one query may use.
        let scheduler = Scheduler::new(config.query.concurrency, config.query.memory_bytes as u64);
        let pool = Arc::new(Pool {
            lending: Scheduler::new(config.query.concurrency, 0),
            results: ResultBudget::within(config.budget.clone()),
            config,
            store: Mutex::new(Arc::new(launch.store.clone())),
            launch,
            options,
            hot,
            reports: OnceLock::new(),
            idle: Mutex::default(),
            busy: Busy::default(),
            scheduler,
            counts: Counts::default(),
            known_calls: KnownCalls::default(),
            recent_listings: SharedListings::default(),
        });
        pool.keep_one_ready();
        tokio::spawn(stop_idle_workers(Arc::downgrade(&pool)));
        pool
    }

    /// Replaces [`Launch::store`], for example after the credentials have changed. Running queries finish on their old
    /// workers, and later queries get new workers.
    pub fn replace_store(&self, store: Value) {
        let mut idle = self.idle.lock();
        *self.store.lock() = Arc::new(store);
        idle.clear();
    }

    /// Makes the reports of `source` tables of all later queries. Only the first call counts.
    pub fn set_reports(&self, source: Arc<dyn ReportSource>) {
        _ = self.reports.set(source);
    }

    fn store(&self) -> Arc<Value> {
        Arc::clone(&self.store.lock())
    }

    /// Returns the limits with which the pool was created.
    pub fn config(&self) -> &PoolConfig {
        &self.config
    }

    /// Returns the memory budget for responses that are built from the pool's results.
    pub fn results(&self) -> &ResultBudget {
        &self.results
    }

    /// Returns the other listeners that write to the same warehouse, if the pool was given any.
    pub fn peers(&self) -> Option<&Arc<dyn Peers>> {
        self.options.peers.as_ref()
    }

    /// True if the pool's queries may use other servers.
    pub fn is_distributed(&self) -> bool {
        self.options.cluster.is_some()
    }

    /// Returns the status of the servers that share the pool's queries. Unless queries are distributed, the status is
    /// empty and no request is made.
    pub async fn servers(&self) -> ServersStatus {
        match &self.options.cluster {
            Some(cluster) => cluster.status().await,
            None => ServersStatus::default(),
        }
    }

    /// Returns the pool's counters in the Prometheus text format.
    pub fn metrics_text(&self) -> String {
        let count = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let Counts { queries, started, timed_out, over_memory, broken, left, readers_dropped } = &self.counts;
        let ended = [("time", timed_out), ("memory", over_memory), ("broken", broken), ("left", left)];
        let mut page = Exposition::default();
        page.value("metlog_queries_total", count(queries));
        page.value("metlog_query_workers_started_total", count(started));
        page.metric(
            "metlog_query_workers_ended_total",
            ended.map(|(why, ended)| (Some(("reason", why)), count(ended))),
        );
        page.value("metlog_query_readers_dropped_total", count(readers_dropped));
        page.finish()
    }

    /// Starts a query. Dropping the reply or this future cancels the query.
    ///
    /// # Errors
    /// Any error that occurs before the result begins.
    pub async fn submit(self: &Arc<Pool>, query: Query) -> Result<Reply, Error> {
        self.submit_watched(query, watch::Sender::default()).await
    }

    /// Starts a query and reports scan statistics to `progress`.
    ///
    /// # Errors
    /// Any error that occurs before the result begins.
    pub(crate) async fn submit_watched(
        self: &Arc<Pool>,
        mut query: Query,
        progress: watch::Sender<Scanned>,
    ) -> Result<Reply, Error> {
        self.counts.queries.fetch_add(1, Ordering::Relaxed);
        let until = Instant::now() + self.config.query.time_max;
        let first = self.attempt(&mut query, until, progress.clone()).await;
        let has_died = first.as_ref().is_err_and(|failure| failure.has_died_for_memory);
        if !has_died || query.evaluator.is_some() || self.options.spill.is_none() {
            return first.map_err(|failure| failure.error);
        }
        // The query may still fit into a new worker. The old one also held memory that its allocator had kept from
        // earlier queries, and from first running this query without spilling. So retry on a new worker, with a plan
        // that spills to disk from the start.
        query.prefers_spilling = true;
        self.attempt(&mut query, until, progress).await.map_err(|failure| failure.error)
    }

    /// Waits for a permit and for memory, gives the query to a worker, and waits for the result to begin.
    async fn attempt(
        self: &Arc<Pool>,
        query: &mut Query,
        until: Instant,
        progress: watch::Sender<Scanned>,
    ) -> Result<Reply, Failure> {
        let mut permit = self.scheduler.take(until).await.ok_or_else(|| no_turn(&self.config.query))?;
        permit.held = Some(self.memory(until).await.ok_or_else(|| no_memory(&self.config.budget))?);
        self.dispatch(query, permit, until, progress).await
    }

    /// Lends a worker to another server's query. The future ends with the loan, and dropping the future kills the
    /// worker.
    ///
    /// Returns `None` unless a permit and the memory are free now. The *borrower*, the server that runs the query, thus
    /// never waits for another query, and two servers that borrow from each other cannot deadlock. The loan must also
    /// leave enough memory free for one of this server's own queries.
    pub fn lend(self: &Arc<Pool>, loan: String, terms: Terms) -> Option<BoxFuture<'static, ()>> {
        let permit = self.try_permit_for_loan()?;
        let mut query = Query::batches(terms.sql.clone(), &Permissions::everything());
        query.loan = Some((loan, terms));
        let pool = Arc::clone(self);
        Some(Box::pin(async move {
            // A loan has no result. If the worker fails, the exchange logs the failure and the borrower notices.
            let _ = pool.dispatch(&mut query, permit, Instant::now() + LOAN_TIME_MAX, watch::Sender::default()).await;
        }))
    }

    /// Gives a query to a worker. `permit` must already hold the query's memory reservation.
    async fn dispatch(
        self: &Arc<Pool>,
        query: &mut Query,
        permit: Permit,
        until: Instant,
        progress: watch::Sender<Scanned>,
    ) -> Result<Reply, Failure> {
        let time_max = self.config.query.time_max;
        let template = Template::from_sql(&query.sql);
        let worker = self.worker_for(query, template);
        let mut worker = timeout_at(until, worker).await.map_err(|_| too_late(time_max))??;
        let lease = self.busy.lease(&worker.recent, template);
        worker.spare = None;
        query.time = until.saturating_duration_since(Instant::now());
        let unsent = |error: std::io::Error| internal(&format!("a query worker is not responding: {error}"));
        let frame = Frame::json(FrameKind::Query, 0, query).map_err(unsent)?;
        worker.send(&frame).await.map_err(unsent)?;
        exchange::start(Arc::clone(self), worker, lease, permit, until, query, progress).await
    }

    /// Waits until a query's memory can be reserved in the budget. Returns `None` on timeout.
    async fn memory(&self, until: Instant) -> Option<Reservation> {
        let bytes = reserved_bytes(self.config.query.memory_bytes);
        loop {
            if let Some(reserved) = self.try_memory(bytes) {
                return Some(reserved);
            }
            timeout_at(until, tokio::time::sleep(MEMORY_AGAIN)).await.ok()?;
        }
    }

    /// Returns an idle worker, preferably one that has run `template`, or else starts a new worker.
    async fn worker_for(&self, query: &Query, template: Template) -> Result<Worker, Error> {
        if query.prefers_spilling {
            return self.start().await;
        }
        let idle = || match &self.idle.lock()[..] {
            [] => Idle::None,
            workers if workers.iter().any(|worker| worker.recent.contains(template)) => Idle::Knowing,
            _ => Idle::Other,
        };
        // A loan must not wait for a busy worker, which may itself be waiting for the borrower's server.
        if query.loan.is_none() {
            self.busy.wait(template, idle).await;
        }
        while let Some(worker) = self.pop(template) {
            if !worker.has_ended() {
                return Ok(worker);
            }
        }
        self.start().await
    }

    /// Reserves `bytes` for a query if there is room, and returns `None` otherwise.
    ///
    /// If no other query of this server has a reservation, the reservation succeeds even without room, so that neither
    /// incoming data nor loans can use up the budget and block all SQL.
    fn try_memory(&self, bytes: u64) -> Option<Reservation> {
        let budget = &self.config.budget;
        let mut idle = self.idle.lock();
        let has_room = self.make_room(&mut idle, bytes + budget.bytes_max() / INTAKE_FRACTION);
        let cached = self.options.cache.as_ref().map_or(0, |cache| cache.memory_bytes());
        let lent = self.lending.permits_taken() as u64 * bytes;
        // `Use::Queries` also counts the object cache, responses and lent workers. What remains without these is held
        // by this server's own queries and spare workers.
        match budget.used_by(Use::Queries).saturating_sub(cached + self.results.used() + lent) {
            0 => Some(budget.charge(Use::Queries, bytes)),
            _ => has_room.then(|| budget.reserve(Use::Queries, bytes)).flatten(),
        }
    }

    /// Takes a permit and one query's memory for a loan, but only if enough memory for one more query stays free.
    fn try_permit_for_loan(&self) -> Option<Permit> {
        let bytes = reserved_bytes(self.config.query.memory_bytes);
        // `try_memory` assumes that each lent permit has a reservation, which is untrue between the two steps below.
        // `try_memory` takes this lock too, so it never sees that state.
        let mut idle = self.idle.lock();
        let mut permit = self.lending.try_take().filter(|_| self.make_room(&mut idle, 2 * bytes))?;
        permit.held = Some(self.config.budget.reserve(Use::Queries, bytes)?);
        Some(permit)
    }

    /// Returns true if `bytes` of the budget are free. If memory is short, the spare workers are stopped first.
    fn make_room(&self, idle: &mut Vec<Worker>, bytes: u64) -> bool {
        let budget = &self.config.budget;
        let has_room = || budget.committed().saturating_add(bytes) <= budget.bytes_max();
        if !has_room() {
            idle.retain(|worker| worker.spare.is_none());
        }
        has_room()
    }

    fn pop(&self, template: Template) -> Option<Worker> {
        let mut idle = self.idle.lock();
        match idle.iter().rposition(|worker| worker.recent.contains(template)) {
            Some(at) => Some(idle.remove(at)),
            None => idle.pop(),
        }
    }

    /// Makes a worker available for the next query, or stops the worker if the store's description has been replaced.
    /// The budget does not count the memory of one idle worker. If such a worker exists already, this one becomes a
    /// spare, and its memory is counted.
    pub(crate) fn give_back(&self, mut worker: Worker) {
        worker.idle_since = Instant::now();
        let mut idle = self.idle.lock();
        if !Arc::ptr_eq(&worker.store, &self.store()) {
            return;
        }
        if idle.iter().any(|worker| worker.spare.is_none()) {
            worker.spare = Some(self.config.budget.charge(Use::Queries, worker.memory_bytes()));
        }
        idle.push(worker);
    }

    /// Starts a worker in the background if none is idle.
    pub(crate) fn keep_one_ready(self: &Arc<Pool>) {
        let pool = Arc::clone(self);
        tokio::spawn(async move {
            if !pool.idle.lock().is_empty() {
                return;
            }
            match pool.start().await {
                Ok(worker) => pool.give_back(worker),
                Err(error) => tracing::warn!(%error, "cannot start a query worker"),
            }
        });
    }

    async fn start(&self) -> Result<Worker, Error> {
        let start = async {
            let mut worker = Worker::start(&self.launch, self.store(), self.options.cluster.as_deref())
                .await
                .map_err(|error| not_started(&error))?;
            let setup = Setup::new(&self.config.query, Value::clone(&worker.store), self.hot.is_some(), &self.options);
            let setup = Frame::json(FrameKind::Setup, 0, &setup).map_err(|error| not_started(&error))?;
            worker.send(&setup).await.map_err(|error| not_started(&error))?;
            match worker.receive().await {
                Ok(frame) if frame.kind == FrameKind::Ready => Ok(worker),
                Ok(frame) => match frame.value::<Failed>() {
                    Ok(failed) => Err(failed.error()),
                    Err(error) => Err(not_started(&error)),
                },
                Err(_) => Err(worker.why_it_ended(self.config.query.memory_bytes).await.error),
            }
        };
        self.counts.started.fetch_add(1, Ordering::Relaxed);
        timeout(START_TIME_MAX, start).await.map_err(|_| internal("a worker did not start in time"))?
    }
}

fn no_memory(budget: &Budget) -> Error {
    let limit = size_text(budget.bytes_max());
    let message = format!("not enough memory for another query: retry later, or raise `limits.memory` ({limit})");
    Error::new(ErrorKind::Timeout, message)
}

fn no_turn(Config { concurrency, time_max, .. }: &Config) -> Error {
    let message = format!(
        "the query timed out after {time_max:?} (`query.time_max`) while it waited for others: retry later, \
         or raise `query.concurrency` ({concurrency})"
    );
    Error::new(ErrorKind::Timeout, message)
}

fn not_started(error: &std::io::Error) -> Error {
    internal(&format!("cannot start a process for the query: {error}"))
}

fn internal(message: &str) -> Error {
    Error::new(ErrorKind::Internal, message)
}

/// Stops long-idle workers, except the last.
async fn stop_idle_workers(pool: std::sync::Weak<Pool>) {
    loop {
        tokio::time::sleep(IDLE_CHECK_INTERVAL).await;
        let Some(pool) = pool.upgrade() else { return };
        let mut idle = pool.idle.lock();
        idle.retain(|worker| !worker.has_ended());
        // The workers at the front are the least recently used.
        while idle.len() > 1 && idle[0].idle_since.elapsed() > IDLE_TIME_MAX {
            drop(idle.remove(0));
        }
    }
}
