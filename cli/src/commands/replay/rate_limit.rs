//! Computes how long a replay must wait to keep to its rate. The caller supplies the elapsed time, and sleeps.
use std::time::Duration;

/// The shortest wait that is worth a sleep. Shorter waits add up until they reach this length.
const WAIT_MIN: Duration = Duration::from_millis(2);

/// How long to wait before the next message, given that `sent` were sent in `elapsed`. A `per_second` of 0 means
/// unlimited.
///
/// This keeps the average rate since the start at the limit. After a delay, sending is faster until it has caught up.
pub(super) fn wait(per_second: u64, sent: u64, elapsed: Duration) -> Option<Duration> {
    if per_second == 0 {
        return None;
    }
    let due = Duration::from_secs_f64(sent as f64 / per_second as f64);
    due.checked_sub(elapsed).filter(|wait| *wait >= WAIT_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_when_ahead_of_the_rate() {
        let milliseconds = Duration::from_millis;
        assert_eq!(wait(1_000, 100, milliseconds(40)), Some(milliseconds(60)));
        assert_eq!(wait(1_000, 100, milliseconds(99)), None, "too short to sleep for");
        assert_eq!(wait(1_000, 100, milliseconds(500)), None);
        assert_eq!(wait(0, u64::MAX, Duration::ZERO), None);
    }
}
