//! Splits a batch's messages into *documents*, encodes them and computes their UUIDs. A document is the JSON array of
//! messages that one request carries.
//!
//! Invariant: the same batch and configuration always produce the same documents.
use super::config::Config;
use crate::Batch;
use arrow::array::{AsArray, Int32Array, Int64Array, ListArray, MapArray, RecordBatch, StringArray};
use arrow::datatypes::{Int32Type, Int64Type, TimestampMicrosecondType};
use metlog_model::streams::FieldsColumn;
use metlog_model::table::Table;
use metlog_model::time::rfc3339;
use std::collections::HashMap;
use std::io::Write;
use std::sync::Arc;
use uuid::Uuid;

/// The messages for one request. All have the same logger and type, if the URL contains those placeholders.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Document {
    /// The messages' logger, or empty if the URL has no `{logger}`.
    pub logger: String,
    /// The messages' type, or empty if the URL has no `{type}`.
    pub r#type: String,
    /// For each message, the index of its record batch and its row there, in arrival order.
    pub rows: Vec<(usize, usize)>,
}

impl Document {
    /// Splits the document in half; `None` for a single message.
    pub(super) fn halves(&self) -> Option<[Document; 2]> {
        let (first, second) = self.rows.split_at_checked(self.rows.len().div_ceil(2))?;
        let half = |rows: &[_]| Document { rows: rows.to_vec(), ..self.clone() };
        if second.is_empty() { None } else { Some([half(first), half(second)]) }
    }
}

