//! Converts the running totals of cumulative metrics, such as OpenTelemetry's sums, into increases, so that each
//! increase is counted once. Totals are processed in journal order.
//!
//! Several processes may write the same series: those with equal resource attributes, and a process and its replacement
//! while they overlap. Each process counts from its own start time, so the last total is kept for each pair of series
//! and start time. Such a pair is called a *writer*.
//!
//! ```text
//! start time   time    total   increase
//! 10:00        10:01   5       5          a new writer counts in full
//! 10:00        10:02   8       3
//! 10:02        10:03   4       4          another start time, so another writer
//! 10:00        10:03   9       1
//! ```
//!
//! A segment is always replayed by the rules under which it was written. Each version of those rules is a *revision*:
//! - The first revision uses [`Totals::first_revision_increase`], which keeps one total per series.
//! - The second revision uses [`Totals::increase`], which keeps one total per writer.
//! - Later revisions use [`Totals::advance`], in which a new writer may also continue the previous writer's total.
//!
//! A [`Total`] is one reported point. Its `numbers` are a sum's value, or a histogram's count, sum and so on. A
//! histogram also has `buckets`, whose `scale` is higher the finer they are. A [`Delta`] is an increase: the total has
//! grown `by` that much `since` a time. The times of totals are in ns, and the times of receipt in µs.
//!
//! Rows store increases. A *reader* is a query that adds those increases up to get the total again.
mod succession;

pub(crate) use succession::Histories;

use hashbrown::HashMap;
use metlog_formats::{Buckets, Delta, SeriesId, Total};
use metlog_model::sent::rescaled;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::sync::Arc;
use succession::History;

/// If there are too many writers, those that have sent nothing for this long (µs) are evicted.
const IDLE_MICROS: i64 = 3_600_000_000;
/// The reason for rejecting a total that is not newer than its writer's last one.
const NOT_NEWER: &str = "duplicate_or_older_point";

/// A hash that identifies a writer or a series.
type Key = [u8; 16];

/// The last total of each writer. Cheap to clone: copy-on-write.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Totals {
    writers: Arc<HashMap<Key, Last>>,
    /// How fast each writer has grown, and each series' newest writer. Saved in a separate section of the state file.
    #[serde(skip)]
    pub(crate) histories: Arc<Histories>,
    /// The earliest time (µs) at which a writer can become idle. Until then, a full table is not searched again for
    /// each rejected point.
    #[serde(skip)]
    next_idle_at: i64,
}

impl PartialEq for Totals {
    fn eq(&self, other: &Totals) -> bool {
        self.writers == other.writers && self.histories == other.histories
    }
}

/// A writer's last total, with the fields of [`Total`], and when it was received (µs).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Last {
    start: u64,
    time: u64,
    numbers: Vec<f64>,
    scale: i32,
    buckets: Buckets,
    received_at: i64,
}

impl Totals {
    /// True if no series is known.
    pub(crate) fn is_empty(&self) -> bool {
        self.writers.is_empty()
    }

