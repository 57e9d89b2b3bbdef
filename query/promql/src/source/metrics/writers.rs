//! Reconstructs the totals of a cumulative series from its stored rows, and arranges the totals on tracks.
//!
//! An OTLP sender of a cumulative series reports a running total in each point, together with the time at which it
//! began counting. A writer is a process with one such start time. Each point is stored as a row, but most rows hold
//! only the increase since the writer's previous row. The totals are therefore found by adding up a *chain* of rows,
//! which begins with a row whose total is known.
//!
//! Functions such as `rate` read a track as one counter. Writers that follow each other share a track, as they would
//! share a series in Prometheus. Writers that overlap get a track each, whereas Prometheus would mix their totals:
//!
//! ```text
//! time        10         20         30           40
//! writer A    total 5    +2
//! writer B                          restart 1    +3       starts after A's last row
//! writer C               total 9    +1                    overlaps A and B
//!
//! track 0     5          7          1 (reset)    4
//! track 1                9          10
//! ```
use super::counters::{Amount, Ending, Increment, Point};
use super::windows::Pace;
use crate::storage::Track;
use crate::timing::Micros;
use hashbrown::HashMap;
use metlog_model::sent::{Link, TOTALS_PERIOD};
use std::collections::BTreeSet;

/// A writer's total at one time.
struct Sample<T> {
    /// The start of the period that the sample's row covers. The period ends at `time`.
    since: Micros,
    time: Micros,
    total: T,
    /// Whether the writer began counting from 0 with this sample.
    is_restart: bool,
}

/// The totals that have been reconstructed for one writer.
#[derive(Default)]
struct Writer<T> {
    samples: Vec<Sample<T>>,
    /// The indexes of the *tips*: the last samples of chains, which a later row can continue. There can be several,
    /// because the writer's points may reach several listeners, and each stores its own chain.
    chain_tips: Vec<usize>,
    /// The times, in ms, at which the sender marked the series as ended.
    end_times: Vec<i64>,
}

/// The writers of one series.
#[derive(Default)]
struct Writers<T> {
    /// The writers, in the order of their first totals.
    list: Vec<Writer<T>>,
    /// Maps a [`Point::writer`] to its index in `list`.
    indexes: HashMap<u64, usize>,
    /// The entry of `indexes` that was used last, which is nearly always the next point's too.
    last: Option<(u64, usize)>,
    /// The times, in ms, of end markers that belong to no known writer, and so apply to all tracks.
    shared_end_times: Vec<i64>,
    /// The number of the series' points.
    points: usize,
}

impl<T> Writer<T> {
    /// Returns the index of the chain tip that a row continues if the row's period starts at `since`.
    fn chain_tip_at(&self, since: i64) -> Option<usize> {
        self.chain_tips.iter().copied().find(|tip| self.samples[*tip].time == since)
    }
}

impl<T: Amount> Writers<T> {
    /// Adds a point, whose `link` says how to find its total. Returns false if the total is unknown, because the row
    /// that the point continues is missing.
    fn add(&mut self, point: &Point<T>) -> bool {
        let Increment { since, end, value } = &point.increment;
        let index = match self.last {
            Some((writer, index)) if writer == point.writer => Some(index),
            _ => self.indexes.get(&point.writer).copied(),
        };
        let known = index.map(|index| &mut self.list[index]);
        let predecessor = known.as_ref().and_then(|writer| writer.chain_tip_at(*since));
        let total = match (point.link, known) {
            (Link::End, Some(writer)) => {
                writer.end_times.push(end.div_euclid(1_000));
                return true;
            }
            (Link::End, None) => {
                self.shared_end_times.push(end.div_euclid(1_000));
                return true;
            }
            // Before its first observation, a summary has neither a count nor a sum.
            (Link::Missing, None) => T::default(),
            (Link::Missing, Some(_)) => return true,
            (Link::Restart, _) => value.clone(),
            (Link::Total, _) => point.total.clone(),
            (Link::Follows, known) => {
                let (Some(writer), Some(predecessor)) = (known, predecessor) else { return false };
                let mut total = writer.samples[predecessor].total.clone();
                total.add(value, 1.0);
                total
            }
        };
        let index = index.unwrap_or_else(|| {
            self.indexes.insert(point.writer, self.list.len());
            // Most series have one writer, which gets all points.
            let samples = Vec::with_capacity(if self.list.is_empty() { self.points } else { 0 });
            self.list.push(Writer { samples, ..Writer::default() });
            self.list.len() - 1
        });
        self.last = Some((point.writer, index));
        let Writer { samples, chain_tips, .. } = &mut self.list[index];
        // The new sample replaces its predecessor as a tip. Tips from an earlier `TOTALS_PERIOD` are dropped too,
        // because each chain starts again with a stored total in every such period.
        chain_tips.retain(|tip| Some(*tip) != predecessor && samples[*tip].time / TOTALS_PERIOD == end / TOTALS_PERIOD);
        chain_tips.push(samples.len());
        samples.push(Sample { since: *since, time: *end, total, is_restart: point.link == Link::Restart });
        true
    }
}

