//! Decides when to seal the active segment, and switches to the next. The next segment's file is prepared in advance,
//! so the switch takes microseconds.
//!
//! A segment is sealed when it is large on disk or in memory, when it is old and has content, when a request waits
//! for its rows to be stored, or when its first record no longer names the privacy rules that hash.
use super::active::{Active, Fill};
use super::counters::Counters;
use super::memory::Memory;
use crate::aggregate::Identity;
use crate::clock::Now;
use crate::config::Config;
use crate::journal;
use crate::journal::begin::Context;
use crate::journal::segment::Segment;
use crate::ledger::Totals;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

/// Delay before retrying a failed seal, in µs.
const SEAL_RETRY_MICROS: i64 = 1_000_000;

/// With `saves_memory`, a segment is sealed once its rows take this much and it has reached `SMALL_AGE_MIN`. Memory use
/// then follows the load, while a burst of input still gets segments of the full size.
const SMALL_ROWS_BYTES: u64 = 8 << 20;
/// The age in µs before which a segment is not sealed just to save memory.
const SMALL_AGE_MIN: i64 = 5_000_000;

/// If a request is waiting for its rows to be stored, the segment is sealed at this age in µs. Sealing sooner would
/// make more objects, which the store charges for.
const AWAITED_AGE_MIN: i64 = 1_000_000;

/// Seals the active segment.
#[derive(Debug)]
pub(crate) struct Sealer {
    config: Arc<Config>,
    active: Arc<Active>,
    counters: Arc<Counters>,
    memory: Arc<Memory>,
    /// When the active segment started, in monotonic µs.
    begun_at: AtomicI64,
    /// When a failed seal may be retried, in monotonic µs.
    retry_at: AtomicI64,
    /// True if the settings in the active segment's first record have changed.
    is_outdated: AtomicBool,
    /// True if segments are sealed early to save memory: see
    /// [`Options::saves_memory`](crate::config::Options::saves_memory).
    pub saves_memory: bool,
    /// True if the rows of new segments are evicted at once: counted, but not kept in memory.
    drops_rows: bool,
}

impl Sealer {
    pub(super) fn new(
        config: Arc<Config>,
        active: Arc<Active>,
        counters: Arc<Counters>,
        memory: Arc<Memory>,
    ) -> Sealer {
        let begun_at = active.clock.now().steady.into();
        let retry_at = i64::MIN.into();
        let is_outdated = AtomicBool::new(false);
        Sealer {
            config,
            active,
            counters,
            memory,
            begun_at,
            retry_at,
            is_outdated,
            saves_memory: false,
            drops_rows: false,
        }
    }

    /// Evicts the rows of all segments from memory, now and from now on: see
    /// [`Options::drops_rows`](crate::config::Options::drops_rows).
    pub(crate) fn drop_rows(&mut self) {
        self.drops_rows = true;
        for segment in &mut self.active.outbox.segments.lock().list {
            segment.content.evict();
        }
    }

    /// Begins a new segment if a reload has changed the rules that hash.
    pub(crate) fn follow_hash_rules(&self, config: &Config) {
        let rules = Context::new(config).hash_rules;
        let mut ordered = self.active.ordered.lock();
        if ordered.context.hash_rules == rules {
            return;
        }
        ordered.context.hash_rules = rules;
        self.is_outdated.store(true, Ordering::Relaxed);
        drop(ordered);
        self.seal_if_due();
    }

    /// Seals the segment if it is old or large.
    pub(super) fn seal_if_due(&self) {
        let now = self.active.clock.now();
        if self.is_due(now) && now.steady >= self.retry_at.load(Ordering::Relaxed) {
            // Ignore the result, because `seal` records a failure itself.
            let _ = self.seal();
        }
    }

    /// True if the active segment should be sealed. Also reports the memory in use to the budget.
    fn is_due(&self, now: Now) -> bool {
        let limits = &self.config.journal;
        let Fill { memory, evicted_bytes, has_content } = self.active.fill();
        let is_large = self.memory.measure(memory);
        let is_outdated = self.is_outdated.load(Ordering::Relaxed);
        if is_large || is_outdated || self.active.writer.journal.lock().bytes() >= limits.roll_bytes {
            return true;
        }
        let age = now.steady - self.begun_at.load(Ordering::Relaxed);
        // Seal early only while the store is idle, so that a slow store gets larger segments instead of a growing
        // queue.
        if age >= AWAITED_AGE_MIN && self.active.outbox.is_active_awaited() && self.active.outbox.is_store_idle() {
            return true;
        }
        let is_worth_freeing = self.saves_memory && memory.held + evicted_bytes >= SMALL_ROWS_BYTES;
        (age >= limits.roll_after.as_micros() as i64 && has_content) || (age >= SMALL_AGE_MIN && is_worth_freeing)
    }

