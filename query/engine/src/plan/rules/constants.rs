//! Rules for comparisons in which DataFusion would misread a constant. The column `dt` holds each row's day.
//!
//! | comparison | treatment |
//! |---|---|
//! | `dt < '2026-3-1'` | the day is respelled as `'2026-03-01'`, since `dt` is text |
//! | `dt > '202612'` | an error, since that text does not sort among the days |
//! | `dt = '2026-12'` | an error, since it would leave out the days of that month |
//! | a date `= 20261228` | an error, since the number would count days since 1970 |
//! | `payload -> 'a' = 'x'` | an error, since `->` gives JSON, in which a string has quotes |
use crate::plan::meaning::Scope;
use crate::plan::operands::{compared, text};
use crate::plan::refused;
use arrow::datatypes::DataType;
use chrono::NaiveDate;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::logical_expr::{Between, BinaryExpr, Expr, ExprSchemable, Operator, lit};

/// Rewrites the outermost operation of an expression before type coercion. Returns true if anything changed.
pub(super) fn apply(expr: &mut Expr, schema: &DFSchema, scope: &Scope) -> Result<bool> {
    let misses_days = misses_days_of_period(expr);
    let values = compared(expr);
    let is_date = |value: &Expr| matches!(value.get_type(schema), Ok(DataType::Date32));
    if values.iter().any(|value| is_unquoted_date(value)) && values.iter().any(|value| is_date(value)) {
        return Err(refused("comparing a date with a number", "put the date in quotes, as in '2026-12-28'").into());
    }
    if values.iter().any(|value| is_json(value)) {
        let texts: Vec<&str> = values.iter().filter_map(|value| text(value)).collect();
        let never_matches = |text: &str| !text.is_empty() && serde_json::from_str::<serde_json::Value>(text).is_err();
        if !texts.is_empty() && texts.into_iter().all(never_matches) {
            return Err(refused("comparing the JSON that -> gives with a plain text", "use ->>").into());
        }
    }
    let respelled = |value: &Expr| text(value).and_then(respelled_day);
    let is_misspelt =
        |value: &Expr| text(value).is_some_and(|day| !sorts_among_days(day) && respelled_day(day).is_none());
    if values.iter().any(|value| is_misspelt(value)) && constants_meet_only_days(&values, scope) {
        let instead = "write a day as '2026-12-28', and compare a time with timestamp";
        return Err(refused("comparing dt with a text that is not a day, a month or a year", instead).into());
    }
    if misses_days && constants_meet_only_days(&values, scope) {
        let instead = "write dt LIKE '2026-12%', or dt >= '2026-12' AND dt < '2027-01'";
        return Err(refused("comparing dt with a month or a year in this way", instead).into());
    }
    let has_days = values.iter().any(|value| respelled(value).is_some()) && constants_meet_only_days(&values, scope);
    for value in values.into_iter().filter(|_| has_days) {
        if let Some(day) = respelled(value) {
            *value = lit(day);
        }
    }
    Ok(has_days)
}

/// True if the constants among these operands are compared with `dt`, and with no other column. The first operand is
/// compared with each of the others. So in `payload in ('20261228', dt)`, the constant is compared with `payload`, and
/// is not a day.
fn constants_meet_only_days(operands: &[&mut Expr], scope: &Scope) -> bool {
    let Some((first, others)) = operands.split_first() else { return false };
    if first.as_literal().is_none() {
        return scope.source_of(first).is_day();
    }
    let mut columns = others.iter().filter(|other| other.as_literal().is_none()).peekable();
    columns.peek().is_some() && columns.all(|column| scope.source_of(column).is_day())
}

/// True for a year, a month or a day in the format of `dt`.
fn sorts_among_days(text: &str) -> bool {
    let form = text.replace(|letter: char| letter.is_ascii_digit(), "0");
    matches!(form.as_str(), "" | "0000" | "0000-00" | "0000-00-00")
}

/// True if a comparison has a month or a year that is meant to include its days, although they sort after it.
fn misses_days_of_period(comparison: &mut Expr) -> bool {
    let is_period = |value: &Expr| text(value).is_some_and(|it| matches!(it.len(), 4 | 7) && sorts_among_days(it));
    match comparison {
        Expr::BinaryExpr(BinaryExpr { op: Operator::Lt | Operator::Gt, .. }) => false,
        Expr::BinaryExpr(BinaryExpr { op: Operator::LtEq, right: last, .. })
        | Expr::BinaryExpr(BinaryExpr { op: Operator::GtEq, left: last, .. })
        | Expr::Between(Between { high: last, .. }) => is_period(last),
        // In `'2026-12-28' in (dt, '1999')`, only the first constant is compared with `dt`.
        other => match &compared(other)[..] {
            [first, ..] if first.as_literal().is_some() => is_period(first),
            values => values.iter().any(|value| is_period(value)),
        },
    }
}

/// True for an unquoted `20261228` or `2026-12-28`. Either is an integer, which would be read as days since 1970.
fn is_unquoted_date(value: &Expr) -> bool {
    match value {
        Expr::Literal(ScalarValue::Int64(Some(10_000_000..=99_999_999)), _) => true,
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Minus, .. }) => {
            matches!(left.as_literal(), Some(ScalarValue::Int64(Some(1_000..=9_999)))) || is_unquoted_date(left)
        }
        _ => false,
    }
}

fn is_json(value: &Expr) -> bool {
    matches!(value, Expr::ScalarFunction(call) if call.name() == "json_get_json")
}

/// Returns a day, or the day's midnight, in the format of `dt`. Returns `None` if `written` already has that format, or
/// is not a day.
fn respelled_day(written: &str) -> Option<String> {
    let (day, time) = written.split_once([' ', 'T']).unwrap_or((written, ""));
    let starts_with_year = day.bytes().take(4).all(|byte| byte.is_ascii_digit());
    let is_midnight = time.chars().all(|letter| "0:.+Z".contains(letter));
    if !starts_with_year || !is_midnight {
        return None;
    }
    let parse = |format: &str| NaiveDate::parse_from_str(day, format).ok();
    let day = ["%Y-%m-%d", "%Y/%m/%d", "%Y%m%d"].into_iter().find_map(parse)?.to_string();
    (day != written).then_some(day)
}
