//! The simulation's rows, and the codec [`Tiny`], which is far cheaper than Parquet.
//!
//! An object consists of one status byte, followed by two bytes for each row. The status byte stands in for the
//! checksums, and is 0 unless the object is damaged.
use super::Bug;
use crate::catalog::Cover;
use crate::codec::{Codec, Counter, EncodedTally, Fit, Merger, Output, Piece, Pieces, Reading, Rewritten, RowFilter};
use crate::error::Result;
use crate::layout::Side;
use arrow::array::{ArrayRef, AsArray, BooleanArray, RecordBatch, StringArray, TimestampMicrosecondArray, UInt8Array};
use arrow::error::ArrowError;
use bytes::Bytes;
use metlog_catalog::search::tally::Tally;
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_store::checksum::Integrity;
use parquet::errors::ParquetError;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The hour in which a run starts. It is late in a day, so that runs cross midnight.
pub(super) const FIRST_HOUR: Hour = Hour(20_000 * 24 + 20);
/// The logger that users erase.
pub(super) const SECRET: &str = "secret";
/// The logger with a retention of its own.
pub(super) const DEBUG: &str = "debug";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Row {
    pub(super) id: u8,
    /// Hours since [`FIRST_HOUR`].
    pub(super) age: u8,
}

impl Row {
    pub(super) fn hour(self) -> Hour {
        Hour(FIRST_HOUR.0 + i64::from(self.age))
    }

    pub(super) fn logger(self) -> &'static str {
        [SECRET, DEBUG, "app", "app"][usize::from(self.id % 4)]
    }
}

pub(super) fn encode(rows: &[Row]) -> Bytes {
    [0].into_iter().chain(rows.iter().flat_map(|row| [row.id, row.age])).collect()
}

pub(super) fn decode(object: &[u8]) -> impl Iterator<Item = Row> {
    object[1..].chunks(2).map(|row| Row { id: row[0], age: row[1] })
}

/// The write during which an object was damaged. The value becomes the object's status byte.
#[derive(Clone, Copy)]
pub(super) enum Damage {
    Upload = 1,
    CopyToTable = 2,
}

/// Returns a damaged version of an object: the rows are changed, and the status byte shows the damage.
pub(super) fn damaged(object: &[u8], damage: Damage) -> Bytes {
    [damage as u8].into_iter().chain(decode(object).flat_map(|row| [!row.id, row.age])).collect()
}

pub(super) struct Secrets;

impl RowFilter for Secrets {
    fn matches(&self, rows: &RecordBatch) -> std::result::Result<BooleanArray, ArrowError> {
        Ok(rows["logger"].as_string::<i32>().iter().map(|logger| Some(logger == Some(SECRET))).collect())
    }
}

#[derive(Clone)]
pub(super) struct Tiny {
    /// A merger is full at this many rows.
    pub(super) rows_max: usize,
    pub(super) bug: Option<Bug>,
}

fn without(object: &[u8], filter: &dyn RowFilter, bug: Option<Bug>) -> Vec<Row> {
    let times = TimestampMicrosecondArray::from_iter_values(decode(object).map(|row| row.hour().start()));
    let loggers = StringArray::from_iter_values(decode(object).map(Row::logger));
    let ids = UInt8Array::from_iter_values(decode(object).map(|row| row.id));
    let columns = [("timestamp", Arc::new(times) as ArrayRef), ("logger", Arc::new(loggers)), ("id", Arc::new(ids))];
    let columns = columns.into_iter().filter(|(name, _)| *name != "id" || bug != Some(Bug::ComparesPartsOfRows));
    let matches = filter.matches(&RecordBatch::try_from_iter(columns).unwrap()).unwrap();
    decode(object).zip(matches.values()).filter(|(_, matches)| !matches).map(|(row, _)| row).collect()
}

impl Tiny {
    fn read(&self, object: &[u8]) -> Result<()> {
        let is_damaged = object.first().is_none_or(|mark| *mark != 0 && self.bug != Some(Bug::MergesDamage));
        if is_damaged { Err(ParquetError::General("it is damaged".to_owned()).into()) } else { Ok(()) }
    }
}

impl Codec for Tiny {
    fn merger(&self, _: Table, _: Reading) -> Result<Box<dyn Merger>> {
        Ok(Box::new((self.clone(), Vec::new())))
    }

