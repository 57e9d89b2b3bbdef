//! Tallies rows that a query cannot tell apart, so that its expressions are evaluated once for all of them.
//!
//! A chart of messages by service and minute reads `logger`, a field and the time. A row group of 100,000 messages has
//! only a few hundred combinations of those. Each becomes one row, which says how many it stands for. Labels and fields
//! are compared by their codes in a dictionary, so no text is decoded for a row.
//!
//! **Invariant.** Tallying is optional. A row that is not tallied stands for itself alone, which gives the same result.
use super::condition::{Columns, Expression, Input};
use super::output::{Output, values_of};
use super::rows::{Reader, RowRange};
use super::selection::Selection;
use super::times::Window;
use crate::scan::objects::metrics::Rows;
use arrow::array::{ArrayRef, Int64Array, RecordBatch, TimestampMicrosecondArray};
use arrow::datatypes::{DataType, Schema, TimeUnit};
use datafusion::common::ScalarValue;
use datafusion::error::Result;
use datafusion::physical_expr::ScalarFunctionExpr;
use datafusion::physical_expr::expressions::{BinaryExpr, CastExpr, Column, Literal};
use futures::{StreamExt, stream};
use hashbrown::HashMap;
use metlog_model::time::{HOUR, SECOND};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The time column of the tables that are tallied.
const TIME: &str = "timestamp";
/// The columns of messages and spans that have few distinct values.
const LABELS: [&str; 8] = ["logger", "type", "severity", "hostname", "service", "name", "kind", "status"];
/// With more combinations in a range of rows, tallying would only repeat the work of the aggregate.
const GROUPS_MAX: usize = 16 << 10;
/// Buckets count from 1970-01-01, or from the Monday that is so much later.
const FIRST_MONDAY: i64 = 4 * 24 * HOUR;

/// The columns of a scan's output that describe all the rows which one of its rows stands for. Without tallying, they
/// are the constant 1 and the row's own time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) count: usize,
    pub(crate) earliest: Option<usize>,
    pub(crate) latest: Option<usize>,
}

impl Totals {
    /// True if a scan with these columns and conditions has rows to tally, and these totals would describe them.
    pub(crate) fn can_describe(self, columns: &[Expression], conditions: &[Expression], table: &Schema) -> bool {
        let are_times = self.earliest.iter().chain(&self.latest).all(|at| is_time(&columns[*at]));
        are_times && Keys::of(self.others(columns).chain(conditions), table).is_some_and(|keys| !keys.is_empty())
    }

    /// The columns that are no totals.
    fn others(self, columns: &[Expression]) -> impl Iterator<Item = &Expression> {
        let totals = [Some(self.count), self.earliest, self.latest];
        columns.iter().enumerate().filter(move |(at, _)| !totals.contains(&Some(*at))).map(|(_, column)| column)
    }
}

/// All that some expressions can tell rows apart by.
#[derive(Default)]
struct Keys {
    inputs: Vec<Input>,
    /// The length of the periods, counted from 1970, that no bucket of time divides.
    grain: Option<i64>,
    /// The times at which a comparison with the time changes its outcome.
    cuts: Vec<i64>,
}

