//! Summarises when each version of each service sent rows, and how many. Deploys are derived from these summaries.
use super::figures::Micros;
use std::collections::BTreeMap;

/// How many rows (spans or messages) a [`Sender`] sent, and when.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Seen {
    /// The number of rows.
    pub count: f64,
    /// The number of error messages. Always 0 for spans.
    pub errors: f64,
    /// The number of time buckets that have rows.
    pub buckets: i64,
    /// The total length of the buckets that have rows.
    pub busy: Micros,
    /// The time of the first row.
    pub first: Micros,
    /// The time of the last row.
    pub last: Micros,
}

impl Seen {
    /// Combines two summaries.
    pub fn and(self, other: Seen) -> Seen {
        Seen {
            count: self.count + other.count,
            errors: self.errors + other.errors,
            buckets: self.buckets + other.buckets,
            busy: self.busy + other.busy,
            first: self.first.min(other.first),
            last: self.last.max(other.last),
        }
    }
}

/// What one version sent in one environment and period.
#[derive(Debug, Clone)]
pub struct Sender {
    /// The name of the service.
    pub service: String,
    /// The environment, or the empty string if the rows name none.
    pub environment: String,
    /// The version, or the empty string if the rows name none.
    pub version: String,
    /// 0 for the requested time range, and 1 for the period before that range.
    pub period: usize,
    /// The summary of the rows in the period.
    pub seen: Seen,
}

/// Adds up the senders that have the same key.
pub fn sum_by<'s, K: Ord>(
    senders: impl Iterator<Item = &'s Sender>,
    key: impl Fn(&'s Sender) -> K,
) -> BTreeMap<K, Seen> {
    let mut sums: BTreeMap<K, Seen> = BTreeMap::new();
    for sender in senders {
        sums.entry(key(sender)).and_modify(|sum| *sum = sum.and(sender.seen)).or_insert(sender.seen);
    }
    sums
}
