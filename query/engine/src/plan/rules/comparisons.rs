//! Rules for comparing text with integers, where DataFusion would cast the text to an integer and fail.
//!
//! | comparison | meaning |
//! |---|---|
//! | `fields['took'] > 1` | the text is read as a number, which may have a fraction |
//! | `severity = 'error'` | the severity's name stands for its number |
use super::integers::is_integer;
use crate::error::{Error, ErrorKind};
use crate::functions::simple;
use crate::plan::meaning::Scope;
use crate::plan::operands;
use arrow::array::{AsArray, StringArray};
use arrow::datatypes::DataType;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::logical_expr::expr::{InSubquery, SetComparison};
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlanBuilder, Operator, cast, lit};
use metlog_model::wire::Severity;
use std::borrow::Cow;
use std::sync::Arc;

/// A decimal type that holds every 64-bit integer exactly, and also a fraction.
const EXACT: DataType = DataType::Decimal128(38, 18);

/// The smallest non-zero magnitude that [`EXACT`] holds.
const EXACT_MIN: f64 = 1e-18;
/// A magnitude that exceeds every 64-bit integer, and that [`EXACT`] still holds.
const EXACT_MAX: f64 = 9e19;

/// Rewrites the outermost operation of an expression before type coercion. Returns true if anything changed.
pub(super) fn apply(node: &mut Expr, schema: &DFSchema, scope: &Scope) -> Result<bool> {
    // A comparison with a subquery's rows is handled here. For any other operation, find the operator by which a
    // severity's name would be compared.
    let operator = match node {
        Expr::InSubquery(InSubquery { expr: value, subquery, .. })
        | Expr::SetComparison(SetComparison { expr: value, subquery, .. }) => {
            let columns = subquery.subquery.schema();
            if is_coarse(value, schema) && columns.fields().len() == 1 {
                let mut listed = Expr::from(columns.qualified_field(0));
                if read_as_number(&mut listed, EXACT, columns) {
                    let numbers =
                        LogicalPlanBuilder::from(Arc::clone(&subquery.subquery)).project([listed.alias("number")])?;
                    subquery.subquery = Arc::new(numbers.build()?);
                    return Ok(true);
                }
            }
            let has_integers = columns.iter().next().is_some_and(|column| is_coarse(&Expr::from(column), columns));
            return Ok(has_integers && read_as_number(value, EXACT, schema));
        }
        Expr::BinaryExpr(binary) => binary.op,
        Expr::Between(test) => {
            // Worse severities have lower numbers, so the lower bound must be the worse one. Reversed bounds would
            // match nothing. Treat them as `>=`, for which `number_severity` returns an error that explains the order.
            let bounds = severity_named(&test.low).zip(severity_named(&test.high));
            let is_reversed = bounds.is_some_and(|(low, high)| low.number() > high.number());
            if is_reversed { Operator::GtEq } else { Operator::LtEq }
        }
        _ => Operator::Eq,
    };
    let mut values = operands::compared(node);
    let mut has_changed = values.iter_mut().fold(false, |any, value| any | with_default(value, schema));
    let integers: Vec<&Expr> = values.iter().map(|value| &**value).filter(|value| is_coarse(value, schema)).collect();
    if integers.is_empty() {
        return Ok(has_changed);
    }
    let is_unknown = |text: &&str| text.starts_with(char::is_alphabetic) && Severity::find(text).is_none();
    if let Some(word) = values.iter().filter_map(|value| operands::text(value)).find(is_unknown)
        && integers.iter().any(|integer| scope.source_of(integer).is_severity())
    {
        let names = Severity::NAMES.map(|(severity, _)| severity.name()).join(", ");
        let message = format!("'{word}' is not a severity: write {names}, or a number from 0 to 7");
        return Err(Error::new(ErrorKind::Sql, message).into());
    }
    let has_severity = values.iter().any(|value| severity_named(value).is_some())
        && integers.iter().all(|integer| scope.source_of(integer).may_be_severity());
    // Prefer doubles where they are exact. They are faster than decimals, and an object's search index stores numeric
    // fields as doubles, so it can answer the comparison.
    let kind = if integers.iter().all(|it| fits_double(it, schema)) { DataType::Float64 } else { EXACT };
    for (at, value) in values.into_iter().enumerate() {
        let operator = operator.swap().filter(|_| at == 0).unwrap_or(operator);
        has_changed |= has_severity && number_severity(operator, value)?;
        has_changed |= read_as_number(value, kind.clone(), schema);
    }
    Ok(has_changed)
}

