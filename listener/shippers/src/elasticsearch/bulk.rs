//! Reads Elasticsearch documents, singly or from a `_bulk` request, and builds the response with each document's
//! result. In a `_bulk` request, each document follows an *action* line:
//!
//! ```text
//! {"create":{"_index":"cart"}}
//! {"@timestamp":"2025-03-04T05:06:07Z","message":"paid"}
//! ```
use super::index::logger_of;
use crate::batch::text_of_body;
use crate::{Batch, Error};
use jiter::{Jiter, Peek};
use serde_json::{Value, json};
use std::fmt::Write;

/// The size limit of a document. A longer document could exceed the size limit of a log record.
const DOCUMENT_BYTES_MAX: usize = 6 << 20;
/// The length limit of an index name, as in Elasticsearch.
const INDEX_BYTES_MAX: usize = 255;
const ACTIONS: [&str; 4] = ["index", "create", "update", "delete"];
/// The size limit of the items in a [`Listing::Brief`] response.
const BRIEF_BYTES_MAX: usize = 64 << 10;

/// Why an item is rejected.
#[derive(Debug, Clone, Copy)]
struct ItemError {
    /// The reason, as it is named in the listener's counts of rejected messages.
    reason: &'static str,
    /// Elasticsearch's type of error.
    kind: &'static str,
    message: &'static str,
}

const UNSUPPORTED: ItemError = ItemError {
    reason: "bulk_unsupported_action",
    kind: "illegal_argument_exception",
    message: "documents can only be added, with `index` or `create`",
};
const NOT_JSON: ItemError =
    ItemError { reason: "not_json", kind: "document_parsing_exception", message: "the document is not a JSON object" };
const TOO_LONG: ItemError =
    ItemError { reason: "message_too_long", kind: "illegal_argument_exception", message: "the document exceeds 6 MiB" };
const BAD_INDEX: ItemError = ItemError {
    reason: "bulk_bad_index",
    kind: "invalid_index_name_exception",
    message: "the index name exceeds 255 bytes",
};

/// Which items a response lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listing {
    /// One item for each action. Most senders match items to actions by position.
    Whole,
    /// Only the first items, plus one success if there is any. Fluent Bit looks for nothing more, and resends a request
    /// if the response exceeds its buffer of 512,000 bytes.
    Brief,
}

/// An action line.
#[derive(Debug, Default)]
struct Action<'b> {
    line: &'b str,
    /// One of [`ACTIONS`].
    name: &'static str,
    index: String,
    /// The `_id` member for the action's result, as JSON text. Empty if the action has no ID.
    id: String,
    /// Whether the action has the key `attempts`, which identifies winston-elasticsearch.
    counts_attempts: bool,
}

