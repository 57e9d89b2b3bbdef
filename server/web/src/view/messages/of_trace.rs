//! Reads the messages that carry a trace's ID, and renders them for the trace's *waterfall*, the timeline of its spans.
use crate::part::measure::{link, pinned};
use crate::part::messages::message::{self, Message, TRACE_KEYS};
use crate::part::messages::{PATH, ROW, lookup};
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text;
use maud::{Html, html};
use metlog_engine::trace::{SpanId, Trace, TraceId};
use metlog_model::table::Table;
use metlog_read::filter::{Filter, Operator, term};
use metlog_reports::range::Range;
use std::collections::BTreeSet;

/// The most messages that are read for one trace. If there are more, the most severe are kept.
const MESSAGES_MAX: usize = 1_000;
/// How far before and after the trace messages are searched, in µs. The margin allows for hosts whose clocks differ,
/// and for work that goes on after its span has ended.
const MARGIN: i64 = 300 * 1_000_000;

/// A message in a waterfall.
pub(in crate::view) struct Line {
    /// The message's time in ns since 1970.
    pub(in crate::view) at: u64,
    pub(in crate::view) severity: u8,
    pub(in crate::view) span: Option<SpanId>,
    pub(in crate::view) summary: Html,
    pub(in crate::view) details: Html,
}

/// The messages of a trace, and the information needed to link to them in Logs.
pub(in crate::view) struct Logs {
    pub(in crate::view) lines: Vec<Line>,
    /// True if the limit was reached, so that there may be more messages.
    pub(in crate::view) is_cut: bool,
    range: Range,
    /// The filter terms that select the trace's messages. There can be several, because senders put the ID in different
    /// fields.
    of_trace: BTreeSet<String>,
    /// Where these messages have their span IDs, as columns of a filter.
    span_places: BTreeSet<String>,
}

/// Returns the column of a filter in which a message has an ID: the first of `keys` that is a field, or else the text.
fn place(message: &Message, keys: &[&'static str]) -> String {
    message.first_of(keys).map_or_else(|| "text".to_owned(), |(key, _)| format!("fields.{key}"))
}

impl Logs {
    /// Returns an empty set of messages for a trace.
    pub(in crate::view) fn none(trace: &Trace) -> Logs {
        let seconds = |nanos: u64| (nanos / 1_000_000_000).cast_signed() * 1_000_000;
        Logs {
            lines: Vec::new(),
            is_cut: false,
            range: pinned(seconds(trace.start()) - MARGIN, seconds(trace.end()) + MARGIN),
            of_trace: BTreeSet::from([term("fields.trace_id", Operator::Equal, &trace.id.to_string())]),
            span_places: BTreeSet::from(["fields.span_id".to_owned()]),
        }
    }

    pub(in crate::view) async fn read(request: &RequestContext, trace: &Trace) -> Result<Logs, ViewError> {
        let mut logs = Logs::none(trace);
        let mut messages = lookup::of_trace(request, trace, &logs.range, MESSAGES_MAX).await?;
        logs.is_cut = messages.len() == MESSAGES_MAX;
        messages.sort_by_cached_key(|message| (message.timestamp, message.text("received_at")));

        for message in &messages {
            // A text may mention the ID without being of the trace, as a proxy's line about the trace's own page does.
            let Some(id) = message.trace().filter(|id| TraceId::parse(id) == Some(trace.id)) else { continue };
            logs.of_trace.insert(term(&place(message, &TRACE_KEYS), Operator::Equal, id));
            logs.span_places.extend(message.span().map(|_| place(message, &message::SPAN_KEYS)));
            logs.lines.push(line(request, message));
        }
        Ok(logs)
    }

    /// Returns the URL of a search in Logs for the messages of the trace, or of one span.
    pub(in crate::view) fn link(&self, request: &RequestContext, span: Option<SpanId>) -> String {
        let mut filter = Vec::from_iter(self.of_trace.iter().cloned()).join(" or ");
        if let Some(span) = span {
            let terms = self.span_places.iter().map(|place| term(place, Operator::Equal, &span.to_string()));
            filter = format!("({filter}) and ({})", Vec::from_iter(terms).join(" or "));
        }
        // Parsing and printing the filter removes unneeded brackets.
        let filter = Filter::parse(Table::Messages, &filter).map_or(filter.clone(), |filter| filter.to_string());
        link(request, &self.range, PATH, &[("filter", &filter)])
    }
}

fn line(request: &RequestContext, message: &Message) -> Line {
    let all = Filter::all(Table::Messages);
    let address = request.link(ROW, &[("at", &message.timestamp.to_string()), ("id", &message.id())]);
    Line {
        at: u64::try_from(message.timestamp).unwrap_or_default().saturating_mul(1_000),
        severity: message.text("severity").parse().unwrap_or_default(),
        span: message.span(),
        summary: html! { (message.show("severity", &all, true)) span.text { (message.show("payload", &all, true)) } },
        details: html! {
            (text::block(&message.text("payload")))
            (message.long_fields())
            p.acts { a href=(address) { "Fields and context" } }
        },
    }
}
