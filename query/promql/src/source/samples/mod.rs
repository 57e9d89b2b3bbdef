//! Reads series from the `samples` table, which holds the data from Prometheus's remote write.
//!
//! Stored rows come in long *runs* of one series, so the series is looked up only once per run. Apart from a bounded
//! cache, only the series that the selector accepts take up memory.
pub(super) mod keys;
pub(super) mod recorded;
mod replicas;

use super::packed::{Packed, put_in_order};
use super::{column, conditions};
use crate::labels::{Labels, NAME};
use crate::settings::Settings;
use crate::storage::{STALE, Selection, Visit};
use arrow::array::{Array, AsArray, Float64Array, Int32DictionaryArray, RecordBatch};
use arrow::array::{StringArray, TimestampMicrosecondArray};
use arrow::buffer::ScalarBuffer;
use hashbrown::{HashMap, HashSet};
use keys::Pairs;
use metlog_engine::{Detail, Error, SeriesScan, TextCondition, Values};
use metlog_model::table::Table;
use replicas::Replica;

/// A selection this long is read with the [margin](replicas::MARGIN) at once. That adds a tenth at most, whereas
/// finding replicas in it would mean reading it again.
const LONG_MILLISECONDS: i64 = 20 * replicas::MARGIN;
/// The estimated memory of a known series, excluding the key.
const SERIES_BYTES: usize = 128;
/// A run with at least this many rows is kept as a slice of the decoded batch, if memory allows. Other runs are usually
/// compressed into [`Packed`].
const RUN_ROWS_MIN: usize = 32;
/// The cache `Samples::settled` is cleared when it exceeds the query's memory limit divided by this number.
///
/// The cache saves parsing a series' labels for each of its runs. That matters for recent rows, which are still in the
/// memory of the process that received them. Those rows alternate between series, so their runs are very short.
const SETTLED_FRACTION: usize = 16;

/// What the caller needs from the selected series.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted<'s> {
    Samples,
    Labels,
    /// The distinct label names.
    Names,
    /// The distinct values of this label.
    Values(&'s str),
}

impl Wanted<'_> {
    /// Returns the text that a label contributes to a list of names or values, if any.
    pub(super) fn text<'l>(self, (name, value): (&'l str, &'l str)) -> Option<&'l str> {
        match self {
            Wanted::Names if name != recorded::RECORDED_LABEL => Some(name),
            Wanted::Values(label) if label == name => Some(value),
            _ => None,
        }
    }
}

/// The series that a scan has found so far.
pub(super) struct Samples<'s> {
    selection: Selection<'s>,
    wanted: Wanted<'s>,
    /// The metric name, if the selection accepts only one. The `name` column is then not read.
    name: Option<String>,
    /// Series that differ only in these labels come from replicas, and are merged into one.
    replica_labels: Vec<String>,
    /// True if rows are read beyond the selection, as merging replicas needs.
    has_margin: bool,
    /// Maps the key of each accepted series to an index in `samples`.
    known: HashMap<Box<[u8]>, usize>,
    samples: Vec<Series>,
    /// A cache of keys that need no more work, because the series was rejected or has been added to `texts`.
    settled: HashSet<Box<[u8]>>,
    settled_bytes: usize,
    /// The label names or values found so far, for [`Wanted::Names`] and [`Wanted::Values`].
    texts: HashSet<String>,
    bytes: usize,
    bytes_max: usize,
    /// The memory that is still available for keeping decoded batches. These are faster than packed samples, but
    /// several times as large.
    spare_bytes: usize,
}

/// The samples of one series, not yet sorted.
#[derive(Default)]
struct Series {
    /// Slices of decoded batches: times in µs, and the corresponding values.
    runs: Vec<(ScalarBuffer<i64>, ScalarBuffer<f64>)>,
    packed: Packed,
    /// The labels, if they have been parsed before and none of them is hidden.
    labels: Option<Labels>,
}

impl Series {
    /// Replaces the contents of `into` with the samples, sorted by time and without duplicates.
    fn unpack(mut self, into: &mut Replica) {
        let Replica { times, values } = into;
        times.clear();
        values.clear();
        self.runs.sort_unstable_by_key(|(times, _)| times[0]);
        for run in &self.runs {
            times.extend(run.0.iter().map(|time| time / 1_000));
            values.extend_from_slice(&run.1);
        }
        self.packed.append_to(times, values);
        put_in_order(times, values);
    }
}

/// Returns the length of the first run, given each row's index into the dictionary of the `labels` column. The indexes
/// are compared in chunks, which is many times faster than one by one.
fn run_length(keys: &[i32]) -> usize {
    let Some(first) = keys.first() else { return 0 };
    let same = [*first; RUN_ROWS_MIN];
    let whole = keys.as_chunks().0.iter().take_while(|chunk| **chunk == same).count() * RUN_ROWS_MIN;
    whole + keys[whole..].iter().take_while(|key| *key == first).count()
}

