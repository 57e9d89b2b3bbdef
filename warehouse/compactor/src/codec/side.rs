//! Builds side objects from the rows of a merged object.
use super::encode::{GROUP_BYTES_MAX, config};
use super::first_rows::FirstRows;
use super::rollup::RollupWriter;
use super::series::SeriesSummary;
use super::size;
use crate::error::Result;
use crate::layout::{self, Side};
use arrow::array::RecordBatch;
use bytes::Bytes;
use metlog_catalog::search;
use metlog_model::table::Table;
use metlog_model::trace_summary;
use metlog_store::checksum::add_to_parquet;
use metlog_store::parquet::summary_properties;
use parquet::arrow::ArrowWriter;
use parquet::file::properties::WriterProperties;

/// Builds one side object.
pub(crate) trait SideWriter {
    /// Takes the next rows, in their order in the merged object; but see [`Sides::add_unsorted`].
    fn add(&mut self, rows: &RecordBatch) -> Result<()>;

    /// Called where rows that belong together end, if that is known.
    fn end_group(&mut self) -> Result<()> {
        Ok(())
    }

    /// No bytes if there is nothing worth storing.
    fn finish(self: Box<Self>) -> Result<Bytes>;
}

impl SideWriter for search::Writer {
    fn add(&mut self, rows: &RecordBatch) -> Result<()> {
        search::Writer::add(self, rows)
    }

    fn finish(self: Box<Self>) -> Result<Bytes> {
        search::Writer::finish(*self)
    }
}

/// The writers of some of an object's side objects.
#[derive(Default)]
pub(super) struct Sides(Vec<(Side, Box<dyn SideWriter>)>);

impl Sides {
    /// `properties` are those of the merged object.
    pub(super) fn new(
        table: Table,
        sides: &[Side],
        properties: &WriterProperties,
        compression_level: i32,
    ) -> Result<Sides> {
        let writer = |side: Side| -> Result<Box<dyn SideWriter>> {
            Ok(match side {
                Side::Summary if layout::has_traces(table) => Box::new(TraceSummaries::new(compression_level)?),
                Side::Search => Box::new(search::Writer::new(&table.schema())),
                Side::Summary => match table.definition().series() {
                    Some(series) => Box::new(FirstRows::new(table.schema(), series, properties.clone())?),
                    None => Box::new(SeriesSummary::new(table.schema(), properties.clone())?),
                },
                Side::Rollup(resolution) => Box::new(RollupWriter::new(resolution, properties.clone())?),
            })
        };
        sides.iter().map(|side| Ok((*side, writer(*side)?))).collect::<Result<_>>().map(Sides)
    }

    pub(super) fn add(&mut self, rows: &RecordBatch) -> Result<()> {
        self.0.iter_mut().try_for_each(|(_, writer)| writer.add(rows))
    }

    /// Takes a row group of spans before it is sorted: summaries list traces by time.
    pub(super) fn add_unsorted(&mut self, group: &[RecordBatch]) -> Result<()> {
        for (_, writer) in self.0.iter_mut().filter(|(side, _)| *side == Side::Summary) {
            group.iter().try_for_each(|rows| writer.add(rows))?;
            writer.end_group()?;
        }
        Ok(())
    }

    /// Takes the same rows afterwards.
    pub(super) fn add_sorted(&mut self, rows: &RecordBatch) -> Result<()> {
        self.0.iter_mut().filter(|(side, _)| *side != Side::Summary).try_for_each(|(_, writer)| writer.add(rows))
    }

    pub(super) fn finish(self) -> Result<Vec<(Side, Bytes)>> {
        let finish = |(side, writer): (Side, Box<dyn SideWriter>)| {
            let bytes = writer.finish()?;
            // A search index is not Parquet, and has checksums of its own.
            Ok((side, if side == Side::Search || bytes.is_empty() { bytes } else { add_to_parquet(bytes, &[])? }))
        };
        self.0.into_iter().map(finish).collect()
    }
}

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
    fn add(&mut self, rows: &RecordBatch) -> Result<()> {
        if self.bytes >= 2 * GROUP_BYTES_MAX {
            self.end_group()?;
        }
        self.bytes += size::of_batch(rows);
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
