//! The main loop of a worker, from start-up to the last query.
use super::frame::{self, BYTES_MAX_TO_WORKER, Frame, FrameKind};
use super::messages::{Done, Failed, Query, Setup};
use super::peers::RemotePeers;
use super::remote::{Channel, Remote};
use super::{confine, text};
use crate::engine::evaluator::{DEFAULT_EVALUATOR, Evaluator, Task};
use crate::engine::result::{CurrentPlan, ResultRows};
use crate::engine::{Config, Engine, Statement};
use crate::error::{Error, ErrorKind};
use crate::plan::distribution::JoinCluster;
use crate::plan::statistics::Scanned;
use crate::scan::hot::Source;
use metlog_model::hot::Decoder;
use object_store::ObjectStore;
use object_store::path::Path;
use serde_json::Value;
use std::io::{self, BufReader, BufWriter, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

/// Maximum number of frames waiting to be written.
const FRAMES_MAX: usize = 4;

/// Maximum number of threads for planning and running a query.
const THREADS_MAX: usize = 8;

/// How often scan progress is reported.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// How long a worker waits after a query for the query's remaining tasks to stop.
const QUIET_WAIT: Duration = Duration::from_millis(100);

/// After this long without a query, a worker releases the memory and the code pages that earlier queries used.
const RELEASE_AFTER: Duration = Duration::from_secs(20);

/// An opened object store, and the location of the tables in that store.
pub struct Opened {
    /// The store from which the worker reads objects.
    pub store: Arc<dyn ObjectStore>,
    /// The path under which the table folders are.
    pub prefix: Path,
}

/// Runs this process as a worker until the server is gone. Standard input is the channel to the server. `open` builds a
/// store from the description in [`super::Launch`], and `decoder` turns the server's local files of received data into
/// rows. Call this first, before any other threads exist.
///
/// - `evaluators` run queries that are not SQL, and are chosen by name.
/// - `join_cluster` is called if the server distributes queries.
/// - `release_memory` is called once after start-up, and whenever the worker has been idle for a while.
///
/// # Errors
/// If the process was not started by a server, or cannot be confined.
pub fn run_worker(
    open: impl FnOnce(&Value) -> Result<Opened, String>,
    decoder: Decoder,
    evaluators: &[(&str, Evaluator)],
    join_cluster: Option<JoinCluster>,
    release_memory: fn(),
) -> io::Result<()> {
    confine::begin()?;
    let channel = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut input = BufReader::new(channel.try_clone()?);
    let setup: Setup = frame::read(&mut input, BYTES_MAX_TO_WORKER)?.value()?;
    let config = setup.config;
    setup.services.install();
    let runtime = runtime()?;
    let _inside = runtime.enter();
    let (out, frames) = mpsc::channel(FRAMES_MAX);
    let line = Arc::new(Channel::new(out));
    spawn("channel-out", move || end(write_frames(channel, frames)))?;
    let cluster = match join_cluster.zip(setup.cluster) {
        Some((join, settings)) => Some(join(settings, io::stdout().as_fd().try_clone_to_owned()?.into())?),
        None => None,
    };
    let source = setup.has_hot.then(|| Arc::new(Remote { line: Arc::clone(&line), decoder }) as Arc<dyn Source>);
    let opened = open(&setup.store).map_err(|message| Error::new(ErrorKind::Storage, message));
    let engine = opened.and_then(|Opened { store, prefix }| Engine::with_source(config.clone(), store, prefix, source));
    let peers = setup.has_peers.then(|| Arc::new(RemotePeers(Arc::clone(&line))) as _);
    let engine =
        engine.map(|engine| engine.with_peers(peers).with_cluster(cluster).with_spill(setup.spill)).map(|engine| {
            let engine = if setup.has_cache { engine.with_cache(Arc::clone(&line) as _) } else { engine };
            match setup.directory {
                Some(directory) => engine.with_directory(directory.into()),
                None if setup.has_cache => engine.with_listing_server(Arc::clone(&line) as _),
                None => engine,
            }
        });
    let promql = evaluators.iter().find(|(name, _)| *name == DEFAULT_EVALUATOR).map(|(_, evaluator)| *evaluator);
    let engine = engine.map(|engine| engine.with_reports(Arc::clone(&line) as _, promql));
    // The worker takes another query only while its memory use is at most `little` bytes.
    let little = confine::cap(config.memory_bytes)?;
    let (queries, received) = mpsc::unbounded_channel();
    let settled = Arc::clone(&line);
    spawn("channel-in", move || end(read_frames(input, &settled, &queries)))?;
    runtime.block_on(serve(engine.map(Arc::new), evaluators, received, &line, little, release_memory))
}

fn runtime() -> io::Result<Runtime> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .max_blocking_threads(confine::BLOCKING_THREADS_MAX)
        .thread_stack_size(confine::STACK_BYTES)
        .thread_name("query")
        .enable_all()
        .build()
}

fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<()> {
    std::thread::Builder::new().name(name.to_owned()).spawn(run).map(drop)
}

/// Exits the process at once. Called when the channel has closed, after which no result could be delivered.
fn end(_: io::Result<()>) {
    std::process::exit(0);
}

fn write_frames(channel: UnixStream, mut frames: mpsc::Receiver<Frame>) -> io::Result<()> {
    let mut out = BufWriter::new(channel);
    while let Some(frame) = frames.blocking_recv() {
        frame::write(&mut out, &frame)?;
        if frames.is_empty() {
            out.flush()?;
        }
    }
    Ok(())
}

fn read_frames(mut input: impl io::Read, line: &Channel, queries: &mpsc::UnboundedSender<Query>) -> io::Result<()> {
    loop {
        let frame = frame::read(&mut input, BYTES_MAX_TO_WORKER)?;
        match frame.kind {
            FrameKind::Query => queries.send(frame.value()?).map_err(|_| io::ErrorKind::BrokenPipe)?,
            _ => line.settle(frame),
        }
    }
}

/// Runs the server's queries one at a time, and reports after each whether the worker is *clean*, that is, fit for
/// another query. A worker that uses more than `little` bytes of memory is not clean.
async fn serve(
    engine: Result<Arc<Engine>, Error>,
    evaluators: &[(&str, Evaluator)],
    mut received: mpsc::UnboundedReceiver<Query>,
    line: &Arc<Channel>,
    little: u64,
    release_memory: fn(),
) -> io::Result<()> {
    let engine = match engine {
        Ok(engine) => engine,
        Err(error) => {
            line.send(Frame::json(FrameKind::Failed, 0, &Failed::new(error, false))?).await?;
            // Wait for the server to kill this process.
            return std::future::pending().await;
        }
    };
    release_memory();
    line.send(Frame::new(FrameKind::Ready, 0, Vec::new())).await?;
    while let Some(query) = next(&mut received, release_memory).await {
        let named = evaluators.iter().find(|(name, _)| query.evaluator.as_deref() == Some(name));
        let evaluator = named.map(|(_, evaluator)| *evaluator);
        let (outcome, has_run) = run(&engine, evaluator, query, line).await;
        // A worker that still has running work, holds a lot of memory or has hit a bug reports that it is not clean.
        // The server then replaces the process.
        let is_broken = outcome.as_ref().is_err_and(|error| error.kind == ErrorKind::Internal);
        let is_calm = !has_run || (is_quiet() && confine::data_bytes()? <= little);
        let is_clean = is_calm && !is_broken;
        let last = match outcome {
            Ok(scanned) => Frame::json(FrameKind::Done, 0, &Done { is_clean, scanned })?,
            Err(error) => Frame::json(FrameKind::Failed, 0, &Failed::new(error, is_clean))?,
        };
        line.send(last).await?;
    }
    Ok(())
}

/// Waits for the next query, and releases memory if the wait is long. Returns `None` once the server is gone.
async fn next<T>(received: &mut mpsc::UnboundedReceiver<T>, release_memory: impl FnOnce()) -> Option<T> {
    if let Ok(query) = tokio::time::timeout(RELEASE_AFTER, received.recv()).await {
        return query;
    }
    release_memory();
    received.recv().await
}

