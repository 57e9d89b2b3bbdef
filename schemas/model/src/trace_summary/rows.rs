//! Computes rows of `trace_summaries` from rows of `spans`.
//!
//! A *summary* is one row for the spans that one trace has in one hour, or for at most `SPANS_MAX` of those spans. The
//! spans are sorted by hour and trace, and each run of spans becomes a summary with their time range, their counts,
//! their root and their *outline*.
//!
//! The outline records the call tree in two byte strings. The *shape* has each span's parent, service and flags
//! (`SERVER`, `CLIENT` and `ERROR`), and the *ids* are the span ids that the shape refers to by position.
use super::outline::{self, CLIENT, ERROR, SERVER, SPANS_MAX};
use crate::table::timestamp_type;
use crate::time::Hour;
use arrow::array::{Array, ArrayBuilder, ArrayRef, BinaryBuilder, Int64Array, Int64Builder, RecordBatch, StringArray};
use arrow::array::{StringBuilder, TimestampMicrosecondArray, TimestampMicrosecondBuilder};
use arrow::error::ArrowError;
use std::collections::HashMap;
use std::sync::Arc;

/// The columns of `spans` that [`summarize`] reads.
pub const SPAN_COLUMNS: [&str; 10] = [
    "timestamp",
    "trace_id",
    "span_id",
    "parent_span_id",
    "service",
    "name",
    "kind",
    "status",
    "start_unix_nanos",
    "duration_nanos",
];

/// A batch of summaries ends after this many rows.
const BATCH_ROWS: usize = 8 * 1024;
/// A batch of summaries also ends after this many bytes of shapes and root names.
const BATCH_BYTES: usize = 8 << 20;

/// Summarises spans. Each batch of the result covers spans of one hour, earlier hours first. The same input always gives
/// the same output.
///
/// # Errors
/// If one of [`SPAN_COLUMNS`] is missing or has another type than in `spans`.
pub fn summarize(spans: &[RecordBatch]) -> Result<Vec<(Hour, RecordBatch)>, ArrowError> {
    let batches = spans.iter().map(Spans::new).collect::<Result<Vec<_>, _>>()?;
    let span_refs = by_trace(&batches);
    let mut summaries = Vec::new();
    let mut rows = Rows::default();
    for in_hour in span_refs.chunk_by(|a, b| a.hour == b.hour) {
        let hour = Hour(in_hour[0].hour.into());
        for part in in_hour.chunk_by(|a, b| a.trace == b.trace).flat_map(|trace| trace.chunks(SPANS_MAX)) {
            if rows.is_full() {
                summaries.push((hour, rows.finish()?));
            }
            rows.push(&batches, part);
        }
        summaries.push((hour, rows.finish()?));
    }
    Ok(summaries)
}

/// A span's hour, trace and location in the input. Traces are numbered in order of first appearance, so that spans that
/// are close together in memory stay close together after sorting.
struct SpanRef {
    hour: i32,
    trace: u32,
    batch: u32,
    row: u32,
}

/// The places of all spans, sorted by hour and trace.
fn by_trace(batches: &[Spans<'_>]) -> Vec<SpanRef> {
    let mut numbers: HashMap<&str, u32> = HashMap::new();
    let mut span_refs = Vec::with_capacity(batches.iter().map(|spans| spans.times.len()).sum());
    for (batch, spans) in (0..).zip(batches) {
        // The spans of a trace tend to arrive together, so remembering the previous trace saves most hash lookups.
        let mut previous = None;
        for (row, time) in (0..).zip(spans.times.values()) {
            let id = spans.traces.value(row as usize);
            let next = numbers.len() as u32;
            let trace = match previous {
                Some((previous_id, trace)) if previous_id == id => trace,
                _ => *numbers.entry(id).or_insert(next),
            };
            previous = Some((id, trace));
            span_refs.push(SpanRef { hour: Hour::of(*time).0 as i32, trace, batch, row });
        }
    }
    // The hour and the trace are packed into one number, which sorts like the pair.
    span_refs.sort_by_key(|span_ref| i64::from(span_ref.hour) << 32 | i64::from(span_ref.trace));
    span_refs
}

/// The [`SPAN_COLUMNS`] of one batch.
struct Spans<'a> {
    times: &'a TimestampMicrosecondArray,
    traces: &'a StringArray,
    ids: &'a StringArray,
    parents: &'a StringArray,
    services: &'a StringArray,
    names: &'a StringArray,
    kinds: &'a StringArray,
    statuses: &'a StringArray,
    starts: &'a Int64Array,
    durations: &'a Int64Array,
}

