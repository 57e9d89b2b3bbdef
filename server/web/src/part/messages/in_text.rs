//! Finds the IDs of a trace and a span in a message's text, where a logger's format has put them instead of in fields,
//! as in `paid trace_id=4bf92f35… span_id=00f067aa…`.
use regex::Regex;
use std::sync::LazyLock;

static TRACE: LazyLock<Regex> = LazyLock::new(|| labelled("trace", "[0-9a-f]{32}|[0-9a-f]{16}"));
static SPAN: LazyLock<Regex> = LazyLock::new(|| labelled("span", "[0-9a-f]{16}"));

/// Matches `digits` after a label such as `trace_id=`, `traceId: `, `otelTraceID=` or `"trace.id":"`.
fn labelled(noun: &str, digits: &str) -> Regex {
    let pattern = format!(r#"(?i-u)\b(?:otel[._]?)?{noun}[._-]?id["']? ?[=:] ?["']?(?:0x)?({digits})\b"#);
    Regex::new(&pattern).expect("a constant pattern is valid")
}

/// Outside a span, loggers write an ID of zeros.
fn first<'t>(pattern: &Regex, text: &'t str) -> Option<&'t str> {
    let id = pattern.captures(text)?.get(1)?.as_str();
    id.bytes().any(|digit| digit != b'0').then_some(id)
}

pub(super) fn trace_id(text: &str) -> Option<&str> {
    first(&TRACE, text)
}

pub(super) fn span_id(text: &str) -> Option<&str> {
    first(&SPAN, text)
}
