//! Writes the *summary* of merged samples: a small object, stored beside the merged one, with the first row of each
//! series.
//!
//! ```text
//! merged object    load at 10:00, load at 10:01, up at 10:00, up at 10:01
//! summary          load at 10:00, up at 10:00
//! ```
//!
//! A query can list series from the summary without reading all samples. The summary consists of real rows, so the
//! table's columns and permissions apply unchanged.
use super::series_runs::first_of_runs;
use super::side::SideWriter;
use crate::error::Result;
use arrow::array::{BooleanArray, BooleanBufferBuilder, RecordBatch};
use arrow::compute::kernels::cmp::distinct;
use arrow::compute::{filter_record_batch, or};
use arrow::datatypes::SchemaRef;
use bytes::Bytes;
use parquet::arrow::ArrowWriter;
use parquet::file::properties::WriterProperties;

pub(super) struct FirstRows {
    writer: ArrowWriter<Vec<u8>>,
    /// The indexes of the columns that identify a series. The rows of one series must be adjacent.
    series: Vec<usize>,
    /// The last row so far, which shows whether the next batch begins with a new series.
    last: Option<RecordBatch>,
}

impl FirstRows {
    pub(super) fn new(schema: SchemaRef, series: &[&str], properties: WriterProperties) -> Result<FirstRows> {
        let series = series.iter().map(|name| schema.index_of(name)).collect::<std::result::Result<_, _>>()?;
        Ok(FirstRows { writer: ArrowWriter::try_new(Vec::new(), schema, Some(properties))?, series, last: None })
    }

    /// Compares two batches row by row, and gives true where the rows belong to different series.
    fn differ(&self, rows: &RecordBatch, others: &RecordBatch) -> Result<BooleanArray> {
        let none = BooleanArray::from(vec![false; rows.num_rows()]);
        self.series.iter().try_fold(none, |any, at| Ok(or(&any, &distinct(rows.column(*at), others.column(*at))?)?))
    }
}

impl SideWriter for FirstRows {
    fn add(&mut self, rows: &RecordBatch) -> Result<()> {
        let rows = &first_of_runs(rows)?;
        let Some(others) = rows.num_rows().checked_sub(1) else { return Ok(()) };
        let last = self.last.replace(rows.slice(others, 1));
        let rest = rows.slice(1, others);
        let rest = self.differ(&rest, &rows.slice(0, others))?;
        let mut is_first = BooleanBufferBuilder::new(rest.len() + 1);
        is_first.append(last.map_or(Ok(true), |last| self.differ(&rows.slice(0, 1), &last).map(|it| it.value(0)))?);
        is_first.append_buffer(rest.values());
        Ok(self.writer.write(&filter_record_batch(rows, &BooleanArray::new(is_first.finish(), None))?)?)
    }

    fn finish(self: Box<Self>) -> Result<Bytes> {
        Ok(self.writer.into_inner()?.into())
    }
}
