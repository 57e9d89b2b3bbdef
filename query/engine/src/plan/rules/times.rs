//! Rules that keep dates and times from losing their hours, their zone or the fraction of a second.
//!
//! A *local time* is a timestamp in a zone other than UTC, such as `timestamp AT TIME ZONE 'Asia/Tokyo'`. A *length* is
//! an interval or a duration.
//!
//! | expression | rule |
//! |---|---|
//! | a date `+ interval '1 hour'` | the sum is a timestamp, not a date |
//! | a local time `>` a date | the date is read in the same zone |
//! | a local time `::timestamp` | the result is what the zone's clocks show |
//! | `coalesce(a local time, now())` | the result is in the local zone |
//! | `timestamp '2019-01-22 00:28'` | the seconds may be left out |
//! | `extract(epoch from a - b)` | the fraction of a second is kept |
use super::intervals::{INTERVAL, in_days};
use crate::functions::operators::seconds;
use crate::functions::simple;
use crate::plan::meaning::Scope;
use crate::plan::operands::{chosen, compared, is_local, text};
use crate::plan::refused;
use arrow::array::{AsArray, Int64Array};
use arrow::compute::kernels::cast_utils::IntervalUnit;
use arrow::datatypes::{DataType, IntervalMonthDayNanoType, TimeUnit};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::functions::datetime::to_local_time;
use datafusion::logical_expr::expr::{InSubquery, SetComparison};
use datafusion::logical_expr::{
    BinaryExpr, Cast, Expr, ExprSchemable, LogicalPlan, Operator, Projection, TryCast, Union, cast, lit, try_cast,
};
use std::borrow::Cow;
use std::mem::take;
use std::sync::Arc;

const MINUTE_NANOS: i64 = 60_000_000_000;

/// Casts `date` to a timestamp if `length` may not be whole days. Otherwise the sum would be a date, and lose the
/// hours.
pub(super) fn keep_hours(date: &mut Expr, length: &Expr, schema: &DFSchema) {
    let is_whole =
        matches!(length.as_literal(), Some(ScalarValue::IntervalMonthDayNano(Some(it))) if it.nanoseconds == 0);
    if !is_whole
        && matches!(length.get_type(schema), Ok(DataType::Interval(_) | DataType::Duration(_)))
        && matches!(date.get_type(schema), Ok(DataType::Date32))
    {
        *date = cast(take(date), DataType::Timestamp(TimeUnit::Microsecond, None));
    }
}

/// Rewrites the outermost operation of an expression before type coercion. Returns true if anything changed.
pub(super) fn apply(expr: &mut Expr, schema: &DFSchema, scope: &Scope) -> Result<bool> {
    if let Some(part) = part_of_length(expr, schema) {
        *expr = part;
        return Ok(true);
    }
    Ok(match expr {
        Expr::Cast(Cast { expr: value, field }) | Expr::TryCast(TryCast { expr: value, field }) => {
            keep_clock(value, field.data_type(), schema, scope)
        }
        Expr::InSubquery(InSubquery { expr: value, subquery, .. })
        | Expr::SetComparison(SetComparison { expr: value, subquery, .. }) => {
            let listed = subquery.subquery.schema().fields().first().map(|field| field.data_type());
            **value = match (value.get_type(schema), listed) {
                (Ok(DataType::Date32), Some(local)) if is_local(local) => {
                    in_zone(take(value), &DataType::Date32, local, scope)
                }
                (Ok(local), Some(DataType::Date32)) if is_local(&local) => to_local_time().call(vec![take(value)]),
                _ => return Ok(false),
            };
            true
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Minus, right }) => {
            share_zone(vec![left, right], schema, scope)
        }
        Expr::ScalarFunction(call) if call.name() == "make_array" || call.name().starts_with("array_") => {
            share_zone(call.args.iter_mut().collect(), schema, scope)
        }
        other => {
            choose_zone(other, schema)?
                | share_zone(chosen(other), schema, scope)
                | share_zone(compared(other), schema, scope)
        }
    })
}

/// Prepares the operand of a cast that adds or removes a local zone. Returns true if anything changed.
///
/// A time without a zone is taken to be local already, so one that is known to be in UTC must get that zone first. A
/// local time that loses its zone would become the time in UTC.
fn keep_clock(value: &mut Expr, to: &DataType, schema: &DFSchema, scope: &Scope) -> bool {
    if !matches!(to, DataType::Timestamp(..)) {
        return false;
    }
    *value = match value.get_type(schema) {
        Ok(DataType::Timestamp(_, None)) if is_local(to) && scope.source_of(value).is_in_utc => {
            cast(take(value), DataType::Timestamp(TimeUnit::Nanosecond, Some("+00:00".into())))
        }
        Ok(from) if is_local(&from) && lacks_zone(to) => to_local_time().call(vec![take(value)]),
        _ => return false,
    };
    true
}

