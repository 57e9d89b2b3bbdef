//! Merges objects of messages or spans by *joining* them: putting their row groups one after another.
//!
//! In these tables each row group is sorted and indexed on its own, so a merge needs no overall sort. A large row group
//! that has a search index and checksums is copied unchanged, together with its index. The other row groups are decoded
//! and encoded again together. The inputs are taken from the oldest on, so that each new row group spans little time.
//!
//! ```text
//! input row groups:   80,000 rows   2,000 rows   3,000 rows
//! output row groups:  80,000 rows (copied)   5,000 rows (encoded again)
//! ```
use super::decode::Decoder;
use super::encode::Encoder;
use super::{Fit, Merger, Parquet, Reading};
use crate::error::Result;
use crate::layout::{self, Side};
use bytes::Bytes;
use metlog_catalog::search::{ROWS_MIN, embedded};
use metlog_model::table::Table;
use metlog_store::checksum::Integrity;
use parquet::arrow::ArrowSchemaConverter;
use parquet::errors::ParquetError;
use parquet::file::metadata::{ParquetMetaData, RowGroupMetaData};
use parquet::file::statistics::Statistics;
use parquet::schema::types::SchemaDescriptor;

/// A row group is copied unchanged if it has this many rows. A smaller row group compresses better together with
/// others.
pub(super) const COPIED_ROWS_MIN: u64 = 50_000;
/// A row group is also copied if it has this many bytes, since long rows end a row group early.
const COPIED_BYTES_MIN: u64 = 2 << 20;

/// True for the tables that this module merges: messages and spans. In these tables, even unmerged objects have the
/// layout of merged ones, and a search index.
pub(crate) fn is_joined(table: Table) -> bool {
    table == Table::Messages || layout::has_traces(table)
}

/// True if a row group is large enough for a search index but has none, as in the objects of earlier releases.
pub(crate) fn lacks_index(footer: &ParquetMetaData) -> bool {
    let mut groups = footer.row_groups().iter().zip(embedded::places(footer));
    groups.any(|(group, section)| section.is_none() && group.num_rows() >= ROWS_MIN as i64)
}

/// An object to be joined. Its decoded footer is not kept, because those of thousands of tiny inputs would not fit in
/// memory. The footer is decoded a second time when the object is written.
struct Input {
    object: Bytes,
    first_time: Option<i64>,
    /// For each row group, true if it is copied unchanged instead of encoded again.
    is_copied: Vec<bool>,
}

pub(super) struct Joiner {
    codec: Parquet,
    table: Table,
    reading: Reading,
    /// The table's current Parquet columns. Only a row group with exactly these columns can be copied.
    leaves: SchemaDescriptor,
    inputs: Vec<Input>,
    /// The number of rows, according to the inputs' footers.
    rows: u64,
    copied_rows: u64,
}

impl Joiner {
    pub(super) fn new(codec: Parquet, table: Table, reading: Reading) -> Result<Joiner> {
        let leaves = ArrowSchemaConverter::new().convert(&table.schema())?;
        Ok(Joiner { codec, table, reading, leaves, inputs: Vec::new(), rows: 0, copied_rows: 0 })
    }

    fn first_time(&self, group: &RowGroupMetaData) -> Option<i64> {
        let times = group.columns().iter().find(|it| it.column_descr().name() == self.table.definition().time)?;
        let Statistics::Int64(bounds) = times.statistics()? else { return None };
        bounds.min_opt().copied()
    }

    fn copied_groups(&self, decoder: &Decoder) -> Vec<bool> {
        let footer = decoder.footer();
        // Only an object with verified checksums may be copied. Copying would not notice damage, and would give the
        // damaged bytes valid checksums.
        let may_copy = decoder.integrity == Integrity::Verified
            && footer.file_metadata().schema_descr().columns() == self.leaves.columns();
        let is_large = |group: &RowGroupMetaData| {
            group.num_rows().unsigned_abs() >= self.codec.copied_rows_min
                || group.compressed_size().unsigned_abs() >= COPIED_BYTES_MIN
        };
        let groups = footer.row_groups().iter().zip(embedded::places(footer));
        groups.map(|(group, section)| may_copy && section.is_some() && is_large(group)).collect()
    }
}

impl Merger for Joiner {
    fn add(&mut self, object: Bytes) -> Result<()> {
        let decoder = Decoder::open(self.table.schema(), object.clone())?;
        let rows = decoder.rows();
        if self.reading == Reading::Eager {
            let decoded =
                decoder.read(decoder.groups()).map(|batch| Ok(batch?.num_rows() as u64)).sum::<Result<u64>>()?;
            if decoded != rows {
                return Err(
                    ParquetError::General(format!("it has {decoded} rows, but its footer counts {rows}")).into()
                );
            }
        }
        let groups = decoder.footer().row_groups();
        let first_time = groups.iter().filter_map(|group| self.first_time(group)).min();
        let is_copied = self.copied_groups(&decoder);
        let copied = groups.iter().zip(&is_copied).filter(|(_, is_copied)| **is_copied);
        self.copied_rows += copied.map(|(group, _)| group.num_rows().unsigned_abs()).sum::<u64>();
        self.rows += rows;
        self.inputs.push(Input { object, first_time, is_copied });
        Ok(())
    }

    fn is_spoiled(&self) -> bool {
        false
    }

    fn is_full(&self) -> bool {
        false
    }

    fn held_bytes(&self) -> u64 {
        0
    }

    fn finish_within(mut self: Box<Self>, bytes_max: u64) -> Result<Fit> {
        let sides: Vec<Side> = Side::of(self.table).collect();
        let decoded_rows = self.rows.saturating_sub(self.copied_rows);
        let mut encoder = Encoder::merged(self.table, decoded_rows, &sides, self.codec.compression_level)?;
        let bytes: usize = self.inputs.iter().map(|input| input.object.len()).sum();
        encoder.reserve(bytes + bytes / 4);
        self.inputs.sort_by_key(|input| input.first_time);
        for Input { object, is_copied, .. } in std::mem::take(&mut self.inputs) {
            let decoder = Decoder::open(self.table.schema(), object.clone())?;
            let footer = is_copied.contains(&true).then(|| metlog_writer::footer(&object)).transpose()?;
            for (group, is_copied) in is_copied.into_iter().enumerate() {
                match footer.as_ref().filter(|_| is_copied) {
                    Some(footer) => encoder.copy(&object, footer, &decoder, group)?,
                    None => decoder.read(group..group + 1).try_for_each(|batch| encoder.write(batch?))?,
                }
                if let Some(forecast) = encoder.excess(self.rows, bytes_max) {
                    return Ok(Fit::Beyond(forecast));
                }
            }
        }
        encoder.finish(self.rows).map(Fit::Within)
    }
}
