//! A listener's status, as the server sends it and as the web UI and the commands read it.
//!
//! The central type is the *ledger*, which accounts for every message that the listener has received:
//!
//! ```text
//! received = rejected + filtered + dropped + stored + set_aside + held
//! ```
//!
//! The field names are a stable API. A missing field reads as its default, so that an older server's status can be
//! read.
//!
//! `SinkRow` describes one output of the listener, `JournalRow` the journal in which messages wait on disk, and
//! `SenderRow` one process that sends to the listener.
use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray};
use arrow::error::ArrowError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Whether messages are being accepted and delivered.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    /// True while messages are accepted, even if a sink is down: the journal keeps the messages until the sink
    /// recovers.
    pub ok: bool,
    /// Descriptions of current problems.
    pub problems: Vec<String>,
    /// Notices that do not affect `ok`: default addresses that are in use, and past kernel drops by socket.
    pub warnings: Vec<String>,
}

impl Health {
    /// The problem that a listener reports from the moment that it begins to stop.
    pub const STOPPING: &str = "stopping: it exits once the sinks have what came before the signal";

    /// True if the listener has begun to stop.
    pub fn is_stopping(&self) -> bool {
        self.problems.iter().any(|problem| problem == Health::STOPPING)
    }
}

/// A listener's counts of what happened to its messages, as shown at `/api/ledger`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ledger {
    /// All messages that the listener has received.
    pub received: u64,
    /// Messages that were refused permanently, for example for invalid bytes, a wrong signature or too many series.
    pub rejected: u64,
    /// Messages that the operator's rules have dropped on purpose. They count as neither lost nor rejected.
    pub filtered: u64,
    /// Messages that could not be journaled, because the disk failed or the journal's size limit was reached.
    pub dropped: u64,
    /// Messages that the store has acknowledged.
    pub stored: u64,
    /// Messages that could not be stored, and wait for an operator in the directory `set_aside`. Includes `missing`.
    pub set_aside: u64,
    /// The part of `set_aside` that was journaled but whose files are gone.
    pub missing: u64,
    /// Messages that are in the journal, on their way to the store.
    pub held: u64,
    /// The counts of `rejected`, by reason.
    pub rejected_by_reason: BTreeMap<String, u64>,
    /// The counts of `filtered`, by the name of the rule.
    pub filtered_by_rule: BTreeMap<String, u64>,
    /// Datagrams that never arrived, according to the senders' sequence numbers. Those that the kernel or the listener
    /// has dropped count only there.
    pub lost: u64,
    /// Datagrams that were sent before their senders were first heard, and may have gone to another listener.
    pub unknown: u64,
    /// Messages that clients dropped before sending.
    pub dropped_by_clients: u64,
    /// The counts of `dropped_by_clients`, by the cause that the clients give, or else as `unreported`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub dropped_by_clients_by_reason: BTreeMap<String, u64>,
    /// Datagrams that the kernel dropped at our sockets.
    pub dropped_by_kernel: u64,
    /// The [`Run`] of each kind of loss, by the kind's name. Only a ledger that is reported to other processes or the
    /// web UI has them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub recent_losses: BTreeMap<String, Run>,
}

/// The losses of one [kind](crate::losses::Kind) since the last whole day without any.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Run {
    /// How much was lost; 0 once the last loss is a day old.
    pub count: u64,
    /// When the last loss was counted, in µs since 1970 UTC.
    pub last_at: i64,
}

impl Ledger {
    /// True if every received message is counted exactly once: as rejected, filtered, dropped, stored, set aside or
    /// held.
    pub fn is_balanced(&self) -> bool {
        self.received == self.rejected + self.filtered + self.dropped + self.stored + self.set_aside + self.held
    }

    /// Adds another listener's counts, but not its `recent_losses`.
    pub fn add(&mut self, other: &Ledger) {
        let add = |sum: &mut u64, count: u64| *sum = sum.saturating_add(count);
        add(&mut self.received, other.received);
        add(&mut self.rejected, other.rejected);
        add(&mut self.filtered, other.filtered);
        add(&mut self.dropped, other.dropped);
        add(&mut self.stored, other.stored);
        add(&mut self.set_aside, other.set_aside);
        add(&mut self.missing, other.missing);
        add(&mut self.held, other.held);
        add(&mut self.lost, other.lost);
        add(&mut self.unknown, other.unknown);
        add(&mut self.dropped_by_clients, other.dropped_by_clients);
        add(&mut self.dropped_by_kernel, other.dropped_by_kernel);
        for (reason, count) in &other.rejected_by_reason {
            add(self.rejected_by_reason.entry(reason.clone()).or_default(), *count);
        }
        for (rule, count) in &other.filtered_by_rule {
            add(self.filtered_by_rule.entry(rule.clone()).or_default(), *count);
        }
        for (reason, count) in &other.dropped_by_clients_by_reason {
            add(self.dropped_by_clients_by_reason.entry(reason.clone()).or_default(), *count);
        }
    }
}

