//! Enforces the limits on the time, series and memory of one evaluation.
use metlog_engine::{Error, ErrorKind};
use std::cell::Cell;
use std::time::Instant;

/// The maximum number of series that the selectors of one query can match together.
pub(crate) const SERIES_MAX: usize = 500_000;

/// How many values are processed between two checks of the deadline.
const WORK_PER_CHECK: usize = 50_000;

pub(crate) struct Limits {
    deadline: Instant,
    bytes_max: usize,
    /// The sum of all current [`Memory`] reservations.
    bytes: Cell<usize>,
    series: Cell<usize>,
    /// The number of values that were processed since the deadline was last checked.
    work: Cell<usize>,
}

impl Limits {
    /// Creates the limits. `bytes_max` bounds the samples and labels that are held at one time.
    pub(crate) fn new(deadline: Instant, bytes_max: usize) -> Limits {
        Limits { deadline, bytes_max, bytes: Cell::new(0), series: Cell::new(0), work: Cell::new(0) }
    }

    /// Records that this many values were processed, and fails if a periodic check finds that the deadline has passed.
    pub(super) fn work(&self, values: usize) -> Result<(), Error> {
        self.work.set(self.work.get() + values + 1);
        if self.work.get() >= WORK_PER_CHECK {
            self.work.set(0);
            if Instant::now() >= self.deadline {
                return Err(Error::new(ErrorKind::Timeout, "the query timed out: narrow it, or choose a longer step"));
            }
        }
        Ok(())
    }

    pub(super) fn count_series(&self) -> Result<(), Error> {
        self.series.set(self.series.get() + 1);
        if self.series.get() > SERIES_MAX {
            let message = format!("the query selects more than {SERIES_MAX} series: add label matchers");
            return Err(Error::new(ErrorKind::Limit, message));
        }
        Ok(())
    }

    /// Returns an empty memory reservation, which the caller can grow.
    pub(super) fn memory(&self) -> Memory<'_> {
        Memory { limits: self, bytes: 0 }
    }

    /// Reserves memory for this many `f64` values.
    pub(super) fn reserve(&self, values: usize) -> Result<Memory<'_>, Error> {
        let mut memory = self.memory();
        memory.grow(values.saturating_mul(size_of::<f64>())).map(|()| memory)
    }
}

/// A reservation against the memory limit, which is released on drop.
pub(super) struct Memory<'l> {
    limits: &'l Limits,
    bytes: usize,
}

impl Memory<'_> {
    /// Adds to the reservation, or fails if the limit would be exceeded. Call this before allocating.
    pub(super) fn grow(&mut self, bytes: usize) -> Result<(), Error> {
        let Limits { bytes: used, bytes_max, .. } = self.limits;
        if bytes > bytes_max - used.get() {
            let message = format!(
                "the query would hold more than {} MiB of samples: select fewer series, choose a longer step, or raise \
                 `memory` in [query]",
                bytes_max >> 20
            );
            return Err(Error::new(ErrorKind::Limit, message));
        }
        used.set(used.get() + bytes);
        self.bytes += bytes;
        Ok(())
    }

    /// Replaces the reservation with one of `bytes`.
    pub(super) fn resize(&mut self, bytes: usize) -> Result<(), Error> {
        *self = self.limits.memory();
        self.grow(bytes)
    }
}

impl Drop for Memory<'_> {
    fn drop(&mut self) {
        self.limits.bytes.set(self.limits.bytes.get() - self.bytes);
    }
}
