//! Reads the messages that carry a trace's ID, and renders them for the trace's *waterfall*, the timeline of its spans.
use crate::part::measure::{link, pinned};
use crate::part::messages::message::{self, Message, TRACE_KEYS};
use crate::part::messages::{PATH, ROW, lookup};
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text;
use maud::{Html, html};
use metlog_engine::trace::{SpanId, Trace};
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
    /// The fields in which these messages have their span IDs.
    span_keys: BTreeSet<&'static str>,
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
            span_keys: BTreeSet::from(["span_id"]),
        }
    }

    pub(in crate::view) async fn read(request: &RequestContext, trace: &Trace) -> Result<Logs, ViewError> {
        let mut logs = Logs::none(trace);
        let mut messages = lookup::of_trace(request, trace, &logs.range, MESSAGES_MAX).await?;
        messages.sort_by_cached_key(|message| (message.timestamp, message.text("received_at")));
        for message in &messages {
            logs.of_trace.extend(
                message.first_of(&TRACE_KEYS).map(|(key, id)| term(&format!("fields.{key}"), Operator::Equal, id)),
            );
            logs.span_keys.extend(message.first_of(&message::SPAN_KEYS).map(|(key, _)| key));
            logs.lines.push(line(request, message));
        }
        Ok(Logs { is_cut: messages.len() == MESSAGES_MAX, ..logs })
    }

    /// Returns the URL of a search in Logs for the messages of the trace, or of one span.
    pub(in crate::view) fn link(&self, request: &RequestContext, span: Option<SpanId>) -> String {
        let mut filter = Vec::from_iter(self.of_trace.iter().cloned()).join(" or ");
        if let Some(span) = span {
            let terms =
                self.span_keys.iter().map(|key| term(&format!("fields.{key}"), Operator::Equal, &span.to_string()));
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
