//! Writes merged and rewritten objects as Parquet.
//!
//! The objects use the same encodings as the sink. But the row order and the row groups are chosen so that queries make
//! few requests. Messages and spans are laid out exactly as the sink does it, so that a merge can copy their row groups
//! unchanged.
use super::Output;
use super::decode::Decoder;
use super::join::is_joined;
use super::side::Sides;
use super::sort::Order;
use crate::error::Result;
use crate::layout::{self, Kind, Side};
use crate::rollup::Resolution;
use arrow::array::RecordBatch;
use bytes::Bytes;
use metlog_catalog::series::directory::DirectoryWriter;
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_store::checksum::add_to_parquet;
use metlog_store::parquet::{Config, object_properties};
use metlog_store::size::batch_bytes;
use metlog_writer::Writer;
use parquet::arrow::ArrowWriter;
use parquet::errors::ParquetError;
use parquet::file::metadata::ParquetMetaData;
use parquet::file::properties::{WriterProperties, WriterPropertiesBuilder};

/// A row group ends at this many encoded bytes. If the rows are collected in memory first, the limit applies to the
/// decoded bytes.
pub(super) const GROUP_BYTES_MAX: usize = 32 << 20;
/// The memory that a batch takes besides its values. This overhead matters when the inputs are tiny.
const BATCH_BYTES: usize = 4 << 10;
/// The most rows in a row group of an object that is sorted by a key, such as a metric's name.
const GROUP_ROWS_MAX: usize = 512 * 1024;
/// Objects that are sorted by a key have about this many row groups, so that a query for one key reads a fixed share of
/// the object, and the footer stays small.
const KEYED_GROUPS: usize = 16;
/// A small object that is sorted by a key has fewer row groups, so that all but the last can have this many rows.
const KEYED_GROUP_ROWS_MIN: usize = 8 * 1024;
/// The number of pages in each row group of an object that is sorted by a key, except in samples and metrics.
const KEYED_GROUP_PAGES: usize = 4;
/// The rows in a page of samples or metrics. A query for one host's series then reads about one page, however many hosts the
/// object has.
const SERIES_PAGE_ROWS: usize = 8 * 1024;
/// The size limit of a dictionary, which leaves room for the labels of all series in a row group.
const SERIES_DICTIONARY_BYTES: usize = 2 << 20;

pub(super) fn config(compression_level: i32) -> Config {
    Config { compression_level, ..Config::default() }
}

/// Returns the Parquet properties of a merged object with about this many rows.
pub(super) fn merged_properties(table: Table, rows: u64, compression_level: i32) -> Result<WriterPropertiesBuilder> {
    let properties = object_properties(table.definition(), Hour(0).into(), &config(compression_level))?.into_builder();
    let order = table.definition().order;
    let group_rows = (rows as usize).div_ceil(KEYED_GROUPS).clamp(KEYED_GROUP_ROWS_MIN, GROUP_ROWS_MAX);
    let properties = properties
        .set_max_row_group_row_count(Some(group_rows))
        .set_data_page_row_count_limit(group_rows / KEYED_GROUP_PAGES);
    if table.definition().series().is_some() {
        // The sort columns get no Bloom filters. In a sorted column, the minimum and maximum rule out as many row
        // groups as a filter would, and reading each filter would cost a request.
        let without_filter =
            |it: WriterPropertiesBuilder, name: &&str| it.set_column_bloom_filter_enabled((*name).into(), false);
        let mut properties = order.iter().fold(properties, without_filter);
        // Many sample values have just five of their eight bytes in common. On pages of `SERIES_PAGE_ROWS` rows, zstd
        // finds such short matches at level 2 but not at level 1, so the column `value` gets level 2.
        if compression_level == 1 {
            properties = properties.set_column_compression("value".into(), config(2).compression()?);
        }
        return Ok(properties
            .set_data_page_row_count_limit(SERIES_PAGE_ROWS)
            .set_dictionary_page_size_limit(SERIES_DICTIONARY_BYTES));
    }
    // Merged metrics are sorted by series. Parquet cannot declare an order that depends on a map.
    Ok(match table == Table::Metrics {
        true => properties.set_sorting_columns(None).set_data_page_row_count_limit(SERIES_PAGE_ROWS),
        false => properties,
    })
}

/// Adapts the properties of a merged object to one of its side objects. Where that has about one row for each series of
/// metrics, its times are in no order but few, so they get a dictionary.
pub(super) fn side_properties(table: Table, side: Side, properties: WriterPropertiesBuilder) -> WriterProperties {
    let is_by_series = table == Table::Metrics && matches!(side, Side::Summary | Side::Rollup(Resolution::Hour));
    let times = ["timestamp", "window_start"].into_iter().filter(|_| is_by_series);
    times.fold(properties, |properties, time| properties.set_column_dictionary_enabled(time.into(), true)).build()
}

