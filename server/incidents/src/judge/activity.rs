//! When and how much each version of each service sent.
use super::figures::Micros;
use std::collections::BTreeMap;

/// When and how much something sent.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Seen {
    /// Its rows.
    pub count: f64,
    /// Error messages; 0 for spans.
    pub errors: f64,
    /// The number of buckets in which it sent.
    pub buckets: i64,
    /// The total length of those buckets.
    pub busy: Micros,
    /// The time of its first row.
    pub first: Micros,
    /// The time of its last row.
    pub last: Micros,
}

impl Seen {
    /// Both together.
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
    /// Its service.
    pub service: String,
    /// Empty if it named none.
    pub environment: String,
    /// Empty if it named none.
    pub version: String,
    /// 0 for the time range, 1 for the period before.
    pub period: usize,
    /// Its rows in that period.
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
