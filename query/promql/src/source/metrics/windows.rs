//! Makes regular samples for series that have a row only for the windows in which a value arrived.
//!
//! Prometheus would scrape such a series even while it is [`idle`]. So an idle counter gets increments of zero, and an
//! idle gauge repeats its value, until the series expires. With windows of 10 s:
//!
//! ```text
//! time       0    10    20    30    40    50
//! rows            2                 6
//! counter    0    2     0     0     6     0
//! gauge           2     2     2     6     6
//! ```
//!
//! Times in this file are in milliseconds, except that those of an [`Increment`] are in µs.
use super::counters::{Amount, Ending, Increment};
use crate::storage::{STALE, Track};
use crate::timing::Millis;
use metlog_model::sent::idle;

/// The minimum time between the samples of an idle series.
const STEP_MIN: Millis = 1_000;
/// The maximum time between the samples of an idle gauge, because a selector looks back only a few minutes for a
/// sample.
const GAUGE_STEP_MAX: Millis = 60_000;
/// The time between the samples of an idle gauge whose values have their own timestamps, and so no window.
const GAUGE_STEP_USUAL: Millis = 10_000;
/// A value without a window is taken to cover the time since the previous value, if that gap is at most this long.
const REGULAR_GAP_MAX: Millis = 60_000;

/// The settings that determine which samples are generated for a series.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    /// No sample is needed before this time.
    pub(super) first: Millis,
    /// No idle sample is generated after this time.
    pub(super) last: Millis,
    /// The series ends after this long without a row.
    pub(super) idle: Millis,
    /// True if the next row can be late by up to a window, as an OTLP export can be.
    pub(super) may_be_late: bool,
    /// A counter that several processes send can have several [`Track`]s. True to return these separately, and false to
    /// return their sum.
    pub(super) wants_tracks: bool,
    /// True to add a staleness marker where that sum ends.
    pub(super) marks_ends: bool,
}

impl Pace {
    /// Returns the times of idle samples: whole steps after `end`, up to `until`. The first `skipped` steps are left
    /// out, as are steps long before `self.first`.
    fn idle_times(&self, end: i64, until: i64, step: i64, skipped: i64) -> impl Iterator<Item = i64> {
        let skipped = skipped.max(self.first.saturating_sub(end) / step - 1);
        (end.saturating_add(step.saturating_mul(skipped + 1))..=until).step_by(step as usize)
    }
}

/// Converts µs to ms, rounding up, so that PromQL and SQL agree on whether a window ends after a given millisecond. For
/// example, SQL finds that 1,001 µs is later than 1 ms, and PromQL finds the same of the rounded 2 ms.
pub(super) fn milliseconds(micros: i64) -> i64 {
    (micros + 999).div_euclid(1_000)
}

/// Builds a counter's track of increments, with a sample at the start and end of each window, and zeros while the
/// counter is idle. `ends` has the times at which the sender marked the series as ended. Both lists must be sorted.
/// Returns the track, and the times at which the series ends or expires.
pub(super) fn track<T: Amount>(increments: &[Increment<T>], ends: &[i64], pace: Pace) -> Ending<T> {
    let mut track = Track::<T>::default();
    let mut expiries = ends.to_vec();
    let mut push = |since: i64, time: i64, value: T| {
        track.starts.push(since);
        track.times.push(time);
        track.values.push(value);
    };
    // Returns the start of the window for rows that end at the same time. `before` is the previous window's end.
    let start_of = |rows: &[Increment<T>], before: Option<i64>| {
        let end = milliseconds(rows[0].end);
        let start = rows.iter().map(|row| milliseconds(row.since)).max().unwrap_or(end);
        let gap_max = if start == end { REGULAR_GAP_MAX } else { (end - start - 1) / 2 };
        // A gap of less than half a window is jitter in the sender's clock, so the window starts at the previous end.
        before.filter(|before| (0..=gap_max).contains(&(start - before))).unwrap_or(start.min(end - 1))
    };
    let mut windows = increments.chunk_by(|a, b| milliseconds(a.end) == milliseconds(b.end)).peekable();
    let mut before = None;
    while let Some(rows) = windows.next() {
        let start = start_of(rows, before);
        let end = milliseconds(rows[0].end);
        if before.is_none_or(|before| before < start) {
            push(start, start, T::default());
        }
        let mut value = rows[0].value.clone();
        rows[1..].iter().for_each(|row| value.add(&row.value, 1.0));
        push(start, end, value);

        let expiry = idle::end(end, pace.idle);
        let next = windows.peek().map(|rows| start_of(rows, Some(end)));
        // The last millisecond before the sender's next end marker.
        let announced = ends.get(ends.partition_point(|time| *time < end)).map_or(i64::MAX, |time| time - 1);
        // Add zeros until the next window starts, the series expires, or the sender marks the series as ended.
        let until = next.map_or(pace.last, |next| next - 1).min(expiry).min(announced);
        let step = (end - start).max(STEP_MIN);
        // After the last row, the counter may not be idle at all: its next row may just be late. So leave out the first
        // zero, which would make the rate dip, and let the second zero cover both windows.
        let is_awaited = next.is_none() && pace.may_be_late;
        for time in pace.idle_times(end, until, step, i64::from(is_awaited)) {
            push(if is_awaited && time == end + 2 * step { end } else { time - step }, time, T::default());
        }
        expiries.extend(next.is_none_or(|next| next > expiry + 1).then_some(expiry + 1));
        before = Some(end);
    }
    (track, expiries)
}

/// Repeats each sample of a gauge while the gauge is idle, as if it were scraped after each window of this length. Adds
/// a staleness marker where the gauge expires. `expiry_of` gets each sample's time in turn.
pub(super) fn hold(
    times: &mut Vec<i64>,
    values: &mut Vec<f64>,
    length: i64,
    pace: Pace,
    mut expiry_of: impl FnMut(Millis) -> Millis,
) {
    let step = if length == 0 { GAUGE_STEP_USUAL } else { length.clamp(STEP_MIN, GAUGE_STEP_MAX) };
    let mut held = Vec::with_capacity(times.len());
    for (at, (time, value)) in times.iter().copied().zip(values.iter().copied()).enumerate() {
        let next = times.get(at + 1).copied();
        let expiry = expiry_of(time);
        let until = next.map_or(pace.last, |next| next - step / 2).min(expiry);
        held.push((time, value));
        held.extend(pace.idle_times(time, until, step, 0).map(|time| (time, value)));
        held.extend(next.is_none_or(|next| next > expiry + 1).then_some((expiry + 1, STALE)));
    }
    (*times, *values) = held.into_iter().unzip();
}
