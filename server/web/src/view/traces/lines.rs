//! The lines of text below a span's row in the waterfall (the timeline of a trace): the span's log messages and
//! exceptions. A failed span without exceptions gets a line with the reason for the failure.
use super::format;
use crate::request::RequestContext;
use crate::text::{self, headline};
use crate::view::messages::of_trace::{Line, Logs};
use maud::{Html, html};
use metlog_engine::trace::{Span, Status, value_of};
use metlog_model::wire::Severity;
use metlog_traces::find::Outline;
use std::collections::HashMap;

/// The most lines under one span. If there are more, the most severe are kept.
const LINES_MAX: usize = 10;

/// Groups messages by the index of their span in the trace. Messages without a known span go to `fallback`.
pub(super) fn by_span<'l>(outline: &Outline, logs: &'l Logs, fallback: usize) -> HashMap<usize, Vec<&'l Line>> {
    let places: HashMap<_, usize> = outline.ids.iter().enumerate().map(|(place, id)| (*id, place)).collect();
    let mut found: HashMap<usize, Vec<&Line>> = HashMap::new();
    for line in &logs.lines {
        let place = line.span.and_then(|id| places.get(&id).copied());
        found.entry(place.unwrap_or(fallback)).or_default().push(line);
    }
    found
}

/// Returns a line for each of a span's exceptions. A failed span without exceptions gets a line with the status
/// message.
pub(super) fn failures(span: &Span) -> Vec<Line> {
    let line = |at: u64, word: &str, words: &str, details: &str| Line {
        at,
        severity: Severity::ERROR.number(),
        span: Some(span.span_id),
        summary: html! { span.severity.v3 { (word) } span.text { (headline(words)) } },
        details: text::block(if details.is_empty() { words } else { details }),
    };
    let exceptions = span.events.iter().filter(|event| event.name == "exception").map(|event| {
        let [kind, message, stack] = ["exception.type", "exception.message", "exception.stacktrace"]
            .map(|key| value_of(&event.attributes, key).map(|value| value.to_text()).unwrap_or_default());
        let separator = if kind.is_empty() || message.is_empty() { "" } else { ": " };
        line(event.time, "exception", &format!("{kind}{separator}{message}"), &stack)
    });
    let mut lines: Vec<Line> = exceptions.take(LINES_MAX + 1).collect();
    if lines.is_empty() && span.status == Status::Error && !span.status_message.is_empty() {
        lines.push(line(span.end, "failed", &span.status_message, ""));
    }
    lines
}

/// Renders up to [`LINES_MAX`] of the most severe lines in order of time, with times counted from `start`. `indent` is
/// the CSS class for the span's depth.
pub(super) fn show(request: &RequestContext, logs: &Logs, lines: Vec<&Line>, start: u64, indent: &str) -> Html {
    let has_more = lines.len() > LINES_MAX;
    // Remember the positions, so that lines with the same time keep their order.
    let mut lines = Vec::from_iter(lines.into_iter().enumerate());
    lines.sort_by_key(|(_, line)| (line.severity, line.at));
    lines.truncate(LINES_MAX);
    lines.sort_by_key(|(place, line)| (line.at, *place));
    html! { @if !lines.is_empty() {
        ul class={ "lines " (indent) } {
            @for (_, line) in lines { li { details {
                summary {
                    span.after { (if line.at < start { "−" } else { "+" }) (format::nanos(line.at.abs_diff(start))) }
                    (line.summary)
                }
                (line.details)
            } } }
            @if has_more {
                li.note { "The " (LINES_MAX) " most severe. " a href=(logs.link(request, None)) { "All messages of this trace" } }
            }
        }
    } }
}
