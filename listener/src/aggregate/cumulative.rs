//! Running totals of cumulative series, so that each increase is counted once. Updated in journal order.
//!
//! Processes with equal resources write the same series, and so do a process and its successor while they overlap. Each
//! counts from its own start time, so a total is kept for each series and start time: for each *writer*.
use metlog_formats::{Buckets, Delta, SeriesId, Total};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// If there are too many writers, those not heard from for this long (µs) are evicted.
const IDLE_MICROS: i64 = 3_600_000_000;
const NOT_NEWER: &str = "duplicate_or_older_point";

type Key = [u8; 16];

/// The last total of each writer. Cheap to clone: copy-on-write.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Totals {
    writers: Arc<HashMap<Key, Last>>,
    /// No writer is idle before this time (µs), so that a full table is not searched for each rejected point.
    #[serde(skip)]
    next_idle_at: i64,
}

impl PartialEq for Totals {
    fn eq(&self, other: &Totals) -> bool {
        self.writers == other.writers
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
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
    pub fn is_empty(&self) -> bool {
        self.writers.is_empty()
    }

    /// Records a total and returns the increase since its writer's previous one. For a new writer or after a reset,
    /// that is the whole total, except that a first total that starts at its own time is only a baseline.
    ///
    /// # Errors
    /// The reason it was rejected.
    pub fn increase(
        &mut self,
        series: SeriesId<'_>,
        total: Total,
        received_at: i64,
        writers_max: usize,
    ) -> Result<Delta, &'static str> {
        // The zero is no field of an identity, so this key is never one of the first revision's.
        let key = key(&[series.bytes, &[0], &total.start.to_le_bytes()]);
        if !self.writers.contains_key(&key) {
            self.adopt(series.first_revision, total.start, key);
        }
        let increase = match self.writers.get(&key) {
            Some(last) if total.time > last.time => last.increase(&total),
            // A coarse clock can give two totals the same time.
            Some(last) if total.time == last.time && total.numbers.first() > last.numbers.first() => {
                last.increase(&total)
            }
            Some(_) => return Err(NOT_NEWER),
            None => {
                self.make_room(received_at, writers_max)?;
                (total.start == total.time).then(|| baseline(&total))
            }
        };
        Ok(self.record(key, total, increase, received_at))
    }

    /// Like [`Totals::increase`], for a journal of the first revision: one total per series, whatever its start time.
    ///
    /// # Errors
    /// The reason it was rejected.
    pub fn first_revision_increase(
        &mut self,
        series: &[u8],
        total: Total,
        received_at: i64,
        series_max: usize,
    ) -> Result<Delta, &'static str> {
        let key = key(&[series]);
        let increase = match self.writers.get(&key) {
            Some(last) if total.time <= last.time && total.start <= last.start => return Err(NOT_NEWER),
            Some(last) => last.increase(&total).filter(|_| last.start == total.start),
            None => self.make_room(received_at, series_max).map(|()| None)?,
        };
        Ok(self.record(key, total, increase, received_at))
    }

    /// Continues a total that the first revision kept for this writer.
    fn adopt(&mut self, series: &[u8], start: u64, new_key: Key) {
        let old_key = key(&[series]);
        if self.writers.get(&old_key).is_some_and(|last| last.start == start) {
            let writers = Arc::make_mut(&mut self.writers);
            let last = writers.remove(&old_key);
            writers.extend(last.map(|last| (new_key, last)));
        }
    }

    fn make_room(&mut self, now: i64, writers_max: usize) -> Result<(), &'static str> {
        if self.writers.len() >= writers_max && now >= self.next_idle_at {
            let writers = Arc::make_mut(&mut self.writers);
            writers.retain(|_, last| last.received_at + IDLE_MICROS > now);
            self.next_idle_at = writers.values().map(|last| last.received_at).min().unwrap_or(now) + IDLE_MICROS;
        }
        if self.writers.len() < writers_max { Ok(()) } else { Err("too_many_series") }
    }

    /// Keeps a total, and returns its increase: all of it if there is no other.
    fn record(&mut self, key: Key, total: Total, increase: Option<Delta>, received_at: i64) -> Delta {
        let writers = Arc::make_mut(&mut self.writers);
        let Total { start, time, mut numbers, scale, buckets, .. } = total.clone();
        // A missing number leaves what has been counted of it unchanged, so that the next increase includes the gap.
        for (at, number) in numbers.iter_mut().enumerate().filter(|(_, number)| number.is_nan()) {
            *number = match (&increase, writers.get(&key)) {
                (None, _) => 0.0,
                (Some(_), last) => last.and_then(|last| last.numbers.get(at).copied()).unwrap_or(f64::NAN),
            };
        }
        writers.insert(key, Last { start, time, numbers, scale, buckets, received_at });
        self.next_idle_at = self.next_idle_at.min(received_at + IDLE_MICROS);
        increase.unwrap_or(Delta { since: start, by: total, is_whole: true })
    }
}

fn key(parts: &[&[u8]]) -> Key {
    let digest = parts.iter().fold(Sha256::new(), |hasher, part| hasher.chain_update(part)).finalize();
    std::array::from_fn(|at| digest[at])
}

/// No increase: the total was reached at an unknown earlier time.
fn baseline(total: &Total) -> Delta {
    let by = Total { numbers: vec![0.0; total.numbers.len()], buckets: Buckets::new(), ..total.clone() };
    Delta { since: total.time, by, is_whole: false }
}

impl Last {
    /// The increase up to a later total; `None` if anything decreased, which implies a reset.
    fn increase(&self, total: &Total) -> Option<Delta> {
        let pairs = || total.numbers.iter().zip(&self.numbers);
        if self.numbers.len() != total.numbers.len() || pairs().take(total.growing).any(|(now, then)| now < then) {
            return None;
        }
        // A histogram without buckets has no meaningful scale: SDKs report 0, and a fine one with the first sample.
        let scale = if self.buckets.is_empty() { total.scale } else { self.scale.min(total.scale) };
        let mut buckets = rescaled(&total.buckets, total.scale, scale);
        for (key, before) in rescaled(&self.buckets, self.scale, scale) {
            let count = buckets.get_mut(&key)?;
            *count = count.checked_sub(before)?;
        }
        let buckets = buckets.into_iter().filter(|(_, count)| *count > 0).collect();
        let numbers = pairs().map(|(now, then)| now - then).collect();
        Some(Delta { since: self.time, by: Total { numbers, scale, buckets, ..*total }, is_whole: false })
    }
}

/// Buckets at a scale that is not finer than their own: each step merges pairs.
fn rescaled(buckets: &Buckets, from: i32, to: i32) -> BTreeMap<(bool, i32), u64> {
    let shift = (i64::from(from) - i64::from(to)).clamp(0, 31);
    let mut merged = BTreeMap::new();
    for ((is_negative, index), count) in buckets {
        *merged.entry((*is_negative, index >> shift)).or_default() += count;
    }
    merged
}

#[cfg(test)]
mod tests;
