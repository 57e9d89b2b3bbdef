//! Sums of 64-bit integers, which DataFusion lets wrap around. They are added up as decimals, and cast back.
use super::replace_functions;
use arrow::datatypes::DataType;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, cast};
use std::convert::identity;

/// Holds every 64-bit integer.
pub(crate) const WIDE: DataType = DataType::Decimal128(20, 0);

/// Widens the sums of an aggregate or window. Its columns stay as they are.
pub(super) fn widen(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    replace_functions(node, "wide", |_, function, schema| widened(function.clone().unalias(), schema), identity)
}

fn widened(mut function: Expr, schema: &DFSchema) -> Option<Expr> {
    let term = match &mut function {
        Expr::AggregateFunction(call) if call.func.name() == "sum" => call.params.args.first_mut()?,
        Expr::WindowFunction(call) if call.fun.name() == "sum" => call.params.args.first_mut()?,
        _ => return None,
    };
    if !term.get_type(schema).ok()?.is_integer() || is_small(term, schema) {
        return None;
    }
    *term = cast(std::mem::take(term), WIDE);
    Some(function)
}

/// True if its values have at most 32 bits, so that it takes billions of the largest to overflow.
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
