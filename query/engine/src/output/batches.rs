//! A result as Arrow batches, and the memory that batches take.
use arrow::array::{Array, AsArray, RecordBatch};
use arrow::datatypes::SchemaRef;

/// A result.
#[derive(Debug, Clone)]
pub struct Batches {
    /// The columns, even if there are no rows.
    pub schema: SchemaRef,
    /// The rows, in order.
    pub batches: Vec<RecordBatch>,
    /// Why the result is partial, if it is.
    pub partial: Option<String>,
}

impl Batches {
    /// How many rows there are.
    pub fn rows(&self) -> usize {
        self.batches.iter().map(RecordBatch::num_rows).sum()
    }
}

/// The size of the rows alone: a slice is not charged for the whole underlying batch.
pub(crate) fn batch_bytes(batch: &RecordBatch) -> usize {
    batch.columns().iter().map(|column| slice_bytes(column.as_ref())).sum()
}

/// Arrow's own measure charges a slice of lists or maps for the items of all rows.
pub(crate) fn slice_bytes(array: &dyn Array) -> usize {
    if let Some(list) = array.as_list_opt::<i32>() {
        items_bytes(list.value_offsets(), list.values().as_ref())
    } else if let Some(map) = array.as_map_opt() {
        items_bytes(map.value_offsets(), map.entries())
    } else if let Some(fields) = array.as_struct_opt() {
        fields.columns().iter().map(|column| slice_bytes(column.as_ref())).sum()
    } else {
        array.to_data().get_slice_memory_size().unwrap_or_default()
    }
}

fn items_bytes(offsets: &[i32], items: &dyn Array) -> usize {
    let first = offsets[0] as usize;
    let end = offsets[offsets.len() - 1] as usize;
    size_of_val(offsets) + slice_bytes(items.slice(first, end - first).as_ref())
}
