//! Collects the rows of a counter or histogram during a scan, and turns them into [`Track`]s. Several processes may
//! send the same series, each counting on its own, and their counts must not be mixed.
//!
//! statsd and OTLP's delta points provide increments, the amounts that were added during one period, as do the OTLP
//! rows that earlier releases stored without totals. The module `windows` puts the increments on one track. An OTLP
//! cumulative point reports a running total, although its row usually stores only the increment. The module `writers`
//! adds up such rows to recover each sender's totals.
//!
//! Functions such as `rate` use the tracks separately. Everything else sees one series, the sum of the tracks. In this
//! example, the increments give the running totals 1, 3 and 3, which are added to a track of totals:
//!
//! ```text
//! time          10    20    30
//! increments    +1    +2    +0
//! totals        5     7     9
//! sum           6     10    12
//! ```
use super::windows::{self, Pace};
use super::writers;
use crate::eval::LOOKBACK;
use crate::functions::native::Native;
use crate::storage::{STALE, Track};
use crate::timing::Micros;
use metlog_model::sent::Link;
use std::collections::BTreeMap;

/// The value of a counter: a number or a native histogram. The default is zero.
pub(super) trait Amount: Clone + Default {
    /// Adds `other` multiplied by `factor`.
    fn add(&mut self, other: &Self, factor: f64);
    /// Returns the number itself, or a histogram's count. Resets are detected by a fall in this number.
    fn count(&self) -> f64;
    /// Returns the staleness marker.
    fn stale() -> Self;
}

impl Amount for f64 {
    fn add(&mut self, other: &f64, factor: f64) {
        *self += other * factor;
    }

    fn count(&self) -> f64 {
        *self
    }

    fn stale() -> f64 {
        STALE
    }
}

impl Amount for Native {
    fn add(&mut self, other: &Native, factor: f64) {
        Native::add(self, other, factor);
    }

    fn count(&self) -> f64 {
        self.count
    }

    fn stale() -> Native {
        Native::new(0.0, STALE, 0, &Vec::new())
    }
}

/// The amount that was added between `since` and `end`.
#[derive(Debug)]
pub(super) struct Increment<T> {
    pub(super) since: Micros,
    pub(super) end: Micros,
    pub(super) value: T,
}

/// The row of a cumulative point, or a row that marks the end of a series.
#[derive(Debug)]
pub(super) struct Point<T> {
    pub(super) increment: Increment<T>,
    /// Identifies the sending process: points of one stored series with the same start time share this ID.
    pub(super) writer: u64,
    /// Says how to find the point's total, such as by adding the increment to the previous row's total.
    pub(super) link: Link,
    /// The stored total. Only meaningful if `link` is [`Link::Total`].
    pub(super) total: T,
}

/// The rows that a scan has collected for one counter series.
#[derive(Debug, Default)]
pub(super) struct Counter<T> {
    pub(super) increments: Vec<Increment<T>>,
    pub(super) points: Vec<Point<T>>,
}

/// A track, and the times in ms at which the series ends. A later sample resumes the series.
pub(super) type Ending<T> = (Track<T>, Vec<i64>);

/// The result of [`Counter::tracks`].
pub(super) struct Tracks<T> {
    pub(super) tracks: Vec<Track<T>>,
    /// True if increments were summed into a total, which then starts at 0 where the scan began.
    pub(super) has_running_total: bool,
    /// True if a point's total is unknown, because an earlier row is missing.
    pub(super) has_gaps: bool,
}

impl<T> Counter<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.increments.is_empty() && self.points.is_empty()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.increments.capacity() * size_of::<Increment<T>>() + self.points.capacity() * size_of::<Point<T>>()
    }

    pub(super) fn sort(&mut self) {
        self.increments.sort_by_key(|it| it.end);
        self.points.sort_by_key(|it| (it.increment.end, it.increment.since));
    }

    /// Appends the rows to `other`, converting each value with `number`.
    pub(super) fn copy_to(&self, other: &mut Counter<f64>, number: impl Fn(&T) -> f64) {
        let copy = |it: &Increment<T>| Increment { since: it.since, end: it.end, value: number(&it.value) };
        other.increments.extend(self.increments.iter().map(copy));
        other.points.extend(self.points.iter().map(|it| Point {
            increment: copy(&it.increment),
            writer: it.writer,
            link: it.link,
            total: number(&it.total),
        }));
    }
}

impl<T: Amount> Counter<T> {
    /// Builds the counter's tracks. `pace` has the query's settings, such as how long a series lasts without a row.
    /// Unless `pace.wants_tracks`, the tracks are summed into a single track of totals.
    pub(super) fn tracks(mut self, pace: Pace) -> Tracks<T> {
        self.sort();
        let ends = self.points.iter().filter(|point| point.link == Link::End);
        let ends: Vec<i64> = ends.map(|point| point.increment.end.div_euclid(1_000)).collect();
        let (mut all, has_gaps) = writers::tracks(self.points, &mut self.increments, pace);
        let has_increments = !self.increments.is_empty();
        if has_increments {
            all.push(windows::track(&self.increments, &ends, pace));
        }
        all.retain(|(track, _)| !track.times.is_empty());
        let tracks = match pace.wants_tracks {
            true => all.into_iter().map(|(track, _)| track).collect(),
            false => vec![added_up(all, pace.marks_ends)],
        };
        Tracks { tracks, has_running_total: has_increments && !pace.wants_tracks, has_gaps }
    }
}

/// Sums tracks into one track of totals. Whenever any track has a sample, the result has the sum of each track's latest
/// total. A track is included until it ends, or until its latest sample is [`LOOKBACK`] old. If `marks_ends`, the
/// result gets a staleness marker where no track is left.
fn added_up<T: Amount>(mut all: Vec<Ending<T>>, marks_ends: bool) -> Track<T> {
    // A track with `starts` holds increments. Turn these into running totals first.
    for (track, _) in all.iter_mut().filter(|(track, _)| !track.starts.is_empty()) {
        let mut total = T::default();
        for value in &mut track.values {
            total.add(value, 1.0);
            value.clone_from(&total);
        }
    }
    // Each event is a time, whether the track ends then, the track's index, and the track's new total.
    let mut events: Vec<(i64, bool, usize, Option<&T>)> = Vec::new();
    for (place, (track, ends)) in all.iter().enumerate() {
        events.extend(track.times.iter().zip(&track.values).map(|(time, total)| (*time, false, place, Some(total))));
        events.extend(ends.iter().map(|time| (*time, true, place, None)));
    }
    events.sort_by_key(|(time, is_end, ..)| (*time, *is_end));
    let mut alive = BTreeMap::<usize, (i64, &T)>::new();
    let mut sum = Track::<T>::default();
    for together in events.chunk_by(|a, b| a.0 == b.0) {
        let now = together[0].0;
        for (_, _, place, total) in together {
            match total {
                Some(total) => alive.insert(*place, (now, total)),
                None => alive.remove(place),
            };
        }
        alive.retain(|_, (time, _)| now - *time < LOOKBACK);
        let mut totals = alive.values().map(|(_, total)| *total);
        let mut value = match totals.next() {
            Some(first) => first.clone(),
            None if marks_ends => T::stale(),
            None => continue,
        };
        totals.for_each(|total| value.add(total, 1.0));
        if sum.values.last().is_some_and(|last| value.count() < last.count()) {
            sum.resets.push(sum.values.len());
        }
        sum.times.push(now);
        sum.values.push(value);
    }
    sum
}
