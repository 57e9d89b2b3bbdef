//! Loads whole traces: reads their rows from the table `spans`, and converts the rows to [`Span`] values.
//!
//! A large trace does not fit into the result of one query. Its spans are read in *pages*, each of which is a range of
//! start times. The rows are collected in a [`Found`], which reserves memory for them and for the response that is
//! built from them.
//!
//! Two loads that reserve page by page could deadlock: each could take half of the server's memory for results, and
//! then wait for the other half. So a load that needs several reads first takes a lock, with `take_turn`, and only one
//! such load runs at a time.
use super::{Columns, SPANS_A_PAGE, SPANS_MAX, SpanScan, Traces, sql, text, undated};
use crate::adjust::Adjustments;
use crate::error::{Error, ErrorKind};
use crate::output::{Batches, batch_bytes};
use crate::trace::{Attribute, Event, Link, Resource, Scope, Span, SpanId, Trace, TraceId, Value};
use crate::{halves, otlp};
use metlog_engine::ResultMemory;
use metlog_model::span::proto::{AnyValue, TracesData};
use metlog_model::span::read::{self, Attributes, Spans, Stored};
use metlog_runtime::boxed;
use std::collections::HashMap;
use std::sync::Arc;

/// The most trace ids in one query, which limits the length of the SQL.
pub(super) const IDS_AT_ONCE: usize = 1_000;

/// A read that exceeds a limit is split into smaller reads only if it has more spans than this.
const PAGE_MIN: usize = 100;

/// The value of the column `source` for spans from Milo. Milo reports a call as two halves. Readers always see the
/// halves joined.
pub(super) const IN_HALVES: &str = "milo";

/// Joins the halves that Milo's client and server each reported of a call into one span.
pub(super) fn join_halves(trace: &mut Trace) {
    if trace.spans.iter().any(|span| span.source == IN_HALVES) {
        halves::join(trace, |span| span.source == IN_HALVES);
    }
}

/// Makes the changes that every reader sees: joins halves, and gives undated spans a place.
pub(super) fn settle_times(trace: &mut Trace) {
    join_halves(trace);
    undated::place(trace);
}

/// The loaded rows of some traces, which can be converted to spans, traces or OTLP.
#[derive(Debug, Default)]
pub struct Found {
    rows: Vec<Spans>,
    /// The ids of the requested traces, in the order in which they are returned.
    order: Vec<TraceId>,
    /// The position of each span in the result, keyed by trace id, span id and start. Empty if whole traces were
    /// loaded.
    places: HashMap<(TraceId, SpanId, i64), usize>,
    /// Why the result is partial, or `None` if everything could be read.
    pub partial: Option<String>,
    /// The warning for a trace that is too long to return in full.
    pub cut: Option<String>,
    /// The memory reserved for the rows, and for the spans and the response that are built from the rows.
    memory: ResultMemory,
}

/// The estimated memory that building a response takes for each byte of the rows. Texts are copied into spans, into the
/// response's own values, and into a buffer that doubles as it grows.
const BYTES_PER_ROW_BYTE: usize = 4;
/// The estimated fixed overhead of each span in a response.
const BYTES_PER_SPAN: usize = 1_024;
/// The estimated fixed overhead of each attribute, event and link in a response.
const BYTES_PER_ITEM: usize = 256;

impl Traces {
    /// Loads the traces with these ids. An id without a trace is ignored. Beyond [`SPANS_MAX`] spans the result is cut
    /// short, and [`Found::cut`] says so.
    ///
    /// # Errors
    /// If the query fails.
    #[boxed]
    pub async fn load(&self, ids: &[TraceId]) -> Result<Found, Error> {
        let mut found = Found::new(ids, self.rows.memory());
        if ids.len() > IDS_AT_ONCE {
            found.memory.take_turn().await?;
        }
        for ids in ids.chunks(IDS_AT_ONCE) {
            self.read(&sql::of_traces(ids), &mut found).await?;
        }
        found.memory.end_turn();
        Ok(found)
    }

    /// Loads a page of the spans that match a SQL condition, newest first. The resulting traces hold only the matching
    /// spans.
    ///
    /// # Errors
    /// If the query fails.
    #[boxed]
    pub async fn spans(&self, condition: &str, limit: usize, offset: usize) -> Result<Found, Error> {
        self.spans_by(condition, "start_unix_nanos desc", limit, offset).await
    }