/// Gives a choice among local times and times in UTC, such as `greatest(local, now())`, the local zone. Returns true if
/// anything changed.
///
/// # Errors
/// If the choice seems to give each row its own zone, which a column cannot have.
fn choose_zone(choice: &mut Expr, schema: &DFSchema) -> Result<bool> {
    let is_case = matches!(choice, Expr::Case(_));
    let zoned = |value: &Expr| match value.get_type(schema) {
        Ok(DataType::Timestamp(_, Some(zone))) => Some(DataType::Timestamp(TimeUnit::Nanosecond, Some(zone))),
        _ => None,
    };
    let values = chosen(choice);
    let Some(local) = values.iter().filter_map(|value| zoned(value)).find(is_local) else { return Ok(false) };

    let mut has_changed = false;
    for value in values {
        let Some(other) = zoned(value).filter(|kind| *kind != local) else { continue };
        if is_local(&other) || (is_case && value.any_column_refs()) {
            let instead = "apply AT TIME ZONE to the result, or to_local_time(…) to each time";
            return Err(refused("a choice among times in different zones", instead).into());
        }
        *value = cast(take(value), local.clone());
        has_changed = true;
    }
    Ok(has_changed)
}

/// If one of `values` is a local time, reads the dates and zoneless times among the others in the same zone, even
/// inside lists. Rows such as `(a, b)` are handled column by column. Returns true if anything changed.
fn share_zone(values: Vec<&mut Expr>, schema: &DFSchema, scope: &Scope) -> bool {
    let local = values.iter().find_map(|value| local_type(&value.get_type(schema).ok()?));
    let mut has_changed = false;
    let mut rows = Vec::new();
    for value in values {
        if let Some(local) = &local
            && let Some(kind) = value.get_type(schema).ok().filter(lacks_zone)
        {
            *value = in_zone(take(value), &kind, local, scope);
            has_changed = true;
        } else if let Expr::ScalarFunction(call) = value
            && call.name() == "struct"
        {
            rows.push(call.args.iter_mut());
        }
    }
    for _ in 0..rows.first().map_or(0, ExactSizeIterator::len) {
        has_changed |= share_zone(rows.iter_mut().filter_map(Iterator::next).collect(), schema, scope);
    }
    has_changed
}

/// Applies [`share_zone`] to each column of a union. Rebuilding the union also picks up the types that other rules have
/// changed.
pub(super) fn share_zone_in_union(node: LogicalPlan, outer: &Scope) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::Union(union) = &node else { return Ok(Transformed::no(node)) };
    let zone = |at: usize| union.inputs.iter().find_map(|input| local_type(input.schema().field(at).data_type()));
    let zones: Vec<Option<DataType>> = (0..union.schema.fields().len()).map(zone).collect();
    if zones.iter().all(Option::is_none) {
        return Ok(Transformed::no(node));
    }
    let mut inputs = Vec::new();
    for input in &union.inputs {
        let mut scope = Scope::within(outer);
        scope.add(LogicalPlan::clone(input));
        let columns = input.schema().iter().zip(&zones).map(|((table, field), zone)| match zone {
            Some(local) if lacks_zone(field.data_type()) => {
                let time = in_zone(Expr::from((table, field)), field.data_type(), local, &scope);
                time.alias_qualified(table.cloned(), field.name())
            }
            _ => Expr::from((table, field)),
        });
        inputs.push(Arc::new(LogicalPlan::Projection(Projection::try_new(columns.collect(), Arc::clone(input))?)));
    }
    Ok(Transformed::yes(LogicalPlan::Union(Union::try_new_with_loose_types(inputs)?)))
}

/// Returns the item type of a list, or any other type unchanged.
fn item_type(kind: &DataType) -> &DataType {
    if let DataType::List(item) = kind { item.data_type() } else { kind }
}

fn local_type(kind: &DataType) -> Option<DataType> {
    Some(item_type(kind).clone()).filter(is_local)
}

fn lacks_zone(kind: &DataType) -> bool {
    matches!(item_type(kind), DataType::Date32 | DataType::Timestamp(_, None))
}

/// Casts a value of type `kind` to the `local` timestamp type, keeping the wall-clock time unless the value is known to
/// be in UTC. A list is cast item by item.
fn in_zone(value: Expr, kind: &DataType, local: &DataType, scope: &Scope) -> Expr {
    let like_value = |time: DataType| if kind.is_nested() { DataType::new_list(time, true) } else { time };
    let is_in_utc = *item_type(kind) != DataType::Date32 && scope.source_of(&value).is_in_utc;
    let time = DataType::Timestamp(TimeUnit::Nanosecond, is_in_utc.then(|| "+00:00".into()));
    cast(cast(value, like_value(time)), like_value(local.clone()))
}

