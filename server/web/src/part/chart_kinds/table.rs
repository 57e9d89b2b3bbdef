//! Holds the numbers of a grouped chart. Pages and panels are drawn from this table whatever the type of chart, and so
//! are the downloads that one query cannot produce.
//!
//! Requests by service, in two buckets, give two lines:
//!
//! | line | 10:00 | 11:00 |
//! |---|---|---|
//! | `web` | 120 | 95 |
//! | `(other)` | 7 | no cell |
//!
//! A missing cell reads as 0 in a column of totals, such as a count, and as a gap in any other column.
use crate::query::{ResultSet, ViewError};
use arrow::array::{ArrayRef, Float64Array, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray};
use metlog_reports::chart::{Column, Group};
use metlog_reports::period::Shift;
use metlog_reports::range::{Micros, Range};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The index of the chart's own time range in [`Line::cells`].
pub(super) const CURRENT: usize = 0;
/// The index of the previous period in [`Line::cells`].
pub(super) const PREVIOUS: usize = 1;
/// The suffix for the name of a series or column of the previous period.
pub(super) const OF_PREVIOUS: &str = ", previous period";

/// The numbers of one group.
#[derive(Debug, Clone, Default)]
pub(super) struct Line {
    /// The group's value for each of the table's keys. Empty for the line that combines all other groups.
    pub(super) group: Group,
    pub(super) label: String,
    /// For each column, the URL of the rows behind the values, if a search can select these rows.
    pub(super) links: Vec<Option<String>>,
    /// For each period, the values of all columns by bucket index. A table without buckets uses index 0.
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
    /// The start of each bucket, in ascending order.
    pub(super) starts: Vec<Micros>,
    /// For each bucket, the start of the matching bucket in the previous period, if there is one.
    pub(super) earlier: Vec<Option<Micros>>,
}

impl Buckets {
    /// Creates the buckets. If there is a `previous` period, `shift` finds each bucket's counterpart there.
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
    /// The names of the grouping fields.
    pub(super) keys: Vec<String>,
    pub(super) columns: Vec<Column>,
    /// `None` if the values cover the whole time range.
    pub(super) buckets: Option<Buckets>,
    /// The period that the time range is compared with.
    pub(super) previous: Option<Range>,
    /// One line for each group, with the top groups first.
    pub(super) lines: Vec<Line>,
    /// The URL of the rows of all groups, or empty if unknown.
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
        // When daylight saving time ends, both copies of the repeated hour are compared with the same earlier hour.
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

    /// Returns one column of a line as a time series, with a value for each bucket.
    pub(super) fn course(&self, line: &Line, period: usize, column: usize) -> Vec<Option<f64>> {
        (0..self.bucket_count()).map(|bucket| self.value(line, period, bucket, column)).collect()
    }

    /// Returns true if a line has any value in either period, apart from totals of 0.
    pub(super) fn has_data(&self, line: &Line) -> bool {
        let is_data = |(value, column): (&Option<f64>, &Column)| value.is_some_and(|it| it != 0.0 || !column.is_total);
        line.cells.iter().flat_map(BTreeMap::values).any(|values| values.iter().zip(&self.columns).any(is_data))
    }

    fn bucket_count(&self) -> usize {
        self.buckets.as_ref().map_or(1, |buckets| buckets.starts.len())
    }

    /// Converts the table into a row for each bucket and group. A table with grouping fields omits empty buckets,
    /// because with many groups most buckets are empty.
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

/// Builds the Arrow array for a column. Totals become integers if all values are whole.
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