fn column<'a, T: 'static>(batch: &'a RecordBatch, name: &str) -> Result<&'a T, ArrowError> {
    let found = batch.column_by_name(name).and_then(|column| column.as_any().downcast_ref());
    found.ok_or_else(|| ArrowError::SchemaError(format!("spans without the column {name}")))
}

impl<'a> Spans<'a> {
    fn new(batch: &'a RecordBatch) -> Result<Spans<'a>, ArrowError> {
        Ok(Spans {
            times: column(batch, "timestamp")?,
            traces: column(batch, "trace_id")?,
            ids: column(batch, "span_id")?,
            parents: column(batch, "parent_span_id")?,
            services: column(batch, "service")?,
            names: column(batch, "name")?,
            kinds: column(batch, "kind")?,
            statuses: column(batch, "status")?,
            starts: column(batch, "start_unix_nanos")?,
            durations: column(batch, "duration_nanos")?,
        })
    }

    /// A span's flags in the outline: `SERVER` or `CLIENT` for those two kinds, and `ERROR` if the span failed.
    fn flags(&self, row: usize) -> u8 {
        let kind = match self.kinds.value(row) {
            "server" => SERVER,
            "client" => CLIENT,
            _ => 0,
        };
        kind | if self.statuses.value(row) == "error" { ERROR } else { 0 }
    }

    /// A span's end in ns since 1970 UTC. A missing or negative duration counts as 0.
    fn end(&self, row: usize) -> i64 {
        let duration = if self.durations.is_valid(row) { self.durations.value(row) } else { 0 };
        self.starts.value(row).saturating_add(duration.max(0))
    }
}

/// The earliest span without a parent among the spans of a summary.
#[derive(Clone, Copy)]
struct Root<'a> {
    start: i64,
    service: &'a str,
    name: &'a str,
}

/// Builds a batch of summaries.
#[derive(Default)]
struct Rows<'a> {
    times: TimestampMicrosecondBuilder,
    traces: StringBuilder,
    /// The columns `start_unix_nanos`, `end_unix_nanos`, `spans` and `errors`.
    numbers: [Int64Builder; 4],
    root_services: StringBuilder,
    root_names: StringBuilder,
    shapes: BinaryBuilder,
    ids: BinaryBuilder,
    outline: outline::Writer<'a>,
}

impl<'a> Rows<'a> {
    /// Adds one summary of the spans in `part`, which must not be empty.
    fn push(&mut self, batches: &[Spans<'a>], part: &[SpanRef]) {
        let mut time = i64::MAX;
        let mut start = i64::MAX;
        let mut end = i64::MIN;
        let mut errors = 0;
        let mut root: Option<Root<'_>> = None;
        self.outline.clear();
        for span_ref in part {
            let spans = &batches[span_ref.batch as usize];
            let row = span_ref.row as usize;
            let parent = spans.parents.value(row);
            let service = spans.services.value(row);
            let flags = spans.flags(row);
            let span_start = spans.starts.value(row);
            time = time.min(spans.times.value(row));
            start = start.min(span_start);
            end = end.max(spans.end(row));
            if flags & ERROR != 0 {
                errors += 1;
            }
            if parent.is_empty() && root.is_none_or(|root| span_start < root.start) {
                root = Some(Root { start: span_start, service, name: spans.names.value(row) });
            }
            self.outline.push(spans.ids.value(row), parent, service, flags);
        }
        self.times.append_value(time);
        self.traces.append_value(batches[part[0].batch as usize].traces.value(part[0].row as usize));
        for (column, number) in self.numbers.iter_mut().zip([start, end, part.len() as i64, errors]) {
            column.append_value(number);
        }
        self.root_services.append_option(root.map(|root| root.service));
        self.root_names.append_option(root.map(|root| root.name));
        let (shape, ids) = self.outline.finish();
        self.shapes.append_value(shape);
        self.ids.append_value(ids);
    }

    fn is_full(&self) -> bool {
        self.times.len() >= BATCH_ROWS
            || self.shapes.values_slice().len() + self.root_names.values_slice().len() >= BATCH_BYTES
    }

    fn finish(&mut self) -> Result<RecordBatch, ArrowError> {
        let mut columns: Vec<ArrayRef> =
            vec![Arc::new(self.times.finish().with_data_type(timestamp_type())), Arc::new(self.traces.finish())];
        columns.extend(self.numbers.iter_mut().map(ArrayBuilder::finish));
        columns.extend([&mut self.root_services, &mut self.root_names].map(ArrayBuilder::finish));
        columns.extend([&mut self.shapes, &mut self.ids].map(ArrayBuilder::finish));
        RecordBatch::try_new(super::schema().clone(), columns)
    }
}
