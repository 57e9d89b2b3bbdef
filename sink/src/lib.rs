//! Sinks: the destinations of a listener's data. A sink knows its own destination and the numbers of the journal's
//! segments, but nothing of SQL. The forward sink also sends segments in the journal's encoding, and shares names and
//! announcements with the Parquet sink. A listener holds each of its sinks as an [`AnySink`].
//!
//! `parquet`, `forward`, `graphite`, `http` and `kafka` are sinks; `fail`
//! injects failures; `conformance` checks that a sink keeps the contract of [`Sink`].
//!
//! A listener gives each sink one segment of its journal at a time, as a [`Batch`], and keeps the segment until the
//! sink has returned a [`Receipt`]. After an error or a crash, the listener sends the same batch again. So a sink needs
//! no queue of its own, but must be able to repeat a write. Only the Graphite sink has a queue, because it needs only a
//! small part of each segment.
//!
//! # Invariants
//!
//! - A batch is identified by its listener and segment, and always has the same content.
//! - `Ok` means that the whole batch is delivered, except for what the destination refused permanently. That part is
//!   set aside.
//! - Writing a batch again is safe, however far the earlier attempt got.
//!
//! # Example
//!
//! Segment 7 of the listener `web` has messages of 10:59 and 11:00. The Parquet sink writes an object named after `web`
//! and 7 into each of the two hours, and the second upload fails. The listener later offers the batch again. The sink
//! writes both objects under the same keys, so the first is overwritten, and each row is stored once.
#![cfg_attr(test, allow(clippy::unwrap_used))]
mod any;
pub mod conformance;
pub mod fail;
pub mod forward;
pub mod graphite;
pub mod http;
pub mod kafka;
pub mod parquet;
pub mod set_aside;

pub use any::AnySink;

use arrow::array::RecordBatch;
use futures::future::BoxFuture;
use metlog_model::table::{Table, TableMap};
use metlog_model::window::Window;
use metlog_store::secret::redact;
use set_aside::Redelivery;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

/// The names of the sinks that can be a listener's store. If the configuration switches between these sinks, the new
/// store continues where the old one left off.
pub const STORES: &[&str] = &["parquet", forward::NAME];

/// The longest that the check of a destination may take.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// The content of one journal segment. The same listener and segment always give the same content.
#[derive(Debug, Clone)]
pub struct Batch {
    /// The listener that received the segment. The name is safe in a path
    /// (`metlog_model::object_path::is_listener_name`).
    pub listener: Arc<str>,
    /// The number of the journal segment that the batch was built from.
    pub segment: u64,
    /// Rows of each table, in the order of arrival.
    pub rows: TableMap<Vec<RecordBatch>>,
    /// The statsd windows that closed in this segment, oldest first, for sinks that do not take tables. `rows` already
    /// includes the windows' `metrics` rows.
    pub windows: Vec<Arc<Window>>,
}

impl Batch {
    /// Number of rows in a table.
    pub fn row_count(&self, table: Table) -> u64 {
        self.rows[table].iter().map(|rows| rows.num_rows() as u64).sum()
    }

    /// The number of rows that the ledger counts as messages. Rows built from windows are excluded, because the ledger
    /// counts the windows' statsd values instead. A metric point with its own timestamp does count, although it is in
    /// the same table.
    pub fn fact_rows(&self) -> u64 {
        // `counted` gives 0 for a table of metadata.
        let rows: u64 = Table::ALL.into_iter().map(|table| table.definition().counted(self.row_count(table))).sum();
        // A series that was idle in a window is not `fresh`, and has no row in `metrics`.
        let window_rows = self.windows.iter().flat_map(|window| &window.rows).filter(|row| row.fresh).count() as u64;
        // A sink that takes windows is not given the windows' rows, so never subtract more rows than the table has.
        rows - window_rows.min(self.row_count(Table::Metrics))
    }

    /// The number of statsd values in the batch's windows.
    pub fn value_count(&self) -> u64 {
        self.windows.iter().map(|window| window.values).sum()
    }
}

