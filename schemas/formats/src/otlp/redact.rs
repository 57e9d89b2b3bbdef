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
//!   resource's `service.name` and `host.name` are exempt. Free-form text, such as a span's name or a member of a trace
//!   state, is a field without a key.
//! - In a request with metrics, the rules see the attributes of a resource, a scope or a data point as a series' tags.
//! - A rule may be limited to one message type, which here is a span's name or a log record's event name. Such a rule
//!   does not reach the resource or the scope, because spans or records of other types share those.
//! - A protobuf field that is not in the schemas of `messages.rs` is left out, because no rule could inspect the field.
//!
//! An item that cannot be redacted is left out and counted as refused, and the rest of the request is kept.
//!
//! An item that `precheck` passes is copied whole. Any other span or log record is read twice, as a resource and a
//! scope are. The first pass gives all of its values to the rules together, and keeps the results in the `Context`. The
//! second pass writes the copy: it looks each value up in those results.
//!
//! The items of a group share a resource or a scope, which loses every value that the rules find in one of them. That is
//! known only after the items, so the rare group with such a copy is written twice.
//!
//! In names, `pair` is an encoded `KeyValue`, `any` is an encoded `AnyValue`, and `to` is the copy. `UNREADABLE` is the
//! refusal reason for data that the rules cannot inspect or cannot safely change.
use super::fields::{
    any_field, log_field, metric_field, resource_field, resource_group_field, scope_group_field, span_field,
};
use super::messages::{
    ANY_VALUE, Field, KEY_VALUE, LOG_RECORD, METRIC, Message as Schema, ProtoType, RESOURCE, RESOURCE_LOGS,
    RESOURCE_METRICS, RESOURCE_SPANS, SCOPE, SCOPE_LOGS, SCOPE_METRICS, SCOPE_SPANS, SPAN,
};
use super::precheck::{BODY, LOG, TRACE_STATE, is, is_free_text, may_change_item};
use super::proto::{Cursor, Malformed, Value, put_bytes, put_fixed32, put_fixed64, put_message, put_number};
use super::{Signal, count, count_in, count_in_scope, each, points, value};
use crate::{SERIES_TAG, UNREADABLE};
use jiter::JsonValue;
use metlog_model::privacy::{Found, Redacted, Redactor, SeriesInfo, TEXT_KEY};
use metlog_model::span::proto::{AnyValue, ArrayValue, KeyValue, KeyValueList, any_value};
use metlog_model::span::redact::{TYPE as SPAN_TYPE, redact_fields, redact_trace_state, trace_state_members};
use metlog_wire::Message;
use prost::Message as _;
use std::cell::Cell;
use std::collections::HashMap;
use std::rc::Rc;

/// The limit on the bytes of types, loggers and covered shared values that are handled for the items of one request. A
/// huge service name with very many items could otherwise keep the listener busy for minutes.
const NAME_BYTES_MAX: u64 = 2 << 30;

/// The reason why an item, scope, resource or request is refused.
type Reason = &'static str;

/// A key and its value as text.
type Pair = (String, String);

/// The result for one attribute, body or free-form text.
#[derive(Debug, Clone)]
struct Outcome {
    original: Pair,
    /// `None` if the rules remove the value.
    redacted: Option<String>,
}

impl Outcome {
    fn is_changed(&self) -> bool {
        self.redacted.as_ref() != Some(&self.original.1)
    }
}

/// The results for all values of one span, log record, resource or scope. Keys may repeat, so a value is identified by
/// the address of its bytes in the request.
type Outcomes = HashMap<*const u8, Outcome>;

/// Applies the rules to a request. Each item that the rules drop or cannot inspect is refused individually.
pub fn redact(signal: Signal, request: &[u8], rules: &dyn Redactor) -> Redacted {
    let mut writer = Writer { signal, rules, rejected: Vec::new(), found: Vec::new(), name_bytes: Cell::new(0) };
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
    /// Inside a metric, the metric's name.
    metric: Rc<str>,
    /// True if the innermost message is a `Resource`.
    is_resource: bool,
    /// The results for the innermost span, log record, scope or resource of traces or logs.
    outcomes: Rc<Outcomes>,
    /// The attributes of the resource and the scope that the rules have changed, as they were sent. An item may have
    /// copies of their values.
    covered_shared: Rc<[Pair]>,
    /// The values that the rules have found in those attributes, each of which may be only a part of one.
    found_shared: Rc<[String]>,
}

