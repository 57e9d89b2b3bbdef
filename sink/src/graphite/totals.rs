//! The running totals of values that have their own timestamp. No I/O or clock.
//!
//! Carbon keeps one point for each path and interval, but the values of an interval may arrive in any number of journal
//! segments. So each is sent as the total so far: the sum of the counts, or of each gauge's latest value.
use super::merge::{Point, stored_path};
use metlog_model::time::SECOND;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// The most points that are remembered.
pub const POINTS_MAX: usize = 100_000;

/// What one value adds to one point.
#[derive(Debug)]
pub struct Share {
    pub point: Point,
    /// In µs since 1970 UTC.
    pub time: i64,
    /// For a gauge, what tells its series from others of the same path.
    pub gauge: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Totals {
    /// By the first second of the interval, and by path as carbon understands it.
    intervals: BTreeMap<i64, BTreeMap<String, Total>>,
    /// The last segment that was added. After a kill it comes again, and must not count twice.
    segment: Option<u64>,
    /// From the earliest to the latest interval that was forgotten.
    forgotten: Option<RangeInclusive<i64>>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Total {
    /// The time of its first point. Later ones keep it, so that they replace that point whatever carbon's step is.
    at: i64,
    first_segment: u64,
    last_segment: u64,
    count: Exact,
    gauges: Vec<Gauge>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Gauge {
    series: String,
    time: i64,
    value: Exact,
}

/// A number as its bits, since JSON has no infinity.
#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
struct Exact(u64);

impl Exact {
    fn new(value: f64) -> Exact {
        Exact(value.to_bits())
    }

    fn get(self) -> f64 {
        f64::from_bits(self.0)
    }
}

impl Total {
    fn add(&mut self, segment: u64, share: &Share) {
        self.last_segment = segment;
        if segment == self.first_segment {
            self.at = self.at.max(share.point.at);
        }
        let Some(series) = share.gauge.clone() else {
            self.count = Exact::new(self.count.get() + share.point.value);
            return;
        };
        let gauge = Gauge { series, time: share.time, value: Exact::new(share.point.value) };
        match self.gauges.iter_mut().find(|known| known.series == gauge.series) {
            Some(known) if known.time <= gauge.time => *known = gauge,
            Some(_) => (),
            None => self.gauges.push(gauge),
        }
    }

    fn value(&self) -> f64 {
        self.gauges.iter().fold(self.count.get(), |sum, gauge| sum + gauge.value.get())
    }
}

/// The outcome of adding a segment.
#[derive(Debug, Default)]
pub struct Added {
    /// The points that have changed.
    pub points: Vec<Point>,
    /// The times of those that may replace a total which was forgotten.
    pub doubtful: BTreeSet<i64>,
}

impl Totals {
    /// Adds all shares of a segment. `interval` is in µs.
    pub fn add(&mut self, segment: u64, shares: Vec<Share>, interval: i64) -> Added {
        let is_new = self.segment.replace(segment) != Some(segment);
        let mut added = Added::default();
        let mut changed = BTreeMap::<(i64, String), Point>::new();
        for share in shares {
            let start = (share.time - share.time.rem_euclid(interval)).div_euclid(SECOND);
            let path = stored_path(&share.point.path).into_owned();
            if is_new {
                let total = self.intervals.entry(start).or_default().entry(path.clone()).or_insert_with(|| {
                    if self.forgotten.as_ref().is_some_and(|forgotten| forgotten.contains(&start)) {
                        added.doubtful.insert(share.point.at);
                    }
                    Total { at: share.point.at, first_segment: segment, ..Total::default() }
                });
                total.add(segment, &share);
            }
            // What a repeated segment no longer finds was queued the first time.
            if let Some(total) = self.intervals.get(&start).and_then(|totals| totals.get(&path)) {
                changed.insert((start, path), Point { value: total.value(), at: total.at, ..share.point });
            }
        }
        added.points = changed.into_values().collect();
        added
    }

    /// Forgets the intervals that have not changed for the longest, until at most this many points are left.
    pub fn shrink(&mut self, points_max: usize) {
        let mut count: usize = self.intervals.values().map(BTreeMap::len).sum();
        let changed_in = |totals: &BTreeMap<String, Total>| totals.values().map(|total| total.last_segment).max();
        let mut by_age: BTreeSet<_> = self.intervals.iter().map(|(start, it)| (changed_in(it), *start)).collect();
        while count > points_max
            && let Some((_, start)) = by_age.pop_first()
        {
            count -= self.intervals.remove(&start).map_or(0, |totals| totals.len());
            let (first, last) = self.forgotten.take().map_or((start, start), RangeInclusive::into_inner);
            self.forgotten = Some(first.min(start)..=last.max(start));
        }
    }

    /// True if a later segment has had such values.
    pub fn has_changed_since(&self, segment: u64) -> bool {
        self.segment.is_some_and(|last| last > segment)
    }

    /// Brings a point of an earlier segment up to date, so that sending it late does not undo a newer total.
    pub fn update(&self, segment: u64, point: &mut Point) {
        if let Some((_, totals)) = self.intervals.range(..=point.at).next_back()
            && let Some(total) = totals.get(&*stored_path(&point.path))
            && total.at == point.at
            && (total.first_segment..total.last_segment).contains(&segment)
        {
            point.value = total.value();
        }
    }
}
