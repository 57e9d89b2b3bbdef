//! Merges the copies of a series from several *replicas*: Prometheus servers that scrape the same targets, each at
//! slightly different times.
//!
//! All values of the first replica are kept. A later replica only fills the gaps that the earlier ones leave:
//!
//! ```text
//! first     0                        30
//! second      3       13      23       33
//! merged    0         13      23     30
//! ```
//!
//! Whether a sample is kept depends only on the stored samples near it, and not on where or in which order they
//! arrived. All metlog servers therefore give the same result.
use crate::storage::{STALE, is_stale};
use crate::timing::Millis;

/// How much is read beyond either end of a range, to find the gaps that reach into the range.
pub(super) const MARGIN: Millis = 300_000;
/// The scrape interval at a sample is the median of this many intervals on either side. The estimate is local, because
/// the interval can change with the replica's configuration.
const NEIGHBOURS: usize = 3;

/// One replica's samples, sorted by time.
#[derive(Debug, Default)]
pub(super) struct Replica {
    pub(super) times: Vec<i64>,
    pub(super) values: Vec<f64>,
}

type Sample = (i64, f64);

/// Estimates the scrape interval around index `place` in a list of `count` times. Returns `None` if there are fewer
/// than two times.
fn interval(count: usize, time: impl Fn(usize) -> i64, place: usize) -> Option<i64> {
    let around = place.saturating_sub(NEIGHBOURS)..(place + NEIGHBOURS).min(count.checked_sub(1)?);
    let mut all = [0; 2 * NEIGHBOURS];
    let steps = &mut all[..around.len()];
    steps.iter_mut().zip(around).for_each(|(step, at)| *step = time(at + 1) - time(at));
    steps.sort_unstable();
    steps.get(steps.len().saturating_sub(1) / 2).copied()
}

impl Replica {
    /// Iterates over the samples with their indexes, skipping staleness markers.
    fn samples(&self) -> impl DoubleEndedIterator<Item = (usize, Sample)> {
        let all = self.times.iter().copied().zip(self.values.iter().copied());
        all.enumerate().filter(|(_, (_, value))| !is_stale(*value))
    }

    pub(super) fn interval(&self, place: usize) -> Option<i64> {
        interval(self.times.len(), |at| self.times[at], place)
    }

    /// Returns whether this replica has the series at `time`: the last scrape found the series, and the next scrape is
    /// not overdue.
    fn has_series_at(&self, time: i64) -> bool {
        let Some(last) = self.times.partition_point(|other| *other <= time).checked_sub(1) else { return false };
        !is_stale(self.values[last]) && 2 * (time - self.times[last]) <= 3 * self.interval(last).unwrap_or(MARGIN)
    }

    /// Adds this replica's samples to the gaps in `merged`.
    ///
    /// A sample is added only if it is at least half an interval from its neighbours in `merged`. A gap therefore gets
    /// as many samples as it lacks. The distance also prevents false counter resets: if the replicas' clocks differ
    /// slightly, two samples that are close together could be in the wrong order, and the counter would seem to fall.
    fn fill(&self, merged: &mut Vec<Sample>) {
        let Some((_, (first, _))) = self.samples().next() else { return };
        let last = self.samples().next_back().map_or(first, |(_, (time, _))| time);
        let known = merged.len();
        let mut next = 0;
        for (place, (time, value)) in self.samples() {
            next += merged[next..known].iter().take_while(|(other, _)| *other <= time).count();
            let of_others = || interval(known, |at| merged[at].0, next);
            let interval = self.interval(place).or_else(of_others).unwrap_or(MARGIN);
            let before = next.checked_sub(1).map(|at| merged[at].0);
            let after = merged[..known].get(next).map(|(time, _)| *time);
            let is_gap = match (before, after) {
                (Some(before), Some(after)) => 2 * (after - before) > 3 * interval,
                // One replica is always a little ahead of the other, so at either end of `merged`, this replica must
                // reach a whole interval further before that counts as a gap.
                (Some(before), None) => last - before >= interval,
                (None, Some(after)) => after - first >= interval,
                (None, None) => true,
            };
            let is_apart = before.is_none_or(|before| 2 * (time - before) >= interval)
                && after.is_none_or(|after| 2 * (after - time) > interval);
            if is_gap && is_apart {
                merged.push((time, value));
            }
        }
        merged.sort_by_key(|(time, _)| *time);
    }
}