/// Writes one object, and builds its summaries and rollups from the same rows.
pub(super) struct Encoder {
    file: File,
    sides: Sides,
}

/// The object being written. `Plain` uses the `parquet` crate's own writer. `Grouped` uses metlog's `Writer`, which can
/// add a search index and copy row groups.
enum File {
    Plain(Box<ArrowWriter<Vec<u8>>>),
    Grouped(Box<Groups>),
}

/// Collects rows into row groups, since the `Writer` takes a whole row group at a time.
struct Groups {
    writer: Writer,
    /// The order in which each row group is sorted. Only spans need sorting here: the writer sorts messages itself, and
    /// metrics and samples arrive in order.
    order: Option<Order>,
    /// Set for metrics.
    directory: Option<DirectoryWriter>,
    rows_max: usize,
    batches: Vec<RecordBatch>,
    rows: usize,
    bytes: usize,
}

impl File {
    fn plain(table: Table, properties: WriterPropertiesBuilder) -> Result<File> {
        let properties = properties.set_max_row_group_bytes(Some(GROUP_BYTES_MAX)).build();
        Ok(File::Plain(Box::new(ArrowWriter::try_new(Vec::new(), table.schema(), Some(properties))?)))
    }

    fn grouped(table: Table, writer: Writer, rows_max: usize) -> Result<File> {
        let order =
            layout::has_traces(table).then(|| Order::new(&table.schema(), table.definition().order)).transpose()?;
        let directory = (table == Table::Metrics).then(DirectoryWriter::default);
        let batches = Vec::new();
        Ok(File::Grouped(Box::new(Groups { writer, order, directory, rows_max, batches, rows: 0, bytes: 0 })))
    }
}

impl Encoder {
    /// Creates an encoder that writes like the sink, but without a search index.
    pub(super) fn original(table: Table, partition: Partition, compression_level: i32) -> Result<Encoder> {
        let properties = object_properties(table.definition(), partition, &config(compression_level))?;
        Ok(Encoder { file: File::plain(table, properties.into_builder())?, sides: Sides::default() })
    }

    /// Creates the encoder of a merged object and its `sides`, the summaries and rollups that are stored beside it.
    /// `rows` estimates the rows to be encoded, without the row groups that are copied unchanged.
    pub(super) fn merged(table: Table, rows: u64, sides: &[Side], compression_level: i32) -> Result<Encoder> {
        let builder = merged_properties(table, rows, compression_level)?;
        let properties = builder.clone().build();
        let sides = Sides::new(table, sides, &properties, compression_level)?;
        let file = if is_joined(table) {
            let config = config(compression_level);
            // Row groups are made equally long, because a short last one would compress badly.
            let rows = (rows as usize).max(1);
            let rows_max = rows.div_ceil(rows.div_ceil(config.row_group_rows));
            File::grouped(table, Writer::indexing(table, &config)?, rows_max)?
        } else if Side::of(table).any(|side| side == Side::Search) {
            let rows_max = properties.max_row_group_row_count().unwrap_or(GROUP_ROWS_MAX);
            File::grouped(table, Writer::new(&table.schema(), properties, true)?.with_repeating_times()?, rows_max)?
        } else {
            File::plain(table, builder)?
        };
        Ok(Encoder { file, sides })
    }

    /// Like [`Encoder::merged`], for a table of samples. The text columns of the batches may be dictionary arrays,
    /// which hold each series' labels only once.
    pub(super) fn merged_series(table: Table, rows: u64, sides: &[Side], compression_level: i32) -> Result<Encoder> {
        let properties = merged_properties(table, rows, compression_level)?.build();
        let sides = Sides::new(table, sides, &properties, compression_level)?;
        let rows_max = properties.max_row_group_row_count().unwrap_or(GROUP_ROWS_MAX);
        let writer = Writer::new(&table.schema(), properties, false)?.with_details();
        Ok(Encoder { file: File::grouped(table, writer, rows_max)?, sides })
    }

    /// Creates an encoder for some of the rows of the existing object at `path`. The rows must arrive in their stored
    /// order.
    pub(super) fn rewriting(path: &ObjectPath, rows: u64, compression_level: i32) -> Result<Encoder> {
        let is_indexed = is_joined(path.table) && path.partition != Partition::Unknown;
        match Kind::from(path) {
            Kind::Original if !is_indexed => Encoder::original(path.table, path.partition, compression_level),
            // The caller ends a row group wherever the existing object does, so the encoder must not end one earlier.
            // But `Encoder::merged` spreads many rows evenly over its row groups, which makes each shorter than the
            // maximum. So pass it at most the rows of one full row group.
            _ if is_indexed => {
                let rows_max = Config::default().row_group_rows as u64;
                Encoder::merged(path.table, rows.min(rows_max), &[], compression_level)
            }
            _ => Encoder::merged(path.table, rows, &[], compression_level),
        }
    }

