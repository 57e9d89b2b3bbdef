//! Rules for integer arithmetic. Operators and `sum` fail on overflow, where DataFusion's would wrap around.
//! Subtracting unsigned integers gives a signed result, so that it can be negative. `/` keeps the fraction, and `DIV`
//! drops it.
use super::{argument_of, replace_calls};
use crate::functions::operators::named_cast;
use crate::functions::short_circuit::sealed::Seal;
use arrow::datatypes::DataType;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, LogicalPlan, Operator, cast, lit};

/// A decimal type that holds every 64-bit integer, signed or unsigned.
pub(crate) const WIDE: DataType = DataType::Decimal128(20, 0);

pub(super) fn is_integer(expr: &Expr, schema: &DFSchema) -> bool {
    expr.get_type(schema).is_ok_and(|kind| kind.is_integer())
}

/// True for an integer, and for a decimal without a fraction, such as `row_number() - 1`. A value whose type is not
/// known yet, such as a union's column that begins with `NULL`, may turn out to be an integer.
pub(super) fn may_be_whole(expr: &Expr, schema: &DFSchema) -> bool {
    let is_whole = |kind: DataType| kind.is_integer() || matches!(kind, DataType::Null | DataType::Decimal128(_, 0));
    expr.get_type(schema).map_or(true, is_whole)
}

/// Plans `dividend DIV divisor`, which rounds towards zero. The cast is named, or the result would have the same
/// column name as that of `/`.
pub(super) fn whole_quotient(dividend: Expr, divisor: Expr) -> Expr {
    named_cast::from_cast(cast(dividend / divisor, DataType::Int64))
}

/// Plans the difference of two unsigned integers, such as results of `row_number()` and `array_length`. The result is a
/// decimal, as DataFusion's `row_number() - 1` is. Returns `None` for other operands.
pub(super) fn signed_difference(left: &Expr, right: &Expr, schema: &DFSchema) -> Option<Expr> {
    let is_unsigned = |value: &Expr| value.get_type(schema).is_ok_and(|kind| kind.is_unsigned_integer());
    let wide = |value: &Expr| cast(value.clone(), WIDE);
    (is_unsigned(right) && is_unsigned(left)).then(|| wide(left) - wide(right))
}

/// Makes the outermost operation of an expression fail on overflow, if it is integer arithmetic. Types must already be
/// coerced.
pub(super) fn check_overflow(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let arithmetic = match expr {
        Expr::Negative(it) if is_integer(&it, schema) => lit(ScalarValue::new_zero(&it.get_type(schema)?)?) - *it,
        Expr::BinaryExpr(BinaryExpr {
            op: Operator::Plus | Operator::Minus | Operator::Multiply,
            ref left,
            ref right,
        }) if is_integer(left, schema) && is_integer(right, schema) => expr,
        _ => return Ok(Transformed::no(expr)),
    };
    Seal::Checked.apply(arithmetic, schema, &ExecutionProps::new()).map(Transformed::yes)
}

/// Adds up 64-bit integers as decimals, and casts the sums back, which fails on overflow.
///
/// This rewrite must run after those in `plan::workarounds`, which wrap some numeric casts in function calls that the
/// optimiser cannot see through. The cast that is added here must not be wrapped.
pub(crate) fn widen_sums(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    replace_calls(node, widened, |_, mut sums| sums.remove(0))
}

fn widened(mut call: Expr, schema: &DFSchema) -> Option<Vec<Expr>> {
    let term = argument_of(&mut call, &["sum"]).filter(|term| is_integer(term, schema) && !is_small(term, schema))?;
    *term = cast(std::mem::take(term), WIDE);
    Some(vec![call])
}

/// True if the term's values have at most 32 bits, so that an overflow would take billions of the largest values.
fn is_small(term: &Expr, schema: &DFSchema) -> bool {
    match term {
        Expr::Literal(ScalarValue::Int64(value), _) => value.is_none_or(|value| i32::try_from(value).is_ok()),
        Expr::Cast(cast) => cast.expr.get_type(schema).is_ok_and(|from| {
            matches!(from, DataType::Boolean | DataType::Null)
                || (from.is_integer() && from.primitive_width() <= Some(4))
        }),
        Expr::Case(case) => {
            case.when_then_expr.iter().map(|(_, then)| then).chain(&case.else_expr).all(|it| is_small(it, schema))
        }
        _ => false,
    }
}
