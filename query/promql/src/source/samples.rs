//! The series of the table `samples`.
//!
//! Stored rows come in long runs of one series, so labels are compared row by row but looked up only once for each run,
//! and parsed and matched once for each series.
use super::packed::{Packed, put_in_order};
use super::{column, conditions};
use crate::labels::{Labels, NAME};
use crate::storage::{STALE, Selection, Visit};
use arrow::array::{Array, AsArray, Float64Array, Int32DictionaryArray, RecordBatch};
use arrow::array::{StringArray, TimestampMicrosecondArray};
use arrow::buffer::ScalarBuffer;
use hashbrown::HashMap;
use metlog_engine::{Error, ErrorKind, SeriesScan, TextCondition, Values};
use metlog_model::table::Table;
use std::collections::BTreeMap;

/// The memory of a known series besides its text.
const SERIES_BYTES: usize = 128;
/// A shorter run of samples is not worth keeping as it was decoded.
const RUN_ROWS_MIN: usize = 32;
/// Between the name and the labels in a key. UTF-8 never has this byte.
const SEPARATOR: u8 = 0xff;

/// The series that a scan has found so far.
pub(super) struct Samples<'s> {
    selection: Selection<'s>,
    /// The only name that the scan returns, if there is one. Its column is then not read.
    name: Option<String>,
    /// By name and labels: the place in `samples`, if the selection accepts the series.
    known: HashMap<Box<[u8]>, Option<usize>>,
    samples: Vec<Series>,
    bytes: usize,
    /// The memory that decoded batches may still take. They are faster than packed samples, and several times as large.
    spare_bytes: usize,
}

/// The samples of a series, in no order.
#[derive(Default)]
struct Series {
    /// Parts of decoded batches: times in µs, and their values.
    runs: Vec<(ScalarBuffer<i64>, ScalarBuffer<f64>)>,
    packed: Packed,
}

impl Series {
    /// Replaces `times` and `values` with its samples, in order and with each time once.
    fn unpack(mut self, times: &mut Vec<i64>, values: &mut Vec<f64>) {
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

/// The only name that a selection accepts.
fn only_name(selection: &Selection<'_>) -> Option<String> {
    match conditions::values(selection, NAME).as_deref() {
        Some([Values::Exactly(name)]) => Some(name.clone()),
        _ => None,
    }
}

/// The scan for a selection; `None` in a program that is built without the table. Without values, it need only find
/// each series.
pub(super) fn scan(selection: &Selection<'_>, has_values: bool) -> Option<SeriesScan> {
    let condition = |(label, column)| Some(TextCondition::new(column, conditions::values(selection, label)?));
    let columns = [("labels", true), ("name", only_name(selection).is_none()), ("value", has_values)];
    Some(SeriesScan {
        table: Table::from_name("samples")?,
        columns: columns.into_iter().filter_map(|(name, is_read)| is_read.then_some(name)).collect(),
        dictionary: Some("labels"),
        times: conditions::times(selection.start, selection.end),
        conditions: [(NAME, "name"), ("instance", "instance")].into_iter().filter_map(condition).collect(),
        needs_all_rows: has_values,
    })
}

impl<'s> Samples<'s> {
    /// `bytes_max` is the limit on [`Samples::memory_bytes`].
    pub(super) fn new(selection: &Selection<'s>, bytes_max: usize) -> Samples<'s> {
        let name = only_name(selection);
        let known = Default::default();
        let samples = Default::default();
        Samples { selection: *selection, name, known, samples, bytes: 0, spare_bytes: bytes_max / 8 }
    }

    /// Visits each series, with its samples if the scan read them.
    pub(super) fn finish(mut self, visit: Visit<'_>) -> Result<(), Error> {
        let mut keys: Vec<_> = self.known.into_iter().filter_map(|(key, at)| Some((key, at?))).collect();
        // Sums of floats depend on their order, which must not depend on what has been merged.
        keys.sort_unstable();
        let mut times = Vec::new();
        let mut values = Vec::new();
        keys.into_iter().try_for_each(|(key, at)| {
            std::mem::take(&mut self.samples[at]).unpack(&mut times, &mut values);
            visit(labels(&key)?, &times, &values)
        })
    }

    fn place(&mut self, key: &[u8]) -> Result<Option<usize>, Error> {
        if let Some(place) = self.known.get(key) {
            return Ok(*place);
        }
        let pairs = pairs(key)?;
        let value = |name: &str| pairs.get(name).map_or("", String::as_str);
        let is_wanted = self.selection.matchers.iter().all(|matcher| matcher.accepts(value(&matcher.name)));
        let place = is_wanted.then_some(self.samples.len());
        self.samples.extend(is_wanted.then(Series::default));
        self.bytes += key.len() + SERIES_BYTES;
        self.known.insert(key.into(), place);
        Ok(place)
    }

    pub(super) fn add(&mut self, rows: &RecordBatch) -> Result<(), Error> {
        let labels = column::<Int32DictionaryArray>(rows, "labels")?;
        let keys = labels.keys().values();
        let texts = labels.values().as_string::<i32>();
        let names = self.name.is_none().then(|| column::<StringArray>(rows, "name")).transpose()?;
        let times = column::<TimestampMicrosecondArray>(rows, "timestamp")?.values();
        let values = column::<Float64Array>(rows, "value").ok();
        // Any part of a batch keeps all of it in memory.
        let mut unpaid_bytes = times.inner().capacity() + values.map_or(0, |it| it.values().inner().capacity());
        let has_long_runs = keys.chunk_by(|a, b| a == b).take(2).map(<[i32]>::len).sum::<usize>() >= RUN_ROWS_MIN;
        let mut start = 0;
        let mut key = Vec::new();
        while start < keys.len() {
            let name = names.map(|names| names.value(start));
            let rest = &keys[start..];
            let count = match names {
                None => rest.iter().position(|key| *key != rest[0]),
                Some(names) => {
                    (rest.iter().zip(start..)).position(|(key, row)| *key != rest[0] || Some(names.value(row)) != name)
                }
            };
            let end = start + count.unwrap_or(rest.len());
            key.clear();
            key.extend_from_slice(name.or(self.name.as_deref()).unwrap_or_default().as_bytes());
            key.push(SEPARATOR);
            key.extend_from_slice(texts.value(keys[start] as usize).as_bytes());
            if let Some((place, values)) = self.place(&key)?.zip(values) {
                let Series { runs, packed } = &mut self.samples[place];
                let count = end - start;
                // The rest of a run at either end is in another batch, and all of it should stay in order.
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

fn pairs(key: &[u8]) -> Result<BTreeMap<String, String>, Error> {
    let (name, labels) = key.split_at(key.iter().position(|byte| *byte == SEPARATOR).unwrap_or_default());
    let name = String::from_utf8_lossy(name).into_owned();
    let invalid = |why| Error::new(ErrorKind::Storage, format!("a row of `{name}` has invalid labels: {why}"));
    let mut pairs: BTreeMap<String, String> = serde_json::from_slice(&labels[1..]).map_err(invalid)?;
    pairs.insert(NAME.to_owned(), name);
    Ok(pairs)
}

fn labels(key: &[u8]) -> Result<Labels, Error> {
    pairs(key).map(Labels::new)
}
