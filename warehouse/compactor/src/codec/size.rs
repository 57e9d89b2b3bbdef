//! How much memory rows take unpacked. Their stored size does not tell: repeated labels and texts shrink a thousandfold.
use metlog_store::parquet::unpacked_bytes;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData};

/// A batch has about this many unpacked bytes, and up to this many where its rows are longer than most.
const BATCH_BYTES: u64 = 1 << 20;
const BATCH_BYTES_MAX: u64 = 4 << 20;
const BATCH_ROWS_MAX: usize = 2 * 1024;
/// The bytes that each value takes: those of a number, or of the offset and the levels of a text.
const VALUE_BYTES: u64 = 8;
/// metlog writes no larger row groups, and a damaged footer must not decide the size of an allocation.
const GROUP_ROWS_MAX: usize = 1 << 20;

pub(super) fn of_object(footer: &ParquetMetaData) -> u64 {
    footer.row_groups().iter().flat_map(|group| group.columns()).map(of_column).fold(0, u64::saturating_add)
}

/// The unpacked bytes of a column chunk, including offsets and levels.
fn of_column(column: &ColumnChunkMetaData) -> u64 {
    column.num_values().unsigned_abs().saturating_mul(VALUE_BYTES).saturating_add(unpacked_bytes(column))
}

/// How many rows of a row group are decoded at a time.
pub(super) fn batch_rows(footer: &ParquetMetaData, group: usize) -> usize {
    let rows = footer.row_group(group).num_rows().unsigned_abs() as usize;
    let bytes = footer.row_group(group).columns().iter().map(of_column).fold(0, u64::saturating_add);
    let row_bytes = (bytes / rows.max(1) as u64).max(1);
    let mut batch_rows = ((BATCH_BYTES / row_bytes) as usize).clamp(1, BATCH_ROWS_MAX);
    if bytes > BATCH_BYTES_MAX && rows <= GROUP_ROWS_MAX {
        // Long rows come in bursts, such as the stack traces of an outage.
        let before = text_bytes_before(footer, group, rows);
        let is_too_large = |length: usize| {
            (0..rows).step_by(length).any(|first| before[rows.min(first + length)] - before[first] > BATCH_BYTES_MAX)
        };
        while batch_rows > 1 && is_too_large(batch_rows) {
            batch_rows /= 2;
        }
    }
    batch_rows
}

/// For each row and for the end, the bytes of all earlier texts, if the rows of each page are equally long.
fn text_bytes_before(footer: &ParquetMetaData, group: usize, rows: usize) -> Vec<u64> {
    // How much longer each row is than the one before it.
    let mut steps = vec![0_i64; rows + 1];
    for column in footer.offset_index().and_then(|index| index.get(group)).into_iter().flatten() {
        let starts = || column.page_locations().iter().map(|page| rows.min(page.first_row_index as usize));
        let pages = starts().zip(starts().skip(1).chain([rows]));
        for ((start, end), bytes) in pages.zip(column.unencoded_byte_array_data_bytes().into_iter().flatten()) {
            if start < end {
                let row_bytes = (*bytes).clamp(0, u32::MAX.into()) / (end - start) as i64;
                steps[start] += row_bytes;
                steps[end] -= row_bytes;
            }
        }
    }
    let mut row_bytes = 0;
    let mut total = 0;
    let advance = |step: i64| {
        let before = total;
        row_bytes += step;
        total += row_bytes.unsigned_abs();
        before
    };
    steps.into_iter().map(advance).collect()
}