/// Runs a query and sends the result to the server, or helps with another server's query if `query.loan` is set. The
/// work runs in a separate task, so that a panic becomes an error. The flag in the result is true if the query may have
/// left work running.
async fn run(
    engine: &Arc<Engine>,
    evaluator: Option<Evaluator>,
    query: Query,
    line: &Arc<Channel>,
) -> (Result<Option<Scanned>, Error>, bool) {
    let engine = engine
        .at(query.as_of, query.basis_number)
        .with_period_start(query.period_start)
        .with_frame(query.frame.clone());
    let engine = if query.is_for_influxdb { engine.for_influxdb() } else { engine };
    let engine = if query.prefers_spilling { engine.spilling() } else { engine };
    let engine = if query.is_alone { engine.with_cluster(None) } else { engine };
    let line = Arc::clone(line);
    let mut task = JoinSet::new();
    task.spawn(async move {
        if let Some((loan, terms)) = query.loan {
            return (engine.assist(loan, terms).await.map(|()| None), true);
        }
        let rows = match query.evaluator.is_some() {
            true => {
                let deadline = std::time::Instant::now() + query.time;
                let task = Task { request: query.sql.clone(), permissions: query.permissions.clone(), deadline };
                let rows = engine.evaluate(evaluator, task).await;
                rows.map(|rows| ResultRows::of_batch(rows, engine.config(), deadline.into()))
            }
            false => {
                let statement = query.spans.clone().map_or_else(|| Statement::Sql(query.sql.clone()), Statement::Spans);
                engine.start_boxed(statement, &query.permissions, query.time, query.is_strict).await
            }
        };
        match rows {
            Ok(mut rows) => {
                if query.is_only_planned {
                    rows.leave_out_rows();
                }
                let plan = (query.is_logged && query.evaluator.is_none()).then(|| rows.current_plan());
                let written = write(rows, &query, engine.config(), &line).await;
                (written.map(|()| plan.as_ref().map(CurrentPlan::scanned)), true)
            }
            Err(error) => {
                let has_run = query.evaluator.is_some() || error.kind == ErrorKind::Timeout;
                (Err(error), has_run)
            }
        }
    });
    let broken = || Error::new(ErrorKind::Internal, "the query failed inside the server; see its log");
    match task.join_next().await {
        Some(Ok(outcome)) => outcome,
        // The panic's message went to stderr, which the server captures.
        Some(Err(_)) | None => (Err(broken()), true),
    }
}

/// Writes a query's rows, and sends progress reports meanwhile. The reports have scan statistics only if the query asks
/// for them (`is_live`).
///
/// Reports also keep the server from killing the worker at the query's original deadline, which two kinds of query may
/// outlast. A streamed result may run for as long as it makes progress, even while a sort returns no rows. A
/// distributed query may start over on this server alone, with a new time limit. Other queries send no reports.
async fn write(rows: ResultRows, query: &Query, config: &Config, line: &Channel) -> Result<(), Error> {
    let bytes_max = config.memory_bytes;
    if query.is_whole && !rows.may_get_more_time() {
        return text::write(rows, query, bytes_max, line).await;
    }
    // A user who may see only some rows gets empty reports, because scan statistics would reveal something about the
    // other rows.
    let plan = (query.is_live && !query.permissions.is_restricted()).then(|| rows.current_plan());
    let tell = async || {
        let so_far = plan.as_ref().map(CurrentPlan::scanned);
        let frame = Frame::json(FrameKind::Progress, 0, &so_far.unwrap_or_default()).map_err(text::gone)?;
        line.send(frame).await.map_err(text::gone)
    };
    let mut writing = std::pin::pin!(text::write(rows, query, bytes_max, line));
    // An empty report is not sent immediately, since that would only delay a short query.
    let first = Instant::now() + if plan.is_some() { Duration::ZERO } else { PROGRESS_INTERVAL };
    let mut ticks = tokio::time::interval_at(first, PROGRESS_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            written = &mut writing => {
                if plan.is_some() {
                    tell().await?;
                }
                return written;
            }
            _ = ticks.tick() => tell().await?,
        }
    }
}

/// Waits briefly for all runtime threads to go idle, and returns true if they do. Threads are checked instead of tasks,
/// because the store client's connections remain as idle tasks. This function blocks the main thread, which has nothing
/// else to do.
fn is_quiet() -> bool {
    let metrics = tokio::runtime::Handle::current().metrics();
    // The count is odd while a thread is parked.
    let is_parked = |thread| metrics.worker_park_unpark_count(thread) % 2 == 1;
    let began = std::time::Instant::now();
    while !(0..metrics.num_workers()).all(is_parked) {
        if began.elapsed() > QUIET_WAIT {
            return false;
        }
        // Start with very short sleeps, because threads nearly always park at once and every query waits for this
        // check.
        std::thread::sleep(began.elapsed().min(Duration::from_millis(1)));
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn memory_is_released_only_by_a_worker_that_has_had_to_wait() {
        for (pause, expected) in [(RELEASE_AFTER / 2, false), (RELEASE_AFTER * 3, true)] {
            let (queries, mut received) = mpsc::unbounded_channel();
            let mut is_released = false;
            let send = async {
                tokio::time::sleep(pause).await;
                queries.send(1).unwrap();
            };
            let (query, ()) = tokio::join!(next(&mut received, || is_released = true), send);
            assert_eq!((query, is_released), (Some(1), expected));
        }
    }
}