/// Adds the missing seconds to a text such as `'2019-01-22 00:28+01'`, where `expr` converts that text to a time or a
/// date without a format.
pub(super) fn add_seconds(mut expr: Expr, schema: &DFSchema) -> Transformed<Expr> {
    let Some(value) = read_as_time(&mut expr) else { return Transformed::no(expr) };
    let is_completed = matches!(&*value, Expr::ScalarFunction(call) if call.name() == seconds::NAME);
    *value = match text(value).map(seconds::completed) {
        Some(Cow::Owned(constant)) => lit(constant),
        None if !is_completed && matches!(value.get_type(schema), Ok(DataType::Utf8)) => {
            seconds::function().call(vec![Expr::clone(value)])
        }
        _ => return Transformed::no(expr),
    };
    Transformed::yes(expr)
}

/// Returns the value that a cast, or a call without a format, converts to a time or a date.
fn read_as_time(conversion: &mut Expr) -> Option<&mut Expr> {
    match conversion {
        Expr::Cast(Cast { expr: value, field }) | Expr::TryCast(TryCast { expr: value, field }) => {
            matches!(field.data_type(), DataType::Timestamp(..) | DataType::Date32).then_some(&mut **value)
        }
        Expr::ScalarFunction(call) if call.args.len() == 1 => {
            let is_parser = matches!(call.name(), "to_date" | "to_unixtime") || call.name().starts_with("to_timestamp");
            call.args.first_mut().filter(|_| is_parser)
        }
        _ => None,
    }
}

/// Converts the text column `dt`, a row's day, to a date with `try_cast`, where the query casts it or compares it with
/// a date. Returns true if anything changed.
///
/// A plain cast from text counts as an expression that can fail, and a condition with such a cast is kept above joins
/// and aggregates. But `dt` is always a valid day, so `try_cast` gives the same result and lets the condition reach the
/// scan.
pub(super) fn read_days(expr: &mut Expr, schema: &DFSchema, scope: &Scope) -> bool {
    let is_day = |value: &Expr| matches!(value.get_type(schema), Ok(DataType::Utf8)) && scope.source_of(value).is_day();
    if let Expr::Cast(Cast { expr: value, field }) = expr
        && *field.data_type() == DataType::Date32
        && is_day(value)
    {
        *expr = try_cast(take(&mut **value), DataType::Date32);
        return true;
    }
    let values = compared(expr);
    let is_date = |value: &Expr| matches!(value.get_type(schema), Ok(DataType::Date32));
    let is_needed = values.iter().any(|value| is_date(value))
        && values.iter().any(|value| is_day(value))
        && values.iter().all(|value| is_date(value) || is_day(value));
    for day in values.into_iter().filter(|value| is_needed && is_day(value)) {
        *day = try_cast(take(day), DataType::Date32);
    }
    is_needed
}

/// Returns a replacement for `extract` from a duration or an interval. DataFusion loses the fraction of a second for
/// lengths of 2.147 seconds or more (datafusion#26676, datafusion#26686). It also includes the days in the hours: if
/// two times are two days apart, the `hour` of their difference is 48.
fn part_of_length(expr: &Expr, schema: &DFSchema) -> Option<Expr> {
    let Expr::ScalarFunction(call) = expr else { return None };
    let ("date_part", [part, length]) = (call.name(), &call.args[..]) else { return None };
    let name = text(part)?.trim_matches(['\'', '"']);
    let interval = match length.get_type(schema).ok()? {
        DataType::Duration(unit) if name.eq_ignore_ascii_case("epoch") => return Some(seconds(length.clone(), unit)),
        DataType::Duration(_) => in_days(cast(length.clone(), INTERVAL)),
        DataType::Interval(_) => length.clone(),
        _ => return None,
    };
    Some(match name.parse().ok()? {
        IntervalUnit::Nanosecond => nanos_of_minute(interval),
        IntervalUnit::Microsecond => cast(nanos_of_minute(interval) / lit(1_000_i64), DataType::Int32),
        IntervalUnit::Millisecond => cast(nanos_of_minute(interval) / lit(1_000_000_i64), DataType::Int32),
        _ => call.func.call(vec![part.clone(), interval]),
    })
}

fn seconds(duration: Expr, unit: TimeUnit) -> Expr {
    let per_second: f64 = match unit {
        TimeUnit::Second => 1.0,
        TimeUnit::Millisecond => 1e3,
        TimeUnit::Microsecond => 1e6,
        TimeUnit::Nanosecond => 1e9,
    };
    // Fix the unit with a cast, because type coercion may still change the duration's type.
    cast(cast(duration, DataType::Duration(unit)), DataType::Float64) / lit(per_second)
}

fn nanos_of_minute(interval: Expr) -> Expr {
    let function = simple::function("nanos_of_minute", vec![INTERVAL], DataType::Int64, |arguments| {
        let intervals = arguments[0].as_primitive::<IntervalMonthDayNanoType>();
        let nanos: Int64Array = intervals.unary(|interval| interval.nanoseconds % MINUTE_NANOS);
        Ok(Arc::new(nanos))
    });
    function.call(vec![interval])
}