    fn count(&self, _: Table, object: Bytes, filter: &dyn RowFilter) -> Result<u64> {
        self.read(&object)?;
        Ok((decode(&object).count() - without(&object, filter, self.bug).len()) as u64)
    }

    fn erase(&self, _: &ObjectPath, object: Bytes, filter: &dyn RowFilter) -> Result<Rewritten> {
        let mut rest = without(&object, filter, self.bug);
        if self.bug == Some(Bug::ErasesTooMuch) {
            rest.pop();
        }
        let rows = if self.bug == Some(Bug::FreesLiveRows) { 0 } else { rest.len() as u64 };
        Ok(Rewritten { object: encode(&rest), rows })
    }

    fn split(&self, _: Table, objects: Vec<Bytes>, days: Vec<i64>) -> Result<Pieces> {
        let mut pieces = BTreeMap::<Partition, Vec<Row>>::new();
        for row in objects.iter().flat_map(|object| decode(object)) {
            let partition = if days.contains(&row.hour().days()) { row.hour().into() } else { Partition::Unknown };
            pieces.entry(partition).or_default().push(row);
        }
        Ok(Box::new(pieces.into_iter().map(|(partition, rows)| Ok(Piece { partition, object: encode(&rows) }))))
    }

    /// Each side object repeats the rows, so that the checks notice a side object that outlives removed rows.
    fn sides(&self, _: Table, object: Bytes, sides: &[Side]) -> Result<Vec<(Side, Bytes)>> {
        self.read(&object)?;
        Ok(sides.iter().map(|side| (*side, object.clone())).collect())
    }

    fn counter(&self) -> Box<dyn Counter> {
        Box::new(TinyCounter { codec: self.clone(), rows: Vec::new() })
    }

    fn combine_tallies(&self, parts: &[EncodedTally]) -> Result<EncodedTally> {
        let mut counter = self.counter();
        for part in parts {
            counter.add_object(part.content.clone())?;
        }
        counter.finish()
    }

    fn empty(&self, _: Table) -> Result<Bytes> {
        Ok(encode(&[]))
    }

    fn check(&self, object: &[u8]) -> Result<Integrity> {
        let overlooked = match self.bug {
            Some(Bug::UncheckedCopies) => Damage::Upload as u8,
            Some(Bug::UncheckedReplacements) => Damage::CopyToTable as u8,
            _ => 0,
        };
        if object[0] != overlooked {
            self.read(object)?;
        }
        Ok(Integrity::Verified)
    }

    fn with_cover(&self, object: Bytes, _: &Cover) -> Result<Bytes> {
        Ok(object)
    }

    fn unpacked_bytes(&self, object: &Bytes) -> u64 {
        object.len() as u64
    }
}

/// A counter whose tallies repeat the rows, so that a query can tell which rows were counted.
struct TinyCounter {
    codec: Tiny,
    rows: Vec<Row>,
}

impl Counter for TinyCounter {
    fn add_object(&mut self, object: Bytes) -> Result<()> {
        self.codec.read(&object)?;
        self.rows.extend(decode(&object));
        Ok(())
    }

    fn add_row_groups(&mut self, _: &[Tally]) -> bool {
        false
    }

    fn finish(&self) -> Result<EncodedTally> {
        Ok(EncodedTally { content: encode(&self.rows), groupings: Vec::new() })
    }
}

impl Merger for (Tiny, Vec<Row>) {
    fn add(&mut self, object: Bytes) -> Result<()> {
        self.0.read(&object)?;
        self.1.extend(decode(&object));
        Ok(())
    }

    fn is_spoiled(&self) -> bool {
        false
    }

    fn is_full(&self) -> bool {
        self.1.len() >= self.0.rows_max
    }

    fn held_bytes(&self) -> u64 {
        0
    }

    fn finish_within(self: Box<Self>, bytes_max: u64) -> Result<Fit> {
        // Copies of exactly five rows stand for copies that grow larger than their inputs.
        if self.1.len() == 5 && bytes_max < u64::MAX {
            return Ok(Fit::Beyond(bytes_max));
        }
        let skipped = usize::from(self.0.bug == Some(Bug::MergeDropsRow)).min(self.1.len());
        let object = encode(&self.1[skipped..]);
        Ok(Fit::Within(Output {
            sides: Side::of(Table::Messages).map(|side| (side, object.clone())).collect(),
            object,
        }))
    }
}
