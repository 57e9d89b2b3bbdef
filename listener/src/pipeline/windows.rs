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
    /// When the process was seen to run again; `None` if there has been no pause.
    ended_at: Option<i64>,
    /// For each reader, the time up to which the reader has taken all datagrams that arrived.
    reached: Vec<i64>,
}

impl Pause {
    /// When the pause ended, unless that is so long ago that windows no longer wait for the readers.
    fn recent_end(&self, now: Now) -> Option<i64> {
        self.ended_at.filter(|ended_at| now.steady - ended_at < CATCH_UP_MAX)
    }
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
    pub(super) fn new(aggregator: &Aggregator, now: Now) -> WindowClock {
        let clock = WindowClock { due: AtomicI64::new(0), pause: Mutex::default() };
        clock.schedule_end(aggregator, now);
        clock
    }

    /// Schedules the end of a new window. The end follows the wall clock as it is now, and comes after two window
    /// lengths at most.
    pub(crate) fn schedule_end(&self, aggregator: &Aggregator, now: Now) {
        let remaining = (aggregator.window_end() - now.wall).clamp(0, 2 * aggregator.window_length());
        self.due.store(now.steady + remaining, Ordering::Relaxed);
    }

    /// The end of the open window, in monotonic µs.
    pub(crate) fn due_at(&self) -> i64 {
        self.due.load(Ordering::Relaxed)
    }

    /// The time at which the next window begins; `None` if the open window is not due yet. The time is `now`, except
    /// after a pause, when it is the time that the slowest reader has reached.
    pub(crate) fn next_start(&self, now: Now) -> Option<Now> {
        let lag = self.slowest_reader(now).map_or(0, |reached| (now.steady - reached).max(0));
        let reached = Now { wall: now.wall - lag, steady: now.steady - lag };
        (reached.steady >= self.due_at()).then_some(reached)
    }

    /// True while a reader must report the arrival times that it [reaches](WindowClock::reach).
    pub(crate) fn is_catching_up(&self, reader: usize, now: Now) -> bool {
        if self.slowest_reader(now).is_some() {
            return true;
        }
        let pause = self.pause.lock();
        pause.recent_end(now).is_some_and(|ended_at| pause.reached[reader] < ended_at)
    }

    /// The arrival time that the slowest reader has reached, if the open window is due and must wait for the readers:
    /// either the window should have ended during a recent pause, or a reader still has datagrams from that pause.
    fn slowest_reader(&self, now: Now) -> Option<i64> {
        let due = self.due_at();
        if now.steady < due {
            return None;
        }
        let mut pause = self.pause.lock();
        // Detect a new pause. Until the readers report their progress, assume that none has reached the end of the
        // window.
        if now.steady - due >= PAUSE_MIN && pause.ended_at.is_none_or(|end| end < due) {
            pause.ended_at = Some(now.steady);
            pause.reached.fill(due - 1);
        }
        let ended_at = pause.recent_end(now)?;
        let slowest = pause.reached.iter().copied().min()?;
        let must_wait = due <= ended_at || slowest < ended_at;
        if must_wait { Some(slowest) } else { None }
    }

    /// Adds a reader that windows wait for after a pause, and returns its number.
    pub(crate) fn add_reader(&self) -> usize {
        let mut pause = self.pause.lock();
        pause.reached.push(0);
        pause.reached.len() - 1
    }

    /// Notes that a reader has taken all datagrams that arrived before this monotonic time.
    pub(super) fn reach(&self, reader: usize, steady: i64) {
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

    fn at(milliseconds: i64) -> Now {
        Now { wall: milliseconds * 1_000, steady: milliseconds * 1_000 }
    }

    /// Windows last a second. The process has resumed at 1.99 s, and its two readers have closed the first window.
    fn resumed_just_before_a_window_ends() -> WindowClock {
        let clock = WindowClock { due: AtomicI64::new(at(1_000).steady), pause: Mutex::default() };
        let readers = [clock.add_reader(), clock.add_reader()];
        assert_eq!(clock.next_start(at(1_990)), None);
        for reader in readers {
            clock.reach(reader, at(1_100).steady);
        }
        assert_eq!(clock.next_start(at(1_991)), Some(at(1_100)));
        clock.due.store(at(2_000).steady, Ordering::Relaxed);
        clock
    }

    #[test]
    fn a_window_that_ends_just_after_a_pause_waits_for_the_datagrams_of_the_pause() {
        let clock = resumed_just_before_a_window_ends();
        clock.reach(0, at(1_995).steady);
        assert_eq!([0, 1].map(|reader| clock.is_catching_up(reader, at(1_996))), [false, true]);
        assert_eq!(clock.next_start(at(2_010)), None);
        clock.reach(1, at(2_020).steady);
        assert_eq!(clock.next_start(at(2_020)), Some(at(2_020)));
        assert_eq!([0, 1].map(|reader| clock.is_catching_up(reader, at(2_020))), [false, false]);
    }

    #[test]
    fn a_reader_that_is_stuck_holds_up_a_window_only_for_a_while() {
        let clock = resumed_just_before_a_window_ends();
        let closed = (2_000..10_000).find(|milliseconds| clock.next_start(at(*milliseconds)).is_some());
        assert_eq!(closed, Some(2_000 + (PAUSE_MIN + CATCH_UP_MAX) / 1_000));
    }

    #[test]
    fn a_clock_that_drifts_never_repeats_a_window() {
        assert_eq!(label(9_999_990, 10_000_000, 10_000_000), 10_000_000);
        assert_eq!(label(10_000_010, 10_000_000, 10_000_000), 10_000_010);
        assert_eq!(label(1_000_000, 10_000_000, 10_000_000), 1_000_000, "one that was set back is believed");
        assert_eq!(label(99_000_000, 10_000_000, 10_000_000), 99_000_000);
    }
}
