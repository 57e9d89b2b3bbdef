//! Combines statsd values that have their own timestamp with each other and with windows, so that carbon's points get
//! the right totals. This module does no I/O and reads no clock.
//!
//! Carbon keeps only the last point of each path and interval, so a second point would replace the first. A summing
//! receiver, such as carbon-aggregator, instead adds up every point that it gets.
//!
//! - If a counter also appears in windows, a count with a timestamp is *held*, and is added to the next window's point.
//!   That point is written once, which suits both kinds of receiver. A listener without statsd traffic has no next
//!   window, so the count is *released*: it is sent alone, as the point of the interval that has just ended.
//! - Any other value keeps its own time. An interval's values may arrive in several journal segments, so each point is
//!   sent as the total so far: the sum of the counts, or of each gauge's latest value.
//!
//! A `Share` is what one value with a timestamp contributes to one point. `stored_path` gives a path in the form in
//! which carbon stores it.
//!
//! # Example
//!
//! Points are shown as `path value time`, and the flush interval is ten seconds.
//!
//! | input | sent |
//! |---|---|
//! | the window that ends at 20 has `orders` 10 | `orders 10 20` |
//! | `orders` 1 and `backups` 2, both with the timestamp 23 | `backups 2 23` |
//! | the window that ends at 30 has `orders` 10 | `orders 11 30` |
//! | `backups` 3 with the timestamp 25 | `backups 5 23` |
use super::merge::{Point, stored_path};
use super::points::{Series, Share, WindowPoints};
use metlog_model::time::SECOND;
use serde::{Deserialize, Serialize};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem::take;
use std::ops::RangeInclusive;

/// The most totals that are remembered, and the most counters that are remembered after their last window.
const POINTS_MAX: usize = 100_000;

/// What is remembered of earlier values and windows. The queue saves this state to disk.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Totals {
    /// The running totals, by the first second of their interval and then by the path under which carbon stores them.
    intervals: BTreeMap<i64, BTreeMap<String, Total>>,
    /// The last segment whose values were added. After a crash that segment is replayed, and must not count twice.
    segment: Option<u64>,
    /// The range of the intervals whose totals were dropped to stay within `POINTS_MAX`.
    forgotten: Option<RangeInclusive<i64>>,
    /// The end of the latest window, in seconds since 1970 UTC.
    last_window: i64,
    /// The end of each counter's latest window, by the counter's ID.
    windowed: HashMap<u64, i64>,
    /// The counts that will be added to the next window, by the path under which carbon stores them.
    held: BTreeMap<String, FloatBits>,
    /// While the queue writes the files of a release, the ID of the first of those files. If the saved totals have
    /// this ID, a crash has interrupted the release, and the counts are still held.
    pub first_released_part: Option<u64>,
    /// Whether a total or a held count has changed, or a counter is new, since the last save.
    #[serde(skip)]
    pub is_unsaved: bool,
}

/// The running total of one path in one interval.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Total {
    /// The time of the first point that was sent. Later points reuse this time, so that they replace the first point
    /// whatever resolution carbon stores.
    at: i64,
    /// The first and the latest journal segment that contributed to the total.
    first_segment: u64,
    last_segment: u64,
    /// The sum of the counts.
    count: FloatBits,
    gauges: Vec<Gauge>,
}

/// The latest value of one of the gauges that share a path.
#[derive(Debug, Serialize, Deserialize)]
struct Gauge {
    /// The gauge's name and tags.
    series: String,
    /// The value's timestamp, in µs since 1970 UTC.
    time: i64,
    value: FloatBits,
}

/// An `f64` that is serialised as its bits, since JSON has no infinity.
#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
struct FloatBits(u64);

impl FloatBits {
    fn new(value: f64) -> FloatBits {
        FloatBits(value.to_bits())
    }

    fn get(self) -> f64 {
        f64::from_bits(self.0)
    }

    fn add(&mut self, value: f64) {
        *self = FloatBits::new(self.get() + value);
    }
}

