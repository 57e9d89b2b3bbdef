//! The status of a fleet. `/api/fleet`, the table `listeners` and the overview show the listeners, and
//! `/api/fleet/servers` shows the servers.
//!
//! The field names are a stable API. A missing field reads as its default, so that versions can be mixed.
//!
//! Rows that are only in a journal are unstored, so a query can get them only from their listener.
use crate::status::Ledger;
use crate::table::timestamp_type;
use crate::time::SECOND;
use arrow::array::{ArrayRef, Float64Array, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray};
use arrow::error::ArrowError;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The directory in the warehouse where each listener stores its announcement. The directory is beside the tables,
/// where other query engines do not look.
pub const ANNOUNCEMENTS: &str = "listeners";
/// How late a row may arrive at a listener, in µs, without the listener having to store a new announcement.
pub const LATENESS_MICROS: i64 = 5 * 60 * SECOND;

/// The key of a listener's announcement.
pub fn announcement_key(listener: &str) -> String {
    format!("{ANNOUNCEMENTS}/{listener}.json")
}

/// A function that reads one count from a ledger, which holds a listener's counts of received, stored and lost
/// messages.
pub type Count = fn(&Ledger) -> u64;

/// The name and reader of each count that is shown for a listener.
pub const COUNTS: [(&str, Count); 10] = [
    ("received", |ledger| ledger.received),
    ("stored", |ledger| ledger.stored),
    ("held", |ledger| ledger.held),
    ("set_aside", |ledger| ledger.set_aside),
    ("rejected", |ledger| ledger.rejected),
    ("dropped", |ledger| ledger.dropped),
    ("lost", |ledger| ledger.lost),
    ("dropped_by_clients", |ledger| ledger.dropped_by_clients),
    ("dropped_by_kernel", |ledger| ledger.dropped_by_kernel),
    ("filtered", |ledger| ledger.filtered),
];

/// What a listener says about itself.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The listener's release.
    pub version: String,
    /// The listener's counts of received, stored and lost messages.
    pub ledger: Ledger,
    /// The number of the last journal segment that the listener has stored in the warehouse.
    pub stored_segment: Option<u64>,
    /// How long the listener's oldest sealed journal segment has been waiting to be stored.
    pub lag_seconds: f64,
}

/// Whether queries see a listener's unstored rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// The listener responds, so queries see its unstored rows.
    Up,
    /// The listener runs, but cannot be called from here. Queries see its rows once they are stored.
    Isolated,
    /// The listener stopped after storing everything.
    Stopped,
    /// The listener has been silent for so long that results are no longer marked as partial.
    Gone,
    /// The listener does not respond, so results are partial.
    #[default]
    #[serde(other)]
    Down,
}

impl State {
    /// The state's name in JSON and SQL.
    pub const fn name(self) -> &'static str {
        match self {
            State::Up => "up",
            State::Isolated => "isolated",
            State::Stopped => "stopped",
            State::Gone => "gone",
            State::Down => "down",
        }
    }
}

/// One listener.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ListenerRow {
    /// The listener's name in the warehouse.
    pub name: String,
    /// Whether queries see the listener's unstored rows.
    pub state: State,
    /// The address at which peers reach the listener.
    pub address: Option<String>,
    /// When `report` was current, µs since 1970 UTC.
    pub last_contact: i64,
    /// If the listener is down, the reason. If the listener is up or isolated, what is wrong with its settings, worded
    /// so that the listener's name followed by this text is a sentence.
    pub problem: Option<String>,
    /// The listener's latest known report.
    #[serde(flatten)]
    pub report: Report,
}

impl ListenerRow {
    /// A warning about the listener for an operator, if one is needed. The warning includes text that was read from the
    /// warehouse.
    pub fn warning(&self) -> Option<String> {
        let name = &self.name;
        let held = self.report.ledger.held;
        let unstored = format!("{held} unstored message{} at its last contact", if held == 1 { "" } else { "s" });
        let problem = self.problem.as_deref().unwrap_or("no response");
        match self.state {
            State::Down => Some(format!("{name} is down, and had {unstored}: {problem}")),
            State::Gone if held > 0 => Some(format!("{name} is gone, and had {unstored}")),
            State::Gone => Some(format!("{name} is gone without having stopped, so its last messages may be lost")),
            State::Up | State::Isolated => self.problem.as_ref().map(|problem| format!("{name} {problem}")),
            State::Stopped => None,
        }
    }
}

/// What a server has done for distributed queries since it started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerWork {
    /// The attempts at the server's own queries that it has spread over several servers.
    pub coordinated: u64,
    /// The attempts at other servers' queries that it has lent a worker to.
    pub assisted: u64,
    /// The stored objects in its shares of those queries, including objects whose aggregates were cached.
    pub objects: u64,
    /// The bytes that it has read from those objects.
    pub bytes: u64,
}

