//! Evaluates alert rules periodically, and sends their alerts to *receivers*, such as webhooks or Slack channels.
//!
//! A *rule* is a report (a saved query) with a threshold. A row of its result that crosses the threshold is a *breach*,
//! and raises an alert. The web UI shows the alerts too.
//!
//! The pure parts take the time as an argument:
//!
//! - `rule` reads a report's `[alert]` table, chooses the time range to read, and finds the breaches in the rows.
//!   `rules` has those of the reports folder, and `saved` adds those that users saved.
//! - `rule::template` fills in the labels and annotations of each alert.
//! - `state` decides which alerts are pending, firing or resolved, and `route` names their receivers.
//! - `payload` formats alerts for each kind of `receiver`, and `pacing` spaces the requests to it.
//!
//! The background tasks in `runner` drive the rest:
//!
//! - `evaluation` runs the rules according to the `schedule`, and `listing` shows them in Prometheus's API.
//! - `notify` sends each receiver the alerts that are due, unless a `silence` holds them back.
//! - `recording` stores the results of recording rules, and the metric `ALERTS`.
//! - `scheduled` runs the reports that have a schedule, and keeps or sends their results.
//! - `erasure` clears the alerts after rows were erased, and `stored_silences` the silences.
//!
//! # Invariants
//!
//! - An alert is recorded in the state file before it is sent. It is resent, even after a restart, until the receiver
//!   accepts it or rejects it permanently.
//! - An alert resolves with the same labels, and at the same receiver, as it fired.
//! - A rule that cannot be read or evaluated raises an alert about that. The rule's other alerts stay unchanged.
//! - A result that may lack rows, as when a host does not respond, resolves nothing. It fires on the rows that it has,
//!   unless the missing ones may be the very reason for the breach.
//! - A row that arrives late is examined too, and raises its alert once.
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
#[cfg(test)]
mod tests;
mod urgency;

pub use receiver::{DEFAULT_RECEIVER, ReceiverConfig, ReceiverKind, ReceiverStatus, Receivers, UnusableReceiver};
pub use route::{Route, RouteError, check_receivers};
pub use rule::details::Details;
pub use rule::instances::{
    Evaluation, EvaluationError, Labels, compared_column, instances, is_silence_a_breach, shortened, values,
};
pub use rule::units::{compared_value, implied_unit, value_in_unit};
pub use rule::{Rule, RuleError};
pub use rules::{RULES_MAX, Rules, read_folder};
pub use runner::erasure::{LatestErasure, announce_erasure};
pub use runner::notify::TestError;
pub use runner::recording::StoreSamples;
pub use runner::scheduled::request::{KeepError, KeepRequest, KeepResponse, PeriodRun};
pub use runner::scheduled::{LastRun, ScheduleStatus};
pub use runner::shared::NotificationLog;
pub use runner::silence::{AUTHOR_MAX, REASON_MAX, SavedSilence, Silence, SilenceError};
pub use runner::stored_silences::StoredSilences;
pub use runner::{Alerts, Config, Seen};
pub use saved::SavedRules;
pub use state::{Alert, OUTAGE, Phase, RuleState, Tracked};
