//! The chart kind `incidents`, which lists the open incidents.
use super::keys::Keys;
use crate::incidents::RULE_SQL;
use metlog_model::sql::string;

pub(super) const KEYS: &[&str] = &["cause"];

/// A list of open incidents.
#[derive(Debug, Clone)]
pub struct Incidents {
    /// The cause whose incidents are listed, or `None` for all causes.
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
