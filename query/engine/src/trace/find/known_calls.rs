//! Caches recent counts of the calls between services.
//!
//! Counting calls needs whole traces, so the counts of single objects cannot be cached and added up. But a page that
//! reloads usually asks about the same spans again, and a cheap query can detect that.
use super::services::Dependency;
use crate::permissions::Permissions;
use metlog_catalog::Lru;
use parking_lot::Mutex;

/// The most results that are kept.
const RESULTS_MAX: u64 = 32;
/// A result with more pairs of services is not kept.
const DEPENDENCIES_MAX: usize = 2_000;

/// A fingerprint of the spans in a time range. Two ranges with different ends but the same spans have the same
/// fingerprint.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct SpanSet {
    pub(super) permissions: Permissions,
    pub(super) count: i64,
    /// The first and the last `timestamp`, in µs.
    pub(super) first: i64,
    pub(super) last: i64,
    /// The XOR of the spans' start times, which changes even if some spans are erased while equally many arrive late.
    pub(super) mixed_starts: i64,
}

/// The latest results of [`super::Traces::dependencies`], for one warehouse.
#[derive(Debug)]
pub struct KnownCalls(Mutex<Lru<SpanSet, Vec<Dependency>>>);

impl Default for KnownCalls {
    fn default() -> KnownCalls {
        KnownCalls(Mutex::new(Lru::new(RESULTS_MAX)))
    }
}

impl KnownCalls {
    pub(super) fn get(&self, spans: &SpanSet) -> Option<Vec<Dependency>> {
        self.0.lock().get(spans)
    }

    pub(super) fn put(&self, spans: SpanSet, calls: &[Dependency]) {
        if calls.len() <= DEPENDENCIES_MAX {
            self.0.lock().insert(spans, calls.to_vec(), 1);
        }
    }
}
