//! Finds the rows that have a text anywhere: in any column, and at any depth of its maps, lists and structs.
use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::DataType;

/// True for each row with a key or value that contains `text`. Numbers and times are not searched, but the values of
/// fields and attributes are all stored as text.
pub(super) fn rows_containing(rows: &RecordBatch, text: &str) -> BooleanBuffer {
    in_any(rows.columns(), rows.num_rows(), text)
}

fn in_any(columns: &[ArrayRef], length: usize, text: &str) -> BooleanBuffer {
    columns.iter().fold(BooleanBuffer::new_unset(length), |found, column| &found | &in_column(column, text))
}

fn in_column(column: &dyn Array, text: &str) -> BooleanBuffer {
    let in_items = |items: &dyn Array, offsets: &[i32]| {
        let found = in_column(items, text);
        offsets.windows(2).map(|ends| (ends[0]..ends[1]).any(|item| found.value(item as usize))).collect()
    };
    match column.data_type() {
        DataType::Utf8 => column.as_string::<i32>().iter().map(|it| it.is_some_and(|it| it.contains(text))).collect(),
        DataType::List(_) => in_items(column.as_list::<i32>().values(), column.as_list::<i32>().value_offsets()),
        DataType::Map(..) => in_items(column.as_map().entries(), column.as_map().value_offsets()),
        DataType::Struct(_) => in_any(column.as_struct().columns(), column.len(), text),
        _ => BooleanBuffer::new_unset(column.len()),
    }
}
