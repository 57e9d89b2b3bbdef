//! The arithmetic on dates and times in which DataFusion drops a part: the hours, the zone, or the fraction of a
//! second.
use super::comparisons::operands;
use super::intervals::{INTERVAL, in_days};
use crate::functions::simple;
use arrow::array::{AsArray, Int64Array};
use arrow::compute::kernels::cast_utils::IntervalUnit;
use arrow::datatypes::{DataType, IntervalMonthDayNanoType, TimeUnit};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::functions::datetime::to_local_time;
use datafusion::logical_expr::expr::{InSubquery, SetComparison};
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Operator, cast, lit};
use std::mem::take;
use std::sync::Arc;

const MINUTE_NANOS: i64 = 60_000_000_000;

/// Makes a time of a date to which more than whole days may be added. The sum would otherwise be a date again.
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

/// Corrects the outermost operation of an expression as it was written, and returns whether that has changed anything.
pub(super) fn correct(expr: &mut Expr, schema: &DFSchema) -> bool {
    if let Some(part) = part_of_length(expr, schema) {
        *expr = part;
        return true;
    }
    match expr {
        Expr::InSubquery(InSubquery { expr: value, subquery, .. })
        | Expr::SetComparison(SetComparison { expr: value, subquery, .. }) => {
            let listed = subquery.subquery.schema().fields().first().map(|field| field.data_type());
            **value = match (value.get_type(schema), listed) {
                (Ok(DataType::Date32), Some(local)) if is_local(local) => in_zone(take(value), local),
                (Ok(local), Some(DataType::Date32)) if is_local(&local) => to_local_time().call(vec![take(value)]),
                _ => return false,
            };
            true
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Minus, right }) => share_zone(vec![left, right], schema),
        Expr::ScalarFunction(call) => {
            matches!(call.name(), "coalesce" | "greatest" | "least" | "nullif")
                && share_zone(call.args.iter_mut().collect(), schema)
        }
        other => share_zone(operands(other), schema),
    }
}

/// True for a time in another zone than UTC.
pub(crate) fn is_local(kind: &DataType) -> bool {
    matches!(kind, DataType::Timestamp(_, Some(zone)) if !matches!(&**zone, "UTC" | "+00:00"))
}

/// Beside a local time, a date or a time without a zone is local too. DataFusion sees to that only for a text, and for
/// a time in a comparison (datafusion#25240).
fn share_zone(values: Vec<&mut Expr>, schema: &DFSchema) -> bool {
    let Some(local) = values.iter().filter_map(|value| value.get_type(schema).ok()).find(is_local) else {
        return false;
    };
    for value in values {
        if matches!(value.get_type(schema), Ok(DataType::Date32 | DataType::Timestamp(_, None))) {
            *value = in_zone(take(value), &local);
        }
    }
    true
}

fn in_zone(value: Expr, local: &DataType) -> Expr {
    cast(cast(value, DataType::Timestamp(TimeUnit::Nanosecond, None)), local.clone())
}

/// The replacement for `extract` from a length of time. DataFusion loses the fraction from 2.147 seconds on
/// (datafusion#26676, datafusion#26686), and counts the days between two times among their hours.
fn part_of_length(expr: &Expr, schema: &DFSchema) -> Option<Expr> {
    let Expr::ScalarFunction(call) = expr else { return None };
    let ("date_part", [part, length]) = (call.name(), &call.args[..]) else { return None };
    let name = part.as_literal()?.try_as_str().flatten()?.trim_matches(['\'', '"']);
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
    // Coercion may yet change the unit of the duration.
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
