//! Caches recent counts of the calls between services.
//!
//! A call consists of the caller's span and the called service's span. The two may be stored in different objects, so
//! counts cannot be cached per object and added up. Only whole results are cached. A web page that reloads asks for a
//! slightly later time range, but that range often has exactly the same spans. So the key is not the range, but a
//! fingerprint of the spans in it, which a cheap query computes.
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
    /// The XOR of the spans' start times. If some spans are erased while equally many arrive late, `count` stays the
    /// same, but this value changes.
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
