//! Converts the spans of wire datagrams to rows, and to JSON for operators. Also encodes a span again after rules have
//! changed it.
//!
//! A `SpanView` is a span that borrows from a received datagram, and a `SpanDraft` is a span that is about to be
//! encoded. A view cannot be changed, so a change takes two steps: `Rewritten` collects the new texts and the newly
//! encoded attributes, events and links, and `Rewritten::draft` combines those with the rest of the view.
//!
//! Two kinds of rule change spans. Privacy rules are applied to the view directly, by `Rewritten::new`. The listener's
//! rules work on OTLP's form of a span, and `Rewritten::from_otlp` takes their result.
use metlog_model::span::proto::{KeyValue, TracesData, any_value};
use metlog_model::span::redact::{Change, SpanRules, redact_trace_state, trace_state_members};
use metlog_model::span::{Refusal, SpanRows, Value, hex};
use metlog_wire::v1::{Attributes, Encoded, SpanDraft, SpanView};
use prost::Message as _;
use serde_json::{Value as Json, json};

/// The value of the column `source`, which names the format that a span arrived in.
const SOURCE: &str = "metlog";

/// Appends a span as a row.
pub(super) fn push(view: &SpanView<'_>, received_at: i64, rows: &mut SpanRows) -> Result<(), Refusal> {
    let start = u64::try_from(view.start_unix_nanos).map_err(|_| Refusal::Timestamp)?;
    let mut resource = rows.resource(SOURCE);
    resource.attribute("service.name", Value::Str(view.service));
    if !view.hostname.is_empty() {
        resource.attribute("host.name", Value::Str(view.hostname));
    }
    resource.attribute("process.pid", Value::Int(view.pid));
    for (key, value) in view.resource {
        resource.attribute(key, value.into());
    }
    let mut row = rows.begin();
    row.trace_id(view.trace_id).span_id(view.span_id).parent_span_id(view.parent_span_id);
    row.name(view.name).kind(view.kind).status(view.status, view.status_message);
    row.trace_state(view.trace_state).flags(view.flags);
    row.start(start).duration(view.duration_nanos.cast_unsigned());
    row.dropped(view.dropped_attributes, view.dropped_events, view.dropped_links);
    if let Some(probability) = view.sampling_probability {
        row.sampling_probability(probability);
    }
    for (key, value) in view.attributes {
        row.attribute(key, value.into());
    }
    for event in view.events {
        row.event(event.unix_nanos.cast_unsigned(), event.name, event.dropped_attributes);
        for (key, value) in event.attributes {
            row.event_attribute(key, value.into());
        }
    }
    for link in view.links {
        row.link(&link.trace_id, &link.span_id, link.trace_state, link.flags, link.dropped_attributes);
        for (key, value) in link.attributes {
            row.link_attribute(key, value.into());
        }
    }
    row.commit(received_at)
}

/// A span as JSON, for operators and the examples. 64-bit numbers are strings, so every language reads them exactly.
pub fn describe(view: &SpanView<'_>) -> Json {
    let events = view.events.map(|event| {
        json!({
            "time_unix_nanos": event.unix_nanos.to_string(), "name": event.name,
            "attributes": describe_attributes(event.attributes), "dropped_attributes": event.dropped_attributes,
        })
    });
    let links = view.links.map(|link| {
        json!({
            "trace_id": hex(&link.trace_id), "span_id": hex(&link.span_id), "trace_state": link.trace_state,
            "flags": link.flags, "attributes": describe_attributes(link.attributes),
            "dropped_attributes": link.dropped_attributes,
        })
    });
    json!({
        "trace_id": hex(&view.trace_id), "span_id": hex(&view.span_id), "parent_span_id": hex(&view.parent_span_id),
        "start_unix_nanos": view.start_unix_nanos.to_string(), "duration_nanos": view.duration_nanos.to_string(),
        "flags": view.flags,
        "kind": view.kind.word(), "status": view.status.word(), "status_message": view.status_message,
        "name": view.name, "trace_state": view.trace_state, "sampling_probability": view.sampling_probability,
        "service": view.service, "hostname": view.hostname, "pid": view.pid,
        "resource": describe_attributes(view.resource), "attributes": describe_attributes(view.attributes),
        "events": events.collect::<Json>(), "links": links.collect::<Json>(),
        "dropped": [view.dropped_attributes, view.dropped_events, view.dropped_links],
    })
}

