//! Decodes an object of any release into rows with today's columns.
use crate::error::Result;
use arrow::array::{RecordBatch, new_null_array};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{FieldRef, SchemaRef};
use bytes::Bytes;
use metlog_model::table::Table;
use metlog_store::checksum::check_parquet;
use parquet::arrow::arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use parquet::errors::ParquetError;
use parquet::file::metadata::ParquetMetaDataReader;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Batches have about this many bytes before compression, within these bounds on rows.
const BATCH_BYTES: u64 = 1 << 20;
const BATCH_ROWS: (u64, u64) = (16, 2 * 1024);

/// The number of rows according to the footer, and the rows.
///
/// An object with an unknown column is rejected: rewriting it would lose what a newer release stored.
pub(super) fn decode(table: Table, object: Bytes) -> Result<(u64, impl Iterator<Item = Result<RecordBatch>>)> {
    decode_as(table.schema(), object)
}

/// The same for an object with any columns.
pub(super) fn decode_as(schema: SchemaRef, object: Bytes) -> Result<(u64, impl Iterator<Item = Result<RecordBatch>>)> {
    check_parquet(&object)?;
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    let builder = without_panic(|| ParquetRecordBatchReaderBuilder::try_new_with_options(object, options))??;
    if let Some(unknown) = builder.schema().fields().iter().find(|field| schema.index_of(field.name()).is_err()) {
        return Err(ParquetError::General(format!("it has the unknown column {}", unknown.name())).into());
    }
    let rows = builder.metadata().file_metadata().num_rows().unsigned_abs();
    let groups = builder.metadata().row_groups().iter();
    let row_bytes = groups.map(|group| group.total_byte_size() / group.num_rows().max(1)).max().unwrap_or_default();
    let batch_rows = (BATCH_BYTES / row_bytes.unsigned_abs().max(1)).clamp(BATCH_ROWS.0, BATCH_ROWS.1);
    let mut reader = without_panic(|| builder.with_batch_size(batch_rows as usize).build())??;
    let next = move || without_panic(|| reader.next()).transpose().map(|batch| conform(&batch??, &schema));
    Ok((rows, std::iter::from_fn(next)))
}

/// True if all row groups of an object declare that they are sorted by these columns.
pub(super) fn claims_order(object: &Bytes, order: &[&str]) -> bool {
    let Ok(Ok(footer)) = without_panic(|| ParquetMetaDataReader::new().parse_and_finish(object)) else { return false };
    let leaves = footer.file_metadata().schema_descr().columns();
    footer.row_groups().iter().all(|group| {
        let sorted_by = group.sorting_columns().into_iter().flatten();
        sorted_by.map_while(|it| Some(leaves.get(it.column_idx as usize)?.name())).eq(order.iter().copied())
    })
}

/// The decoder panics on some corrupt objects, and one such object must not stop all merging.
fn without_panic<T>(decode: impl FnOnce() -> T) -> Result<T> {
    catch_unwind(AssertUnwindSafe(decode)).map_err(|_| ParquetError::General("it is corrupt".to_owned()).into())
}

/// Fills the columns that older releases lack with null.
fn conform(batch: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch> {
    let exact = CastOptions { safe: false, ..CastOptions::default() };
    let column = |field: &FieldRef| match batch.column_by_name(field.name()) {
        Some(column) => cast_with_options(column, field.data_type(), &exact),
        None => Ok(new_null_array(field.data_type(), batch.num_rows())),
    };
    let columns = schema.fields().iter().map(column).collect::<std::result::Result<_, _>>()?;
    Ok(RecordBatch::try_new(schema.clone(), columns)?)
}