/// What the caller should do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// The destination is unavailable: keep the batch and retry, after at least this long if a time is given.
    Retry(Option<Duration>),
    /// A retry cannot help: set the batch aside and alert an operator.
    SetAside,
}

/// Why a batch was not written.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct SinkError {
    /// What the caller should do about the error.
    pub next: Next,
    /// What happened, for an operator.
    pub message: String,
}

impl SinkError {
    /// A temporary error. Credentials are removed from its message.
    pub fn retry(message: impl Display) -> SinkError {
        SinkError { next: Next::Retry(None), message: redact(&message.to_string()) }
    }

    /// A permanent error. Credentials are removed from its message.
    pub fn set_aside(message: impl Display) -> SinkError {
        SinkError { next: Next::SetAside, message: redact(&message.to_string()) }
    }
}

/// What a sink did with a batch. Like the ledger, a receipt counts messages, and each statsd value is one message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Receipt {
    /// How many messages were delivered, counting only the kinds that this sink handles: messages, values, or both.
    pub written: u64,
    /// How many messages were permanently refused, and kept in the sink's folder of refused documents.
    pub set_aside: u64,
}

/// Which batches a sink is given, and what its receipt means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The sink gets whole segments, and its receipt means that a message is stored. A listener has exactly one store.
    Store,
    /// The sink gets whole segments, as an extra copy beside the store.
    Copy,
    /// The sink gets statsd windows as they close, and no messages, so several batches may have the same segment. A
    /// segment's last batch also has, as rows, the statsd values that carry their own timestamp.
    Windows,
}

/// A destination for batches.
///
/// * `Ok`: the whole batch is delivered, or what was refused for good is set aside; the caller may forget it.
/// * `Err`: part of it may be delivered; writing the same batch again is safe and adds nothing twice.
/// * A sink never blocks the thread and gives up in bounded time: what takes longer is an error to retry.
pub trait Sink: Send {
    /// The sink's name in the configuration, in metrics and in receipts.
    fn name(&self) -> &'static str;
    /// True if the sink accepts [compact](metlog_model::streams) batches, whose rows share their common fields.
    fn takes_compact_rows(&self) -> bool {
        false
    }
    /// Which batches the sink is given.
    fn role(&self) -> Role {
        Role::Copy
    }
    /// Delivers a batch.
    fn write<'a>(&'a mut self, batch: &'a Batch) -> BoxFuture<'a, Result<Receipt, SinkError>>;
    /// Checks that the destination is reachable and grants the permissions that writing needs. Leaves nothing there
    /// that a reader would see. The check may take long if there is no response; [`AnySink::probe`] adds a time limit.
    fn probe(&mut self) -> BoxFuture<'_, Result<(), SinkError>> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// Resends the documents that this sink set aside for `listener`, and removes the ones that are delivered.
    fn redeliver<'a>(&'a mut self, _listener: &'a str) -> BoxFuture<'a, Result<Vec<Redelivery>, SinkError>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }
}

impl<S: Sink + ?Sized> Sink for Box<S> {
    fn takes_compact_rows(&self) -> bool {
        (**self).takes_compact_rows()
    }
    fn name(&self) -> &'static str {
        (**self).name()
    }

    fn role(&self) -> Role {
        (**self).role()
    }

    fn write<'a>(&'a mut self, batch: &'a Batch) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        (**self).write(batch)
    }

    fn probe(&mut self) -> BoxFuture<'_, Result<(), SinkError>> {
        (**self).probe()
    }

    fn redeliver<'a>(&'a mut self, listener: &'a str) -> BoxFuture<'a, Result<Vec<Redelivery>, SinkError>> {
        (**self).redeliver(listener)
    }
}

/// Runs blocking work off the runtime's threads.
async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SinkError> + Send + 'static,
) -> Result<T, SinkError> {
    tokio::task::spawn_blocking(work).await.map_err(SinkError::retry)?
}
