//! Helpers for property tests of spans: `traces` generates random OTLP traces, `write` turns traces into rows of
//! `spans`, and `flat` gives traces a form in which they can be compared.
#![allow(dead_code)]
use metlog_model::span::proto::{
    AnyValue, ArrayValue, Event, InstrumentationScope, KeyValue, KeyValueList, Link, Resource, ResourceSpans,
    ScopeSpans, Span, Status, TracesData, any_value::Value as Any,
};
use metlog_model::span::{Refusal, Set, SpanRow, SpanRows, Value, presence};
use proptest::prelude::*;
use prost::Message;

const RECEIVED_AT: i64 = 7;

/// Calls `write` with an attribute's value, in the form that the row builder takes.
fn with_value(value: Option<&AnyValue>, write: &mut dyn FnMut(Value<'_>)) {
    match value.map(|value| value.value.as_ref()) {
        None => write(Value::Missing),
        Some(None) => write(Value::Empty),
        Some(Some(Any::StringValue(text))) => write(Value::Str(text)),
        Some(Some(Any::BoolValue(value))) => write(Value::Bool(*value)),
        Some(Some(Any::IntValue(number))) => write(Value::Int(*number)),
        Some(Some(Any::DoubleValue(number))) => write(Value::Double(*number)),
        Some(Some(Any::BytesValue(bytes))) => write(Value::Bytes(bytes)),
        Some(Some(_)) => write(Value::Nested(&value.unwrap().encode_to_vec())),
    }
}

/// Writes the parts that a resource and a scope have in common.
fn fill_set(mut set: Set<'_>, attributes: &[KeyValue], dropped: u32, schema_url: &str) {
    for pair in attributes {
        with_value(pair.value.as_ref(), &mut |value| {
            set.attribute(&pair.key, value);
        });
    }
    set.dropped_attributes(dropped).schema_url(schema_url);
}

/// Writes traces into rows and returns the refusals.
pub(crate) fn write(data: &TracesData, rows: &mut SpanRows) -> Vec<Refusal> {
    let mut refused = Vec::new();
    for resource_group in &data.resource_spans {
        let mut shared = rows.resource("otlp");
        match &resource_group.resource {
            Some(resource) => {
                fill_set(shared, &resource.attributes, resource.dropped_attributes_count, &resource_group.schema_url);
            }
            None => {
                shared.schema_url(&resource_group.schema_url).absent();
            }
        }
        for scope_group in &resource_group.scope_spans {
            let mut shared = rows.scope();
            match &scope_group.scope {
                Some(scope) => {
                    shared.name(&scope.name).version(&scope.version);
                    fill_set(shared, &scope.attributes, scope.dropped_attributes_count, &scope_group.schema_url);
                }
                None => {
                    shared.schema_url(&scope_group.schema_url).absent();
                }
            }
            for span in &scope_group.spans {
                let mut row = rows.begin();
                fill_row(span, &mut row);
                if let Err(refusal) = row.commit(RECEIVED_AT) {
                    refused.push(refusal);
                }
            }
        }
    }
    refused
}

/// Copies a span into its row. `present` records what OTLP can distinguish and the columns cannot, such as a parent id
/// of zeros from no parent id.
fn fill_row(span: &Span, row: &mut SpanRow<'_>) {
    row.trace_id(span.trace_id[..].try_into().unwrap_or_default());
    row.span_id(span.span_id[..].try_into().unwrap_or_default());
    if let Ok(parent) = span.parent_span_id[..].try_into() {
        row.parent_span_id(parent).present(if parent == [0; 8] { presence::ZERO_PARENT } else { 0 });
    }
    row.trace_state(&span.trace_state).name(&span.name).kind_number(span.kind).flags(span.flags);
    row.start(span.start_time_unix_nano).end(span.end_time_unix_nano);
    row.dropped(span.dropped_attributes_count, span.dropped_events_count, span.dropped_links_count);
    for pair in &span.attributes {
        with_value(pair.value.as_ref(), &mut |value| {
            row.attribute(&pair.key, value);
        });
    }
    for event in &span.events {
        row.event(event.time_unix_nano, &event.name, event.dropped_attributes_count);
        for pair in &event.attributes {
            with_value(pair.value.as_ref(), &mut |value| {
                row.event_attribute(&pair.key, value);
            });
        }
    }
    for link in &span.links {
        row.link(&link.trace_id, &link.span_id, &link.trace_state, link.flags, link.dropped_attributes_count);
        for pair in &link.attributes {
            with_value(pair.value.as_ref(), &mut |value| {
                row.link_attribute(&pair.key, value);
            });
        }
    }
    if let Some(status) = &span.status {
        row.status_number(status.code, &status.message).present(presence::STATUS);
    }
}

/// An attribute value of any type, including nested lists and maps.
fn any_value() -> impl Strategy<Value = AnyValue> {
    let leaf = prop_oneof![
        Just(None),
        "[a-z]{0,6}|\\PC{0,6}".prop_map(|text| Some(Any::StringValue(text))),
        any::<bool>().prop_map(|value| Some(Any::BoolValue(value))),
        any::<i64>().prop_map(|number| Some(Any::IntValue(number))),
        any::<u64>().prop_map(|bits| Some(Any::DoubleValue(f64::from_bits(bits)))),
        any::<f64>().prop_map(|number| Some(Any::DoubleValue(number))),
        prop::collection::vec(any::<u8>(), 0..6).prop_map(|bytes| Some(Any::BytesValue(bytes))),
    ];
    let leaf = leaf.prop_map(|value| AnyValue { value });
    let depth_max = 4;
    let desired_nodes = 16;
    let items_per_level = 4;
    leaf.prop_recursive(depth_max, desired_nodes, items_per_level, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4)
                .prop_map(|values| AnyValue { value: Some(Any::ArrayValue(ArrayValue { values })) }),
            prop::collection::vec(pair(inner), 0..4)
                .prop_map(|values| AnyValue { value: Some(Any::KvlistValue(KeyValueList { values })) }),
        ]
    })
}

