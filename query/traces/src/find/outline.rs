//! Loads trace outlines, which have only the span fields that a *waterfall chart*, with one bar per span, draws. This
//! lets a trace with a hundred thousand spans be laid out immediately. A span is loaded in full when the user views it.
use super::load::{join_halves, settle_times};
use super::{Columns, Found, Traces, sql, text, undated};
use crate::adjust::Adjustments;
use crate::error::Error;
use crate::output::batch_bytes;
use crate::trace::{Attribute, Resource, Span, SpanId, SpanKind, Status, Trace, TraceId};
use hashbrown::HashMap;
use metlog_model::span::read;
use metlog_runtime::boxed;
use std::sync::Arc;

/// Maximum number of spans in an outline.
pub(crate) const OUTLINE_MAX: usize = 300_000;

/// Attributes that identify a host.
const HOSTS: [&str; 3] = ["host.id", "host.ip", "host.name"];

/// A trace with only the span fields that a waterfall chart needs.
#[derive(Debug, Default)]
pub struct Outline {
    /// The spans, without attributes, events or links, sorted by start time.
    pub trace: Trace,
    /// The id under which each span in `trace` is stored. [`Outline::adjust`] can give a span in `trace` a new id, but
    /// this list keeps the stored one.
    pub ids: Vec<SpanId>,
    /// The number of spans in the whole trace, which may exceed [`OUTLINE_MAX`].
    pub total: u64,
    /// Why the outline is partial, or `None` if everything could be read.
    pub partial: Option<String>,
}

impl Traces {
    /// Loads a trace's outline. Returns `None` if there is no such trace.
    ///
    /// # Errors
    /// If the query fails.
    #[boxed]
    pub async fn outline(&self, id: TraceId) -> Result<Option<Outline>, Error> {
        let of = sql::of_traces(&[id]);
        let hosts = HOSTS.map(|key| format!("resource_attributes['{key}'] as \"{key}\"")).join(", ");
        let extras = undated::EXTRAS.map(|key| format!("extras['{key}'] as \"{key}\"")).join(", ");
        let query = format!(
            "select span_id, parent_span_id, service, name, kind, status, start_unix_nanos, source, \
               coalesce(duration_nanos, 0) as duration_nanos, {hosts}, {extras} \
             from spans where {of} order by start_unix_nanos, span_id limit {OUTLINE_MAX}"
        );
        let rows = self.sql(query).await?;
        let mut outline = Outline { partial: rows.partial.clone(), ..Outline::default() };
        // The caller draws the outline at once, so the reservation need not outlive this function.
        let mut memory = self.rows.memory();
        let row_bytes: usize = rows.batches.iter().map(batch_bytes).sum();
        memory.grow((2 * row_bytes + rows.rows() * size_of::<Span>()) as u64).await?;
        outline.trace.id = id;
        outline.trace.spans.reserve_exact(rows.rows());
        for batch in &rows.batches {
            outline.add(&Columns(batch), batch.num_rows())?;
        }
        outline.total = outline.trace.spans.len() as u64;
        if outline.trace.spans.len() >= OUTLINE_MAX {
            for batch in &self.sql(format!("select count(*) as total from spans where {of}")).await?.batches {
                outline.total = Columns(batch).numbers("total")?.first().map_or(0, |total| total.unsigned_abs());
            }
        }
        outline.shorten(settle_times);
        Ok((!outline.trace.spans.is_empty()).then_some(outline))
    }
}

/// Returns the resource that has only these values of [`HOSTS`].
fn of_host(host: [&str; 3]) -> Arc<Resource> {
    let given = HOSTS.into_iter().zip(host).filter(|(_, value)| !value.is_empty());
    let attributes = given.map(|(key, value)| Attribute::text(key, value)).collect();
    Arc::new(Resource { attributes, ..Resource::default() })
}

