//! Works out which properties of a row a query depends on: labels, fields, and the period of time. Rows that agree in
//! all these *keys* can be [tallied](super::tally), which means replaced by one row with a count.
//!
//! ```text
//! select logger, date_trunc('minute', timestamp), count(*) … where fields['app'] = 'shop'
//!
//! keys: logger, fields['app'], and periods of one minute
//! ```
use super::condition::{Expression, Input};
use super::times::Interval;
use crate::functions::duration::DURATION_BUCKET;
use arrow::datatypes::{DataType, Schema, TimeUnit};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::ScalarFunctionExpr;
use datafusion::physical_expr::expressions::{BinaryExpr, CastExpr, Column, Literal};
use metlog_catalog::search::tally::{CONNECTION_NAMES, Detail};
use metlog_model::time::{HOUR, SECOND};
use metlog_read::label_columns;
use std::ops::RangeInclusive;

/// The time column of the tables that are tallied.
pub(super) const TIME: &str = "timestamp";
/// A span's duration, which has too many values to be a label. It can still be a key if the query needs only the
/// duration's histogram bucket. That bucket is recorded in *stored tallies*, the counts that an object's search index
/// holds ready.
const DURATION: &str = "duration_nanos";
/// A span's parent id, which has too many values to be a label. It can still be a key if the query asks only whether
/// the id is empty, which stored tallies record.
const PARENT: &str = "parent_span_id";
/// A span's sampling probability. This is not a label, but can be a key because stored tallies record the whole value.
const PROBABILITY: &str = "sampling_probability";
/// Monday 1970-01-05, in µs since 1970. Time buckets are aligned either to this time or to 1970-01-01.
const FIRST_MONDAY: i64 = 4 * 24 * HOUR;

/// A label or a field, and how much of the value the query depends on. For example, `split_part(fields['url'], '/', 3)`
/// depends only on the URL's host and port, so URLs that differ elsewhere need not be told apart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Key {
    pub(super) input: Input,
    pub(super) detail: Detail,
}

impl Key {
    /// Returns the key for the histogram bucket of a span's duration.
    pub(super) fn of_duration() -> Key {
        Key { input: Input::Label { column: DURATION.to_owned(), is_text: false }, detail: Detail::Bucket }
    }

    /// Returns the key that `expr` computes, or `None` if `expr` is not itself a key.
    fn from_expr(expr: &Expression, table: &Schema) -> Option<Key> {
        let whole = |input| Key { input, detail: Detail::Whole };
        if is_column(expr, PROBABILITY) {
            return Some(whole(Input::Label { column: PROBABILITY.to_owned(), is_text: false }));
        }
        if let Some(column) = expr.downcast_ref::<Column>() {
            return Input::of_label(column, table, &label_columns::ALL).map(whole);
        }
        if let Some(comparison) = expr.downcast_ref::<BinaryExpr>() {
            return Key::of_comparison(comparison);
        }
        let call = expr.downcast_ref::<ScalarFunctionExpr>()?;
        match (call.name(), call.args()) {
            (DURATION_BUCKET, [nanos]) if is_column(nanos, DURATION) => Some(Key::of_duration()),
            ("split_part", [url, slash, nth]) if is_literal(slash, &"/".into()) && is_literal(nth, &3_i64.into()) => {
                Some(Key { input: Input::of_field(url, table)?, detail: Detail::Authority })
            }
            _ => Input::of_field(expr, table).map(whole),
        }
    }

    /// Returns the key for an `=` or `<>` comparison with a constant, if the comparison needs less than the column's
    /// whole value. For example, `parent_span_id = ''` needs to know only whether the id is empty.
    fn of_comparison(comparison: &BinaryExpr) -> Option<Key> {
        matches!(comparison.op(), Operator::Eq | Operator::NotEq).then_some(())?;
        let column = comparison.left().downcast_ref::<Column>()?.name();
        let text = comparison.right().downcast_ref::<Literal>()?.value().try_as_str()??;
        let detail = match column {
            PARENT if text.is_empty() => Detail::Emptiness,
            "name" if CONNECTION_NAMES.contains(&text) => Detail::Connection,
            _ => return None,
        };
        Some(Key { input: Input::Label { column: column.to_owned(), is_text: true }, detail })
    }
}

