//! Reads traces from rows of `spans` that are held in memory instead of stored, such as those of an uploaded file.
use super::load::{SharedParts, unreadable};
use super::{Found, Outline, Summary};
use crate::error::Error;
use crate::output::Batches;
use crate::trace::{Span, SpanId, TraceId};
use arrow::array::{RecordBatch, UInt32Array};
use arrow::compute::take_record_batch;
use metlog_engine::ResultMemory;
use metlog_model::span::read::{self, Spans};
use std::collections::{HashMap, HashSet};

/// The estimated memory of a trace's entries in the index and among the summaries.
const BYTES_PER_TRACE: usize = 512;

/// The traces of a file.
#[derive(Debug)]
pub struct TraceFile {
    rows: RecordBatch,
    spans: Spans,
    /// The numbers of each trace's rows.
    places: HashMap<TraceId, Vec<u32>>,
    summaries: Vec<Summary>,
}

impl TraceFile {
    /// Groups rows of `spans` into traces.
    ///
    /// # Errors
    /// If the rows have other columns.
    pub fn new(rows: RecordBatch) -> Result<TraceFile, Error> {
        let spans = Spans::new(&rows).map_err(|error| unreadable(&error))?;
        let mut places: HashMap<TraceId, Vec<u32>> = HashMap::new();
        for (row, span) in (0..).zip(spans.iter()) {
            places.entry(TraceId::parse(span.trace_id()).unwrap_or_default()).or_default().push(row);
        }

        let file = TraceFile { rows, spans, places, summaries: Vec::new() };
        let outlines = file.places.keys().filter_map(|id| file.outline(*id));
        let mut summaries: Vec<Summary> = outlines.map(|outline| Summary::from_trace(&outline.trace)).collect();
        summaries.sort_by_key(|summary| (summary.start, summary.id));
        Ok(TraceFile { summaries, ..file })
    }

    /// Returns about how much memory the file takes.
    pub fn bytes(&self) -> usize {
        self.rows.get_array_memory_size() + self.summaries.len() * BYTES_PER_TRACE
    }

    /// Returns the summaries of all traces, oldest first.
    pub fn summaries(&self) -> &[Summary] {
        &self.summaries
    }

    /// Returns true if the file has spans of this trace.
    pub fn has(&self, id: TraceId) -> bool {
        self.places.contains_key(&id)
    }

    fn spans_of(&self, id: TraceId) -> impl Iterator<Item = read::Span<'_>> {
        self.places.get(&id).into_iter().flatten().map(|row| self.spans.get(*row as usize))
    }

    /// Like [`Traces::outline`](super::Traces::outline).
    pub fn outline(&self, id: TraceId) -> Option<Outline> {
        self.has(id).then(|| Outline::from_spans(id, self.spans_of(id)))
    }

    /// Like [`Outline::details`].
    pub fn details(&self, outline: &Outline, ids: &[SpanId]) -> Vec<Span> {
        let ids: HashSet<SpanId> = ids.iter().copied().collect();
        let is_wanted = |span: &read::Span<'_>| SpanId::parse(span.span_id()).is_some_and(|id| ids.contains(&id));
        let wanted = self.spans_of(outline.trace.id).filter(is_wanted).take(Outline::rows_max(ids.len()));
        let mut shared = SharedParts::default();
        outline.settled(wanted.map(|span| shared.span(span)).collect())
    }

    /// Returns each span's value of an attribute, taken from the span or else from the span's resource.
    pub fn attribute(&self, id: TraceId, key: &str) -> HashMap<SpanId, String> {
        let entry = |span: read::Span<'_>| {
            let value = span.attributes().text(key).or_else(|| span.resource_attributes().text(key))?;
            Some((SpanId::parse(span.span_id())?, value.to_owned()))
        };
        self.spans_of(id).filter_map(entry).collect()
    }

    /// Returns the rows of these traces, each trace in order of time.
    ///
    /// # Errors
    /// If the rows cannot be copied.
    pub fn rows(&self, ids: &[TraceId]) -> Result<RecordBatch, Error> {
        let of_trace = |id: &TraceId| {
            let mut rows = self.places.get(id).cloned().unwrap_or_default();
            rows.sort_by_key(|row| self.spans.get(*row as usize).start_unix_nanos());
            rows
        };
        let rows = UInt32Array::from_iter_values(ids.iter().flat_map(of_trace));
        take_record_batch(&self.rows, &rows).map_err(|error| unreadable(&error))
    }

    /// Like [`Traces::load`](super::Traces::load). The result is charged to `memory`.
    ///
    /// # Errors
    /// If the memory does not suffice.
    pub async fn load(&self, ids: &[TraceId], memory: ResultMemory) -> Result<Found, Error> {
        let mut found = Found::new(ids, memory);
        found.add(Batches { schema: self.rows.schema(), batches: vec![self.rows(ids)?], partial: None }).await?;
        Ok(found)
    }
}
