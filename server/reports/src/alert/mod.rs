//! Alerts: reports with a threshold, evaluated periodically, sent to receivers and shown in the web UI.
//!
//! `definition` makes a `rule` and its `details` from a report's `[alert]`, `window` chooses the time that it reads,
//! `instances` finds threshold breaches in its rows, `state` decides what is
//! pending, firing or resolved, and `payload` formats that as Alertmanager does. These are pure; time is an argument.
//! In the tasks of `runner`, `evaluation` runs the rules by their `schedule`, and `notify` sends each `receiver` what
//! is due and no `silence` holds back. `saved` adds the rules that users saved.
//! A rule's `route` names its receivers, and `pacing` spaces the requests to each.
//!
//! **Invariants.** An alert is recorded before it is posted, and is resent until its receiver accepts it, even after a
//! restart. It resolves with the labels, and at the receiver, that it fired with.
//! A rule that cannot be read or evaluated raises an alert itself; meanwhile its other alerts stay unchanged. A partial
//! result resolves nothing, and fires only what the missing rows could not undo.
mod definition;
mod details;
mod evaluation;
mod instances;
mod notify;
mod pacing;
mod payload;
mod receiver;
mod route;
mod rule;
mod rules;
mod runner;
mod saved;
mod schedule;
mod shared;
mod silence;
mod state;
#[cfg(test)]
mod tests;
mod urgency;
mod window;

pub use definition::Definition;
pub use details::Details;
pub use instances::{Evaluation, EvaluationError, Labels, compared_column, instances, values};
pub use notify::TestError;
pub use receiver::{DEFAULT_RECEIVER, ReceiverConfig, ReceiverKind, ReceiverStatus, Receivers, UnusableReceiver};
pub use route::Route;
pub use rule::{Rule, RuleError};
pub use rules::RULES_MAX;
pub use runner::{Alerts, Config, Seen};
pub use saved::SavedRules;
pub use shared::NotificationLog;
pub use silence::{AUTHOR_MAX, REASON_MAX, SavedSilence, Silence, SilenceError};
pub use state::{Alert, Phase};
pub use state::{OUTAGE, RuleState, Tracked};
