//! The numbers of a chart of groups. Its page, its panel, each type of chart and its file are all made from this table.
use crate::query::{ResultSet, ViewError};
use arrow::array::{ArrayRef, Float64Array, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray};
use metlog_reports::chart::{Column, Group};
use metlog_reports::period::Shift;
use metlog_reports::range::{Micros, Range};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The periods, as positions in [`Line::cells`].
pub(super) const CURRENT: usize = 0;
pub(super) const PREVIOUS: usize = 1;
/// Follows the name of a value of the previous period.
pub(super) const OF_PREVIOUS: &str = ", previous period";

/// The numbers of one group.
#[derive(Debug, Clone, Default)]
pub(super) struct Line {
    /// Its value for each of the table's keys; empty for the other groups together.
    pub(super) group: Group,
    pub(super) label: String,
    /// For each column, the URL of its rows, if a search can tell them.
    pub(super) links: Vec<Option<String>>,
    /// For each period, the values of the columns by the position of their bucket, which is 0 without buckets.
    pub(super) cells: [BTreeMap<usize, Vec<Option<f64>>>; 2],
}

impl Line {
    pub(super) fn link(&self, column: usize) -> Option<String> {
        self.links.get(column).cloned().flatten()
    }
}

/// The buckets of a chart over time.
#[derive(Debug, Clone)]
pub(super) struct Buckets {
    pub(super) seconds: i64,
    /// In order.
    pub(super) starts: Vec<Micros>,
    /// For each, the start of the bucket that it is compared with, if there is one.
    pub(super) earlier: Vec<Option<Micros>>,
}

impl Buckets {
    /// With `previous`, each is compared with the bucket of that period to which `shift` leads.
    pub(super) fn new(seconds: i64, starts: Vec<Micros>, shift: Shift, previous: Option<&Range>) -> Buckets {
        let earlier = |start: &Micros| {
            let end = previous?.end;
            shift.bucket(seconds, *start).filter(|earlier| *earlier < end)
        };
        Buckets { seconds, earlier: starts.iter().map(earlier).collect(), starts }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct ChartTable {
    pub(super) title: String,
    /// The names of the fields that tell its groups apart.
    pub(super) keys: Vec<String>,
    pub(super) columns: Vec<Column>,
    /// `None` if its values are of the whole time range.
    pub(super) buckets: Option<Buckets>,
    /// The period that it is compared with.
    pub(super) previous: Option<Range>,
    /// The leading groups first.
    pub(super) lines: Vec<Line>,
    /// The URL of the rows of all groups; empty if they are not known.
    pub(super) link: String,
}

impl ChartTable {
    /// Records the values that a query found for a line, in the bucket that begins at `time`.
    pub(super) fn insert(&mut self, line: usize, period: usize, time: Option<Micros>, values: Vec<Option<f64>>) {
        let cells = &mut self.lines[line].cells[period];
        let (Some(buckets), Some(time)) = (&self.buckets, time) else {
            cells.insert(0, values);
            return;
        };
        if period == CURRENT {
            cells.extend(buckets.starts.binary_search(&time).ok().map(|bucket| (bucket, values)));
            return;
        }
        // An hour that the clocks repeat is compared with the same earlier hour twice.
        for (bucket, _) in buckets.earlier.iter().enumerate().filter(|(_, earlier)| **earlier == Some(time)) {
            cells.insert(bucket, values.clone());
        }
    }

    pub(super) fn value(&self, line: &Line, period: usize, bucket: usize, column: usize) -> Option<f64> {
        if let Some(values) = line.cells[period].get(&bucket) {
            return values[column];
        }
        let is_compared = |buckets: &Buckets| buckets.earlier.get(bucket).is_some_and(Option::is_some);
        let exists = period == CURRENT || (self.previous.is_some() && self.buckets.as_ref().is_none_or(is_compared));
        (exists && self.columns[column].is_total).then_some(0.0)
    }

    /// The value in each bucket.
    pub(super) fn course(&self, line: &Line, period: usize, column: usize) -> Vec<Option<f64>> {
        (0..self.bucket_count()).map(|bucket| self.value(line, period, bucket, column)).collect()
    }

    /// True if a line has a value in some period that it would not have without rows.
    pub(super) fn has_data(&self, line: &Line) -> bool {
        let is_data = |(value, column): (&Option<f64>, &Column)| value.is_some_and(|it| it != 0.0 || !column.is_total);
        line.cells.iter().flat_map(BTreeMap::values).any(|values| values.iter().zip(&self.columns).any(is_data))
    }

    fn bucket_count(&self) -> usize {
        self.buckets.as_ref().map_or(1, |buckets| buckets.starts.len())
    }

    /// A row for each bucket and group. With many groups, most buckets are empty, so those of a group are left out.
    pub(super) fn to_rows(&self) -> Result<ResultSet, ViewError> {
        let mut places = BTreeSet::new();
        for (rank, line) in self.lines.iter().enumerate() {
            if self.keys.is_empty() {
                places.extend((0..self.bucket_count()).map(|bucket| (bucket, rank)));
            }
            places.extend(line.cells.iter().flat_map(BTreeMap::keys).map(|bucket| (*bucket, rank)));
        }
        let places = Vec::from_iter(places.into_iter().map(|(bucket, rank)| (bucket, &self.lines[rank])));
        let mut columns: Vec<(String, ArrayRef)> = Vec::new();
        if let Some(buckets) = &self.buckets {
            columns.push(("time".to_owned(), times(places.iter().map(|(bucket, _)| Some(buckets.starts[*bucket])))));
        }
        for (at, key) in self.keys.iter().enumerate() {
            let values = places.iter().map(|(_, line)| line.group.get(at).map_or(Some(&line.label), Option::as_ref));
            columns.push((key.clone(), Arc::new(StringArray::from_iter(values))));
        }
        for (period, suffix) in ["", OF_PREVIOUS].into_iter().enumerate().take(1 + usize::from(self.previous.is_some()))
        {
            for (at, column) in self.columns.iter().enumerate() {
                let values = places.iter().map(|(bucket, line)| self.value(line, period, *bucket, at));
                columns.push((format!("{}{suffix}", column.name), numbers(column, values.collect())));
            }
        }
        let nullable = columns.into_iter().map(|(name, values)| (name, values, true));
        let batch = RecordBatch::try_from_iter_with_nullable(nullable).map_err(|it| ViewError::new(it.to_string()))?;
        Ok(ResultSet { schema: batch.schema(), batches: vec![batch], partial: None })
    }
}

fn times(values: impl Iterator<Item = Option<Micros>>) -> ArrayRef {
    Arc::new(TimestampMicrosecondArray::from_iter(values).with_timezone("UTC"))
}

/// Totals are integers if they all are whole.
fn numbers(column: &Column, values: Vec<Option<f64>>) -> ArrayRef {
    let integers = values.iter().map(|value| value.map(|value| value as i64));
    let are_whole = values.iter().flatten().all(|value| value.fract() == 0.0 && value.abs() < 9e15);
    if column.is_time {
        times(integers)
    } else if (column.is_total || column.adds_up) && are_whole {
        Arc::new(Int64Array::from_iter(integers))
    } else {
        Arc::new(Float64Array::from(values))
    }
}
