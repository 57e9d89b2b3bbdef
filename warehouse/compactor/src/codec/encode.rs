//! The layout of merged and rewritten objects: the sink's encodings, with an order and row groups that need few requests.
use super::Output;
use super::side::Sides;
use super::size;
use super::sort::Order;
use crate::error::Result;
use crate::layout::{self, Kind, Side};
use arrow::array::RecordBatch;
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::{Owner, Table};
use metlog_model::time::Hour;
use metlog_store::checksum::add_to_parquet;
use metlog_store::parquet::{Config, object_properties};
use parquet::arrow::ArrowWriter;
use parquet::errors::ParquetError;
use parquet::file::properties::WriterPropertiesBuilder;

/// A row group ends at this many encoded bytes; one that is sorted in memory, at this many decoded bytes.
pub(super) const GROUP_BYTES_MAX: usize = 32 << 20;
const GROUP_ROWS_MAX: usize = 512 * 1024;
/// A search decompresses a page of each column for each row that it finds, and reads a row group on one thread.
const SEARCHED_PAGE_BYTES: usize = 128 << 10;
/// It also reads the map's pages for each block that may match. Small ones compress as well as large ones.
const MAP_PAGE_BYTES: [(&str, usize); 2] = [("key", 8 << 10), ("value", 32 << 10)];
const SEARCHED_GROUP_ROWS: usize = 256 * 1024;
/// Objects that are sorted by a key have about this many row groups, so that a query for one key reads a fixed share of
/// the object, and the footer stays small.
const KEYED_GROUPS: usize = 16;
const KEYED_GROUP_ROWS_MIN: usize = 8 * 1024;
const KEYED_GROUP_PAGES: usize = 4;
/// A query for one host's series reads about a page, however many hosts the object has.
const SERIES_PAGE_ROWS: usize = 8 * 1024;
/// Room for the labels of all series in a row group.
const SERIES_DICTIONARY_BYTES: usize = 2 << 20;

/// The order in which [`Encoder::merged`] takes rows.
pub(super) fn merged_order(table: Table) -> &'static [&'static str] {
    let definition = table.definition();
    if definition.owner == Some(Owner::Series) {
        // Queries read few series over long ranges.
        &["name", "timestamp"]
    } else if layout::has_traces(table) {
        // Keeps a trace in one row group, which is then sorted like an original.
        std::slice::from_ref(&definition.time)
    } else {
        definition.order
    }
}

pub(super) struct Encoder {
    writer: ArrowWriter<Vec<u8>>,
    spans: Option<SpanGroups>,
    sides: Sides,
}

/// Collects spans into row groups, to sort each.
struct SpanGroups {
    order: Order,
    batches: Vec<RecordBatch>,
    rows: usize,
    bytes: usize,
}

pub(super) fn config(compression_level: i32) -> Config {
    Config { compression_level, ..Config::default() }
}

/// The properties of a merged object with about this many rows.
pub(super) fn merged_properties(table: Table, rows: u64, compression_level: i32) -> Result<WriterPropertiesBuilder> {
    let properties = object_properties(table.definition(), Hour(0).into(), &config(compression_level))?.into_builder();
    let order = merged_order(table);
    if layout::has_traces(table) {
        return Ok(properties);
    }
    if order == [table.definition().time] {
        let mut properties = properties.set_data_page_size_limit(SEARCHED_PAGE_BYTES);
        for (leaf, bytes) in MAP_PAGE_BYTES {
            let path = ["fields", "key_value", leaf].map(String::from);
            properties = properties.set_column_data_page_size_limit(path.to_vec().into(), bytes);
        }
        return Ok(properties.set_max_row_group_row_count(Some(SEARCHED_GROUP_ROWS)));
    }
    let group_rows = (rows as usize).div_ceil(KEYED_GROUPS).clamp(KEYED_GROUP_ROWS_MIN, GROUP_ROWS_MAX);
    let properties = properties
        .set_max_row_group_row_count(Some(group_rows))
        .set_data_page_row_count_limit(group_rows / KEYED_GROUP_PAGES);
    if table.definition().series().is_some() {
        // The sort columns' bounds rule out as much as their Bloom filters, which would each cost a request.
        let without_filter =
            |it: WriterPropertiesBuilder, name: &&str| it.set_column_bloom_filter_enabled((*name).into(), false);
        let properties = order.iter().fold(properties, without_filter);
        return Ok(properties
            .set_data_page_row_count_limit(SERIES_PAGE_ROWS)
            .set_dictionary_page_size_limit(SERIES_DICTIONARY_BYTES));
    }
    Ok(if order == table.definition().order { properties } else { properties.set_sorting_columns(None) })
}

