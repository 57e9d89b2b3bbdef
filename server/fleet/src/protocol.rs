//! The protocol by which a server calls a listener.
//!
//! It uses `DoGet` of Arrow Flight. The *ticket*, which is the body of that call, is a [`Request`] in JSON. Later
//! releases may add fields, which readers must ignore.
//!
//! A query first makes a `Snapshot` call, which pins the rows that the listener has not stored yet, and then a `Rows`
//! call for each scan.
use metlog_model::fleet::Report;
use metlog_read::Permissions;
use metlog_read::peers::{Portion, Selection};
use metlog_read::service::Rules;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::sync::Arc;

/// The largest ticket, and the largest [`Summary`].
pub(crate) const CONTROL_BYTES_MAX: usize = 256 << 10;
/// The size at which rows are split into messages.
pub(crate) const MESSAGE_BYTES: usize = 256 << 10;
/// The largest message with rows. A row is never split.
pub(crate) const MESSAGE_BYTES_MAX: usize = 32 << 20;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    /// The name of the listener that the request is meant for.
    pub(crate) listener: String,
    /// The random ID of that listener's process. The listener publishes it in the warehouse, with its name and address.
    pub(crate) instance: String,
    /// The loggers that the reader may see; `None` for all loggers.
    pub(crate) loggers: Option<Vec<String>>,
    /// The caller's rules for services, so that a listener needs none. Absent from calls that select no rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) services: Option<Arc<Rules>>,
    pub(crate) call: Call,
}

impl Request {
    pub(crate) fn permissions(&self) -> Permissions {
        Permissions::reader("peer", self.loggers.clone()).with_services(self.services.clone())
    }
}

/// What a request asks for. Except for `Rows`, the response starts with a [`Summary`] in `app_metadata`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Call {
    /// Asks only for the summary.
    Status,
    /// Asks the listener to look for a request for a flush now.
    Wake,
    /// Asks the listener to keep its current rows for as long as the response stays open.
    Snapshot,
    /// Asks for rows of a snapshot. The response is a schema followed by rows, or is empty.
    Rows {
        snapshot: u64,
        selection: Selection,
        #[serde(default)]
        portion: Portion,
    },
    /// Asks for the live tail, the messages that the listener receives from now on. They follow as lines in
    /// `app_metadata`. The value has the parameters of `/api/tail`.
    Tail(Value),
}

/// A listener's state at one moment, which is the first message of a response.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// The number of the snapshot, if one was requested.
    pub(crate) snapshot: u64,
    /// The first segment whose rows are in the snapshot. The query must skip this listener's stored rows from this
    /// segment on, or it would count them twice.
    pub(crate) first_segment: u64,
    /// The tables in which the listener may have unstored rows.
    pub(crate) tables: Vec<String>,
    /// The number of segments whose rows are no longer in memory, and must be decoded before they can be sent.
    pub(crate) cold_segments: u32,
    /// Always sent as true, and not consulted. Without it, a server of 0.1.1 would take the newest [`Portion`] for all
    /// rows.
    #[serde(default)]
    pub(crate) knows_portions: bool,
    pub(crate) report: Report,
}
