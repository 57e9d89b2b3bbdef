//! Keeps spans without a time from stretching their trace.
//!
//! A span is *undated* if its sender gave no start. It is stored with its time of receipt and an extra that says so, or
//! in formats that cannot tell, with the start 0. Readers see it at the start of its nearest dated ancestor, or else of
//! its trace. The same rule is here twice: for loaded traces, and in SQL for their summaries.
use crate::trace::{Span, SpanId, SpanKind, Trace};
use std::collections::HashMap;

/// The extras which say that the stored start is the time of receipt.
pub(super) const EXTRAS: [&str; 2] = ["zipkin.timestamp", "milo.timestamp"];
/// The only format that has an end in place of a duration. That dates a span without a start.
const WITH_ENDS: &str = "otlp";
const WARNING: &str = "the sender gave no start time, so the span is shown at the start of its parent or trace";

/// SQL for a span's start, which is null if the span is undated.
pub(super) fn start_sql() -> String {
    format!(
        "case when {} then null when start_unix_nanos != 0 then start_unix_nanos \
         when source = '{WITH_ENDS}' then nullif(duration_nanos, 0) end",
        EXTRAS.map(|key| format!("extras['{key}'] is not null")).join(" or ")
    )
}

/// True if a span with these times, in ns and in µs, may be undated. Unlike the exact test, this needs no extras.
pub(super) fn is_possible(start: i64, received_at: i64) -> bool {
    start == 0 || start == received_at.saturating_mul(1_000)
}

/// True if the span's start is none that its sender gave.
pub(super) fn is_undated(span: &Span) -> bool {
    let [zipkin, milo] = EXTRAS.map(|key| span.extra(key).is_some());
    // A span of Milo may have got times from its other half, or from its children.
    let has_joined_times = span.duration() > 0 || matches!(span.kind, SpanKind::Client | SpanKind::Server);
    span.start == 0 || zipkin || (milo && !has_joined_times)
}

/// Gives the undated spans a start, unless the trace has no other spans. Halves must be joined first.
pub(super) fn place(trace: &mut Trace) {
    if !trace.spans.iter().any(is_undated) {
        return;
    }

    let mut starts: HashMap<SpanId, u64> = HashMap::new();
    let mut parents: HashMap<SpanId, SpanId> = HashMap::new();
    for span in &mut trace.spans {
        if span.start == 0 && span.source == WITH_ENDS {
            span.start = span.end;
        }
        if is_undated(span) {
            parents.insert(span.span_id, span.parent_id);
        } else {
            starts.entry(span.span_id).and_modify(|start| *start = span.start.min(*start)).or_insert(span.start);
        }
    }
    let Some(&first) = starts.values().min() else { return };

    for span in trace.spans.iter_mut().filter(|span| is_undated(span)) {
        // Each link is followed once, which also ends a cycle of parents.
        let mut path = Vec::new();
        let mut id = span.span_id;
        while !starts.contains_key(&id)
            && let Some(parent) = parents.remove(&id)
        {
            path.push(std::mem::replace(&mut id, parent));
        }
        let start = starts.get(&id).copied().unwrap_or(first);
        starts.extend(path.into_iter().map(|id| (id, start)));
        move_to(span, start);
    }
    trace.spans.sort_by_key(|span| span.start);
}

/// Moves an undated span, and tells the user.
pub(super) fn move_to(span: &mut Span, start: u64) {
    let has_only_an_end = span.start == 0 && span.source == WITH_ENDS;
    span.end = start.saturating_add(if has_only_an_end { 0 } else { span.duration() });
    span.start = start;
    span.warnings.push(WARNING.to_owned());
}
