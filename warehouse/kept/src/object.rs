//! Encodes and decodes the Parquet objects of a table, and converts rows to the table's types.
use crate::column::PERIOD;
use crate::error::{Error, Result};
use arrow::array::{ArrayRef, AsArray, RecordBatch, RecordBatchOptions, new_null_array};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{Field, SchemaRef, TimestampMicrosecondType};
use arrow::error::ArrowError;
use bytes::Bytes;
use metlog_store::checksum::{add_to_parquet, check_parquet};
use object_store::ObjectMeta;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use parquet::arrow::{ArrowWriter, ProjectionMask};
use parquet::basic::Compression;
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use std::sync::Arc;

const BATCH_ROWS: usize = 8_192;

/// Encodes rows that have this schema. `key_values` go into the footer.
pub(crate) fn encode(schema: &SchemaRef, batches: &[RecordBatch], key_values: &[(&str, &str)]) -> Result<Bytes> {
    let encode = || -> std::result::Result<Bytes, ParquetError> {
        // Every version of Hive reads Snappy, and results are too small for a better codec to matter.
        let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
        let mut writer = ArrowWriter::try_new(Vec::new(), Arc::clone(schema), Some(properties))?;
        batches.iter().try_for_each(|batch| writer.write(batch))?;
        Ok(add_to_parquet(writer.into_inner()?, key_values)?)
    };
    Ok(encode().map_err(ArrowError::from)?)
}

/// Checks an object, and returns the columns that it has of those that `is_wanted` accepts, with their rows.
pub(crate) fn decode(
    key: &str,
    bytes: Bytes,
    is_wanted: &dyn Fn(&str) -> bool,
) -> Result<(SchemaRef, Vec<RecordBatch>)> {
    let decode = || -> std::result::Result<(SchemaRef, Vec<RecordBatch>), ParquetError> {
        check_parquet(&bytes)?;
        let builder = ParquetRecordBatchReaderBuilder::try_new(bytes)?;
        let fields = builder.schema().fields();
        let wanted = Vec::from_iter((0..fields.len()).filter(|at| is_wanted(fields[*at].name())));
        let schema = Arc::new(builder.schema().project(&wanted)?);
        let mask = ProjectionMask::roots(builder.parquet_schema(), wanted);
        let reader = builder.with_projection(mask).with_batch_size(BATCH_ROWS).build()?;
        Ok((schema, reader.collect::<std::result::Result<_, _>>()?))
    };
    decode().map_err(|error| match error {
        ParquetError::General(reason) => Error::damaged(key, &reason.trim_start_matches("it is damaged: ")),
        other => Error::damaged(key, &other),
    })
}

/// Returns the rows with the columns of `schema`. A column that they lack is null.
pub(crate) fn conform(rows: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch> {
    let column = |field: &Field| match rows.column_by_name(field.name()) {
        Some(values) => cast(values, field),
        None => Ok(new_null_array(field.data_type(), rows.num_rows())),
    };
    batch(schema, schema.fields().iter().map(|field| column(field)).collect::<Result<_>>()?, rows.num_rows())
}

/// Builds a batch, which may have no columns.
pub(crate) fn batch(schema: &SchemaRef, columns: Vec<ArrayRef>, rows: usize) -> Result<RecordBatch> {
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    Ok(RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options)?)
}

/// Converts values to a column's type. A value that does not fit is an error, and not null.
pub(crate) fn cast(values: &ArrayRef, field: &Field) -> Result<ArrayRef> {
    cast_with_options(values, field.data_type(), &CastOptions { safe: false, ..CastOptions::default() })
        .map_err(|error| Error::Column { column: field.name().clone(), reason: error.to_string() })
}

/// Returns the start of each row's period.
pub(crate) fn starts(rows: &RecordBatch) -> Result<&[i64]> {
    let starts = rows.column_by_name(PERIOD).and_then(|column| column.as_primitive_opt::<TimestampMicrosecondType>());
    Ok(starts.ok_or_else(|| ArrowError::SchemaError(format!("the rows have no column `{PERIOD}`")))?.values())
}

pub(crate) fn row_count(batches: &[RecordBatch]) -> u64 {
    batches.iter().map(|batch| batch.num_rows() as u64).sum()
}

/// Returns a text that changes when the object is overwritten.
pub(crate) fn version(meta: &ObjectMeta) -> String {
    match &meta.e_tag {
        Some(tag) => tag.trim_matches('"').to_owned(),
        None => format!("{}-{}", meta.last_modified.timestamp_micros(), meta.size),
    }
}
