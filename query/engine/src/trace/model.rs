//! The span model shared by all interfaces: the OpenTelemetry data model plus warnings for the reader.
use super::ids::{SpanId, TraceId, to_base64};
pub use metlog_model::wire::span::{SpanKind, Status};
use std::sync::Arc;

/// The value of an attribute.
#[derive(Debug, Clone, PartialEq, Default)]
pub enum Value {
    /// A key without a value.
    #[default]
    Empty,
    /// A string.
    Text(String),
    /// A boolean.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// A floating-point number.
    Double(f64),
    /// Bytes.
    Bytes(Vec<u8>),
    /// An ordered list of values of any type.
    List(Vec<Value>),
    /// Ordered key-value pairs; keys may repeat.
    Map(Vec<Attribute>),
}

/// A key and its value.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Attribute {
    /// The key.
    pub key: String,
    /// The value.
    pub value: Value,
}

impl Attribute {
    /// A key and its value.
    pub fn new(key: impl Into<String>, value: Value) -> Attribute {
        Attribute { key: key.into(), value }
    }

    /// A key with a string value.
    pub fn text(key: impl Into<String>, text: impl Into<String>) -> Attribute {
        Attribute::new(key, Value::Text(text.into()))
    }
}

/// The value of the first attribute with this key.
pub fn value_of<'a>(attributes: &'a [Attribute], key: &str) -> Option<&'a Value> {
    attributes.iter().find(|attribute| attribute.key == key).map(|attribute| &attribute.value)
}

impl Value {
    /// The form used by search and the map columns: strings verbatim, numbers in decimal, bytes in base64, lists and
    /// maps as JSON.
    pub fn to_text(&self) -> String {
        match self {
            Value::Empty => String::new(),
            Value::Text(text) => text.clone(),
            Value::Bool(value) => value.to_string(),
            Value::Int(value) => value.to_string(),
            Value::Double(value) => double_text(*value),
            Value::Bytes(bytes) => to_base64(bytes),
            Value::List(_) | Value::Map(_) => {
                let mut text = String::new();
                self.write_json(&mut text);
                text
            }
        }
    }

    /// The value, if it is a string.
    pub fn as_text(&self) -> Option<&str> {
        match self {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The value, if it is an integer.
    pub fn as_int(&self) -> Option<i64> {
        match self {
            Value::Int(value) => Some(*value),
            _ => None,
        }
    }

    fn write_json(&self, out: &mut String) {
        match self {
            Value::Empty => out.push_str("null"),
            Value::Text(text) => write_string(out, text),
            Value::Bytes(bytes) => write_string(out, &to_base64(bytes)),
            Value::Double(value) if !value.is_finite() => write_string(out, &double_text(*value)),
            Value::Bool(_) | Value::Int(_) | Value::Double(_) => out.push_str(&self.to_text()),
            Value::List(values) => {
                out.push('[');
                for (at, value) in values.iter().enumerate() {
                    out.push_str(if at == 0 { "" } else { "," });
                    value.write_json(out);
                }
                out.push(']');
            }
            Value::Map(entries) => {
                out.push('{');
                for (at, entry) in entries.iter().enumerate() {
                    out.push_str(if at == 0 { "" } else { "," });
                    write_string(out, &entry.key);
                    out.push(':');
                    entry.value.write_json(out);
                }
                out.push('}');
            }
        }
    }
}

/// Formats a number as in JSON, or as `NaN`, `Infinity` or `-Infinity`.
fn double_text(value: f64) -> String {
    if value.is_nan() {
        "NaN".to_owned()
    } else if value.is_infinite() {
        if value > 0.0 { "Infinity" } else { "-Infinity" }.to_owned()
    } else if value == 0.0 || (1e-6..1e21).contains(&value.abs()) {
        value.to_string()
    } else {
        format!("{value:e}")
    }
}

fn write_string(out: &mut String, text: &str) {
    out.push_str(&serde_json::Value::from(text).to_string());
}

/// Something that happened at a point in time during a span.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Event {
    /// When, in nanoseconds since 1970.
    pub time: u64,
    /// Its name.
    pub name: String,
    /// Its attributes.
    pub attributes: Vec<Attribute>,
    /// The number of attributes that the sender omitted.
    pub dropped_attributes: u32,
}

/// A link to a related span.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Link {
    /// Its trace.
    pub trace_id: TraceId,
    /// Its id.
    pub span_id: SpanId,
    /// Its W3C trace state.
    pub trace_state: String,
    /// W3C trace flags, plus OTLP's own.
    pub flags: u32,
    /// Its attributes.
    pub attributes: Vec<Attribute>,
    /// The number of attributes that the sender omitted.
    pub dropped_attributes: u32,
}

