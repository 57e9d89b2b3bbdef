//! `metlog compact-worker`: the child process in which a server's compactor makes its passes over the warehouse, to
//! merge and expire objects. The worker reads its [`Job`] from stdin, reports each step and pass on stdout, and exits
//! when stdin is closed.
//!
//! If several servers share a warehouse, the one that makes a pass can offer some of its merges to the others. Between
//! its own passes, the worker *helps* by doing such merges.
use super::{limit_memory, runtime};
use crate::allocator;
use crate::commands::print;
use crate::failure::Failure;
use crate::startup::compactor::{Event, Job};
use crate::startup::footprint;
use crate::startup::sinks::open_url;
use metlog_compactor::{Compactor, Report, Role};
use metlog_runtime::error::with_causes;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// How many times between two passes the worker looks for merges that another server offers.
const POLLS: u32 = 30;
/// After finding such merges, the worker looks this many times as often for a while, since more are likely to follow.
const HASTE: u32 = 10;

/// Runs passes until the server is gone.
///
/// # Errors
/// If the job is invalid, or the process cannot be limited.
pub(crate) fn run() -> Result<(), Failure> {
    let mut line = String::new();
    std::io::stdin().read_line(&mut line).map_err(Failure::failed)?;
    let job: Job = serde_json::from_str(&line).map_err(Failure::failed)?;
    metlog_listener::yield_to_intake();
    limit_memory(job.config.memory_bytes)?;
    // Make the kernel's OOM killer choose this process first. If that is forbidden, the ordinary score stays.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    // Exit as soon as the server closes stdin. That is safe, because a pass may be interrupted at any point.
    std::thread::spawn(|| {
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        std::process::exit(0);
    });
    let runtime = runtime()?;
    let role = if job.is_server { Role::Server } else { Role::Host };
    let compactor = job.config.compactor_for(open_url(&job.url, &job.options)?, &job.url).with_role(role);
    // Errors in reporting a step are ignored. If the server is gone, the report at the end of the pass fails too.
    let mut compactor = compactor.supervised(&job.crashes, |step| drop(print(&Event::Step(step).line())));
    let interval = job.config.interval;
    loop {
        let next = Instant::now() + interval;
        let error = match runtime.block_on(compactor.run_in_turn(interval)) {
            Ok(report) => report.as_ref().and_then(unrecorded_error),
            Err(error) => Some(with_causes(&error)),
        };
        print(&Event::Pass(error).line())?;
        allocator::release();
        footprint::release_startup_pages();
        help_until(next, if job.is_server { interval / POLLS } else { interval }, &mut compactor, &runtime);
    }
}

/// Returns a pass's first error, for the server to report.
///
/// Returns `None` if the pass has written the warehouse's status, which sets `updated_at`. The errors are then in that
/// status, and the server reads them there.
fn unrecorded_error(report: &Report) -> Option<String> {
    report.describe_errors(with_causes).next().filter(|_| report.status.updated_at == 0)
}

/// Until `end`, does the merges that another server has planned, and looks for more after each `pause`.
fn help_until(end: Instant, pause: Duration, compactor: &mut Compactor, runtime: &Runtime) {
    // How many more polls use the pause that is shortened by `HASTE`.
    let mut hasty_polls = 0;
    while Instant::now() < end {
        hasty_polls = match runtime.block_on(compactor.help()) {
            Ok(0) => u32::saturating_sub(hasty_polls, 1),
            Ok(jobs) => {
                tracing::debug!("warehouse: merged {jobs} jobs for another server");
                POLLS * HASTE / 5
            }
            Err(error) => {
                // The server that planned those jobs then does them itself, and reports any errors.
                tracing::debug!("warehouse: cannot merge for another server: {}", with_causes(&error));
                0
            }
        };
        let pause = if hasty_polls > 0 { pause / HASTE } else { pause };
        std::thread::sleep(pause.min(end.saturating_duration_since(Instant::now())));
    }
}
