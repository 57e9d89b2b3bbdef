//! Reads documents, alone or after the action lines of `_bulk`, and writes the result of each.
use crate::batch::text_of_body;
use crate::{Batch, Error};
use jiter::{Jiter, Peek};
use serde_json::{Value, json};
use std::fmt::Write;

/// A longer document could outgrow the largest message of a log.
const DOCUMENT_BYTES_MAX: usize = 6 << 20;
/// As in Elasticsearch.
const INDEX_BYTES_MAX: usize = 255;
const ACTIONS: [&str; 4] = ["index", "create", "update", "delete"];

/// Why an item is rejected: its reason in the ledger, and the type and text of its error.
type Refusal = [&'static str; 3];

const UNSUPPORTED: Refusal =
    ["bulk_unsupported_action", "illegal_argument_exception", "documents can only be added, with `index` or `create`"];
const NOT_JSON: Refusal = ["not_json", "document_parsing_exception", "the document is not a JSON object"];
const TOO_LONG: Refusal = ["message_too_long", "illegal_argument_exception", "the document exceeds 6 MiB"];
const BAD_INDEX: Refusal = ["bulk_bad_index", "invalid_index_name_exception", "the index name exceeds 255 bytes"];

/// An action line.
#[derive(Debug, Default)]
struct Action<'b> {
    line: &'b str,
    name: &'static str,
    index: String,
    /// The start of its result.
    head: String,
}

impl<'b> Action<'b> {
    fn read(line: &'b str, index: &str) -> Option<Action<'b>> {
        let mut jiter = Jiter::new(line.as_bytes());
        let mut index = index.to_owned();
        let mut id = String::new();
        let name = jiter.next_object().ok()??;
        let name = ACTIONS.into_iter().find(|known| *known == name)?;
        let kind_of = |key: &str| (key == "_index", key == "_id");
        let mut next = jiter.next_object().ok()?.map(kind_of);
        while let Some((is_index, is_id)) = next {
            let peek = jiter.peek().ok()?;
            let start = jiter.current_index();
            match peek {
                Peek::String if is_index => jiter.known_str().ok()?.clone_into(&mut index),
                _ => jiter.known_skip(peek).ok()?,
            }
            if is_id {
                id = format!("\"_id\":{},", line.get(start..jiter.current_index())?);
            }
            next = jiter.next_key().ok()?.map(kind_of);
        }
        jiter.next_key().ok()?.is_none().then_some(())?;
        jiter.finish().ok()?;
        let head = format!("{{\"{name}\":{{\"_index\":{},{id}", Value::from(index.as_str()));
        Some(Action { line, name, index, head })
    }
}

/// Adds the documents of a `_bulk` request, and returns the response. `index` is for actions that name none.
///
/// # Errors
/// [`Error`]. After an invalid action, documents could not be told from actions.
pub fn read_bulk(body: &[u8], index: &str, batch: &mut Batch<'_>) -> Result<String, Error> {
    let text = text_of_body(body);
    let mut lines = text.lines().zip(1..);
    let mut action = Action::default();
    let mut items = String::new();
    let mut has_errors = false;
    while let Some((line, number)) = lines.find(|(line, _)| !line.trim_ascii().is_empty()) {
        // Most senders repeat one action.
        if line != action.line {
            let expected = "must be an action, such as {\"create\":{}}, and its document the next line";
            let invalid = || Error::Unreadable(format!("line {number} {expected}"));
            action = Action::read(line, index).ok_or_else(invalid)?;
        }
        let document = if action.name == "delete" { "" } else { lines.next().map_or("", |(line, _)| line) };
        items.extend([if items.is_empty() { "" } else { "," }, &action.head]);
        batch.set_response_bytes(items.len());
        let refusal = match action.name {
            "index" | "create" => add(document, &action.index, batch)?,
            _ => refuse(UNSUPPORTED, line, batch)?,
        };
        has_errors |= refusal.is_some();
        match refusal {
            None => items.push_str(r#""status":201,"result":"created"}}"#),
            Some([_, kind, why]) => {
                _ = write!(items, r#""status":400,"error":{{"type":"{kind}","reason":"{why}"}}}}}}"#)
            }
        }
    }
    if items.is_empty() {
        return Err(Error::Unreadable("it is empty".to_owned()));
    }
    // Fluent Bit and Vector search the text for these keys, in this order and without spaces.
    Ok(format!(r#"{{"took":0,"errors":{has_errors},"items":[{items}]}}"#))
}

/// Adds one document, and returns the response's status and body.
///
/// # Errors
/// [`Error`].
pub fn read_document(body: &[u8], index: &str, id: &str, batch: &mut Batch<'_>) -> Result<(u16, Value), Error> {
    let shards = json!({"total": 1, "successful": 1, "failed": 0});
    Ok(match add(&text_of_body(body), index, batch)? {
        None => (201, json!({"_index": index, "_id": id, "_version": 1, "result": "created", "_shards": shards})),
        Some([_, kind, why]) => (400, super::error(400, kind, why)),
    })
}

fn add(document: &str, index: &str, batch: &mut Batch<'_>) -> Result<Option<Refusal>, Error> {
    let refusal = if index.len() > INDEX_BYTES_MAX {
        BAD_INDEX
    } else if document.len() > DOCUMENT_BYTES_MAX {
        TOO_LONG
    } else if batch.document(document, without_date(index))? {
        return Ok(None);
    } else {
        NOT_JSON
    };
    refuse(refusal, document, batch)
}

fn refuse(refusal: Refusal, item: &str, batch: &mut Batch<'_>) -> Result<Option<Refusal>, Error> {
    batch.reject(refusal[0], item).map(|()| Some(refusal))
}

/// The name of an index without the date or version at its end, which would make a new logger every day.
pub(super) fn without_date(index: &str) -> &str {
    let numbers = index.trim_end_matches(|c: char| c.is_ascii_digit() || matches!(c, '.' | '-' | '_')).len();
    let is_start = |at: &usize| {
        let rest = &index[at + 1..];
        let first = rest.split(['-', '_']).next().unwrap_or_default();
        let is_date = first.starts_with("20") && matches!(first.len(), 4 | 6 | 8) && rest.len() >= 6;
        *at > 0 && (is_date || first.contains('.'))
    };
    let mut starts = index[numbers..].match_indices(['-', '_']).map(|(at, _)| numbers + at);
    &index[..starts.find(is_start).unwrap_or(index.len())]
}
