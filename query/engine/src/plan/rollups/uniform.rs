//! Decides which expressions are *uniform*: have the same value for all the rows that one rollup row combines.
//!
//! A rollup row combines the rows of one metric series for a minute or an hour, its *resolution*. So a series' name is
//! uniform, and so is `date_trunc('hour', timestamp)`. The bare `timestamp` is not.
use super::{TIME, column_name};
use crate::walk::{Walk, is_subquery};
use arrow::datatypes::{DataType, IntervalMonthDayNano, TimeUnit};
use datafusion::common::ScalarValue;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};
use metlog_catalog::rollup::{KEYS, Resolution};
use metlog_model::table::PARTITION_COLUMNS;

/// The units of `date_trunc` that are whole hours.
const WHOLE_HOURS: [&str; 6] = ["hour", "day", "week", "month", "quarter", "year"];

/// True if an expression depends only on a row's series, and on the minute or hour into which the row falls.
pub(super) fn is_uniform(expr: &Expr, resolution: Resolution) -> bool {
    let is_key = |name: &str| KEYS.contains(&name) || is_partition(name);
    let is_rounded = |time: &Expr| is_time(time) || (resolution == Resolution::Hour && is_end_of_window(time));
    depends_only_on(expr, |part| {
        column_name(part).is_some_and(is_key) || rounded(part, resolution).is_some_and(is_rounded)
    })
}

pub(super) fn is_partition(name: &str) -> bool {
    PARTITION_COLUMNS.iter().any(|(column, _)| *column == name)
}

/// True if an expression's value is determined by constants and by subexpressions for which `is_known` holds.
pub(super) fn depends_only_on(expr: &Expr, is_known: impl Fn(&Expr) -> bool) -> bool {
    let outcome = expr.walk(|expr| {
        Ok(match expr {
            _ if is_known(expr) => TreeNodeRecursion::Jump,
            _ if expr.is_volatile_node() || is_subquery(expr) => TreeNodeRecursion::Stop,
            Expr::Column(_) | Expr::OuterReferenceColumn(..) | Expr::GroupingSet(_) => TreeNodeRecursion::Stop,
            _ => TreeNodeRecursion::Continue,
        })
    });
    outcome.is_ok_and(|outcome| outcome != TreeNodeRecursion::Stop)
}

/// True for a call that rounds the time down to a multiple of the resolution.
pub(super) fn is_bucket_of_time(expr: &Expr, resolution: Resolution) -> bool {
    rounded(expr, resolution).is_some_and(is_time)
}

/// If `expr` rounds a time down to a multiple of the resolution, returns the time that is rounded.
fn rounded(expr: &Expr, resolution: Resolution) -> Option<&Expr> {
    let Expr::ScalarFunction(call) = expr else { return None };
    let [Expr::Literal(length, _), time] = call.args.as_slice() else { return None };
    let is_multiple = match (call.name(), length) {
        ("date_bin" | "time_bucket", ScalarValue::IntervalMonthDayNano(Some(length))) => {
            length.nanoseconds % (resolution.micros() * 1_000) == 0
        }
        ("date_trunc", unit) => unit.try_as_str().flatten().map(str::to_lowercase).is_some_and(|unit| {
            WHOLE_HOURS.contains(&unit.as_str()) || (unit == "minute" && resolution == Resolution::Minute)
        }),
        _ => false,
    };
    is_multiple.then_some(time)
}

/// Strips the casts that change neither a time nor its zone. A cast to another zone must stay, since that zone's hours
/// may start at half past in UTC.
fn uncast(expr: &Expr) -> &Expr {
    let Expr::Cast(cast) = expr else { return expr };
    match cast.field.data_type() {
        DataType::Timestamp(TimeUnit::Microsecond | TimeUnit::Nanosecond, zone)
            if matches!(zone.as_deref(), None | Some("UTC" | "+00:00")) =>
        {
            uncast(&cast.expr)
        }
        _ => expr,
    }
}

fn is_time(expr: &Expr) -> bool {
    column_name(uncast(expr)) == Some(TIME)
}

/// True for `timestamp - interval '1 microsecond'`. A metric row's `timestamp` is the end of the period that the row
/// measures, so this is the last instant within that period.
fn is_end_of_window(expr: &Expr) -> bool {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Minus, right }) = uncast(expr) else { return false };
    let microsecond = ScalarValue::IntervalMonthDayNano(Some(IntervalMonthDayNano::new(0, 0, 1_000)));
    is_time(left) && right.as_literal() == Some(&microsecond)
}
