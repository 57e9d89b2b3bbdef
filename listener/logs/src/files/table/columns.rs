//! Appends records to the columns that a query reads.
use crate::parse::Parsed;
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use metlog_model::rows::{MessageRows, Text};
use metlog_model::table::Table;
use metlog_model::time::{TIMESTAMP_END, TIMESTAMP_MIN};
use metlog_model::wire::Severity;
use metlog_model::wire::message::ENV_VERSION_WIRE;
use std::collections::BTreeSet;

const TEXTS: [(&str, Text); 5] = [
    ("type", Text::Type),
    ("logger", Text::Logger),
    ("hostname", Text::Hostname),
    ("payload", Text::Payload),
    ("env_version", Text::EnvVersion),
];

/// The parts of the messages that a scan needs.
pub struct Selection {
    columns: Vec<usize>,
    texts: Vec<Text>,
    has_tokens: bool,
    /// The keys of the fields to keep, or `None` for all fields.
    keys: Option<Vec<String>>,
    own_hostname: String,
}

impl Selection {
    pub fn new(columns: &[usize], keys: Option<&BTreeSet<String>>, own_hostname: &str) -> Selection {
        let schema = Table::Messages.schema();
        let has = |name: &str| schema.index_of(name).is_ok_and(|at| columns.contains(&at));
        // Keep all fields if a name like `key#2` is wanted: a repeated key's number depends on the other fields.
        let keys = keys.filter(|keys| !keys.iter().any(|key| key.contains('#')));
        Selection {
            columns: columns.to_vec(),
            texts: TEXTS.into_iter().filter(|(name, _)| has(name)).map(|(_, text)| text).collect(),
            has_tokens: has("tokens"),
            keys: if has("fields") { keys.map(|keys| keys.iter().cloned().collect()) } else { Some(Vec::new()) },
            own_hostname: own_hostname.to_owned(),
        }
    }

    /// Adds the row of a message, without its time of receipt. Returns false if a listener would reject the message.
    pub fn push(&self, parsed: Parsed<'_>, rows: &mut MessageRows) -> bool {
        let (Parsed::Text(record) | Parsed::Json(record, _)) = parsed else { return true };
        if !(TIMESTAMP_MIN..TIMESTAMP_END).contains(&record.timestamp) {
            return false;
        }
        let mut row = rows.begin();
        row.timestamp = Some(record.timestamp);
        row.severity = Severity::new(record.severity).unwrap_or_default();
        row.pid = record.pid.unwrap_or(0);
        for &column in &self.texts {
            let text = match column {
                Text::Type => record.r#type.as_str(),
                Text::Logger => &record.logger,
                Text::Hostname => record.hostname.as_deref().unwrap_or(&self.own_hostname),
                Text::Payload => &record.payload,
                Text::EnvVersion => record.env_version.as_deref().unwrap_or(ENV_VERSION_WIRE),
            };
            row.text(column, text);
        }
        if self.has_tokens {
            for token in &record.tokens {
                row.token(token);
            }
        }
        match &self.keys {
            None => {
                for (key, value) in record.fields.iter() {
                    row.field(key, value);
                }
            }
            Some(keys) => {
                for key in keys {
                    if let Some(value) = record.fields.get(key) {
                        row.field(key, value);
                    }
                }
            }
        }
        row.commit(0);
        true
    }

    /// Takes the collected rows as a batch of the selected columns.
    pub fn finish(&self, rows: &mut MessageRows) -> Result<RecordBatch, ArrowError> {
        rows.finish()?.project(&self.columns)
    }
}
