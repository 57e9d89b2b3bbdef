//! The keys or columns that a user has named for the time, the severity, the text and the type.
use super::columns::Column;
use super::severity::Scale;
use crate::record::Fields;

/// The user's names for the parts of a structured line: keys of JSON or logfmt, with dots for nested keys, or names in
/// a table's header. A line that lacks a named key is read by the usual keys, and counted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Keys {
    /// The key of the time.
    pub time: Option<String>,
    /// The key of the severity.
    pub severity: Option<String>,
    /// The key of the text, which becomes the payload.
    pub message: Option<String>,
    /// The key of the type. No key is the usual one for it.
    pub r#type: Option<String>,
    /// The scale on which a numeric severity is read.
    pub severity_scale: Option<Scale>,
}

impl Keys {
    /// Reads the keys from the settings `time_key`, `severity_key`, `message_key` and `type_key`.
    pub fn from_settings(mut get: impl FnMut(&'static str) -> Option<String>) -> Keys {
        Keys {
            time: get("time_key"),
            severity: get("severity_key"),
            message: get("message_key"),
            r#type: get("type_key"),
            severity_scale: None,
        }
    }

    /// Whether the user has named any key.
    #[inline(always)]
    pub(super) fn names_any(&self) -> bool {
        self.time.is_some() || self.severity.is_some() || self.message.is_some() || self.r#type.is_some()
    }

    /// The keys that the user has named, each with its column.
    pub(super) fn named(&self) -> impl Iterator<Item = (&str, Column)> {
        let all = [
            (&self.time, Column::Time),
            (&self.severity, Column::Severity),
            (&self.message, Column::Message),
            (&self.r#type, Column::Type),
        ];
        all.into_iter().filter_map(|(key, column)| Some((key.as_deref()?, column)))
    }

    pub(super) fn column_of(&self, key: &str) -> Option<Column> {
        self.named().find(|(named, _)| *named == key).map(|(_, column)| column)
    }

    /// The column and rank of `key`. If the line has the user's key for a column, the `usual` keys for that column are
    /// ignored.
    pub(super) fn choose(&self, key: &str, fields: &Fields, usual: Option<(Column, u8)>) -> Option<(Column, u8)> {
        if !self.names_any() {
            return usual;
        }
        let is_taken = |column: Column| self.named().any(|(key, named)| named == column && fields.get(key).is_some());
        match self.column_of(key) {
            // Rank 0 wins over all others.
            Some(column) => Some((column, 0)),
            None => usual.filter(|(column, _)| !is_taken(*column)),
        }
    }

    /// A quick check of whether the text may be JSON that has one of the named keys.
    pub(super) fn may_be_in(&self, text: &str) -> bool {
        let has = |name: &str| text.match_indices(name).any(|(at, _)| text[at + name.len()..].starts_with('"'));
        self.named().any(|(key, _)| has(key.rsplit('.').next().unwrap_or(key)))
    }
}