/// The entity that sent a span.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Resource {
    /// Its attributes, including the service name.
    pub attributes: Vec<Attribute>,
    /// The number of attributes that the sender omitted.
    pub dropped_attributes: u32,
    /// The schema that its attributes follow.
    pub schema_url: String,
}

/// The instrumentation that created a span.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Scope {
    /// Its name.
    pub name: String,
    /// Its version.
    pub version: String,
    /// Its attributes.
    pub attributes: Vec<Attribute>,
    /// The number of attributes that the sender omitted.
    pub dropped_attributes: u32,
    /// The schema that its spans' attributes follow.
    pub schema_url: String,
}

/// A unit of work in one service.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Span {
    /// The trace it belongs to.
    pub trace_id: TraceId,
    /// Its id, which should be unique within the trace.
    pub span_id: SpanId,
    /// The span that caused it; zero for a root.
    pub parent_id: SpanId,
    /// W3C trace state.
    pub trace_state: String,
    /// W3C trace flags, plus OTLP's own.
    pub flags: u32,
    /// Its service name.
    pub service: String,
    /// Its operation name.
    pub name: String,
    /// Its role in an exchange.
    pub kind: SpanKind,
    /// When it began, in nanoseconds since 1970.
    pub start: u64,
    /// When it ended, in the same unit; with unreliable clocks, possibly before it began.
    pub end: u64,
    /// Its outcome.
    pub status: Status,
    /// The reason for the status.
    pub status_message: String,
    /// Its attributes.
    pub attributes: Vec<Attribute>,
    /// The number of attributes that the sender omitted.
    pub dropped_attributes: u32,
    /// Its events, in the order sent.
    pub events: Vec<Event>,
    /// The number of events that the sender omitted.
    pub dropped_events: u32,
    /// Links to related spans.
    pub links: Vec<Link>,
    /// The number of links that the sender omitted.
    pub dropped_links: u32,
    /// Who sent it.
    pub resource: Arc<Resource>,
    /// The instrumentation that created it.
    pub scope: Arc<Scope>,
    /// The format it arrived in, as in the `source` column.
    pub source: String,
    /// Format-specific data, as in the `extras` column.
    pub extras: Vec<(String, String)>,
    /// Warnings for the reader about what was and was not adjusted.
    pub warnings: Vec<String>,
}

impl Span {
    /// Its duration in nanoseconds; zero if it ended before it began.
    pub fn duration(&self) -> u64 {
        self.end.saturating_sub(self.start)
    }

    /// Looks up format-specific data by key.
    pub fn extra(&self, key: &str) -> Option<&str> {
        self.extras.iter().find(|(known, _)| known == key).map(|(_, value)| value.as_str())
    }

    /// True if it has no parent.
    pub fn is_root(&self) -> bool {
        self.parent_id.is_none()
    }
}

/// The available spans of one trace.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Trace {
    /// Its id.
    pub id: TraceId,
    /// Its spans.
    pub spans: Vec<Span>,
}

impl Trace {
    /// Groups spans into traces, in order of first appearance.
    pub fn assemble(spans: Vec<Span>) -> Vec<Trace> {
        let mut places = std::collections::HashMap::new();
        let mut traces: Vec<Trace> = Vec::new();
        for span in spans {
            let place = *places.entry(span.trace_id).or_insert_with(|| {
                traces.push(Trace { id: span.trace_id, spans: Vec::new() });
                traces.len() - 1
            });
            traces[place].spans.push(span);
        }
        traces
    }

    /// When its first span began; zero if it has none.
    pub fn start(&self) -> u64 {
        self.spans.iter().map(|span| span.start).min().unwrap_or_default()
    }

    /// When its last span ended; zero if it has none.
    pub fn end(&self) -> u64 {
        self.spans.iter().map(|span| span.end.max(span.start)).max().unwrap_or_default()
    }

    /// The root: the earliest span without a parent or, failing that, the earliest whose parent is missing.
    pub fn root(&self) -> Option<usize> {
        let ids: std::collections::HashSet<SpanId> = self.spans.iter().map(|span| span.span_id).collect();
        let earliest = |is_candidate: &dyn Fn(&Span) -> bool| {
            let candidates = self.spans.iter().enumerate().filter(|(_, span)| is_candidate(span));
            candidates.min_by_key(|(_, span)| span.start).map(|(at, _)| at)
        };
        earliest(&|span| span.is_root()).or_else(|| earliest(&|span| !ids.contains(&span.parent_id)))
    }
}