impl<'b> Action<'b> {
    /// Parses an action line. `index` is the default index. Returns `None` if the line is no valid action.
    fn read(line: &'b str, index: &str) -> Option<Action<'b>> {
        let mut jiter = Jiter::new(line.as_bytes());
        // The first key is the action's name. Its value is an object, of which only `_index` and `_id` are used.
        let name = jiter.next_object().ok()??;
        let name = ACTIONS.into_iter().find(|known| *known == name)?;
        let mut action = Action { line, name, index: index.to_owned(), ..Action::default() };
        // The parser lends each key only until its next call, so the key is classified at once.
        let kind_of = |key: &str| (key == "_index", key == "_id");
        let mut next = jiter.next_object().ok()?.map(kind_of);
        while let Some((is_index, is_id)) = next {
            let peek = jiter.peek().ok()?;
            let start = jiter.current_index();
            match peek {
                Peek::String if is_index => jiter.known_str().ok()?.clone_into(&mut action.index),
                _ => jiter.known_skip(peek).ok()?,
            }
            let value = line.get(start..jiter.current_index())?;
            match peek {
                Peek::String if is_id => action.id = format!("\"_id\":{value},"),
                // Quote a numeric ID, because typed clients expect a string.
                _ if is_id && peek.is_num() => action.id = format!("\"_id\":\"{value}\","),
                _ => (),
            }
            next = jiter.next_key().ok()?.map(kind_of);
        }
        // Elasticsearch 8 ignores further keys after the action.
        while let Some(key) = jiter.next_key().ok()? {
            if ACTIONS.contains(&key) {
                return None;
            }
            action.counts_attempts |= key == "attempts";
            jiter.next_skip().ok()?;
        }
        jiter.finish().ok()?;
        Some(action)
    }
}

/// The index that documents are sent to.
#[derive(Debug)]
struct Index {
    name: String,
    /// The name as a JSON string.
    quoted: String,
    /// The logger for the index's documents, or `None` if the name is too long.
    logger: Option<String>,
}

impl Index {
    fn new(name: &str) -> Index {
        let logger = (name.len() <= INDEX_BYTES_MAX).then(|| logger_of(name));
        Index { name: name.to_owned(), quoted: Value::from(name).to_string(), logger }
    }
}

/// The response to a `_bulk` request, while it is being built.
#[derive(Debug)]
struct Results {
    listing: Listing,
    /// The results so far, as JSON objects with commas between them.
    items: String,
    has_success: bool,
    has_error: bool,
    /// Whether a brief response has reached its size limit.
    is_truncated: bool,
}

impl Results {
    /// Adds the result of one action to the response, such as
    /// `{"create":{"_index":"cart","_id":"7","status":201,"result":"created"}}`.
    fn push(&mut self, action: &Action<'_>, index: &Index, error: Option<ItemError>) {
        let is_first_success = error.is_none() && !self.has_success;
        self.has_success |= error.is_none();
        self.has_error |= error.is_some();
        let bytes = self.items.len() + index.quoted.len() + action.id.len();
        self.is_truncated |= self.listing == Listing::Brief && bytes > BRIEF_BYTES_MAX;
        // A truncated response still lists the first success, but without its ID, which may be long.
        if self.is_truncated && !is_first_success {
            return;
        }
        let comma = if self.items.is_empty() { "" } else { "," };
        let id = if self.is_truncated { "" } else { &action.id };
        self.items.extend([comma, "{\"", action.name, "\":{\"_index\":", &index.quoted, ",", id]);
        match error {
            None => self.items.push_str(r#""status":201,"result":"created"}}"#),
            Some(ItemError { kind, message, .. }) => {
                _ = write!(self.items, r#""status":400,"error":{{"type":"{kind}","reason":"{message}"}}}}}}"#)
            }
        }
    }
}

/// Adds the documents of a `_bulk` request, and returns the response. `index` is the default for actions without one.
///
/// # Errors
/// [`Error`]. An invalid action fails the whole request, because later documents could not be told from actions.
pub fn read_bulk(body: &[u8], index: &str, listing: Listing, batch: &mut Batch<'_>) -> Result<String, Error> {
    let text = text_of_body(body);
    let mut lines = text.lines().zip(1..);
    let mut action = Action::default();
    let mut current_index = Index::new(index);
    let mut results =
        Results { listing, items: String::new(), has_success: false, has_error: false, is_truncated: false };
    while let Some((line, number)) = lines.find(|(line, _)| !line.trim_ascii().is_empty()) {
        // Most senders repeat the same action line, or at least the same index, so parse each only when it changes.
        if line != action.line {
            let expected = "must be an action, such as {\"create\":{}}, and its document the next line";
            let invalid = || Error::Unreadable(format!("line {number} {expected}"));
            action = Action::read(line, index).ok_or_else(invalid)?;
            if !action.id.is_empty() {
                batch.note_id();
            }
            if action.index != current_index.name {
                current_index = Index::new(&action.index);
            }
        }
        // `delete` is the only action that no document follows.
        let document = if action.name == "delete" { "" } else { lines.next().map_or("", |(line, _)| line) };
        batch.set_response_bytes(results.items.len());
        let error = match action.name {
            "index" | "create" => add(document, &current_index, batch)?,
            _ => reject(UNSUPPORTED, line, batch)?,
        };
        results.push(&action, &current_index, error);
    }
    let Results { items, has_success, has_error, .. } = results;
    if !has_success && !has_error {
        return Err(Error::Unreadable("it is empty".to_owned()));
    }
    // Hide partial errors from winston-elasticsearch, which would resend the accepted documents too, 400 times.
    let has_errors = has_error && !(has_success && action.counts_attempts);
    // Fluent Bit and Vector search the text for these keys, in this order and without spaces.
    Ok(format!(r#"{{"took":0,"errors":{has_errors},"items":[{items}]}}"#))
}

/// Adds one document, and returns the response's status and body.
///
/// # Errors
/// [`Error`].
pub fn read_document(body: &[u8], index: &str, id: &str, batch: &mut Batch<'_>) -> Result<(u16, Value), Error> {
    if !id.is_empty() {
        batch.note_id();
    }
    let shards = json!({"total": 1, "successful": 1, "failed": 0});
    Ok(match add(&text_of_body(body), &Index::new(index), batch)? {
        None => (201, json!({"_index": index, "_id": id, "_version": 1, "result": "created", "_shards": shards})),
        Some(error) => (400, super::error(400, error.kind, error.message)),
    })
}

/// Adds a document to the batch, and returns `None`. If the document is invalid, counts it as rejected and returns the
/// reason. An `Err` refuses the whole request.
fn add(document: &str, index: &Index, batch: &mut Batch<'_>) -> Result<Option<ItemError>, Error> {
    let error = match &index.logger {
        None => BAD_INDEX,
        Some(_) if document.len() > DOCUMENT_BYTES_MAX => TOO_LONG,
        Some(logger) => {
            let is_added = batch.document(document, logger)?;
            if is_added {
                return Ok(None);
            }
            NOT_JSON
        }
    };
    reject(error, document, batch)
}

/// Counts an item as rejected, and returns the error for its result.
fn reject(error: ItemError, item: &str, batch: &mut Batch<'_>) -> Result<Option<ItemError>, Error> {
    batch.reject(error.reason, item)?;
    Ok(Some(error))
}
