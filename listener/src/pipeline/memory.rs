//! Keeps the pipeline within its part of the memory budget. The memory in use is measured every few ms.
//!
//! Under pressure, the rows of sealed segments are evicted first, since they can be read back from the journal. Then
//! the active segment is sealed early. Intake drops messages only if sealing does not keep up.
//!
//! The budget tracks memory by *use*: here the rows of the active segment, the statsd and Prometheus series, the
//! senders, and the rows of sealed segments that are *waiting* for a sink. As the active segment's rows grow, they pass
//! three limits:
//!
//! 1. At the seal limit, the segment is sealed.
//! 2. At `BEHIND_FACTOR` times the seal limit, sealing is *behind*. With a small budget, intake then waits for the
//!    seal.
//! 3. At `OVER_FACTOR` times the usual limit, or when no memory is left for rows, intake drops messages (`is_over`).
use super::active::{Active, RowBytes};
use super::failure::Failure;
use crate::config::Config;
use crate::config::scale::{is_small, scaled};
use metlog_runtime::budget::{Budget, Use};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

/// The active segment is sealed when its rows take `roll_bytes` of memory, or this much if that is more. The memory for
/// writing a segment, and for merging its trace index, grows with the size of the segment.
const MEMORY_BYTES_MIN: u64 = 64 << 20;
/// If the segment cannot be sealed, messages are dropped once its rows take this multiple of the usual limit.
const OVER_FACTOR: u64 = 12;
/// Rows may always take this much, even beyond the budget: queries and connections must not be able to stop intake.
const GUARANTEED_BYTES: usize = 48 << 20;
/// The active segment is sealed when it takes 1/n of the memory that is left for rows.
const SEAL_FRACTION: u64 = 4;
/// With a small budget, intake waits for a seal once the rows take this multiple of their limit.
const BEHIND_FACTOR: u64 = 2;
/// The longest that intake waits for a seal.
const BEHIND_MILLISECONDS_MAX: u32 = 1_000;
/// Each cache of Prometheus's series may take 1/n of the memory for series, up to `CACHE_BYTES_MAX`. Remote
/// write has one cache, and so has each worker that serves requests.
const CACHE_FRACTION: u64 = 8;
const CACHE_BYTES_MAX: u64 = 48 << 20;
/// Approximate memory per sender.
const SENDER_BYTES: u64 = 640;
/// How long a refusal is reported as a problem, in µs.
const RECENT_MICROS: i64 = 10_000_000;

/// The limit of a cache outside the pipeline, and the size that the cache reports.
#[derive(Debug, Default)]
pub(crate) struct CacheAccount {
    pub bytes_max: usize,
    pub bytes: AtomicU64,
}

/// Measures the pipeline's memory, and decides when intake must wait or drop messages.
#[derive(Debug)]
pub(crate) struct Memory {
    config: Arc<Config>,
    active: Arc<Active>,
    /// Set while intake is stopped: decoded data uses too much memory, and none of it can be freed.
    pub(super) failure: Failure,
    /// Set while intake should wait for a seal.
    is_behind: AtomicBool,
    /// The number of refused reservations at the last measurement.
    refused: AtomicU64,
    /// When the number of refusals last changed, in monotonic µs. `i64::MIN` if nothing has been refused.
    refused_at: AtomicI64,
    /// The account of remote write's cache of valid labels.
    pub label_cache: Arc<CacheAccount>,
}

impl Memory {
    pub(super) fn new(config: Arc<Config>, active: Arc<Active>) -> Memory {
        let failure = Failure::new("messages are being dropped: the memory budget is exhausted");
        let bytes_max = (config.budget.share(Use::Series) / CACHE_FRACTION).min(CACHE_BYTES_MAX) as usize;
        let label_cache = Arc::new(CacheAccount { bytes_max, bytes: 0.into() });
        let refused_at = i64::MIN.into();
        Memory { config, active, failure, is_behind: false.into(), refused: 0.into(), refused_at, label_cache }
    }

    pub(super) fn budget(&self) -> &Budget {
        &self.config.budget
    }

    /// Whether there is memory for more rows. If not, this also counts a refusal in the budget.
    pub(super) fn admits_rows(&self) -> bool {
        let is_over = self.failure.is_failing();
        if is_over {
            self.budget().refuse(Use::Rows);
        }
        !is_over
    }