/// Writes a redacted copy of a request.
struct Writer<'r> {
    signal: Signal,
    rules: &'r dyn Redactor,
    /// Each refusal so far, with the number of items that were left out.
    rejected: Vec<(Reason, u64)>,
    /// The values that the rules have found in the current resource's group.
    found: Vec<Found>,
    /// The request's running total for [`NAME_BYTES_MAX`].
    name_bytes: Cell<u64>,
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
        // The field number and the values of the attributes that are a series' tags.
        let mut tags_number = 0;
        let mut tags = Vec::new();
        let mut cursor = Cursor::new(bytes);
        while let Some((number, field)) = cursor.next()? {
            let Some(known) = schema.fields.iter().find(|field| field.number == number) else { continue };
            match (known.kind, field) {
                (ProtoType::Message(inner), Value::Bytes(pair)) if is(inner, &KEY_VALUE) => {
                    if context.is_resource && is_exempt(value::attribute(pair)?.0) {
                        put_bytes(number, pair, to);
                    } else if self.signal == Signal::Metrics {
                        tags_number = number;
                        tags.push(pair);
                    } else {
                        self.write_attribute(number, pair, context, to)?;
                    }
                }
                (ProtoType::Message(inner), Value::Bytes(any)) if is(inner, &ANY_VALUE) => {
                    write_body(number, any, context, to)?
                }
                (ProtoType::Message(inner_schema), Value::Bytes(inner)) => {
                    self.write_nested(known, inner_schema, inner, context, to)?
                }
                (ProtoType::Text, Value::Bytes(text)) if is_free_text(schema, known) => {
                    let text = std::str::from_utf8(text).map_err(|_| UNREADABLE)?;
                    let redact = |text: &str| self.redact_text(text, context);
                    let text = if known.name == TRACE_STATE { redact_trace_state(text, redact) } else { redact(text) };
                    put_bytes(number, text?.as_bytes(), to);
                }
                (_, field) => copy(number, field, to),
            }
        }
        self.write_tags(tags_number, &tags, context, to)
    }

    /// Appends a redacted copy of a nested protobuf message, which is the value of `field`.
    ///
    /// If redaction fails for an item or a group of items, the nested message is left out, and its items are counted as
    /// refused. A failure in any other message is returned, so that the enclosing item or group is refused.
    fn write_nested(
        &mut self,
        field: &Field,
        schema: &'static Schema,
        bytes: &[u8],
        context: &Context,
        to: &mut Vec<u8>,
    ) -> Result<(), Reason> {
        let number = field.number;
        if field.is_item()
            && !may_change_item(schema, bytes, &context.logger, self.rules)
            && self.copied_shared(bytes, context).is_ok_and(|copied| copied.is_empty())
        {
            put_bytes(number, bytes, to);
            return Ok(());
        }

        let start = to.len();
        let rejected_before = self.rejected.len();
        let written = put_message(number, to, |to| self.write_inner(schema, bytes, context, to));
        let Err(reason) = written else { return Ok(()) };
        // Redaction failed. Count the items that are lost with this message, or pass the error up if the message is
        // neither an item nor a group of items.
        let items = if field.is_item() {
            1
        } else if is(schema, &METRIC) {
            points(bytes)?
        } else if is_scope_group(schema) {
            count_in_scope(self.signal, bytes)?
        } else if is_resource_group(schema) {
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

    /// Appends a redacted copy of the fields of a nested protobuf message.
    fn write_inner(
        &mut self,
        schema: &'static Schema,
        bytes: &[u8],
        outer: &Context,
        to: &mut Vec<u8>,
    ) -> Result<(), Reason> {
        if is_resource_group(schema) {
            self.found.clear();
        }
        let mut context = self.inner_context(schema, bytes, outer)?;
        let start = to.len();
        let rejected_before = self.rejected.len();
        let found_before = self.found.len();
        self.write_fields(schema, bytes, &context, to)?;

        if (is_resource_group(schema) || is_scope_group(schema))
            && let Some(outcomes) = self.without_copies(&context.outcomes, &self.found[found_before..])?
        {
            to.truncate(start);
            self.rejected.truncate(rejected_before);
            context.outcomes = Rc::new(outcomes);
            self.write_fields(schema, bytes, &context, to)?;
        }
        Ok(())
    }

    /// The results for a resource or a scope without the copies of these values; `None` if it has no copy.
    fn without_copies(&self, outcomes: &Outcomes, found: &[Found]) -> Result<Option<Outcomes>, Reason> {
        if found.is_empty() || outcomes.is_empty() {
            return Ok(None);
        }
        let kept = outcomes.iter().filter_map(|(at, it)| Some((*at, (it.original.0.clone(), it.redacted.clone()?))));
        let mut kept = Vec::from_iter(kept);
        kept.sort_unstable();
        let (addresses, before): (Vec<_>, Vec<_>) = kept.into_iter().unzip();
        let mut after = before.clone();
        self.rules.copies(found, &mut after)?;
        if after == before {
            return Ok(None);
        }

        let mut outcomes = outcomes.clone();
        for (address, (_, text)) in addresses.into_iter().zip(after) {
            outcomes.entry(address).and_modify(|outcome| outcome.redacted = Some(text));
        }
        Ok(Some(outcomes))
    }

    /// The context for the fields of a nested message. For a span, a log record, or a group of these with its resource
    /// or scope, this step also redacts all of the values in advance.
    fn inner_context(&mut self, schema: &'static Schema, bytes: &[u8], outer: &Context) -> Result<Context, Reason> {
        let mut context = context_for(schema, bytes, outer)?;
        let mut values = Values::default();
        if is(schema, &LOG_RECORD) || is(schema, &SPAN) {
            values.add_all(schema, bytes)?;
            let shared = self.copied_shared(bytes, &context)?;
            context.outcomes = Rc::new(self.redact_together(values, shared, &context)?);
            return Ok(context);
        }

        let (number, shared_schema) = match schema {
            _ if self.signal == Signal::Metrics => return Ok(context),
            _ if is_resource_group(schema) => (resource_group_field::RESOURCE, &RESOURCE),
            _ if is_scope_group(schema) => (scope_group_field::SCOPE, &SCOPE),
            _ => return Ok(context),
        };
        let mut parts = Vec::new();
        each(bytes, number, |part| {
            parts.push(part);
            Ok(())
        })?;
        for part in parts {
            values.add_all(shared_schema, part)?;
        }
        context.outcomes = Rc::default();
        if !values.pairs.is_empty() {
            let shared = self.copied_shared(bytes, &context)?;
            let found_before = self.found.len();
            context.outcomes = Rc::new(self.redact_together(values, shared, &context)?);
            let changed = context.outcomes.values().filter(|it| it.is_changed()).map(|it| &it.original);
            self.charge(outer.covered_shared.iter().map(|(key, value)| key.len() + value.len()).sum())?;
            context.covered_shared = outer.covered_shared.iter().chain(changed).cloned().collect();
            let found = self.found[found_before..].iter().map(|found| &found.value);
            context.found_shared = outer.found_shared.iter().chain(found).cloned().collect();
        }
        Ok(context)
    }

    /// The covered attributes of the resource and the scope, if one of their values occurs in these bytes.
    fn copied_shared(&self, bytes: &[u8], context: &Context) -> Result<Vec<Pair>, Reason> {
        self.charge(context.found_shared.len() * bytes.len())?;
        let is_copied =
            |value: &String| value.len() <= bytes.len() && memchr::memmem::find(bytes, value.as_bytes()).is_some();
        if !context.found_shared.iter().any(is_copied) {
            return Ok(Vec::new());
        }
        self.charge(context.covered_shared.iter().map(|(key, value)| key.len() + value.len()).sum())?;
        Ok(context.covered_shared.to_vec())
    }

    /// Passes the values and the `shared` attributes to the rules as the fields of one `Message`. The rules must see
    /// them together, because one may have a copy of another.
    fn redact_together(&mut self, values: Values, shared: Vec<Pair>, context: &Context) -> Result<Outcomes, Reason> {
        let Context { r#type, logger, .. } = context;
        self.charge(r#type.len() + logger.len())?;
        let mut fields = values.pairs;
        fields.extend(shared);
        let message = Message { r#type: r#type.to_string(), logger: logger.to_string(), fields, ..Message::default() };

        // The results come in the order of the fields.
        let stored_type = self.stored_type(context);
        let results = redact_fields(self.rules, message, stored_type, &mut self.found)?;
        let outcomes = results.map(|(original, redacted)| Outcome { original, redacted });
        Ok(values.addresses.into_iter().zip(outcomes).collect())
    }

    /// Adds to the request's total for [`NAME_BYTES_MAX`].
    fn charge(&self, bytes: usize) -> Result<(), Reason> {
        self.name_bytes.update(|total| total + bytes as u64);
        if self.name_bytes.get() > NAME_BYTES_MAX { Err("resource_too_large") } else { Ok(()) }
    }

    /// Writes a redacted attribute of traces or logs, or nothing if the rules remove the attribute.
    fn write_attribute(&self, number: u32, pair: &[u8], context: &Context, to: &mut Vec<u8>) -> Result<(), Reason> {
        let outcome = context.outcomes.get(&pair.as_ptr()).ok_or(UNREADABLE)?;
        let Some(redacted) = &outcome.redacted else { return Ok(()) };
        if !outcome.is_changed() {
            put_bytes(number, pair, to);
            return Ok(());
        }

        // A log's list or map must stay one, or its row would lack the fields that are made of the items.
        let (key, value) = value::attribute(pair)?;
        let is_flattened = self.signal == Signal::Logs && matches!(value, metlog_model::span::Value::Nested(_));
        let json = if is_flattened { JsonValue::parse(redacted.as_bytes(), true).ok() } else { None };
        let json = json.filter(|json| matches!(json, JsonValue::Array(_) | JsonValue::Object(_)));
        let pair = key_value(key, &json.unwrap_or(JsonValue::Str(redacted.as_str().into())));
        put_bytes(number, &pair.encode_to_vec(), to);
        Ok(())
    }

    /// Writes the redacted attributes of a resource, a scope or a data point of metrics.
    fn write_tags(&self, number: u32, pairs: &[&[u8]], context: &Context, to: &mut Vec<u8>) -> Result<(), Reason> {
        if pairs.is_empty() {
            return Ok(());
        }
        self.charge(context.metric.len() + context.logger.len())?;
        let mut tags = Vec::with_capacity(pairs.len());
        for pair in pairs {
            let (key, value) = value::attribute(pair)?;
            tags.push((key.to_owned(), text_of(value)?));
        }

        // An unchanged attribute is copied, and so keeps its type. The rules keep the order of equal keys.
        let mut originals: HashMap<Pair, Vec<&[u8]>> = HashMap::new();
        for (tag, pair) in tags.iter().zip(pairs).rev() {
            originals.entry(tag.clone()).or_default().push(pair);
        }
        self.rules
            .tags(SeriesInfo { name: &context.metric, service: Some(&context.logger), is_additive: false }, &mut tags);

        // A point's attribute hides those of its scope and resource with the same key, so each level needs its own.
        let level = match (context.is_resource, context.metric.is_empty()) {
            (true, _) => "_resource",
            (false, true) => "_scope",
            (false, false) => "",
        };
        for tag in &tags {
            match originals.get_mut(tag).and_then(Vec::pop) {
                Some(pair) => put_bytes(number, pair, to),
                None => {
                    let key = [tag.0.as_str(), if tag.0 == SERIES_TAG { level } else { "" }].concat();
                    put_bytes(number, &key_value(&key, &JsonValue::Str(tag.1.as_str().into())).encode_to_vec(), to);
                }
            }
        }
        Ok(())
    }

    /// The redacted form of a free-form text, which must be a part of the request.
    fn redact_text(&self, text: &str, context: &Context) -> Result<String, Reason> {
        if self.signal == Signal::Metrics {
            self.charge(context.metric.len() + context.logger.len())?;
            let mut texts = vec![(TEXT_KEY.to_owned(), text.to_owned())];
            let series = SeriesInfo { name: &context.metric, service: Some(&context.logger), is_additive: true };
            self.rules.tags(series, &mut texts);
            return Ok(texts.pop().map(|(_, text)| text).unwrap_or_default());
        }
        let outcome = context.outcomes.get(&text.as_ptr()).ok_or(UNREADABLE)?;
        Ok(outcome.redacted.clone().unwrap_or_default())
    }

    /// The type that the row in this context will have.
    fn stored_type<'c>(&self, context: &'c Context) -> &'c str {
        if self.signal == Signal::Traces { SPAN_TYPE } else { &context.name_attribute }
    }
}

/// The values that the rules see together, each with the address that identifies it in the request.
#[derive(Default)]
struct Values {
    addresses: Vec<*const u8>,
    pairs: Vec<Pair>,
}

impl Values {
    fn add(&mut self, bytes: &[u8], key: &str, text: String) {
        self.addresses.push(bytes.as_ptr());
        self.pairs.push((key.to_owned(), text));
    }

    /// Adds the attributes, the body and the free-form texts of a message, and of the messages that are nested in it.
    fn add_all(&mut self, schema: &'static Schema, bytes: &[u8]) -> Result<(), Reason> {
        let mut cursor = Cursor::new(bytes);
        while let Some((number, field)) = cursor.next()? {
            let Some(known) = schema.fields.iter().find(|known| known.number == number) else { continue };
            let Value::Bytes(bytes) = field else { continue };
            match known.kind {
                ProtoType::Message(inner) if is(inner, &KEY_VALUE) => {
                    let (key, value) = value::attribute(bytes)?;
                    if !(is(schema, &RESOURCE) && is_exempt(key)) {
                        self.add(bytes, key, text_of(value)?);
                    }
                }
                ProtoType::Message(inner) if is(inner, &ANY_VALUE) => {
                    self.add(bytes, BODY, text_of(value::value(bytes)?)?)
                }
                ProtoType::Message(inner) => self.add_all(inner, bytes)?,
                ProtoType::Text if is_free_text(schema, known) => {
                    let text = std::str::from_utf8(bytes).map_err(|_| UNREADABLE)?;
                    if known.name == TRACE_STATE {
                        trace_state_members(text).for_each(|it| self.add(it.as_bytes(), TEXT_KEY, it.to_owned()));
                    } else {
                        self.add(bytes, TEXT_KEY, text.to_owned());
                    }
                }
                _ => (),
            }
        }
        Ok(())
    }
}

/// Writes a log record's redacted body. A body that the rules remove becomes an empty string.
fn write_body(number: u32, any: &[u8], context: &Context, to: &mut Vec<u8>) -> Result<(), Reason> {
    let outcome = context.outcomes.get(&any.as_ptr()).ok_or(UNREADABLE)?;
    if !outcome.is_changed() {
        put_bytes(number, any, to);
        return Ok(());
    }
    put_message(number, to, |to| {
        put_bytes(any_field::STRING, outcome.redacted.as_deref().unwrap_or_default().as_bytes(), to);
        Ok(())
    })
}

/// Whether no rule changes the attribute of a resource with this key.
fn is_exempt(key: &str) -> bool {
    key == "service.name" || key == "host.name"
}

fn is_resource_group(schema: &'static Schema) -> bool {
    [&RESOURCE_SPANS, &RESOURCE_LOGS, &RESOURCE_METRICS].into_iter().any(|other| is(schema, other))
}

fn is_scope_group(schema: &'static Schema) -> bool {
    [&SCOPE_SPANS, &SCOPE_LOGS, &SCOPE_METRICS].into_iter().any(|other| is(schema, other))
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
    } else if is(schema, &METRIC) {
        inner_context.metric = string_field(bytes, metric_field::NAME)?.into();
    } else if is_resource_group(schema) {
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
