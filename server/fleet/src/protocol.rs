//! What peers say to each other: Arrow Flight's `DoGet`, with a [`Request`] in JSON as the ticket. Fields may be added.
use metlog_model::fleet::Report;
use metlog_read::Permissions;
use metlog_read::peers::{Portion, Selection};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The largest ticket, and the largest [`Summary`].
pub(crate) const CONTROL_BYTES_MAX: usize = 256 << 10;
/// The size at which rows are split into messages.
pub(crate) const MESSAGE_BYTES: usize = 256 << 10;
/// The largest message with rows. A row is never split.
pub(crate) const MESSAGE_BYTES_MAX: usize = 32 << 20;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    /// Whom it is meant for, as announced.
    pub(crate) listener: String,
    pub(crate) instance: String,
    /// The reader's restriction; `None` for all loggers.
    pub(crate) loggers: Option<Vec<String>>,
    pub(crate) call: Call,
}

impl Request {
    pub(crate) fn permissions(&self) -> Permissions {
        Permissions::reader("peer", self.loggers.clone())
    }
}

/// Except for `Rows`, a response starts with a [`Summary`] in `app_metadata`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Call {
    /// Nothing follows.
    Status,
    /// The listener keeps the rows that it has now for as long as the response is open.
    Snapshot,
    /// The response is a schema and rows of a snapshot, or empty.
    Rows {
        snapshot: u64,
        selection: Selection,
        #[serde(default)]
        portion: Portion,
    },
    /// Lines of the live tail follow, in `app_metadata`. The value has the parameters of `/api/tail`.
    Tail(Value),
}

/// A listener at one moment.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// The number of the snapshot, if one was requested.
    pub(crate) snapshot: u64,
    /// See [`metlog_read::HotRows::first_segment`].
    pub(crate) first_segment: u64,
    /// The tables of which it may have rows.
    pub(crate) tables: Vec<String>,
    /// The segments that it must decode before it can send their rows.
    pub(crate) cold_segments: u32,
    /// False for a release that sends all selected rows, whatever the [`Portion`].
    #[serde(default)]
    pub(crate) knows_portions: bool,
    pub(crate) report: Report,
}
