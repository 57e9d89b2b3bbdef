//! How each message of a sample was read, for whoever makes a plan of it.
use crate::parse::columns::Numbered;
use crate::parse::head::Head;
use crate::parse::time::Stamp;
use crate::record::Fields;

#[derive(Debug, Default)]
pub struct Observed {
    /// The start of its first line.
    pub line: String,
    pub head: Option<Head>,
    /// What users call its format.
    pub format: &'static str,
    /// Only what it states itself.
    pub time: Option<Stamp>,
    pub severity: Option<u8>,
    pub number: Option<Numbered>,
    pub is_in_container: bool,
    /// `None` unless it has keys or columns.
    pub keyed: Option<Keyed>,
    /// Each `key=TIME` of a line of text that has no other time.
    pub pairs: Option<Keyed>,
}

/// A structured line.
#[derive(Debug, Default)]
pub struct Keyed {
    /// All of them, including those that became columns.
    pub fields: Fields,
    pub time_key: Option<String>,
    pub severity_key: Option<String>,
    pub message_key: Option<String>,
    pub has_message: bool,
}
