//! Splits objects of the unknown partition into pieces: one object for each hour, laid out as if its rows had been
//! stored in that hour from the start. The caller chooses the days that get such pieces. The rows of all other days go
//! into one last piece, which stays in the unknown partition. If only today is chosen:
//!
//! ```text
//! rows      today 03:10, today 03:50, today 04:20, one in the year 2099
//! pieces    hour 3 with two rows, hour 4 with one, the unknown partition with one
//! ```
use super::Parquet;
use super::decode::decode;
use super::encode::Encoder;
use super::join::is_joined;
use super::sort::{Run, Sorter};
use crate::error::Result;
use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::TimestampMicrosecondType;
use arrow::error::ArrowError;
use bytes::Bytes;
use metlog_model::object_path::Partition;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_writer::INDEXED_ROWS_MIN;

/// The encoded rows of one partition.
pub(crate) struct Piece {
    pub(crate) partition: Partition,
    pub(crate) object: Bytes,
}

/// The pieces of a split. Each piece is encoded only when it is taken, since there may be thousands.
pub(crate) type Pieces = Box<dyn Iterator<Item = Result<Piece>>>;

/// Returns the time column of a table's rows, in µs.
pub(crate) fn times(table: Table, rows: &RecordBatch) -> std::result::Result<&[i64], ArrowError> {
    let name = table.definition().time;
    let column = rows.column_by_name(name).and_then(|it| it.as_primitive_opt::<TimestampMicrosecondType>());
    Ok(column.ok_or_else(|| ArrowError::SchemaError(format!("no column {name}")))?.values())
}

pub(super) fn by_hour(codec: Parquet, table: Table, objects: Vec<Bytes>, days: Vec<i64>) -> Result<Pieces> {
    let mut sorter = Sorter::new(&table.schema(), &[table.definition().time], codec.chunk_bytes)?;
    for object in objects {
        decode(table, object)?.1.try_for_each(|rows| sorter.push(rows?))?;
    }
    let staying = Some(Encoder::original(table, Partition::Unknown, codec.compression_level)?);
    let mut splitter = Splitter { codec, table, days, rows: sorter.finish()?, rest: None, staying, staying_rows: 0 };
    Ok(Box::new(std::iter::from_fn(move || splitter.next_piece().transpose())))
}

struct Splitter {
    codec: Parquet,
    table: Table,
    days: Vec<i64>,
    /// The rows to split, sorted by time.
    rows: Run,
    /// The part of the last batch from `rows` that has not been used yet.
    rest: Option<RecordBatch>,
    /// Collects the rows that belong to none of the `days`. These rows become the last piece.
    staying: Option<Encoder>,
    staying_rows: u64,
}

impl Splitter {
    /// Returns the hour of the next row, without consuming the row.
    fn next_hour(&mut self) -> Result<Option<Hour>> {
        loop {
            let Some(rows) = self.rest.take().map(Ok).or_else(|| self.rows.next()).transpose()? else {
                return Ok(None);
            };
            if let Some(hour) = times(self.table, &rows)?.first().copied().map(Hour::of) {
                self.rest = Some(rows);
                return Ok(Some(hour));
            }
        }
    }

    /// Takes the next batch of rows of `hour`, or returns `None` if the hour has no rows left.
    fn take(&mut self, hour: Hour) -> Result<Option<RecordBatch>> {
        let has_more = self.next_hour()? == Some(hour);
        let Some(rows) = self.rest.take_if(|_| has_more) else { return Ok(None) };
        let count = times(self.table, &rows)?.partition_point(|time| Hour::of(*time) == hour);
        self.rest = Some(rows.slice(count, rows.num_rows() - count));
        Ok(Some(rows.slice(0, count)))
    }

    fn next_piece(&mut self) -> Result<Option<Piece>> {
        while let Some(hour) = self.next_hour()? {
            if self.days.binary_search(&hour.days()).is_ok() {
                return Ok(Some(Piece { partition: hour.into(), object: self.encode(hour)? }));
            }
            if let Some((rows, staying)) = self.take(hour)?.zip(self.staying.as_mut()) {
                self.staying_rows += rows.num_rows() as u64;
                staying.write(rows)?;
            }
        }
        let Some(staying) = self.staying.take().filter(|_| self.staying_rows > 0) else { return Ok(None) };
        Ok(Some(Piece { partition: Partition::Unknown, object: staying.finish(self.staying_rows)?.object }))
    }

    fn encode(&mut self, hour: Hour) -> Result<Bytes> {
        let mut sorter = Sorter::new(&self.table.schema(), self.table.definition().order, self.codec.chunk_bytes)?;
        let mut count = 0;
        while let Some(rows) = self.take(hour)? {
            count += rows.num_rows();
            sorter.push(rows)?;
        }
        let mut encoder = match is_joined(self.table) && count >= INDEXED_ROWS_MIN {
            true => Encoder::merged(self.table, count as u64, &[], self.codec.compression_level)?,
            false => Encoder::original(self.table, hour.into(), self.codec.compression_level)?,
        };
        sorter.finish()?.try_for_each(|rows| encoder.write(rows?))?;
        Ok(encoder.finish(count as u64)?.object)
    }
}
