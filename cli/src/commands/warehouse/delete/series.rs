//! Finds the series of erased rows of `metrics` that listeners may still [track](metlog_store::flush).
use arrow::array::{AsArray, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::TimestampMicrosecondType;
use metlog_listener::aggregate::series_hash;
use metlog_store::flush::ErasedSeries;

/// Adds the series of the `matching` rows from the time `since` on. Returns `None` if a column is missing.
pub(super) fn collect(
    rows: &RecordBatch,
    matching: &BooleanBuffer,
    since: i64,
    found: &mut ErasedSeries,
) -> Option<()> {
    let times = rows.column_by_name("timestamp")?.as_primitive_opt::<TimestampMicrosecondType>()?;
    let names = rows.column_by_name("name")?.as_string_opt::<i32>()?;
    let tags = rows.column_by_name("tags")?.as_map_opt()?;
    let keys = tags.keys().as_string_opt::<i32>()?;
    let values = tags.values().as_string_opt::<i32>()?;

    for row in matching.set_indices().filter(|row| times.value(*row) >= since) {
        let entries = tags.value_offsets()[row] as usize..tags.value_offsets()[row + 1] as usize;
        let hash = series_hash(names.value(row), entries.map(|at| (keys.value(at), values.value(at))));
        found.insert(hash, times.value(row));
    }
    Some(())
}
