//! The series of the table `samples`.
//!
//! Stored rows come in long runs of one series, so labels are compared row by row but looked up only once for each run,
//! and parsed and matched once for each series.
use super::conditions::{self, Values};
use super::packed::Packed;
use super::{Gather, column};
use crate::labels::{Labels, NAME};
use crate::storage::{STALE, Selection, Visit};
use arrow::array::{Array, Float64Array, RecordBatch, StringArray, TimestampMicrosecondArray};
use hashbrown::HashMap;
use metlog_query::{Error, ErrorKind};
use std::collections::BTreeMap;

/// The memory of a known series besides its text.
const SERIES_BYTES: usize = 128;
/// Between the name and the labels in a key. UTF-8 never has this byte.
const SEPARATOR: u8 = 0xff;

/// The series that a scan has found so far.
pub(super) struct Samples<'s> {
    selection: Selection<'s>,
    /// The only name that the scan returns, if there is one. Its column is then not read.
    name: Option<String>,
    /// By name and labels: the place in `samples`, if the selection accepts the series.
    known: HashMap<Box<[u8]>, Option<usize>>,
    samples: Vec<Packed>,
    bytes: usize,
}

/// The rows that a selection may want.
pub(super) fn condition(selection: &Selection<'_>) -> String {
    let among = |(label, column)| Some(conditions::among(column, &conditions::values(selection, label)?));
    let terms = [(NAME, "name"), ("instance", "instance")].into_iter().filter_map(among);
    terms.chain([conditions::times(selection.start, selection.end)]).collect::<Vec<_>>().join(" and ")
}

impl<'s> Samples<'s> {
    pub(super) fn new(selection: &Selection<'s>) -> Samples<'s> {
        let name = match conditions::values(selection, NAME).as_deref() {
            Some([Values::Exactly(name)]) => Some(name.clone()),
            _ => None,
        };
        Samples { selection: *selection, name, known: HashMap::new(), samples: Vec::new(), bytes: 0 }
    }

    /// Visits each series, with its samples if the scan read them.
    pub(super) fn finish(mut self, visit: Visit<'_>) -> Result<(), Error> {
        let mut keys: Vec<_> = self.known.into_iter().filter_map(|(key, at)| Some((key, at?))).collect();
        // Sums of floats depend on their order, which must not depend on what has been merged.
        keys.sort_unstable();
        let (mut times, mut values) = (Vec::new(), Vec::new());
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
        self.samples.extend(is_wanted.then(Packed::default));
        self.bytes += key.len() + SERIES_BYTES;
        self.known.insert(key.into(), place);
        Ok(place)
    }
}

impl Gather for Samples<'_> {
    fn sql(&self, has_values: bool) -> String {
        let name = if self.name.is_some() { "" } else { "name, " };
        let rest = if has_values { ", timestamp, value from samples" } else { " from sample_series" };
        format!("select {name}labels{rest} where {}", condition(&self.selection))
    }

    fn add(&mut self, rows: &RecordBatch) -> Result<(), Error> {
        let labels = column::<StringArray>(rows, "labels")?;
        let names = self.name.is_none().then(|| column::<StringArray>(rows, "name")).transpose()?;
        let times = column::<TimestampMicrosecondArray>(rows, "timestamp").ok();
        let samples = times.zip(column::<Float64Array>(rows, "value").ok());
        let series = |row| (names.map(|names| names.value(row)), labels.value(row));
        let (mut start, mut key) = (0, Vec::new());
        while start < rows.num_rows() {
            let (name, text) = series(start);
            let end = (start + 1..rows.num_rows()).find(|row| series(*row) != (name, text)).unwrap_or(rows.num_rows());
            key.clear();
            key.extend_from_slice(name.or(self.name.as_deref()).unwrap_or_default().as_bytes());
            key.push(SEPARATOR);
            key.extend_from_slice(text.as_bytes());
            if let Some((place, (times, values))) = self.place(&key)?.zip(samples) {
                let packed = &mut self.samples[place];
                self.bytes -= packed.memory_bytes();
                for row in start..end {
                    packed.push(times.value(row) / 1_000, if values.is_null(row) { STALE } else { values.value(row) });
                }
                self.bytes += packed.memory_bytes();
            }
            start = end;
        }
        Ok(())
    }

    fn memory_bytes(&self) -> usize {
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
