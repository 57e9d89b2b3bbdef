//! Converts rows of `spans` to OTLP. Spans that arrived as OTLP round-trip exactly.
//!
//! OTLP groups spans by resource and then by scope, whereas each row has its own resource and scope. `read::Span` is a
//! row, and the plain `Span` is OTLP's message.
//!
//! OTLP also tells an absent part from an empty one. A row's `presence` bits record that difference: `NO_RESOURCE` and
//! `NO_SCOPE` mark absent parts, `STATUS` an empty status, and `ZERO_PARENT` a parent id that was sent as eight zeros.
use super::proto::{
    AnyValue, Event, InstrumentationScope, KeyValue, Link, Resource, ResourceSpans, ScopeSpans, Span, Status,
    TracesData, any_value,
};
use super::read::{self, Attributes, Stored};
use super::{presence, unhex};
use prost::Message;
use std::collections::HashMap;

/// Spans as OTLP, grouped by resource and scope in order of first appearance.
pub fn traces<'b>(spans: impl IntoIterator<Item = read::Span<'b>>) -> TracesData {
    let mut data = TracesData::default();
    // These maps give the index in the output of each resource and scope seen so far, keyed by its protobuf encoding.
    let mut resources = HashMap::new();
    let mut scopes = HashMap::new();
    for span in spans {
        let resource = ResourceSpans {
            resource: (span.presence() & presence::NO_RESOURCE == 0).then(|| resource(span)),
            scope_spans: Vec::new(),
            schema_url: span.resource_schema_url().to_owned(),
        };
        let scope = ScopeSpans {
            scope: (span.presence() & presence::NO_SCOPE == 0).then(|| scope(span)),
            spans: Vec::new(),
            schema_url: span.scope_schema_url().to_owned(),
        };
        let resource_index = *resources.entry(resource.encode_to_vec()).or_insert(data.resource_spans.len());
        if resource_index == data.resource_spans.len() {
            data.resource_spans.push(resource);
        }
        let scope_spans = &mut data.resource_spans[resource_index].scope_spans;
        let scope_index = *scopes.entry((resource_index, scope.encode_to_vec())).or_insert(scope_spans.len());
        if scope_index == scope_spans.len() {
            scope_spans.push(scope);
        }
        scope_spans[scope_index].spans.push(self::span(span));
    }
    data
}

fn resource(span: read::Span<'_>) -> Resource {
    Resource {
        attributes: pairs(span.resource_attributes()),
        dropped_attributes_count: span.resource_dropped_attributes(),
    }
}

fn scope(span: read::Span<'_>) -> InstrumentationScope {
    InstrumentationScope {
        name: span.scope_name().to_owned(),
        version: span.scope_version().to_owned(),
        attributes: pairs(span.scope_attributes()),
        dropped_attributes_count: span.scope_dropped_attributes(),
    }
}

/// One span as OTLP.
pub fn span(stored: read::Span<'_>) -> Span {
    // A kind or status code that metlog does not know is stored in `extras`.
    let extra_number = |key| stored.extra(key).and_then(|number| number.parse().ok());
    let code: i32 = extra_number("otlp.status").unwrap_or(stored.status().number());
    let status = Status { message: stored.status_message().to_owned(), code };
    let has_status = status != Status::default() || stored.presence() & presence::STATUS != 0;
    let parent_span_id =
        if stored.presence() & presence::ZERO_PARENT == 0 { id(stored.parent_span_id()) } else { vec![0; 8] };
    Span {
        trace_id: id(stored.trace_id()),
        span_id: id(stored.span_id()),
        trace_state: stored.trace_state().to_owned(),
        parent_span_id,
        name: stored.name().to_owned(),
        kind: extra_number("otlp.kind").unwrap_or(stored.kind().number()),
        start_time_unix_nano: stored.start_unix_nanos(),
        end_time_unix_nano: stored.end_unix_nanos(),
        attributes: pairs(stored.attributes()),
        dropped_attributes_count: stored.dropped_attributes(),
        events: stored.events().map(event).collect(),
        dropped_events_count: stored.dropped_events(),
        links: stored.links().map(link).collect(),
        dropped_links_count: stored.dropped_links(),
        status: has_status.then_some(status),
        flags: stored.flags(),
    }
}

fn event(event: read::Event<'_>) -> Event {
    Event {
        time_unix_nano: event.unix_nanos,
        name: event.name.to_owned(),
        attributes: pairs(event.attributes),
        dropped_attributes_count: event.dropped_attributes,
    }
}

fn link(link: read::Link<'_>) -> Link {
    Link {
        trace_id: id(link.trace_id),
        span_id: id(link.span_id),
        trace_state: link.trace_state.to_owned(),
        attributes: pairs(link.attributes),
        dropped_attributes_count: link.dropped_attributes,
        flags: link.flags,
    }
}

/// The bytes of a hexadecimal id; empty if the text is empty or invalid.
fn id(text: &str) -> Vec<u8> {
    unhex(text).unwrap_or_default()
}

fn pairs(attributes: Attributes<'_>) -> Vec<KeyValue> {
    attributes.map(|attribute| KeyValue { key: attribute.key.to_owned(), value: value(&attribute.value) }).collect()
}

/// The value as OTLP; `None` if it was absent.
pub fn value(stored: &Stored<'_>) -> Option<AnyValue> {
    use any_value::Value;
    let value = match stored {
        Stored::Str(text) => Value::StringValue((*text).to_owned()),
        Stored::Int(number) => Value::IntValue(*number),
        Stored::Double(number) => Value::DoubleValue(*number),
        Stored::Bool(value) => Value::BoolValue(*value),
        Stored::Bytes(bytes) => Value::BytesValue(bytes.clone()),
        // The bytes were validated on intake, but a file written by another program may contain anything.
        Stored::Nested(bytes) => return Some(AnyValue::decode(*bytes).unwrap_or_default()),
        Stored::Empty => return Some(AnyValue::default()),
        Stored::Missing => return None,
    };
    Some(AnyValue { value: Some(value) })
}
