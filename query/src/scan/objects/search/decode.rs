//! Decodes the selected rows of an object that has exactly the table's columns, once no condition is left for DataFusion.
//!
//! DataFusion's reader adapts schemas, prunes and filters, and preparing that for an object takes as long as decoding
//! some 20,000 rows.
use super::selection::{Selection, groups};
use crate::scan::objects::metrics::Rows;
use arrow::array::BooleanBufferBuilder;
use arrow::datatypes::SchemaRef;
use futures::StreamExt;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions, RowSelectionPolicy};
use parquet::arrow::async_reader::AsyncFileReader;
use parquet::arrow::{ParquetRecordBatchStreamBuilder, ProjectionMask};
use parquet::file::metadata::ParquetMetaData;
use std::sync::Arc;

/// Below this mean length of the runs of selected and other rows, decoding all rows and dropping some is faster than
/// skipping: for columns of numbers, and for any others.
const NUMBER_RUN_ROWS: usize = 32;
const TEXT_RUN_ROWS: usize = 4;

/// These columns of the selected rows, in order; `None` if the object has another schema.
pub(super) fn rows(
    file: Box<dyn AsyncFileReader>,
    footer: Arc<ParquetMetaData>,
    (schema, columns): (&SchemaRef, Vec<usize>),
    selection: &Selection,
    batch_rows: usize,
) -> Option<Rows> {
    let leaves = footer.file_metadata().schema_descr();
    let names = leaves.root_schema().get_fields().iter().map(|field| field.name());
    let fields: Vec<_> = columns.iter().map(|at| schema.fields().get(*at)).collect::<Option<_>>()?;
    names.eq(schema.fields().iter().map(|field| field.name())).then_some(())?;
    let projection = ProjectionMask::roots(leaves, columns.iter().copied());
    let (mut wanted, mut bits) = (Vec::new(), BooleanBufferBuilder::new(selection.bits.len()));
    for (at, (_, rows)) in groups(&footer).enumerate().filter(|(_, (_, rows))| selection.has_any(rows)) {
        wanted.push(at);
        selection.append_to(&mut bits, &rows);
    }
    let has_only_numbers = fields.iter().all(|field| field.data_type().is_primitive());
    let threshold = if has_only_numbers { NUMBER_RUN_ROWS } else { TEXT_RUN_ROWS };
    let options = ArrowReaderOptions::new().with_schema(Arc::clone(schema));
    let batches =
        ParquetRecordBatchStreamBuilder::new_with_metadata(file, ArrowReaderMetadata::try_new(footer, options).ok()?)
            .with_projection(projection)
            .with_row_groups(wanted)
            .with_row_selection(bits.finish().into())
            .with_row_selection_policy(RowSelectionPolicy::Auto { threshold })
            .with_batch_size(batch_rows)
            .build()
            .ok()?;
    // Columns are decoded in the object's order.
    let order: Vec<usize> = columns.iter().map(|own| columns.iter().filter(|other| *other < own).count()).collect();
    Some(batches.map(move |batch| Ok(batch?.project(&order)?)).boxed())
}
