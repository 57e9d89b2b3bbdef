//! Results as a zstd-compressed Parquet file, for archiving and for reading with any engine.
//!
//! Spark refuses a whole file for one column that it has no type for, so such columns are [converted](portable).
use super::nested::with_distinct_names;
use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType, FieldRef, Fields, Schema, SchemaRef, TimeUnit};
use arrow::error::ArrowError;
use parquet::arrow::ArrowWriter;
use parquet::basic::{Compression, ZstdLevel};
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use std::io::Write;
use std::sync::Arc;

/// Maximum rows per row group.
const GROUP_ROWS_MAX: usize = 131_072;

/// A row group is flushed at this in-memory size.
const GROUP_BYTES_MAX: usize = 32 << 20;

/// A streaming Parquet writer, which buffers at most one row group.
pub(super) struct Parquet<W: Write> {
    out: W,
    schema: SchemaRef,
    /// Writes to a buffer that is moved to `out` after each batch. `ArrowWriter` needs an output that is `Send`, and
    /// `out` may not be.
    writer: ArrowWriter<Vec<u8>>,
}

impl<W: Write> Parquet<W> {
    pub(super) fn new(schema: &SchemaRef, out: W) -> Result<Parquet<W>, ArrowError> {
        let properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_max_row_group_row_count(Some(GROUP_ROWS_MAX))
            .build();
        let schema = Arc::new(Schema::new_with_metadata(portable_fields(schema.fields()), schema.metadata().clone()));
        let writer = ArrowWriter::try_new(Vec::new(), schema.clone(), Some(properties)).map_err(as_arrow)?;
        Ok(Parquet { out, schema, writer })
    }

    pub(super) fn write(&mut self, batch: &RecordBatch) -> Result<(), ArrowError> {
        let checked = CastOptions { safe: false, ..CastOptions::default() };
        let columns = batch.columns().iter().zip(self.schema.fields());
        let columns = columns.map(|(column, field)| cast_with_options(column, field.data_type(), &checked));
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        let columns = columns.collect::<Result<_, _>>()?;
        let batch = RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns, &options)?;

        self.writer.write(&batch).map_err(as_arrow)?;
        if self.writer.in_progress_size() >= GROUP_BYTES_MAX {
            self.writer.flush().map_err(as_arrow)?;
        }
        let written = self.writer.inner_mut();
        self.out.write_all(written)?;
        written.clear();
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<W, ArrowError> {
        let rest = self.writer.into_inner().map_err(as_arrow)?;
        self.out.write_all(&rest)?;
        Ok(self.out)
    }
}

/// Returns the type in which values of the type `kind` are written: the nearest one that every engine reads, or else text.
fn portable(kind: &DataType) -> DataType {
    match kind {
        // Parquet has no timestamps in seconds, and would get bare numbers.
        DataType::Timestamp(TimeUnit::Second | TimeUnit::Nanosecond, zone) => {
            DataType::Timestamp(TimeUnit::Microsecond, zone.clone())
        }
        DataType::Date64 => DataType::Date32,
        DataType::Float16 => DataType::Float32,
        DataType::Time32(_) | DataType::Time64(_) | DataType::Interval(_) => DataType::Utf8,
        DataType::Decimal256(precision, _) if *precision > DECIMAL128_MAX_PRECISION => DataType::Utf8,
        DataType::Dictionary(_, values) if portable(values) != **values => portable(values),
        DataType::List(item) => DataType::List(portable_field(item)),
        DataType::LargeList(item) => DataType::LargeList(portable_field(item)),
        DataType::Map(entries, is_sorted) => DataType::Map(portable_field(entries), *is_sorted),
        DataType::Struct(fields) => DataType::Struct(portable_fields(fields)),
        _ => kind.clone(),
    }
}

fn portable_field(field: &FieldRef) -> FieldRef {
    Arc::new(field.as_ref().clone().with_data_type(portable(field.data_type())))
}

/// Names that differ only in case are the same to Spark.
fn portable_fields(fields: &Fields) -> Fields {
    with_distinct_names(fields, str::to_lowercase).iter().map(portable_field).collect()
}

fn as_arrow(error: ParquetError) -> ArrowError {
    match error {
        ParquetError::General(message) | ParquetError::NYI(message) | ParquetError::ArrowError(message) => {
            ArrowError::NotYetImplemented(message)
        }
        other => other.into(),
    }
}
