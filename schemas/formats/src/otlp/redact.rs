//! Applies privacy rules to OTLP requests, by copying a request field by field and rewriting what the rules change.
//!
//! The rules know nothing about OTLP. They work on metlog's `Message`: *field rules* mask or remove a field by its key,
//! and *payload rules* replace patterns in any value. So this file presents each part of a request as a temporary
//! `Message`, and writes the result back as protobuf. With a field rule that masks `email`:
//!
//! ```text
//! span in the request   name: "mail to ann@example.org", attributes: {email: "ann@example.org"}
//! what the rules see    type: the span's name, logger: the service's name, fields: {email: "ann@example.org"}
//! span in the copy      name: "mail to ***", attributes: {email: "***"}
//! ```
//!
//! - The rules apply to log bodies, and to the attributes of spans, events, links, log records, scopes and resources. A
//!   resource's `service.name` and `host.name` are exempt. Span names, event names, status messages and the members
//!   of trace states are payloads.
//! - In a request with metrics, only the attributes that a field rule names are changed.
//! - A rule may be limited to one message type, which here is a span's name or a log record's event name. Such a rule
//!   does not reach the resource or the scope, because spans or records of other types share those.
//! - A protobuf field that is not in the schemas of `messages.rs` is left out, because no rule could inspect the field.
//!
//! An item that cannot be redacted is left out and counted as refused, and the rest of the request is kept.
//!
//! A span or log record is read twice. The first pass gives all of its attributes to the rules together, and
//! keeps the results in the `Context`. The second pass writes the copy: it looks each attribute up in those results.
//! The attributes of resources, scopes and data points are redacted one at a time, while
//! being copied.
//!
//! In names, `pair` is an encoded `KeyValue`, `any` is an encoded `AnyValue`, and `to` is the copy. `UNREADABLE` is the
//! refusal reason for data that the rules cannot inspect or cannot safely change.
use super::fields::{any_field, event_field, link_field, log_field, resource_field, resource_group_field, span_field};
use super::messages::{
    ANY_VALUE, EVENT, Field, KEY_VALUE, LOG_RECORD, METRIC, Message as Schema, ProtoType, RESOURCE, RESOURCE_LOGS,
    RESOURCE_METRICS, RESOURCE_SPANS, SCOPE_LOGS, SCOPE_METRICS, SCOPE_SPANS, SPAN, STATUS,
};
use super::proto::{Cursor, Malformed, Value, put_bytes, put_fixed32, put_fixed64, put_message, put_number};
use super::{Signal, count, count_in, count_in_scope, each, points, value};
use crate::UNREADABLE;
use jiter::JsonValue;
use metlog_model::privacy::{Redacted, Redactor};
use metlog_model::span::copies::Copies;
use metlog_model::span::proto::{AnyValue, ArrayValue, KeyValue, KeyValueList, any_value};
use metlog_model::span::redact::{TYPE as SPAN_TYPE, redact_fields, redact_trace_state};
use metlog_wire::Message;
use prost::Message as _;
use std::borrow::Cow;
use std::cell::Cell;
use std::collections::HashMap;
use std::rc::Rc;

/// The message type that the rules see for a log record without an event name.
const LOG: &str = "log";
/// The name under which field rules see a log record's body.
const BODY: &str = "body";
/// The name of the protobuf field with a span's or a link's trace state.
const TRACE_STATE: &str = "traceState";

/// The limit on the bytes of types and loggers that the rules see for one request. Each temporary `Message` has a copy
/// of both, so a huge service name with very many attributes could otherwise keep the listener busy for minutes.
const NAME_BYTES_MAX: u64 = 2 << 30;

/// The reason why an item, scope, resource or request is refused.
type Reason = &'static str;

/// A key and its value.
type Attribute<'a> = (&'a str, metlog_model::span::Value<'a>);

/// The results of redacting all attributes of one span or log record in advance: each attribute's original text, and
/// its redacted text or `None` if the rules remove the attribute. A log record's body is included.
///
/// Attribute keys may repeat, so an attribute is identified by the address of its bytes in the request.
type RedactedTexts = HashMap<*const u8, (String, Option<String>)>;

