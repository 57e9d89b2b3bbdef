//! `metlog compact-worker`: the process in which a server merges. It reads its [`Job`] from standard input, reports
//! each step and pass on standard output, and ends when its input does.
use super::{limit_memory, runtime};
use crate::commands::print;
use crate::failure::Failure;
use crate::startup::compactor::{Event, Job};
use crate::startup::sinks::open_url;
use crate::startup::{footprint, heaps};
use metlog_compactor::{Compactor, Report, Role};
use metlog_runtime::error::with_causes;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// A server looks for the jobs of others this many times between two passes, and this many times as often for a while
/// after it has found some.
const POLLS: u32 = 30;
const HASTE: u32 = 10;

/// Runs passes until the server is gone.
///
/// # Errors
/// If the job is invalid, or the process cannot be limited.
pub fn run() -> Result<(), Failure> {
    let mut line = String::new();
    std::io::stdin().read_line(&mut line).map_err(Failure::failed)?;
    let job: Job = serde_json::from_str(&line).map_err(Failure::failed)?;
    metlog_listener::yield_to_intake();
    limit_memory(job.config.memory_bytes)?;
    // This may be forbidden, in which case the process keeps an ordinary score.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    // A pass can be cut off at any point.
    std::thread::spawn(|| {
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        std::process::exit(0);
    });
    let runtime = runtime()?;
    let role = if job.is_server { Role::Server } else { Role::Host };
    let compactor = job.config.compactor_for(open_url(&job.url, &job.options)?, &job.url).with_role(role);
    // If the server is gone, the end of the pass notices.
    let mut compactor = compactor.supervised(&job.crashes, |step| drop(print(&Event::Step(step).line())));
    let interval = job.config.interval;
    loop {
        let next = Instant::now() + interval;
        let error = match runtime.block_on(compactor.run_in_turn(interval)) {
            Ok(report) => report.as_ref().and_then(unrecorded_error),
            Err(error) => Some(with_causes(&error)),
        };
        print(&Event::Pass(error).line())?;
        heaps::release();
        footprint::release_startup_pages();
        help_until(next, if job.is_server { interval / POLLS } else { interval }, &mut compactor, &runtime);
    }
}

/// Only the compactor that has the whole pass records its errors in the warehouse's status.
fn unrecorded_error(report: &Report) -> Option<String> {
    report.describe_errors(with_causes).next().filter(|_| report.status.updated_at == 0)
}

fn help_until(end: Instant, pause: Duration, compactor: &mut Compactor, runtime: &Runtime) {
    let mut hasty_polls = 0;
    while Instant::now() < end {
        hasty_polls = match runtime.block_on(compactor.help()) {
            Ok(0) => u32::saturating_sub(hasty_polls, 1),
            Ok(jobs) => {
                tracing::debug!("warehouse: merged {jobs} jobs for another server");
                POLLS * HASTE / 5
            }
            Err(error) => {
                // The planner does those jobs itself, and reports what is wrong with them.
                tracing::debug!("warehouse: cannot merge for another server: {}", with_causes(&error));
                0
            }
        };
        let pause = if hasty_polls > 0 { pause / HASTE } else { pause };
        std::thread::sleep(pause.min(end.saturating_duration_since(Instant::now())));
    }
}
