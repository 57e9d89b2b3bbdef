//! Decides how many heaps a listener has, and when free memory is returned to the kernel.
//!
//! Returning memory takes a heap's lock and so holds up intake. A background thread therefore returns memory at the end
//! of each interval in which the listener was not busy, and earlier only if resident memory is above a *high mark*.
//!
//! The budget is `limits.memory`, and counts as small below 256 MiB. To *release* is to return the allocator's free
//! memory to the kernel.
use super::{footprint, heaps};
use metlog_listener::config::scale::is_small;
use metlog_runtime::budget::Budget;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use std::num::NonZero;
use std::time::Duration;

/// Free memory is returned this often, unless the listener is busy.
const RELEASE_INTERVAL: Duration = Duration::from_secs(5);
/// A listener that uses more CPU time than this in an interval is busy. A busy listener is about to reuse its free
/// memory, and intake would have to wait for the heap's lock during a release.
const BUSY_CPU_TIME: Duration = Duration::from_secs(1);
/// How many times resident memory is checked in an interval.
const CHECKS: u32 = 50;
/// The high mark, unless the budget calls for a lower one. Above this much resident memory, even a busy listener
/// returns free memory. The value is about what a flood needs with the default configuration.
const HIGH_BYTES: u64 = 384 << 20;
/// A listener is *calm* while its resident memory is below the high mark divided by this number.
const CALM_FRACTION: u64 = 5;
/// A calm listener checks its memory this many times less often. The checks would otherwise cost an idle listener more
/// CPU time than all its other work.
const CALM_CHECKS: u32 = 10;
/// Unless the budget is small, an early release also waits until resident memory has grown by one part in this many
/// since the interval began. Memory that merely stays high is probably in use.
const GROWTH_FRACTION: u64 = 16;
/// How much free memory the heap may keep at its end between releases, if there is only one heap. This is about the
/// size of the rows that a listener collects before it stores them.
const ONE_HEAP_KEPT_BYTES: i32 = 64 << 20;
/// How much free memory each of several heaps may keep. A release shrinks only the first heap, so the others must
/// shrink by themselves.
const KEPT_BYTES: i32 = 8 << 20;
/// How much free memory the heap may keep in a small budget, which has little room to spare.
const SMALL_KEPT_BYTES: i32 = 1 << 20;
/// The number of cores per heap. With two, about two running threads share a heap, and they seldom contend for its
/// lock.
const CORES_PER_HEAP: usize = 2;

/// Sets up a listener's heaps, and starts a thread that returns free memory to the kernel. Must be called before any
/// other thread starts.
///
/// # Errors
/// If the thread cannot be started.
pub fn start(budget: &Budget) -> std::io::Result<()> {
    let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
    let (heap_count, kept_bytes) = match cores.div_ceil(CORES_PER_HEAP) {
        _ if is_small(budget) => (1, SMALL_KEPT_BYTES),
        1 => (1, ONE_HEAP_KEPT_BYTES),
        count => (count, KEPT_BYTES),
    };
    heaps::limit_heaps(heap_count);
    heaps::keep_free(kept_bytes);
    let budget = budget.clone();
    std::thread::Builder::new().name("purge".into()).spawn(move || watch(&budget)).map(drop)
}

/// Runs for ever. After the first interval, when start-up is over, also drops the pages that only start-up needed.
fn watch(budget: &Budget) {
    watch_one_interval(budget);
    footprint::release_startup_pages();
    loop {
        watch_one_interval(budget);
    }
}

/// Returns free memory early if the process is large and growing, and at the end if the process was not busy.
fn watch_one_interval(budget: &Budget) {
    let is_small = is_small(budget);
    let high = if is_small { budget.bytes_max() / 2 } else { HIGH_BYTES.min(budget.bytes_max() / 4 * 3) };
    let cpu_time_before = cpu_time();
    let mut resident = resident_bytes();
    let mut early_release = EarlyRelease::new(resident, high, is_small);
    let mut checks = 0;
    while checks < CHECKS {
        let step = if resident < high / CALM_FRACTION { CALM_CHECKS } else { 1 };
        std::thread::sleep(RELEASE_INTERVAL / CHECKS * step);
        resident = resident_bytes();
        checks += step;
        if early_release.take_if_due(resident) {
            heaps::trim();
        }
    }
    if cpu_time().saturating_sub(cpu_time_before) < BUSY_CPU_TIME {
        heaps::trim();
    }
}

/// When free memory is returned before an interval ends.
enum EarlyRelease {
    /// Whenever more bytes than this are resident. This is for a small budget: it cannot afford growth, and releasing
    /// from a small heap is quick.
    AlwaysAbove(u64),
    /// Only the first time that more bytes than this are resident, because releasing from a large heap holds up intake.
    OnceAbove(u64),
    /// The one release of `OnceAbove` has happened in this interval.
    Done,
}

impl EarlyRelease {
    /// Chooses the policy for an interval that starts with `resident` bytes resident. `high` is the high mark.
    fn new(resident: u64, high: u64, is_small: bool) -> EarlyRelease {
        if is_small {
            EarlyRelease::AlwaysAbove(high)
        } else {
            EarlyRelease::OnceAbove(high.max(resident + resident / GROWTH_FRACTION))
        }
    }

    /// True if the caller must return free memory now.
    fn take_if_due(&mut self, resident: u64) -> bool {
        match *self {
            EarlyRelease::AlwaysAbove(mark) => resident > mark,
            EarlyRelease::OnceAbove(mark) if resident > mark => {
                *self = EarlyRelease::Done;
                true
            }
            EarlyRelease::OnceAbove(_) | EarlyRelease::Done => false,
        }
    }
}

/// Returns the resident memory without file-backed pages, which the kernel can reclaim. Returns 0 if unknown.
fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let value = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.split_whitespace().next());
    value.and_then(|kib| kib.parse::<u64>().ok()).unwrap_or(0) << 10
}

/// The CPU time that this process has used.
fn cpu_time() -> Duration {
    let Ok(usage) = getrusage(UsageWho::RUSAGE_SELF) else { return Duration::ZERO };
    Duration::from_micros((usage.user_time() + usage.system_time()).num_microseconds().cast_unsigned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_process_that_grows_returns_memory_early() {
        for (resident, at_start, expected) in
            [(300, 0, false), (400, 300, true), (1_050, 1_000, false), (1_100, 1_000, true)]
        {
            let mut release = EarlyRelease::new(at_start << 20, HIGH_BYTES, false);
            assert_eq!(release.take_if_due(resident << 20), expected, "{resident} MiB after {at_start}");
        }
        assert!(resident_bytes() > 1 << 20);
    }

    #[test]
    fn only_a_small_budget_returns_memory_early_several_times_in_an_interval() {
        for (is_small, expected) in [(false, [false, true, false, false]), (true, [false, true, true, true])] {
            let mut release = EarlyRelease::new(50, 100, is_small);
            assert_eq!([90, 200, 400, 800].map(|resident| release.take_if_due(resident)), expected);
        }
    }
}