/// One server that takes part in distributed queries.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerRow {
    /// The server's configured name, which need not be unique.
    pub name: String,
    /// The address at which other servers reach the server.
    pub address: String,
    /// The server's release.
    pub version: String,
    /// Why the server gets no work, if it gets none.
    pub problem: Option<String>,
    /// The server's latest known counts.
    #[serde(flatten)]
    pub work: ServerWork,
}

impl ServerRow {
    /// One word that says whether the server can be given work.
    pub const fn state(&self) -> &'static str {
        if self.problem.is_none() { "ready" } else { "unusable" }
    }
}

/// The servers that take part in distributed queries.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServersStatus {
    /// The servers, sorted by name and address.
    pub servers: Vec<ServerRow>,
    /// Why the list may be incomplete.
    pub error: Option<String>,
}

impl ServersStatus {
    /// Sorts the servers.
    pub fn new(mut servers: Vec<ServerRow>, error: Option<String>) -> ServersStatus {
        servers.sort_by(|a, b| (&a.name, &a.address).cmp(&(&b.name, &b.address)));
        ServersStatus { servers, error }
    }

    /// A server's percentage of the objects of all listed servers; 0 before the first distributed query.
    pub fn share(&self, server: &ServerRow) -> f64 {
        let total: f64 = self.servers.iter().map(|row| row.work.objects as f64).sum();
        100.0 * server.work.objects as f64 / total.max(1.0)
    }

    /// The warnings for an operator, which include text that was read from the warehouse.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.error.clone());
        for ServerRow { name, address, problem, .. } in &self.servers {
            if let Some(problem) = problem {
                warnings.push(format!("{name} at {address} gets no work: {problem}"));
            }
        }
        warnings
    }
}

/// All listeners.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct FleetStatus {
    /// The listeners, sorted by name.
    pub listeners: Vec<ListenerRow>,
    /// The sum of the listeners' ledgers.
    pub total: Ledger,
    /// Why the list may be incomplete.
    pub error: Option<String>,
}

impl FleetStatus {
    /// Sorts the listeners by name, and adds up their ledgers.
    pub fn new(mut listeners: Vec<ListenerRow>, error: Option<String>) -> FleetStatus {
        listeners.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        let mut total = Ledger::default();
        for row in &listeners {
            total.add(&row.report.ledger);
        }
        FleetStatus { listeners, total, error }
    }

    /// The warnings for an operator: why the list may be incomplete, and each listener's own warning.
    pub fn warnings(&self) -> Vec<String> {
        self.error.iter().cloned().chain(self.listeners.iter().filter_map(ListenerRow::warning)).collect()
    }

    /// The listeners as a batch of the SQL table `listeners`.
    ///
    /// # Errors
    /// If Arrow refuses the columns, which would be a bug.
    pub fn batch(&self) -> Result<RecordBatch, ArrowError> {
        let rows = || self.listeners.iter();
        let contacts = TimestampMicrosecondArray::from_iter_values(rows().map(|row| row.last_contact));
        let mut columns: Vec<(&str, ArrayRef)> = vec![
            ("name", self.text_column(|row| Some(&row.name))),
            ("state", self.text_column(|row| Some(row.state.name()))),
            ("version", self.text_column(|row| Some(&row.report.version))),
            ("address", self.text_column(|row| row.address.as_deref())),
            ("last_contact", Arc::new(contacts.with_data_type(timestamp_type()))),
            ("lag_seconds", Arc::new(Float64Array::from_iter_values(rows().map(|row| row.report.lag_seconds)))),
            ("stored_segment", self.number_column(|report| report.stored_segment)),
            ("problem", self.text_column(|row| row.problem.as_deref())),
        ];
        for (name, count) in COUNTS {
            columns.push((name, self.number_column(|report| Some(count(&report.ledger)))));
        }
        RecordBatch::try_from_iter_with_nullable(columns.into_iter().map(|(name, column)| (name, column, true)))
    }

    /// A column with one text for each listener.
    fn text_column(&self, get: fn(&ListenerRow) -> Option<&str>) -> ArrayRef {
        Arc::new(StringArray::from_iter(self.listeners.iter().map(get)))
    }

    /// A column with one number for each listener. A number that does not fit an `i64` becomes null.
    fn number_column(&self, get: impl Fn(&Report) -> Option<u64>) -> ArrayRef {
        let numbers = self.listeners.iter().map(|row| i64::try_from(get(&row.report)?).ok());
        Arc::new(numbers.collect::<Int64Array>())
    }
}
