//! Builds `target_info`: one series for each OTLP resource. The labels are the resource's attributes, and there is a
//! sample for each time at which the resource sent a measurement.
//!
//! A *target* is a pair of `job` and `instance`. Older rows do not mark the tags that belong to the resource.
use super::names::TARGET_INFO;
use crate::labels::{Labels, NAME};
use crate::storage::STALE;
use hashbrown::HashMap;
use std::collections::BTreeSet;

/// The estimated memory of one time in a `BTreeSet`.
const TIME_BYTES: usize = 16;

#[derive(Default)]
pub(super) struct Resources {
    /// Maps a resource's labels to an index in `list`. For older rows, the key's `bool` is true, and its labels are
    /// only those of the target.
    places: HashMap<(Labels, bool), usize>,
    /// Each resource's labels, and the times in milliseconds at which it sent a measurement.
    list: Vec<(Labels, BTreeSet<i64>)>,
    pub(super) bytes: usize,
}

fn is_identifying(name: &str) -> bool {
    [NAME, "job", "instance"].contains(&name)
}

impl Resources {
    /// Finds or adds the resource with these labels, and returns its index.
    pub(super) fn place(&mut self, labels: Labels) -> usize {
        self.insert((labels.clone(), false), labels)
    }

    /// Finds or adds the resource of an older row. Such rows do not say which tags belong to the resource, so the
    /// resource gets the labels that all series with the same `job` and `instance` share.
    pub(super) fn place_of_older(&mut self, series: &Labels) -> Option<usize> {
        let labels = series.filter(|name| !name.starts_with("otel_scope_")).with(NAME, TARGET_INFO);
        let target = Some(labels.filter(is_identifying)).filter(|target| target.iter().count() > 1)?;
        let place = self.insert((target, true), labels.clone());
        let common = &mut self.list[place].0;
        *common = common.filter(|name| common.get(name) == labels.get(name));
        Some(place)
    }

    fn insert(&mut self, key: (Labels, bool), labels: Labels) -> usize {
        *self.places.entry(key).or_insert_with(|| {
            self.bytes += 2 * labels.bytes();
            self.list.push((labels, BTreeSet::new()));
            self.list.len() - 1
        })
    }

    /// Records the time of a resource's measurement, in milliseconds.
    pub(super) fn add(&mut self, place: usize, time: i64) {
        self.bytes += TIME_BYTES * usize::from(self.list[place].1.insert(time));
    }

    /// Returns the labels and samples of each `target_info` series.
    pub(super) fn into_series(self) -> impl Iterator<Item = (Labels, Vec<(i64, f64)>)> {
        let mut older = vec![false; self.list.len()];
        // For each target, the time of its first sample from newer rows.
        let mut firsts = HashMap::<Labels, i64>::new();
        for ((labels, is_older), place) in self.places {
            older[place] = is_older;
            if let Some(first) = self.list[place].1.first().filter(|_| !is_older) {
                let known = firsts.entry(labels.filter(is_identifying)).or_insert(*first);
                *known = *first.min(known);
            }
        }
        let series = self.list.into_iter().zip(older).map(move |((labels, times), is_older)| {
            // A PromQL join with `target_info` needs one series per target at a time. So the series that was guessed
            // from older rows ends where the first series from newer rows of that target begins.
            let end = firsts.get(&labels.filter(is_identifying)).copied().filter(|_| is_older);
            let samples = times.range(..end.unwrap_or(i64::MAX)).map(|time| (*time, 1.0));
            (labels, samples.chain(end.map(|end| (end, STALE))).collect())
        });
        series.filter(|(labels, _)| labels.iter().any(|(name, _)| !is_identifying(name)))
    }
}