/// A sink and its backlog. A row of `/api/sinks`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SinkRow {
    /// The sink's name, such as `parquet`.
    pub sink: String,
    /// Batches delivered since start-up.
    pub batches: u64,
    /// Messages or metrics delivered since start-up.
    pub written: u64,
    /// Messages that the sink has refused permanently since start-up.
    pub set_aside: u64,
    /// Failed attempts since start-up.
    pub failures: u64,
    /// Why the last attempt or the start-up check failed; null if neither did.
    pub failing: Option<String>,
    /// The number of sealed journal segments that the sink has not received yet.
    pub segments_waiting: u64,
    /// How long the oldest such segment has been waiting, in seconds; 0 if there is none.
    pub lag_seconds: f64,
}

/// The journal on disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JournalRow {
    /// The journal's size in bytes.
    pub bytes: u64,
    /// The size above which new messages are dropped: the journal's budget, minus the size of the data that is set
    /// aside.
    pub budget_bytes: u64,
    /// The number of segments, each of which is one file.
    pub segments: u64,
}

/// One sending process, as users see it. The counts are of datagrams, except `dropped`, which counts messages.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SenderRow {
    /// The sender's identity, in hexadecimal.
    pub sender: String,
    /// The sender's host.
    pub hostname: Arc<str>,
    /// The sender's logger.
    pub logger: Arc<str>,
    /// The sender's process id.
    pub pid: u32,
    /// Datagrams accepted.
    pub datagrams: u64,
    /// Datagrams that never reached the journal.
    pub lost: u64,
    /// Datagrams that arrived out of order.
    pub late: u64,
    /// Duplicate datagrams.
    pub duplicates: u64,
    /// Messages that the sender dropped before sending.
    pub dropped: u64,
    /// When the listener first heard from the sender, in µs since 1970 UTC.
    pub first_seen: i64,
    /// When the listener last heard from the sender, in µs since 1970 UTC.
    pub last_seen: i64,
    /// Datagrams rejected for an implausible sequence number.
    pub implausible: u64,
    /// The part of `lost` that the listener or its kernel has dropped.
    pub lost_at_listener: u64,
    /// Datagrams from before the sender was first heard, which may have gone to another listener.
    pub unknown: u64,
}

impl SenderRow {
    /// The senders as a batch of the SQL table `senders`.
    ///
    /// # Errors
    /// If Arrow refuses the columns, which would be a bug.
    pub fn batch(rows: &[SenderRow]) -> Result<RecordBatch, ArrowError> {
        let text = |get: fn(&SenderRow) -> &str| -> ArrayRef {
            Arc::new(rows.iter().map(|row| Some(get(row))).collect::<StringArray>())
        };
        let number = |get: fn(&SenderRow) -> u64| -> ArrayRef {
            Arc::new(rows.iter().map(|row| i64::try_from(get(row)).ok()).collect::<Int64Array>())
        };
        let time = |get: fn(&SenderRow) -> i64| -> ArrayRef {
            Arc::new(rows.iter().map(|row| Some(get(row))).collect::<TimestampMicrosecondArray>().with_timezone("UTC"))
        };
        let columns = [
            ("sender", text(|row| &row.sender)),
            ("hostname", text(|row| &row.hostname)),
            ("logger", text(|row| &row.logger)),
            ("pid", number(|row| row.pid.into())),
            ("datagrams", number(|row| row.datagrams)),
            ("lost", number(|row| row.lost)),
            ("late", number(|row| row.late)),
            ("duplicates", number(|row| row.duplicates)),
            ("dropped", number(|row| row.dropped)),
            ("first_seen", time(|row| row.first_seen)),
            ("last_seen", time(|row| row.last_seen)),
            ("implausible", number(|row| row.implausible)),
            ("lost_at_listener", number(|row| row.lost_at_listener)),
            ("unknown", number(|row| row.unknown)),
        ];
        RecordBatch::try_from_iter_with_nullable(columns.map(|(name, column)| (name, column, true)))
    }
}
