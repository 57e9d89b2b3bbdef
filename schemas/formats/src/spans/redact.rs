//! Applies privacy rules to Jaeger, Zipkin and Scribe datagrams: to their spans, and to Scribe's plain messages.
//!
//! The datagram is decoded into rows, the rules are applied to each row, and the results are encoded for the journal.
use super::{Extra, Item, Span, decoded, format};
use crate::{Format, Redacted, Redactor, metlog_json};
use arrow::array::{AsArray, RecordBatch};
use metlog_model::rows::MessageRows;
use metlog_model::span::proto::{AnyValue, Event, KeyValue, TracesData, any_value};
use metlog_model::span::read::{self, Spans};
use metlog_model::span::{SpanRows, otlp, redact as span_redaction};
use prost::Message as _;

/// The extras that repeat a span's attributes: each extra's key, and the attributes that the extra repeats. If a rule
/// changes one of those attributes, the extra is removed.
const REPEATED: [(&str, &[&str]); 4] = [
    ("zipkin.remote", &["peer.service", "net.peer.ip", "net.peer.port"]),
    ("zipkin.local", &["host.ip"]),
    ("milo.client_host", &["host.name"]),
    ("milo.server_host", &["host.name"]),
];

/// Decodes a datagram and applies the rules. The remaining spans move to the `spans` format, and the remaining messages
/// to Metlog JSON.
pub(crate) fn redact<F: Format>(datagram: &[u8], rules: &dyn Redactor) -> Redacted {
    let mut out = decoded::<F>(datagram, 0);
    let mut redacted = Redacted { rejected: std::mem::take(&mut out.counts.rejected), ..Redacted::default() };
    // Arrow would reject these columns only because of a bug. The rules could not inspect the data then, so the
    // datagram is refused.
    let spans = out.rows.of::<SpanRows>().finish().and_then(|batch| Spans::new(&batch));
    let messages = out.rows.of::<MessageRows>().finish();
    let (Ok(spans), Ok(messages)) = (spans, messages) else {
        return Redacted::refused(crate::UNREADABLE);
    };
    // A span takes several times its size as a value, so each is encoded at once. Concatenated items are one item.
    let mut encoded = Vec::new();
    for span in spans.iter() {
        match redact_span(span, rules) {
            Ok(span) => encoded.append(&mut Item { spans: vec![span] }.encode_to_vec()),
            Err(reason) => reject(&mut redacted, reason),
        }
    }
    if !encoded.is_empty() {
        redacted.moved.push((format::CODE, encoded));
    }
    for mut message in messages_of(&messages) {
        match rules.message(&mut message) {
            Ok(()) => redacted.moved.push((metlog_json::CODE, metlog_json::as_json(&message, None))),
            Err(reason) => reject(&mut redacted, reason),
        }
    }
    redacted
}

fn reject(redacted: &mut Redacted, reason: &'static str) {
    match redacted.rejected.iter_mut().find(|(known, _)| *known == reason) {
        Some((_, count)) => *count += 1,
        None => redacted.rejected.push((reason, 1)),
    }
}

/// Redacts a decoded span, and converts it to the journaled form.
fn redact_span(span: read::Span<'_>, rules: &dyn Redactor) -> Result<Span, &'static str> {
    let mut traces = otlp::traces(std::iter::once(span));
    let attributes_before = attributes(&traces).count();
    let is_repeated = |pair: &&KeyValue| REPEATED.iter().any(|(_, keys)| keys.contains(&pair.key.as_str()));
    let repeated_before = Vec::from_iter(attributes(&traces).filter(is_repeated).cloned());

    // The rules see the extras as one more event, since an extra and the span may have copies of each other's values.
    let as_attribute = |(key, text): (&str, &str)| KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value: Some(any_value::Value::StringValue(text.to_owned())) }),
    };
    let event = Event { attributes: span.extras().map(as_attribute).collect(), ..Event::default() };
    events_of(&mut traces).ok_or(crate::UNREADABLE)?.push(event);
    if let Some((reason, _)) = span_redaction::traces(rules, &mut traces).first() {
        return Err(reason);
    }
    let event = events_of(&mut traces).and_then(Vec::pop).ok_or(crate::UNREADABLE)?;

    let is_changed = |name: &&str| {
        let is_named = |pair: &&KeyValue| pair.key == *name;
        repeated_before.iter().filter(is_named).ne(attributes(&traces).filter(is_named))
    };
    let mut extras = Vec::new();
    for KeyValue { key, value } in event.attributes {
        if let Some(AnyValue { value: Some(any_value::Value::StringValue(value)) }) = value
            && !repeated_attributes(&key).iter().any(is_changed)
        {
            extras.push(Extra { key, value });
        }
    }
    // `zipkin.tags` says how many of the leading attributes are tags, which is only true if no attribute was removed.
    if attributes_before != attributes(&traces).count() {
        extras.retain(|extra| extra.key != "zipkin.tags");
    }
    let source = span.source().to_owned();
    Ok(Span { traces: Some(traces), source, extras, sampling_probability: span.sampling_probability() })
}

/// The events of the only span.
fn events_of(data: &mut TracesData) -> Option<&mut Vec<Event>> {
    Some(&mut data.resource_spans.first_mut()?.scope_spans.first_mut()?.spans.first_mut()?.events)
}

/// The attributes that the extra with this key repeats, if any.
fn repeated_attributes(key: &str) -> &'static [&'static str] {
    match REPEATED.into_iter().find(|(extra, _)| *extra == key) {
        Some((_, attributes)) => attributes,
        None => &[],
    }
}

/// Attributes of the span and its resource.
fn attributes(data: &TracesData) -> impl Iterator<Item = &KeyValue> {
    data.resource_spans.iter().flat_map(|group| {
        let spans = group.scope_spans.iter().flat_map(|scope| &scope.spans).flat_map(|span| &span.attributes);
        group.resource.iter().flat_map(|resource| &resource.attributes).chain(spans)
    })
}

/// Converts a batch of `messages` to owned messages. Only the columns that Scribe's decoder fills are read.
fn messages_of(batch: &RecordBatch) -> Vec<metlog_wire::Message> {
    let text = |name: &str, row: usize| {
        let column = batch.column_by_name(name).and_then(|column| column.as_string_opt::<i32>());
        column.map(|column| column.value(row).to_owned()).unwrap_or_default()
    };
    let messages = (0..batch.num_rows()).map(|row| metlog_wire::Message {
        r#type: text("type", row),
        logger: text("logger", row),
        payload: text("payload", row),
        env_version: text("env_version", row),
        ..metlog_wire::Message::default()
    });
    messages.collect()
}
