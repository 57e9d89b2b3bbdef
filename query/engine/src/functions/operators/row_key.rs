//! Encodes a struct as one binary value, for `count(DISTINCT a, b)`.
//!
//! DataFusion keeps each distinct struct with arrays of its own, which take hundreds of bytes. It keeps binary values
//! as compactly as texts.
use crate::functions::simple;
use arrow::array::{Array, ArrayRef, BinaryArray};
use arrow::datatypes::DataType;
use arrow::row::{RowConverter, SortField};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, ExprSchemable, ScalarUDF};
use std::sync::Arc;

pub(crate) fn function() -> ScalarUDF {
    simple::hidden("row_key", DataType::Binary, keys)
}

/// Rewrites `count(DISTINCT s)` of a struct to `count(DISTINCT row_key(s))`, which counts the binary encodings. Any
/// other expression stays as it is.
pub(crate) fn count_keys(mut expr: Expr, schema: &DFSchema) -> Transformed<Expr> {
    let arguments = match &mut expr {
        Expr::AggregateFunction(call) if call.params.distinct && call.func.name() == "count" => &mut call.params.args,
        Expr::WindowFunction(call) if call.params.distinct && call.fun.name() == "count" => &mut call.params.args,
        _ => return Transformed::no(expr),
    };
    let [value] = &mut arguments[..] else { return Transformed::no(expr) };
    let has_key = |kind: DataType| {
        matches!(kind, DataType::Struct(_)) && RowConverter::supports_fields(&[SortField::new(kind.clone())])
    };
    if !value.get_type(schema).is_ok_and(has_key) {
        return Transformed::no(expr);
    }
    *value = function().call(vec![std::mem::take(value)]);
    Transformed::yes(expr)
}

fn keys(arguments: &[ArrayRef]) -> Result<ArrayRef> {
    let structs = &arguments[0];
    let rows = RowConverter::new(vec![SortField::new(structs.data_type().clone())])?.convert_columns(arguments)?;
    let keys = rows.iter().enumerate().map(|(at, row)| structs.is_valid(at).then_some(row));
    Ok(Arc::new(keys.collect::<BinaryArray>()))
}