/// Merges replicas, giving priority to earlier ones in the list. A staleness marker is kept only if no replica still
/// has the series. One replica's marker may only mean that its scrape failed.
pub(super) fn merge(replicas: &[Replica]) -> Replica {
    let mut merged = Vec::new();
    replicas.iter().for_each(|replica| replica.fill(&mut merged));
    let all = replicas.iter().flat_map(|replica| replica.times.iter().zip(&replica.values));
    let markers = all.filter(|(_, value)| is_stale(**value)).map(|(time, _)| *time);
    merged.extend(markers.filter(|time| !replicas.iter().any(|it| it.has_series_at(*time))).map(|time| (time, STALE)));
    merged.sort_by_key(|(time, _)| *time);
    merged.dedup_by_key(|(time, _)| *time);
    let (times, values) = merged.into_iter().unzip();
    Replica { times, values }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Builds a replica with a scrape every 10 ms from `offset` on. In `scrapes`, `.` is a sample whose value is its
    /// time, `x` is a staleness marker, and a space is a missed scrape.
    fn replica(offset: i64, scrapes: &str) -> Replica {
        let sample = |(time, letter): (i64, char)| match letter {
            ' ' => None,
            _ => Some((time, if letter == 'x' { STALE } else { time as f64 })),
        };
        let (times, values) = (offset..).step_by(10).zip(scrapes.chars()).filter_map(sample).unzip();
        Replica { times, values }
    }

    /// Returns the merged times, with the times of staleness markers negated.
    fn merged(replicas: &[Replica]) -> Vec<i64> {
        let Replica { times, values } = merge(replicas);
        times.into_iter().zip(values).map(|(time, value)| if is_stale(value) { -time } else { time }).collect()
    }

    #[test]
    fn a_second_replica_only_fills_gaps() {
        for (first, offset, second, expected) in [
            ("....", 7, "....", &[0, 10, 20, 30][..]),
            (" ...", 3, "....", &[10, 20, 30]),
            ("..", 3, "....", &[0, 10, 23, 33]),
            ("  ..", 3, "....", &[3, 13, 20, 30]),
            (".x .", 3, "....", &[0, 13, 23, 30]),
            ("....", 3, ".x..", &[0, 10, 20, 30]),
            ("..x", 3, "..x", &[0, 10, -23]),
            ("..x", 0, "..x", &[0, 10, -20]),
            ("....x", 3, "..", &[0, 10, 20, 30, -40]),
            (".x..", 3, ".x..", &[0, -13, 20, 30]),
            (".", 3, ".", &[0]),
        ] {
            assert_eq!(merged(&[replica(0, first), replica(offset, second)]), expected, "{first:?} and {second:?}");
        }
    }

    #[test]
    fn a_longer_interval_is_not_a_gap() {
        let scrapes = format!("{}{}", ".".repeat(30), "   .".repeat(9));
        let [first, second] = [0, 3].map(|offset| replica(offset, &scrapes));
        let second =
            Replica { times: second.times.iter().map(|it| it + i64::from(*it > 300) * 20).collect(), ..second };
        let expected = first.times.clone();
        assert_eq!(merged(&[first, second]), expected);
    }

    proptest! {
        #[test]
        fn each_scrape_counts_once_while_any_replica_works(outages in "[.x ]{0,40}", offset in 0_i64..10) {
            let first = format!("..{outages}..");
            let found = merged(&[replica(0, &first), replica(offset, &".".repeat(first.len()))]);
            prop_assert_eq!(found.len(), first.len());
            prop_assert!(found.windows(2).all(|pair| (5..=15).contains(&(pair[1] - pair[0]))), "{found:?}");
        }
    }
}
