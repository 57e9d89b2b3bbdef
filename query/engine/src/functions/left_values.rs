//! `left_values(map, n)`: a map of strings with each value cut to its first `n` characters. Pages use it to sort and
//! return many messages, whose fields can each have megabytes.
use super::simple;
use arrow::array::{Array, ArrayRef, AsArray, MapArray, StringArray, StructArray};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use datafusion::common::{ScalarValue, plan_err};
use datafusion::error::Result;
use datafusion::logical_expr::{ReturnFieldArgs, ScalarUDF};
use metlog_model::table::map_type;
use std::sync::Arc;

pub(super) fn function() -> ScalarUDF {
    simple::with_check("left_values", 2, map_type(), check, cut)
}

fn check(call: &ReturnFieldArgs) -> Result<()> {
    let is_of_strings = |kind: &DataType| match kind {
        DataType::Map(entries, _) => {
            matches!(entries.data_type(), DataType::Struct(parts) if parts.iter().all(|it| it.data_type().is_string()))
        }
        _ => false,
    };
    match (call.arg_fields, call.scalar_arguments) {
        ([maps, _], [_, Some(ScalarValue::Int64(Some(0..)))]) if is_of_strings(maps.data_type()) => Ok(()),
        _ => plan_err!("left_values(fields, n): a map of strings and a constant of at least 0 are required"),
    }
}

fn cut(arguments: &[ArrayRef]) -> Result<ArrayRef> {
    let whole = cast(&arguments[0], &map_type())?;
    if whole.is_empty() {
        return Ok(whole);
    }
    let ScalarValue::Int64(Some(most)) = ScalarValue::try_from_array(&arguments[1], 0)? else { return Ok(whole) };
    let most = most as usize;
    let values = whole.as_map().values().as_string::<i32>();
    if values.offsets().lengths().all(|bytes| bytes <= most) {
        return Ok(whole);
    }

    let end = |value: &str| if value.len() > most { value.char_indices().nth(most).map(|(at, _)| at) } else { None };
    let values = StringArray::from_iter(values.iter().map(|it| it.map(|it| &it[..end(it).unwrap_or(it.len())])));
    let (field, offsets, entries, nulls, is_ordered) = whole.as_map().clone().into_parts();
    let (parts, columns, _) = entries.into_parts();
    let entries = StructArray::try_new(parts, vec![Arc::clone(&columns[0]), Arc::new(values)], None)?;
    Ok(Arc::new(MapArray::try_new(field, offsets, entries, nulls, is_ordered)?))
}