impl Total {
    /// Adds a count to the sum, or replaces a gauge's value.
    fn add(&mut self, segment: u64, share: &Share) {
        self.last_segment = segment;
        // The time may change only during the first segment, before the total's first point is sent.
        if segment == self.first_segment {
            self.at = self.at.max(share.point.at);
        }
        let Series::Gauge(series) = share.series.clone() else {
            self.count.add(share.point.value);
            return;
        };
        let gauge = Gauge { series, time: share.time, value: FloatBits::new(share.point.value) };
        match self.gauges.iter_mut().find(|known| known.series == gauge.series) {
            Some(known) if known.time <= gauge.time => *known = gauge,
            // The gauge already has a later value.
            Some(_) => (),
            None => self.gauges.push(gauge),
        }
    }

    /// The value to send: the sum of the counts and of each gauge's latest value.
    fn value(&self) -> f64 {
        self.gauges.iter().fold(self.count.get(), |sum, gauge| sum + gauge.value.get())
    }
}

/// The outcome of adding a window or values.
#[derive(Debug, Default)]
pub(super) struct Added {
    /// The points to send.
    pub points: Vec<Point>,
    /// The times of points that may overwrite an earlier total in carbon, because that total is no longer remembered.
    pub doubtful: BTreeSet<i64>,
    /// Whether the points are released counts, which no replay of the journal makes again.
    pub is_release: bool,
}

/// Work that turns a window or values into points, on the thread that owns the totals.
pub(super) trait MakePoints: FnOnce(&mut Totals) -> Added + Send + 'static {}

impl<F: FnOnce(&mut Totals) -> Added + Send + 'static> MakePoints for F {}

/// The first second of the interval that contains `time`, which is the key of that interval's totals. Both arguments
/// are in µs.
fn interval_start(time: i64, interval_micros: i64) -> i64 {
    (time - time.rem_euclid(interval_micros)).div_euclid(SECOND)
}

