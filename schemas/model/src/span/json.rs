//! OTLP as JSON: hexadecimal ids, 64-bit numbers as strings, kinds as numbers, and empty fields omitted.
use super::proto::{AnyValue, Event, KeyValue, Link, ResourceSpans, ScopeSpans, Span, TracesData, any_value};
use super::{base64, hex};
use serde_json::{Map, Value, json};

/// An object that omits empty fields, as protobuf JSON does.
#[derive(Default)]
struct Object(Map<String, Value>);

impl Object {
    fn text(mut self, key: &str, text: &str) -> Object {
        if !text.is_empty() {
            self.0.insert(key.to_owned(), text.into());
        }
        self
    }

    fn number(mut self, key: &str, number: i64) -> Object {
        if number != 0 {
            self.0.insert(key.to_owned(), number.into());
        }
        self
    }

    fn nanos(self, key: &str, nanos: u64) -> Object {
        let text = if nanos == 0 { String::new() } else { nanos.to_string() };
        self.text(key, &text)
    }

    fn list<T>(mut self, key: &str, items: &[T], item: impl Fn(&T) -> Value) -> Object {
        if !items.is_empty() {
            self.0.insert(key.to_owned(), items.iter().map(item).collect());
        }
        self
    }

    /// Adds a nested object, if there is one.
    fn optional(mut self, key: &str, value: Option<Object>) -> Object {
        if let Some(value) = value {
            self.0.insert(key.to_owned(), value.into_value());
        }
        self
    }

    fn into_value(self) -> Value {
        Value::Object(self.0)
    }
}

/// Traces as OTLP JSON.
pub fn traces(data: &TracesData) -> Value {
    Object::default().list("resourceSpans", &data.resource_spans, resource_spans).into_value()
}

fn resource_spans(spans: &ResourceSpans) -> Value {
    let resource = spans.resource.as_ref().map(|resource| {
        Object::default()
            .list("attributes", &resource.attributes, pair)
            .number("droppedAttributesCount", resource.dropped_attributes_count.into())
    });
    let object = Object::default().optional("resource", resource).list("scopeSpans", &spans.scope_spans, scope_spans);
    object.text("schemaUrl", &spans.schema_url).into_value()
}

fn scope_spans(spans: &ScopeSpans) -> Value {
    let scope = spans.scope.as_ref().map(|scope| {
        Object::default()
            .text("name", &scope.name)
            .text("version", &scope.version)
            .list("attributes", &scope.attributes, pair)
            .number("droppedAttributesCount", scope.dropped_attributes_count.into())
    });
    let object = Object::default().optional("scope", scope).list("spans", &spans.spans, span);
    object.text("schemaUrl", &spans.schema_url).into_value()
}

/// A span as OTLP JSON.
pub fn span(span: &Span) -> Value {
    let status = span.status.as_ref();
    let status =
        status.map(|status| Object::default().text("message", &status.message).number("code", status.code.into()));
    Object::default()
        .text("traceId", &hex(&span.trace_id))
        .text("spanId", &hex(&span.span_id))
        .text("traceState", &span.trace_state)
        .text("parentSpanId", &hex(&span.parent_span_id))
        .number("flags", span.flags.into())
        .text("name", &span.name)
        .number("kind", span.kind.into())
        .nanos("startTimeUnixNano", span.start_time_unix_nano)
        .nanos("endTimeUnixNano", span.end_time_unix_nano)
        .list("attributes", &span.attributes, pair)
        .number("droppedAttributesCount", span.dropped_attributes_count.into())
        .list("events", &span.events, event)
        .number("droppedEventsCount", span.dropped_events_count.into())
        .list("links", &span.links, link)
        .number("droppedLinksCount", span.dropped_links_count.into())
        .optional("status", status)
        .into_value()
}

fn event(event: &Event) -> Value {
    Object::default()
        .nanos("timeUnixNano", event.time_unix_nano)
        .text("name", &event.name)
        .list("attributes", &event.attributes, pair)
        .number("droppedAttributesCount", event.dropped_attributes_count.into())
        .into_value()
}

fn link(link: &Link) -> Value {
    Object::default()
        .text("traceId", &hex(&link.trace_id))
        .text("spanId", &hex(&link.span_id))
        .text("traceState", &link.trace_state)
        .number("flags", link.flags.into())
        .list("attributes", &link.attributes, pair)
        .number("droppedAttributesCount", link.dropped_attributes_count.into())
        .into_value()
}

fn pair(pair: &KeyValue) -> Value {
    match &pair.value {
        Some(any) => json!({"key": pair.key, "value": value(any)}),
        None => json!({"key": pair.key}),
    }
}

/// A value as OTLP JSON.
pub fn value(any: &AnyValue) -> Value {
    use any_value::Value as Any;
    match &any.value {
        None => json!({}),
        Some(Any::StringValue(text)) => json!({"stringValue": text}),
        Some(Any::BoolValue(value)) => json!({"boolValue": value}),
        Some(Any::IntValue(number)) => json!({"intValue": number.to_string()}),
        Some(Any::DoubleValue(number)) if number.is_nan() => json!({"doubleValue": "NaN"}),
        Some(Any::DoubleValue(f64::INFINITY)) => json!({"doubleValue": "Infinity"}),
        Some(Any::DoubleValue(f64::NEG_INFINITY)) => json!({"doubleValue": "-Infinity"}),
        Some(Any::DoubleValue(number)) => json!({"doubleValue": number}),
        Some(Any::BytesValue(bytes)) => json!({"bytesValue": base64(bytes)}),
        Some(Any::ArrayValue(list)) => {
            json!({"arrayValue": {"values": list.values.iter().map(value).collect::<Value>()}})
        }
        Some(Any::KvlistValue(list)) => {
            json!({"kvlistValue": {"values": list.values.iter().map(pair).collect::<Value>()}})
        }
    }
}
