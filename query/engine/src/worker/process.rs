//! The server's handle to a worker. Covers starting the process, the server's end of the channel, and finding out why
//! the process exited.
use super::affinity::Recent;
use super::confine;
use super::frame::{self, BYTES_MAX_TO_SERVER, Frame};
use super::pool::Launch;
use crate::error::{Error, ErrorKind};
use crate::memory::size_text;
use crate::plan::distribution::WorkerLinks;
use metlog_runtime::budget::Reservation;
use nix::sys::signal::Signal;
use parking_lot::Mutex;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::UnixStream;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout};

/// How much of a worker's final stderr output is kept.
const WORDS_BYTES_MAX: usize = 4 << 10;

/// How long to wait for a worker to exit after its channel closes.
const END_WAIT: Duration = Duration::from_secs(10);

/// How a worker exited.
#[derive(Debug, Clone)]
struct End {
    status: Option<ExitStatus>,
    /// The tail of the process's stderr.
    words: String,
}

/// A handle to a worker process. Dropping the handle kills the process.
pub(crate) struct Worker {
    channel: BufReader<UnixStream>,
    /// The process id, used to read the memory use from `/proc`.
    process: u32,
    child: Arc<Mutex<Child>>,
    end: watch::Receiver<Option<End>>,
    /// When the worker last became idle.
    pub(crate) idle_since: Instant,
    /// The queries that the worker ran last, for which its caches are probably warm.
    pub(crate) recent: Recent,
    /// The location and options with which the worker has opened the object store.
    pub(crate) store: Arc<serde_json::Value>,
    /// Set while the worker is a *spare*: it became idle when another worker was idle already. The reservation counts
    /// its memory against the server's memory budget.
    pub(crate) spare: Option<Reservation>,
}

impl Drop for Worker {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.child.lock().kill();
    }
}

impl Worker {
    /// Starts a worker process, which still needs a `Setup` message. `links` is given if queries may be distributed
    /// over several servers. The worker's standard output is then a socket, which `links` connects to those servers.
    ///
    /// # Errors
    /// If the system cannot create the process, a socket or a thread.
    pub(crate) async fn start(
        launch: &Launch,
        store: Arc<serde_json::Value>,
        links: Option<&dyn WorkerLinks>,
    ) -> io::Result<Worker> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let mut command = Command::new(&launch.program);
        command.args(&launch.arguments).envs(launch.environment.iter().cloned());
        // Turn backtraces off. Printing one needs memory for loading symbols, and a worker that crashes has usually run
        // out of memory.
        command.env("RUST_BACKTRACE", "0");
        command.stdin(Stdio::from(OwnedFd::from(theirs))).stdout(Stdio::null()).stderr(Stdio::piped());
        if let Some(links) = links {
            let (ours, theirs) = UnixStream::pair()?;
            command.stdout(OwnedFd::from(theirs.into_std()?));
            links.attach(ours);
        }
        // Terminal signals meant for the server must not reach its workers.
        command.arg0("metlog").process_group(0);
        let (started, is_started) = oneshot::channel();
        let (ended, end) = watch::channel(None);
        // The worker asks the kernel to kill it when its parent dies. For the kernel, the parent is the spawning
        // thread, so spawn from a thread that outlives the worker.
        std::thread::Builder::new().name("query-worker".into()).spawn(move || watch_over(command, started, &ended))?;
        let child = is_started.await.map_err(|_| io::Error::other("a worker's thread exited"))??;
        let channel = BufReader::new(UnixStream::from_std(ours)?);
        let process = child.lock().id();
        Ok(Worker {
            channel,
            process,
            child,
            end,
            idle_since: Instant::now(),
            recent: Recent::default(),
            store,
            spare: None,
        })
    }

    pub(crate) async fn send(&mut self, frame: &Frame) -> io::Result<()> {
        frame::send(&mut self.channel, frame).await
    }

    /// Waits until a frame begins or the channel fails. Unlike [`Worker::receive`], this can be cancelled.
    pub(crate) async fn readable(&mut self) {
        // On an error, the next read fails too and reports the error.
        let _ = self.channel.fill_buf().await;
    }

    /// Receives the next frame. Cancelling the future leaves the worker unusable.
    pub(crate) async fn receive(&mut self) -> io::Result<Frame> {
        frame::receive(&mut self.channel, BYTES_MAX_TO_SERVER).await
    }

    /// Returns the worker's private memory (`RssAnon`) in bytes, or 0 if the worker has exited.
    pub(crate) fn memory_bytes(&self) -> u64 {
        confine::status_bytes(&self.process.to_string(), "RssAnon").unwrap_or_default()
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.end.borrow().is_some()
    }

    async fn wait(&mut self) -> End {
        let end = timeout(END_WAIT, self.end.wait_for(Option::is_some)).await;
        let end = end.ok().and_then(|end| end.ok()?.clone());
        end.unwrap_or(End { status: None, words: String::new() })
    }

    /// Kills the worker and logs its final output. Used after a query has hit a bug.
    pub(crate) async fn end_broken(mut self) {
        let _ = self.child.lock().kill();
        let words = self.wait().await.words;
        tracing::error!(words, "a query failed unexpectedly");
    }

    /// Works out from the exit status and stderr why the channel closed, and returns an error for the waiting caller.
    /// `memory_bytes` is the memory limit of a query.
    pub(crate) async fn why_it_ended(mut self, memory_bytes: usize) -> Failure {
        let End { status, words } = self.wait().await;
        let is_killed = status.and_then(|status| status.signal()) == Some(Signal::SIGKILL as i32);
        let status = status.map_or_else(|| "it did not exit".to_owned(), |status| status.to_string());
        let is_refused = words.contains("memory allocation of") || words.contains("Cannot allocate memory");
        let has_died_for_memory = is_refused || is_killed;
        let error = match () {
            () if has_died_for_memory => over_memory(memory_bytes),
            () if words.contains("overflowed its stack") => {
                Error::new(ErrorKind::Limit, "the query is nested too deeply")
            }
            () => Error::new(ErrorKind::Internal, "the query crashed its worker process; see the server's log"),
        };
        match error.kind {
            ErrorKind::Internal => tracing::error!(status, words, "a query crashed its worker process"),
            _ => tracing::info!(status, words, "a query crashed its worker process"),
        }
        Failure { error, has_died_for_memory }
    }
}