/// True for an integer, or a decimal with few digits, such as `rank() + 1`. Such a type is *coarse*: DataFusion would
/// cast a text that is compared with the value to this type, which cannot hold every fraction.
fn is_coarse(expr: &Expr, schema: &DFSchema) -> bool {
    expr.get_type(schema).is_ok_and(|kind| kind.is_integer() || matches!(kind, DataType::Decimal128(..=21, ..=17)))
}

/// Reads the text arguments of a call such as `coalesce(fields['took'], 0)` as numbers. Returns true if there were any.
fn with_default(value: &mut Expr, schema: &DFSchema) -> bool {
    let Expr::ScalarFunction(call) = value else { return false };
    matches!(call.name(), "coalesce" | "greatest" | "least" | "nvl" | "nullif")
        && call.args.iter().any(|argument| is_integer(argument, schema))
        && call.args.iter_mut().map(|argument| usize::from(read_as_number(argument, EXACT, schema))).sum::<usize>() > 0
}

/// Casts `value` to `kind` if it is text, and returns true if so. A literal is left alone, because `pid = '7'` must
/// stay a comparison of integers.
fn read_as_number(value: &mut Expr, kind: DataType, schema: &DFSchema) -> bool {
    let is_text = value.as_literal().is_none() && value.get_type(schema).is_ok_and(|from| from.is_string());
    if is_text {
        let text = std::mem::take(value);
        *value = cast(if kind == EXACT { in_digits(text) } else { text }, kind);
    }
    is_text
}

/// Builds a call that respells the numbers that Arrow cannot cast to [`EXACT`], such as `5e-05`. Numbers out of range
/// are clamped, which keeps their order relative to every integer.
fn in_digits(text: Expr) -> Expr {
    let function = simple::function("in_digits", vec![DataType::Utf8], DataType::Utf8, |arguments| {
        let texts = arguments[0].as_string::<i32>().iter();
        Ok(Arc::new(texts.map(|text| text.map(digits)).collect::<StringArray>()))
    });
    function.call(vec![text])
}

fn digits(text: &str) -> Cow<'_, str> {
    let Ok(number) = text.parse::<f64>() else { return text.into() };
    let held = if number == 0.0 { number } else { number.abs().clamp(EXACT_MIN, EXACT_MAX).copysign(number) };
    if held != number || text.contains(['e', 'E']) { held.to_string().into() } else { text.into() }
}

/// True if a double represents every value of `integer` exactly, and no other integer rounds to the same double.
fn fits_double(integer: &Expr, schema: &DFSchema) -> bool {
    match integer {
        Expr::Literal(ScalarValue::Int64(Some(value)), _) => value.unsigned_abs() < 1 << f64::MANTISSA_DIGITS,
        _ => integer.get_type(schema).is_ok_and(|kind| kind.primitive_width() <= Some(4)),
    }
}

fn severity_named(expr: &Expr) -> Option<Severity> {
    let text = operands::text(expr)?;
    text.starts_with(char::is_alphabetic).then(|| Severity::find(text))?
}

/// Replaces a severity's name with its number, and returns true if `other` was such a name. `>` and `>=` are errors,
/// because users expect them to mean "worse", but worse severities have lower numbers.
fn number_severity(operator: Operator, other: &mut Expr) -> Result<bool> {
    let Some(severity) = severity_named(other) else { return Ok(false) };
    if matches!(operator, Operator::Gt | Operator::GtEq) {
        let name = severity.name();
        let number = severity.number();
        let message = format!(
            "worse severities have lower numbers: write severity <= '{name}' for {name} and worse, \
             or compare with its number, {number}"
        );
        return Err(Error::new(ErrorKind::Sql, message).into());
    }
    *other = lit(i32::from(severity.number()));
    Ok(true)
}
