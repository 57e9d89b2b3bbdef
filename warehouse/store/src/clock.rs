//! Detects leaps of the clock for a warehouse in a local directory, where there is no store's clock to compare the
//! machine's with.
//!
//! Retention deletes rows by their age, so a clock that is wrongly ahead would delete them early. A stored [`Record`]
//! therefore keeps the time that has provably been *reached*, and advances only with the machine's uptime, which nobody
//! can set. If the clock is further ahead than the uptime explains, the difference is a *leap*: either the clock is
//! wrong, or the machine was off. The two cannot be told apart at once, so a leap counts as real time only after
//! [`WAIT_MICROS`], a week.
//!
//! # Example
//!
//! | the clock shows | uptime | time reached | leap |
//! |---|---|---|---|
//! | hour 1,000 | 0 h | hour 1,000 | none |
//! | hour 1,003 | 1 h | hour 1,001 | 2 h |
//! | hour 1,003, after being set right | 3 h | hour 1,003 | none |
use metlog_model::time::{HOUR, SECOND};
use serde::{Deserialize, Serialize};
use std::sync::LazyLock;
use std::time::Instant;

/// The key of the [`Record`]. The first process that stores rows in a directory creates the record, and compactors
/// advance it.
pub const KEY: &str = "catalog/clock.json";
/// A clock that is up to this many µs ahead of the record has not leapt.
pub const SLACK_MICROS: i64 = 10 * 60 * SECOND;
/// How long a clock must keep a leap before the new time counts, in µs.
const WAIT_MICROS: i64 = 7 * 24 * HOUR;
/// After a reboot, the time since the last check counts towards a leap's week of waiting, but at most this many µs.
///
/// No uptime proves that this time has passed. But if it did not count, the week would never end for a compactor that
/// runs on a new machine each time.
const START_MICROS_MAX: i64 = 24 * HOUR;
/// The number of boots that are remembered. Several machines may share the directory.
const STARTS_MAX: usize = 16;

/// How long a machine has been running.
#[derive(Debug, Clone)]
pub struct Uptime {
    /// An ID that differs for each boot of each machine.
    pub start: String,
    /// The time since the boot, in µs, including sleep.
    pub micros: i64,
}

impl Uptime {
    /// Returns the uptime of this machine, or of this process if there is no `/proc`.
    pub fn now() -> Uptime {
        static PROCESS: LazyLock<(u64, Instant)> = LazyLock::new(|| (rand::random(), Instant::now()));
        let of_machine = || {
            let start = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?.trim().to_owned();
            let seconds: f64 = std::fs::read_to_string("/proc/uptime").ok()?.split(' ').next()?.parse().ok()?;
            Some(Uptime { start, micros: (seconds * SECOND as f64) as i64 })
        };
        let of_process = || Uptime { start: PROCESS.0.to_string(), micros: PROCESS.1.elapsed().as_micros() as i64 };
        of_machine().unwrap_or_else(of_process)
    }
}

/// The time that has provably been reached, and what the clock showed when it was recorded. Times are in µs.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Record {
    reached: i64,
    /// What the clock showed last.
    shown: i64,
    /// For each boot ID, the value that `reached` would have had at the boot, so that adding the uptime gives the
    /// proven time. The most recently used boot is last.
    starts: Vec<(String, i64)>,
    leap: Option<Leap>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Leap {
    micros: i64,
    /// How much of the week of waiting has passed.
    waited: i64,
}

impl Record {
    /// Creates a record that takes `time` to be the correct current time.
    pub fn trusting(time: i64, uptime: &Uptime) -> Record {
        Record { starts: vec![(uptime.start.clone(), time - uptime.micros)], ..Record::since(time) }
    }

    /// Creates a record that knows only that `time` has been reached.
    pub fn since(time: i64) -> Record {
        Record { reached: time, shown: time, starts: Vec::new(), leap: None }
    }

