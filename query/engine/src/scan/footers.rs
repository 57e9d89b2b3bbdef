//! Reads the statistics of a row group from a Parquet footer.
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::statistics::Statistics;

/// Returns the minimum and maximum of an `INT64` column, or `None` if the footer does not record both.
pub(crate) fn bounds(group: &RowGroupMetaData, column: &str) -> Option<(i64, i64)> {
    match group.columns().iter().find(|chunk| chunk.column_path().parts() == [column])?.statistics()? {
        Statistics::Int64(values) => Some((*values.min_opt()?, *values.max_opt()?)),
        _ => None,
    }
}
