//! Converts the arguments of Hive's functions as Hive does: any plain value can stand for a text.
use arrow::array::{ArrayRef, AsArray, Int64Array, StringArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type};
use datafusion::common::exec_err;
use datafusion::error::Result;

pub(super) fn texts(values: &ArrayRef) -> Result<StringArray> {
    if values.data_type().is_nested() {
        return exec_err!("expected a text, but got a list, a map or a struct");
    }
    Ok(cast(values, &DataType::Utf8)?.as_string::<i32>().clone())
}

pub(super) fn integers(values: &ArrayRef) -> Result<Int64Array> {
    let kind = values.data_type();
    if !kind.is_integer() && !matches!(kind, DataType::Null | DataType::Decimal128(_, 0)) {
        return exec_err!("expected an integer: CAST(x AS BIGINT) makes one");
    }
    Ok(cast(values, &DataType::Int64)?.as_primitive::<Int64Type>().clone())
}
