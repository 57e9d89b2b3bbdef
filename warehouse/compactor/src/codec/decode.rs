//! Decodes a Parquet object from any release into rows with this release's columns.
//!
//! Columns that an older object lacks are filled with null. An object with an unknown column is rejected, because
//! rewriting the object would lose what a newer release has stored.
use super::size;
use crate::error::Result;
use arrow::array::{RecordBatch, new_null_array};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{FieldRef, Fields, Schema, SchemaRef};
use bytes::Bytes;
use metlog_model::streams::with_shared_texts;
use metlog_model::table::Table;
use metlog_store::checksum::{Integrity, check_parquet};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder,
};
use parquet::errors::ParquetError;
use parquet::file::metadata::{PageIndexPolicy, ParquetMetaData, ParquetMetaDataReader};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// Returns an object's row count according to its footer, and an iterator over the rows. Fails if the object does not
/// match its checksums, or has an unknown column.
pub(super) fn decode(table: Table, object: Bytes) -> Result<(u64, impl Iterator<Item = Result<RecordBatch>>)> {
    decode_as(table.schema(), object)
}

/// Like [`decode`], but with the columns of `schema`, which need not be the schema of a table.
pub(super) fn decode_as(schema: SchemaRef, object: Bytes) -> Result<(u64, impl Iterator<Item = Result<RecordBatch>>)> {
    let decoder = Decoder::open(schema, object)?;
    Ok((decoder.rows(), decoder.read(decoder.groups())))
}

/// Reads the rows of one object, which has been checked for damage and for unknown columns.
#[derive(Clone)]
pub(super) struct Decoder {
    object: Bytes,
    metadata: ArrowReaderMetadata,
    /// The columns of the decoded batches.
    schema: SchemaRef,
    pub(super) integrity: Integrity,
}

impl Decoder {
    pub(super) fn open(schema: SchemaRef, object: Bytes) -> Result<Decoder> {
        let integrity = check_parquet(&object)?;
        Decoder::load(schema, object, integrity, PageIndexPolicy::Optional)
    }

    /// Opens a damaged object without verifying its checksums. The decoder reads only the footer and the requested row
    /// groups, which the caller must have checked.
    pub(super) fn open_damaged(schema: SchemaRef, object: Bytes) -> Result<Decoder> {
        Decoder::load(schema, object, Integrity::NoChecksum, PageIndexPolicy::Skip)
    }

    fn load(schema: SchemaRef, object: Bytes, integrity: Integrity, offsets: PageIndexPolicy) -> Result<Decoder> {
        let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true).with_offset_index_policy(offsets);
        let metadata = without_panic(|| ArrowReaderMetadata::load(&object, options))??;
        if let Some(unknown) = metadata.schema().fields().iter().find(|field| schema.index_of(field.name()).is_err()) {
            return Err(ParquetError::General(format!("it has the unknown column {}", unknown.name())).into());
        }
        Ok(Decoder { object, metadata, schema, integrity })
    }

    pub(super) fn footer(&self) -> &ParquetMetaData {
        self.metadata.metadata()
    }

    pub(super) fn rows(&self) -> u64 {
        self.footer().file_metadata().num_rows().unsigned_abs()
    }

    pub(super) fn groups(&self) -> Range<usize> {
        0..self.footer().num_row_groups()
    }

    /// Returns a decoder of the same object that unpacks only the wanted columns.
    pub(super) fn only(&self, is_wanted: impl Fn(&str) -> bool) -> Decoder {
        let fields: Fields = self.schema.fields().iter().filter(|field| is_wanted(field.name())).cloned().collect();
        Decoder { schema: Arc::new(Schema::new(fields)), ..self.clone() }
    }

    /// Returns a decoder of the same object that yields text columns as dictionary arrays, so that a repeated text is
    /// not copied for each row.
    pub(super) fn sharing_texts(&self) -> Result<Decoder> {
        let options = ArrowReaderOptions::new().with_schema(with_shared_texts(self.metadata.schema()));
        let metadata = ArrowReaderMetadata::try_new(self.metadata.metadata().clone(), options)?;
        Ok(Decoder { metadata, schema: with_shared_texts(&self.schema), ..self.clone() })
    }

    pub(super) fn read(&self, mut groups: Range<usize>) -> impl Iterator<Item = Result<RecordBatch>> + use<> {
        let Decoder { object, metadata, schema, .. } = self.clone();
        let stored = metadata.schema().fields().iter().enumerate();
        let wanted = stored.filter(|(_, field)| schema.index_of(field.name()).is_ok()).map(|(at, _)| at);
        let projection = ProjectionMask::roots(metadata.parquet_schema(), wanted);
        let mut reader: Option<ParquetRecordBatchReader> = None;
        let mut next = move || loop {
            if let Some(batch) = reader.as_mut().and_then(Iterator::next) {
                return Some(batch.map_err(ParquetError::from));
            }
            let group = groups.next()?;
            let builder = ParquetRecordBatchReaderBuilder::new_with_metadata(object.clone(), metadata.clone())
                .with_projection(projection.clone())
                .with_row_groups(vec![group]);
            match builder.with_batch_size(size::batch_rows(metadata.metadata(), group)).build() {
                Ok(built) => reader = Some(built),
                Err(error) => return Some(Err(error)),
            }
        };
        std::iter::from_fn(move || without_panic(&mut next).transpose().map(|batch| conform(&batch??, &schema)))
    }
}

/// Decodes an object's footer, including the sizes of its pages. Returns `None` if the footer cannot be decoded.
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

/// Turns a panic of the Parquet decoder into an error. The decoder panics on some corrupt objects, and one such object
/// must not stop all merging.
pub(super) fn without_panic<T>(decode: impl FnOnce() -> T) -> Result<T> {
    catch_unwind(AssertUnwindSafe(decode)).map_err(|_| ParquetError::General("it is corrupt".to_owned()).into())
}

/// Converts a batch to `schema`. Columns that older releases did not write are filled with null.
fn conform(batch: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch> {
    let exact = CastOptions { safe: false, ..CastOptions::default() };
    let column = |field: &FieldRef| match batch.column_by_name(field.name()) {
        Some(column) => cast_with_options(column, field.data_type(), &exact),
        None => Ok(new_null_array(field.data_type(), batch.num_rows())),
    };
    let columns = schema.fields().iter().map(column).collect::<std::result::Result<_, _>>()?;
    Ok(RecordBatch::try_new(schema.clone(), columns)?)
}
