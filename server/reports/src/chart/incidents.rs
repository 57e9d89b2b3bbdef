//! The incidents that have not ended.
use super::keys::Keys;
use crate::incidents::RULE_SQL;
use metlog_model::sql::string;

pub(super) const KEYS: &[&str] = &["cause"];

/// The kind `incidents`.
#[derive(Debug, Clone)]
pub struct Incidents {
    /// `None` for all.
    cause: Option<String>,
}

impl Incidents {
    pub(super) fn from_keys(keys: &Keys) -> Incidents {
        Incidents { cause: keys.get("cause").map(str::to_owned) }
    }

    pub(super) fn title(&self) -> String {
        self.cause.as_ref().map_or_else(|| "Incidents".to_owned(), |name| format!("Incidents caused by {name}"))
    }

    pub(super) fn sql(&self) -> String {
        let narrowed = self.cause.as_ref().map(|name| format!(" and cause = {}", string(name)));
        format!("{RULE_SQL}{}", narrowed.unwrap_or_default())
    }
}