/// An attribute, sometimes without a value. The few possible keys often repeat, and may look like a key with the suffix
/// `#2`, which rows give to a repeated key.
fn pair(value: impl Strategy<Value = AnyValue>) -> impl Strategy<Value = KeyValue> {
    ("[ab#2]{0,3}|service.name", prop::option::weighted(0.9, value)).prop_map(|(key, value)| KeyValue { key, value })
}

/// A list of attributes, which is short nine times out of ten.
fn attributes() -> impl Strategy<Value = Vec<KeyValue>> {
    prop_oneof![
        9 => prop::collection::vec(pair(any_value()), 0..6),
        1 => prop::collection::vec(pair(any_value()), 0..50),
    ]
}

/// A count of dropped items, or a set of flags: 0 half of the time.
fn count() -> impl Strategy<Value = u32> {
    prop_oneof![Just(0), any::<u32>()]
}

/// A time in ns since 1970: unset, arbitrary, or from a fixed range of one second.
fn nanos() -> impl Strategy<Value = u64> {
    prop_oneof![Just(0), any::<u64>(), 1_700_000_000_000_000_000..1_700_000_001_000_000_000_u64]
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let event = (nanos(), "\\PC{0,6}", attributes(), count());
    let event = event.prop_map(|(time_unix_nano, name, attributes, dropped_attributes_count)| Event {
        time_unix_nano,
        name,
        attributes,
        dropped_attributes_count,
    });
    prop::collection::vec(event, 0..4)
}

fn links() -> impl Strategy<Value = Vec<Link>> {
    let bytes_fewer_than = |limit: usize| prop::collection::vec(any::<u8>(), 0..limit);
    // A link's ids may be shorter than the proper 16 and 8 bytes.
    let link = (bytes_fewer_than(17), bytes_fewer_than(9), "[a-z=]{0,4}", attributes(), count(), count());
    let link = link.prop_map(|(trace_id, span_id, trace_state, attributes, dropped, flags)| Link {
        trace_id,
        span_id,
        trace_state,
        attributes,
        dropped_attributes_count: dropped,
        flags,
    });
    prop::collection::vec(link, 0..3)
}

prop_compose! {
    /// A span whose kind and status code may be numbers that OTLP does not define.
    fn span()(
        trace_id in any::<[u8; 16]>(), span_id in any::<[u8; 8]>(), trace_state in "(ot=th:[0-9a-f]{1,3})?",
        parent in prop_oneof![Just(vec![]), Just(vec![0; 8]), any::<[u8; 8]>().prop_map(Vec::from)],
        name in "\\PC{0,8}", kind in -1..9_i32, start in nanos(), end in nanos(), attributes in attributes(),
        events in events(), links in links(), dropped in (count(), count(), count()), flags in count(),
        status in prop::option::of(("\\PC{0,4}", -1..5_i32)),
    ) -> Span {
        let (dropped_attributes_count, dropped_events_count, dropped_links_count) = dropped;
        Span {
            // An id of all zeros would be refused, so a bit is set in each byte.
            trace_id: trace_id.map(|byte| byte | 1).to_vec(),
            span_id: span_id.map(|byte| byte | 1).to_vec(),
            trace_state,
            parent_span_id: parent,
            name,
            kind,
            start_time_unix_nano: start,
            end_time_unix_nano: end,
            attributes,
            dropped_attributes_count,
            events,
            dropped_events_count,
            links,
            dropped_links_count,
            status: status.map(|(message, code)| Status { message, code }),
            flags,
        }
    }
}

fn scope_spans() -> impl Strategy<Value = ScopeSpans> {
    let scope = ("[a-z]{0,3}", "[0-9.]{0,3}", attributes(), count());
    let scope = scope.prop_map(|(name, version, attributes, dropped_attributes_count)| InstrumentationScope {
        name,
        version,
        attributes,
        dropped_attributes_count,
    });
    let parts = (prop::option::of(scope), prop::collection::vec(span(), 0..4), "[a-z:]{0,4}");
    parts.prop_map(|(scope, spans, schema_url)| ScopeSpans { scope, spans, schema_url })
}

/// Traces of any shape that OTLP allows.
pub(crate) fn traces() -> impl Strategy<Value = TracesData> {
    let resource = (attributes(), count());
    let resource =
        resource.prop_map(|(attributes, dropped_attributes_count)| Resource { attributes, dropped_attributes_count });
    let parts = (prop::option::of(resource), prop::collection::vec(scope_spans(), 0..3), "[a-z:]{0,4}");
    let resource_group =
        parts.prop_map(|(resource, scope_spans, schema_url)| ResourceSpans { resource, scope_spans, schema_url });
    prop::collection::vec(resource_group, 0..4).prop_map(|resource_spans| TracesData { resource_spans })
}

/// Encodes each span together with its resource and scope, and sorts the results. Traces with the same spans give the
/// same list, however their spans are grouped and ordered.
pub(crate) fn flat(data: &TracesData) -> Vec<Vec<u8>> {
    let mut spans = Vec::new();
    for resource_group in &data.resource_spans {
        for scope_group in &resource_group.scope_spans {
            for span in &scope_group.spans {
                let scope = ScopeSpans { spans: vec![span.clone()], ..scope_group.clone() };
                spans.push(ResourceSpans { scope_spans: vec![scope], ..resource_group.clone() }.encode_to_vec());
            }
        }
    }
    spans.sort();
    spans
}
