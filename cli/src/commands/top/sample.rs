//! The state that the server reports at one moment.
use metlog_engine::output::escape;
use metlog_model::status::{Health, JournalRow, Ledger, SenderRow, SinkRow};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The server's health, ledger, sinks and senders at one moment.
#[derive(Debug, Clone, Default)]
pub(super) struct Sample {
    /// When the sample was taken, in seconds on a monotonic clock.
    pub at: f64,
    /// Time of day, for display.
    pub clock: String,
    pub health: Health,
    pub ledger: Ledger,
    pub sinks: Sinks,
    pub senders: Vec<SenderRow>,
}

/// One line in the display of the ledger, which counts what became of the received messages.
#[derive(Debug, Clone, Copy)]
pub(super) struct Line {
    pub name: &'static str,
    pub count: fn(&Ledger) -> u64,
    /// Whether a count above zero indicates a problem.
    pub is_loss: bool,
    /// Whether a rate is shown. `held` has none: it is the number of messages that wait to be stored, and so falls as
    /// well as rises.
    pub has_rate: bool,
}

/// The ledger's lines: first the messages that arrived, then the losses before arrival.
pub(super) const LINES: [Line; 10] = [
    line("received", |ledger| ledger.received, false, true),
    line("= stored", |ledger| ledger.stored, false, true),
    line("+ held", |ledger| ledger.held, false, false),
    line("+ set aside", |ledger| ledger.set_aside, true, true),
    line("+ rejected", |ledger| ledger.rejected, true, true),
    line("+ filtered", |ledger| ledger.filtered, false, true),
    line("+ dropped", |ledger| ledger.dropped, true, true),
    line("lost", |ledger| ledger.lost, true, true),
    line("dropped by clients", |ledger| ledger.dropped_by_clients, true, true),
    line("dropped by kernel", |ledger| ledger.dropped_by_kernel, true, true),
];

const fn line(name: &'static str, count: fn(&Ledger) -> u64, is_loss: bool, has_rate: bool) -> Line {
    Line { name, count, is_loss, has_rate }
}

/// The response of `/api/sinks`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Sinks {
    pub sinks: Vec<SinkRow>,
    pub journal: JournalRow,
}

/// Deserialises a response, after making every string in it safe for a terminal.
///
/// # Errors
/// If the response does not have the expected shape.
pub(super) fn parse<T: DeserializeOwned>(mut response: Value) -> Result<T, serde_json::Error> {
    fn sanitise(value: &mut Value) {
        match value {
            Value::String(text) => *text = escape(text),
            Value::Array(items) => items.iter_mut().for_each(sanitise),
            Value::Object(members) => members.values_mut().for_each(sanitise),
            _ => (),
        }
    }
    sanitise(&mut response);
    serde_json::from_value(response)
}
