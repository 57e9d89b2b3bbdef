//! Records how each message of a sample was parsed. `survey` makes a log's plan from these records.
use crate::parse::columns::Numbered;
use crate::parse::head::Head;
use crate::parse::time::Stamp;
use crate::record::Fields;

/// How one message was parsed.
#[derive(Debug, Default)]
pub(crate) struct Observed {
    /// The start of the message's first line.
    pub line: String,
    pub head: Option<Head>,
    /// The user-facing name of the message's format.
    pub format: &'static str,
    /// The time in the message itself, never an inherited one. The same holds for `severity`.
    pub time: Option<Stamp>,
    pub severity: Option<u8>,
    /// Whether the message has a time of day without a date, even if the plan does not use such times.
    pub has_clock: bool,
    pub number: Option<Numbered>,
    pub is_in_container: bool,
    /// `None` unless the message is a structured line or a row of a table.
    pub keyed: Option<Keyed>,
    /// The `key=TIME` pairs of a text line that has no other time.
    pub pairs: Option<Keyed>,
}

/// The fields of a structured line, and the keys that supplied its columns.
#[derive(Debug, Default)]
pub(crate) struct Keyed {
    /// All fields of the line, including the fields that became columns.
    pub fields: Fields,
    pub time_key: Option<String>,
    pub severity_key: Option<String>,
    pub message_key: Option<String>,
    pub has_message: bool,
}
