//! Writes one object: cuts rows into row groups, copies the row groups of other objects, and records where each group's
//! section of the search index is.
use crate::encode::Compressor;
use crate::group::{self, Arrangement, is_time};
use crate::order::{Run, by_time, split};
use arrow::array::RecordBatch;
use arrow::datatypes::{Schema, SchemaRef};
use bytes::Bytes;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_search::embedded::{self, BLOCK_ROWS, Place};
use metlog_store::checksum::add_to_parquet;
use metlog_store::parquet::{Config, object_properties};
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_writer::ArrowRowGroupWriterFactory;
use parquet::bloom_filter::Sbbf;
use parquet::column::writer::ColumnCloseResult;
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::{
    KeyValue, PageIndexPolicy, ParquetMetaData, ParquetMetaDataOptions, ParquetMetaDataReader,
};
use parquet::file::page_index::column_index::ColumnIndexMetaData;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;

/// The size limit of a time column's dictionary.
///
/// Times are normally stored as differences from the previous row. But messages are sorted by shape, which puts the
/// times out of order and makes the differences large. A dictionary is then smaller, as long as times repeat.
const TIME_DICTIONARY_BYTES: usize = 64 << 10;

/// Writes one Parquet object in memory. After an error, the writer must be dropped.
pub struct Writer {
    file: SerializedFileWriter<Vec<u8>>,
    factory: ArrowRowGroupWriterFactory,
    /// Makes a second writer for each time column; see [`Writer::with_repeating_times`].
    rivals: Option<ArrowRowGroupWriterFactory>,
    schema: SchemaRef,
    compressor: Compressor,
    arrangement: Arrangement,
    is_detailed: bool,
    /// For each row group, the place of its section of the index, if there is one.
    sections: Vec<Option<Place>>,
}

/// Parses the footer of a whole object, including all the metadata that [`Writer::copy`] needs.
///
/// # Errors
/// If the object is not Parquet.
pub fn footer(object: &Bytes) -> Result<ParquetMetaData> {
    ParquetMetaDataReader::new()
        .with_page_index_policy(PageIndexPolicy::Optional)
        .with_metadata_options(Some(ParquetMetaDataOptions::new().with_encoding_stats_as_mask(false)))
        .parse_and_finish(object)
}

impl Writer {
    /// Creates a writer that keeps rows in the given order. With `is_indexed`, each row group that is large enough gets
    /// a section of the search index.
    ///
    /// # Errors
    /// If `properties` have a codec that objects do not use, or Parquet does not support a column.
    pub fn new(schema: &SchemaRef, properties: WriterProperties, is_indexed: bool) -> Result<Writer> {
        let compressor = Compressor::new(properties.compression(&"".into()))?;
        let writer = ArrowWriter::try_new(Vec::new(), schema.clone(), Some(properties))?;
        let (file, factory) = writer.into_serialized_writer()?;
        let arrangement = if is_indexed { Arrangement::Indexed } else { Arrangement::Plain };
        let schema = schema.clone();
        let sections = Vec::new();
        Ok(Writer { file, factory, rivals: None, schema, compressor, arrangement, is_detailed: false, sections })
    }

    /// Makes the writer record more about columns of sorted strings, as the `parquet` crate's own writer does.
    ///
    /// - A string that repeats in consecutive rows is stored once with a count. From these counts, a PromQL query of
    ///   metrics finds each series' rows.
    /// - If a column has a minimum and a maximum for each page, it also records whether these ascend, and each page's
    ///   unpacked size. Readers use the sizes to decide how many rows to read at a time.
    #[must_use]
    pub fn with_details(self) -> Writer {
        Writer { is_detailed: true, ..self }
    }

    /// Makes the writer also encode each time column with a dictionary, and keep the smaller result in each row group.
    ///
    /// Rows that are sorted by series have the same times again in each series. Regular times are smallest as
    /// differences, but irregular ones are much smaller if each is stored only once.
    ///
    /// # Errors
    /// If Parquet does not support a column.
    pub fn with_repeating_times(self) -> Result<Writer> {
        let times = Schema::new(Vec::from_iter(self.schema.fields().iter().filter(|it| is_time(it)).cloned()));
        let mut properties = self.file.properties().as_ref().clone().into_builder();
        for time in times.fields() {
            properties = properties.set_column_dictionary_enabled(time.name().as_str().into(), true);
        }

        let writer = ArrowWriter::try_new(Vec::new(), times.into(), Some(properties.build()))?;
        Ok(Writer { rivals: Some(writer.into_serialized_writer()?.1), ..self })
    }

    /// Creates a writer for a table's objects with an index. Messages are cut into row groups by time, and each group
    /// is sorted by logger, shape, stream and time. The rows of other tables must be given in the table's order.
    ///
    /// # Errors
    /// If zstd does not support the compression level.
    pub fn indexing(table: Table, config: &Config) -> Result<Writer> {
        let properties = object_properties(table.definition(), Hour(0).into(), config)?;
        if table != Table::Messages {
            return Writer::new(&table.schema(), properties, true);
        }
        let mut properties =
            properties.into_builder().set_sorting_columns(None).set_data_page_row_count_limit(BLOCK_ROWS);
        for time in ["timestamp", "received_at"] {
            properties = properties
                .set_column_dictionary_enabled(time.into(), true)
                .set_column_dictionary_page_size_limit(time.into(), TIME_DICTIONARY_BYTES);
        }
        Ok(Writer { arrangement: Arrangement::ByShape, ..Writer::new(&table.schema(), properties.build(), true)? })
    }