    /// When the active segment is due to be sealed by age, in monotonic µs. `i64::MAX` if the segment is old enough but
    /// empty, since it then waits for content.
    pub(super) fn due_at(&self, now: Now) -> i64 {
        if self.active.outbox.is_active_awaited() {
            return now.steady;
        }
        let due = self.begun_at.load(Ordering::Relaxed) + self.config.journal.roll_after.as_micros() as i64;
        if due > now.steady || self.active.fill().has_content { due } else { i64::MAX }
    }

    /// Seals the active segment and starts the next.
    ///
    /// # Errors
    /// If the next file is not ready or cannot be written; the old segment stays active.
    pub(crate) fn seal(&self) -> io::Result<()> {
        self.seal_forgetting(&[])
    }

    /// Seals the active segment, and leaves these series out of the next one's start state. Between two segments, that
    /// changes the replay of neither.
    pub(super) fn seal_forgetting(&self, series: &[Arc<Identity>]) -> io::Result<()> {
        let sealed = self.switch(series);
        let failure = &self.active.background.failure;
        match &sealed {
            Ok(()) => failure.ended(),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => (),
            Err(error) => {
                self.retry_at.store(self.active.clock.now().steady + SEAL_RETRY_MICROS, Ordering::Relaxed);
                failure.began(format_args!("the journal segment cannot be sealed: {error}"));
            }
        }
        sealed
    }

    /// Performs the seal. Fails with `WouldBlock` if the spare has not been created yet.
    fn switch(&self, forgotten: &[Arc<Identity>]) -> io::Result<()> {
        let Active { gate, clock, writer, outbox, background, .. } = &*self.active;
        // The gate keeps workers out, so that every journaled record is applied. First complete the old segment: close
        // the statsd window if it is due, and collect the rows from the workers' slots.
        let gate = gate.exclusive();
        let now = clock.now();
        self.active.close_window_gated(now);
        let mut segments = outbox.segments.lock();
        let Some(spare) = background.spare.lock().take() else { return Err(io::ErrorKind::WouldBlock.into()) };
        self.active.flush_slots(&mut segments);
        self.active.release_slots();
        // Switch the journal to the spare. On failure, put the spare back for the next attempt.
        let mut journal = writer.journal.lock();
        let mut ordered = self.active.ordered.lock();
        let begin = ordered.first_record(self.counters.totals(), segments.receipts.clone());
        let bytes = journal.bytes();
        if let Err((spare, error)) = journal.switch(spare, &begin, now.wall) {
            drop((ordered, journal));
            *background.spare.lock() = Some(spare);
            return Err(error);
        }
        self.is_outdated.store(false, Ordering::Relaxed);
        // Take snapshots of the open window and the senders, from which the new segment's start state is built.
        ordered.senders.requests.expire(now.wall);
        forgotten.iter().for_each(|series| ordered.aggregator.forget(series));
        let window_snapshot = ordered.aggregator.cut();
        let senders = ordered.senders.clone();
        let number = journal.segment();
        drop((ordered, journal));
        // The counts that were not journaled yet are included in the totals of the new segment's first record.
        *self.counters.unjournaled.lock() = Totals::default();
        // Mark the old segment as sealed, with the read positions in logs at its end, and add the new segment.
        if let Some(active) = segments.active() {
            active.sealed = Some(begin.sealed());
            active.bytes += bytes;
            outbox.checkpoints.seal(active.number, senders.positions.clone());
        }
        let mut next = Segment::new(number, journal::path(&writer.folder, number));
        if self.drops_rows {
            next.content.evict();
        }
        segments.list.push_back(next);
        segments.evict(self.config.memory_bytes);
        self.begun_at.store(now.steady, Ordering::Relaxed);
        // Leave the slow work to the background threads, and wake the intake and the sinks that wait for the seal.
        background.queue_state(number, window_snapshot, senders, forgotten.to_vec());
        background.queue_spare(number + 1);
        drop((segments, gate));
        self.memory.sealed();
        outbox.notify();
        let Totals { received, rejected, filtered, dropped, .. } = &begin.totals;
        tracing::info!(
            segment = number - 1,
            bytes,
            received,
            ?rejected,
            ?filtered,
            dropped,
            "sealed; the counts are totals"
        );
        Ok(())
    }
}
