//! Decodes an object of any release into rows with today's columns.
use super::size;
use crate::error::Result;
use arrow::array::{RecordBatch, new_null_array};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{FieldRef, SchemaRef};
use bytes::Bytes;
use metlog_model::table::Table;
use metlog_store::checksum::check_parquet;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder,
};
use parquet::errors::ParquetError;
use parquet::file::metadata::{PageIndexPolicy, ParquetMetaData, ParquetMetaDataReader};
use std::panic::{AssertUnwindSafe, catch_unwind};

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
    let options = options.with_offset_index_policy(PageIndexPolicy::Optional);
    let metadata = without_panic(|| ArrowReaderMetadata::load(&object, options))??;
    if let Some(unknown) = metadata.schema().fields().iter().find(|field| schema.index_of(field.name()).is_err()) {
        return Err(ParquetError::General(format!("it has the unknown column {}", unknown.name())).into());
    }
    let rows = metadata.metadata().file_metadata().num_rows().unsigned_abs();
    let mut groups = 0..metadata.metadata().num_row_groups();
    let mut reader: Option<ParquetRecordBatchReader> = None;
    let mut next = move || loop {
        if let Some(batch) = reader.as_mut().and_then(Iterator::next) {
            return Some(batch.map_err(ParquetError::from));
        }
        let group = groups.next()?;
        let builder = ParquetRecordBatchReaderBuilder::new_with_metadata(object.clone(), metadata.clone());
        match builder.with_row_groups(vec![group]).with_batch_size(size::batch_rows(metadata.metadata(), group)).build()
        {
            Ok(built) => reader = Some(built),
            Err(error) => return Some(Err(error)),
        }
    };
    let next = move || without_panic(&mut next).transpose().map(|batch| conform(&batch??, &schema));
    Ok((rows, std::iter::from_fn(next)))
}

/// An object's footer, with the sizes of its pages; `None` if it cannot be decoded.
pub(super) fn footer(object: &Bytes) -> Option<ParquetMetaData> {
    let reader = ParquetMetaDataReader::new().with_offset_index_policy(PageIndexPolicy::Optional);
    without_panic(|| reader.parse_and_finish(object)).ok()?.ok()
}

/// True if all row groups of an object declare that they are sorted by these columns.
pub(super) fn claims_order(footer: &ParquetMetaData, order: &[&str]) -> bool {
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
