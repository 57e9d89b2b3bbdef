//! Holds the numbers of a grouped chart. Every way of drawing the chart starts from this table. So does a download,
//! unless a single query gives its rows.
//!
//! The table has a *line* for each group, and a *cell* for each line and time bucket. A cell has a value for each
//! *column*, which is a measure such as a count. Requests by service, in two buckets, give two lines:
//!
//! | line | 10:00 | 11:00 |
//! |---|---|---|
//! | `web` | 120 | 95 |
//! | `(other)` | 7 | no cell |
//!
//! A missing cell reads as 0 in a column of totals, such as a count, and as a gap in any other column. A bucket that
//! has not begun is always a gap.
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use arrow::array::{ArrayRef, Float64Array, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray};
use metlog_reports::chart::{Column, Group};
use metlog_reports::period::Shift;
use metlog_reports::range::{Micros, Range};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::Hash;
use std::sync::Arc;

/// The index of the chart's own time range in [`Line::cells`].
pub(super) const CURRENT: usize = 0;
/// The index of the previous period in [`Line::cells`].
pub(super) const PREVIOUS: usize = 1;

/// The numbers of one group.
#[derive(Debug, Clone, Default)]
pub(super) struct Line {
    /// The group's value for each of the table's keys. Empty for the line that combines all other groups.
    pub(super) group: Group,
    pub(super) label: String,
    /// For each column, the URL of the rows behind the values, if a search can select these rows.
    pub(super) links: Vec<Option<String>>,
    /// The unit of each column, for a line that has units of its own. Otherwise empty.
    pub(super) units: Vec<String>,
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
    /// The start of the bucket that contains the present.
    present: Micros,
    /// A bucket that began by this time has had a whole window of a sent metric, if the metric is being sent.
    pub(super) reported: Micros,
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
    /// What that period is called, such as `a week earlier`.
    pub(super) previous_name: &'static str,
    /// One line for each group, with the top groups first.
    pub(super) lines: Vec<Line>,
    /// For each measure that leaves out the rows without its field, how many rows of the time range these are.
    pub(super) left_out: Vec<u64>,
    /// The URL of the rows of all groups, or empty if unknown.
    pub(super) link: String,
}

impl ChartTable {
    /// Creates a table without columns or lines, in buckets of `seconds` if given. With `previous_name`, the chart is
    /// compared with an earlier period. `shift` finds that period, and each bucket's counterpart there.
    pub(super) fn new(
        request: &RequestContext,
        seconds: Option<i64>,
        previous_name: Option<&'static str>,
        shift: Shift,
    ) -> ChartTable {
        let shift = seconds.map_or(shift, |seconds| shift.in_buckets(seconds));
        let previous = previous_name.map(|_| shift.period(&request.range));
        let buckets = seconds.map(|seconds| {
            let earlier = |start: &Micros| {
                let end = previous.as_ref()?.end.min(request.now);
                shift.bucket(seconds, *start).filter(|earlier| *earlier < end)
            };
            let starts = request.bucket_starts(seconds);
            let present = request.calendar().start(seconds, request.now);
            Buckets { seconds, earlier: starts.iter().map(earlier).collect(), starts, present, reported: present }
        });
        ChartTable { buckets, previous, previous_name: previous_name.unwrap_or_default(), ..ChartTable::default() }
    }

    /// Returns the name of a series or a column in a period.
    pub(super) fn in_period(&self, name: &str, period: usize) -> String {
        if period == CURRENT { name.to_owned() } else { format!("{name}, {}", self.previous_name) }
    }

    pub(super) fn unit<'t>(&'t self, line: &'t Line, column: usize) -> &'t str {
        line.units.get(column).unwrap_or(&self.columns[column].unit)
    }

    /// Returns the index of the line for `key`. `ranks` has the indexes of the keys so far. For any other key, adds the
    /// line that `new` builds.
    pub(super) fn line_of<K: Hash + Eq>(
        &mut self,
        ranks: &mut HashMap<K, usize>,
        key: K,
        new: impl Fn(&K) -> Line,
    ) -> usize {
        *ranks.entry(key).or_insert_with_key(|key| {
            self.lines.push(new(key));
            self.lines.len() - 1
        })
    }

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

    /// Returns one value of a line, or `None` for a gap. `period` is [`CURRENT`] or [`PREVIOUS`].
    pub(super) fn value(&self, line: &Line, period: usize, bucket: usize, column: usize) -> Option<f64> {
        if let Some(values) = line.cells[period].get(&bucket) {
            return values[column];
        }
        // There is no cell. A total is then 0, provided that its bucket exists and has begun. A rate of sent metrics
        // would then seem to fall at the start of each bucket, so it waits until a window is due.
        let exists = match &self.buckets {
            None => period == CURRENT || self.previous.is_some(),
            Some(buckets) if period == PREVIOUS => buckets.earlier.get(bucket).is_some_and(Option::is_some),
            Some(buckets) if self.columns[column].waits_for_window => buckets.starts[bucket] <= buckets.reported,
            Some(buckets) => buckets.starts[bucket] <= buckets.present,
        };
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
        for period in 0..=usize::from(self.previous.is_some()) {
            for (at, column) in self.columns.iter().enumerate() {
                let values = places.iter().map(|(bucket, line)| self.value(line, period, *bucket, at));
                columns.push((self.in_period(&column.name, period), numbers(column, values.collect())));
            }
        }
        result_of(columns)
    }
}

pub(super) fn result_of(columns: Vec<(String, ArrayRef)>) -> Result<ResultSet, ViewError> {
    let nullable = columns.into_iter().map(|(name, values)| (name, values, true));
    let batch = RecordBatch::try_from_iter_with_nullable(nullable).map_err(|it| ViewError::new(it.to_string()))?;
    Ok(ResultSet { schema: batch.schema(), batches: vec![batch], partial: None })
}

pub(super) fn times(values: impl Iterator<Item = Option<Micros>>) -> ArrayRef {
    Arc::new(TimestampMicrosecondArray::from_iter(values).with_timezone("UTC"))
}

/// Builds the Arrow array for a column. Totals become integers if all values are whole.
fn numbers(column: &Column, values: Vec<Option<f64>>) -> ArrayRef {
    let integers = values.iter().map(|value| value.map(|value| value as i64));
    let are_whole = values.iter().flatten().all(|value| value.fract() == 0.0 && value.abs() < 9e15);
    if column.is_time {
        times(integers)
    } else if column.is_total && are_whole {
        Arc::new(Int64Array::from_iter(integers))
    } else {
        Arc::new(Float64Array::from(values))
    }
}
