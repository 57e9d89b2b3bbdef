//! Ends windows by the monotonic clock, so that setting the wall clock neither stalls nor multiplies them. The wall
//! clock only labels them.
use crate::aggregate::Aggregator;
use crate::clock::Now;
use std::sync::atomic::{AtomicI64, Ordering};

/// A wall clock that lags a window's end by less than this fraction of its length is considered to have drifted rather
/// than been set.
const DRIFT_PART: i64 = 2;

/// When the open window ends.
#[derive(Debug)]
pub(super) struct WindowClock {
    /// Monotonic µs.
    due: AtomicI64,
}

impl WindowClock {
    pub fn new(aggregator: &Aggregator, now: Now) -> WindowClock {
        let clock = WindowClock { due: AtomicI64::new(0) };
        clock.began(aggregator, now);
        clock
    }

    /// Schedules a new window's end: it follows the wall clock unless that is set, and comes after two window lengths
    /// at most.
    pub fn began(&self, aggregator: &Aggregator, now: Now) {
        let left = (aggregator.window_end() - now.wall).clamp(0, 2 * aggregator.window_length());
        self.due.store(now.steady + left, Ordering::Relaxed);
    }

    /// In monotonic µs.
    pub fn due_at(&self) -> i64 {
        self.due.load(Ordering::Relaxed)
    }

    pub fn is_due(&self, now: Now) -> bool {
        now.steady >= self.due_at()
    }
}

/// The time that labels the next window: the wall clock, or the previous window's end if the clock has drifted.
pub(super) fn label(wall: i64, end: i64, length: i64) -> i64 {
    if wall < end && end - wall < length / DRIFT_PART { end } else { wall }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_drifts_never_repeats_a_window() {
        assert_eq!(label(9_999_990, 10_000_000, 10_000_000), 10_000_000);
        assert_eq!(label(10_000_010, 10_000_000, 10_000_000), 10_000_010);
        assert_eq!(label(1_000_000, 10_000_000, 10_000_000), 1_000_000, "one that was set back is believed");
        assert_eq!(label(99_000_000, 10_000_000, 10_000_000), 99_000_000);
    }
}
