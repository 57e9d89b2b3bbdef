//! Lets a map, or a list of structs such as a span's `events`, be cast to text. Arrow has no such cast, so the value is
//! first written as JSON.
use crate::functions::simple;
use crate::output::json_text;
use arrow::array::ArrayRef;
use arrow::compute::can_cast_types;
use arrow::datatypes::{DataType, Field};
use datafusion::common::DFSchema;
use datafusion::error::Result;
use datafusion::logical_expr::{Cast, Expr, ExprSchemable, ScalarUDF, TryCast};
use std::sync::Arc;

/// Returns the function that writes each value as JSON.
pub(crate) fn function() -> ScalarUDF {
    simple::hidden("nested_text", DataType::Utf8, |arguments: &[ArrayRef]| {
        let field = Arc::new(Field::new("", arguments[0].data_type().clone(), true));
        Ok(json_text(&field, &arguments[0])?)
    })
}

/// Applies [`function`] to the operand, if `node` is such a cast. Returns true if it is.
pub(crate) fn apply(node: &mut Expr, schema: &DFSchema) -> Result<bool> {
    if !matches!(node, Expr::Cast(_) | Expr::TryCast(_)) || !node.get_type(schema)?.is_string() {
        return Ok(false);
    }
    let (Expr::Cast(Cast { expr, .. }) | Expr::TryCast(TryCast { expr, .. })) = node else { return Ok(false) };
    let needs_json =
        expr.get_type(schema).is_ok_and(|kind| kind.is_nested() && !can_cast_types(&kind, &DataType::Utf8));
    if needs_json {
        **expr = function().call(vec![std::mem::take(&mut **expr)]);
    }
    Ok(needs_json)
}
