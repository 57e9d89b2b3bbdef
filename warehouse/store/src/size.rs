//! Measures the memory that rows take.
//!
//! Arrow's own measures are too high for this purpose: they charge a slice for the whole array that it was cut from,
//! and count a shared buffer once for each column.
use arrow::array::{Array, AsArray, RecordBatch};

/// Returns the bytes that a batch's rows use, without the unused parts of shared buffers.
pub fn batch_bytes(batch: &RecordBatch) -> usize {
    batch.columns().iter().map(|column| slice_bytes(column.as_ref())).sum()
}

/// Returns the bytes that an array's rows use, without the unused parts of shared buffers.
pub fn slice_bytes(array: &dyn Array) -> usize {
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
