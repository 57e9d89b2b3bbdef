//! Privacy rules for requests, which are rewritten using the message table.
//!
//! Field rules apply to all attributes of spans, events, links, log records, scopes and resources, and to data point
//! tags. Payload rules apply to span and event names, status messages, bodies, and the text of every attribute. A rule
//! that names a type (a span name or a record's event name) applies only to the item's own data, since resources and
//! scopes are shared. `service.name` and `host.name` do not count as fields. Anything not in the table is omitted,
//! since no rule could inspect it.
use super::messages::{
    ANY_VALUE, EVENT, Field, KEY_VALUE, LOG_RECORD, METRIC, Message as Kinds, ProtoType, RESOURCE, RESOURCE_LOGS,
    RESOURCE_METRICS, RESOURCE_SPANS, SCOPE_LOGS, SCOPE_METRICS, SCOPE_SPANS, SPAN, STATUS,
};
use super::proto::{
    Cursor, Malformed, Value, put_bytes, put_fixed32, put_fixed64, put_message, put_number, put_varint,
};
use super::{Signal, count, count_in, count_in_scope, each, points, value};
use crate::UNREADABLE;
use metlog_model::privacy::{Redacted, Redactor};
use metlog_model::span::copies::Copies;
use metlog_model::span::redact::together;
use metlog_wire::Message;
use std::borrow::Cow;
use std::collections::HashMap;
use std::rc::Rc;

/// The type of a log record without an event name.
const LOG: &str = "log";
/// The name under which field rules see a log record's body.
const BODY: &str = "body";

/// Why something is refused as a whole.
type Reason = &'static str;

/// A key and its value.
type Attribute<'a> = (&'a str, metlog_model::span::Value<'a>);

/// By the address of an attribute or a body in the request, its text and what the rules for fields have left of that.
type Left = HashMap<*const u8, (String, Option<String>)>;

/// Applies the rules; items that they drop or cannot inspect are refused individually.
pub fn redact(signal: Signal, request: &[u8], rules: &dyn Redactor) -> Redacted {
    let mut writer = Writer { signal, rules, rejected: Vec::new() };
    let mut bytes = Vec::with_capacity(request.len());
    let written = writer.message(signal.request(), request, &Context::default(), &mut bytes);
    if let Err(reason) = written {
        return Redacted { rejected: vec![(reason, count(signal, request).unwrap_or(1))], ..Redacted::default() };
    }
    let is_left = count(signal, &bytes).is_ok_and(|left| left > 0);
    Redacted { datagram: is_left.then_some(bytes), moved: Vec::new(), rejected: writer.rejected }
}

/// The owner of the fields being written.
#[derive(Debug, Clone, Default)]
struct Context {
    r#type: String,
    logger: String,
    is_resource: bool,
    /// In a log record or a span, what the rules have left of each field.
    left: Option<Rc<Left>>,
    /// In a span, what its free-form text must lose for that.
    copies: Rc<Copies>,
}

struct Writer<'r> {
    signal: Signal,
    rules: &'r dyn Redactor,
    rejected: Vec<(Reason, u64)>,
}

fn is(message: &'static Kinds, other: &'static Kinds) -> bool {
    std::ptr::eq(message, other)
}

