//! When to seal a segment, and the switch to the next: prepared in advance, done in microseconds.
use super::Pipeline;
use super::admit::Slot;
use crate::clock::Now;
use crate::journal::begin::Begin;
use crate::journal::segment::{Segment, Segments};
use crate::journal::{self, Spare};
use std::io;
use std::sync::atomic::{AtomicI64, Ordering};

/// Delay before retrying a failed seal.
const SEAL_AGAIN: i64 = 1_000_000;
/// Sealing state.
#[derive(Debug)]
pub(super) struct Sealing {
    /// The next segment's file, once created.
    spare: super::Ranked<Option<Spare>>,
    /// When the active segment started, in monotonic µs.
    begun_at: AtomicI64,
    /// Earliest time for the next seal, in monotonic µs.
    after: AtomicI64,
}

impl Sealing {
    pub fn new(now: Now) -> Sealing {
        Sealing {
            spare: super::Ranked::new(super::Rank::Spare, None),
            begun_at: AtomicI64::new(now.steady),
            after: AtomicI64::new(i64::MIN),
        }
    }

    /// Called when the next segment's file is ready.
    pub fn prepared(&self, spare: Spare) {
        *self.spare.lock() = Some(spare);
    }
}

impl Pipeline {
    /// Periodic work: closes the window, seals the segment if it is old or large, feeds live subscribers, and journals
    /// counts. Called every few ms.
    pub fn tick(&self) {
        self.close_window_if_due();
        let now = self.now();
        if self.is_seal_due(now) && now.steady >= self.sealing.after.load(Ordering::Relaxed) {
            // A failure is recorded where it happens.
            let _ = self.seal();
        }
        if self.live.has_readers() {
            let _gate = self.gate.shared();
            self.cut(&mut self.segments.lock());
        }
        self.journal_counts();
        if self.is_failing() && !self.is_full() {
            self.probe();
        }
    }

    fn is_seal_due(&self, now: Now) -> bool {
        let roll = &self.config.journal;
        let (memory, has_content) = self.content();
        let is_large = self.measure(now, memory);
        if is_large || self.journal.lock().bytes() >= roll.roll_bytes {
            return true;
        }
        let is_old = now.steady - self.sealing.begun_at.load(Ordering::Relaxed) >= roll.roll_after.as_micros() as i64;
        is_old && has_content
    }

    /// The active segment's memory use, and whether it contains anything.
    fn content(&self) -> (u64, bool) {
        let (mut memory, mut has_content) = (0, false);
        for slot in &self.slots {
            let rows = &slot.lock().decoded.rows;
            memory += rows.text_bytes();
            has_content |= !rows.is_empty();
        }
        if let Some(active) = self.segments.lock().active() {
            memory += active.content.memory_bytes;
            has_content |= active.content.facts + active.closing_values > 0;
        }
        (memory as u64, has_content)
    }

    /// Journals counts of input that never reached a record, so that they survive a kill.
    fn journal_counts(&self) {
        // Take them under the gate: a segment starting in between would count them twice.
        let _gate = self.gate.shared();
        let counts = std::mem::take(&mut *self.unjournaled.lock());
        if !counts.is_empty() && self.append_counts(&counts).is_err() {
            self.unjournaled.lock().add(&counts);
        }
    }

    /// Moves the rows of all slots into the active segment.
    pub(super) fn cut(&self, segments: &mut Segments) {
        self.slots.iter().for_each(|slot| self.cut_slot(segments, &mut slot.lock()));
    }

    /// The same for one slot.
    pub(super) fn cut_slot(&self, segments: &mut Segments, slot: &mut Slot) {
        let Some(active) = segments.active() else { return };
        let batches = match slot.decoded.rows.batches() {
            Ok(batches) => batches,
            Err(error) => return tracing::error!("cannot build a batch from rows: {error}"),
        };
        for (table, batch) in batches {
            let Some(batch) = batch else { continue };
            self.live.send(table, &batch);
            active.content.add_rows(table, batch);
        }
    }

    /// Seals the active segment and starts the next.
    ///
    /// # Errors
    /// If the next file is not ready or cannot be written; the old segment stays active.
    pub fn seal(&self) -> io::Result<()> {
        let sealed = self.switch();
        match &sealed {
            Ok(()) => self.failing.seal.ended(),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => (),
            Err(error) => {
                self.sealing.after.store(self.now().steady + SEAL_AGAIN, Ordering::Relaxed);
                self.failing.seal.began(format_args!("the journal segment cannot be sealed: {error}"));
            }
        }
        sealed
    }

    fn switch(&self) -> io::Result<()> {
        let _gate = self.gate.exclusive();
        let now = self.now();
        self.close_window_gated(now);
        let mut segments = self.segments.lock();
        let Some(spare) = self.sealing.spare.lock().take() else { return Err(io::ErrorKind::WouldBlock.into()) };
        self.cut(&mut segments);
        let mut journal = self.journal.lock();
        let mut ordered = self.ordered.lock();
        let begin = Begin {
            context: ordered.context.clone(),
            by_start: false,
            totals: self.totals.lock().clone(),
            open_values: ordered.aggregator.open_values(),
            window_end: ordered.aggregator.window_end(),
            window_serial: ordered.aggregator.window_serial(),
            receipts: segments.receipts.clone(),
        };
        let bytes = journal.bytes();
        if let Err((spare, error)) = journal.switch(spare, &begin, now.wall) {
            drop((ordered, journal));
            self.sealing.prepared(spare);
            return Err(error);
        }
        let (cut, senders, number) = (ordered.aggregator.cut(), ordered.senders.clone(), journal.segment());
        drop((ordered, journal));
        // They are included in the totals in the first record.
        self.unjournaled.lock().clone_from(&crate::ledger::Totals::default());
        if let Some(active) = segments.active() {
            active.sealed = Some(begin.sealed());
            active.bytes += bytes;
        }
        segments.list.push_back(Segment::new(number, journal::path(&self.journal_folder(), number)));
        segments.evict(self.config.memory_bytes);
        self.sealing.begun_at.store(now.steady, Ordering::Relaxed);
        self.work.state(number, cut, senders);
        self.work.prepare(number + 1);
        drop(segments);
        self.progress();
        Ok(())
    }
}
