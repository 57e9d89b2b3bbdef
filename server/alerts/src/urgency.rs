//! How urgent an alert is, which decides the order of notifications and of the lines in a message.
use crate::state::{Phase, Tracked};

/// The levels of urgency. The most urgent level sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    Page,
    Error,
    Warning,
    Info,
}

impl Urgency {
    /// Derives the urgency from an alert's severity. A resolution or a reminder wakes nobody, so it ranks as `Error` at
    /// most.
    pub(crate) fn from_alert(tracked: &Tracked) -> Urgency {
        let is_news = tracked.alert.phase == Phase::Firing && !matches!(tracked.alert.told, Some((Phase::Firing, _)));
        Urgency::from_severity(tracked.severity()).max(if is_news { Urgency::Page } else { Urgency::Error })
    }

    pub(crate) fn from_severity(severity: &str) -> Urgency {
        match severity {
            "page" | "critical" => Urgency::Page,
            "warning" => Urgency::Warning,
            "info" => Urgency::Info,
            _ => Urgency::Error,
        }
    }
}
