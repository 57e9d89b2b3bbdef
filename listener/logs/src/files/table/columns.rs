//! Appends records to the columns that a query reads.
use super::redaction::{Redact, Redaction, WantedParts};
use crate::parse::Parsed;
use crate::record::{Fields, Record};
use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::TimestampMicrosecondType;
use arrow::error::ArrowError;
use metlog_model::rows::{MessageRows, Text};
use metlog_model::table::Table;
use metlog_model::time::{TIMESTAMP_END, TIMESTAMP_MIN};
use metlog_model::wire::Severity;
use metlog_model::wire::message::ENV_VERSION_WIRE;
use regex::Regex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The columns of text, by their names in the table.
const TEXTS: [(&str, Text); 5] = [
    ("type", Text::Type),
    ("logger", Text::Logger),
    ("hostname", Text::Hostname),
    ("payload", Text::Payload),
    ("env_version", Text::EnvVersion),
];

/// The messages that a scan needs, and which parts of them.
pub(super) struct Selection {
    /// The indexes of the columns that the scan returns, and the columns of text among them.
    columns: Vec<usize>,
    texts: Vec<Text>,
    has_tokens: bool,
    wanted: WantedParts,
    /// The host name for messages that state none.
    own_hostname: String,
    /// The privacy rules, if any.
    pub redaction: Option<Arc<dyn Redaction>>,
    /// If set, only the messages whose payload matches become rows. It is never set together with `redaction`.
    pub search: Option<Regex>,
}

impl Selection {
    /// Selects the `columns` with these indexes. Of the column `fields`, only `keys` are needed; `None` means all keys.
    pub(super) fn new(columns: &[usize], keys: Option<&BTreeSet<String>>, own_hostname: &str) -> Selection {
        let schema = Table::Messages.schema();
        let has = |name: &str| schema.index_of(name).is_ok_and(|at| columns.contains(&at));
        // Keep all fields if a name like `key#2` is wanted: a repeated key's number depends on the other fields.
        let keys = match keys {
            _ if !has("fields") => Some(Vec::new()),
            Some(keys) if !keys.iter().any(|key| key.contains('#')) => Some(keys.iter().cloned().collect()),
            _ => None,
        };
        Selection {
            columns: columns.to_vec(),
            texts: TEXTS.into_iter().filter(|(name, _)| has(name)).map(|(_, text)| text).collect(),
            has_tokens: has("tokens"),
            wanted: WantedParts { payload: has("payload"), keys },
            own_hostname: own_hostname.to_owned(),
            redaction: None,
            search: None,
        }
    }
}

/// Collects the rows of consecutive messages. A row's `received_at` is the index of its message among them.
pub(super) struct Collector<'c> {
    selection: &'c Selection,
    rows: &'c mut MessageRows,
    redact: Option<Redact<'c>>,
    /// The number of messages so far, including those without a row.
    pub messages: i64,
    /// The number of messages whose time the table cannot hold.
    pub rejected: u64,
    /// How many messages the privacy rules have refused, by reason.
    pub refused: BTreeMap<&'static str, u64>,
}

impl<'c> Collector<'c> {
    /// `rows` only lends its buffers, and must be empty.
    pub(super) fn new(selection: &'c Selection, rows: &'c mut MessageRows) -> Collector<'c> {
        let redact = selection.redaction.as_ref().map(|redaction| redaction.start(&selection.wanted));
        Collector { selection, rows, redact, messages: 0, rejected: 0, refused: BTreeMap::new() }
    }

    /// Adds the row of a message, if it is selected and a listener would store it.
    pub(super) fn push(&mut self, parsed: Parsed<'_>) {
        if let Parsed::Text(record) | Parsed::Json(record, _) = parsed {
            self.push_record(record);
        }
        self.messages += 1;
    }

    fn push_record(&mut self, record: &Record) {
        if !(TIMESTAMP_MIN..TIMESTAMP_END).contains(&record.timestamp) {
            self.rejected += 1;
            return;
        }
        if self.selection.search.as_ref().is_some_and(|search| !search.is_match(&record.payload)) {
            return;
        }
        let redacted = match &mut self.redact {
            Some(redact) => redact(record),
            None => Ok(None),
        };
        // The privacy rules leave the message as it is, rewrite it, or refuse it.
        match redacted {
            Ok(None) => self.push_row(record, &record.payload, &record.tokens, &record.fields),
            Ok(Some(message)) => self.push_row(record, &message.payload, &message.tokens, &message.fields.into()),
            Err(reason) => *self.refused.entry(reason).or_default() += 1,
        }
    }

    /// Adds the record's row, with the given parts in place of its own.
    fn push_row(&mut self, record: &Record, payload: &str, tokens: &[String], fields: &Fields) {
        let Selection { texts, has_tokens, wanted, own_hostname, .. } = self.selection;
        let mut row = self.rows.begin();
        row.timestamp = Some(record.timestamp);
        row.severity = Severity::new(record.severity).unwrap_or_default();
        row.pid = record.pid.unwrap_or(0);
        for &column in texts {
            let text = match column {
                Text::Type => record.r#type.as_str(),
                Text::Logger => &record.logger,
                Text::Hostname => record.hostname.as_deref().unwrap_or(own_hostname),
                Text::Payload => payload,
                Text::EnvVersion => record.env_version.as_deref().unwrap_or(ENV_VERSION_WIRE),
            };
            row.text(column, text);
        }
        if *has_tokens {
            for token in tokens {
                row.token(token);
            }
        }
        match &wanted.keys {
            None => {
                for (key, value) in fields.iter() {
                    row.field(key, value);
                }
            }
            Some(keys) => {
                for key in keys {
                    if let Some(value) = fields.get(key) {
                        row.field(key, value);
                    }
                }
            }
        }
        row.commit(self.messages);
    }

    /// Takes the collected rows as a batch of the selected columns.
    pub(super) fn finish(&mut self) -> Result<RecordBatch, ArrowError> {
        self.rows.finish()?.project(&self.selection.columns)
    }
}

/// Makes `received_at` count from `start`, the time of a collector's first message. Each message of a scan is thus 1 µs
/// later than the one before, so that queries can sort lines as they were written.
pub(crate) fn received_from(start: i64, rows: RecordBatch) -> Result<RecordBatch, ArrowError> {
    let schema = rows.schema();
    let Some((at, field)) = schema.column_with_name("received_at") else { return Ok(rows) };
    let indexes = rows.column(at).as_primitive::<TimestampMicrosecondType>();
    let times = indexes.unary::<_, TimestampMicrosecondType>(|index| start + index);
    let mut columns = rows.columns().to_vec();
    columns[at] = Arc::new(times.with_data_type(field.data_type().clone()));
    RecordBatch::try_new(schema, columns)
}