    /// Records a total, and returns its increase since the writer's previous total. The returned flag is true if the
    /// previous total plus the increase gives the new total exactly, so that a reader can rebuild the total.
    ///
    /// After a reset, and for a new writer, the increase is the whole total. There are two exceptions:
    /// - A first total without a start time, or one that starts at its own time, is only a baseline with no increase.
    /// - A new writer of a relayed series may continue the total of the previous writer: see [`succession`].
    ///
    /// `constants` is a hash of the constant fields (configured tags) that the total's row gets. If the hash differs
    /// from the previous row's, the row begins another stored series, which has no previous total, so the flag is
    /// false.
    ///
    /// # Errors
    /// The reason why the total was rejected.
    pub(crate) fn advance(
        &mut self,
        series: SeriesId<'_>,
        total: Total,
        received_at: i64,
        writers_max: usize,
        constants: u64,
    ) -> Result<(Delta, bool), &'static str> {
        let writer = self.admit(series, &total, received_at, writers_max)?;
        let known_history = self.histories.of_writers.get(&writer).copied();
        // A new writer of a relayed series becomes its newest, and `insert` returns the writer that was the newest before.
        let previous_writer = match known_history {
            None if series.may_be_relayed() => {
                Arc::make_mut(&mut self.histories).newest.insert(key(&[series.bytes]), writer)
            }
            _ => None,
        };
        let mut history = known_history.unwrap_or_default();
        let mut is_rebuildable = false;
        // `None` means that the whole total counts.
        let increase = match self.writers.get(&writer) {
            Some(last) => {
                // A reader needs the row of the last total, in the same stored series.
                is_rebuildable =
                    history.time == last.time && history.constants == constants && last.leads_exactly_to(&total);
                last.increase(&total)
            }
            None if total.start == 0 || total.start == total.time => Some(baseline(&total)),
            None => match previous_writer.and_then(|previous| self.continue_from(previous, &total)) {
                Some((increase, previous_history)) => {
                    history = previous_history;
                    Some(increase)
                }
                None => None,
            },
        };
        // The writer's fastest growth later decides whether a new writer's total can have been counted from zero.
        if let Some(increase) = &increase
            && increase.since < total.time
        {
            history.peak_rate = history.peak_rate_with(&increase.by.numbers, increase.since, total.time);
        }
        // If a missing number, such as a histogram's sum, comes back, the total cannot be rebuilt from increases. A
        // number that is always missing does no harm.
        let lacks_number = total.numbers.iter().any(|number| number.is_nan());
        is_rebuildable &= lacks_number || !history.lacked_number;
        history = History { time: total.time, constants, lacked_number: lacks_number, ..history };
        Arc::make_mut(&mut self.histories).of_writers.insert(writer, history);
        Ok((self.record(writer, total, increase, received_at), is_rebuildable))
    }

    /// The increase since the last point of the writer `previous`, and that writer's history, if `total` continues
    /// that writer's count.
    fn continue_from(&self, previous: Key, total: &Total) -> Option<(Delta, History)> {
        let last = self.writers.get(&previous)?;
        let history = *self.histories.of_writers.get(&previous)?;
        let increase = last.increase(total)?;
        history.is_continued_by(last, total).then_some((increase, history))
    }

    /// Records a total of a journal of the second revision, and returns its increase. Every new writer counts in full,
    /// unless its first total starts at its own time.
    ///
    /// # Errors
    /// The reason why the total was rejected.
    pub(crate) fn increase(
        &mut self,
        series: SeriesId<'_>,
        total: Total,
        received_at: i64,
        writers_max: usize,
    ) -> Result<Delta, &'static str> {
        let writer = self.admit(series, &total, received_at, writers_max)?;
        let increase = match self.writers.get(&writer) {
            Some(last) => last.increase(&total),
            None if total.start == total.time => Some(baseline(&total)),
            None => None,
        };
        Ok(self.record(writer, total, increase, received_at))
    }

    /// Returns the key of a total's writer. Fails if the total is not newer than the writer's last total, or if there
    /// is no room for a new writer.
    fn admit(
        &mut self,
        series: SeriesId<'_>,
        total: &Total,
        now: i64,
        writers_max: usize,
    ) -> Result<Key, &'static str> {
        // No field of a series' identity begins with a zero byte, so this key never equals a key of the first revision.
        let key = key(&[series.bytes, &[0], &total.start.to_le_bytes()]);
        if !self.writers.contains_key(&key) {
            self.adopt(series.first_revision, total.start, key);
        }
        match self.writers.get(&key) {
            Some(last) if total.time > last.time => Ok(key),
            // A coarse clock can give two totals the same time.
            Some(last) if total.time == last.time && total.numbers.first() > last.numbers.first() => Ok(key),
            Some(_) => Err(NOT_NEWER),
            None => {
                self.make_room(now, writers_max)?;
                Ok(key)
            }
        }
    }

    /// Records a total of a journal of the first revision, and returns its increase. That revision keeps one total per
    /// series, whatever its start time.
    ///
    /// # Errors
    /// The reason why the total was rejected.
    pub(crate) fn first_revision_increase(
        &mut self,
        series: &[u8],
        total: Total,
        received_at: i64,
        series_max: usize,
    ) -> Result<Delta, &'static str> {
        let key = key(&[series]);
        let increase = match self.writers.get(&key) {
            Some(last) if total.time <= last.time && total.start <= last.start => return Err(NOT_NEWER),
            Some(last) if last.start == total.start => last.increase(&total),
            // Another start time means a reset, so the whole total counts.
            Some(_) => None,
            None => {
                self.make_room(received_at, series_max)?;
                None
            }
        };
        Ok(self.record(key, total, increase, received_at))
    }

    /// Moves a total that the first revision kept for the series to `new_key`, if that total has this writer's start
    /// time.
    fn adopt(&mut self, series: &[u8], start: u64, new_key: Key) {
        let old_key = key(&[series]);
        if self.writers.get(&old_key).is_some_and(|last| last.start == start) {
            let writers = Arc::make_mut(&mut self.writers);
            if let Some(last) = writers.remove(&old_key) {
                writers.insert(new_key, last);
            }
        }
    }

    /// Evicts idle writers if the table is full. Fails if there is still no room for another writer.
    fn make_room(&mut self, now: i64, writers_max: usize) -> Result<(), &'static str> {
        if self.writers.len() >= writers_max && now >= self.next_idle_at {
            let writers = Arc::make_mut(&mut self.writers);
            writers.retain(|_, last| last.received_at + IDLE_MICROS > now);
            Arc::make_mut(&mut self.histories).retain(writers);
            self.next_idle_at = writers.values().map(|last| last.received_at).min().unwrap_or(now) + IDLE_MICROS;
        }
        if self.writers.len() < writers_max { Ok(()) } else { Err("too_many_series") }
    }

    /// Saves a writer's latest total. Returns `increase`, or the whole total if `increase` is `None`.
    fn record(&mut self, key: Key, total: Total, increase: Option<Delta>, received_at: i64) -> Delta {
        let Total { start, time, scale, .. } = total;
        let last = Arc::make_mut(&mut self.writers).entry(key).or_default();
        let mut numbers = std::mem::take(&mut last.numbers);
        numbers.reserve_exact(total.numbers.len().saturating_sub(numbers.len()));
        numbers.resize(total.numbers.len(), f64::NAN);
        // For a missing (NaN) number, keep the amount that was counted so far, so that the next increase covers the
        // gap.
        for (kept, number) in numbers.iter_mut().zip(&total.numbers) {
            if !number.is_nan() {
                *kept = *number;
            } else if increase.is_none() {
                // The count has begun anew, so nothing has been counted yet.
                *kept = 0.0;
            }
        }
        *last = Last { start, time, numbers, scale, buckets: total.buckets.clone(), received_at };
        self.next_idle_at = self.next_idle_at.min(received_at + IDLE_MICROS);
        increase.unwrap_or(Delta { since: start, by: total, is_whole: true })
    }
}