/// Returns the metric name if the selection can match only one.
pub(super) fn only_name(selection: &Selection<'_>) -> Option<String> {
    match conditions::values(selection, NAME).as_deref() {
        Some([Values::Exactly(name)]) => Some(name.clone()),
        _ => None,
    }
}

impl<'s> Samples<'s> {
    /// Creates an empty collection. `bytes_max` is the limit that the caller enforces on [`Samples::memory_bytes`].
    pub(super) fn new(selection: &Selection<'s>, wanted: Wanted<'s>, settings: &Settings, bytes_max: usize) -> Self {
        // A selector that names a replica label asks for individual replicas, so they are not merged.
        let is_unnamed = |label: &&str| selection.matchers.iter().all(|matcher| matcher.name != **label);
        let replica_labels =
            Vec::from_iter(settings.replica_labels().into_iter().filter(is_unnamed).map(str::to_owned));
        let is_named = settings.replica_label.as_ref().is_some_and(|label| replica_labels.contains(label));
        Samples {
            selection: *selection,
            wanted,
            name: only_name(selection),
            replica_labels,
            has_margin: is_named || selection.end.saturating_sub(selection.start) >= LONG_MILLISECONDS,
            known: HashMap::new(),
            samples: Vec::new(),
            settled: HashSet::new(),
            settled_bytes: 0,
            texts: HashSet::new(),
            bytes: 0,
            bytes_max,
            spare_bytes: bytes_max / 8,
        }
    }

    /// Reads the margin for merging replicas in any case, if `is_needed`.
    pub(super) fn with_margin(self, is_needed: bool) -> Self {
        Samples { has_margin: self.has_margin || is_needed, ..self }
    }

    /// Returns true if the series are from several replicas, and were read without the margin for merging them.
    pub(super) fn lacks_margin(&self) -> bool {
        let has_several = |label: &String| {
            let mut values = self.known.keys().filter_map(|key| keys::raw_value(key, label));
            values.next().is_some_and(|first| values.any(|other| other != first))
        };
        !self.has_margin && self.replica_labels.iter().any(has_several)
    }

    /// Returns how far beyond either end of the selection rows are needed, in ms.
    pub(super) fn margin(&self) -> i64 {
        if self.wanted == Wanted::Samples && self.has_margin { replicas::MARGIN } else { 0 }
    }

    /// Returns the inclusive range of the rows that are needed, in µs.
    pub(super) fn times(&self) -> (i64, i64) {
        let Selection { start, end, .. } = self.selection;
        conditions::times(start.saturating_sub(self.margin()), end.saturating_add(self.margin()))
    }

    /// Adds a whole series, with sorted times in ms, if the selection accepts it.
    pub(super) fn add_series(&mut self, key: &[u8], labels: &Labels, (times, values): (&[i64], &[f64])) {
        if times.is_empty() || !self.selection.accepts(labels) {
            return;
        }
        let run = (times.iter().map(|time| time * 1_000).collect(), values.to_vec().into());
        let mut hidden = self.replica_labels.iter().map(String::as_str).chain([recorded::RECORDED_LABEL]);
        let is_shown_whole = hidden.all(|label| labels.get(label).is_empty());
        let labels = is_shown_whole.then(|| labels.clone());
        self.known.insert(key.into(), self.samples.len());
        self.samples.push(Series { runs: vec![run], packed: Packed::default(), labels });
    }

    /// Returns the scan for the selection, or `None` in a build without the `samples` table.
    pub(super) fn scan(&self) -> Option<SeriesScan> {
        let has_values = self.wanted == Wanted::Samples;
        let condition = |(label, column)| Some(TextCondition::new(column, conditions::values(&self.selection, label)?));
        let of_columns = [(NAME, "name"), ("instance", "instance")].into_iter().filter_map(condition);
        let columns = [("labels", true), ("name", self.name.is_none()), ("value", has_values)];
        Some(SeriesScan {
            table: Table::from_name("samples")?,
            columns: columns.into_iter().filter_map(|(name, is_read)| is_read.then_some(name)).collect(),
            dictionary: Some("labels"),
            times: self.times(),
            conditions: of_columns.chain(keys::conditions(&self.selection)).collect(),
            tags: Vec::new(),
            detail: if has_values { Detail::Rows } else { Detail::Listing },
        })
    }

    /// Visits each series, merging replicas. The samples are empty unless they were wanted.
    pub(super) fn finish(mut self, visit: Visit<'_>) -> Result<(), Error> {
        let replica_labels = &self.replica_labels;
        let split = |(key, at)| keys::split_replica(key, replica_labels).map(|(key, replica)| (key, replica, at));
        let mut all = self.known.into_iter().map(split).collect::<Result<Vec<_>, _>>()?;
        recorded::give_way(&mut all, &mut self.samples)?;
        // Sort the series, because a sum of floats depends on their order. Otherwise a result could change when stored
        // files are merged.
        all.sort_unstable();
        let mut series = Replica::default();
        for copies in all.chunk_by(|a, b| a.0 == b.0) {
            let labels = self.samples[copies[0].2].labels.take();
            if let [(.., at)] = copies {
                std::mem::take(&mut self.samples[*at]).unpack(&mut series);
            } else {
                let unpack = |(.., at): &(_, _, usize)| recorded::take(&mut self.samples[*at]);
                series = replicas::merge(&copies.iter().map(unpack).collect::<Vec<_>>());
            }
            let Replica { times, values } = &series;
            let first = times.partition_point(|time| *time < self.selection.start);
            let inside = first..times.partition_point(|time| *time <= self.selection.end).max(first);
            if !inside.is_empty() || self.wanted != Wanted::Samples {
                let labels = match labels {
                    Some(labels) => labels,
                    None => Pairs::parse(&copies[0].0)?.labels(),
                };
                visit(labels, &times[inside.clone()], &values[inside])?;
            }
        }
        Ok(())
    }

