//! Finds the spans, log records and data points that no privacy rule can change, so that their bytes are copied.
use super::messages::{
    ANY_VALUE, EVENT, Field, KEY_VALUE, LOG_RECORD, METRIC, Message as Schema, ProtoType, SPAN, STATUS,
};
use super::proto::{Cursor, Malformed, Value};
use super::{nested, value};
use metlog_model::privacy::{Redactor, TEXT_KEY};
use metlog_model::span;
use metlog_model::span::redact::trace_state_members;

/// The message type that the rules see for a log record without an event name.
pub(super) const LOG: &str = "log";
/// The name under which field rules see a log record's body.
pub(super) const BODY: &str = "body";
/// The name of the protobuf field with a span's or a link's trace state.
pub(super) const TRACE_STATE: &str = "traceState";

/// True if both references are to the same schema.
pub(super) fn is(message: &'static Schema, other: &'static Schema) -> bool {
    std::ptr::eq(message, other)
}

/// True if a string field holds free-form text, such as a span's name, a status message or a trace state.
pub(super) fn is_free_text(schema: &'static Schema, field: &Field) -> bool {
    match field.name {
        "name" => is(schema, &SPAN) || is(schema, &EVENT),
        "message" => is(schema, &STATUS),
        "description" => is(schema, &METRIC),
        "severityText" | TRACE_STATE => true,
        _ => false,
    }
}

/// False if the rules leave an item of this `logger` as it is, and the item has nothing that the rules cannot inspect.
pub(super) fn may_change_item(schema: &'static Schema, item: &[u8], logger: &str, rules: &dyn Redactor) -> bool {
    // These are the types of a log record and a span that lack a name.
    (is(schema, &LOG_RECORD) && rules.may_drop(LOG, logger))
        || (is(schema, &SPAN) && rules.may_drop("", logger))
        || may_change(schema, item, logger, rules).unwrap_or(true)
}

fn may_change(schema: &'static Schema, bytes: &[u8], logger: &str, rules: &dyn Redactor) -> Result<bool, Malformed> {
    let mut cursor = Cursor::new(bytes);
    while let Some((number, field)) = cursor.next()? {
        let Some(known) = schema.fields.iter().find(|known| known.number == number) else { return Ok(true) };
        let is_found = match (known.kind, field) {
            (ProtoType::Message(inner), Value::Bytes(pair)) if is(inner, &KEY_VALUE) => {
                let (key, value) = value::attribute(pair)?;
                may_change_value(key, value, rules)?
            }
            (ProtoType::Message(inner), Value::Bytes(any)) if is(inner, &ANY_VALUE) => {
                may_change_value(BODY, value::value(any)?, rules)?
            }
            (ProtoType::Message(inner), Value::Bytes(bytes)) => may_change(inner, bytes, logger, rules)?,
            (ProtoType::Message(_), _) => true,
            (ProtoType::Text, _) if known.name == TRACE_STATE => {
                trace_state_members(field.text()?).any(|member| rules.may_change_field(TEXT_KEY, member))
            }
            // Any other string may be the item's name, which is its type for the rules.
            (ProtoType::Text, _) => {
                let text = field.text()?;
                rules.may_drop(text, logger) || rules.may_change_field(TEXT_KEY, text)
            }
            _ => false,
        };
        if is_found {
            return Ok(true);
        }
    }
    Ok(false)
}

#[inline]
fn may_change_value(key: &str, value: span::Value<'_>, rules: &dyn Redactor) -> Result<bool, Malformed> {
    Ok(match value {
        span::Value::Str(text) => rules.may_change_field(key, text),
        _ => rules.may_change_field(key, &nested::text(value)?),
    })
}
