//! When the allocators in `heaps` return free memory to the kernel.
use super::{footprint, heaps};
use libmimalloc_sys::{mi_collect, mi_option_set, mi_option_t};
use metlog_listener::config::scale::is_small;
use metlog_runtime::budget::Budget;
use std::time::Duration;

/// `mi_option_purge_delay` of `mimalloc.h`, in ms. The bindings do not name it.
const PURGE_DELAY: mi_option_t = 15;
/// Under load this spans several segments, so most of them reuse the pages of the one before.
const PURGE_INTERVAL: Duration = Duration::from_secs(5);
/// How often resident memory is checked between two purges.
const CHECKS: u32 = 50;
/// Above this much resident memory, free pages are not kept until the next purge. It is about what a flood needs
/// with the default configuration.
const HIGH_BYTES: u64 = 384 << 20;
/// Below this fraction of that, a check counts for several: each costs an idle listener more than all its other work.
const CALM_FRACTION: u64 = 5;
const CALM_CHECKS: u32 = 10;
/// If that much is really in use, the process may grow by this fraction before the next early purge.
const GROWTH_FRACTION: u64 = 16;
/// Far longer than [`PURGE_INTERVAL`], so that it never expires.
const NEVER_MS: std::ffi::c_long = 3_600_000;

/// Returns free memory from a thread of its own. Otherwise any thread that frees something may do it, and so stall intake
/// for 20 ms while it holds a lock. A small budget has no room for what is freed in between, so there it is returned at once.
/// Call it before starting any other thread.
///
/// # Errors
/// If the thread cannot be started.
pub fn purge_in_background(budget: &Budget) -> std::io::Result<()> {
    let delay = if is_small(budget) { 0 } else { NEVER_MS };
    // SAFETY: it stores an integer, and there are no other threads yet.
    #[allow(unsafe_code)]
    unsafe {
        mi_option_set(PURGE_DELAY, delay);
    }
    let budget = budget.clone();
    let repeat = move || {
        purge_when_high(&budget);
        footprint::release_startup_pages();
        loop {
            purge_when_high(&budget);
        }
    };
    std::thread::Builder::new().name("purge".into()).spawn(repeat).map(drop)
}

/// Returns all that an idle process can do without.
pub fn release() {
    purge();
    heaps::trim_if_quiet();
    footprint::release_startup_pages();
}

/// Watches the process for one [`PURGE_INTERVAL`], and then purges in any case.
fn purge_when_high(budget: &Budget) {
    let is_small = is_small(budget);
    let high = if is_small { budget.bytes_max() / 2 } else { HIGH_BYTES.min(budget.bytes_max() / 4 * 3) };
    let mut resident = resident_bytes();
    let mut left = resident;
    let mut is_trimmed = false;
    let mut checks = 0;
    while checks < CHECKS {
        let step = if resident < high / CALM_FRACTION { CALM_CHECKS } else { 1 };
        std::thread::sleep(PURGE_INTERVAL / CHECKS * step);
        resident = resident_bytes();
        checks += step;
        // A small budget cannot afford to grow by a fraction at a time.
        if is_high(resident, if is_small { 0 } else { left }, high) {
            purge();
            left = resident_bytes();
            // Under sustained load the shared heap is never quiet, and would keep the memory of evicted rows.
            if left > high && !is_trimmed {
                // A large heap holds up intake while it is trimmed, so once is enough.
                is_trimmed = heaps::trim_if_free(high / 6) && !is_small;
                left = resident_bytes();
            }
        }
    }
    purge();
    heaps::trim_if_quiet();
}

/// Whether to purge early; `left` is what was resident after the last purge.
fn is_high(resident: u64, left: u64, high: u64) -> bool {
    resident > high.max(left + left / GROWTH_FRACTION)
}

/// Without the pages of files, which the kernel can take back. 0 if it does not tell.
fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let value = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.split_whitespace().next());
    value.and_then(|kib| kib.parse::<u64>().ok()).unwrap_or(0) << 10
}

fn purge() {
    // A thread that has never allocated has no heap, and collects nothing.
    drop(std::hint::black_box(Box::new(0)));
    // SAFETY: any thread may call it at any time, and it touches only free memory.
    #[allow(unsafe_code)]
    unsafe {
        mi_collect(true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No other option defaults to 1,000, so this fails if an upgrade renumbers them.
    #[test]
    #[allow(unsafe_code)]
    fn the_option_is_the_purge_delay() {
        // SAFETY: it reads an integer that no test sets.
        assert_eq!(unsafe { libmimalloc_sys::mi_option_get(PURGE_DELAY) }, 1_000);
    }

    #[test]
    fn only_a_large_process_that_grows_is_purged_early() {
        for (resident, left, expected) in
            [(300, 0, false), (400, 300, true), (1_050, 1_000, false), (1_100, 1_000, true)]
        {
            assert_eq!(is_high(resident << 20, left << 20, HIGH_BYTES), expected, "{resident} MiB after {left}");
        }
        assert!(resident_bytes() > 1 << 20);
    }

    #[test]
    fn purging_leaves_live_memory_alone() {
        let mut blocks = vec![vec![7_u8; 1 << 20]; 8];
        blocks.truncate(4);
        purge();
        heaps::trim_if_quiet();
        heaps::trim_if_free(0);
        assert_eq!(blocks.concat(), vec![7; 4 << 20]);
    }
}