    /// Returns the label names or values that were wanted. The names of the replica labels are hidden.
    pub(super) fn into_texts(mut self) -> HashSet<String> {
        for label in self.replica_labels.iter().filter(|_| self.wanted == Wanted::Names) {
            self.texts.remove(label);
        }
        self.texts
    }

    /// Returns the index in `samples` for a series, adding the series if it is new. Returns `None` if the series is
    /// rejected, or only its label texts are wanted.
    fn place(&mut self, key: &[u8]) -> Result<Option<usize>, Error> {
        if let Some(place) = self.known.get(key) {
            return Ok(Some(*place));
        }
        if self.settled.contains(key) {
            return Ok(None);
        }
        let pairs = Pairs::parse(key)?;
        let is_accepted = self.selection.matchers.iter().all(|matcher| matcher.accepts(pairs.get(&matcher.name)));
        if is_accepted && matches!(self.wanted, Wanted::Samples | Wanted::Labels) {
            self.bytes += key.len() + SERIES_BYTES;
            self.known.insert(key.into(), self.samples.len());
            self.samples.push(Series::default());
            return Ok(Some(self.samples.len() - 1));
        }
        for text in pairs.iter().filter(|_| is_accepted).filter_map(|pair| self.wanted.text(pair)) {
            self.texts.get_or_insert_with(text, |text| {
                self.bytes += text.len() + size_of::<String>();
                text.to_owned()
            });
        }
        if self.settled_bytes > self.bytes_max / SETTLED_FRACTION {
            self.settled.clear();
            self.settled_bytes = 0;
        }
        self.settled_bytes += key.len() + SERIES_BYTES;
        self.settled.insert(key.into());
        Ok(None)
    }

    pub(super) fn add(&mut self, rows: &RecordBatch) -> Result<(), Error> {
        let labels = column::<Int32DictionaryArray>(rows, "labels")?;
        let keys = labels.keys().values();
        let texts = labels.values().as_string::<i32>();
        let names = self.name.is_none().then(|| column::<StringArray>(rows, "name")).transpose()?;
        let times = column::<TimestampMicrosecondArray>(rows, "timestamp")?.values();
        let values = column::<Float64Array>(rows, "value").ok();
        // A slice keeps the whole batch in memory, so all of the batch's bytes are counted when the first slice is
        // kept.
        let mut unpaid_bytes = times.inner().capacity() + values.map_or(0, |it| it.values().inner().capacity());
        // The first run may be only the short end of a long one, so judge the batch by its first two runs.
        let first_run = run_length(keys);
        let has_long_runs = first_run + run_length(&keys[first_run..]) >= RUN_ROWS_MIN;
        let mut start = 0;
        let mut key = Vec::new();
        while start < keys.len() {
            let name = names.map(|names| names.value(start));
            let is_other = |row: &usize| keys[*row] != keys[start] || names.map(|names| names.value(*row)) != name;
            let end = match names {
                None => start + run_length(&keys[start..]),
                Some(_) => (start..keys.len()).find(is_other).unwrap_or(keys.len()),
            };
            keys::write(name.or(self.name.as_deref()).unwrap_or_default(), texts.value(keys[start] as usize), &mut key);
            if let Some((place, values)) = self.place(&key)?.zip(values) {
                let Series { runs, packed, .. } = &mut self.samples[place];
                let count = end - start;
                // A short run at either end of a batch probably continues in another batch. Keep such a run as a slice
                // too, because packed samples are appended after all slices, and the series would then need sorting.
                let is_long = count >= RUN_ROWS_MIN || ((start == 0 || end == keys.len()) && has_long_runs);
                if is_long && values.null_count() == 0 && unpaid_bytes <= self.spare_bytes {
                    self.spare_bytes -= unpaid_bytes;
                    self.bytes += std::mem::take(&mut unpaid_bytes);
                    runs.push((times.slice(start, count), values.values().slice(start, count)));
                } else {
                    self.bytes -= packed.memory_bytes();
                    for row in start..end {
                        packed.push(times[row] / 1_000, if values.is_null(row) { STALE } else { values.value(row) });
                    }
                    self.bytes += packed.memory_bytes();
                }
            }
            start = end;
        }
        Ok(())
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes
    }
}