impl Totals {
    /// Adds all values of a segment that have their own timestamp, and returns a point for each total that has changed.
    /// A held count gives no point yet. `interval` is in µs.
    pub(super) fn add_values(&mut self, segment: u64, shares: Vec<Share>, interval_micros: i64) -> Added {
        let mut added = Added::default();
        let is_replay = self.segment == Some(segment);
        if is_replay {
            return added;
        }
        self.segment = Some(segment);
        self.is_unsaved = true;
        // The point of each changed total, by interval and path, so that a total is sent once however often it changes.
        let mut changed = BTreeMap::<(i64, String), Point>::new();
        for share in shares {
            let start = interval_start(share.time, interval_micros);
            let path = stored_path(&share.point.path).into_owned();
            // Hold the count if its counter is in the latest window, or was in a window that may already have written
            // this interval's point.
            if let Series::Counter(id) = share.series
                && let Some(last) = self.windowed.get_mut(&id)
                && *last >= start.min(self.last_window)
            {
                // The next window will have a point for this counter, so later counts must be held too.
                *last = self.last_window + interval_micros / SECOND;
                self.held.entry(path).or_default().add(share.point.value);
                continue;
            }
            // Otherwise add the value to its running total. If the interval may have been forgotten, a new total may
            // replace a larger one in carbon.
            let total = match self.intervals.entry(start).or_default().entry(path.clone()) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => {
                    if self.forgotten.as_ref().is_some_and(|forgotten| forgotten.contains(&start)) {
                        added.doubtful.insert(share.point.at);
                    }
                    entry.insert(Total { at: share.point.at, first_segment: segment, ..Total::default() })
                }
            };
            total.add(segment, &share);
            changed.insert((start, path), Point { value: total.value(), at: total.at, ..share.point });
        }
        added.points = changed.into_values().collect();
        added
    }

    /// Returns a window's points, after adding the held counts, and any counts that were already sent with a timestamp
    /// in the same interval.
    pub(super) fn add_window(&mut self, segment: u64, window: WindowPoints) -> Added {
        let WindowPoints { mut points, at, counters } = window;
        self.last_window = at;
        // Remember the window's counters, so that their later counts with a timestamp are held.
        let known_counters = self.windowed.len();
        for id in &counters {
            self.windowed.entry(*id).and_modify(|last| *last = at.max(*last)).or_insert(at);
        }
        self.is_unsaved |= self.windowed.len() > known_counters;
        // If too many counters are remembered, forget those whose last window is an earlier one.
        if self.windowed.len() > counters.len() + POINTS_MAX {
            self.windowed.retain(|_, last| *last >= at);
        }
        // Only a window of a later segment takes the held counts. A window of the counts' own segment is a replay after
        // a crash, and is not sent again.
        let is_later_segment = self.segment.is_none_or(|values_segment| segment > values_segment);
        let mut held = if is_later_segment { take(&mut self.held) } else { BTreeMap::new() };
        self.is_unsaved |= !held.is_empty();
        // The window's points have the time `at`, so in carbon they fall into the interval that starts at `at`.
        let interval_totals = self.intervals.get(&at);
        if held.is_empty() && interval_totals.is_none() {
            return Added { points, ..Added::default() };
        }
        for point in &mut points {
            let path = stored_path(&point.path);
            let held_count = held.remove(&*path).map_or(0.0, FloatBits::get);
            // The window's point replaces any that was sent earlier in this interval, so include that point's counts.
            let sent_count =
                interval_totals.and_then(|totals| totals.get(&*path)).map_or(0.0, |total| total.count.get());
            point.value += held_count + sent_count;
        }
        // The remaining counts belong to counters that are not in this window.
        points.extend(self.add_held_to_totals(held, at));
        Added { points, ..Added::default() }
    }

    /// Returns points for the held counts, whose window has not come. The points get a recent time, because a summing
    /// receiver may have forgotten the time at which the counts were held. `interval` and `now` are in µs.
    pub(super) fn release(&mut self, interval_micros: i64, now: i64) -> Added {
        let last_interval_end = interval_start(now, interval_micros);
        // If the clock was set back, that time may be the time of a window that was already sent.
        let at = last_interval_end.max(self.last_window + interval_micros / SECOND);
        let held = take(&mut self.held);
        self.is_unsaved |= !held.is_empty();
        Added { points: self.add_held_to_totals(held, at), is_release: true, ..Added::default() }
    }

    /// Adds held counts to the running totals of the interval that starts at `at`, and returns those totals' points. A
    /// later point of that interval, from a value or from a delayed window, then includes the counts that it replaces.
    fn add_held_to_totals(&mut self, held: BTreeMap<String, FloatBits>, at: i64) -> Vec<Point> {
        let segment = self.segment.unwrap_or(0);
        let mut points = Vec::with_capacity(held.len());
        for (path, count) in held {
            let entry = self.intervals.entry(at).or_default().entry(path.clone());
            let total = entry.or_insert(Total { at, first_segment: segment, ..Total::default() });
            total.last_segment = segment;
            total.count.add(count.get());
            points.push(Point { path, value: total.count.get(), at });
        }
        points
    }

    /// The segment of the latest values, if any counts are held.
    pub(crate) fn held_segment(&self) -> Option<u64> {
        if self.held.is_empty() { None } else { self.segment }
    }

    /// Drops the least recently changed intervals until at most `POINTS_MAX` totals remain. A summing receiver needs no
    /// totals, so all are dropped.
    pub(super) fn shrink(&mut self, receiver_sums: bool) {
        if receiver_sums {
            self.intervals.clear();
        }
        let mut count: usize = self.intervals.values().map(BTreeMap::len).sum();
        if count <= POINTS_MAX {
            return;
        }
        let changed_in = |totals: &BTreeMap<String, Total>| totals.values().map(|total| total.last_segment).max();
        let mut by_age: BTreeSet<_> =
            self.intervals.iter().map(|(start, totals)| (changed_in(totals), *start)).collect();
        while count > POINTS_MAX
            && let Some((_, start)) = by_age.pop_first()
        {
            count -= self.intervals.remove(&start).map_or(0, |totals| totals.len());
            // Widen the range of forgotten intervals to include this interval.
            let (first, last) = self.forgotten.take().map_or((start, start), RangeInclusive::into_inner);
            self.forgotten = Some(first.min(start)..=last.max(start));
        }
    }
}
