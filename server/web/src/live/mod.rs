//! What the page shows about a running listener. The server implements [`Live`] for its listener; this crate does not
//! depend on one.
pub mod compat;

use arrow::array::RecordBatch;
use futures::stream::BoxStream;
use metlog_model::status::{JournalRow, Ledger, SenderRow, SinkRow};
use std::collections::BTreeMap;

/// A running listener, as the page sees it. Each call is short: a few ms at most.
pub trait Live: Send + Sync {
    /// A snapshot of its state.
    fn status(&self) -> compat::Status;
    /// Each sender of numbered datagrams.
    fn senders(&self) -> Vec<compat::Sender>;
    /// A bounded sample of rejected input, newest first.
    fn rejected(&self) -> Vec<Rejected>;
    /// Rows as they arrive, from now on.
    fn subscribe(&self) -> BoxStream<'static, LiveRows>;

    /// [`Live::status`] in the listener's own types. The page reads this one.
    fn snapshot(&self) -> Snapshot {
        self.status().into()
    }

    /// [`Live::senders`] in the listener's own type. The page reads this one.
    fn sender_rows(&self) -> Vec<SenderRow> {
        self.senders().into_iter().map(Into::into).collect()
    }

    /// What cannot be read or understood in log files and syslog, each with its source and what would help.
    fn log_problems(&self) -> Vec<String> {
        Vec::new()
    }

    /// The path of each followed log, with the lines that describe its plan.
    fn log_plans(&self) -> Vec<(String, Vec<String>)> {
        Vec::new()
    }
}

/// An item in the live stream.
#[derive(Debug, Clone)]
pub enum LiveRows {
    /// A table name and its rows.
    Rows(&'static str, RecordBatch),
    /// This many batches were skipped because they arrived too fast for this reader.
    Missed(u64),
}

/// The state of a listener at one moment.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Snapshot {
    /// True while messages are being accepted.
    pub ok: bool,
    /// Descriptions of current problems.
    pub problems: Vec<String>,
    /// Where every message is.
    pub ledger: Ledger,
    /// Where batches go.
    pub sinks: Vec<SinkRow>,
    /// Data in transit.
    pub journal: JournalRow,
    /// The name of each socket and the address that it is bound to.
    pub addresses: Vec<(String, String)>,
    /// The names of the addresses that require TLS if they use TCP.
    pub tls_keys: Vec<String>,
    /// True if Metlog datagrams must be signed.
    pub requires_signature: bool,
    /// Datagrams dropped by the kernel since the start, by socket address.
    pub kernel_drops: BTreeMap<String, u64>,
    /// The number of known metric series.
    pub series: u64,
}

/// Something that was refused.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rejected {
    /// µs since 1970 UTC.
    pub received_at: i64,
    /// Why, as in the ledger.
    pub reason: String,
    /// Who sent it, if that is known.
    pub source: String,
    /// The first bytes, as text.
    pub text: String,
}