/// Each attribute as its key, its type and its value.
fn describe_attributes(attributes: Attributes<'_>) -> Json {
    use metlog_wire::span::Value as WireValue;
    let pairs = attributes.map(|(key, value)| match value {
        WireValue::Str(text) => json!([key, "text", text]),
        WireValue::Int(number) => json!([key, "int", number.to_string()]),
        WireValue::Double(number) => json!([key, "double", number]),
        WireValue::Bool(value) => json!([key, "bool", value]),
        WireValue::Bytes(bytes) => json!([key, "bytes", hex(bytes)]),
        WireValue::Nested(bytes) => json!([key, "nested", hex(bytes)]),
    });
    pairs.collect()
}

/// The changed parts of a span, after privacy rules or the listener's rules. [`Rewritten::draft`] borrows from this
/// value.
#[derive(Debug, Default)]
pub(super) struct Rewritten {
    /// The service's name after the listener's rules; `None` keeps the view's service.
    service: Option<String>,
    name: String,
    status_message: String,
    /// The trace state after the privacy rules; `None` keeps the view's.
    trace_state: Option<String>,
    resource: Encoded,
    attributes: Encoded,
    events: Encoded,
    links: Encoded,
}

impl Rewritten {
    /// Applies the privacy rules to a span.
    ///
    /// # Errors
    /// Why the span must be refused.
    pub(super) fn new(view: &SpanView<'_>, rules: &mut SpanRules<'_>) -> Result<Rewritten, &'static str> {
        let in_events = view.events.flat_map(|event| event.attributes);
        let all_attributes = view.attributes.chain(in_events).chain(view.links.flat_map(|link| link.attributes));
        let states = view.links.map(|link| link.trace_state).chain([view.trace_state]);
        let texts = view.events.map(|event| event.name).chain([view.name, view.status_message]);
        let attributes = all_attributes.chain(view.resource).map(|(key, value)| (key, value.into()));
        rules.begin(texts.chain(states.flat_map(trace_state_members)), attributes)?;

        let mut rewritten = Rewritten {
            name: rules.text(view.name)?,
            status_message: rules.text(view.status_message)?,
            trace_state: Some(redact_trace_state(view.trace_state, |member| rules.text(member))?),
            resource: redact_and_encode(view.resource, rules)?,
            attributes: redact_and_encode(view.attributes, rules)?,
            ..Rewritten::default()
        };
        for event in view.events {
            let pairs = redact_attributes(event.attributes, rules)?;
            let since_start = event.unix_nanos.saturating_sub(view.start_unix_nanos);
            rewritten.events.event(since_start, &rules.text(event.name)?, pairs.iter().map(Kept::pair));
            rewritten.events.dropped_attributes(event.dropped_attributes);
        }
        for link in view.links {
            let pairs = redact_attributes(link.attributes, rules)?;
            let pairs = pairs.iter().map(Kept::pair);
            let trace_state = redact_trace_state(link.trace_state, |member| rules.text(member))?;
            rewritten.links.link(link.trace_id, link.span_id, &trace_state, link.flags, pairs);
            rewritten.links.dropped_attributes(link.dropped_attributes);
        }
        Ok(rewritten)
    }

    /// Takes the texts and attributes from `data`, which holds only this span, as OTLP, after one of the listener's
    /// rules changed the span. Events and links are matched with those of `view` by position, and keep the view's times
    /// and ids.
    pub(super) fn from_otlp(view: &SpanView<'_>, data: &TracesData) -> Rewritten {
        let mut rewritten = Rewritten::default();
        let Some(resource_spans) = data.resource_spans.first() else { return rewritten };
        let resource = resource_spans.resource.as_ref().map_or(&[][..], |resource| &resource.attributes);
        with_pairs(resource, |pairs| rewritten.set_resource(view, pairs));
        let Some(span) = resource_spans.scope_spans.first().and_then(|scope| scope.spans.first()) else {
            return rewritten;
        };
        rewritten.name.clone_from(&span.name);
        rewritten.status_message = span.status.as_ref().map(|status| status.message.clone()).unwrap_or_default();
        with_pairs(&span.attributes, |pairs| {
            for (key, value) in pairs {
                rewritten.attributes.attribute(key, value);
            }
        });
        for (event, original) in span.events.iter().zip(view.events) {
            let since_start = original.unix_nanos.saturating_sub(view.start_unix_nanos);
            with_pairs(&event.attributes, |pairs| rewritten.events.event(since_start, &event.name, pairs));
            rewritten.events.dropped_attributes(original.dropped_attributes);
        }
        for (link, original) in span.links.iter().zip(view.links) {
            with_pairs(&link.attributes, |pairs| {
                rewritten.links.link(original.trace_id, original.span_id, original.trace_state, original.flags, pairs);
            });
            rewritten.links.dropped_attributes(original.dropped_attributes);
        }
        rewritten
    }

    /// Takes the service and the resource from OTLP's resource attributes.
    fn set_resource(&mut self, view: &SpanView<'_>, pairs: std::vec::IntoIter<(&str, metlog_wire::span::Value<'_>)>) {
        // In OTLP these values are resource attributes, but a wire frame has separate fields for them. The first
        // attribute with each of these keys is therefore not copied to the frame's resource.
        let mut frame_keys = vec!["service.name", "process.pid"];
        if !view.hostname.is_empty() {
            frame_keys.push("host.name");
        }
        for (key, value) in pairs {
            let Some(index) = frame_keys.iter().position(|known| *known == key) else {
                self.resource.attribute(key, value);
                continue;
            };
            frame_keys.remove(index);
            if let ("service.name", metlog_wire::span::Value::Str(name)) = (key, value) {
                self.service = Some(name.to_owned());
            }
        }
    }

    /// A draft for encoding the span again, with the unchanged parts taken from `view`.
    pub(super) fn draft<'a>(&'a self, view: &SpanView<'a>) -> SpanDraft<'a> {
        SpanDraft {
            trace_id: view.trace_id,
            span_id: view.span_id,
            parent_span_id: view.parent_span_id,
            start_unix_nanos: view.start_unix_nanos,
            duration_nanos: view.duration_nanos,
            flags: view.flags,
            kind: view.kind,
            status: view.status,
            status_message: &self.status_message,
            name: &self.name,
            trace_state: self.trace_state.as_deref().unwrap_or(view.trace_state),
            sampling_probability: view.sampling_probability,
            service: Some(self.service.as_deref().unwrap_or(view.service)),
            origin: Some((view.hostname, view.pid)),
            resource: Some(&self.resource),
            attributes: Some(&self.attributes),
            events: Some(&self.events),
            links: Some(&self.links),
            dropped: [view.dropped_attributes, view.dropped_events, view.dropped_links],
        }
    }
}

