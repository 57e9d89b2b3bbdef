//! The span model that all trace APIs and pages share: the data model of OpenTelemetry and its protocol OTLP, plus
//! warnings for the user.
use super::ids::{SpanId, TraceId, to_base64};
pub use metlog_model::wire::span::{SpanKind, Status};
use std::sync::Arc;

/// The value of an attribute.
#[derive(Debug, Clone, PartialEq, Default)]
pub enum Value {
    /// A key without a value.
    #[default]
    Empty,
    /// A UTF-8 string, OTLP's `stringValue`.
    Text(String),
    /// A boolean, OTLP's `boolValue`.
    Bool(bool),
    /// A signed integer, OTLP's `intValue`.
    Int(i64),
    /// A floating-point number, which may be infinite or NaN.
    Double(f64),
    /// Binary data, which is shown as base64.
    Bytes(Vec<u8>),
    /// An ordered list of values of any type.
    List(Vec<Value>),
    /// Ordered key-value pairs; keys may repeat.
    Map(Vec<Attribute>),
}

/// A named value on a span, event, link, resource or scope.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Attribute {
    /// The attribute's name, such as `http.route`. Names need not be unique.
    pub key: String,
    /// The value, with the type that the sender gave.
    pub value: Value,
}

impl Attribute {
    /// Creates an attribute with a value of any type.
    pub fn new(key: impl Into<String>, value: Value) -> Attribute {
        Attribute { key: key.into(), value }
    }

    /// Creates an attribute with a string value.
    pub fn text(key: impl Into<String>, text: impl Into<String>) -> Attribute {
        Attribute::new(key, Value::Text(text.into()))
    }
}

/// Returns the value of the first attribute with this key.
pub fn value_of<'a>(attributes: &'a [Attribute], key: &str) -> Option<&'a Value> {
    attributes.iter().find(|attribute| attribute.key == key).map(|attribute| &attribute.value)
}

impl Value {
    /// Returns the value as the text that is stored in the attribute columns of `spans`, and that searches compare:
    /// strings verbatim, numbers in decimal, bytes in base64, and lists and maps as JSON.
    pub fn to_text(&self) -> String {
        match self {
            Value::Empty => String::new(),
            Value::Text(text) => text.clone(),
            Value::Bool(value) => value.to_string(),
            Value::Int(value) => value.to_string(),
            Value::Double(value) => double_text(*value),
            Value::Bytes(bytes) => to_base64(bytes),
            Value::List(values) => format!("[{}]", Vec::from_iter(values.iter().map(Value::to_json)).join(",")),
            Value::Map(entries) => {
                let member = |entry: &Attribute| format!("{}:{}", json_string(&entry.key), entry.value.to_json());
                format!("{{{}}}", Vec::from_iter(entries.iter().map(member)).join(","))
            }
        }
    }

