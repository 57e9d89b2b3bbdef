//! Reads, builds and prunes objects of the trace index.
use super::decode::decode_as;
use crate::error::Result;
use arrow::array::{ArrayRef, AsArray, BooleanArray, Int64Array, RecordBatch, StringArray};
use arrow::compute::filter_record_batch;
use arrow::datatypes::Int64Type;
use bytes::Bytes;
use metlog_model::trace_index::schema;
use metlog_store::checksum::{check_parquet, finish_parquet};
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use std::sync::Arc;

/// A lookup finds its page by the page's bounds, and reads no other.
const PAGE_ROWS: usize = 2 * 1024;
const GROUP_ROWS: usize = 128 * 1024;

fn writer() -> Result<ArrowWriter<Vec<u8>>> {
    let properties = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::default()))
        .set_max_row_group_row_count(Some(GROUP_ROWS))
        .set_data_page_row_count_limit(PAGE_ROWS)
        .set_column_dictionary_enabled("trace_id".into(), false)
        .set_column_encoding("trace_id".into(), Encoding::DELTA_BYTE_ARRAY);
    Ok(ArrowWriter::try_new(Vec::new(), schema().clone(), Some(properties.build()))?)
}

/// An object with these sorted traces and hours, all of segment 0.
pub(crate) fn build_index(entries: &[(String, i64)]) -> Result<Bytes> {
    let mut writer = writer()?;
    for page in entries.chunks(PAGE_ROWS) {
        let columns: Vec<ArrayRef> = vec![
            Arc::new(StringArray::from_iter_values(page.iter().map(|(trace, _)| trace))),
            Arc::new(Int64Array::from_value(0, page.len())),
            Arc::new(Int64Array::from_iter_values(page.iter().map(|(_, hour)| *hour))),
        ];
        writer.write(&RecordBatch::try_new(schema().clone(), columns)?)?;
    }
    Ok(finish_parquet(writer)?)
}

/// Shows each entry's trace and hour to `on_entry`.
pub(crate) fn read_index(object: Bytes, mut on_entry: impl FnMut(&str, i64)) -> Result<()> {
    for batch in decode_as(schema().clone(), object)?.1 {
        let batch = batch?;
        let traces = batch.column(0).as_string::<i32>();
        let hours = batch.column(2).as_primitive::<Int64Type>();
        (0..batch.num_rows()).for_each(|row| on_entry(traces.value(row), hours.value(row)));
    }
    Ok(())
}

/// The object with only the entries that `keep` accepts, given their trace, segment and hour, and the number left;
/// `None` if it accepts all.
pub(crate) fn prune_index(
    object: Bytes,
    mut keep: impl FnMut(&str, u64, i64) -> bool,
) -> Result<Option<(Bytes, usize)>> {
    check_parquet(&object)?;
    let builder = ParquetRecordBatchReaderBuilder::try_new(object)?;
    if builder.schema().fields() != schema().fields() {
        return Err(ParquetError::General("it does not have the columns of the trace index".to_owned()).into());
    }
    let mut writer = writer()?;
    let mut entries = 0;
    let mut left = 0;
    for batch in builder.build()? {
        let batch = batch?;
        let traces = batch.column(0).as_string::<i32>();
        let segments = batch.column(1).as_primitive::<Int64Type>();
        let hours = batch.column(2).as_primitive::<Int64Type>();
        let is_kept = |row| Some(keep(traces.value(row), segments.value(row).cast_unsigned(), hours.value(row)));
        let kept: BooleanArray = (0..batch.num_rows()).map(is_kept).collect();
        entries += batch.num_rows();
        left += kept.true_count();
        writer.write(&filter_record_batch(&batch, &kept)?)?;
    }
    Ok(if left < entries { Some((finish_parquet(writer)?, left)) } else { None })
}