/// Builds the tracks of a series from its `points`, which must be sorted by time. Also returns whether any point in the
/// selected time range has an unknown total.
///
/// `increments` holds the series' rows that have only an increase. Those that precede the first known total are removed
/// from it, and become samples of the first writer. So do the points that precede that total. Their totals are found by
/// subtracting backwards. For example, if the first known total is 10 with an increase of 3, the row before it gets the
/// total 7.
pub(super) fn tracks<T: Amount>(
    mut points: Vec<Point<T>>,
    increments: &mut Vec<Increment<T>>,
    pace: Pace,
) -> (Vec<Ending<T>>, bool) {
    // A coarse clock can give several totals the same time, so order such points by their totals.
    for simultaneous in
        points.chunk_by_mut(|a, b| a.increment.end == b.increment.end && a.increment.since == a.increment.end)
    {
        simultaneous.sort_by(|a, b| a.total.count().total_cmp(&b.total.count()));
    }
    let mut writers = Writers::<T> { points: points.len(), ..Writers::default() };
    let mut first_increase = None;
    let mut has_gaps = false;
    for point in points {
        let is_known = writers.add(&point);
        has_gaps |= !is_known && point.increment.end / 1_000 >= pace.first;
        if !is_known && writers.list.is_empty() {
            increments.push(point.increment);
        } else if first_increase.is_none() && !writers.list.is_empty() {
            first_increase = Some(point.increment.value);
        }
    }
    increments.sort_by_key(|increment| increment.end);
    if let Some((writer, increase)) = writers.list.first_mut().zip(first_increase) {
        let mut history = history(&writer.samples[0], &increase, increments);
        // Subtracting backwards gives a negative total if the counter was reset, at a time that the rows do not reveal.
        // Drop such samples, unless the query's function is one such as `rate` (`wants_tracks`), which uses only the
        // differences between totals.
        history.retain(|sample| pace.wants_tracks || sample.total.count() >= 0.0);
        writer.samples.splice(..0, history);
    }

    (assign_tracks(writers), has_gaps)
}

/// Puts each writer on a track whose last sample is no later than the writer's start, or else on a new track. Of
/// several free tracks, the writer continues the one that was used most recently.
fn assign_tracks<T: Amount>(writers: Writers<T>) -> Vec<Ending<T>> {
    let mut tracks: Vec<Ending<T>> = Vec::new();
    // The time of each track's last sample, and the track's index.
    let mut tracks_by_last_time = BTreeSet::<(i64, usize)>::new();
    for Writer { samples, end_times, .. } in writers.list {
        let free_track = tracks_by_last_time.range(..=(samples[0].since, usize::MAX)).next_back().copied();
        let index = match free_track {
            Some((last_time, index)) => {
                tracks_by_last_time.remove(&(last_time, index));
                index
            }
            None => {
                tracks.push((Track::default(), writers.shared_end_times.clone()));
                tracks.len() - 1
            }
        };
        if let Some(last) = samples.last() {
            tracks_by_last_time.insert((last.time, index));
        }
        let (track, track_end_times) = &mut tracks[index];
        track_end_times.extend(end_times);
        append(track, samples);
    }
    tracks
}

/// Removes the increments that precede a writer's `first` sample, and returns a sample for each, oldest first. The
/// totals are found by subtracting backwards, beginning with `increase`, the increase of the first sample's own row.
fn history<T: Amount>(first: &Sample<T>, increase: &T, increments: &mut Vec<Increment<T>>) -> Vec<Sample<T>> {
    let mut total = first.total.clone();
    total.add(increase, -1.0);
    let count = increments.partition_point(|increment| increment.end <= first.since);
    let mut samples = Vec::with_capacity(count);
    for Increment { since, end, value } in increments.drain(..count).rev() {
        samples.push(Sample { since, time: end, total: total.clone(), is_restart: false });
        total.add(&value, -1.0);
    }
    samples.reverse();
    samples
}

/// Appends a writer's samples to a track, and marks the counter's resets.
fn append<T: Amount>(track: &mut Track<T>, samples: Vec<Sample<T>>) {
    track.times.reserve(samples.len());
    track.values.reserve(samples.len());
    let mut previous_time = None;
    for Sample { since, time, total, is_restart } in samples {
        let has_fallen = track.values.last().is_some_and(|last| total.count() < last.count());
        // A total that decreases within an unbroken chain is not a reset. For example, a histogram's `_sum` decreases
        // if an observation is negative.
        let is_continued = !is_restart && since < time && previous_time == Some(since);
        // A new process counts from 0, so its first sample is a reset even if it exceeds the track's last total.
        let is_reset = (has_fallen && !is_continued) || (is_restart && previous_time.is_none());
        previous_time = Some(time);
        let time = time.div_euclid(1_000);
        match track.values.last_mut() {
            // A track's times are in ms and must increase, so a sample that is no later replaces the last total.
            Some(last) if track.times.last() >= Some(&time) => *last = total,
            last => {
                if is_reset && last.is_some() {
                    track.resets.push(track.times.len());
                }
                track.times.push(time);
                track.values.push(total);
            }
        }
    }
}
