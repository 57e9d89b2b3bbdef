//! The keys or columns that a user has named for the time, the severity and the text.
use super::columns::Column;
use super::severity::Scale;
use crate::record::Fields;

/// Where a structured line has its columns: keys of JSON or logfmt, with dots for nested ones, or names in a table's
/// header. A line that lacks one is read by the usual keys, and counted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Keys {
    /// That of the time.
    pub time: Option<String>,
    /// That of the severity.
    pub severity: Option<String>,
    /// That of the text, which becomes the payload.
    pub message: Option<String>,
    /// What the severity means if it is a number.
    pub severity_scale: Option<Scale>,
}

impl Keys {
    /// Takes them from settings, by the names `time_key`, `severity_key` and `message_key`.
    pub fn from_settings(mut get: impl FnMut(&'static str) -> Option<String>) -> Keys {
        Keys { time: get("time_key"), severity: get("severity_key"), message: get("message_key"), severity_scale: None }
    }

    /// False if only the usual keys count.
    #[inline(always)]
    pub(super) fn names_any(&self) -> bool {
        self.time.is_some() || self.severity.is_some() || self.message.is_some()
    }

    /// Those that are named, each with its column.
    pub(super) fn named(&self) -> impl Iterator<Item = (&str, Column)> {
        let all = [(&self.time, Column::Time), (&self.severity, Column::Severity), (&self.message, Column::Message)];
        all.into_iter().filter_map(|(key, column)| Some((key.as_deref()?, column)))
    }

    pub(super) fn column_of(&self, key: &str) -> Option<Column> {
        self.named().find(|(named, _)| *named == key).map(|(_, column)| column)
    }

    /// The column of a key, and its rank. A line that has a named key has no `usual` one for that column.
    pub(super) fn choose(&self, key: &str, fields: &Fields, usual: Option<(Column, u8)>) -> Option<(Column, u8)> {
        if !self.names_any() {
            return usual;
        }
        let is_taken = |column: Column| self.named().any(|(key, named)| named == column && fields.get(key).is_some());
        self.column_of(key).map(|column| (column, 0)).or(usual.filter(|(column, _)| !is_taken(*column)))
    }

    /// True if a text may be JSON that has one of them.
    pub(super) fn may_be_in(&self, text: &str) -> bool {
        let has = |name: &str| text.match_indices(name).any(|(at, _)| text[at + name.len()..].starts_with('"'));
        self.named().any(|(key, _)| has(key.rsplit('.').next().unwrap_or(key)))
    }
}
