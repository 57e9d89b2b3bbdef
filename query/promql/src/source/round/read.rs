//! Reads all series of many metrics in one pass over the stored objects and the hot rows.
use crate::labels::Labels;
use crate::source::metrics::StoredNames;
use crate::source::packed::Packed;
use crate::source::samples::keys::{self, Pairs};
use crate::source::{Source, block_on, column, conditions};
use crate::storage::{STALE, Selection};
use arrow::array::{Array, AsArray, Float64Array, Int32DictionaryArray, RecordBatch};
use arrow::array::{StringArray, TimestampMicrosecondArray};
use hashbrown::HashMap;
use metlog_engine::{Detail, Error, SeriesScan, TextCondition, Values};
use metlog_model::table::Table;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

/// The estimated memory of a series, apart from its texts and samples.
const SERIES_BYTES: usize = 512;
const SAMPLE_BYTES: usize = size_of::<(i64, f64)>();
/// A metric that takes more than this part of the read's memory is left out. Reading it alone costs little more.
const METRIC_FRACTION: usize = 4;
/// The read may take this part of the query's time, so that the rule can still read for itself afterwards.
const TIME_FRACTION: u32 = 4;

/// All rows of `samples` that have one name, and lie in a time range. The table `metrics` has nothing for that name.
pub(in crate::source) struct Metric {
    /// The inclusive range, in µs.
    times: (i64, i64),
    pub(in crate::source) series: Vec<Series>,
    pub(super) bytes: usize,
}

pub(in crate::source) struct Series {
    pub(in crate::source) key: Box<[u8]>,
    pub(in crate::source) labels: Labels,
    times: Vec<i64>,
    values: Vec<f64>,
}

impl Series {
    /// Returns the samples in an inclusive range of µs. Their own times are in ms.
    pub(in crate::source) fn within(&self, (first, last): (i64, i64)) -> (&[i64], &[f64]) {
        let start = self.times.partition_point(|time| time * 1_000 < first);
        let end = self.times.partition_point(|time| time * 1_000 <= last).max(start);
        (&self.times[start..end], &self.values[start..end])
    }
}

impl Metric {
    pub(super) fn covers(&self, (first, last): (i64, i64)) -> bool {
        self.times.0 <= first && last <= self.times.1
    }

    pub(in crate::source) fn has_sample_within(&self, times: (i64, i64)) -> bool {
        self.series.iter().any(|series| !series.within(times).0.is_empty())
    }
}

struct Gathered<'g> {
    /// By name: the metric's eventual size, and its series by their labels as JSON.
    metrics: HashMap<&'g str, (usize, HashMap<String, Packed>)>,
    bytes: usize,
    stored_names: StoredNames,
}

impl Gathered<'_> {
    fn add(&mut self, rows: &RecordBatch, bytes_max: usize, leave_out: &dyn Fn(&str)) -> Result<(), Error> {
        let labels = column::<Int32DictionaryArray>(rows, "labels")?;
        let keys = labels.keys().values();
        let names = column::<StringArray>(rows, "name")?;
        let times = column::<TimestampMicrosecondArray>(rows, "timestamp")?.values();
        let values = column::<Float64Array>(rows, "value")?;
        let mut end = 0;
        while end < keys.len() {
            let start = end;
            let name = names.value(start);
            let is_other = |row: &usize| keys[*row] != keys[start] || names.value(*row) != name;
            end = (start + 1..keys.len()).find(is_other).unwrap_or(keys.len());
            let Some((bytes, series)) = self.metrics.get_mut(name) else { continue };
            let text = labels.values().as_string::<i32>().value(keys[start] as usize);
            let mut added = (end - start) * SAMPLE_BYTES;
            let packed = series.entry_ref(text).or_insert_with(|| {
                added += 2 * (name.len() + text.len()) + SERIES_BYTES;
                Packed::default()
            });
            for row in start..end {
                packed.push(times[row] / 1_000, if values.is_null(row) { STALE } else { values.value(row) });
            }
            *bytes += added;
            self.bytes += added;
            if *bytes > bytes_max / METRIC_FRACTION || self.bytes > bytes_max {
                self.bytes -= *bytes;
                self.metrics.remove(name);
                leave_out(name);
            }
        }
        Ok(())
    }
}

/// Returns one scan for each stretch of time, with all metrics that reach back so far. Few objects are thus opened twice.
fn scans(starts: &BTreeMap<String, i64>, mut end: i64) -> Vec<SeriesScan> {
    let Some(table) = Table::from_name("samples") else { return Vec::new() };
    let mut scans = Vec::new();
    for &start in BTreeSet::from_iter(starts.values()).into_iter().rev() {
        let names = starts.iter().filter(|(_, own)| **own <= start).map(|(name, _)| Values::Exactly(name.clone()));
        scans.push(SeriesScan {
            table,
            columns: vec!["labels", "name", "value"],
            dictionary: Some("labels"),
            times: conditions::times(start, end),
            conditions: vec![TextCondition::new("name", names.collect())],
            tags: Vec::new(),
            detail: Detail::Rows,
        });
        end = start - 1;
    }
    scans
}

/// Reads each metric from its start up to `end`, in ms. Those that do not fit into `bytes_max`, or that the table
/// `metrics` may have too, are passed to `leave_out` instead.
///
/// # Errors
/// If any rows cannot be read.
pub(super) fn metrics(
    source: &Source,
    starts: &BTreeMap<String, i64>,
    end: i64,
    bytes_max: usize,
    leave_out: &dyn Fn(&str),
) -> Result<Vec<(String, Metric)>, Error> {
    let start = starts.values().copied().min().unwrap_or(end);
    let whole = Selection { matchers: &[], start, end, function: None };
    let mut scans = scans(starts, end);
    scans.push(StoredNames::scan(&source.reading(&whole, true), starts.keys()));
    let new = || Gathered {
        metrics: starts.keys().map(|name| (name.as_str(), Default::default())).collect(),
        bytes: 0,
        stored_names: StoredNames::default(),
    };
    let add = |gathered: &mut Gathered<'_>, table: Table, rows: &RecordBatch| {
        if table == Table::Metrics { gathered.stored_names.add(rows) } else { gathered.add(rows, bytes_max, leave_out) }
    };
    let now = Instant::now();
    let deadline = now + source.deadline.saturating_duration_since(now) / TIME_FRACTION;
    let gathered = block_on(source.engine.gather_series(&scans, &source.permissions, deadline, new, add))?;
    let mut metrics = Vec::new();
    for (name, (bytes, all)) in gathered.metrics {
        if gathered.stored_names.may_match(name) {
            leave_out(name);
            continue;
        }
        let mut series = Vec::with_capacity(all.len());
        let mut key = Vec::new();
        let mut times = Vec::new();
        let mut values = Vec::new();
        for (text, packed) in all {
            keys::write(name, &text, &mut key);
            packed.unpack(&mut times, &mut values);
            let labels = Pairs::parse(&key)?.labels();
            series.push(Series { key: key[..].into(), labels, times: times.clone(), values: values.clone() });
        }
        let times = conditions::times(starts[name], end);
        metrics.push((name.to_owned(), Metric { times, series, bytes }));
    }
    Ok(metrics)
}