    /// Advances the record to what the clock shows. Returns the size of the leap that does not count yet, in µs, or 0.
    pub fn advance(&mut self, now: i64, uptime: &Uptime) -> i64 {
        // A clock that is behind does no harm, and must not make the right time look like a leap.
        if now < self.reached {
            return 0;
        }
        // If this boot is known, its uptime proves how much time has passed. A new boot proves nothing yet.
        let started = self.starts.extract_if(.., |(start, _)| *start == uptime.start).last();
        let proven = started.as_ref().map_or(self.reached, |(_, at)| self.reached.max(at + uptime.micros));
        let waited =
            if started.is_some() { proven - self.reached } else { (now - self.shown).clamp(0, START_MICROS_MAX) };
        // A leap that has lasted a week is added to the proven time.
        let mut leap = self.leap.map(|leap| Leap { waited: leap.waited + waited, ..leap });
        let counted = leap.take_if(|leap| leap.waited >= WAIT_MICROS).map_or(0, |leap| leap.micros);
        self.reached = now.min(proven + counted);
        self.shown = now;
        self.starts.push((uptime.start.clone(), self.reached - uptime.micros));
        self.starts.drain(..self.starts.len().saturating_sub(STARTS_MAX));
        let lead = now - self.reached;
        // A leap that is waiting never grows. If the clock leaps again, the second leap begins its own week only when
        // the first has been counted.
        let leap = leap.unwrap_or(Leap { micros: lead, waited: 0 });
        self.leap = (lead > SLACK_MICROS).then_some(Leap { micros: leap.micros.min(lead), ..leap });
        if self.leap.is_some() { lead } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the uncounted leap after each step, in hours. A step is the clock's hour, a boot ID, and the uptime in
    /// hours.
    fn leaps(steps: &[(i64, u32, i64)]) -> Vec<i64> {
        let uptime = |start: u32, hours| Uptime { start: start.to_string(), micros: hours * HOUR };
        let mut record = Record::trusting(1_000 * HOUR, &uptime(0, 0));
        let step = |(hour, start, hours): &(i64, u32, i64)| record.advance(hour * HOUR, &uptime(*start, *hours)) / HOUR;
        steps.iter().map(step).collect()
    }

    #[test]
    fn time_counts_as_far_as_the_machine_has_run() {
        assert_eq!(leaps(&[(1_001, 0, 1), (9_000, 0, 8_000)]), [0, 0], "no pass for long");
        assert_eq!(leaps(&[(1_003, 0, 1), (1_004, 0, 2), (1_003, 0, 3)]), [2, 2, 0], "a leap, set right");
        assert_eq!(leaps(&[(0, 0, 1), (1_002, 0, 2)]), [0, 0], "a clock that was behind");
        assert_eq!(leaps(&[(1_000, 1, 70), (1_005, 0, 5), (1_009, 1, 79)]), [0, 0, 0], "two machines");
        assert_eq!(leaps(&[(2_000, 1, 5_000)]), [1_000], "another machine's uptime proves nothing");
    }

    #[test]
    fn leap_counts_after_a_week_and_a_further_one_does_not() {
        assert_eq!(leaps(&[(2_000, 1, 0), (2_167, 1, 167), (2_168, 1, 168)]), [1_000, 1_000, 0]);
        assert_eq!(leaps(&[(2_000, 1, 0), (5_167, 1, 167), (5_168, 1, 168)]), [1_000, 4_000, 3_000]);
    }

    #[test]
    fn small_leaps_add_up() {
        let uptime = Uptime { start: String::new(), micros: 0 };
        let mut record = Record::trusting(0, &uptime);
        assert_eq!([1, 2].map(|steps| record.advance(steps * SLACK_MICROS, &uptime)), [0, 2 * SLACK_MICROS]);
    }

    #[test]
    fn machines_that_each_run_one_pass_stay_within_two_weeks() {
        let daily: Vec<_> = (1..100).map(|day| (1_000 + 24 * i64::from(day), day, 0)).collect();
        assert!(leaps(&daily).iter().all(|hours| *hours <= 14 * 24));
    }
}
