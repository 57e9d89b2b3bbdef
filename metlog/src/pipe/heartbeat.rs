//! Decides when the client sends heartbeats. This file never reads the clock; callers pass the time in.
//!
//! The listener notices a lost datagram only when a later one arrives. So an idle client sends *heartbeats*, which
//! repeat how many datagrams it has sent: 0.1, 1.1, 6.1 and 36.1 s after its last message, and then every 30 s. A flush
//! adds heartbeats after 0, 5 and 20 ms.
use std::time::{Duration, Instant};

/// The pause before each heartbeat. The entries before [`AFTER_TRAFFIC`] are used only after a flush.
const PAUSES: [Duration; 7] = [
    Duration::ZERO,
    Duration::from_millis(5),
    Duration::from_millis(15),
    Duration::from_millis(100),
    Duration::from_secs(1),
    Duration::from_secs(5),
    Duration::from_secs(30),
];
/// The index in [`PAUSES`] at which the schedule restarts after a flush.
const AFTER_FLUSH: usize = 0;
/// The index in [`PAUSES`] at which the schedule restarts after messages were sent.
const AFTER_TRAFFIC: usize = 3;
/// A closing client sends a heartbeat after each of these pauses. The heartbeats are spread out in time, because the
/// kernel drops datagrams in bursts.
pub(super) const CLOSING_PAUSES: &[Duration] = PAUSES.split_at(AFTER_TRAFFIC).0;

/// The heartbeats of one client.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// When the next heartbeat is due, and its index in [`PAUSES`]; `None` before the first traffic.
    next: Option<(Instant, usize)>,
}

impl Schedule {
    /// Restarts the schedule after datagrams with messages were sent.
    pub(super) fn after_traffic(&mut self, now: Instant) {
        self.next = Some((now + PAUSES[AFTER_TRAFFIC], AFTER_TRAFFIC));
    }

    /// Restarts the schedule after a flush has emptied the queue.
    pub(super) fn after_flush(&mut self, now: Instant) {
        self.next = Some((now, AFTER_FLUSH));
    }

    /// Returns true if a heartbeat must be sent now, and then schedules the next one.
    pub(super) fn take_due(&mut self, now: Instant) -> bool {
        let Some((due, pause_index)) = self.next else { return false };
        if now < due {
            return false;
        }
        let following = (pause_index + 1).min(PAUSES.len() - 1);
        // The pause counts from now, so that a machine that was suspended does not catch up on missed heartbeats.
        self.next = Some((now + PAUSES[following], following));
        true
    }

    /// How long the sender thread may sleep; `None`: until there is traffic.
    pub(super) fn pause(&self, now: Instant) -> Option<Duration> {
        self.next.map(|(due, _)| due.saturating_duration_since(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The milliseconds, after `from`, of the first heartbeats.
    fn times(schedule: &mut Schedule, from: Instant, count: usize) -> Vec<u128> {
        let mut now = from;
        let next = |_| {
            now += schedule.pause(now).unwrap();
            assert!(schedule.take_due(now) && !schedule.take_due(now - Duration::from_nanos(1)));
            (now - from).as_millis()
        };
        (0..count).map(next).collect()
    }

    #[test]
    fn soon_at_first_and_then_seldom() {
        let mut schedule = Schedule::default();
        let now = Instant::now();
        assert!(schedule.pause(now).is_none() && !schedule.take_due(now), "nothing was sent yet");
        schedule.after_traffic(now);
        assert!(!schedule.take_due(now));
        assert_eq!(times(&mut schedule, now, 5), [100, 1_100, 6_100, 36_100, 66_100]);
        schedule.after_traffic(now);
        assert_eq!(times(&mut schedule, now, 1), [100], "traffic begins it anew");
        schedule.after_flush(now);
        assert_eq!(times(&mut schedule, now, 6), [0, 5, 20, 120, 1_120, 6_120]);
        assert_eq!(CLOSING_PAUSES.iter().sum::<Duration>(), Duration::from_millis(20));
    }

    #[test]
    fn a_machine_that_slept_sends_one() {
        let mut schedule = Schedule::default();
        let now = Instant::now();
        schedule.after_traffic(now);
        let later = now + Duration::from_secs(86_400);
        assert!(schedule.take_due(later) && !schedule.take_due(later));
    }
}
