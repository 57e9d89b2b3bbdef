//! Functions of a whole map of strings, such as a message's fields: `left_values` and `map_bytes`.
use super::simple;
use arrow::array::{Array, ArrayRef, AsArray, Int64Array, MapArray, StringArray, StructArray};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use datafusion::common::{ScalarValue, plan_err};
use datafusion::error::Result;
use datafusion::logical_expr::{ReturnFieldArgs, ScalarUDF};
use metlog_model::table::map_type;
use std::sync::Arc;

fn is_of_strings(kind: &DataType) -> bool {
    let DataType::Map(entries, _) = kind else { return false };
    matches!(entries.data_type(), DataType::Struct(parts) if parts.iter().all(|it| it.data_type().is_string()))
}

/// `map_bytes(map)`: the bytes of all keys and values, or 0 for null.
pub(super) fn map_bytes() -> ScalarUDF {
    let check = |call: &ReturnFieldArgs| match call.arg_fields {
        [maps] if is_of_strings(maps.data_type()) => Ok(()),
        _ => plan_err!("map_bytes(fields): a map of strings is required"),
    };
    simple::with_check("map_bytes", 1, DataType::Int64, check, count_bytes)
}

fn count_bytes(arguments: &[ArrayRef]) -> Result<ArrayRef> {
    let maps = cast(&arguments[0], &map_type())?;
    let maps = maps.as_map();
    let (keys, values) = (maps.keys().as_string::<i32>(), maps.values().as_string::<i32>());

    let of_entry = |entry: i32| {
        let entry = entry as usize;
        let value = if values.is_valid(entry) { values.value_length(entry) } else { 0 };
        i64::from(keys.value_length(entry)) + i64::from(value)
    };
    let of_row = |(row, ends): (usize, &[i32])| -> i64 {
        if maps.is_valid(row) { (ends[0]..ends[1]).map(of_entry).sum() } else { 0 }
    };
    Ok(Arc::new(Int64Array::from_iter_values(maps.value_offsets().windows(2).enumerate().map(of_row))))
}

/// `left_values(map, n)`: the map with each value cut to its first `n` characters. Pages use it to sort and return many
/// messages, whose fields can each have megabytes.
pub(super) fn left_values() -> ScalarUDF {
    simple::with_check("left_values", 2, map_type(), check_cut, cut)
}

fn check_cut(call: &ReturnFieldArgs) -> Result<()> {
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
