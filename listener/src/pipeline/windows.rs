//! Decides when windows end. Windows end by the monotonic clock, so that setting the wall clock neither stalls nor
//! multiplies them. The wall clock only gives windows their timestamps.
//!
//! While the process is paused, datagrams wait in the kernel. If they all went into one window, the window's rates
//! would be many times too high. So after a pause, windows end by the arrival times that the sockets' readers have
//! reached. For example, with windows of 10 s and a pause of 30 s:
//!
//! ```text
//! arrival time     0..10 s    10..20 s   20..30 s
//! goes into        window 1   window 2   window 3     although all are read at 30 s
//! ```
use crate::aggregate::Aggregator;
use crate::clock::Now;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicI64, Ordering};

/// A wall clock that is behind a window's end by less than 1/n of the window's length is considered to have drifted,
/// and not to have been set back.
const DRIFT_FRACTION: i64 = 2;

/// A window that is this many µs overdue shows that the process was paused.
const PAUSE_MIN: i64 = 500_000;
/// After a pause, windows wait for the readers for at most this many µs.
const CATCH_UP_MAX: i64 = 5_000_000;

/// The latest pause, in monotonic µs.
#[derive(Debug, Default)]
struct Pause {
    ended_at: Option<i64>,
    /// For each reader, the time up to which the reader has taken all datagrams that arrived.
    reached: Vec<i64>,
}

/// Tracks when the open window ends.
#[derive(Debug)]
pub(super) struct WindowClock {
    /// The end of the open window, in monotonic µs.
    due: AtomicI64,
    /// No other lock is taken while this one is held.
    pause: Mutex<Pause>,
}

impl WindowClock {
    pub fn new(aggregator: &Aggregator, now: Now) -> WindowClock {
        let clock = WindowClock { due: AtomicI64::new(0), pause: Mutex::default() };
        clock.began(aggregator, now);
        clock
    }

    /// Schedules the end of a new window. The end follows the wall clock as it is now, and comes after two window
    /// lengths at most.
    pub fn began(&self, aggregator: &Aggregator, now: Now) {
        let remaining = (aggregator.window_end() - now.wall).clamp(0, 2 * aggregator.window_length());
        self.due.store(now.steady + remaining, Ordering::Relaxed);
    }

    /// The end of the open window, in monotonic µs.
    pub fn due_at(&self) -> i64 {
        self.due.load(Ordering::Relaxed)
    }

    /// The time at which the next window begins; `None` if the open window is not due yet. The time is `now`, except
    /// after a pause, when it is the time that the slowest reader has reached.
    pub fn next_begins(&self, now: Now) -> Option<Now> {
        let lag = self.slowest_reader(now).map_or(0, |reached| (now.steady - reached).max(0));
        let reached = Now { wall: now.wall - lag, steady: now.steady - lag };
        (reached.steady >= self.due_at()).then_some(reached)
    }

    /// The arrival time that the slowest reader has reached; `None` unless the open window should have ended during a
    /// recent pause.
    pub fn slowest_reader(&self, now: Now) -> Option<i64> {
        let due = self.due_at();
        if now.steady < due {
            return None;
        }
        let mut pause = self.pause.lock();
        if now.steady - due >= PAUSE_MIN && pause.ended_at.is_none_or(|end| end < due) {
            pause.ended_at = Some(now.steady);
            pause.reached.fill(due - 1);
        }
        let ended_at = pause.ended_at?;
        let is_catching_up = due <= ended_at && now.steady - ended_at < CATCH_UP_MAX;
        if is_catching_up { pause.reached.iter().copied().min() } else { None }
    }

    /// Adds a reader that windows wait for after a pause, and returns its number.
    pub fn add_reader(&self) -> usize {
        let mut pause = self.pause.lock();
        pause.reached.push(0);
        pause.reached.len() - 1
    }

    /// Notes that a reader has taken all datagrams that arrived before this monotonic time.
    pub fn reach(&self, reader: usize, steady: i64) {
        self.pause.lock().reached[reader] = steady;
    }
}

/// The time that labels the next window: the wall clock, or the previous window's end if the clock has drifted.
pub(super) fn label(wall: i64, end: i64, length: i64) -> i64 {
    if wall < end && end - wall < length / DRIFT_FRACTION { end } else { wall }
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
