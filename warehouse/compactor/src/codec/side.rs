//! Builds side objects from the rows of a merged object.
//!
//! A side object lets some queries avoid reading all rows:
//!
//! | table | side object | writer |
//! |---|---|---|
//! | spans | a summary of each trace | `TraceSummaries` |
//! | samples | the first row of each series | `FirstRows` |
//! | metrics | a few rows for each series | `SeriesSummary` |
//! | metrics | rollups by minute and by hour | `RollupWriter` |
use super::decode::Decoder;
use super::encode::{GROUP_BYTES_MAX, config, side_properties};
use super::first_rows::FirstRows;
use super::rollup::RollupWriter;
use super::series::SeriesSummary;
use crate::error::Result;
use crate::layout::{self, Side};
use arrow::array::RecordBatch;
use bytes::Bytes;
use metlog_model::table::Table;
use metlog_model::trace_summary;
use metlog_store::checksum::add_to_parquet;
use metlog_store::parquet::summary_properties;
use metlog_store::size::batch_bytes;
use parquet::arrow::ArrowWriter;
use parquet::file::properties::WriterProperties;
use std::ops::Range;

/// Builds one side object.
pub(crate) trait SideWriter {
    /// False for a column that [`SideWriter::add`] does not read, and that therefore need not be decoded.
    fn needs(&self, _column: &str) -> bool {
        true
    }

    /// Takes the next rows. Rows arrive in the order of the merged object, except for spans.
    fn add(&mut self, rows: &RecordBatch) -> Result<()>;

    /// Called at the end of a row group, if the caller knows where row groups end.
    fn end_group(&mut self) -> Result<()> {
        Ok(())
    }

    /// Returns the encoded side object, or no bytes if nothing is worth storing.
    fn finish(self: Box<Self>) -> Result<Bytes>;
}

/// The writers of the side objects that are being built for one merged object.
#[derive(Default)]
pub(super) struct Sides(Vec<(Side, Box<dyn SideWriter>)>);

impl Sides {
    /// Creates a writer for each of `sides`. `properties` are the Parquet properties of the merged object.
    pub(super) fn new(
        table: Table,
        sides: &[Side],
        properties: &WriterProperties,
        compression_level: i32,
    ) -> Result<Sides> {
        let writer = |side: Side| -> Result<Box<dyn SideWriter>> {
            let properties = side_properties(table, side, properties.clone().into_builder());
            Ok(match side {
                Side::Summary if layout::has_traces(table) => Box::new(TraceSummaries::new(compression_level)?),
                Side::Search => Box::new(NoIndex),
                Side::Summary => match table.definition().series() {
                    Some(series) => Box::new(FirstRows::new(table.schema(), series, properties)?),
                    None => Box::new(SeriesSummary::new(table.schema(), properties)?),
                },
                Side::Rollup(resolution) => Box::new(RollupWriter::new(resolution, properties)?),
            })
        };
        sides.iter().map(|side| Ok((*side, writer(*side)?))).collect::<Result<_>>().map(Sides)
    }

    pub(super) fn add(&mut self, rows: &RecordBatch) -> Result<()> {
        self.0.iter_mut().try_for_each(|(_, writer)| writer.add(rows))
    }

    /// Decodes some row groups and passes their rows to the writers. Only the columns that a writer needs are unpacked.
    pub(super) fn add_from(&mut self, decoder: &Decoder, groups: Range<usize>) -> Result<()> {
        if self.0.iter().all(|(side, _)| *side == Side::Search) {
            return Ok(());
        }
        let decoder = decoder.only(|column| self.0.iter().any(|(_, writer)| writer.needs(column)));
        for group in groups {
            decoder.read(group..group + 1).try_for_each(|rows| self.add(&rows?))?;
            self.end_group()?;
        }
        Ok(())
    }

    pub(super) fn end_group(&mut self) -> Result<()> {
        self.0.iter_mut().try_for_each(|(_, writer)| writer.end_group())
    }

    pub(super) fn finish(self) -> Result<Vec<(Side, Bytes)>> {
        let finish = |(side, writer): (Side, Box<dyn SideWriter>)| {
            let bytes = writer.finish()?;
            Ok((side, if bytes.is_empty() { bytes } else { add_to_parquet(bytes, &[])? }))
        };
        self.0.into_iter().map(finish).collect()
    }
}

/// A placeholder for the search index, which is embedded in the merged object. The catalog records the empty result as
/// a side object of size 0, which tells the compactor that no separate index needs to be built.
struct NoIndex;

impl SideWriter for NoIndex {
    fn needs(&self, _: &str) -> bool {
        false
    }

    fn add(&mut self, _: &RecordBatch) -> Result<()> {
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<Bytes> {
        Ok(Bytes::new())
    }
}

/// Writes the summary of spans. The spans are collected until a row group ends or they take too much memory, and are
/// then summarized trace by trace.
struct TraceSummaries {
    writer: ArrowWriter<Vec<u8>>,
    spans: Vec<RecordBatch>,
    bytes: usize,
}

impl TraceSummaries {
    fn new(compression_level: i32) -> Result<TraceSummaries> {
        let properties = summary_properties(&config(compression_level))?;
        let writer = ArrowWriter::try_new(Vec::new(), trace_summary::schema().clone(), Some(properties))?;
        Ok(TraceSummaries { writer, spans: Vec::new(), bytes: 0 })
    }
}

impl SideWriter for TraceSummaries {
    fn needs(&self, column: &str) -> bool {
        trace_summary::SPAN_COLUMNS.contains(&column)
    }

    fn add(&mut self, rows: &RecordBatch) -> Result<()> {
        if self.bytes >= 2 * GROUP_BYTES_MAX {
            self.end_group()?;
        }
        self.bytes += batch_bytes(rows);
        self.spans.push(rows.clone());
        Ok(())
    }

    fn end_group(&mut self) -> Result<()> {
        self.bytes = 0;
        for (_, rows) in trace_summary::summarize(&std::mem::take(&mut self.spans))? {
            self.writer.write(&rows)?;
        }
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> Result<Bytes> {
        self.end_group()?;
        Ok(self.writer.into_inner()?.into())
    }
}