/// Applies the rules to a request. Each item that the rules drop or cannot inspect is refused individually.
pub fn redact(signal: Signal, request: &[u8], rules: &dyn Redactor) -> Redacted {
    let mut writer = Writer { signal, rules, rejected: Vec::new(), name_bytes: Cell::new(0) };
    let mut bytes = Vec::with_capacity(request.len());
    let written = writer.write_fields(signal.request(), request, &Context::default(), &mut bytes);
    if let Err(reason) = written {
        return Redacted { rejected: vec![(reason, count(signal, request).unwrap_or(1))], ..Redacted::default() };
    }
    let has_items = count(signal, &bytes).is_ok_and(|items| items > 0);
    // `datagram` is the request to journal. `moved` is for data that is converted to another format, which OTLP never
    // is.
    Redacted { datagram: has_items.then_some(bytes), moved: Vec::new(), rejected: writer.rejected }
}

/// What is known about the protobuf messages that enclose the field being copied. `type` and `logger` go into the
/// temporary `Message`, where they determine which rules apply.
#[derive(Debug, Clone, Default)]
struct Context {
    r#type: Rc<str>,
    logger: Rc<str>,
    /// Inside a log record without an event name, the attribute `event.name`, which becomes the row's type.
    name_attribute: Rc<str>,
    /// True if the innermost message is a `Resource`.
    is_resource: bool,
    /// Inside a span or log record, the redacted values of all its attributes; `None` elsewhere.
    redacted: Option<Rc<RedactedTexts>>,
    /// Inside a span, the attribute values that the rules changed. Each occurrence of such a value in the span's name,
    /// event names or status message is replaced too.
    copies: Rc<Copies>,
}

/// Writes a redacted copy of a request.
struct Writer<'r> {
    signal: Signal,
    rules: &'r dyn Redactor,
    /// Each refusal so far, with the number of items that were left out.
    rejected: Vec<(Reason, u64)>,
    /// The request's running total for [`NAME_BYTES_MAX`].
    name_bytes: Cell<u64>,
}

/// True if both references are to the same schema.
fn is(message: &'static Schema, other: &'static Schema) -> bool {
    std::ptr::eq(message, other)
}