impl Keys {
    /// `None` if an expression needs more of a row than labels, fields and its time's bucket. The expressions must
    /// depend on nothing but the row.
    fn of<'e>(expressions: impl IntoIterator<Item = &'e Expression>, table: &Schema) -> Option<Keys> {
        let mut keys = Keys::default();
        expressions.into_iter().try_for_each(|expr| keys.add(expr, table))?;
        Some(keys)
    }

    /// True if all rows are alike.
    fn is_empty(&self) -> bool {
        self.inputs.is_empty() && !self.has_time()
    }

    fn has_time(&self) -> bool {
        self.grain.is_some() || !self.cuts.is_empty()
    }

    fn add(&mut self, expr: &Expression, table: &Schema) -> Option<()> {
        if let Some(column) = expr.downcast_ref::<Column>() {
            self.add_input(Input::of_label(column, table, &LABELS)?);
        } else if let Some(input) = Input::of_field(expr, table) {
            self.add_input(input);
        } else if let Some(length) = bucket_length(expr) {
            self.grain = Some(greatest_common_divisor(length, self.grain.unwrap_or(FIRST_MONDAY)));
        } else if expr.downcast_ref::<BinaryExpr>().is_some_and(|comparison| is_time(comparison.left())) {
            self.cuts.extend(Window::of(expr, TIME).cuts()?);
        } else {
            return expr.children().into_iter().try_for_each(|operand| self.add(operand, table));
        }
        Some(())
    }

    fn add_input(&mut self, input: Input) {
        if !self.inputs.contains(&input) {
            self.inputs.push(input);
        }
    }

    /// The times that cannot be told from this one.
    fn period_of(&self, time: i64) -> RangeInclusive<i64> {
        let mut first = i64::MIN;
        let mut last = i64::MAX;
        if let Some(grain) = self.grain {
            let offset = time.rem_euclid(grain);
            first = time.saturating_sub(offset);
            last = time.saturating_add(grain - offset - 1);
        }
        for cut in self.cuts.iter().copied() {
            if cut <= time {
                first = first.max(cut);
            } else {
                last = last.min(cut - 1);
            }
        }
        first..=last
    }

    /// For each of `rows`, a number that is the same only where the codes of all inputs are. `None` if an input is
    /// missing or has too many values.
    fn combinations(&self, columns: &Columns, rows: usize) -> Option<Vec<u64>> {
        let mut combinations = vec![0_u64; rows];
        let mut possible = 1_u64;
        for input in &self.inputs {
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

    /// The groups of the selected rows; `None` if there are too many. `times` has one for each selected row, or none.
    fn groups(&self, combinations: &[u64], selection: &Selection, times: &[i64]) -> Option<Vec<Group>> {
        let mut groups: Vec<Group> = Vec::new();
        let mut places: HashMap<(u64, i64), usize> = HashMap::new();
        let mut period = self.period_of(0);
        let mut previous = None;
        let mut place = 0;
        for (nth, row) in selection.bits.set_indices().enumerate() {
            let time = times.get(nth).copied().unwrap_or(0);
            if !period.contains(&time) {
                period = self.period_of(time);
            }
            // Rows are stored with their like, so most belong to the group of the one before.
            let key = (combinations[row], *period.start());
            if previous != Some(key) {
                previous = Some(key);
                place = *places.entry(key).or_insert(groups.len());
                if place == groups.len() {
                    (place < GROUPS_MAX).then_some(())?;
                    groups.push(Group { row, count: 0, earliest: time, latest: time });
                }
            }
            let group = &mut groups[place];
            group.count += 1;
            group.earliest = group.earliest.min(time);
            group.latest = group.latest.max(time);
        }
        Some(groups)
    }
}

/// Rows that are alike.
struct Group {
    /// The first of them, from the start of the selection's range.
    row: usize,
    count: i64,
    earliest: i64,
    latest: i64,
}

/// True for the time column itself.
pub(crate) fn is_time(expr: &Expression) -> bool {
    expr.downcast_ref::<Column>().is_some_and(|column| column.name() == TIME)
}

/// For a call that rounds the time down, the µs between the times at which its result may change.
fn bucket_length(expr: &Expression) -> Option<i64> {
    let call = expr.downcast_ref::<ScalarFunctionExpr>()?;
    let [length, time] = call.args() else { return None };
    let keeps_time = |cast: &&CastExpr| matches!(cast.cast_type(), DataType::Timestamp(TimeUnit::Nanosecond, Some(zone)) if &**zone == "UTC");
    is_time(time.downcast_ref::<CastExpr>().filter(keeps_time).map_or(time, CastExpr::expr)).then_some(())?;
    match (call.name(), length.downcast_ref::<Literal>()?.value()) {
        ("time_bucket" | "date_bin", ScalarValue::IntervalMonthDayNano(Some(length))) => {
            let micros = i64::from(length.days).checked_mul(24 * HOUR)?.checked_add(length.nanoseconds / 1_000)?;
            (length.months == 0 && length.nanoseconds % 1_000 == 0 && micros > 0).then_some(micros)
        }
        ("date_trunc", ScalarValue::Utf8(Some(unit))) => match unit.as_str() {
            "second" => Some(SECOND),
            "minute" => Some(60 * SECOND),
            "hour" | "day" | "week" | "month" | "quarter" | "year" => Some(HOUR),
            _ => None,
        },
        _ => None,
    }
}

fn greatest_common_divisor(one: i64, other: i64) -> i64 {
    if other == 0 { one } else { greatest_common_divisor(other, one % other) }
}

impl Reader {
    /// The output for the selected rows that pass the conditions, with a row for each group. `None` if the scan does
    /// not allow that, or it would not pay. `columns` must have the fields that are needed, and is then emptied.
    pub(super) async fn tally(
        &self,
        row_range: &RowRange,
        selection: &Selection,
        conditions: &[&Expression],
        columns: &mut Columns,
    ) -> Result<Option<Rows>> {
        let Some(totals) = self.search.totals else { return Ok(None) };
        let expressions = totals.others(&self.search.projection).chain(conditions.iter().copied());
        let Some(keys) = Keys::of(expressions, &self.search.table) else { return Ok(None) };
        for label in keys.inputs.iter().filter(|input| matches!(input, Input::Label { .. })) {
            if !self.load(label, row_range, selection, columns).await? {
                return Ok(None);
            }
        }
        let Some(combinations) = keys.combinations(columns, selection.bits.len()) else { return Ok(None) };
        let times = match keys.has_time() || totals.earliest.or(totals.latest).is_some() {
            true => self.times(row_range, selection, TIME).await?,
            false => Some(Vec::new()),
        };
        let Some(groups) = times.and_then(|times| keys.groups(&combinations, selection, &times)) else {
            return Ok(None);
        };
        let labels: Columns = columns.extract_if(|input, _| matches!(input, Input::Label { .. })).collect();
        let output = Output::new(&self.search, conditions, std::mem::take(columns), selection.first)?;
        let table = Arc::clone(&self.search.table);
        let batch_rows = self.batch_rows();
        self.search.counters.groups_searched.add(1);
        self.search.counters.tallied_groups.add(groups.len());
        let batches = (0..groups.len()).step_by(batch_rows).map(move |start| {
            batch(&groups[start..groups.len().min(start + batch_rows)], &labels, &table, totals, &output)
        });
        Ok(Some(stream::iter(batches).boxed()))
    }
}

/// The output for some groups. Each is represented by the labels and fields of its first row, and its earliest time.
fn batch(groups: &[Group], labels: &Columns, table: &Schema, totals: Totals, output: &Output) -> Result<RecordBatch> {
    let time_type = table.field_with_name(TIME)?.data_type();
    let times = |time: fn(&Group) -> i64| -> ArrayRef {
        Arc::new(TimestampMicrosecondArray::from_iter_values(groups.iter().map(time)).with_data_type(time_type.clone()))
    };
    let rows = Vec::from_iter(groups.iter().map(|group| group.row));
    let decoded = |column: usize| match labels.iter().find(|(label, _)| label.column() == table.field(column).name()) {
        Some((_, label)) => values_of(label, &rows, rows.len()),
        None => Ok(times(|group| group.earliest)),
    };
    let decoded: Vec<ArrayRef> = output.decoded().map(decoded).collect::<Result<_>>()?;
    let counts: ArrayRef = Arc::new(Int64Array::from_iter_values(groups.iter().map(|group| group.count)));
    let mut given = vec![(totals.count, counts)];
    given.extend(totals.latest.map(|column| (column, times(|group| group.latest))));
    output.combine(&decoded, &rows, groups.len(), &given)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_end_at_buckets_and_at_comparisons() {
        let keys = Keys { inputs: Vec::new(), grain: Some(10), cuts: vec![13, 40] };
        let periods = [-1, 0, 12, 13, 19, 39, 40].map(|time| keys.period_of(time));
        assert_eq!(periods, [-10..=-1, 0..=9, 10..=12, 13..=19, 13..=19, 30..=39, 40..=49]);
        assert_eq!(Keys::default().period_of(5), i64::MIN..=i64::MAX);
        assert_eq!(keys.period_of(i64::MAX), i64::MAX - 7..=i64::MAX);
    }
}