impl Encoder {
    fn new(table: Table, properties: WriterPropertiesBuilder) -> Result<Encoder> {
        let properties = properties.set_max_row_group_bytes(Some(GROUP_BYTES_MAX)).build();
        Ok(Encoder {
            writer: ArrowWriter::try_new(Vec::new(), table.schema(), Some(properties))?,
            spans: None,
            sides: Sides::default(),
        })
    }

    /// Writes like the sink.
    pub(super) fn original(table: Table, partition: Partition, compression_level: i32) -> Result<Encoder> {
        Encoder::new(
            table,
            object_properties(table.definition(), partition, &config(compression_level))?.into_builder(),
        )
    }

    /// Writes about this many rows, in [`merged_order`], and these side objects.
    pub(super) fn merged(table: Table, rows: u64, sides: &[Side], compression_level: i32) -> Result<Encoder> {
        let properties = merged_properties(table, rows, compression_level)?;
        let sides = Sides::new(table, sides, &properties.clone().build(), compression_level)?;
        let order = layout::has_traces(table).then(|| Order::new(table, table.definition().order)).transpose()?;
        let spans = order.map(|order| SpanGroups { order, batches: Vec::new(), rows: 0, bytes: 0 });
        Ok(Encoder { spans, sides, ..Encoder::new(table, properties)? })
    }

    /// Writes some of the rows of an existing object, in their order there.
    pub(super) fn rewriting(path: &ObjectPath, rows: u64, compression_level: i32) -> Result<Encoder> {
        match Kind::from(path) {
            Kind::Original => Encoder::original(path.table, path.partition, compression_level),
            _ => Encoder::merged(path.table, rows, &[], compression_level),
        }
    }

    pub(super) fn write(&mut self, batch: RecordBatch) -> Result<()> {
        let Some(spans) = &mut self.spans else {
            self.sides.add(&batch)?;
            self.writer.write(&batch)?;
            // Repeated values take no room in a page, but do until it ends.
            if self.writer.memory_size() > 2 * GROUP_BYTES_MAX {
                self.writer.flush()?;
            }
            return Ok(());
        };
        if spans.bytes >= GROUP_BYTES_MAX || spans.rows + batch.num_rows() > Config::default().row_group_rows {
            spans.flush(&mut self.writer, &mut self.sides)?;
        }
        spans.rows += batch.num_rows();
        spans.bytes += size::of_batch(&batch);
        spans.batches.push(batch);
        Ok(())
    }

    /// Makes room for an object of this size. A buffer that doubles instead takes up to three times the size.
    pub(super) fn reserve(&mut self, bytes: usize) {
        self.writer.inner_mut().reserve_exact(bytes);
    }

    /// The rows that are encoded so far, and their size.
    pub(super) fn progress(&self) -> (u64, u64) {
        let flushed: u64 = self.writer.flushed_row_groups().iter().map(|group| group.num_rows().unsigned_abs()).sum();
        let bytes = self.writer.bytes_written() + self.writer.in_progress_size();
        (flushed + self.writer.in_progress_rows() as u64, bytes as u64)
    }

    /// Finishes the object, and checks that it has this many rows.
    pub(super) fn finish(mut self, rows: u64) -> Result<Output> {
        if let Some(mut spans) = self.spans {
            spans.flush(&mut self.writer, &mut self.sides)?;
        }
        let written = self.writer.finish()?.file_metadata().num_rows().unsigned_abs();
        if written != rows {
            return Err(ParquetError::General(format!("{written} of {rows} rows were written")).into());
        }
        let object = add_to_parquet(std::mem::take(self.writer.inner_mut()), &[])?;
        Ok(Output { object, sides: self.sides.finish()? })
    }
}

impl SpanGroups {
    fn flush(&mut self, writer: &mut ArrowWriter<Vec<u8>>, sides: &mut Sides) -> Result<()> {
        self.rows = 0;
        self.bytes = 0;
        sides.add_unsorted(&self.batches)?;
        for block in self.order.sort(std::mem::take(&mut self.batches))? {
            let block = block?;
            sides.add_sorted(&block)?;
            writer.write(&block)?;
        }
        Ok(writer.flush()?)
    }
}
