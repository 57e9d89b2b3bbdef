//! Runs the compactor in a child process.
use crate::config::{CompactorHost, Config, WarehouseConfig};
use crate::failure::Failure;
use metlog_compactor::{Settings, Step};
use metlog_daemon::startup::reload::Reloader;
use metlog_daemon::startup::warehouse;
use metlog_model::merge_status::MergeStatus;
use metlog_model::warehouse_status::WarehouseStatus;
use metlog_store::Store;
use nix::sys::signal::Signal;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{ChildStdin, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// The first pass waits at most this long, which leaves the start to the journal's recovery.
const FIRST_PASS_AFTER: Duration = Duration::from_secs(20);

/// How many of the latest crashes are remembered.
const CRASHES_MAX: usize = 256;

/// What the child needs to know. It may contain secrets, so it is sent through a pipe.
#[derive(Serialize, Deserialize)]
pub struct Job {
    pub url: String,
    pub options: Vec<(String, String)>,
    pub config: WarehouseConfig,
    /// False beside an application.
    pub is_server: bool,
    /// What earlier children were working on when they died.
    pub crashes: Vec<Step>,
}

/// What the supervising thread shares with a reload.
struct Supervised {
    job: Job,
    /// The running child's, which ends when this is closed.
    input: Option<ChildStdin>,
}

/// A line of the child's output.
#[derive(Debug, Serialize, Deserialize)]
pub enum Event {
    /// What it works on next, if anything.
    Step(Option<Step>),
    /// A pass has ended, with this error.
    Pass(Option<String>),
}

impl Event {
    /// With its line break.
    pub fn line(&self) -> String {
        serde_json::to_string(self).unwrap_or_default() + "\n"
    }
}

/// Starts merging if that is the job of `host`, for as long as this process lives. Needs a runtime.
///
/// # Errors
/// If a thread cannot be started.
pub fn start(
    config: &Config,
    store: Store,
    host: CompactorHost,
    is_server: bool,
    reloader: &Reloader,
) -> Result<(watch::Receiver<WarehouseStatus>, watch::Receiver<MergeStatus>), Failure> {
    let parquet = &config.sinks.parquet;
    let Some(url) = &parquet.url else {
        return Ok((watch::channel(WarehouseStatus::default()).1, watch::channel(MergeStatus::default()).1));
    };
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
    Ok(warehouse::follow(store, interval, finished, |_, _| ()))
}

/// Ends the child when retention changes, so that not even its current pass deletes by the old one.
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

/// Ends the child when the store's credentials change, so that the next one has the new ones.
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

/// Restarts the child whenever it ends. Sends the error of each pass, if any.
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

/// A command that runs this program in a process whose memory can be limited.
pub fn limited() -> Command {
    // The running binary itself, even if the file at its path has since been replaced.
    let mut command = Command::new("/proc/self/exe");
    // The limit counts all that was ever committed in an arena, used or not. So the allocator commits nothing ahead, and
    // maps nearly all blocks on their own, so that they stop counting once they are freed.
    let options = [("ARENA_EAGER_COMMIT", "0"), ("PAGE_COMMIT_ON_DEMAND", "1"), ("ARENA_MAX_OBJECT_SIZE", "4KiB")];
    command.arg0("metlog").envs(options.map(|(name, value)| (format!("MIMALLOC_{name}"), value)));
    command
}

/// Returns why the child ended, and notes in the job where; `None` if a reload has ended it.
fn run_child(supervised: &Mutex<Supervised>, passes: &mpsc::Sender<Option<String>>) -> io::Result<Option<String>> {
    let mut child = limited()
        .args(["compact-worker", "--log-format", if crate::output::logs::is_json() { "json" } else { "text" }])
        // Ctrl-C is for the server.
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    {
        let Supervised { job, input } = &mut *supervised.lock();
        let line = serde_json::to_string(job)?;
        // If the child is gone already, its status says why.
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

/// Reads a child's events until it ends. Returns what it was then working on.
pub fn last_step(events: impl Read, mut on_pass: impl FnMut(Option<String>)) -> Option<Step> {
    let mut last = None;
    for line in BufReader::new(events).lines().map_while(Result::ok) {
        match serde_json::from_str(&line) {
            Ok(Event::Step(step)) => last = step,
            Ok(Event::Pass(error)) => on_pass(error),
            // Its last line may be cut off.
            Err(_) => (),
        }
    }
    last
}

/// Says how and where a child ended.
pub fn ended(status: ExitStatus, step: Option<&Step>) -> String {
    let place = step.map(|step| format!(" at {step}")).unwrap_or_default();
    // Its own limit refuses an allocation, which aborts it. Only the kernel's limit kills it.
    let advice = match status.signal() == Some(Signal::SIGKILL as i32) {
        true => {
            "if the machine or cgroup ran out of memory, give it more, or lower `limits.memory` or `warehouse.memory`"
        }
        false => "if it ran out of memory, raise `warehouse.memory`",
    };
    format!("its process ended{place} ({status}); {advice}")
}
