//! Keeps the released paths of items that were renamed or moved to `metlog_reports`. Items are listed one by one, so
//! that everything else stays internal.

pub use crate::{query::ViewError as Fault, request::RequestContext as Visit};
pub use metlog_reports::range::{Micros, Range, Zone};
pub use metlog_reports::saved::Library;

/// The former path of [`crate::request`].
pub mod visit {
    pub use crate::request::{RequestContext as Visit, address, pairs, segment};
}

/// Alerts: reports with a threshold.
pub mod alert {
    pub use metlog_alerts::{Alert, Alerts, Config, NotificationLog, Phase, Rule, RuleError, SavedRules, Seen};
}

/// Human-readable numbers, sizes and times.
pub mod number {
    pub use metlog_reports::number::{bytes, counted, grouped, iso, readable, rounded, short, span};
}

/// The parameters of a report's SQL.
pub mod parameter {
    pub use metlog_reports::parameter::{Filled, Value, fill, names, of_range};
}

/// The time range of a page.
pub mod range {
    pub use metlog_reports::range::{FROM, Micros, QUICK, Range, Zone, moment, timestamp};
}

pub use metlog_read::headers;
