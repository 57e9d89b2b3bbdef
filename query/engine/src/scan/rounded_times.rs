//! Rewrites a comparison of a rounded time as a range of the time itself, so that scans can skip the hours outside that
//! range. For example, the first of these conditions becomes the second:
//!
//! ```text
//! date_trunc('day', timestamp) = '2026-01-02'
//! timestamp >= '2026-01-02' and timestamp < '2026-01-03'
//! ```
//!
//! Both forms have the same value for every row. Only times in UTC or without a zone are rewritten.
use crate::walk::Walk;
use arrow::datatypes::{DataType, TimeUnit};
use chrono::{DateTime, Datelike, NaiveDate, NaiveTime};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::logical_expr::utils::disjunction;
use datafusion::logical_expr::{BinaryExpr, Cast, Expr, ExprSchemable, Operator, TryCast, lit};
use metlog_model::time::{DAY, HOUR, MINUTE, SECOND};

/// The first Monday after the start of 1970, in µs.
const FIRST_MONDAY: i64 = 4 * DAY;

/// The longest `IN` list that is rewritten. Each item nests the condition one level deeper.
const LISTED_MAX: usize = 100;

/// Rewrites each comparison of a rounded time with a constant, anywhere in a condition that DataFusion has simplified.
///
/// # Errors
/// Never. The `Result` is only required by the function that walks the expression.
pub(crate) fn as_ranges(condition: Expr, schema: &DFSchema) -> Result<Expr> {
    condition.replace_up(|part| {
        Ok(match part {
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
                range(left, *op, right, schema).or_else(|| range(right, op.swap()?, left, schema))
            }
            Expr::InList(test) if !test.negated && test.list.len() <= LISTED_MAX => {
                let each = test.list.iter().map(|item| range(&test.expr, Operator::Eq, item, schema));
                each.collect::<Option<Vec<Expr>>>().and_then(disjunction)
            }
            _ => None,
        })
    })
}

/// Returns the condition on a time column that is equivalent to `rounded operator constant`.
fn range(rounded: &Expr, operator: Operator, constant: &Expr, schema: &DFSchema) -> Option<Expr> {
    let nanos = nanos(constant.as_literal()?).filter(|_| rounded.try_as_col().is_none())?;
    let bound = |nanos: i128| first_reaching(rounded, i64::try_from((nanos + 999).div_euclid(1_000)).ok()?, schema);
    let (time, first_equal) = bound(nanos)?;
    let (_, first_greater) = bound(nanos + 1)?;
    let time = || time.clone();
    Some(match operator {
        Operator::GtEq => time().gt_eq(first_equal),
        Operator::Gt => time().gt_eq(first_greater),
        Operator::Lt => time().lt(first_equal),
        Operator::LtEq => time().lt(first_greater),
        Operator::Eq => time().gt_eq(first_equal).and(time().lt(first_greater)),
        Operator::NotEq => time().lt(first_equal).or(time().gt_eq(first_greater)),
        _ => return None,
    })
}

/// Returns a date or a time in nanoseconds since 1970.
fn nanos(constant: &ScalarValue) -> Option<i128> {
    let (count, nanos_each) = match constant {
        ScalarValue::Date32(days) => (days.map(i64::from), DAY * 1_000),
        ScalarValue::TimestampSecond(count, _) => (*count, 1_000_000_000),
        ScalarValue::TimestampMillisecond(count, _) => (*count, 1_000_000),
        ScalarValue::TimestampMicrosecond(count, _) => (*count, 1_000),
        ScalarValue::TimestampNanosecond(count, _) => (*count, 1),
        _ => return None,
    };
    Some(i128::from(count?) * i128::from(nanos_each))
}

/// Returns the column that `rounded` is computed from, and that column's earliest value for which `rounded` is at least
/// `micros`. For `date_trunc('day', timestamp)` and noon on 2 January, that value is the start of 3 January.
///
/// Returns `None` unless every operation on the way rounds down or changes only the type.
fn first_reaching<'e>(rounded: &'e Expr, micros: i64, schema: &DFSchema) -> Option<(&'e Expr, Expr)> {
    let kind = rounded.get_type(schema).ok().filter(is_universal)?;
    match (rounded, kind) {
        (Expr::Column(_), DataType::Timestamp(TimeUnit::Microsecond, zone)) => {
            Some((rounded, lit(ScalarValue::TimestampMicrosecond(Some(micros), zone))))
        }
        (Expr::Cast(Cast { expr: time, .. }) | Expr::TryCast(TryCast { expr: time, .. }), DataType::Date32) => {
            first_reaching(time, round_up(micros, "day")?, schema)
        }
        (Expr::Cast(cast), DataType::Timestamp(TimeUnit::Microsecond | TimeUnit::Nanosecond, _)) => {
            first_reaching(&cast.expr, micros, schema)
        }
        (Expr::ScalarFunction(call), _) => match (call.name(), &call.args[..]) {
            ("date_trunc", [unit, time]) => {
                let unit = unit.as_literal()?.try_as_str()??.to_lowercase();
                first_reaching(time, round_up(micros, &unit)?, schema)
            }
            ("to_date", [time]) => first_reaching(time, round_up(micros, "day")?, schema),
            _ => None,
        },
        _ => None,
    }
}

/// True for a date, and for a time in UTC or without a zone.
fn is_universal(kind: &DataType) -> bool {
    match kind {
        DataType::Timestamp(_, zone) => matches!(zone.as_deref(), None | Some("UTC" | "+00:00")),
        other => *other == DataType::Date32,
    }
}

/// Rounds `micros` up to the start of a `unit` of `date_trunc`, such as a day. A time that is already such a start is
/// unchanged.
fn round_up(micros: i64, unit: &str) -> Option<i64> {
    let in_steps = |length: i64, origin: i64| micros.checked_add(origin.checked_sub(micros)?.rem_euclid(length));
    let in_months = |length: i32| {
        let before = DateTime::from_timestamp_micros(micros.checked_sub(1)?)?;
        let month = ((before.year() * 12 + before.month0() as i32).div_euclid(length) + 1) * length;
        let day = NaiveDate::from_ymd_opt(month.div_euclid(12), month.rem_euclid(12) as u32 + 1, 1)?;
        Some(day.and_time(NaiveTime::MIN).and_utc().timestamp_micros())
    };
    match unit {
        "second" => in_steps(SECOND, 0),
        "minute" => in_steps(MINUTE, 0),
        "hour" => in_steps(HOUR, 0),
        "day" => in_steps(DAY, 0),
        "week" => in_steps(7 * DAY, FIRST_MONDAY),
        "month" => in_months(1),
        "quarter" => in_months(3),
        "year" => in_months(12),
        _ => None,
    }
}
