//! Computes how long a replay must wait to keep to its rate. The caller supplies the elapsed time, and sleeps.
use std::time::Duration;

/// The shortest wait that is worth a sleep. Shorter waits add up until they reach this length.
const WAIT_MIN: Duration = Duration::from_millis(2);

/// Keeps the average rate since the start at the limit. After a delay, sending is faster until it has caught up.
#[derive(Debug, Clone, Copy)]
pub struct RateLimit {
    per_second: u64,
}

impl RateLimit {
    /// A `per_second` of 0 means unlimited.
    pub fn new(per_second: u64) -> RateLimit {
        RateLimit { per_second }
    }

    /// How long to wait before the next message, given that `sent` were sent in `elapsed`.
    pub fn wait(&self, sent: u64, elapsed: Duration) -> Option<Duration> {
        if self.per_second == 0 {
            return None;
        }
        let due = Duration::from_secs_f64(sent as f64 / self.per_second as f64);
        due.checked_sub(elapsed).filter(|wait| *wait >= WAIT_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_when_ahead_of_the_rate() {
        let rate_limit = RateLimit::new(1_000);
        let milliseconds = Duration::from_millis;
        assert_eq!(rate_limit.wait(100, milliseconds(40)), Some(milliseconds(60)));
        assert_eq!(rate_limit.wait(100, milliseconds(99)), None, "too short to sleep for");
        assert_eq!(rate_limit.wait(100, milliseconds(500)), None);
        assert_eq!(RateLimit::new(0).wait(u64::MAX, Duration::ZERO), None);
    }
}