/// The first bytes of the SHA-256 hash of the concatenated parts.
fn key(parts: &[&[u8]]) -> Key {
    let digest = parts.iter().fold(Sha256::new(), |hasher, part| hasher.chain_update(part)).finalize();
    std::array::from_fn(|index| digest[index])
}

/// An increase of zero, for a first total that was reached at an unknown earlier time.
fn baseline(total: &Total) -> Delta {
    let by = Total { numbers: vec![0.0; total.numbers.len()], buckets: Buckets::new(), ..total.clone() };
    Delta { since: total.time, by, is_whole: false }
}

impl Last {
    /// True if a reader that adds the increase to this total gets exactly the later `total`.
    fn leads_exactly_to(&self, total: &Total) -> bool {
        let survives_rounding = |(earlier, now): (&f64, &f64)| now.is_nan() || earlier + (now - earlier) == *now;
        // A reader that adds up histograms can only reach a coarser scale, so a finer one cannot be rebuilt.
        self.numbers.iter().zip(&total.numbers).all(survives_rounding) && total.scale <= self.scale
    }

    /// The increase up to a later total; `None` if anything decreased, which implies a reset.
    fn increase(&self, total: &Total) -> Option<Delta> {
        let pairs = || total.numbers.iter().zip(&self.numbers);
        // The first `growing` numbers fall only at a reset.
        let has_fallen = pairs().take(total.growing).any(|(now, earlier)| now < earlier);
        if self.numbers.len() != total.numbers.len() || has_fallen {
            return None;
        }
        // Subtract the buckets at the coarser of the two scales. A histogram without buckets has no meaningful scale:
        // SDKs report 0, and a fine one with the first sample.
        let scale = if self.buckets.is_empty() { total.scale } else { self.scale.min(total.scale) };
        let mut buckets = rescaled(&total.buckets, total.scale, scale);
        for (key, before) in rescaled(&self.buckets, self.scale, scale) {
            let count = buckets.get_mut(&key)?;
            *count = count.checked_sub(before)?;
        }
        let buckets = buckets.into_iter().filter(|(_, count)| *count > 0).collect();
        let numbers = pairs().map(|(now, earlier)| now - earlier).collect();
        Some(Delta { since: self.time, by: Total { numbers, scale, buckets, ..*total }, is_whole: false })
    }
}

#[cfg(test)]
mod tests;
