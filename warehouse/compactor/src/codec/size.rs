//! Estimates from an object's footer how much memory its rows take when decoded, and chooses batch sizes accordingly.
//!
//! The stored size is no guide, because repeated labels and texts can compress a thousandfold.
use metlog_store::parquet::unpacked_bytes;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData};

/// The target for the decoded size of a batch. It assumes rows of average length, so a batch of longer rows is larger.
const BATCH_BYTES: u64 = 1 << 20;
/// The number of rows in a batch is reduced until the texts of each batch are estimated to fit in this many bytes.
const BATCH_BYTES_MAX: u64 = 4 << 20;
/// The most rows in a batch, however short they are.
const BATCH_ROWS_MAX: usize = 2 * 1024;
/// The fixed bytes that each value takes: either a number, or a text's offset and levels.
const VALUE_BYTES: u64 = 8;
/// Larger row groups are not checked for bursts of long rows. The check allocates memory for each row. metlog writes no
/// such row groups, so the row count may come from a damaged footer.
const GROUP_ROWS_MAX: usize = 1 << 20;

pub(super) fn of_object(footer: &ParquetMetaData) -> u64 {
    footer.row_groups().iter().flat_map(|group| group.columns()).map(of_column).fold(0, u64::saturating_add)
}

/// Returns the unpacked bytes of a column chunk, including offsets and levels.
fn of_column(column: &ColumnChunkMetaData) -> u64 {
    column.num_values().unsigned_abs().saturating_mul(VALUE_BYTES).saturating_add(unpacked_bytes(column))
}

/// Returns how many rows of a row group should be decoded at a time.
pub(super) fn batch_rows(footer: &ParquetMetaData, group: usize) -> usize {
    let rows = footer.row_group(group).num_rows().unsigned_abs() as usize;
    let bytes = footer.row_group(group).columns().iter().map(of_column).fold(0, u64::saturating_add);
    let row_bytes = (bytes / rows.max(1) as u64).max(1);
    let mut batch_rows = ((BATCH_BYTES / row_bytes) as usize).clamp(1, BATCH_ROWS_MAX);
    if bytes > BATCH_BYTES_MAX && rows <= GROUP_ROWS_MAX {
        // The average row size is not enough, because long rows come in bursts, such as the stack traces of an outage.
        // Halve the batch size until no batch is too large.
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

/// Returns the running total of text bytes before each row, followed by the total of all rows. The estimate assumes
/// that the rows of one page are equally long.
fn text_bytes_before(footer: &ParquetMetaData, group: usize, rows: usize) -> Vec<u64> {
    // `steps[row]` is how much longer a row is than the previous row.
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
