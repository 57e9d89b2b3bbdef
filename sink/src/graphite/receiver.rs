//! What the receiver does with a point that comes twice or late, and so which times may still be sent.
//!
//! Carbon-cache keeps the last point of a path and time, so a repeat does no harm. But a point that is older than the
//! *finest retention* goes straight into a coarser archive, and replaces the total of a whole step there.
//!
//! A *summing* receiver, such as carbon-aggregator, adds up the points of a path and interval, so it counts a repeat
//! twice. It forgets an interval six intervals after the interval's start. A later point begins a new sum, which
//! replaces the sum of all hosts in carbon-cache.
//!
//! Each method takes the present in µs, and returns the earliest time of a point in seconds, both since 1970 UTC.
use metlog_model::time::SECOND;
use std::time::Duration;

/// The default of [`Graphite::with_finest_retention`](super::Graphite::with_finest_retention), which is also that of
/// `docker/carbon/storage-schemas.conf`.
pub const FINEST_RETENTION: Duration = Duration::from_secs(6 * 3_600);
/// How much of the finest retention's end is left alone, to allow for the time that sending takes.
const RETENTION_MARGIN: Duration = Duration::from_secs(300);
/// Carbon computes a coarse step from the fine points that remain, so a step that has lost some must be left alone too.
/// Its length is unknown, and is taken to divide the first of these, in seconds, that the finest retention holds
/// [`COARSE_STEPS_MIN`] times. With a shorter retention, the margin covers the step.
const COARSE_STEPS: [i64; 2] = [3_600, 600];
const COARSE_STEPS_MIN: u64 = 3;
/// The greatest age, in intervals, at which a point is written to a summing receiver.
const SENT_WITHIN_INTERVALS: f64 = 4.5;
/// The greatest age, in intervals, at which a summing receiver is trusted to remember an interval. Half an interval is
/// left for the difference between the two clocks.
const REMEMBERED_INTERVALS: f64 = 5.5;

/// The settings that describe the receiver.
#[derive(Debug, Clone, Copy)]
pub(super) struct Receiver {
    /// Whether the receiver adds up the points that it gets.
    pub sums: bool,
    /// The flush interval, in µs. At least one second, which is carbon's resolution.
    pub interval_micros: i64,
    pub finest_retention: Duration,
}

impl Default for Receiver {
    fn default() -> Receiver {
        Receiver { sums: false, interval_micros: 10 * SECOND, finest_retention: FINEST_RETENTION }
    }
}

impl Receiver {
    /// The earliest time that the queue may write to the receiver.
    pub(crate) fn earliest_sent(&self, now: i64) -> i64 {
        self.earliest_summed(now, SENT_WITHIN_INTERVALS)
    }

    /// The earliest time that the receiver has not forgotten.
    pub(crate) fn earliest_remembered(&self, now: i64) -> i64 {
        self.earliest_summed(now, REMEMBERED_INTERVALS)
    }

    /// The start of the first interval that is at most this many intervals old. Only a summing receiver has a limit.
    fn earliest_summed(&self, now: i64, intervals: f64) -> i64 {
        if !self.sums {
            return i64::MIN;
        }
        let limit = now - (intervals * self.interval_micros as f64) as i64;
        let start = limit + (-limit).rem_euclid(self.interval_micros);
        start.div_euclid(SECOND)
    }

    /// The earliest time at which a point leaves carbon's rolled-up totals intact.
    pub(crate) fn earliest_fine(&self, now: i64) -> i64 {
        let age = self.finest_retention - self.retention_margin();
        let limit = now.div_euclid(SECOND).saturating_sub_unsigned(age.as_secs());
        let fits = |step: &i64| step.unsigned_abs() * COARSE_STEPS_MIN <= self.finest_retention.as_secs();
        let step = COARSE_STEPS.into_iter().find(fits).unwrap_or(1);
        limit + (step - limit.rem_euclid(step)) % step
    }

    /// The earliest time in a suggested `metlog resend` command, which must still be accepted a little later.
    pub(crate) fn earliest_suggested(&self, now: i64) -> i64 {
        self.earliest_fine(now + self.retention_margin().as_micros() as i64)
    }

    fn retention_margin(&self) -> Duration {
        RETENTION_MARGIN.min(self.finest_retention / 4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600;

    #[test]
    fn an_accepted_time_is_in_a_coarse_step_that_has_all_its_fine_points() {
        for (retention, step) in [(6 * HOUR, 60), (6 * HOUR, 600), (24 * HOUR, HOUR), (HOUR, 600), (600, 60)] {
            let finest_retention = Duration::from_secs(retention.unsigned_abs());
            let receiver = Receiver { finest_retention, ..Receiver::default() };
            for now in 100 * HOUR..101 * HOUR {
                let earliest = receiver.earliest_fine(now * SECOND);
                let a_minute_later = now + 60;
                assert!(earliest - earliest % step > a_minute_later - retention, "{retention} {step} {now}");
                assert!(earliest <= now - retention * 2 / 3, "{retention} {now}");
                let suggested = receiver.earliest_suggested(now * SECOND);
                assert!(suggested >= receiver.earliest_fine(a_minute_later * SECOND), "{retention} {now}");
            }
        }
    }
}
