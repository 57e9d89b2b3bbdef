//! The calls between services that were counted lately. Counting them needs whole traces, so no partial aggregate can
//! be cached. But a page that reloads asks again for the same spans, and that is cheap to find out.
use super::services::Dependency;
use crate::permissions::Permissions;
use parking_lot::Mutex;
use std::collections::VecDeque;

const RESULTS_MAX: usize = 32;
/// A result with more pairs of services is not kept.
const DEPENDENCIES_MAX: usize = 2_000;

/// Identifies the spans of a time range, wherever exactly that range begins and ends.
#[derive(Debug, Clone, PartialEq, Eq)]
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
#[derive(Debug, Default)]
pub struct KnownCalls(Mutex<VecDeque<(SpanSet, Vec<Dependency>)>>);

impl KnownCalls {
    pub(super) fn get(&self, spans: &SpanSet) -> Option<Vec<Dependency>> {
        let results = self.0.lock();
        results.iter().find(|(known, _)| known == spans).map(|(_, calls)| calls.clone())
    }

    pub(super) fn put(&self, spans: SpanSet, calls: &[Dependency]) {
        if calls.len() <= DEPENDENCIES_MAX {
            let mut results = self.0.lock();
            results.push_front((spans, calls.to_vec()));
            results.truncate(RESULTS_MAX);
        }
    }
}
