//! Rules that keep arithmetic on decimals exact.
//!
//! | expression | rule |
//! |---|---|
//! | a decimal `* 1.19` | the constant is a decimal; DataFusion would make both operands doubles |
//! | a decimal `/ 3` | the quotient has at least twelve places |
//! | `'5e-05'::decimal(18, 9)` | a text may have an exponent |
use crate::functions::operators::exponents;
use crate::plan::operands::{chosen, compared};
use crate::walk::Walk;
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::{BinaryExpr, Cast, Expr, ExprSchemable, Operator, TryCast, cast};
use std::mem::take;

/// The least places of a dividend. Arrow gives the quotient four more.
const DIVIDEND_PLACES: i8 = 8;
/// The digits of the longest 64-bit integer.
const INTEGER_DIGITS: u8 = 20;

/// Rewrites the outermost operation of an expression before type coercion. Returns true if anything changed.
pub(super) fn apply(expr: &mut Expr, schema: &DFSchema) -> bool {
    match expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if op.is_numerical_operators() => {
            read_constants(vec![left, right], schema) | (*op == Operator::Divide && add_places(left, right, schema))
        }
        other => read_constants(chosen(other), schema) | read_constants(compared(other), schema),
    }
}

/// If one of `values` is a decimal, reads the constants among the others as decimals. Returns true if there were any.
pub(super) fn read_constants(values: Vec<&mut Expr>, schema: &DFSchema) -> bool {
    let is_float = |part: &Expr| Ok(matches!(part, Expr::Literal(ScalarValue::Float64(_), _)));
    if !values.iter().any(|value| value.has_node(is_float).unwrap_or(false))
        || !values.iter().any(|value| value.get_type(schema).is_ok_and(|kind| kind.is_decimal()))
    {
        return false;
    }

    let mut has_changed = false;
    for value in values {
        let mut constants = Vec::new();
        if is_exact(value, schema, &mut constants) {
            for (constant, kind) in constants {
                // Unlike another literal, a cast leaves the name of the result's column as it is.
                *constant = cast(take(constant), kind);
                has_changed = true;
            }
        }
    }
    has_changed
}

/// True if `value` would be exact, were its constants decimals, as in `quantity * (1 + 0.19)`. Adds each of these
/// constants to `found`, with the type that holds it.
fn is_exact<'e>(value: &'e mut Expr, schema: &DFSchema, found: &mut Vec<(&'e mut Expr, DataType)>) -> bool {
    if let Expr::Literal(ScalarValue::Float64(Some(number)), _) = *value {
        return type_of(number).map(|kind| found.push((value, kind))).is_some();
    }
    if !chosen(value).is_empty() {
        return chosen(value).into_iter().all(|result| is_exact(result, schema, found));
    }
    match value {
        Expr::Negative(operand) => is_exact(operand, schema, found),
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Plus | Operator::Minus | Operator::Multiply, right }) => {
            is_exact(left, schema, found) && is_exact(right, schema, found)
        }
        other => other.get_type(schema).is_ok_and(|kind| kind.is_integer() || kind.is_decimal() || kind.is_null()),
    }
}

/// Returns the narrowest decimal type for a constant. Returns `None` if it has more digits than a double is sure to
/// have kept as they were written.
fn type_of(constant: f64) -> Option<DataType> {
    let written = constant.abs().to_string();
    let (whole, fraction) = written.split_once('.').unwrap_or((&written, ""));
    let digits = whole.trim_start_matches('0').len() + fraction.len();
    (constant.is_finite() && digits <= f64::DIGITS as usize)
        .then(|| DataType::Decimal128(digits.max(1) as u8, fraction.len() as i8))
}

/// Widens the dividend of a division of decimals. Otherwise `0.01 / 70000` would be 0. Returns true if it did so.
fn add_places(dividend: &mut Expr, divisor: &Expr, schema: &DFSchema) -> bool {
    let Some(divisor) = divisor.get_type(schema).ok().filter(|kind| kind.is_integer() || kind.is_decimal()) else {
        return false;
    };
    let whole_digits = match dividend.get_type(schema) {
        Ok(DataType::Decimal128(digits, places @ 0..DIVIDEND_PLACES)) => digits.saturating_sub(places.unsigned_abs()),
        Ok(kind) if kind.is_integer() && divisor.is_decimal() => INTEGER_DIGITS,
        _ => return false,
    };

    let digits = DECIMAL128_MAX_PRECISION.min(whole_digits + DIVIDEND_PLACES.unsigned_abs());
    *dividend = cast(take(dividend), DataType::Decimal128(digits, DIVIDEND_PLACES));
    true
}

/// Lets a cast of a text to a decimal read an exponent. Types must already be coerced.
pub(super) fn read_exponent(mut expr: Expr, schema: &DFSchema) -> Transformed<Expr> {
    let (Expr::Cast(Cast { expr: text, field }) | Expr::TryCast(TryCast { expr: text, field })) = &mut expr else {
        return Transformed::no(expr);
    };
    let is_done = matches!(&**text, Expr::ScalarFunction(call) if call.name() == exponents::NAME);
    if is_done || !field.data_type().is_decimal() || !text.get_type(schema).is_ok_and(|kind| kind.is_string()) {
        return Transformed::no(expr);
    }

    **text = exponents::function().call(vec![cast(take(&mut **text), DataType::Utf8)]);
    Transformed::yes(expr)
}
