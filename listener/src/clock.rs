//! Time: the wall clock for timestamps, and a monotonic clock for deadlines.
use std::fmt::Debug;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// One instant on both clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Now {
    /// System time in µs since 1970 UTC. May be set forwards or backwards.
    pub wall: i64,
    /// µs since an arbitrary origin. Never goes back or jumps.
    pub steady: i64,
}

/// A time source.
pub(crate) trait Clock: Send + Sync + Debug {
    /// The current time.
    fn now(&self) -> Now;
}

/// The system's clocks.
#[derive(Debug)]
pub(crate) struct SystemClock {
    started: Instant,
}

impl Default for SystemClock {
    fn default() -> Self {
        SystemClock { started: Instant::now() }
    }
}

impl Clock for SystemClock {
    fn now(&self) -> Now {
        Now { wall: wall(), steady: self.started.elapsed().as_micros() as i64 }
    }
}

/// The system time in µs since 1970 UTC.
pub(crate) fn wall() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros() as i64)
}

/// Seconds since 1970 UTC, the unit in which tokens expire.
pub(crate) fn wall_seconds() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs() as i64)
}
