//! Caches recent counts of the calls between services.
//!
//! A call consists of the caller's span and the called service's span. The two may be stored in different objects, so
//! counts cannot be cached per object and added up. Only whole results are cached. A web page that reloads asks for a
//! slightly later time range, but that range often has exactly the same spans. So the key is not the range, but a
//! fingerprint of the spans in it, which a cheap query computes.
use crate::permissions::Permissions;
use metlog_catalog::Lru;
use parking_lot::Mutex;

/// The most results that are kept.
const RESULTS_MAX: u64 = 32;
/// A result with more pairs of services is not kept.
const DEPENDENCIES_MAX: usize = 2_000;

/// How often one service called another.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Dependency {
    /// The name of the calling service.
    pub parent: String,
    /// The name of the called service.
    pub child: String,
    /// The number of calls in the time range.
    pub calls: u64,
    /// How many of the calls were errors.
    pub errors: u64,
}

/// A fingerprint of the spans in a time range. Two ranges with different ends but the same spans have the same
/// fingerprint.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SpanSet {
    /// The reader's permissions, which decide which spans there are.
    pub permissions: Permissions,
    /// The number of spans.
    pub count: i64,
    /// The first `timestamp`, in µs.
    pub first: i64,
    /// The last `timestamp`, in µs.
    pub last: i64,
    /// The XOR of the spans' start times. If some spans are erased while equally many arrive late, `count` stays the
    /// same, but this value changes.
    pub mixed_starts: i64,
}

/// The latest counts of calls, for one warehouse.
#[derive(Debug)]
pub struct KnownCalls(Mutex<Lru<SpanSet, Vec<Dependency>>>);

impl Default for KnownCalls {
    fn default() -> KnownCalls {
        KnownCalls(Mutex::new(Lru::new(RESULTS_MAX)))
    }
}

impl KnownCalls {
    /// Returns the calls among these spans, if they are cached.
    pub fn get(&self, spans: &SpanSet) -> Option<Vec<Dependency>> {
        self.0.lock().get(spans)
    }

    /// Caches the calls among these spans, unless there are too many pairs of services.
    pub fn put(&self, spans: SpanSet, calls: &[Dependency]) {
        if calls.len() <= DEPENDENCIES_MAX {
            self.0.lock().insert(spans, calls.to_vec(), 1);
        }
    }
}
