//! Tells a process that has begun to count from a collector that has begun to report another's lifetime total. Both
//! bring a new start time, so only their numbers can tell.
use super::{Key, Last};
use metlog_formats::Total;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

/// A total is not new if that would take this many times any rate that the series is known to have.
const IMPLAUSIBLE_FACTOR: f64 = 10.0;

/// What is known of the writers besides their last totals. It has a section of its own in the state file, which older
/// programs skip.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Histories {
    pub(super) of_writers: HashMap<Key, History>,
    /// By series, the writer that appeared last.
    pub(super) newest: HashMap<Key, Key>,
}

/// How a writer's total has grown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct History {
    /// The time of its last point, in ns. It is behind if an older program has written rows in the meantime.
    pub(super) time: u64,
    /// The hash of the constant fields in that point's row.
    pub(super) constants: u64,
    /// True if that point was without one of its numbers.
    pub(super) lacked_number: bool,
    /// The fastest growth between two of its points, per ns, with at least 1 in each interval. `None` after one point.
    pub(super) peak_rate: Option<f64>,
}

fn count(numbers: &[f64]) -> f64 {
    numbers.first().copied().unwrap_or_default()
}

fn rate(amount: f64, since: u64, until: u64) -> f64 {
    amount / until.saturating_sub(since).max(1) as f64
}

impl History {
    /// Its peak rate after this increase.
    pub(super) fn peak_rate_with(self, increase: &[f64], since: u64, until: u64) -> Option<f64> {
        Some(rate(count(increase).max(1.0), since, until).max(self.peak_rate.unwrap_or_default()))
    }

    /// True if the first total of a new writer goes on from `last`, which is this one's, and is not below it.
    pub(super) fn is_continued_by(self, last: &Last, total: &Total) -> bool {
        // A writer that started before this one's last point runs beside it.
        if total.start <= last.start || total.start < last.time || total.time <= last.time {
            return false;
        }
        // One point shows no rate: it may be all that a short job sends.
        let Some(known_rate) = self.peak_rate else { return false };
        let all = count(&total.numbers);
        let more = all - count(&last.numbers);
        rate(all, total.start, total.time) > IMPLAUSIBLE_FACTOR * known_rate.max(rate(more, last.time, total.time))
    }
}

impl Histories {
    /// True if no writer is known.
    pub fn is_empty(&self) -> bool {
        self.of_writers.is_empty()
    }

    /// Forgets the writers that have been evicted.
    pub(super) fn retain(&mut self, writers: &HashMap<Key, Last>) {
        self.of_writers.retain(|writer, _| writers.contains_key(writer));
        self.newest.retain(|_, writer| writers.contains_key(writer));
    }
}