impl Writer<'_> {
    /// Appends a redacted copy of the fields of one protobuf message, whose layout is `schema`.
    fn write_fields(
        &mut self,
        schema: &'static Schema,
        bytes: &[u8],
        context: &Context,
        to: &mut Vec<u8>,
    ) -> Result<(), Reason> {
        let mut cursor = Cursor::new(bytes);
        while let Some((number, field)) = cursor.next()? {
            let Some(known) = schema.fields.iter().find(|field| field.number == number) else { continue };
            match (known.kind, field) {
                (ProtoType::Message(inner_schema), Value::Bytes(inner)) => {
                    self.write_nested(schema, known, inner_schema, inner, context, to)?
                }
                (ProtoType::Text, Value::Bytes(text)) if is_free_text(schema, known) => {
                    let text = std::str::from_utf8(text).map_err(|_| UNREADABLE)?;
                    let redact = |text: &str| self.redact_payload(&context.copies.replace(text), context);
                    let text = if known.name == TRACE_STATE { redact_trace_state(text, redact) } else { redact(text) };
                    put_bytes(number, text?.as_bytes(), to);
                }
                (_, field) => copy(number, field, to),
            }
        }
        Ok(())
    }

    /// Appends a redacted copy of a nested protobuf message, which is the value of `field` in an `outer` message.
    ///
    /// If redaction fails for an item or a group of items, the nested message is left out, and its items are counted as
    /// refused. A failure in any other message is returned, so that the enclosing item or group is refused.
    fn write_nested(
        &mut self,
        outer: &'static Schema,
        field: &Field,
        schema: &'static Schema,
        bytes: &[u8],
        context: &Context,
        to: &mut Vec<u8>,
    ) -> Result<(), Reason> {
        let number = field.number;
        if is(schema, &KEY_VALUE) {
            return self.write_attribute(number, bytes, context, to);
        }
        if is(schema, &ANY_VALUE) && is(outer, &LOG_RECORD) {
            return self.write_body(number, bytes, context, to);
        }
        let start = to.len();
        let rejected_before = self.rejected.len();
        let written = put_message(number, to, |to| {
            let inner_context = self.inner_context(schema, bytes, context)?;
            self.write_fields(schema, bytes, &inner_context, to)
        });
        let Err(reason) = written else { return Ok(()) };
        // Redaction failed. Count the items that are lost with this message, or pass the error up if the message is
        // neither an item nor a group of items.
        let items = if field.is_item() {
            1
        } else if is(schema, &METRIC) {
            points(bytes)?
        } else if [&SCOPE_SPANS, &SCOPE_LOGS, &SCOPE_METRICS].into_iter().any(|other| is(schema, other)) {
            count_in_scope(self.signal, bytes)?
        } else if [&RESOURCE_SPANS, &RESOURCE_LOGS, &RESOURCE_METRICS].into_iter().any(|other| is(schema, other)) {
            count_in(self.signal, bytes)?
        } else {
            return Err(reason);
        };
        to.truncate(start);
        // The whole message is refused, so forget the refusals inside it, which would otherwise be counted twice.
        self.rejected.truncate(rejected_before);
        if items > 0 {
            self.rejected.push((reason, items));
        }
        Ok(())
    }

    /// The context for the fields of a nested message. For a span or a log record, this step also redacts all of the
    /// attributes in advance.
    fn inner_context(&self, schema: &'static Schema, bytes: &[u8], outer: &Context) -> Result<Context, Reason> {
        let mut context = context_for(schema, bytes, outer)?;
        if is(schema, &LOG_RECORD) {
            context.redacted = Some(Rc::new(self.redact_record(bytes, &context)?));
        } else if is(schema, &SPAN) {
            let texts = self.redact_span(bytes, &context)?;
            let changes = texts.values().map(|(original, redacted)| (original.as_str(), redacted.as_deref()));
            context.copies = Rc::new(Copies::of(changes)?);
            context.redacted = Some(Rc::new(texts));
        }
        Ok(context)
    }

    /// Writes a redacted attribute, or nothing if the rules remove the attribute.
    fn write_attribute(&self, number: u32, pair: &[u8], context: &Context, to: &mut Vec<u8>) -> Result<(), Reason> {
        let (key, value) = value::attribute(pair)?;
        if context.is_resource && (key == "service.name" || key == "host.name") {
            put_bytes(number, pair, to);
            return Ok(());
        }
        let (text, redacted) = self.original_and_redacted(pair, (key, value), context)?;
        let Some(redacted) = redacted else { return Ok(()) };
        if redacted == text {
            put_bytes(number, pair, to);
            return Ok(());
        }
        if self.signal == Signal::Metrics && !context.is_resource {
            // The point is refused instead of masked. Series that differ only in this tag would get the same masked
            // tag, and their cumulative totals would be mixed up.
            return Err(UNREADABLE);
        }
        // A log's list or map must stay one, or its row would lack the fields that are made of the items.
        let is_flattened = self.signal == Signal::Logs && matches!(value, metlog_model::span::Value::Nested(_));
        let json = if is_flattened { JsonValue::parse(redacted.as_bytes(), true).ok() } else { None };
        let json = json.filter(|json| matches!(json, JsonValue::Array(_) | JsonValue::Object(_)));
        let pair = key_value(key, &json.unwrap_or(JsonValue::Str(redacted.as_str().into())));
        put_bytes(number, &pair.encode_to_vec(), to);
        Ok(())
    }

    /// Returns the original and the redacted text of the attribute or log body in `bytes`. The redacted text is `None`
    /// if the rules remove the value. Inside a span or log record, the rules have already run.
    fn original_and_redacted<'c>(
        &self,
        bytes: &[u8],
        (key, value): Attribute<'_>,
        context: &'c Context,
    ) -> Result<(Cow<'c, str>, Option<String>), Reason> {
        if let Some(redacted_texts) = &context.redacted {
            let (text, redacted) = redacted_texts.get(&bytes.as_ptr()).ok_or(UNREADABLE)?;
            return Ok((text.into(), redacted.clone()));
        }
        let text = text_of(value)?;
        let redacted = self.redact_field(key, &text, context)?;
        Ok((text.into(), redacted))
    }

    /// Redacts one attribute of a resource, scope or data point; `None` if the rules remove the attribute. Removing a
    /// data point's attribute would merge series, so that is an error.
    fn redact_field(&self, key: &str, text: &str, context: &Context) -> Result<Option<String>, Reason> {
        if self.signal == Signal::Metrics {
            if !self.rules.covers_tag(key) {
                self.rules.note_label(key, text);
                return Ok(Some(text.to_owned()));
            }
            let mut tags = vec![(key.to_owned(), text.to_owned())];
            self.rules.tags(&mut tags);
            if tags.is_empty() && !context.is_resource {
                return Err(UNREADABLE);
            }
            return Ok(tags.pop().map(|(_, text)| text));
        }
        let mut message = self.empty_message(context)?;
        message.fields.push((key.to_owned(), text.to_owned()));
        self.rules.stand_in(&mut message, self.stored_type(context))?;
        Ok(message.fields.pop().map(|(_, redacted)| redacted))
    }

    /// Redacts a log record's body and attributes in one step. The rules must see these values together,
    /// because one value may be the log line from which the other values were parsed.
    fn redact_record(&self, bytes: &[u8], context: &Context) -> Result<RedactedTexts, Reason> {
        let mut fields = Vec::new();
        let mut cursor = Cursor::new(bytes);
        while let Some((number, field)) = cursor.next()? {
            match (number, field) {
                (log_field::BODY, Value::Bytes(any)) => fields.push((any, (BODY, value::value(any)?))),
                (log_field::ATTRIBUTES, Value::Bytes(pair)) => fields.push((pair, value::attribute(pair)?)),
                _ => (),
            }
        }
        self.redact_attributes(&fields, context)
    }

    /// Redacts in one step the attributes of a span, of its events and of its links. The rules must see these values
    /// together, because one value may be the text from which the others were parsed.
    fn redact_span(&self, bytes: &[u8], context: &Context) -> Result<RedactedTexts, Reason> {
        let mut fields = Vec::new();
        let mut add = |pair| {
            fields.push((pair, value::attribute(pair)?));
            Ok(())
        };
        each(bytes, span_field::ATTRIBUTES, &mut add)?;
        each(bytes, span_field::EVENTS, |event| each(event, event_field::ATTRIBUTES, &mut add))?;
        each(bytes, span_field::LINKS, |link| each(link, link_field::ATTRIBUTES, &mut add))?;
        self.redact_attributes(&fields, context)
    }

    /// Passes several attributes to the rules as the fields of one `Message`. Each attribute is paired with its bytes
    /// in the request, whose address identifies the attribute in the result.
    fn redact_attributes(&self, fields: &[(&[u8], Attribute<'_>)], context: &Context) -> Result<RedactedTexts, Reason> {
        let mut message = self.empty_message(context)?;
        for (_, (key, value)) in fields {
            message.fields.push(((*key).to_owned(), text_of(*value)?));
        }
        // The results come in the order of the fields.
        let results = redact_fields(self.rules, message, self.stored_type(context))?;
        let mut texts = RedactedTexts::with_capacity(fields.len());
        for ((bytes, _), ((_key, original), redacted)) in fields.iter().zip(results) {
            texts.insert(bytes.as_ptr(), (original, redacted));
        }
        Ok(texts)
    }

    /// Applies the payload rules to a text.
    fn redact_payload(&self, text: &str, context: &Context) -> Result<String, Reason> {
        let mut message = Message { payload: text.to_owned(), ..self.empty_message(context)? };
        self.rules.stand_in(&mut message, self.stored_type(context))?;
        Ok(message.payload)
    }

    /// Writes a log record's redacted body. A body that the rules remove becomes an empty string.
    fn write_body(&self, number: u32, any: &[u8], context: &Context, to: &mut Vec<u8>) -> Result<(), Reason> {
        let (text, redacted) = self.original_and_redacted(any, (BODY, value::value(any)?), context)?;
        match redacted {
            Some(redacted) if redacted == text => put_bytes(number, any, to),
            redacted => put_message(number, to, |to| {
                put_bytes(any_field::STRING, redacted.unwrap_or_default().as_bytes(), to);
                Ok::<(), Reason>(())
            })?,
        }
        Ok(())
    }

    /// A temporary `Message` with the context's type and logger, to which the caller adds the text to redact.
    fn empty_message(&self, context: &Context) -> Result<Message, Reason> {
        let Context { r#type, logger, .. } = context;
        self.name_bytes.update(|bytes| bytes + (r#type.len() + logger.len()) as u64);
        if self.name_bytes.get() > NAME_BYTES_MAX {
            return Err("resource_too_large");
        }
        Ok(Message { r#type: (**r#type).to_owned(), logger: (**logger).to_owned(), ..Message::default() })
    }

    /// The type that the row in this context will have.
    fn stored_type<'c>(&self, context: &'c Context) -> &'c str {
        if self.signal == Signal::Traces { SPAN_TYPE } else { &context.name_attribute }
    }
}

/// An attribute's value of any type as text, which is the only form that the rules take.
fn text_of(value: metlog_model::span::Value<'_>) -> Result<String, Reason> {
    super::nested::text(value).map_err(|Malformed| UNREADABLE)
}

fn key_value(key: &str, json: &JsonValue<'_>) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(any_value_of(json)) }
}

/// Turns the JSON that the rules have left of a value back into an OTLP value.
fn any_value_of(json: &JsonValue<'_>) -> AnyValue {
    use any_value::Value as Any;
    let value = match json {
        JsonValue::Bool(flag) => Some(Any::BoolValue(*flag)),
        JsonValue::Int(number) => Some(Any::IntValue(*number)),
        JsonValue::Float(number) => Some(Any::DoubleValue(*number)),
        JsonValue::Str(text) => Some(Any::StringValue(text.to_string())),
        JsonValue::Array(items) => {
            Some(Any::ArrayValue(ArrayValue { values: items.iter().map(any_value_of).collect() }))
        }
        JsonValue::Object(members) => {
            let values = members.iter().map(|(key, member)| key_value(key, member)).collect();
            Some(Any::KvlistValue(KeyValueList { values }))
        }
        _ => None,
    };
    AnyValue { value }
}

/// True if the field holds free-form text: a span's name, an event's name, a status message or a trace state.
fn is_free_text(schema: &'static Schema, field: &Field) -> bool {
    let named = (is(schema, &SPAN) || is(schema, &EVENT)) && field.name == "name";
    named || field.name == TRACE_STATE || (is(schema, &STATUS) && field.name == "message")
}

/// Derives the context inside a nested message from the `outer` context. A span's name or a log record's event name
/// becomes the type, and a resource's `service.name` becomes the logger.
fn context_for(schema: &'static Schema, bytes: &[u8], outer: &Context) -> Result<Context, Malformed> {
    let mut inner_context = outer.clone();
    inner_context.is_resource = is(schema, &RESOURCE);
    if is(schema, &SPAN) {
        inner_context.r#type = string_field(bytes, span_field::NAME)?.into();
    } else if is(schema, &LOG_RECORD) {
        let event_name = string_field(bytes, log_field::EVENT_NAME)?;
        inner_context.r#type = Rc::from(if event_name.is_empty() { LOG } else { event_name });
        if event_name.is_empty() {
            each(bytes, log_field::ATTRIBUTES, |pair| {
                if let ("event.name", metlog_model::span::Value::Str(name)) = value::attribute(pair)?
                    && inner_context.name_attribute.is_empty()
                {
                    inner_context.name_attribute = name.into();
                }
                Ok(())
            })?;
        }
    } else if is(schema, &RESOURCE_SPANS) || is(schema, &RESOURCE_LOGS) || is(schema, &RESOURCE_METRICS) {
        each(bytes, resource_group_field::RESOURCE, |resource| read_service_name(resource, &mut inner_context))?;
    }
    Ok(inner_context)
}

/// Sets the context's logger to the resource's `service.name`, if the resource has that attribute.
fn read_service_name(resource: &[u8], context: &mut Context) -> Result<(), Malformed> {
    each(resource, resource_field::ATTRIBUTES, |pair| {
        if let ("service.name", metlog_model::span::Value::Str(name)) = value::attribute(pair)? {
            context.logger = name.into();
        }
        Ok(())
    })
}

/// The last value of a string field in a message; empty if the field is missing.
fn string_field(message: &[u8], number: u32) -> Result<&str, Malformed> {
    let mut text = "";
    let mut cursor = Cursor::new(message);
    while let Some((found, field)) = cursor.next()? {
        if found == number {
            text = field.text()?;
        }
    }
    Ok(text)
}

/// Copies a field unchanged.
pub(crate) fn copy(number: u32, field: Value<'_>, to: &mut Vec<u8>) {
    match field {
        Value::Varint(value) => put_number(number, value, to),
        Value::Fixed64(value) => put_fixed64(number, value, to),
        Value::Fixed32(value) => put_fixed32(number, value, to),
        Value::Bytes(bytes) => put_bytes(number, bytes, to),
    }
}
