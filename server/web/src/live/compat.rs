//! The status types that [`Live`](super::Live) was first published with, kept for programs that implement or call the
//! trait. Each field means the same as the matching field in [`Snapshot`] or [`metlog_model::status`].
#![allow(missing_docs)]
use super::Snapshot;
use metlog_model::status::{self, SenderRow, SinkRow};
use std::collections::BTreeMap;

pub use metlog_model::status::JournalRow as Journal;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Status {
    pub ok: bool,
    pub problems: Vec<String>,
    pub ledger: Ledger,
    pub sinks: Vec<Sink>,
    pub journal: Journal,
    pub addresses: Vec<(String, String)>,
    pub kernel_drops: BTreeMap<String, u64>,
    pub series: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ledger {
    pub received: u64,
    pub rejected: BTreeMap<String, u64>,
    pub dropped: u64,
    pub stored: u64,
    pub set_aside: u64,
    pub missing: u64,
    pub held: u64,
    pub lost: u64,
    pub dropped_by_clients: u64,
    pub dropped_by_kernel: u64,
}

impl Ledger {
    pub fn rejected_sum(&self) -> u64 {
        self.rejected.values().sum()
    }

    pub fn losses(&self) -> [u64; 5] {
        status::Ledger::from(self.clone()).losses()
    }
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Sink {
    pub name: String,
    pub batches: u64,
    pub written: u64,
    pub failures: u64,
    pub set_aside: u64,
    pub failing: Option<String>,
    pub segments_waiting: u64,
    pub lag_seconds: f64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sender {
    pub sender: String,
    pub hostname: String,
    pub logger: String,
    pub pid: u32,
    pub datagrams: u64,
    pub lost: u64,
    pub late: u64,
    pub duplicates: u64,
    pub dropped: u64,
    pub first_seen: i64,
    pub last_seen: i64,
}

/// Implements `From`: moves the fields in brackets, and computes the others.
macro_rules! convert {
    ($from:ident: $source:ty => $target:ty, [$($same:ident)*], $($field:ident: $value:expr),*) => {
        impl From<$source> for $target {
            fn from($from: $source) -> Self {
                Self { $($field: $value,)* $($same: $from.$same,)* }
            }
        }
    };
}

convert!(from: Status => Snapshot, [ok problems journal addresses kernel_drops series],
    ledger: from.ledger.into(), sinks: from.sinks.into_iter().map(Into::into).collect(),
    tls_keys: Vec::new(), requires_signature: false);
convert!(from: Snapshot => Status, [ok problems journal addresses kernel_drops series],
    ledger: from.ledger.into(), sinks: from.sinks.into_iter().map(Into::into).collect());
convert!(from: Ledger => status::Ledger,
    [received dropped stored set_aside missing held lost dropped_by_clients dropped_by_kernel],
    rejected: from.rejected_sum(), rejected_by_reason: from.rejected,
    filtered: 0, filtered_by_rule: BTreeMap::new(), recent_losses: BTreeMap::new());
convert!(from: status::Ledger => Ledger,
    [received dropped stored set_aside missing held lost dropped_by_clients dropped_by_kernel],
    rejected: from.rejected_by_reason);
convert!(from: Sink => SinkRow, [batches written failures set_aside failing segments_waiting lag_seconds],
    sink: from.name);
convert!(from: SinkRow => Sink, [batches written failures set_aside failing segments_waiting lag_seconds],
    name: from.sink);
convert!(from: Sender => SenderRow, [sender pid datagrams lost late duplicates dropped first_seen last_seen],
    hostname: from.hostname.into(), logger: from.logger.into(), implausible: 0);
convert!(from: SenderRow => Sender, [sender pid datagrams lost late duplicates dropped first_seen last_seen],
    hostname: from.hostname.to_string(), logger: from.logger.to_string());