impl Writer<'_> {
    /// Writes a redacted message.
    fn message(&mut self, of: &'static Kinds, bytes: &[u8], context: &Context, to: &mut Vec<u8>) -> Result<(), Reason> {
        let mut cursor = Cursor::new(bytes);
        while let Some((number, field)) = cursor.next()? {
            let Some(known) = of.fields.iter().find(|field| field.number == number) else { continue };
            match (known.kind, field) {
                (ProtoType::Message(kind), Value::Bytes(inner)) => self.inner(of, known, kind, inner, context, to)?,
                (ProtoType::Text, Value::Bytes(text)) if is_told(of, known) => {
                    let text = std::str::from_utf8(text).map_err(|_| UNREADABLE)?;
                    put_bytes(number, self.payload(&context.copies.replace(text), context)?.as_bytes(), to);
                }
                (_, field) => copy(number, field, to),
            }
        }
        Ok(())
    }

    /// Writes a redacted nested message.
    fn inner(
        &mut self,
        outer: &'static Kinds,
        field: &Field,
        of: &'static Kinds,
        bytes: &[u8],
        context: &Context,
        to: &mut Vec<u8>,
    ) -> Result<(), Reason> {
        let number = field.number;
        if is(of, &KEY_VALUE) {
            return self.attribute(number, bytes, context, to);
        }
        if is(of, &ANY_VALUE) && is(outer, &LOG_RECORD) {
            return self.body(number, bytes, context, to);
        }
        let start = to.len();
        let refused = self.rejected.len();
        let written = put_message(number, to, |to| {
            let mut own = own_context(of, bytes, context)?;
            if is(of, &LOG_RECORD) {
                own.left = Some(Rc::new(self.record(bytes, &own)?));
            } else if is(of, &SPAN) {
                let left = self.span(bytes, &own)?;
                own.copies = Rc::new(Copies::of(left.values().map(|(text, left)| (text.as_str(), left.as_deref())))?);
                own.left = Some(Rc::new(left));
            }
            self.message(of, bytes, &own, to)
        });
        let Err(reason) = written else { return Ok(()) };
        // A container of items is refused as a whole; a failure inside an item refuses that item.
        let items = if field.is_item() {
            1
        } else if is(of, &METRIC) {
            points(bytes)?
        } else if [&SCOPE_SPANS, &SCOPE_LOGS, &SCOPE_METRICS].into_iter().any(|one| is(of, one)) {
            count_in_scope(self.signal, bytes)?
        } else if [&RESOURCE_SPANS, &RESOURCE_LOGS, &RESOURCE_METRICS].into_iter().any(|one| is(of, one)) {
            count_in(self.signal, bytes)?
        } else {
            return Err(reason);
        };
        to.truncate(start);
        // This refusal subsumes any nested ones.
        self.rejected.truncate(refused);
        self.rejected.extend((items > 0).then_some((reason, items)));
        Ok(())
    }

    fn attribute(&self, number: u32, pair: &[u8], context: &Context, to: &mut Vec<u8>) -> Result<(), Reason> {
        let (key, value) = value::attribute(pair)?;
        if context.is_resource && (key == "service.name" || key == "host.name") {
            put_bytes(number, pair, to);
            return Ok(());
        }
        let (text, Some(left)) = self.texts(pair, (key, value), context)? else { return Ok(()) };
        if left == text {
            put_bytes(number, pair, to);
            return Ok(());
        }
        if self.signal == Signal::Metrics && !context.is_resource {
            // Series that differ only in this tag would merge, mixing up their totals.
            return Err(UNREADABLE);
        }
        put_message(number, to, |to| {
            put_bytes(1, key.as_bytes(), to);
            put_message(2, to, |any| {
                put_bytes(1, left.as_bytes(), any);
                Ok(())
            })
        })
    }

    /// The text of the attribute or body in these bytes, and that text redacted; `None` if it is removed.
    fn texts<'c>(
        &self,
        bytes: &[u8],
        (key, value): Attribute<'_>,
        context: &'c Context,
    ) -> Result<(Cow<'c, str>, Option<String>), Reason> {
        if let Some(left) = &context.left {
            let (text, left) = left.get(&bytes.as_ptr()).ok_or(UNREADABLE)?;
            return Ok((text.into(), left.as_ref().map(|left| self.payload(left, context)).transpose()?));
        }
        let text = text_of(value)?;
        let left = self.field(key, &text, context)?;
        Ok((text.into(), left))
    }

    /// The redacted text of a field that the rules see on its own; `None` if it is removed.
    fn field(&self, key: &str, text: &str, context: &Context) -> Result<Option<String>, Reason> {
        if self.signal == Signal::Metrics {
            let mut tags = vec![(key.to_owned(), text.to_owned())];
            self.rules.tags(&mut tags);
            if tags.is_empty() && !context.is_resource {
                return Err(UNREADABLE);
            }
            return Ok(tags.pop().map(|(_, text)| text));
        }
        let mut message = context.message();
        message.fields.push((key.to_owned(), text.to_owned()));
        self.rules.message(&mut message)?;
        let Some((_, left)) = message.fields.pop() else { return Ok(None) };
        self.payload(&left, context).map(Some)
    }

    /// Applies the rules to a log record's body and attributes together, because one of them may be a copy of the line
    /// that the others were parsed from.
    fn record(&self, bytes: &[u8], context: &Context) -> Result<Left, Reason> {
        let mut fields = Vec::new();
        let mut cursor = Cursor::new(bytes);
        while let Some((number, field)) = cursor.next()? {
            match (number, field) {
                (5, Value::Bytes(any)) => fields.push((any, (BODY, value::value(any)?))),
                (6, Value::Bytes(pair)) => fields.push((pair, value::attribute(pair)?)),
                _ => (),
            }
        }
        self.together(&fields, context)
    }

    /// Applies the rules to the attributes of a span, its events and its links together, because one of them may be a
    /// copy of the text that the others were parsed from.
    fn span(&self, bytes: &[u8], context: &Context) -> Result<Left, Reason> {
        let mut fields = Vec::new();
        let mut add = |pair| value::attribute(pair).map(|field| fields.push((pair, field)));
        each(bytes, 9, &mut add)?;
        each(bytes, 11, |event| each(event, 3, &mut add))?;
        each(bytes, 13, |link| each(link, 4, &mut add))?;
        self.together(&fields, context)
    }

    /// Applies the rules to fields, each of which comes with its bytes in the request.
    fn together(&self, fields: &[(&[u8], Attribute<'_>)], context: &Context) -> Result<Left, Reason> {
        let texts = fields.iter().map(|(_, (key, value))| Ok(((*key).to_owned(), text_of(*value)?)));
        let message = Message { fields: texts.collect::<Result<_, Reason>>()?, ..context.message() };
        let left = together(self.rules, message)?.map(|((_, text), left)| (text, left));
        Ok(fields.iter().map(|(bytes, _)| bytes.as_ptr()).zip(left).collect())
    }

    /// Redacts free-form text.
    fn payload(&self, text: &str, context: &Context) -> Result<String, Reason> {
        let mut message = Message { payload: text.to_owned(), ..context.message() };
        self.rules.message(&mut message)?;
        Ok(message.payload)
    }

    fn body(&self, number: u32, any: &[u8], context: &Context, to: &mut Vec<u8>) -> Result<(), Reason> {
        let (text, left) = self.texts(any, (BODY, value::value(any)?), context)?;
        match left {
            Some(left) if left == text => put_bytes(number, any, to),
            left => put_message(number, to, |to| {
                put_bytes(1, left.unwrap_or_default().as_bytes(), to);
                Ok::<(), Reason>(())
            })?,
        }
        Ok(())
    }
}

impl Context {
    fn message(&self) -> Message {
        Message { r#type: self.r#type.clone(), logger: self.logger.clone(), ..Message::default() }
    }
}

fn text_of(value: metlog_model::span::Value<'_>) -> Result<String, Reason> {
    let mut text = Vec::new();
    value.write(&mut text).ok_or(UNREADABLE)?;
    String::from_utf8(text).map_err(|_| UNREADABLE)
}

/// True for free-form text, as opposed to identifiers.
fn is_told(of: &'static Kinds, field: &Field) -> bool {
    let named = (is(of, &SPAN) || is(of, &EVENT)) && field.name == "name";
    named || (is(of, &STATUS) && field.name == "message")
}

/// The context for a message's contents.
fn own_context(of: &'static Kinds, bytes: &[u8], outer: &Context) -> Result<Context, Malformed> {
    let mut own = outer.clone();
    own.is_resource = is(of, &RESOURCE);
    let text = |number: u32| {
        let mut text = "";
        let mut cursor = Cursor::new(bytes);
        while let Some((found, field)) = cursor.next()? {
            if found == number {
                text = field.text()?;
            }
        }
        Ok(text.to_owned())
    };
    if is(of, &SPAN) {
        own.r#type = text(5)?;
    } else if is(of, &LOG_RECORD) {
        own.r#type = Some(text(12)?).filter(|name| !name.is_empty()).unwrap_or_else(|| LOG.to_owned());
    } else if is(of, &RESOURCE_SPANS) || is(of, &RESOURCE_LOGS) || is(of, &RESOURCE_METRICS) {
        each(bytes, 1, |resource| {
            each(resource, 1, |pair| {
                if let ("service.name", metlog_model::span::Value::Str(name)) = value::attribute(pair)? {
                    name.clone_into(&mut own.logger);
                }
                Ok(())
            })
        })?;
    }
    Ok(own)
}

/// Copies a field unchanged.
pub(crate) fn copy(number: u32, field: Value<'_>, to: &mut Vec<u8>) {
    match field {
        Value::Varint(value) => put_number(number, value, to),
        Value::Fixed64(value) => put_fixed64(number, value, to),
        Value::Fixed32(value) => put_fixed32(number, value, to),
        Value::Bytes(bytes) => {
            put_varint(u64::from(number) << 3 | 2, to);
            put_varint(bytes.len() as u64, to);
            to.extend_from_slice(bytes);
        }
    }
}
