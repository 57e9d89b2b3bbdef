//! Privacy rules for Metlog JSON. A message that rules may change is rewritten in flattened form, and any other is
//! copied.
use super::{Decoder, kind_of, objects};
use metlog_model::privacy::{Redacted, Redactor, may_change_message};
use metlog_model::rows::{MessageRows, Row, Text};
use metlog_wire::Message;
use serde::Serialize;
use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// Buffers that have held a larger datagram are not kept.
const KEPT_BYTES_MAX: usize = 16 << 10;

thread_local! {
    /// A datagram is often one message, for which new buffers would cost more than the decoding.
    static BUFFERS: RefCell<(Decoder, MessageRows)> = RefCell::default();
}

/// Applies the privacy rules to each message of a datagram, and writes the remaining messages one per line.
pub(super) fn redact(datagram: &[u8], rules: &dyn Redactor) -> Redacted {
    if datagram.len() > KEPT_BYTES_MAX {
        return redact_with(datagram, rules, &mut Decoder::default(), &mut MessageRows::default());
    }
    BUFFERS.with_borrow_mut(|(decoder, rows)| redact_with(datagram, rules, decoder, rows))
}

fn redact_with(datagram: &[u8], rules: &dyn Redactor, decoder: &mut Decoder, rows: &mut MessageRows) -> Redacted {
    let mut redacted = Redacted::default();
    let mut lines = Vec::with_capacity(datagram.len() + 1);
    for object in objects(datagram) {
        let written = match decoder.decode(object, rows) {
            // Of several payloads, the rules see only the last, so the others must not be copied. Nor do they see the
            // key of a null.
            Ok(row) if decoder.payloads <= 1 && !decoder.has_nulls && !may_change(&row, rules) => {
                lines.extend_from_slice(object);
                Ok(())
            }
            Ok(row) => rewritten(&row, rules).map(|json| lines.extend_from_slice(&json)),
            Err(refusal) => Err(refusal.reason()),
        };
        match written {
            Ok(()) => lines.push(b'\n'),
            Err(reason) => redacted.rejected.push((reason, 1)),
        }
    }
    redacted.datagram = (!lines.is_empty()).then_some(lines);
    redacted
}

fn may_change(row: &Row<'_>, rules: &dyn Redactor) -> bool {
    let texts = [Text::Type, Text::Logger, Text::Payload].map(|column| row.get(column));
    may_change_message(rules, texts, row.tokens(), row.pairs())
}

/// The row as JSON after the rules. An error is the reason for refusing the message.
fn rewritten(row: &Row<'_>, rules: &dyn Redactor) -> Result<Vec<u8>, &'static str> {
    let mut message = row.to_message(0);
    own_fields_first(row, &mut message);
    rules.message(&mut message)?;
    Ok(as_json(&message, row.timestamp))
}

/// Ensures that a counter or timer still has the same name and rate after the message is rewritten.
///
/// In `{"name": "a", "fields": {"name": "b"}}`, the metric's name is `b`, but the decoder stores `name = a` and
/// `name#2 = b`. Rewriting puts both keys into `fields`, where `a` would become the metric's name. So the two values
/// are swapped.
pub(crate) fn own_fields_first(row: &Row<'_>, message: &mut Message) {
    if kind_of(row).is_none() {
        return;
    }
    // `own_fields` is the range of the fields that came from inside the message's `fields`, such as `name#2` above.
    let own_keys: Vec<String> = message.fields[row.own_fields.clone()].iter().map(|(key, _)| key.clone()).collect();
    for numbered_key in own_keys {
        let Some(name) = numbered_key.strip_suffix("#2") else { continue };
        // `field_value` gives the value that the metric uses: `b` in the example.
        let Some(own_value) = row.field_value(name) else { continue };
        let index_of = |wanted: &str| message.fields.iter().position(|(key, _)| key == wanted);
        if let (Some(first), Some(second)) = (index_of(name), index_of(&numbered_key))
            && let Ok([(_, first_value), (_, second_value)]) = message.fields.get_disjoint_mut([first, second])
            && *first_value != own_value
        {
            std::mem::swap(first_value, second_value);
        }
    }
}

/// The members of a message in Metlog JSON.
#[derive(Serialize)]
struct Object<'m> {
    env_version: &'m str,
    fields: Fields<'m>,
    logger: &'m str,
    metlog_hostname: &'m str,
    metlog_pid: i64,
    payload: &'m str,
    severity: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    timestamp: Option<String>,
    tokens: &'m [String],
    r#type: &'m str,
}

type Fields<'m> = BTreeMap<Cow<'m, str>, &'m str>;

/// Serialises a message as Metlog JSON. `timestamp` is `None` if the message has no time of its own.
pub fn as_json(message: &Message, timestamp: Option<i64>) -> Vec<u8> {
    let mut fields = Fields::new();
    for (index, (key, value)) in message.fields.iter().enumerate() {
        fields.insert(unused_key(key, index, &fields), value);
    }
    let object = Object {
        env_version: &message.env_version,
        fields,
        logger: &message.logger,
        metlog_hostname: &message.hostname,
        metlog_pid: message.pid,
        payload: &message.payload,
        severity: message.severity.number(),
        timestamp: timestamp.map(metlog_model::time::rfc3339),
        tokens: &message.tokens,
        r#type: &message.r#type,
    };
    // Only a map whose keys are not strings could fail.
    serde_json::to_vec(&object).unwrap_or_default()
}

/// Returns `key`, or if `fields` already has that key, `key#2`, `key#3` and so on. After `#9`, the search jumps ahead
/// by the field's `index`, which keeps the search short when one key is repeated many times.
fn unused_key<'k>(key: &'k str, index: usize, fields: &Fields<'_>) -> Cow<'k, str> {
    let mut candidate = Cow::Borrowed(key);
    for number in (2..10).chain(index + 10..) {
        if !fields.contains_key(&*candidate) {
            break;
        }
        candidate = format!("{key}#{number}").into();
    }
    candidate
}
