//! What a footer says about a row group.
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::statistics::Statistics;

/// Minimum and maximum of a 64-bit column, if the footer has them.
pub(crate) fn bounds(group: &RowGroupMetaData, column: &str) -> Option<(i64, i64)> {
    match group.columns().iter().find(|chunk| chunk.column_path().parts() == [column])?.statistics()? {
        Statistics::Int64(values) => Some((*values.min_opt()?, *values.max_opt()?)),
        _ => None,
    }
}
