//! Applies the rules for series to the counters and timers in Metlog JSON. All other messages are copied.
use crate::metlog_json::{Decoder, as_json, objects, own_fields_first, statistic, tags};
use crate::series::{Edited, Editor, Fate};
use crate::statsd::canonical;
use memchr::memmem::find;
use metlog_model::rows::{MessageRows, Row};

/// Edits a datagram. `None` if it stays as it is.
pub(super) fn edit_series(datagram: &[u8], editor: Editor<'_>) -> Option<Edited> {
    if !may_have_statistic(datagram) {
        return None;
    }

    let mut decoder = Decoder::default();
    let mut rows = MessageRows::default();
    let mut edited = Edited::default();
    let mut lines = Vec::with_capacity(datagram.len() + 1);
    let mut is_changed = false;
    for object in objects(datagram) {
        let row = if may_have_statistic(object) { decoder.decode(object, &mut rows).ok() } else { None };
        let fate = row.as_ref().and_then(|row| {
            let found = statistic(row)?.ok()?;
            Some(editor.judge_value(found.name.as_bytes(), found.kind, tags(row, editor.json_tags).as_bytes()))
        });
        is_changed |= fate.as_ref().is_some_and(|fate| *fate != Fate::Keep);

        match (fate, &row) {
            (Some(Fate::Drop(rule)), _) => {
                edited.count_dropped(rule, 1);
                continue;
            }
            (Some(Fate::Remove(keys)), Some(row)) => lines.extend(without_tags(row, editor.json_tags, &keys)),
            _ => lines.extend_from_slice(object),
        }
        lines.push(b'\n');
    }
    is_changed.then(|| edited.leaving(lines))
}

/// False if the text has no message of the type `counter` or `timer`, not even with escaped letters.
fn may_have_statistic(text: &[u8]) -> bool {
    ["counter", "timer", "\\u00"].iter().any(|word| find(text, word.as_bytes()).is_some())
}

/// The message as JSON, in which the fields that would become the `removed` tags are empty. An empty field makes no tag,
/// whereas a missing `hostname` would make one of the message's host.
fn without_tags(row: &Row<'_>, json_tags: &[String], removed: &[String]) -> Vec<u8> {
    let mut message = row.to_message(0);
    own_fields_first(row, &mut message);

    let is_removed = |field: &str| {
        canonical(b"_", field.as_bytes()).is_ok_and(|(_, tags)| tags.iter().any(|(key, _)| removed.contains(key)))
    };
    // The metric needs its name and its rate.
    for field in json_tags.iter().filter(|field| !["name", "rate"].contains(&field.as_str()) && is_removed(field)) {
        message.fields.retain(|(key, _)| key != field);
        message.fields.push((field.clone(), String::new()));
    }
    as_json(&message, row.timestamp)
}
