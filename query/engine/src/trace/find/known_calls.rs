//! The calls between services that were counted lately. Counting them needs whole traces, so no partial aggregate can
//! be cached. But a page that reloads asks again for the same spans, and that is cheap to find out.
use super::services::Dependency;
use crate::permissions::Permissions;
use metlog_catalog::Lru;
use parking_lot::Mutex;

const RESULTS_MAX: u64 = 32;
/// A result with more pairs of services is not kept.
const DEPENDENCIES_MAX: usize = 2_000;

/// Identifies the spans of a time range, wherever exactly that range begins and ends.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct SpanSet {
    pub(super) permissions: Permissions,
    pub(super) count: i64,
    /// The first and the last `timestamp`, in µs.
    pub(super) first: i64,
    pub(super) last: i64,
    /// The XOR of their starts, which changes if some are erased while as many arrive late.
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
