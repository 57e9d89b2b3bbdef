//! Comparisons of a text with integers, in which DataFusion would cast the text to an integer and fail.
//!
//! In `fields['took'] > 1` the text may have a fraction, and in `severity = 'error'` it is a name.
use crate::error::{Error, ErrorKind};
use arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::logical_expr::{BinaryExpr, Case, Expr, ExprSchemable, Operator, cast, lit};
use metlog_model::wire::Severity;

/// Holds every 64-bit integer, and a fraction.
const EXACT: DataType = DataType::Decimal128(38, 18);

/// Corrects an expression as it was written. Once its types are coerced, these casts look like the user's own.
///
/// # Errors
/// If a comparison with the name of a severity probably means the opposite of what was intended.
pub(crate) fn before_coercion(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    expr.transform_up(|mut node| {
        let has_changed = match &mut node {
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op.swap().filter(|_| is_comparison(*op)) {
                Some(swapped) => {
                    let has_default = with_default(left, schema) | with_default(right, schema);
                    correct(left, *op, vec![right], schema)?
                        || correct(right, swapped, vec![left], schema)?
                        || has_default
                }
                None => false,
            },
            Expr::Between(test) => {
                // The lower bound is the worse severity, and the other way round nothing would be between them.
                let is_reversed = severity_named(&test.low)
                    .zip(severity_named(&test.high))
                    .is_some_and(|(low, high)| low.number() > high.number());
                let operator = if is_reversed { Operator::GtEq } else { Operator::LtEq };
                with_default(&mut test.expr, schema)
                    | correct(&mut test.expr, operator, vec![&mut test.low, &mut test.high], schema)?
            }
            Expr::InList(test) => correct(&mut test.expr, Operator::Eq, test.list.iter_mut().collect(), schema)?,
            Expr::Case(Case { expr: Some(value), when_then_expr: arms, .. }) => {
                correct(value, Operator::Eq, arms.iter_mut().map(|(when, _)| &mut **when).collect(), schema)?
            }
            Expr::InSubquery(test) => {
                let columns = test.subquery.subquery.schema();
                let has_integers = columns.fields().first().is_some_and(|field| field.data_type().is_integer());
                has_integers && read_as_number(&mut test.expr, EXACT, schema)
            }
            _ => false,
        };
        Ok(Transformed::new_transformed(node, has_changed))
    })
}

pub(super) fn is_comparison(operator: Operator) -> bool {
    use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    matches!(operator, Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom)
}

/// Corrects the comparison of a value with others, and returns whether that has changed anything.
fn correct(value: &mut Expr, operator: Operator, others: Vec<&mut Expr>, schema: &DFSchema) -> Result<bool> {
    let is_integer = |expr: &Expr| expr.get_type(schema).is_ok_and(|kind| kind.is_integer());
    if value.try_as_col().is_some_and(|column| column.name == "severity") && is_integer(value) {
        return others.into_iter().try_fold(false, |any, other| Ok(number_severity(operator, other)? || any));
    }
    let integers: Vec<&Expr> = others.iter().map(|other| &**other).filter(|other| is_integer(other)).collect();
    if integers.is_empty() {
        return Ok(false);
    }
    // Doubles are faster, and indexes have them.
    let kind = if integers.iter().all(|it| fits_double(it, schema)) { DataType::Float64 } else { EXACT };
    Ok(read_as_number(value, kind, schema))
}

/// Corrects `coalesce(fields['took'], 0)` and its like, and returns whether that has changed anything.
fn with_default(value: &mut Expr, schema: &DFSchema) -> bool {
    let Expr::ScalarFunction(call) = value else { return false };
    let is_integer = |expr: &Expr| expr.get_type(schema).is_ok_and(|kind| kind.is_integer());
    matches!(call.name(), "coalesce" | "nvl" | "nullif")
        && call.args.iter().any(is_integer)
        && call.args.iter_mut().map(|argument| usize::from(read_as_number(argument, EXACT, schema))).sum::<usize>() > 0
}

/// Casts a value if it is a text. A literal is left alone: `pid = '7'` must stay a comparison of integers.
fn read_as_number(value: &mut Expr, kind: DataType, schema: &DFSchema) -> bool {
    let is_text = value.as_literal().is_none() && value.get_type(schema).is_ok_and(|from| from.is_string());
    if is_text {
        *value = cast(std::mem::take(value), kind);
    }
    is_text
}

/// True if no other integer has the same double as one of its values.
fn fits_double(integer: &Expr, schema: &DFSchema) -> bool {
    match integer {
        Expr::Literal(ScalarValue::Int64(Some(value)), _) => value.unsigned_abs() < 1 << f64::MANTISSA_DIGITS,
        _ => integer.get_type(schema).is_ok_and(|kind| kind.primitive_width() <= Some(4)),
    }
}

fn severity_named(expr: &Expr) -> Option<Severity> {
    let text = expr.as_literal()?.try_as_str().flatten()?;
    text.starts_with(char::is_alphabetic).then(|| Severity::find(text))?
}

/// Replaces the name of a severity with its number, and returns whether it was one.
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
