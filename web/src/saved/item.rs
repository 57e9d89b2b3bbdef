//! A saved report or dashboard: TOML whose first line is a comment that records its origin.
use super::{Error, TEXT_BYTES_MAX};
use crate::range::Micros;
use metlog_query::Permissions;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Starts the first line. As a comment, it leaves the file valid in `web.reports`.
const HEADER: &str = "# saved by ";

/// What an item is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    Report,
    Dashboard,
}

impl Kind {
    /// Its directory in the warehouse, and its path in URLs.
    pub(crate) fn plural(self) -> &'static str {
        match self {
            Kind::Report => "reports",
            Kind::Dashboard => "dashboards",
        }
    }
}

/// Who an item belongs to. The server sets it, never a form.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// Who saved it last; `None` on a server without users.
    pub(crate) author: Option<String>,
    /// The loggers of the user who created it; `None` means all.
    pub(crate) loggers: Option<BTreeSet<String>>,
}

impl Origin {
    /// The file that holds this text.
    pub(super) fn file(&self, text: &str) -> Result<String, Error> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(Error::TooLarge(text.len()));
        }
        Ok(format!("{HEADER}{}\n{text}", serde_json::json!(self)))
    }

    /// The origin and the text of a file.
    pub(super) fn split(file: &[u8]) -> Result<(Origin, String), Damage> {
        let file = std::str::from_utf8(file).map_err(|_| Damage::NotText)?;
        let (header, text) = file.strip_prefix(HEADER).and_then(|rest| rest.split_once('\n')).ok_or(Damage::Header)?;
        Ok((serde_json::from_str(header).map_err(|_| Damage::Header)?, text.to_owned()))
    }
}

/// Why an item has no text.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(crate) enum Damage {
    #[error("is not UTF-8 text")]
    NotText,
    #[error("its first line does not say who saved it")]
    Header,
    #[error("is too large")]
    TooLarge,
    #[error("cannot be read: {0}")]
    Unreadable(String),
}

/// The current version of a report or dashboard.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Item {
    /// Its name in URLs, which stays the same when its title changes.
    pub(crate) name: String,
    pub(crate) version: u64,
    pub(crate) saved_at: Micros,
    /// That of a damaged item has all loggers, so only unrestricted users can change it or see its alert.
    pub(crate) origin: Origin,
    pub(crate) text: Result<String, Damage>,
}

impl Item {
    pub(crate) fn can_be_changed_by(&self, user: &Permissions) -> bool {
        user.can_edit() && user.covers(self.origin.loggers.as_ref())
    }
}
