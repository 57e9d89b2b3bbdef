//! How urgent an alert is, which decides the order of notifications and of the lines in a message.
use super::state::{Phase, Tracked};

/// The most urgent comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    Page,
    Error,
    Warning,
    Info,
}

impl Urgency {
    /// By the alert's severity. A page's resolution or reminder wakes nobody, and counts as an error.
    pub(super) fn from_alert(tracked: &Tracked) -> Urgency {
        let is_news = tracked.alert.phase == Phase::Firing && !matches!(tracked.alert.told, Some((Phase::Firing, _)));
        Urgency::from_severity(tracked.severity()).max(if is_news { Urgency::Page } else { Urgency::Error })
    }

    pub(super) fn from_severity(severity: &str) -> Urgency {
        match severity {
            "page" | "critical" => Urgency::Page,
            "warning" => Urgency::Warning,
            "info" => Urgency::Info,
            _ => Urgency::Error,
        }
    }
}
