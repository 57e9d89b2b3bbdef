//! Decides which expressions can fail because of a row's values, as a cast from text or a division can.
//!
//! The answers err towards "can fail", since treating a safe expression as fallible only costs time.
use super::Expression;
use super::sealed::Sealed;
use crate::functions::operators::{exponents, number_order, seconds};
use crate::walk::Walk;
use arrow::datatypes::{DataType, Schema, TimeUnit};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::{Expr, ExprSchemable, Operator, ScalarUDF};
use datafusion::physical_expr::ScalarFunctionExpr;
use datafusion::physical_expr::expressions::{BinaryExpr, CastExpr, Literal};

/// Common functions that are *total*: they fail for no value. The JSON functions are total too, and are recognised by
/// their prefix. The entry `""` is the nameless function that checks the size of each operand of `||`.
#[rustfmt::skip]
const TOTAL: &[&str] = &[
    "", "array_element", "array_has", "array_has_all", "array_has_any", "array_length", "array_to_string",
    "attribute_values", "btrim", "cardinality", "character_length", "coalesce", "concat", "concat_ws", "contains",
    "date_part", "duration_bucket", "empty", "ends_with", "event_names", "exception_fields", "exception_group",
    "exception_message", "exception_of", "exception_text", "get_field", "greatest", "isnan", "least", "left",
    "log_pattern", "lower", "ltrim", "make_array", "map_bytes", "map_extract", "map_keys", "map_values", "named_struct",
    "now", "nullif", "nvl", "octet_length", "random", "replace", "request_failed", "right", "row_key", "rtrim",
    "service_of", "services_of", "starts_with", "strpos", "text_hash", "upper", number_order::TO_KEY,
    number_order::FROM_KEY, number_order::TO_VALUE, exponents::NAME, seconds::NAME,
    metlog_read::extract::FUNCTION, metlog_read::fields::BY_NAME, metlog_read::fields::VALUE_BY_NAME,
];

/// True if an expression can fail for some rows.
pub(crate) fn can_fail(expr: &Expr, schema: &DFSchema) -> bool {
    expr.has_node(|node| Ok(node_can_fail(node, schema))).unwrap_or(true)
}

/// True if an expression's outermost operation can fail for some rows. Failures within the operands do not count.
pub(crate) fn node_can_fail(node: &Expr, schema: &DFSchema) -> bool {
    match node {
        Expr::Cast(cast) if cast.expr.as_literal().is_none() => {
            cast.expr.get_type(schema).is_ok_and(|from| cast_can_fail(&from, cast.field.data_type()))
        }
        Expr::BinaryExpr(binary) => {
            operator_can_fail(binary.op, binary.right.as_literal(), || binary.right.get_type(schema).ok())
        }
        Expr::ScalarFunction(call) => call_can_fail(&call.func, call.args.get(1).and_then(Expr::as_literal)),
        _ => false,
    }
}

/// [`can_fail`] for an expression of a physical plan.
pub(crate) fn can_fail_physical(expr: &Expression, schema: &Schema) -> bool {
    let node_can_fail = |node: &Expression| {
        if let Some(cast) = node.downcast_ref::<CastExpr>() {
            return cast.expr().data_type(schema).is_ok_and(|from| cast_can_fail(&from, cast.cast_type()));
        }
        if let Some(binary) = node.downcast_ref::<BinaryExpr>() {
            return operator_can_fail(*binary.op(), literal(binary.right()), || binary.right().data_type(schema).ok());
        }
        let call = node.downcast_ref::<ScalarFunctionExpr>();
        call.is_some_and(|call| call_can_fail(call.fun(), call.args().get(1).and_then(literal)))
    };
    expr.has_node(|node| Ok(node_can_fail(node))).unwrap_or(true)
}

fn literal(expr: &Expression) -> Option<&ScalarValue> {
    expr.downcast_ref::<Literal>().map(Literal::value)
}

fn operator_can_fail(operator: Operator, right: Option<&ScalarValue>, kind: impl FnOnce() -> Option<DataType>) -> bool {
    match operator {
        Operator::Divide | Operator::Modulo => kind().is_some_and(|kind| {
            !kind.is_floating()
                && right.is_none_or(|divisor| ScalarValue::new_zero(&kind).is_ok_and(|it| it == *divisor))
        }),
        _ => is_regex(operator) && right.is_none(),
    }
}

/// True for `~` and its variants.
pub(crate) fn is_regex(operator: Operator) -> bool {
    matches!(
        operator,
        Operator::RegexMatch | Operator::RegexIMatch | Operator::RegexNotMatch | Operator::RegexNotIMatch
    )
}

/// True if a function call can fail for some rows. `second` is the second argument if that is a constant.
///
/// The second argument of a `regexp_` function is its pattern. A constant pattern is valid for all rows or for none, so
/// the call cannot fail because of a row's values.
fn call_can_fail(function: &ScalarUDF, second: Option<&ScalarValue>) -> bool {
    match (function.inner().downcast_ref::<Sealed>(), function.name()) {
        (Some(sealed), _) => sealed.outline.can_fail,
        (None, name) if name.contains("regexp_") || name == metlog_read::fields::FUNCTION => second.is_none(),
        (None, name) => !name.starts_with("json_") && !TOTAL.contains(&name),
    }
}

fn cast_can_fail(from: &DataType, to: &DataType) -> bool {
    match (from, to) {
        _ if from == to || is_widening(from, to) => false,
        (DataType::List(from), DataType::List(to)) => cast_can_fail(from.data_type(), to.data_type()),
        // Timestamps in nanoseconds overflow after the year 2262.
        (DataType::Timestamp(from, _), DataType::Timestamp(to, _)) => *to == TimeUnit::Nanosecond && from != to,
        (DataType::Timestamp(..), DataType::Date32) | (DataType::Null | DataType::Boolean, _) => false,
        _ if from.is_numeric() && to.is_floating() => false,
        _ => from.is_binary() || !to.is_string(),
    }
}

/// True if `from` is an integer type whose every value fits into `to`.
pub(crate) fn is_widening(from: &DataType, to: &DataType) -> bool {
    let widths = from.primitive_width().cmp(&to.primitive_width());
    match to {
        _ if !from.is_integer() => false,
        DataType::Decimal128(digits, 0) => *digits >= 20,
        _ if from.is_signed_integer() => to.is_signed_integer() && widths.is_le(),
        _ => (to.is_unsigned_integer() && widths.is_le()) || (to.is_signed_integer() && widths.is_lt()),
    }
}
