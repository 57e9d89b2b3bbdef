//! The times at which an expression is evaluated.
use metlog_engine::{Error, ErrorKind};
pub use metlog_model::duration::promql_millis as duration;
use serde::{Deserialize, Serialize};

/// A time in milliseconds since 1970 UTC, or a length of time. PromQL counts in these.
pub(crate) type Millis = i64;
/// A time in µs since 1970 UTC, or a length of time. Stored rows count in these.
pub(crate) type Micros = i64;

/// Maximum steps after the first in a range query, as in Prometheus.
const STEPS_MAX: i64 = 11_000;

/// Maximum distance of a time from 1970: about 30,000 years, so that no sum of times overflows.
pub(crate) const TIME_MAX: Millis = 1_000_000_000_000_000;

/// The evenly spaced times, or *steps*, of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timing {
    pub(crate) start: Millis,
    /// The end as requested. The last step may be earlier.
    pub(crate) end: Millis,
    /// The time between steps, or 0 for an instant query.
    pub(crate) step: Millis,
}

impl Timing {
    /// Returns the timing of an instant query.
    ///
    /// # Errors
    /// If the time is out of range.
    pub fn instant(at: i64) -> Result<Timing, Error> {
        Ok(Timing { step: 0, ..Timing::range(at, at, 1)? })
    }

    /// Returns the timing of a range query, from `start` up to and including `end`.
    ///
    /// # Errors
    /// If a time is out of range, `end` is before `start`, `step` is not positive, or there are too many steps.
    pub fn range(start: i64, end: i64, step: i64) -> Result<Timing, Error> {
        let problem = if [start, end, step].iter().any(|time| !(-TIME_MAX..=TIME_MAX).contains(time)) {
            "the time is out of range"
        } else if end < start {
            "the end must not be before the start"
        } else if step <= 0 {
            "the step must be at least a millisecond"
        } else if (end - start) / step > STEPS_MAX {
            "a series would have more than 11,000 points: choose a longer step"
        } else {
            return Ok(Timing { start, end, step });
        };
        Err(Error::new(ErrorKind::Request, problem))
    }

    pub(crate) fn is_instant(self) -> bool {
        self.step == 0
    }

    /// Returns the number of steps, which is 1 for an instant query.
    pub(crate) fn count(self) -> usize {
        if self.is_instant() { 1 } else { ((self.end - self.start) / self.step) as usize + 1 }
    }

    /// Returns the time of a step, counted from 0.
    pub(crate) fn at(self, index: usize) -> i64 {
        self.start + index as i64 * self.step
    }

    pub(crate) fn last(self) -> i64 {
        self.at(self.count() - 1)
    }
}

pub(crate) fn seconds(milliseconds: i64) -> f64 {
    milliseconds as f64 / 1e3
}
