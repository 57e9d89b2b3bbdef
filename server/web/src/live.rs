//! The interface through which the UI reads a running listener.
//!
//! The server implements [`Live`], so that this crate does not depend on the listener's crate.
use arrow::array::RecordBatch;
use futures::stream::BoxStream;
use metlog_model::status::{JournalRow, Ledger, Run, SenderRow, SinkRow};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// A running listener, as the UI sees it. Each call must return within a few milliseconds.
pub trait Live: Send + Sync {
    /// Returns a snapshot of the listener's state.
    fn snapshot(&self) -> Snapshot;
    /// Returns the counters of each process that sends datagrams with sequence numbers.
    fn sender_rows(&self) -> Vec<SenderRow>;
    /// Returns a bounded sample of rejected input, newest first.
    fn rejected(&self) -> Vec<Rejected>;
    /// Streams the rows that arrive from now on.
    fn subscribe(&self) -> BoxStream<'static, LiveRows>;

    /// Says which metrics fill which limit, if valid values found no room within the last day.
    fn lack_of_room(&self) -> Option<String> {
        None
    }

    /// Describes each problem with reading or parsing log files and syslog, including the source and a remedy.
    fn log_problems(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the path of each followed log, with a description of where the time, level and text were found in its
    /// lines.
    fn log_plans(&self) -> Vec<(String, Vec<String>)> {
        Vec::new()
    }
}

/// An item in the live stream.
#[derive(Debug, Clone)]
pub enum LiveRows {
    /// The name of a table, and new rows of that table.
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
    /// The counts of messages that were received, stored and lost, and of those that still wait to be stored.
    pub ledger: Ledger,
    /// The state of each sink.
    pub sinks: Vec<SinkRow>,
    /// The state of the journal, which holds received data on the local disk until the sinks have it.
    pub journal: JournalRow,
    /// The name and bound address of each socket.
    pub addresses: Vec<(String, String)>,
    /// The names of the addresses that require TLS on TCP connections.
    pub tls_keys: Vec<String>,
    /// True if Metlog datagrams must be signed.
    pub requires_signature: bool,
    /// Datagrams dropped by the kernel since the start, by socket address.
    pub kernel_drops: BTreeMap<String, u64>,
    /// The number of known metric series.
    pub series: u64,
    /// The input that was rejected within the last day.
    pub rejections: Vec<Rejection>,
    /// True if datagrams without sequence numbers have arrived.
    pub has_unnumbered_senders: bool,
}

impl Snapshot {
    /// Returns the host and port at which clients reach the socket named `key`, such as `statsd`. `host` stands in for
    /// a wildcard. Returns `None` if the socket is disabled or is only a Unix socket.
    pub(crate) fn address(&self, key: &str, host: &str) -> Option<(String, u16)> {
        let mut bound = self.addresses.iter().filter(|(name, _)| name == key);
        let bound: SocketAddr = bound.find_map(|(_, address)| address.parse().ok())?;
        let host = match bound {
            _ if bound.ip().is_unspecified() => host.to_owned(),
            SocketAddr::V4(bound) => bound.ip().to_string(),
            SocketAddr::V6(bound) => format!("[{}]", bound.ip()),
        };
        Some((host, bound.port()))
    }

    /// Returns a command for bash that sends `line` to statsd's [address](Snapshot::address).
    pub(crate) fn statsd_command(&self, line: &str, host: &str) -> Option<String> {
        let (host, port) = self.address("statsd", host)?;
        Some(format!("echo \"{line}\" > /dev/udp/{}/{port}", host.trim_matches(['[', ']'])))
    }
}

/// The messages from one address that the listener rejected for one reason.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rejection {
    /// The sender's address, if it is known.
    pub address: Option<IpAddr>,
    /// The reason, as named in [`Snapshot::ledger`].
    pub reason: String,
    /// How many messages were rejected, and when the last one was.
    pub run: Run,
}

/// A sample of input that the listener rejected.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rejected {
    /// When the input arrived, in µs since 1970 UTC.
    pub received_at: i64,
    /// The reason for the rejection, as named in [`Snapshot::ledger`].
    pub reason: String,
    /// The sender's address, or empty if unknown.
    pub source: String,
    /// The first bytes of the input, as text.
    pub text: String,
}
