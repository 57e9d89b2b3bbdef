//! Decodes the rows that a search has selected, directly with Arrow's Parquet reader. This works when no condition is
//! left for DataFusion to apply, and the columns are stored with the table's types.
//!
//! DataFusion's reader adapts schemas, prunes and filters. For a small object, preparing for that work costs more than
//! the decoding.
use super::selection::{Selection, groups};
use crate::scan::objects::metrics::Rows;
use arrow::array::BooleanBufferBuilder;
use arrow::datatypes::FieldRef;
use futures::StreamExt;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions, RowSelectionPolicy};
use parquet::arrow::async_reader::AsyncFileReader;
use parquet::arrow::{ParquetRecordBatchStreamBuilder, ProjectionMask};
use parquet::file::metadata::ParquetMetaData;
use std::sync::Arc;

/// If runs of selected and unselected rows are shorter than this on average, decoding all rows and dropping some is
/// faster than skipping. This threshold, in rows, applies if all decoded columns are numeric.
const NUMBER_RUN_ROWS: usize = 32;
/// Like [`NUMBER_RUN_ROWS`], but applies if any decoded column is not numeric.
const TEXT_RUN_ROWS: usize = 4;

/// Decodes `fields` of the selected rows, in the order given. Returns `None` if the object lacks a column or stores one
/// with another type.
pub(super) fn rows(
    file: Box<dyn AsyncFileReader>,
    footer: Arc<ParquetMetaData>,
    fields: &[&FieldRef],
    selection: &Selection,
    batch_rows: usize,
) -> Option<Rows> {
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    let object = ArrowReaderMetadata::try_new(Arc::clone(&footer), options).ok()?;
    let place = |wanted: &&FieldRef| object.schema().fields().iter().position(|stored| stored == *wanted);
    let columns: Vec<usize> = fields.iter().map(place).collect::<Option<_>>()?;
    let projection = ProjectionMask::roots(object.parquet_schema(), columns.iter().copied());
    let mut wanted = Vec::new();
    let mut bits = BooleanBufferBuilder::new(selection.bits.len());
    for (at, (_, rows)) in groups(&footer).enumerate().filter(|(_, (_, rows))| selection.has_any(rows)) {
        wanted.push(at);
        selection.append_to(&mut bits, &rows);
    }
    let has_only_numbers = fields.iter().all(|field| field.data_type().is_primitive());
    let threshold = if has_only_numbers { NUMBER_RUN_ROWS } else { TEXT_RUN_ROWS };
    let batches = ParquetRecordBatchStreamBuilder::new_with_metadata(file, object)
        .with_projection(projection)
        .with_row_groups(wanted)
        .with_row_selection(bits.finish().into())
        .with_row_selection_policy(RowSelectionPolicy::Auto { threshold })
        .with_batch_size(batch_rows)
        .build()
        .ok()?;
    // The reader returns columns in the object's order, so restore the order of `fields`.
    let order: Vec<usize> = columns.iter().map(|own| columns.iter().filter(|other| *other < own).count()).collect();
    Some(batches.map(move |batch| Ok(batch?.project(&order)?)).boxed())
}