/// The documents of a batch, in the order of their first messages.
pub(super) fn documents(batch: &Batch, columns: &[Columns], config: &Config) -> Vec<Document> {
    let mut documents: Vec<Document> = Vec::new();
    // For each logger and type, the index of the document that is being filled.
    let mut open_documents: HashMap<(&str, &str), usize> = HashMap::new();
    for (part, (rows, columns)) in batch.rows[Table::Messages].iter().zip(columns).enumerate() {
        for row in 0..rows.num_rows() {
            let logger = if config.url.has_logger() { columns.logger.value(row) } else { "" };
            let r#type = if config.url.has_type() { columns.r#type.value(row) } else { "" };
            let next_index = documents.len();
            let index = open_documents.entry((logger, r#type)).or_insert(next_index);
            // Start a document if this logger and type have none yet, or theirs is full.
            if documents.get(*index).is_none_or(|document| document.rows.len() >= config.batch_messages) {
                *index = next_index;
                documents.push(Document { logger: logger.to_owned(), r#type: r#type.to_owned(), rows: Vec::new() });
            }
            documents[*index].rows.push((part, row));
        }
    }
    documents.into_iter().flat_map(|document| split_by_shared_bytes(document, columns, config.batch_bytes)).collect()
}

/// Halves a document for as long as its shared fields alone exceed `bytes_max`. The sink would halve such a document
/// anyway, but only after encoding a copy of those fields for each message.
fn split_by_shared_bytes(document: Document, columns: &[Columns], bytes_max: usize) -> Vec<Document> {
    let bytes: usize = document.rows.iter().map(|(part, row)| columns[*part].shared_bytes(*row)).sum();
    if bytes > bytes_max
        && let Some(halves) = document.halves()
    {
        return halves.into_iter().flat_map(|half| split_by_shared_bytes(half, columns, bytes_max)).collect();
    }
    vec![document]
}

/// A document's UUID. It is derived from the listener, the segment, the first row's position and the body, so it is
/// unique but stable across retries.
pub(super) fn uuid(batch: &Batch, document: &Document, body: &[u8]) -> Uuid {
    let (part, row) = document.rows.first().copied().unwrap_or_default();
    let first_row = batch.rows[Table::Messages].iter().take(part).map(RecordBatch::num_rows).sum::<usize>() + row;
    let mut name = format!("{}\0{}\0{first_row}\0", batch.listener, batch.segment).into_bytes();
    name.extend_from_slice(body);
    Uuid::new_v5(&Uuid::NAMESPACE_OID, &name)
}

/// The typed columns of one record batch of `messages`.
#[derive(Debug, Clone)]
pub(super) struct Columns {
    timestamp: Arc<[i64]>,
    r#type: StringArray,
    logger: StringArray,
    severity: Int32Array,
    hostname: StringArray,
    pid: Int64Array,
    tokens: ListArray,
    payload: StringArray,
    fields: MapArray,
    /// The sets of fields that rows share, and each row's index among them.
    shared: Option<(MapArray, Vec<u32>)>,
    env_version: StringArray,
}

impl Columns {
    /// The columns of a `messages` batch; `None` if one is missing or has the wrong type, which would be a bug.
    pub(super) fn from_rows(rows: &RecordBatch) -> Option<Columns> {
        let text = |name| Some(rows.column_by_name(name)?.as_string_opt::<i32>()?.clone());
        let fields = FieldsColumn::of(rows.column_by_name("fields")?)?;
        Some(Columns {
            timestamp: rows.column_by_name("timestamp")?.as_primitive_opt::<TimestampMicrosecondType>()?.values()[..]
                .into(),
            r#type: text("type")?,
            logger: text("logger")?,
            severity: rows.column_by_name("severity")?.as_primitive_opt::<Int32Type>()?.clone(),
            hostname: text("hostname")?,
            pid: rows.column_by_name("pid")?.as_primitive_opt::<Int64Type>()?.clone(),
            tokens: rows.column_by_name("tokens")?.as_list_opt::<i32>()?.clone(),
            payload: text("payload")?,
            fields: fields.own.clone(),
            shared: fields.shared.map(|shared| (shared.streams.clone(), shared.of_rows.to_vec())),
            env_version: text("env_version")?,
        })
    }

    /// The keys and values that a row shares with other rows.
    fn shared_fields(&self, row: usize) -> impl Iterator<Item = (&str, &str)> {
        self.shared.iter().flat_map(move |(streams, of_rows)| pairs(streams, of_rows[row] as usize))
    }

    fn shared_bytes(&self, row: usize) -> usize {
        self.shared_fields(row).map(|(key, value)| key.len() + value.len()).sum()
    }
}

/// The keys and values of the map at index `at`.
fn pairs(maps: &MapArray, at: usize) -> impl Iterator<Item = (&str, &str)> {
    let keys = maps.keys().as_string::<i32>();
    let values = maps.values().as_string::<i32>();
    let offsets = maps.value_offsets();
    (offsets[at] as usize..offsets[at + 1] as usize).map(move |entry| (keys.value(entry), values.value(entry)))
}

/// Encodes a document as a JSON array of Metlog 0.8 messages, with the extra key `tokens`.
pub(super) fn body(document: &Document, columns: &[Columns]) -> serde_json::Result<Vec<u8>> {
    let mut json = Vec::with_capacity(document.rows.len() * 512);
    for (index, (part, row)) in document.rows.iter().enumerate() {
        json.push(if index == 0 { b'[' } else { b',' });
        message(&mut json, &columns[*part], *row)?;
    }
    json.push(b']');
    Ok(json)
}

fn message(json: &mut Vec<u8>, columns: &Columns, row: usize) -> serde_json::Result<()> {
    write_string(json, "{\"type\":", columns.r#type.value(row))?;
    write_string(json, ",\"timestamp\":", &rfc3339(columns.timestamp[row]))?;
    write_string(json, ",\"logger\":", columns.logger.value(row))?;
    let _ = write!(json, ",\"severity\":{}", columns.severity.value(row));
    write_string(json, ",\"payload\":", columns.payload.value(row))?;
    json.extend_from_slice(b",\"fields\":{");
    for (index, (key, value)) in pairs(&columns.fields, row).chain(columns.shared_fields(row)).enumerate() {
        write_string(json, if index == 0 { "" } else { "," }, key)?;
        write_string(json, ":", value)?;
    }
    write_string(json, "},\"env_version\":", columns.env_version.value(row))?;
    let _ = write!(json, ",\"metlog_pid\":{}", columns.pid.value(row));
    write_string(json, ",\"metlog_hostname\":", columns.hostname.value(row))?;
    json.extend_from_slice(b",\"tokens\":[");
    let tokens = columns.tokens.value(row);
    for (index, token) in tokens.as_string::<i32>().iter().flatten().enumerate() {
        write_string(json, if index == 0 { "" } else { "," }, token)?;
    }
    json.extend_from_slice(b"]}");
    Ok(())
}

/// Appends `before` as it is, and then `text` as a JSON string.
fn write_string(json: &mut Vec<u8>, before: &str, text: &str) -> serde_json::Result<()> {
    json.extend_from_slice(before.as_bytes());
    serde_json::to_writer(json, text)
}