    /// Loads a page of the spans that match a SQL condition, in the given SQL order.
    pub(super) async fn spans_by(
        &self,
        condition: &str,
        order: &str,
        limit: usize,
        offset: usize,
    ) -> Result<Found, Error> {
        // Choose the spans by a few columns, and then load only the chosen spans. Sorting whole rows would cost more
        // than reading twice.
        let page = format!("order by {order}, trace_id, span_id limit {limit} offset {offset}");
        let keys = format!(
            "select trace_id, span_id, start_unix_nanos, duration_nanos, status from spans where {condition} {page}"
        );
        let keys = self.sql(keys).await?;
        let mut places = HashMap::new();
        let mut starts = (u64::MAX, 0);
        let mut found = Found { partial: keys.partial.clone(), memory: self.rows.memory(), ..Found::default() };
        for batch in &keys.batches {
            let columns = Columns(batch);
            let traces = columns.texts("trace_id")?;
            let spans = columns.texts("span_id")?;
            for (row, start) in columns.numbers("start_unix_nanos")?.into_iter().enumerate() {
                let start = start.cast_unsigned();
                starts = (starts.0.min(start), starts.1.max(start));
                let trace = TraceId::parse(text(&traces, row));
                let span = SpanId::parse(text(&spans, row));
                let key = (trace.unwrap_or_default(), span.unwrap_or_default(), start.cast_signed());
                let place = places.len();
                places.entry(key).or_insert(place);
                if !found.order.contains(&key.0) {
                    found.order.push(key.0);
                }
            }
        }
        let mut keys: Vec<(TraceId, SpanId)> = places.keys().map(|(trace, span, _)| (*trace, *span)).collect();
        keys.sort_unstable();
        keys.dedup();
        let chunks = keys.chunks(IDS_AT_ONCE / 2);
        if chunks.len() > 1 {
            found.memory.take_turn().await?;
        }
        for keys in chunks {
            let spans: Vec<String> = keys.iter().map(|(_, span)| format!("'{span}'")).collect();
            let mut traces: Vec<TraceId> = keys.iter().map(|(trace, _)| *trace).collect();
            traces.dedup();
            let within = sql::within(starts.0, starts.1);
            let traces = sql::of_traces(&traces);
            // Different traces may use the same span ids, so the lists of trace ids and of span ids alone could also
            // match another chunk's spans, which would then be loaded twice. The `between` limits the query to this
            // chunk's range of sorted keys.
            let [first, last] = [keys[0], keys[keys.len() - 1]].map(|(trace, span)| format!("'{trace}{span}'"));
            let query = format!(
                "select * from spans where {within} and {traces} and span_id in ({}) \
                 and trace_id || span_id between {first} and {last}",
                spans.join(", ")
            );
            found.add(self.sql(query).await?).await?;
        }
        found.memory.end_turn();
        found.places = places;
        Ok(found)
    }

    /// Adds the spans that match `condition` to `found`.
    ///
    /// If the spans fit into one page, a single read is enough. Otherwise only their start times are read first, and
    /// are divided into ranges of about one page each. A range whose query exceeds a limit is divided again.
    async fn read(&self, condition: &str, found: &mut Found) -> Result<(), Error> {
        let few = SpanScan { columns: None, conditions: vec![condition.to_owned()], limit: SPANS_A_PAGE + 1 };
        match self.scan(few).await {
            Ok(rows) if rows.rows() <= SPANS_A_PAGE => return found.add(rows).await,
            Err(error) if error.kind != ErrorKind::Limit => return Err(error),
            Ok(_) | Err(_) => (),
        }
        found.memory.take_turn().await?;
        let capacity = SPANS_MAX.saturating_sub(found.len());
        let query = format!(
            "select start_unix_nanos from spans where {condition} order by 1 limit {}",
            capacity.saturating_add(1)
        );
        let mut starts = Vec::new();
        for batch in &self.sql(query).await?.batches {
            starts.extend(Columns(batch).numbers("start_unix_nanos")?);
        }
        if starts.len() > capacity {
            found.cut = Some(format!("trace has more than {SPANS_MAX} spans, showing first {SPANS_MAX} spans only"));
            starts.truncate(capacity);
        }
        let mut left = pieces(&starts, SPANS_A_PAGE);
        while let Some((first, last, count)) = left.pop() {
            let query =
                format!("select * from spans where {condition} and start_unix_nanos between {first} and {last}");
            match self.sql(query).await {
                Err(error) if error.kind == ErrorKind::Limit && count > PAGE_MIN && first < last => {
                    let of_piece: Vec<i64> =
                        starts.iter().copied().filter(|start| (first..=last).contains(start)).collect();
                    left.extend(pieces(&of_piece, count / 4));
                }
                rows => found.add(rows?).await?,
            }
        }
        Ok(())
    }
}

/// Splits sorted start times into ranges of about `spans_max` spans, as (first, last, count), latest range first. Spans
/// with the same start stay in one range.
fn pieces(starts: &[i64], spans_max: usize) -> Vec<(i64, i64, usize)> {
    let mut pieces: Vec<(i64, i64, usize)> = Vec::new();
    for start in starts {
        match pieces.last_mut() {
            Some((_, last, count)) if *count < spans_max.max(1) || last == start => {
                *last = *start;
                *count += 1;
            }
            _ => pieces.push((*start, *start, 1)),
        }
    }
    pieces.reverse();
    pieces
}

