//! The chart kind `exceptions`, which lists the exceptions that are new or regressed in the time range.
use super::keys::Keys;
use crate::exceptions::PARAMETER;
use metlog_model::sql::string;

pub(super) const KEYS: &[&str] = &["service"];

/// A list of new and regressed exceptions.
#[derive(Debug, Clone)]
pub struct Exceptions {
    /// The service whose exceptions are listed, or `None` for all services.
    service: Option<String>,
}

impl Exceptions {
    pub(super) fn from_keys(keys: &Keys) -> Exceptions {
        Exceptions { service: keys.get("service").map(str::to_owned) }
    }

    pub(super) fn title(&self) -> String {
        self.service.as_ref().map_or_else(|| "New exceptions".to_owned(), |name| format!("New exceptions of {name}"))
    }

    pub(super) fn sql(&self) -> String {
        let narrowed = self.service.as_ref().map(|name| format!("\nwhere service = {}", string(name)));
        let narrowed = narrowed.unwrap_or_default();
        format!("select service, exception, status, version, id, occurrences\nfrom :{PARAMETER}{narrowed}")
    }
}
