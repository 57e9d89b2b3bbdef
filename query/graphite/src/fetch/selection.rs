//! Narrows a scan to the series of some leaves, and finds each run of its rows among them.
use crate::tree::{Identity, Leaf, key_of};
use arrow::array::RecordBatch;
use metlog_engine::{SeriesScan, TagCondition, TextCondition, Values, series_runs};
use metlog_read::error::Error;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Range;

/// The most metric names that a scan lists individually. With more, it selects all names that begin alike.
const NAMES_MAX: usize = 500;
/// The most series that are remembered as unwanted. Further ones are looked up again for each run.
const UNWANTED_MAX: usize = 100_000;

/// The series that one read wants.
pub(super) struct Selection<'l> {
    /// Their [keys](Identity::key).
    keys: HashSet<&'l str>,
    /// True if paths contain the hostname, so that each host has its own series.
    names_hosts: bool,
    names: TextCondition,
    tags: Vec<TagCondition>,
}

impl<'l> Selection<'l> {
    pub(super) fn new(leaves: impl IntoIterator<Item = &'l Leaf>, names_hosts: bool) -> Selection<'l> {
        let series = Vec::from_iter(leaves.into_iter().map(|leaf| &*leaf.series));
        let shared_tags = series.first().into_iter().flat_map(|first| &first.stored_tags);
        Selection {
            keys: series.iter().map(|series| series.key.as_str()).collect(),
            names_hosts,
            names: TextCondition::new("name", names(&series)),
            tags: shared_tags.filter_map(|(key, _)| tag_condition(&series, key)).collect(),
        }
    }

    /// Returns the scan for these columns of at least the wanted series. `times` are in µs, and inclusive.
    pub(super) fn scan(&self, columns: &[&'static str], times: (i64, i64)) -> SeriesScan {
        let scan = SeriesScan::of_metrics(columns, times);
        SeriesScan { conditions: vec![self.names.clone()], tags: self.tags.clone(), ..scan }
    }
}

fn names(series: &[&Identity]) -> Vec<Values> {
    let names = BTreeSet::from_iter(series.iter().map(|series| series.name.as_str()));
    match (names.first(), names.last()) {
        (Some(first), Some(last)) if names.len() > NAMES_MAX => {
            let shared = first.chars().zip(last.chars()).take_while(|(one, two)| one == two);
            vec![Values::StartingWith(shared.map(|(character, _)| character).collect())]
        }
        _ => names.into_iter().map(|name| Values::Exactly(name.to_owned())).collect(),
    }
}

/// Returns the condition that the tag `key` has one of the values that it has in `series`, unless one lacks the tag.
fn tag_condition(series: &[&Identity], key: &str) -> Option<TagCondition> {
    let value = |series: &&Identity| Some(series.stored_tags.iter().find(|(other, _)| other == key)?.1.clone());
    let values: HashSet<String> = series.iter().map(value).collect::<Option<_>>()?;
    let key = key.to_owned();
    Some(TagCondition::new(move |other| other == key, move |value| values.contains(value)))
}

/// What has been read of one wanted series on one host.
#[derive(Clone)]
pub(super) struct OnHost<'l, T> {
    /// The series' [key](Identity::key).
    pub key: &'l str,
    pub host: String,
    pub value: T,
}

/// Something of each wanted series on each host.
#[derive(Clone, Default)]
pub(super) struct Found<'l, T> {
    pub list: Vec<OnHost<'l, T>>,
    /// The place in `list`, by the key that the scan gives a series.
    places: HashMap<Box<[u8]>, Option<usize>>,
}

impl<'l, T: Default> Found<'l, T> {
    /// Passes each run of a wanted series in a batch to `add`.
    pub(super) fn add(
        &mut self,
        selection: &Selection<'l>,
        rows: &RecordBatch,
        mut add: impl FnMut(&mut T, Range<usize>),
    ) -> Result<(), Error> {
        for (series, run) in series_runs(rows)? {
            let place = self.places.get(series.bytes()).copied().unwrap_or_else(|| {
                let host = if selection.names_hosts { series.hostname() } else { "" };
                let key = selection.keys.get(key_of(series.name(), series.kind(), host, series.tags()).as_str());
                let place = key.map(|key| {
                    self.list.push(OnHost { key, host: series.hostname().to_owned(), value: T::default() });
                    self.list.len() - 1
                });
                if place.is_some() || self.places.len() < self.list.len() + UNWANTED_MAX {
                    self.places.insert(series.bytes().into(), place);
                }
                place
            });
            if let Some(place) = place {
                add(&mut self.list[place].value, run);
            }
        }
        Ok(())
    }
}