/// Counts a span's attributes, events and links. Resource and scope attributes do not count, because spans mostly share
/// them.
fn count_items(span: read::Span<'_>) -> usize {
    let events: usize = span.events().map(|event| 1 + event.attributes.count()).sum();
    let links: usize = span.links().map(|link| 1 + link.attributes.count()).sum();
    span.attributes().count() + events + links
}

pub(super) fn unreadable(error: &arrow::error::ArrowError) -> Error {
    Error::new(ErrorKind::Internal, format!("rows of spans: {error}"))
}

impl Found {
    /// Starts a result for these traces, without any rows.
    pub(super) fn new(ids: &[TraceId], memory: ResultMemory) -> Found {
        Found { order: ids.to_vec(), memory, ..Found::default() }
    }

    /// Adds the rows of one read, and reserves their memory.
    ///
    /// The memory for all batches is reserved in one step. A load with a single read therefore holds no memory while it
    /// waits for more. It cannot be part of a deadlock, and so needs no lock.
    pub(super) async fn add(&mut self, rows: Batches) -> Result<(), Error> {
        self.partial = self.partial.take().or(rows.partial);
        let mut bytes = 0;
        for batch in &rows.batches {
            let spans = Spans::new(batch).map_err(|error| unreadable(&error))?;
            let items: usize = spans.iter().map(count_items).sum();
            bytes +=
                batch_bytes(batch) * (1 + BYTES_PER_ROW_BYTE) + spans.len() * BYTES_PER_SPAN + items * BYTES_PER_ITEM;
            self.rows.push(spans);
        }
        self.memory.grow(bytes as u64).await
    }

    /// Returns the number of loaded spans, in all traces together.
    pub fn len(&self) -> usize {
        self.rows.iter().map(Spans::len).sum()
    }

    /// Returns the ids of the requested traces that were not found.
    pub fn missing(&self) -> Vec<TraceId> {
        let spans = self.rows.iter().flat_map(Spans::iter);
        let there: std::collections::HashSet<TraceId> =
            spans.filter_map(|span| TraceId::parse(span.trace_id())).collect();
        self.order.iter().filter(|id| !there.contains(id)).copied().collect()
    }

    /// Returns true if no span was found.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the spans as stored, without joining halves, in the order found.
    pub fn plain(&self) -> Vec<Span> {
        let mut shared = SharedParts::default();
        let mut spans: Vec<Span> = self.rows.iter().flat_map(Spans::iter).map(|span| shared.span(span)).collect();
        if !self.places.is_empty() {
            let place =
                |span: &Span| self.places.get(&(span.trace_id, span.span_id, span.start.cast_signed())).copied();
            spans.retain(|span| place(span).is_some());
            spans.sort_by_key(place);
        }
        spans
    }

    /// Returns the traces in the order requested, with span halves joined and undated spans placed.
    pub fn traces(&self) -> Vec<Trace> {
        let mut shared = SharedParts::default();
        let spans = self.rows.iter().flat_map(Spans::iter).map(|span| shared.span(span)).collect();
        let mut traces: HashMap<TraceId, Trace> =
            Trace::assemble(spans).into_iter().map(|trace| (trace.id, trace)).collect();
        let mut ordered: Vec<Trace> = self.order.iter().filter_map(|id| traces.remove(id)).collect();
        ordered.iter_mut().for_each(|trace| trace.spans.sort_by_key(|span| (span.start, span.span_id)));
        ordered.iter_mut().for_each(settle_times);
        ordered
    }

    /// True if OTLP can show the spans as they are stored: none is a half, or has its time of receipt for a start.
    fn is_as_sent(&self) -> bool {
        let has_no_start = |span: read::Span<'_>| undated::EXTRAS.iter().any(|key| span.extra(key).is_some());
        !self.rows.iter().flat_map(Spans::iter).any(|span| span.source() == IN_HALVES || has_no_start(span))
    }

    /// Converts the traces to OTLP, after joining halves and applying `adjustments`, such as the removal of duplicates.
    /// Without adjustments or halves, the spans are exactly as they were sent.
    pub fn otlp(&self, adjustments: Adjustments) -> TracesData {
        if adjustments == Adjustments::NONE && self.is_as_sent() {
            return metlog_model::span::otlp::traces(self.rows.iter().flat_map(Spans::iter));
        }
        let mut traces = self.traces();
        traces.iter_mut().for_each(|trace| adjustments.apply(trace));
        otlp::write(traces.iter().flat_map(|trace| &trace.spans))
    }