    /// Writes these rows as one or more whole row groups. If the writer was made by [`Writer::indexing`], messages may
    /// be in any order, because it sorts them.
    ///
    /// # Errors
    /// If the batches do not have the object's columns.
    pub fn write(&mut self, batches: &[RecordBatch]) -> Result<()> {
        let runs: Vec<Run> = match self.arrangement {
            Arrangement::ByShape => {
                by_time(batches, Table::Messages.definition().time)?.into_iter().map(|(_, run)| run).collect()
            }
            _ => batches.iter().enumerate().map(|(batch, rows)| Run { batch, rows: 0..rows.num_rows() }).collect(),
        };
        self.write_runs(batches, &runs)
    }

    /// Writes only these runs of rows from the batches. Messages must be in the order of their times.
    ///
    /// # Errors
    /// If the batches do not have the object's columns.
    pub fn write_runs(&mut self, batches: &[RecordBatch], runs: &[Run]) -> Result<()> {
        let rows: usize = runs.iter().map(|run| run.rows.len()).sum();
        let rows_max = self.file.properties().max_row_group_row_count().unwrap_or(usize::MAX);
        let group_rows = match self.arrangement {
            Arrangement::Plain => rows_max,
            // Make the row groups equally large. A short last group would compress badly, and might get no index.
            _ => rows.div_ceil(rows.div_ceil(rows_max).max(1)),
        };
        for runs in split(runs, group_rows) {
            let writers = self.factory.create_column_writers(self.sections.len())?;
            let rivals = self.rivals.as_ref().map(|it| it.create_column_writers(self.sections.len())).transpose()?;
            let rows = group::Input::new(&self.schema, batches, runs).with_rivals(rivals.unwrap_or_default());
            let section =
                rows.write(self.arrangement, self.is_detailed, &mut self.file, writers, &mut self.compressor)?;
            self.add_section(section.as_deref())?;
        }
        Ok(())
    }

    /// Copies a row group of a whole object byte for byte, with the group's page index, Bloom filters and section.
    /// `footer` comes from [`footer`]. The caller must have checked the object against its checksums.
    ///
    /// # Errors
    /// If the object has other columns, or is shorter than its footer says.
    pub fn copy(&mut self, object: &Bytes, footer: &ParquetMetaData, group: usize) -> Result<()> {
        let source = footer.row_group(group);
        let mut copy = self.file.next_row_group()?;
        for (leaf, chunk) in source.columns().iter().enumerate() {
            let bounds = footer.column_index().and_then(|index| index.get(group)?.get(leaf));
            let closed = ColumnCloseResult {
                bytes_written: chunk.compressed_size().unsigned_abs(),
                rows_written: source.num_rows().unsigned_abs(),
                metadata: chunk.clone(),
                bloom_filter: Sbbf::read_from_column_chunk(chunk, object)?,
                column_index: bounds.filter(|bounds| !matches!(bounds, ColumnIndexMetaData::NONE)).cloned(),
                offset_index: footer.offset_index().and_then(|index| index.get(group)?.get(leaf)).cloned(),
            };
            copy.append_column(object, closed)?;
        }
        copy.close()?;
        let place = embedded::places(footer).swap_remove(group);
        let section = place.and_then(|place| object.get(place.section.start as usize..place.section.end as usize));
        // Check the section before copying it. Another program may have rewritten the object, and kept the footer's
        // entry with the sections' old offsets, which then point to other bytes.
        self.add_section(section.filter(|section| embedded::is_intact(section, source.num_rows() as usize)))
    }

    fn add_section(&mut self, section: Option<&[u8]>) -> Result<()> {
        self.sections.push(section.and_then(|section| Place::of(section, self.file.bytes_written() as u64)));
        Ok(self.file.write_all(section.unwrap_or_default())?)
    }

    /// Writes bytes that are no part of Parquet, and the footer's entry that locates them.
    ///
    /// # Errors
    /// Never, since the object is in memory.
    pub fn append(&mut self, bytes: &[u8], entry: KeyValue) -> Result<()> {
        self.file.append_key_value_metadata(entry);
        Ok(self.file.write_all(bytes)?)
    }

    /// Makes room for this many more bytes. Without this call the buffer grows by doubling, which can take three times
    /// the object's size.
    pub fn reserve(&mut self, bytes: usize) {
        self.file.inner_mut().reserve_exact(bytes);
    }

    /// The number of bytes written so far.
    pub fn bytes_written(&self) -> usize {
        self.file.bytes_written()
    }

    /// The number of rows written so far.
    pub fn rows_written(&self) -> u64 {
        self.file.flushed_row_groups().iter().map(|group| group.num_rows().unsigned_abs()).sum()
    }

    /// Returns the finished object, with checksums, and with these key-values in the footer. If `key_values` were
    /// copied from another object, the entry that locates that object's search index is left out.
    ///
    /// # Errors
    /// If Parquet refuses the footer, which would be a bug.
    pub fn finish(mut self, key_values: &[(&str, &str)]) -> Result<Bytes> {
        let places = self.sections.iter().any(Option::is_some).then(|| embedded::describe(&self.sections));
        let others = key_values.iter().copied().filter(|(key, _)| *key != embedded::KEY);
        for (key, value) in others.chain(places.as_deref().map(|places| (embedded::KEY, places))) {
            self.file.append_key_value_metadata(KeyValue::new(key.to_owned(), value.to_owned()));
        }
        add_to_parquet(self.file.into_inner()?, &[]).map_err(ParquetError::from)
    }
}
