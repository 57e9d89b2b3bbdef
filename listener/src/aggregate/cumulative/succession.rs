//! Decides whether the first total of a new writer continues the previous writer's total.
//!
//! A new start time begins a new count, unless the series may be *relayed*: reported by a collector for another
//! process. Then either that process has started and counts from zero, or the collector has restarted and goes on
//! reporting the same lifetime total. Only the numbers can tell which:
//!
//! ```text
//! previous writer   1,000,000, growing by about 10 a second
//! new writer        1,000,100, ten seconds after its start time
//! ```
//!
//! To count that much from zero would take 100,000 a second. So the new writer continues the old total, and the
//! increase is 100.
use super::{Key, Last};
use hashbrown::HashMap;
use metlog_formats::Total;
use serde::{Deserialize, Serialize};

/// A total continues the previous one if counting it from zero would take more than this multiple of the series'
/// highest known rate.
const IMPLAUSIBLE_FACTOR: f64 = 10.0;

/// What is known about the writers besides their last totals. Saved in a section of its own in the state file, which
/// older releases skip.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Histories {
    pub(super) of_writers: HashMap<Key, History>,
    /// For each relayed series, the writer that appeared most recently.
    pub(super) newest: HashMap<Key, Key>,
}

/// How a writer's total has grown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct History {
    /// The time of the writer's last point, in ns. Out of date if an older release has written rows in the meantime.
    pub(super) time: u64,
    /// The hash of the constant fields in the row of the writer's last point.
    pub(super) constants: u64,
    /// True if the writer's last point lacked one of its numbers, such as a histogram's sum.
    pub(super) lacked_number: bool,
    /// The writer's fastest growth between two consecutive points, per ns; `None` until the second point. An interval
    /// without growth counts as a growth of one.
    pub(super) peak_rate: Option<f64>,
}

/// The first number of a total: a sum's value, or a histogram's count.
fn count(numbers: &[f64]) -> f64 {
    numbers.first().copied().unwrap_or_default()
}

/// The growth per ns.
fn rate(amount: f64, since: u64, until: u64) -> f64 {
    amount / until.saturating_sub(since).max(1) as f64
}

impl History {
    /// The writer's peak rate, taking into account an increase between `since` and `until`.
    pub(super) fn peak_rate_with(self, increase: &[f64], since: u64, until: u64) -> Option<f64> {
        Some(rate(count(increase).max(1.0), since, until).max(self.peak_rate.unwrap_or_default()))
    }

    /// True if `total`, the first total of a new writer, continues `last`, the last total of this history's writer. The
    /// caller checks that `total` is not below `last`.
    pub(super) fn is_continued_by(self, last: &Last, total: &Total) -> bool {
        // A writer that started before the last point of the previous writer is a separate, concurrent process.
        if total.start <= last.start || total.start < last.time || total.time <= last.time {
            return false;
        }
        // A single point gives no rate to compare with, and may be all that a short job sends.
        let Some(known_rate) = self.peak_rate else { return false };
        let total_count = count(&total.numbers);
        let increase = total_count - count(&last.numbers);
        rate(total_count, total.start, total.time)
            > IMPLAUSIBLE_FACTOR * known_rate.max(rate(increase, last.time, total.time))
    }
}

impl Histories {
    /// True if no writer is known.
    pub(crate) fn is_empty(&self) -> bool {
        self.of_writers.is_empty()
    }

    /// Forgets the writers that have been evicted.
    pub(super) fn retain(&mut self, writers: &HashMap<Key, Last>) {
        self.of_writers.retain(|writer, _| writers.contains_key(writer));
        self.newest.retain(|_, writer| writers.contains_key(writer));
    }
}
