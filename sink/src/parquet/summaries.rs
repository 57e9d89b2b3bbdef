//! Builds the stored trace summaries (`metlog_model::trace_summary`): one object beside each object of `spans` that is
//! large enough to benefit.
//!
//! Queries compute any summaries that are not stored, so leaving one out costs time, never correctness.
use super::objects::OWN_ROWS_MIN;
use crate::Batch;
use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::Int64Type;
use bytes::Bytes;
use metlog_model::object_path::ObjectPath;
use metlog_model::table::Table;
use metlog_model::trace_summary::{key, schema, summarize};
use metlog_store::checksum::finish_parquet;
use metlog_store::parquet::{Config, summary_properties};
use parquet::arrow::ArrowWriter;
use parquet::errors::ParquetError;
use std::collections::HashSet;

/// With fewer spans per trace, summaries are hardly smaller than the columns they are made from.
const SPANS_PER_TRACE_MIN: usize = 3;

/// Keys and bytes of the summary objects of a batch.
pub(super) fn encode(batch: &Batch, config: &Config) -> Result<Vec<(String, Bytes)>, ParquetError> {
    let spans = &batch.rows[Table::Spans];
    let mut objects = Vec::new();
    if has_short_traces(spans) {
        return Ok(objects);
    }
    for hour_summaries in summarize(spans)?.chunk_by(|(a, _), (b, _)| a == b) {
        // Only an hour with this many spans is sure to have its own object. Smaller hours are quick to read anyway.
        if hour_summaries.iter().map(|(_, rows)| span_count(rows)).sum::<usize>() < OWN_ROWS_MIN {
            continue;
        }
        let mut writer = ArrowWriter::try_new(Vec::new(), schema().clone(), Some(summary_properties(config)?))?;
        for (_, rows) in hour_summaries {
            writer.write(rows)?;
        }
        let (hour, _) = hour_summaries[0];
        let partition = hour.into();
        let listener = batch.listener.to_string();
        let path = ObjectPath { table: Table::Spans, partition, listener, segment: batch.segment };
        objects.push((key(&path), finish_parquet(writer)?));
    }
    Ok(objects)
}

/// Whether the traces have too few spans to be worth summarising, as estimated from a sixteenth of the traces.
fn has_short_traces(spans: &[RecordBatch]) -> bool {
    let columns = spans.iter().filter_map(|rows| rows.column_by_name("trace_id")?.as_string_opt::<i32>());
    // Trace IDs are random and hexadecimal, so one in sixteen ends in 0. The sample has the trace ID of each such span.
    // The first `flatten` joins the columns, and the second skips nulls.
    let sample: Vec<&str> = columns.flatten().flatten().filter(|id| id.ends_with('0')).collect();
    sample.len() < SPANS_PER_TRACE_MIN * sample.iter().collect::<HashSet<_>>().len()
}

fn span_count(summaries: &RecordBatch) -> usize {
    let counts = summaries.column_by_name("spans").and_then(|counts| counts.as_primitive_opt::<Int64Type>());
    counts.and_then(arrow::compute::sum).unwrap_or_default() as usize
}
