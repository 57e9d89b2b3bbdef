//! Decides which expressions may run on rows that the reader may not see. Such an expression is *harmless*: it fails
//! for no row.
//!
//! An expression that always fails is not harmless either. In `payload like '%x%' and hostname ~ '('`, the invalid
//! pattern is tried only if some row has an `x`, so the error would tell.
//!
//! The lists have what searches and the web UI use. Anything else is merely slower.
use crate::functions::operators::number_order;
use crate::functions::short_circuit::fallible::{can_fail_physical, is_regex};
use crate::walk::Walk;
use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::{DataType, Schema, SchemaRef};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{
    BinaryExpr, CaseExpr, CastExpr, Column, DynamicFilterPhysicalExpr, InListExpr, IsNotNullExpr, IsNullExpr, LikeExpr,
    Literal, NotExpr, TryCastExpr,
};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use metlog_read::filter::FILTER_BYTES_MAX;
use metlog_read::{extract, fields};
use std::sync::Arc;

type Expression = Arc<dyn PhysicalExpr>;

/// Functions that fail for no value. Unlike `replace` or `concat`, none can reach a size limit by repeating its input.
#[rustfmt::skip]
const FUNCTIONS: &[&str] = &[
    "event_names", "exception_group", "exception_of", "exception_text", "log_pattern", "map_values", "octet_length",
    "request_failed", "service_of", "services_of", number_order::TO_KEY, extract::FUNCTION, fields::BY_NAME,
];
/// The same, if the second argument is a constant for which they do not always fail.
#[rustfmt::skip]
const WITH_CONSTANT: &[&str] = &[
    fields::FUNCTION, "array_has", "array_regexp_like", "attribute_values", "contains", "ends_with", "get_field",
    "json_get_str", "left", "starts_with", fields::VALUE_BY_NAME,
];

/// True if `expr`, which refers to `schema`, fails for no row.
pub(super) fn is_harmless(expr: &Expression, schema: &SchemaRef) -> bool {
    let has_none = |is_wrong: &dyn Fn(&Expression) -> bool| matches!(expr.has_node(|it| Ok(is_wrong(it))), Ok(false));
    if !has_none(&|node| !is_listed(node, schema)) || can_fail_physical(expr, schema) {
        return false;
    }
    // Try each operand alone, since `and`, `or` and `case` may skip it for the sample.
    let Some(sample) = sample(schema) else { return false };
    let is_logic = |node: &Expression| node.downcast_ref::<BinaryExpr>().is_some_and(|it| it.op().is_logic_operator());
    has_none(&|node| !is_logic(node) && node.evaluate(&sample).is_err())
}

/// True if the outermost operation either never fails, or fails for every row.
fn is_listed(node: &Expression, schema: &Schema) -> bool {
    if let Some(binary) = node.downcast_ref::<BinaryExpr>() {
        use Operator::{And, Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq, Or};
        return match binary.op() {
            And | Or => true,
            Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom => is_flat(binary.left(), schema),
            operator => is_regex(*operator) && binary.right().is::<Literal>(),
        };
    }
    if let Some(like) = node.downcast_ref::<LikeExpr>() {
        return like.pattern().is::<Literal>();
    }
    if let Some(literal) = node.downcast_ref::<Literal>() {
        // A long text could exhaust the memory when `case` repeats it for each row. As a pattern of `like` it could be
        // too large to compile, which Arrow tries only for some rows.
        return literal.value().size() <= FILTER_BYTES_MAX;
    }
    if let Some(call) = node.downcast_ref::<ScalarFunctionExpr>() {
        let has_constant = matches!(call.args(), [_, second] if second.is::<Literal>());
        return FUNCTIONS.contains(&call.name()) || (has_constant && WITH_CONSTANT.contains(&call.name()));
    }
    if let Some(cast) = node.downcast_ref::<CastExpr>() {
        return cast.expr().data_type(schema).is_ok_and(|from| is_same_kind(&from, cast.cast_type()));
    }
    if let Some(cast) = node.downcast_ref::<TryCastExpr>() {
        return is_flat(cast.expr(), schema) && cast.cast_type().is_numeric();
    }
    if let Some(list) = node.downcast_ref::<InListExpr>() {
        return is_flat(list.expr(), schema);
    }
    // A sort's or a join's dynamic filter compares its children with the values that it has seen.
    node.is::<DynamicFilterPhysicalExpr>()
        || node.is::<Column>()
        || node.is::<NotExpr>()
        || node.is::<IsNullExpr>()
        || node.is::<IsNotNullExpr>()
        || node.is::<CaseExpr>()
}

fn is_flat(expr: &Expression, schema: &Schema) -> bool {
    expr.data_type(schema).is_ok_and(|kind| !kind.is_nested())
}

fn is_same_kind(from: &DataType, to: &DataType) -> bool {
    match (from, to) {
        (DataType::List(from), DataType::List(to)) => is_same_kind(from.data_type(), to.data_type()),
        _ => (from.is_numeric() && to.is_numeric()) || (from.is_string() && to.is_string()),
    }
}

/// Returns one made-up row.
fn sample(schema: &SchemaRef) -> Option<RecordBatch> {
    let nullable = Vec::from_iter(schema.fields().iter().map(|field| field.as_ref().clone().with_nullable(true)));
    let value = |kind: &DataType| match kind.is_nested() {
        true => ScalarValue::try_new_null(kind),
        false => ScalarValue::new_default(kind),
    };
    let columns = nullable.iter().map(|field| value(field.data_type())?.to_array()).collect::<Result<_, _>>().ok()?;
    let options = RecordBatchOptions::new().with_row_count(Some(1));
    RecordBatch::try_new_with_options(Arc::new(Schema::new(nullable)), columns, &options).ok()
}
