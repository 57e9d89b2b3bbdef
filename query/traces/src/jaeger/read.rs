//! Parses traces from the v1 JSON that users download and upload: the inverse of `json.rs`, except for what that format
//! cannot represent.
use crate::trace::{Attribute, Event, Link, Resource, Span, SpanId, SpanKind, Status, Trace, TraceId, Value};
use serde_json::Value as Json;
use std::collections::HashMap;
use std::sync::Arc;

/// An id in the JSON that cannot be parsed.
#[derive(Debug, thiserror::Error)]
enum InvalidId {
    #[error("traceID: '{id}' is not a valid trace ID")]
    Trace { id: String },
    #[error("{key}: '{id}' is not a valid span ID")]
    Span { key: &'static str, id: String },
}

/// Parses the traces in `{"data": […]}`.
///
/// # Errors
/// A message for the user, if `data` is not an array or an id is invalid.
pub fn read_traces(body: &Json) -> Result<Vec<Trace>, String> {
    let data = body.get("data").and_then(Json::as_array).ok_or("`data` is not an array of traces")?;
    data.iter().map(|trace| read_trace(trace).map_err(|error| error.to_string())).collect()
}

fn read_trace(of: &Json) -> Result<Trace, InvalidId> {
    let mut resources: HashMap<&str, (String, Arc<Resource>)> = HashMap::new();
    for (id, process) in of.get("processes").and_then(Json::as_object).into_iter().flatten() {
        let service = text(process, "serviceName");
        let mut attributes = vec![Attribute::text("service.name", service.clone())];
        attributes.extend(list(process, "tags").iter().map(tag));
        resources.insert(id, (service, Arc::new(Resource { attributes, ..Resource::default() })));
    }
    let spans = list(of, "spans").iter().map(|span| read_span(span, &resources)).collect::<Result<Vec<_>, _>>()?;
    let id = spans.first().map(|span| span.trace_id).unwrap_or_default();
    Ok(Trace { id, spans })
}

fn read_span(of: &Json, resources: &HashMap<&str, (String, Arc<Resource>)>) -> Result<Span, InvalidId> {
    let trace_id = trace_id(of)?;
    let mut span = Span {
        trace_id,
        span_id: span_id(of, "spanID")?,
        parent_id: span_id(of, "parentSpanID")?,
        name: text(of, "operationName"),
        start: micros(of, "startTime"),
        source: "file".to_owned(),
        ..Span::default()
    };
    span.end = span.start.saturating_add(micros(of, "duration"));
    if let Some((service, resource)) = resources.get(text(of, "processID").as_str()) {
        span.service.clone_from(service);
        span.resource = Arc::clone(resource);
    }
    for reference in list(of, "references") {
        let trace = self::trace_id(reference)?;
        let id = span_id(reference, "spanID")?;
        let is_parent = text(reference, "refType") == "CHILD_OF";
        if is_parent && trace == trace_id && span.is_root() {
            span.parent_id = id;
            continue;
        }
        let of_type = Attribute::text("opentracing.ref_type", if is_parent { "child_of" } else { "follows_from" });
        span.links.push(Link { trace_id: trace, span_id: id, attributes: vec![of_type], ..Link::default() });
    }
    for attribute in list(of, "tags").iter().map(tag) {
        take(&mut span, attribute);
    }
    for log in list(of, "logs") {
        let mut attributes: Vec<Attribute> = list(log, "fields").iter().map(tag).collect();
        let name = attributes.iter().position(|attribute| attribute.key == "event");
        let name = name.map(|at| attributes.remove(at).value.to_text()).unwrap_or_default();
        span.events.push(Event { time: micros(log, "timestamp"), name, attributes, ..Event::default() });
    }
    let warnings = of.get("warnings").and_then(Json::as_array).into_iter().flatten();
    span.warnings = warnings.filter_map(Json::as_str).map(str::to_owned).collect();
    Ok(span)
}

/// Adds a tag to the span. A tag that stands for a field of the span, such as `span.kind`, sets that field instead.
fn take(span: &mut Span, attribute: Attribute) {
    match (attribute.key.as_str(), &attribute.value) {
        ("span.kind", Value::Text(kind)) if SpanKind::ALL.iter().any(|of| of.word() == kind) => {
            span.kind = SpanKind::of_word(kind).unwrap_or_default();
        }
        ("error", Value::Bool(true)) => span.status = Status::Error,
        ("error", Value::Text(text)) if text == "true" => span.status = Status::Error,
        ("otel.status_code", Value::Text(code)) => {
            span.status = Status::of_word(&code.to_lowercase()).unwrap_or(span.status);
        }
        ("otel.status_description", Value::Text(text)) => span.status_message.clone_from(text),
        ("w3c.tracestate", Value::Text(text)) => span.trace_state.clone_from(text),
        _ => span.attributes.push(attribute),
    }
}

fn tag(of: &Json) -> Attribute {
    let value = match (text(of, "type").as_str(), &of["value"]) {
        ("binary", Json::String(text)) => {
            crate::trace::from_base64(text).map_or_else(|| Value::Text(text.clone()), Value::Bytes)
        }
        (_, Json::Bool(value)) => Value::Bool(*value),
        ("float64", Json::Number(number)) => number.as_f64().map_or(Value::Empty, Value::Double),
        (_, Json::Number(number)) => match number.as_i64() {
            Some(number) => Value::Int(number),
            None => number.as_f64().map_or(Value::Empty, Value::Double),
        },
        (_, Json::String(text)) => Value::Text(text.clone()),
        (_, Json::Null) => Value::Empty,
        (_, other) => Value::Text(other.to_string()),
    };
    Attribute { key: text(of, "key"), value }
}

fn list<'a>(of: &'a Json, key: &str) -> &'a [Json] {
    of.get(key).and_then(Json::as_array).map(Vec::as_slice).unwrap_or_default()
}

fn text(of: &Json, key: &str) -> String {
    of.get(key).and_then(Json::as_str).unwrap_or_default().to_owned()
}

/// Reads a member in microseconds, and returns nanoseconds. A missing member gives 0.
fn micros(of: &Json, key: &str) -> u64 {
    let number = of[key].as_f64().unwrap_or_default();
    (number.max(0.0) as u64).saturating_mul(1_000)
}

fn trace_id(of: &Json) -> Result<TraceId, InvalidId> {
    let id = text(of, "traceID");
    TraceId::parse(&id).ok_or(InvalidId::Trace { id })
}

fn span_id(of: &Json, key: &'static str) -> Result<SpanId, InvalidId> {
    let id = text(of, key);
    SpanId::parse(&id).ok_or(InvalidId::Span { key, id })
}