    /// Blocks while sealing is behind. A small budget has no room for the rows that a burst of input adds while the
    /// next segment's file is being created. The caller must not hold the pipeline's gate, which sealing needs.
    pub(super) fn wait_for_seal(&self) {
        for _ in 0..BEHIND_MILLISECONDS_MAX {
            if !self.is_behind.load(Ordering::Relaxed) {
                break;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Releases the threads that are in [`Memory::wait_for_seal`].
    pub(super) fn sealed(&self) {
        self.is_behind.store(false, Ordering::Relaxed);
    }

    /// Reports the pipeline's memory use to the budget, and decides whether intake waits or stops. `rows` is the memory
    /// that the active segment's rows take now, and `expanded` what they would take if no fields were shared between
    /// rows. Returns true if the segment must be sealed.
    pub(super) fn measure(&self, RowBytes { held: rows, expanded }: RowBytes) -> bool {
        let budget = self.budget();
        let (series, senders) = self.active.with_ordered(|ordered| {
            let senders =
                ordered.senders.count() as u64 * SENDER_BYTES + ordered.senders.requests.memory_bytes() as u64;
            (ordered.aggregator.memory_bytes() as u64, senders)
        });
        budget.measured(Use::Rows, rows);
        budget.measured(Use::Series, series + self.measure_caches());
        budget.measured(Use::Senders, senders);
        // The rows may have whatever part of the budget is not committed to other uses.
        let for_others = budget.committed().saturating_sub(rows);
        let for_rows = budget.bytes_max().saturating_sub(for_others);
        let usual_limit = self.config.journal.roll_bytes.max(MEMORY_BYTES_MIN);
        let guaranteed = scaled(budget, GUARANTEED_BYTES) as u64;
        // The size at which to seal is the usual one, lowered if memory is short, but never below a fixed minimum.
        let affordable = usual_limit.min(budget.share(Use::Rows)).min(for_rows / SEAL_FRACTION);
        let seal_limit = affordable.max(guaranteed / SEAL_FRACTION);
        // If the budget is exceeded, evict sealed segments until they fit into what the active segment's rows leave.
        if budget.used() > budget.bytes_max() {
            let for_sealed_segments = usize::try_from(for_rows.saturating_sub(rows)).unwrap_or(usize::MAX);
            self.active.outbox.segments.lock().evict(for_sealed_segments);
        }
        let waiting = self.active.outbox.segments.lock().resident_bytes() as u64;
        budget.measured(Use::Waiting, waiting);
        // Intake stops if sealing has fallen far behind, or the rows exceed all the memory that they may have.
        let is_over = rows >= usual_limit * OVER_FACTOR || rows > for_rows.max(guaranteed);
        self.is_behind.store(is_small(budget) && !is_over && rows >= BEHIND_FACTOR * seal_limit, Ordering::Relaxed);
        if is_over {
            self.failure.began("dropping messages: the memory budget is exhausted")
        } else {
            self.failure.ended()
        }
        self.note_refusals();
        expanded >= seal_limit
    }

    /// Gives the workers' caches of series the same limit as the cache of labels, and returns the memory of all. The
    /// caches of idle workers expire here.
    fn measure_caches(&self) -> u64 {
        let mut bytes = self.label_cache.bytes.load(Ordering::Relaxed);
        let now = self.active.clock.now().steady;
        for slot in &self.active.slots {
            let mut slot = slot.lock();
            slot.expire_caches(now);
            let rows = &mut slot.decoded.rows;
            rows.limit_caches(self.label_cache.bytes_max);
            bytes += rows.cache_bytes() as u64;
        }
        bytes
    }

    /// Records the time if the budget has refused a reservation since the last call.
    fn note_refusals(&self) {
        let refused = Use::ALL.iter().map(|usage| self.budget().refused(*usage)).sum();
        let refused_before = self.refused.swap(refused, Ordering::Relaxed);
        if refused_before != refused {
            self.refused_at.store(self.active.clock.now().steady, Ordering::Relaxed);
        }
    }

    /// Describes recent refusals due to lack of memory.
    pub(super) fn recent_refusals(&self) -> Option<String> {
        let at = self.refused_at.load(Ordering::Relaxed);
        if at == i64::MIN || self.active.clock.now().steady - at > RECENT_MICROS {
            return None;
        }
        let budget = self.budget();
        let uses = Use::ALL.iter().map(|usage| format!("{} {} MiB", usage.name(), budget.used_by(*usage) >> 20));
        let uses = uses.collect::<Vec<_>>().join(", ");
        Some(format!(
            "the memory budget ({} MiB) was exhausted in the last few seconds: {uses}",
            budget.bytes_max() >> 20
        ))
    }
}