/// All the properties of a row that a set of expressions depends on.
#[derive(Default)]
pub(super) struct Keys {
    pub(super) values: Vec<Key>,
    /// The length of a period in µs, chosen so that no period crosses the border between two of the query's time
    /// buckets. Periods are counted from 1970. For example, buckets of 10 and of 15 minutes give periods of 5 minutes.
    grain: Option<i64>,
    /// The times at which a comparison of the time column changes outcome, such as 10:07 for `timestamp >= '10:07'`. A
    /// period that contains such a time is split there.
    cuts: Vec<i64>,
}

impl Keys {
    /// Collects the keys of `expressions`, which must depend on nothing but the row. Returns `None` if an expression
    /// needs more than labels, fields and the time bucket.
    pub(super) fn from_exprs<'e>(
        expressions: impl IntoIterator<Item = &'e Expression>,
        table: &Schema,
    ) -> Option<Keys> {
        let mut keys = Keys::default();
        expressions.into_iter().try_for_each(|expr| keys.add(expr, table))?;
        Some(keys)
    }

    /// Returns true if the expressions give the same result for every row.
    pub(super) fn is_empty(&self) -> bool {
        self.values.is_empty() && !self.has_time()
    }

    pub(super) fn has_time(&self) -> bool {
        self.grain.is_some() || !self.cuts.is_empty()
    }

    fn add(&mut self, expr: &Expression, table: &Schema) -> Option<()> {
        if let Some(key) = Key::from_expr(expr, table) {
            self.add_key(key);
        } else if expr.is::<Column>() {
            return None;
        } else if let Some(length) = bucket_length(expr) {
            // The grain must also divide `FIRST_MONDAY`, so that a period starts at both times to which buckets may be
            // aligned.
            self.grain = Some(greatest_common_divisor(length, self.grain.unwrap_or(FIRST_MONDAY)));
        } else if expr.downcast_ref::<BinaryExpr>().is_some_and(|comparison| is_time(comparison.left())) {
            self.cuts.extend(Interval::from_condition(expr, TIME).cuts()?);
        } else {
            return expr.children().into_iter().try_for_each(|operand| self.add(operand, table));
        }
        Some(())
    }

    pub(super) fn add_key(&mut self, key: Key) {
        if !self.values.contains(&key) {
            self.values.push(key);
        }
    }

    /// Returns the range of times that the expressions cannot distinguish from `time`.
    pub(super) fn period_of(&self, time: i64) -> RangeInclusive<i64> {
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
}

fn is_column(expr: &Expression, name: &str) -> bool {
    expr.downcast_ref::<Column>().is_some_and(|column| column.name() == name)
}

fn is_literal(expr: &Expression, value: &ScalarValue) -> bool {
    expr.downcast_ref::<Literal>().is_some_and(|literal| literal.value() == value)
}

/// True for the time column itself.
pub(crate) fn is_time(expr: &Expression) -> bool {
    is_column(expr, TIME)
}

/// True for a span's duration as a `double`.
pub(crate) fn is_duration(expr: &Expression) -> bool {
    let cast = expr.downcast_ref::<CastExpr>();
    cast.is_some_and(|cast| *cast.cast_type() == DataType::Float64 && is_column(cast.expr(), DURATION))
}

/// If `expr` rounds the time down, returns the interval in µs at which the result may change.
fn bucket_length(expr: &Expression) -> Option<i64> {
    let call = expr.downcast_ref::<ScalarFunctionExpr>()?;
    let [length, time] = call.args() else { return None };
    let in_nanos = DataType::Timestamp(TimeUnit::Nanosecond, Some("UTC".into()));
    let keeps_time = |cast: &&CastExpr| *cast.cast_type() == in_nanos;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_end_at_buckets_and_at_comparisons() {
        let keys = Keys { values: Vec::new(), grain: Some(10), cuts: vec![13, 40] };
        let periods = [-1, 0, 12, 13, 19, 39, 40].map(|time| keys.period_of(time));
        assert_eq!(periods, [-10..=-1, 0..=9, 10..=12, 13..=19, 13..=19, 30..=39, 40..=49]);
        assert_eq!(Keys::default().period_of(5), i64::MIN..=i64::MAX);
        assert_eq!(keys.period_of(i64::MAX), i64::MAX - 7..=i64::MAX);
    }
}