/// Why a worker gave no result.
pub(crate) struct Failure {
    pub(crate) error: Error,
    /// True if the process ran out of memory. The query may still succeed in a new process.
    pub(crate) has_died_for_memory: bool,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure { error, has_died_for_memory: false }
    }
}

/// Returns the error for a query whose worker has died for lack of memory.
fn over_memory(memory_bytes: usize) -> Error {
    let limit = size_text(memory_bytes as u64);
    let message = format!(
        "the query exceeded its memory limit, `query.memory` ({limit}): raise that, or select fewer or shorter rows"
    );
    Error::new(ErrorKind::Limit, message)
}

/// Starts the process, keeps the tail of stderr, and waits for the process to exit.
fn watch_over(
    mut command: Command,
    started: oneshot::Sender<io::Result<Arc<Mutex<Child>>>>,
    ended: &watch::Sender<Option<End>>,
) {
    let spawned = command.spawn();
    // `command` still holds the worker's end of the channel. Unless that is closed, the worker's death would go
    // unnoticed.
    drop(command);
    let mut child = match spawned {
        Ok(child) => child,
        Err(error) => return drop(started.send(Err(error))),
    };
    let stderr = child.stderr.take();
    let child = Arc::new(Mutex::new(child));
    if started.send(Ok(Arc::clone(&child))).is_err() {
        // Nobody is waiting for the worker any more.
        let _ = child.lock().kill();
    }
    let words = stderr.map(last_words).unwrap_or_default();
    let status = child.lock().wait().ok();
    ended.send_replace(Some(End { status, words }));
}

/// Reads to the end, keeping only the tail.
fn last_words(mut stderr: impl Read) -> String {
    let mut words: Vec<u8> = Vec::new();
    let mut more = [0; WORDS_BYTES_MAX];
    while let Ok(read @ 1..) = stderr.read(&mut more) {
        words.extend_from_slice(&more[..read]);
        let surplus = words.len().saturating_sub(WORDS_BYTES_MAX);
        words.drain(..surplus);
    }
    String::from_utf8_lossy(&words).trim().to_owned()
}
