//! Runs a server's compactor in a child process, `metlog compact-worker`, and restarts the child when it ends.
//!
//! A separate process can have its own memory limit, so a merge that needs too much memory cannot take the server down.
//! The child reports each step before taking it. After a crash, the next child is told which step failed.
use crate::config::{CompactorHost, Config, WarehouseConfig};
use crate::failure::Failure;
use metlog_compactor::{Settings, Step};
use metlog_daemon::startup::merging::Merging;
use metlog_daemon::startup::reload::Reloader;
use metlog_store::Store;
use nix::sys::signal::Signal;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{ChildStdin, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// The longest delay before the compactor's first pass over the warehouse. The delay keeps the compactor from slowing
/// down the journal's recovery at start-up.
const FIRST_PASS_AFTER: Duration = Duration::from_secs(20);

/// How many of the latest crashes are remembered.
const CRASHES_MAX: usize = 256;

/// The child's instructions. The store's options may hold secrets, so the job is sent through the child's stdin.
#[derive(Serialize, Deserialize)]
pub(crate) struct Job {
    pub url: String,
    pub options: Vec<(String, String)>,
    pub config: WarehouseConfig,
    /// True for a process that serves SQL, and false for a listener that runs beside an application.
    pub is_server: bool,
    /// The steps at which earlier children died.
    pub crashes: Vec<Step>,
}

/// The state that the supervising thread shares with reloads.
struct Supervised {
    job: Job,
    /// The stdin of the running child. Dropping it makes the child exit.
    input: Option<ChildStdin>,
}

/// A line of the child's output.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Event {
    /// The step that the child takes next, or `None` if it is between steps.
    Step(Option<Step>),
    /// A pass has ended, with an error message if it failed.
    Pass(Option<String>),
}

impl Event {
    /// Encodes the event as a line of JSON, including the line break.
    pub(crate) fn line(&self) -> String {
        serde_json::to_string(self).unwrap_or_default() + "\n"
    }
}

/// Starts the compactor if `warehouse.compactor` names `host`, and keeps it running for the life of this process. In
/// any case, follows the warehouse's status. Needs a Tokio runtime.
///
/// # Errors
/// If a thread cannot be started.
pub(crate) fn start(
    config: &Config,
    store: Store,
    host: CompactorHost,
    is_server: bool,
    reloader: &Reloader,
) -> Result<Merging, Failure> {
    let parquet = &config.sinks.parquet;
    let Some(url) = &parquet.url else { return Ok(Merging::unknown()) };
    let warehouse = &config.warehouse;
    let interval = warehouse.interval;
    let (passes, finished) = mpsc::channel(1);
    if warehouse.compactor == Some(host) {
        let job = Job {
            url: url.clone(),
            options: parquet.options.clone(),
            config: warehouse.beside_server(),
            is_server,
            crashes: Vec::new(),
        };
        let supervised = Arc::new(Mutex::new(Supervised { job, input: None }));
        follow_retention(Arc::clone(&supervised), reloader);
        follow_credentials(Arc::clone(&supervised), reloader);
        let thread = std::thread::Builder::new().name("compactor".into());
        thread.spawn(move || supervise(&supervised, interval, &passes)).map_err(Failure::failed)?;
    }
    let relies_on_others = host == CompactorHost::Listener && warehouse.compactor == Some(CompactorHost::Serve);
    Ok(Merging::follow(store, interval, finished, relies_on_others))
}

/// Makes a reload restart the child if retention changes, so that not even the current pass deletes by the old
/// settings.
fn follow_retention(supervised: Arc<Mutex<Supervised>>, reloader: &Reloader) {
    reloader.add(move |change| {
        let supervised = Arc::clone(&supervised);
        let Settings { retention, max_bytes, .. } = change.config.warehouse.settings.clone();
        let apply = move || {
            let Supervised { job, input } = &mut *supervised.lock();
            job.config.settings.retention = retention;
            job.config.settings.max_bytes = max_bytes;
            *input = None;
        };
        Ok(change.has_retention().then(|| Box::new(apply) as _))
    });
}

