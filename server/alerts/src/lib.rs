//! Evaluates alert rules periodically, and sends their alerts to *receivers*, such as webhooks or Slack channels.
//!
//! A *rule* is a report (a saved query) with a threshold. A row of its result that crosses the threshold is a *breach*,
//! and raises an alert. The web UI shows the alerts too.
//!
//! The pure parts take the time as an argument:
//!
//! - `definition` makes a `rule` and its `details` from a report's `[alert]` table.
//! - `window` chooses the time range that a rule reads, and `instances` finds the threshold breaches in the rows.
//! - `template` fills in the labels and annotations of each alert.
//! - `units` finds the unit of the value.
//! - `state` decides which alerts are pending, firing or resolved.
//! - `payload` formats alerts for each kind of receiver, and `listing` for Prometheus's API.
//!
//! The background tasks in `runner` drive the rest:
//!
//! - `evaluation` runs the rules according to the `schedule`. `saved` adds the rules that users saved.
//! - `notify` sends each `receiver` the alerts that are due, unless a `silence` holds them back.
//! - `route` names a rule's receivers, and `pacing` spaces the requests to each receiver.
//! - `recording` stores the results of recording rules, and the metric `ALERTS`.
//! - `erasure` clears the history after rows were erased.
//!
//! # Invariants
//!
//! - An alert is recorded in the state file before it is sent. It is resent, even after a restart, until the receiver
//!   accepts it or refuses it permanently.
//! - An alert resolves with the same labels, and at the same receiver, as it fired.
//! - A rule that cannot be read or evaluated raises an alert about that. The rule's other alerts stay unchanged.
//! - A result that may lack rows, as when a host does not respond, resolves nothing, and fires only alerts that the
//!   missing rows could not undo.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod pacing;
mod payload;
mod receiver;
mod route;
mod rule;
mod rules;
mod runner;
mod saved;
mod state;
mod template;
#[cfg(test)]
mod tests;
mod urgency;

pub use receiver::{DEFAULT_RECEIVER, ReceiverConfig, ReceiverKind, ReceiverStatus, Receivers, UnusableReceiver};
pub use route::Route;
pub use rule::definition::Definition;
pub use rule::details::Details;
pub use rule::instances::{Evaluation, EvaluationError, Labels, compared_column, instances, shortened, values};
pub use rule::units::{compared_value, implied_unit, value_in_unit};
pub use rule::{Rule, RuleError};
pub use rules::{RULES_MAX, Rules, read_folder};
pub use runner::erasure::announce_erasure;
pub use runner::listing::CANNOT_RECORD;
pub use runner::notify::TestError;
pub use runner::recording::StoreSamples;
pub use runner::shared::NotificationLog;
pub use runner::silence::{AUTHOR_MAX, REASON_MAX, SavedSilence, Silence, SilenceError};
pub use runner::{Alerts, Config, Seen};
pub use saved::SavedRules;
pub use state::{Alert, OUTAGE, Phase, RuleState, Tracked};