    pub(super) fn write(&mut self, mut batch: RecordBatch) -> Result<()> {
        match &mut self.file {
            File::Plain(writer) => {
                self.sides.add(&batch)?;
                writer.write(&batch)?;
                // Repeated values take almost no room in a finished page, but do take memory until the page ends. So
                // the limit on encoded bytes does not bound the memory, and the row group is also ended here.
                if writer.memory_size() > 2 * GROUP_BYTES_MAX {
                    writer.flush()?;
                }
            }
            File::Grouped(groups) => {
                while batch.num_rows() > 0 {
                    let taken = batch.slice(0, batch.num_rows().min(groups.rows_max - groups.rows));
                    batch = batch.slice(taken.num_rows(), batch.num_rows() - taken.num_rows());
                    groups.rows += taken.num_rows();
                    groups.bytes += batch_bytes(&taken) + BATCH_BYTES;
                    groups.batches.push(taken);
                    if groups.rows == groups.rows_max || groups.bytes >= GROUP_BYTES_MAX {
                        groups.flush(&mut self.sides)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Ends the current row group, so that each row group spans little time. Does nothing unless the encoder collects
    /// whole row groups, as it does for a search index.
    pub(super) fn end_group(&mut self) -> Result<()> {
        match &mut self.file {
            File::Plain(_) => Ok(()),
            File::Grouped(groups) => groups.flush(&mut self.sides),
        }
    }

    /// Copies a row group unchanged, together with its search index. Only the columns that the summaries need are
    /// decoded, with `decoder`.
    pub(super) fn copy(
        &mut self,
        object: &Bytes,
        footer: &ParquetMetaData,
        decoder: &Decoder,
        group: usize,
    ) -> Result<()> {
        let File::Grouped(groups) = &mut self.file else {
            return Err(ParquetError::General("only row groups with an index are copied".to_owned()).into());
        };
        groups.writer.copy(object, footer, group)?;
        self.sides.add_from(decoder, group..group + 1)
    }

    /// Reserves the output buffer for an object of this size. A buffer that grows by doubling would take up to three
    /// times the size.
    pub(super) fn reserve(&mut self, bytes: usize) {
        match &mut self.file {
            File::Plain(writer) => writer.inner_mut().reserve_exact(bytes),
            File::Grouped(groups) => groups.writer.reserve(bytes),
        }
    }

    /// Returns `None` while the output is within `bytes_max`. Beyond that, returns a forecast of the size that the
    /// object would have with all of its `rows`.
    pub(super) fn excess(&self, rows: u64, bytes_max: u64) -> Option<u64> {
        let (written, bytes) = match &self.file {
            File::Plain(writer) => {
                let flushed: u64 = writer.flushed_row_groups().iter().map(|it| it.num_rows().unsigned_abs()).sum();
                (flushed + writer.in_progress_rows() as u64, writer.bytes_written() + writer.in_progress_size())
            }
            File::Grouped(groups) => (groups.writer.rows_written(), groups.writer.bytes_written()),
        };
        (bytes as u64 > bytes_max).then(|| (bytes as f64 * rows as f64 / written.max(1) as f64) as u64)
    }

    /// Finishes the object, and fails unless exactly `rows` rows were written.
    pub(super) fn finish(mut self, rows: u64) -> Result<Output> {
        self.end_group()?;
        let (written, object) = match self.file {
            File::Plain(mut writer) => {
                let written = writer.finish()?.file_metadata().num_rows().unsigned_abs();
                (written, add_to_parquet(std::mem::take(writer.inner_mut()), &[])?)
            }
            File::Grouped(groups) => (groups.writer.rows_written(), groups.finish()?),
        };
        if written != rows {
            return Err(ParquetError::General(format!("{written} of {rows} rows were written")).into());
        }
        Ok(Output { object, sides: self.sides.finish()? })
    }
}

impl Groups {
    fn flush(&mut self, sides: &mut Sides) -> Result<()> {
        if std::mem::take(&mut self.rows) == 0 {
            return Ok(());
        }
        self.bytes = 0;
        let mut batches = std::mem::take(&mut self.batches);
        batches.iter().try_for_each(|rows| sides.add(rows))?;
        sides.end_group()?;
        if let Some(order) = &self.order {
            batches = order.sort(batches)?.collect::<Result<_>>()?;
        }
        if let Some(directory) = &mut self.directory {
            batches.iter().try_for_each(|rows| directory.add(rows))?;
        }
        Ok(self.writer.write(&batches)?)
    }

    fn finish(mut self) -> Result<Bytes> {
        let directory = self.directory.map(|it| it.finish(self.writer.bytes_written())).transpose()?;
        if let Some((bytes, entry)) = directory.flatten() {
            self.writer.append(&bytes, entry)?;
        }
        Ok(self.writer.finish(&[])?)
    }
}
