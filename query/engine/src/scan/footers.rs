//! Reads the statistics of a row group from a Parquet footer.
use parquet::basic::ConvertedType;
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::statistics::Statistics;

/// Returns the first and the last time in a column, in µs. Returns `None` if the footer does not record both, or if
/// another program has rewritten the object with another unit.
pub(crate) fn bounds(group: &RowGroupMetaData, column: &str) -> Option<(i64, i64)> {
    let chunk = group.columns().iter().find(|chunk| chunk.column_path().parts() == [column])?;
    let is_in_micros = chunk.column_descr().converted_type() == ConvertedType::TIMESTAMP_MICROS;
    match chunk.statistics()? {
        Statistics::Int64(values) if is_in_micros => Some((*values.min_opt()?, *values.max_opt()?)),
        _ => None,
    }
}