    /// Like [`Found::otlp`], but returns chunks that each hold at most `spans_max` spans of one trace.
    pub(crate) fn otlp_in_pieces(&self, adjustments: Adjustments, spans_max: usize) -> Vec<TracesData> {
        if adjustments == Adjustments::NONE && self.is_as_sent() {
            let mut by_trace: HashMap<TraceId, Vec<read::Span<'_>>> = HashMap::new();
            for span in self.rows.iter().flat_map(Spans::iter) {
                by_trace.entry(TraceId::parse(span.trace_id()).unwrap_or_default()).or_default().push(span);
            }
            let ordered = self.order.iter().filter_map(|id| by_trace.remove(id));
            let pieces = ordered.flat_map(|spans| spans.chunks(spans_max).map(<[_]>::to_vec).collect::<Vec<_>>());
            return pieces.map(metlog_model::span::otlp::traces).collect();
        }
        let mut pieces = Vec::new();
        for mut trace in self.traces() {
            adjustments.apply(&mut trace);
            pieces.extend(trace.spans.chunks(spans_max).map(otlp::write));
        }
        pieces
    }
}

/// Recently seen resources and scopes, so that spans with equal ones share one allocation.
#[derive(Default)]
pub(super) struct SharedParts {
    resources: Vec<Arc<Resource>>,
    scopes: Vec<Arc<Scope>>,
}

/// How many recent resources or scopes are searched for an equal one.
const RECENT_MAX: usize = 16;

fn shared<T: PartialEq>(known: &mut Vec<Arc<T>>, new: T) -> Arc<T> {
    if let Some(place) = known.iter().position(|one| **one == new) {
        return Arc::clone(&known[place]);
    }
    if known.len() >= RECENT_MAX {
        known.remove(0);
    }
    let new = Arc::new(new);
    known.push(Arc::clone(&new));
    new
}

impl SharedParts {
    pub(super) fn span(&mut self, of: read::Span<'_>) -> Span {
        let resource = Resource {
            attributes: attributes(of.resource_attributes()),
            dropped_attributes: of.resource_dropped_attributes(),
            schema_url: of.resource_schema_url().to_owned(),
        };
        let scope = Scope {
            name: of.scope_name().to_owned(),
            version: of.scope_version().to_owned(),
            attributes: attributes(of.scope_attributes()),
            dropped_attributes: of.scope_dropped_attributes(),
            schema_url: of.scope_schema_url().to_owned(),
        };
        Span {
            trace_id: TraceId::parse(of.trace_id()).unwrap_or_default(),
            span_id: SpanId::parse(of.span_id()).unwrap_or_default(),
            parent_id: SpanId::parse(of.parent_span_id()).unwrap_or_default(),
            trace_state: of.trace_state().to_owned(),
            flags: of.flags(),
            service: of.service().to_owned(),
            name: of.name().to_owned(),
            kind: of.kind(),
            start: of.start_unix_nanos(),
            end: of.end_unix_nanos(),
            status: of.status(),
            status_message: of.status_message().to_owned(),
            attributes: attributes(of.attributes()),
            dropped_attributes: of.dropped_attributes(),
            events: of.events().map(event).collect(),
            dropped_events: of.dropped_events(),
            links: of.links().map(link).collect(),
            dropped_links: of.dropped_links(),
            resource: shared(&mut self.resources, resource),
            scope: shared(&mut self.scopes, scope),
            source: of.source().to_owned(),
            extras: of.extras().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            warnings: of.extra("warning").map(str::to_owned).into_iter().collect(),
        }
    }
}

fn event(of: read::Event<'_>) -> Event {
    Event {
        time: of.unix_nanos,
        name: of.name.to_owned(),
        attributes: attributes(of.attributes),
        dropped_attributes: of.dropped_attributes,
    }
}

fn link(of: read::Link<'_>) -> Link {
    Link {
        trace_id: TraceId::parse(of.trace_id).unwrap_or_default(),
        span_id: SpanId::parse(of.span_id).unwrap_or_default(),
        trace_state: of.trace_state.to_owned(),
        flags: of.flags,
        attributes: attributes(of.attributes),
        dropped_attributes: of.dropped_attributes,
    }
}

fn attributes(of: Attributes<'_>) -> Vec<Attribute> {
    of.map(|attribute| Attribute { key: attribute.key.to_owned(), value: value(attribute.value) }).collect()
}

fn value(stored: Stored<'_>) -> Value {
    match stored {
        Stored::Str(text) => Value::Text(text.to_owned()),
        Stored::Int(number) => Value::Int(number),
        Stored::Double(number) => Value::Double(number),
        Stored::Bool(value) => Value::Bool(value),
        Stored::Bytes(bytes) => Value::Bytes(bytes),
        Stored::Nested(bytes) => {
            let value: Option<AnyValue> = prost::Message::decode(bytes).ok();
            otlp::read_value(value.as_ref())
        }
        Stored::Empty | Stored::Missing => Value::Empty,
    }
}
