//! Groups rows that a query cannot tell apart, so that the query's expressions are evaluated once per group.
//!
//! A chart of messages by service and minute reads `logger`, a field and the time. A row group of 100,000 messages has
//! only a few hundred combinations of these keys. Each combination becomes one output row with a count. Labels and
//! fields are compared by their code, so no text is decoded per row.
//!
//! Such a list of groups is a tally. The most common tallies are [stored](super::stored_tally) in an object's search
//! index. This module computes all others.
//!
//! **Invariant.** Tallying is optional. A row that is not tallied has a count of 1, which gives the same result.
use super::ObjectSearch;
use super::condition::{Columns, Expression, Input};
use super::keys::{Key, Keys, TIME, is_duration, is_time};
use super::output::{Output, values_of};
use super::rows::{Reader, RowRange};
use super::selection::Selection;
use crate::scan::objects::metrics::Rows;
use arrow::array::{ArrayRef, Float64Array, Int64Array, RecordBatch, TimestampMicrosecondArray};
use arrow::datatypes::{Schema, SchemaRef};
use datafusion::error::Result;
use futures::{StreamExt, stream};
use hashbrown::HashMap;
use std::sync::Arc;

/// The most groups in a range of rows. With more, tallying would save little, because the query's aggregate has to
/// group the output rows again.
const GROUPS_MAX: usize = 16 << 10;

/// The indices of the output columns that summarise a group of rows. For a row that is not tallied, these columns hold
/// the constant 1, and the row's own time and duration.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) count: usize,
    pub(crate) earliest: Option<usize>,
    pub(crate) latest: Option<usize>,
    /// The sum of the durations, which only a stored tally has.
    pub(crate) duration: Option<usize>,
}

impl Totals {
    /// Returns true if a scan with the output `columns` and these `conditions` can be tallied. `earliest` and `latest`
    /// must point to the time column, `duration` must point to a span's duration, and there must be a key to group by.
    pub(crate) fn can_describe(self, columns: &[Expression], conditions: &[Expression], table: &Schema) -> bool {
        self.earliest.iter().chain(&self.latest).all(|at| is_time(&columns[*at]))
            && self.duration.is_none_or(|at| is_duration(&columns[at]))
            && self.keys(columns, conditions, table).is_some_and(|keys| !keys.is_empty())
    }

    /// Returns the keys that the conditions and the columns other than the totals depend on.
    pub(super) fn keys<'e>(
        self,
        columns: &'e [Expression],
        conditions: impl IntoIterator<Item = &'e Expression>,
        table: &Schema,
    ) -> Option<Keys> {
        let totals = [Some(self.count), self.earliest, self.latest, self.duration];
        let others = columns.iter().enumerate().filter(|(at, _)| !totals.contains(&Some(*at)));
        let mut keys = Keys::from_exprs(others.map(|(_, column)| column).chain(conditions), table)?;
        // An average duration divides the sum by the count, which must not include rows without a duration. Grouping by
        // the duration's histogram bucket puts such rows into groups of their own.
        if self.duration.is_some() {
            keys.add_key(Key::of_duration());
        }
        Some(keys)
    }
}

/// Rows that agree in all keys.
pub(super) struct Group {
    /// One of the group's rows, as an index into each column's codes. It supplies the group's labels and fields.
    pub(super) row: usize,
    pub(super) count: i64,
    pub(super) earliest: i64,
    pub(super) latest: i64,
    pub(super) duration: Option<f64>,
}

/// Combines the codes of all keys into one number per row, so that equal numbers mean equal codes. Returns `None` if a
/// key's column is missing from `columns` or has too many values.
fn combinations(keys: &Keys, columns: &Columns, rows: usize) -> Option<Vec<u64>> {
    let mut combinations = vec![0_u64; rows];
    let mut possible = 1_u64;
    for Key { input, .. } in &keys.values {
        let column = columns.get(input).filter(|column| column.values.len() <= GROUPS_MAX)?;
        let values = column.values.len() as u64;
        possible = possible.checked_mul(values)?;
        if values > 1 {
            for (combination, code) in combinations.iter_mut().zip(&column.codes) {
                *combination = *combination * values + u64::from(*code);
            }
        }
    }
    Some(combinations)
}

/// Groups the selected rows, or returns `None` if there are too many groups. `times` has the time of each selected row,
/// or is empty if the time does not matter.
fn groups(keys: &Keys, combinations: &[u64], selection: &Selection, times: &[i64]) -> Option<Vec<Group>> {
    let mut groups: Vec<Group> = Vec::new();
    let mut places: HashMap<(u64, i64), usize> = HashMap::new();
    let mut period = keys.period_of(0);
    let mut previous = None;
    let mut place = 0;
    for (nth, row) in selection.bits.set_indices().enumerate() {
        let time = times.get(nth).copied().unwrap_or(0);
        if !period.contains(&time) {
            period = keys.period_of(time);
        }
        // Similar rows are stored together, so most rows belong to the previous row's group and need no hash lookup.
        let key = (combinations[row], *period.start());
        if previous != Some(key) {
            previous = Some(key);
            place = *places.entry(key).or_insert(groups.len());
            if place == groups.len() {
                (place < GROUPS_MAX).then_some(())?;
                groups.push(Group { row, count: 0, earliest: time, latest: time, duration: None });
            }
        }
        let group = &mut groups[place];
        group.count += 1;
        group.earliest = group.earliest.min(time);
        group.latest = group.latest.max(time);
    }
    Some(groups)
}

