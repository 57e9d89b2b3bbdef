//! `metlog compact-worker`: the process in which a server merges. It reads its [`Job`] from standard input, reports
//! each step and pass on standard output, and ends when its input does.
use super::runtime;
use crate::commands::print;
use crate::failure::Failure;
use crate::startup::compactor::{Event, Job};
use crate::startup::sinks::open_url;
use metlog_schemas::error::with_causes;
use metlog_warehouse::Compactor;
use nix::sys::resource::{Resource, setrlimit};
use std::time::Instant;

/// Runs passes until the server is gone.
///
/// # Errors
/// If the job is invalid, or the process cannot be limited.
pub fn run() -> Result<(), Failure> {
    let mut line = String::new();
    std::io::stdin().read_line(&mut line).map_err(Failure::failed)?;
    let job: Job = serde_json::from_str(&line).map_err(Failure::failed)?;
    lower_priority();
    setrlimit(Resource::RLIMIT_CORE, 0, 0).map_err(Failure::failed)?;
    setrlimit(Resource::RLIMIT_DATA, job.memory_bytes, job.memory_bytes).map_err(Failure::failed)?;
    // This may be forbidden, in which case the process keeps an ordinary score.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    // A pass can be cut off at any point.
    std::thread::spawn(|| {
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        std::process::exit(0);
    });
    let runtime = runtime()?;
    let compactor = Compactor::new(open_url(&job.url, &job.options)?, job.settings).with_export(&job.url);
    let compactor = compactor.with_memory(job.memory_bytes);
    // If the server is gone, the end of the pass notices.
    let mut compactor = compactor.supervised(&job.crashes, |step| drop(send(&Event::Step(step))));
    loop {
        let started = Instant::now();
        let error = runtime.block_on(compactor.run_in_turn(job.interval)).err().map(|error| with_causes(&error));
        send(&Event::Pass(error))?;
        std::thread::sleep(job.interval.saturating_sub(started.elapsed()));
    }
}

fn send(event: &Event) -> Result<(), Failure> {
    print(&(serde_json::to_string(event).map_err(Failure::failed)? + "\n"))
}

/// Lets intake have the CPU first. Threads that start later inherit this. Returns the new niceness.
fn lower_priority() -> i32 {
    // SAFETY: a system call that takes and returns an integer.
    #[allow(unsafe_code)]
    unsafe {
        nix::libc::nice(10)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn worker_lowers_its_priority() {
        let (first, second) = std::thread::spawn(|| (super::lower_priority(), super::lower_priority())).join().unwrap();
        assert_eq!(second, (first + 10).min(19));
    }
}
