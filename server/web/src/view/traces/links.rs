//! The SQL that a span's links open in the editor.
use metlog_engine::trace::Span;

/// Returns the query for the newest spans that have a link to `span`.
pub(super) fn spans_linking_to(span: &Span) -> String {
    let Span { trace_id, span_id, .. } = span;
    format!(
        "select timestamp, trace_id, span_id, service, name from \
         (select timestamp, trace_id, span_id, service, name, unnest(links) as link \
         from spans where cardinality(links) > 0) \
         where link['trace_id'] = '{trace_id}' and link['span_id'] = '{span_id}' order by timestamp desc limit 100"
    )
}