impl Outline {
    /// Outlines a trace whose rows are at hand.
    pub(super) fn from_spans<'r>(id: TraceId, rows: impl Iterator<Item = read::Span<'r>>) -> Outline {
        let mut resources = HashMap::new();
        let blank = Span::default();
        let outlined = |row: read::Span<'r>| {
            let host = HOSTS.map(|key| row.resource_attributes().text(key).unwrap_or_default());
            let extra = |key: &str| Some((key.to_owned(), row.extra(key)?.to_owned()));
            Span {
                trace_id: id,
                span_id: SpanId::parse(row.span_id()).unwrap_or_default(),
                parent_id: SpanId::parse(row.parent_span_id()).unwrap_or_default(),
                service: row.service().to_owned(),
                name: row.name().to_owned(),
                kind: row.kind(),
                status: row.status(),
                start: row.start_unix_nanos(),
                end: row.start_unix_nanos().saturating_add_signed(row.duration_nanos().unwrap_or_default().max(0)),
                resource: Arc::clone(resources.entry(host).or_insert_with(|| of_host(host))),
                source: row.source().to_owned(),
                extras: undated::EXTRAS.into_iter().filter_map(extra).collect(),
                ..blank.clone()
            }
        };
        let mut spans: Vec<Span> = rows.map(outlined).collect();
        spans.sort_by_key(|span| (span.start, span.span_id));

        let mut outline = Outline { total: spans.len() as u64, trace: Trace { id, spans }, ..Outline::default() };
        outline.shorten(settle_times);
        outline
    }

    /// Applies `adjustments`, such as the correction of clock skew, to the trace. Two spans count as duplicates if all
    /// the fields that an outline has are equal.
    pub fn adjust(&mut self, adjustments: Adjustments) {
        // Remove duplicates first, and record the remaining spans' ids before another adjustment can change them.
        self.shorten(|trace| Adjustments { duplicates: adjustments.duplicates, ..Adjustments::NONE }.apply(trace));
        Adjustments { duplicates: false, ..adjustments }.apply(&mut self.trace);
    }

    /// Applies a change that removes spans, and updates `total` and `ids` to match.
    fn shorten(&mut self, change: impl FnOnce(&mut Trace)) {
        let before = self.trace.spans.len();
        change(&mut self.trace);
        self.total = self.total.saturating_sub((before - self.trace.spans.len()) as u64);
        self.ids = self.trace.spans.iter().map(|span| span.span_id).collect();
    }

    fn add(&mut self, columns: &Columns<'_>, rows: usize) -> Result<(), Error> {
        let ids = columns.texts("span_id")?;
        let parents = columns.texts("parent_span_id")?;
        let services = columns.texts("service")?;
        let names = columns.texts("name")?;
        let kinds = columns.texts("kind")?;
        let statuses = columns.texts("status")?;
        let sources = columns.texts("source")?;
        let starts = columns.numbers("start_unix_nanos")?;
        let durations = columns.numbers("duration_nanos")?;
        let [host_ids, ips, host_names] = HOSTS.map(|key| columns.texts(key));
        let hosts = [host_ids?, ips?, host_names?];
        let [zipkin, milo] = undated::EXTRAS.map(|key| columns.texts(key));
        let extras = [zipkin?, milo?];
        let mut resources = HashMap::new();
        let blank = Span::default();
        for row in 0..rows {
            let host = hosts.each_ref().map(|column| text(column, row));
            let resource = resources.entry(host).or_insert_with(|| of_host(host));
            let span_id = SpanId::parse(text(&ids, row)).unwrap_or_default();
            let start = starts[row].cast_unsigned();
            let extras = undated::EXTRAS.into_iter().zip(extras.each_ref().map(|column| text(column, row)));
            let extras = extras.filter(|(_, value)| !value.is_empty());
            self.trace.spans.push(Span {
                trace_id: self.trace.id,
                span_id,
                parent_id: SpanId::parse(text(&parents, row)).unwrap_or_default(),
                service: text(&services, row).to_owned(),
                name: text(&names, row).to_owned(),
                kind: SpanKind::of_word(text(&kinds, row)).unwrap_or_default(),
                status: Status::of_word(text(&statuses, row)).unwrap_or_default(),
                start,
                end: start.saturating_add_signed(durations[row].max(0)),
                resource: Arc::clone(resource),
                source: text(&sources, row).to_owned(),
                extras: extras.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
                ..blank.clone()
            });
        }
        Ok(())
    }

    /// Loads the spans with these ids in full, sorted by start time. Where a call's client and server each reported one
    /// half of a span, the two halves are returned as one span.
    ///
    /// # Errors
    /// If the query fails.
    #[boxed]
    pub async fn details(&self, traces: &Traces, ids: &[SpanId]) -> Result<Vec<Span>, Error> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let list: Vec<String> = ids.iter().map(|id| format!("'{id}'")).collect();
        let of = sql::of_traces(&[self.trace.id]);
        let list = list.join(", ");
        let limit = Outline::rows_max(ids.len());
        let mut found = Found::default();
        let rows = traces.sql(format!("select * from spans where {of} and span_id in ({list}) limit {limit}")).await?;
        found.add(rows).await?;
        Ok(self.settled(found.plain()))
    }

    /// Returns the most rows that are read for this many span ids. Halves, and duplicates, share an id.
    pub(super) fn rows_max(ids: usize) -> usize {
        ids.saturating_mul(4)
    }

    /// Gives some full spans the times that they have in the outline.
    pub(super) fn settled(&self, spans: Vec<Span>) -> Vec<Span> {
        let mut trace = Trace { id: self.trace.id, spans };
        trace.spans.sort_by_key(|span| span.start);
        join_halves(&mut trace);
        for span in trace.spans.iter_mut().filter(|span| undated::is_undated(span)) {
            if let Some(at) = self.ids.iter().position(|id| *id == span.span_id) {
                undated::move_to(span, self.trace.spans[at].start);
            }
        }
        trace.spans
    }
}