/// Builds a scan's output from groups. Expressions see each group's labels and fields, and the group's earliest time.
pub(super) struct Tallied {
    labels: Columns,
    output: Output,
    table: SchemaRef,
    totals: Totals,
}

impl Tallied {
    /// `conditions` are still to be applied. `columns` must have all keys of the projection and of the conditions.
    pub(super) fn new(
        search: &ObjectSearch,
        totals: Totals,
        conditions: &[&Expression],
        mut columns: Columns,
        first_row: usize,
    ) -> Result<Tallied> {
        let labels = columns.extract_if(|input, _| matches!(input, Input::Label { .. })).collect();
        let output = Output::new(search, conditions, columns, first_row)?;
        Ok(Tallied { labels, output, table: Arc::clone(&search.table), totals })
    }

    /// Returns one row for each group that passes the conditions.
    pub(super) fn batch(&self, groups: &[Group]) -> Result<RecordBatch> {
        let Tallied { labels, output, table, totals } = self;
        let time_type = table.field_with_name(TIME)?.data_type();
        let times = |time: fn(&Group) -> i64| -> ArrayRef {
            Arc::new(
                TimestampMicrosecondArray::from_iter_values(groups.iter().map(time)).with_data_type(time_type.clone()),
            )
        };
        let rows = Vec::from_iter(groups.iter().map(|group| group.row));
        let decoded =
            |column: usize| match labels.iter().find(|(label, _)| label.column() == table.field(column).name()) {
                Some((_, label)) => values_of(label, &rows, rows.len()),
                None => Ok(times(|group| group.earliest)),
            };
        let decoded: Vec<ArrayRef> = output.decoded().map(decoded).collect::<Result<_>>()?;
        let counts: ArrayRef = Arc::new(Int64Array::from_iter_values(groups.iter().map(|group| group.count)));
        let mut given = vec![(totals.count, counts)];
        given.extend(totals.latest.map(|column| (column, times(|group| group.latest))));
        let durations = || -> ArrayRef { Arc::new(Float64Array::from_iter(groups.iter().map(|group| group.duration))) };
        given.extend(totals.duration.map(|column| (column, durations())));
        output.combine(&decoded, &rows, groups.len(), &given)
    }
}

impl Reader {
    /// Tallies the selected rows, and returns one row for each group that passes the conditions. Returns `None` if the
    /// scan cannot be tallied, or tallying would not pay.
    ///
    /// `columns` must already have the needed fields, and is emptied on success.
    pub(super) async fn tally(
        &self,
        row_range: &RowRange,
        selection: &Selection,
        conditions: &[&Expression],
        columns: &mut Columns,
    ) -> Result<Option<Rows>> {
        let Some(totals) = self.search.totals else { return Ok(None) };
        let keys = totals.keys(&self.search.projection, conditions.iter().copied(), &self.search.table);
        let Some(keys) = keys else { return Ok(None) };
        let inputs = keys.values.iter().map(|key| &key.input);
        let labels = Vec::from_iter(inputs.filter(|input| matches!(input, Input::Label { .. })));
        // Keys on columns that are no labels, such as the duration's histogram bucket, have no dictionary codes, and so
        // can only come from a stored tally.
        if !labels.iter().all(|label| metlog_read::label_columns::ALL.contains(&label.column())) {
            return Ok(None);
        }
        for label in labels {
            if !self.load(label, row_range, selection, columns).await? {
                return Ok(None);
            }
        }
        let Some(combinations) = combinations(&keys, columns, selection.bits.len()) else { return Ok(None) };
        let times = match keys.has_time() || totals.earliest.or(totals.latest).is_some() {
            true => self.times(row_range, selection, TIME).await?,
            false => Some(Vec::new()),
        };
        let Some(groups) = times.and_then(|times| groups(&keys, &combinations, selection, &times)) else {
            return Ok(None);
        };
        let tallied = Tallied::new(&self.search, totals, conditions, std::mem::take(columns), selection.first)?;
        Ok(Some(self.rows_of(groups, tallied)))
    }

    pub(super) fn rows_of(&self, groups: Vec<Group>, tallied: Tallied) -> Rows {
        let batch_rows = self.batch_rows();
        self.search.counters.groups_searched.add(1);
        self.search.counters.tallied_groups.add(groups.len());
        let starts = (0..groups.len()).step_by(batch_rows);
        stream::iter(starts.map(move |start| tallied.batch(&groups[start..groups.len().min(start + batch_rows)])))
            .boxed()
    }
}