/// Converts OTLP attributes to the wire format's, and passes them to `visit`.
fn with_pairs(list: &[KeyValue], visit: impl FnOnce(std::vec::IntoIter<(&str, metlog_wire::span::Value<'_>)>)) {
    use any_value::Value as Any;
    use metlog_wire::span::Value as WireValue;
    // A nested value is passed as protobuf bytes, which the pairs only borrow. So the values are encoded first.
    let encoded = Vec::from_iter(list.iter().map(|pair| pair.value.as_ref().map(|value| value.encode_to_vec())));
    let mut pairs = Vec::new();
    for (pair, encoded) in list.iter().zip(&encoded) {
        let value = match pair.value.as_ref().and_then(|value| value.value.as_ref()) {
            Some(Any::StringValue(text)) => WireValue::Str(text),
            Some(Any::BoolValue(flag)) => WireValue::Bool(*flag),
            Some(Any::IntValue(number)) => WireValue::Int(*number),
            Some(Any::DoubleValue(number)) => WireValue::Double(*number),
            Some(Any::BytesValue(bytes)) => WireValue::Bytes(bytes),
            _ => WireValue::Nested(encoded.as_deref().unwrap_or_default()),
        };
        pairs.push((pair.key.as_str(), value));
    }
    visit(pairs.into_iter());
}

/// An attribute that the rules kept or rewrote.
struct Kept<'a> {
    key: &'a str,
    value: metlog_wire::span::Value<'a>,
    /// The text that the rules put in place of `value`; `None` if the value is unchanged.
    replacement: Option<String>,
}

impl Kept<'_> {
    /// The key, and the value after the rules.
    fn pair(&self) -> (&str, metlog_wire::span::Value<'_>) {
        (self.key, self.replacement.as_deref().map_or(self.value, metlog_wire::span::Value::Str))
    }
}

/// Applies the rules to attributes, and returns the attributes that remain.
fn redact_attributes<'a>(attributes: Attributes<'a>, rules: &mut SpanRules<'_>) -> Result<Vec<Kept<'a>>, &'static str> {
    let mut kept = Vec::new();
    for (key, value) in attributes {
        match rules.value(key, value.into())? {
            Change::Drop => (),
            Change::Keep => kept.push(Kept { key, value, replacement: None }),
            Change::Replace(text) => kept.push(Kept { key, value, replacement: Some(text) }),
        }
    }
    Ok(kept)
}

/// Applies the rules to attributes, and encodes the attributes that remain.
fn redact_and_encode(original: Attributes<'_>, rules: &mut SpanRules<'_>) -> Result<Encoded, &'static str> {
    let mut encoded = Encoded::default();
    for kept in redact_attributes(original, rules)? {
        let (key, value) = kept.pair();
        encoded.attribute(key, value);
    }
    Ok(encoded)
}