/// Makes a reload restart the child with the store's new credentials, if they change.
fn follow_credentials(supervised: Arc<Mutex<Supervised>>, reloader: &Reloader) {
    reloader.add(move |change| {
        let Some(options) = change.store_options.clone() else { return Ok(None) };
        let supervised = Arc::clone(&supervised);
        Ok(Some(Box::new(move || {
            let Supervised { job, input } = &mut *supervised.lock();
            job.options = options;
            *input = None;
        })))
    });
}

/// Runs the child, and restarts it whenever it ends. Sends the outcome of each pass, and each crash, to `passes`.
fn supervise(supervised: &Mutex<Supervised>, interval: Duration, passes: &mpsc::Sender<Option<String>>) {
    std::thread::sleep(interval.min(FIRST_PASS_AFTER));
    loop {
        let ended = run_child(supervised, passes);
        let Some(error) = ended.unwrap_or_else(|error| Some(format!("cannot run its process: {error}"))) else {
            continue;
        };
        if passes.blocking_send(Some(error)).is_err() {
            return;
        }
        std::thread::sleep(interval);
    }
}

/// Returns a command that runs this program with allocator settings that suit a memory limit.
pub(crate) fn limited() -> Command {
    // The running binary itself, even if the file at its path has since been replaced.
    let mut command = Command::new("/proc/self/exe");
    // mimalloc normally takes memory from large regions, called arenas. The process's memory limit counts all that was
    // ever committed in an arena, used or not. These options make mimalloc commit nothing in advance, and give nearly
    // every block its own mapping, which stops counting once the block is freed.
    let options = [("ARENA_EAGER_COMMIT", "0"), ("PAGE_COMMIT_ON_DEMAND", "1"), ("ARENA_MAX_OBJECT_SIZE", "4KiB")];
    command.arg0("metlog").envs(options.map(|(name, value)| (format!("MIMALLOC_{name}"), value)));
    command
}

/// Runs one child to its end. Returns a description of the crash, and adds the failed step to the job. Returns `None`
/// if a reload ended the child.
fn run_child(supervised: &Mutex<Supervised>, passes: &mpsc::Sender<Option<String>>) -> io::Result<Option<String>> {
    let mut child = limited()
        .args(["compact-worker", "--log-format", if crate::output::logs::is_json() { "json" } else { "text" }])
        // A separate process group keeps Ctrl-C, which is meant for the server, away from the child.
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    {
        let Supervised { job, input } = &mut *supervised.lock();
        let line = serde_json::to_string(job)?;
        // A write error is ignored: if the child is gone already, its exit status says why.
        let _ = child.stdin.take().map(|stdin| writeln!(input.insert(stdin), "{line}"));
    }
    let step = child.stdout.take().and_then(|output| last_step(output, |error| drop(passes.blocking_send(error))));
    let is_replaced = supervised.lock().input.take().is_none();
    let problem = ended(child.wait()?, step.as_ref());
    if is_replaced {
        return Ok(None);
    }
    let job = &mut supervised.lock().job;
    job.crashes.extend(step);
    job.crashes.drain(..job.crashes.len().saturating_sub(CRASHES_MAX));
    Ok(Some(problem))
}

/// Reads a child's events until the child ends, and calls `on_pass` after each pass. Returns the child's last step.
pub(crate) fn last_step(events: impl Read, mut on_pass: impl FnMut(Option<String>)) -> Option<Step> {
    let mut last = None;
    for line in BufReader::new(events).lines().map_while(Result::ok) {
        match serde_json::from_str(&line) {
            Ok(Event::Step(step)) => last = step,
            Ok(Event::Pass(error)) => on_pass(error),
            // A crash may have cut off the child's last line.
            Err(_) => (),
        }
    }
    last
}

/// Describes how a child ended and at which step, with advice about memory.
pub(crate) fn ended(status: ExitStatus, step: Option<&Step>) -> String {
    let place = step.map(|step| format!(" at {step}")).unwrap_or_default();
    // The child's own limit makes an allocation fail, which causes SIGABRT. SIGKILL points to the kernel's OOM killer.
    let advice = match status.signal() == Some(Signal::SIGKILL as i32) {
        true => {
            "if the machine or cgroup ran out of memory, give it more, or lower `limits.memory` or `warehouse.memory`"
        }
        false => "if it ran out of memory, raise `warehouse.memory`",
    };
    format!("its process ended{place} ({status}); {advice}")
}