    /// Returns the string, or `None` for any other type.
    pub fn as_text(&self) -> Option<&str> {
        match self {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    fn to_json(&self) -> String {
        match self {
            Value::Empty => "null".to_owned(),
            Value::Text(_) | Value::Bytes(_) => json_string(&self.to_text()),
            Value::Double(value) if !value.is_finite() => json_string(&self.to_text()),
            Value::Bool(_) | Value::Int(_) | Value::Double(_) | Value::List(_) | Value::Map(_) => self.to_text(),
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

fn json_string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Something that happened at a point in time during a span.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Event {
    /// When the event happened, in nanoseconds since 1970.
    pub time: u64,
    /// What happened, such as `exception`.
    pub name: String,
    /// The details of the event.
    pub attributes: Vec<Attribute>,
    /// The number of attributes that the sender omitted.
    pub dropped_attributes: u32,
}

/// A link to a related span.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Link {
    /// The trace that contains the linked span.
    pub trace_id: TraceId,
    /// The id of the linked span.
    pub span_id: SpanId,
    /// The W3C `tracestate` of the linked span.
    pub trace_state: String,
    /// W3C trace flags, plus OTLP's own.
    pub flags: u32,
    /// Attributes that describe the link.
    pub attributes: Vec<Attribute>,
    /// The number of attributes that the sender omitted.
    pub dropped_attributes: u32,
}

/// The entity that sent a span.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Resource {
    /// Attributes that describe the sender, including the service name.
    pub attributes: Vec<Attribute>,
    /// The number of attributes that the sender omitted.
    pub dropped_attributes: u32,
    /// The URL of the schema that the resource's attributes follow.
    pub schema_url: String,
}

/// The instrumentation library that created a span.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Scope {
    /// The name of the library.
    pub name: String,
    /// The version of the library.
    pub version: String,
    /// Attributes that describe the library.
    pub attributes: Vec<Attribute>,
    /// The number of attributes that the sender omitted.
    pub dropped_attributes: u32,
    /// The URL of the schema that the attributes of this scope's spans follow.
    pub schema_url: String,
}

/// A unit of work in one service.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Span {
    /// The trace that the span belongs to.
    pub trace_id: TraceId,
    /// The span's id, which should be unique within the trace.
    pub span_id: SpanId,
    /// The id of the span that caused this span, or zero for a root.
    pub parent_id: SpanId,
    /// The W3C `tracestate`, which carries vendor-specific context.
    pub trace_state: String,
    /// W3C trace flags, plus OTLP's own.
    pub flags: u32,
    /// The name of the service that did the work.
    pub service: String,
    /// The operation name, such as `GET /cart`.
    pub name: String,
    /// The span's role in a call, such as client or server.
    pub kind: SpanKind,
    /// When the span began, in nanoseconds since 1970.
    pub start: u64,
    /// When the span ended, in nanoseconds since 1970. With unreliable clocks, this may be before `start`.
    pub end: u64,
    /// Whether the operation succeeded or failed, if the sender said.
    pub status: Status,
    /// The sender's explanation of the status, usually an error message.
    pub status_message: String,
    /// The span's own attributes, without the attributes of the resource and the scope.
    pub attributes: Vec<Attribute>,
    /// The number of attributes that the sender omitted.
    pub dropped_attributes: u32,
    /// The events during the span, in the order sent.
    pub events: Vec<Event>,
    /// The number of events that the sender omitted.
    pub dropped_events: u32,
    /// Links to related spans.
    pub links: Vec<Link>,
    /// The number of links that the sender omitted.
    pub dropped_links: u32,
    /// The entity that sent the span.
    pub resource: Arc<Resource>,
    /// The instrumentation library that created the span.
    pub scope: Arc<Scope>,
    /// The format in which the span arrived, such as `otlp` or `zipkin`.
    pub source: String,
    /// Data from that format that has no place in the other fields, as keys and values.
    pub extras: Vec<(String, String)>,
    /// Warnings for the user about faults in the span, such as clock skew, and whether they were corrected.
    pub warnings: Vec<String>,
}

impl Span {
    /// Returns the duration in nanoseconds, or zero if `end` is before `start`.
    pub fn duration(&self) -> u64 {
        self.end.saturating_sub(self.start)
    }

    /// Looks up format-specific data by key.
    pub fn extra(&self, key: &str) -> Option<&str> {
        self.extras.iter().find(|(known, _)| known == key).map(|(_, value)| value.as_str())
    }

    /// Returns true if the span has no parent id.
    pub fn is_root(&self) -> bool {
        self.parent_id.is_none()
    }
}

/// The available spans of one trace.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Trace {
    /// The trace id that all the spans share.
    pub id: TraceId,
    /// The spans that were found, which may not be all that were sent.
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

    /// Returns when the first span began, or zero for a trace without spans.
    pub fn start(&self) -> u64 {
        self.spans.iter().map(|span| span.start).min().unwrap_or_default()
    }

    /// Returns when the last span ended, or zero for a trace without spans.
    pub fn end(&self) -> u64 {
        self.spans.iter().map(|span| span.end.max(span.start)).max().unwrap_or_default()
    }

    /// Returns the index of the root, which is the earliest span without a parent. If there is no such span, the root
    /// is the earliest span whose parent is missing.
    pub fn root(&self) -> Option<usize> {
        let ids: std::collections::HashSet<SpanId> = self.spans.iter().map(|span| span.span_id).collect();
        let earliest = |is_candidate: &dyn Fn(&Span) -> bool| {
            let candidates = self.spans.iter().enumerate().filter(|(_, span)| is_candidate(span));
            candidates.min_by_key(|(_, span)| span.start).map(|(at, _)| at)
        };
        earliest(&|span| span.is_root()).or_else(|| earliest(&|span| !ids.contains(&span.parent_id)))
    }
}
