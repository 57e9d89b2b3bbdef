//! The part of the active segment (the journal file being written) that is still changing: the workers' rows, the
//! senders and the open window.
//!
//! - A *worker* is a thread that takes input. Its *slot* holds its buffers and the rows that it has decoded, until
//!   those rows are *flushed* into the active segment.
//! - The *gate* is a read-write lock. Workers hold the gate shared during a batch. Closing a window or sealing a
//!   segment holds the gate exclusively, and so never sees half a batch.
//! - A *timed reader* reads a socket whose datagrams have arrival times. After a pause of the process, those times
//!   decide which window a datagram belongs to: see `windows`.
use super::background::Background;
use super::items::Items;
use super::lock::{Gate, Guard, Rank, Ranked};
use super::outbox::Outbox;
use super::rejects::Source;
use super::windows::{WindowClock, label};
use super::writer::Writer;
use crate::clock::{Clock, Now};
use crate::config::scale::{is_small, scaled};
use crate::journal::begin::Context;
use crate::journal::ordered::Ordered;
use crate::journal::record::Builder;
use crate::journal::segment::Segments;
use crate::live::{Broadcast, Live};
use metlog_formats::{Decoded, Scratch};
use metlog_model::time::SECOND;
use metlog_model::wire::v1::Datagram;
use metlog_rules::Buffers;
use std::sync::Arc;
use std::time::Duration;

/// Rows stay in a worker's slot until there are this many, or until a reader asks for them. The limit is low enough
/// that the rows are still in the CPU cache when they become a batch, and that building the batch hardly delays intake.
const SLOT_ROWS_MAX: usize = 8 * 1024;
/// Rows also leave their slot once they have this many bytes of text.
const SLOT_BYTES_MAX: usize = 2 << 20;
/// With this much text in its slot, a worker blocks until it can move the rows into the segment.
const OVERFULL_BYTES: usize = 16 << 20;
/// A worker forgets its cached series this often, in µs, so that series which have ended do not keep their memory.
const CACHE_AGE_MAX: i64 = 20 * 60 * SECOND;

/// The size of a segment's rows.
#[derive(Debug, Clone, Copy)]
pub(super) struct RowBytes {
    /// The memory that the rows take now.
    pub held: u64,
    /// The memory that the rows would take if each had a copy of the fields that it shares with other rows. Some sinks
    /// and readers expand a whole segment in this way.
    pub expanded: u64,
}

/// One worker's buffers: the record being built, and the rows decoded but not yet moved into the segment.
#[derive(Debug)]
pub(super) struct Slot {
    /// The journal record being built.
    pub builder: Builder,
    /// The decoded rows that have not been flushed yet.
    pub decoded: Decoded,
    /// Working memory of the decoders.
    pub scratch: Scratch,
    /// The source of each datagram in the record.
    pub sources: Vec<Source>,
    /// Messages that must be journaled in a different format from the one they arrived in, each with the code of
    /// its new format.
    pub moved: Vec<(u8, Vec<u8>)>,
    /// Tracks the outcome of each item, during a request whose response reports on each item.
    pub items: Option<Items>,
    /// The buffers in which rules rewrite messages.
    pub buffers: Buffers,
    /// The serial number of the open window, if the batch may have values in it.
    pub window: Option<u64>,
    /// When the caches of `decoded` expire, in monotonic µs.
    caches_expire_at: i64,
}

impl Slot {
    fn new(context: &Context) -> Slot {
        Slot {
            builder: Builder::default(),
            decoded: Decoded::default(),
            scratch: context.scratch(),
            sources: Vec::new(),
            moved: Vec::new(),
            items: None,
            buffers: Buffers::default(),
            window: None,
            caches_expire_at: 0,
        }
    }

    /// Empties the caches of the row builders if the caches are old, and no row needs them. `now` is in monotonic µs.
    pub(crate) fn expire_caches(&mut self, now: i64) {
        if now >= self.caches_expire_at && self.decoded.rows.is_empty() {
            self.decoded.rows = Default::default();
            self.caches_expire_at = now + CACHE_AGE_MAX;
        }
    }

    /// Starts a record whose rows get these constant fields.
    pub(super) fn begin(&mut self, code: u8, constants: &[(String, String)]) {
        self.builder.begin_with(code, constants);
        self.sources.clear();
    }

    /// Frees the memory of an unusually large record that is no longer needed.
    pub(crate) fn shrink(&mut self) {
        self.builder.shrink();
        self.sources.clear();
        self.sources.shrink_to(SLOT_ROWS_MAX);
    }

    /// The number of messages in the record being built.
    pub(super) fn messages(&self) -> u64 {
        let Some(record) = self.builder.record().map(|record| record.open().input) else { return 0 };
        // A heartbeat, for example, has none.
        let is_empty = |datagram| Datagram::decode(datagram).is_ok_and(|datagram| datagram.frames().next().is_none());
        let filled = record.datagrams().filter(|datagram| !is_empty(datagram));
        filled.map(|datagram| metlog_formats::count(record.code, datagram)).sum()
    }
}

/// How full the active segment is, which decides when it is sealed.
pub(super) struct Fill {
    /// The memory that the segment's rows take.
    pub memory: RowBytes,
    /// The memory that the evicted rows would take. Evicted rows are only in the journal, and not in memory.
    pub evicted_bytes: u64,
    /// True if the segment has anything to store.
    pub has_content: bool,
}

/// The part of the active segment that still changes. Finished rows go to `outbox`, and closed windows to `background`.
#[derive(Debug)]
pub(crate) struct Active {
    pub(super) gate: Gate,
    /// One slot for each worker.
    pub(super) slots: Vec<Ranked<Slot>>,
    /// The state that records must update in journal order: the senders and the open window.
    pub(super) ordered: Ranked<Ordered>,
    /// Decides when the open window is due to close.
    pub(super) window: WindowClock,
    /// Passes rows to live subscribers.
    live: Broadcast,
    /// The limits of a slot, scaled to the memory budget.
    slot_rows_max: usize,
    slot_bytes_max: usize,
    overfull_bytes: usize,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) writer: Arc<Writer>,
    pub(super) outbox: Arc<Outbox>,
    pub(super) background: Arc<Background>,
}

impl Active {
    pub(super) fn new(
        workers: usize,
        ordered: Ordered,
        clock: Arc<dyn Clock>,
        writer: Arc<Writer>,
        outbox: Arc<Outbox>,
        background: Arc<Background>,
    ) -> Active {
        let budget = &outbox.config().budget;
        Active {
            gate: Gate::default(),
            slots: (0..workers).map(|_| Ranked::new(Rank::Slot, Slot::new(&ordered.context))).collect(),
            window: WindowClock::new(&ordered.aggregator, clock.now()),
            ordered: Ranked::new(Rank::Ordered, ordered),
            live: Broadcast::new(budget.clone()),
            slot_rows_max: scaled(budget, SLOT_ROWS_MAX),
            slot_bytes_max: scaled(budget, SLOT_BYTES_MAX),
            overfull_bytes: scaled(budget, OVERFULL_BYTES),
            clock,
            writer,
            outbox,
            background,
        }
    }

    /// Reads the state that depends on journal order.
    pub(crate) fn with_ordered<T>(&self, read: impl FnOnce(&Ordered) -> T) -> T {
        read(&self.ordered.lock())
    }

    /// Explains the aggregator's refusals for lack of room since the last call.
    pub(crate) fn explain_lack_of_room(&self) -> Vec<String> {
        self.ordered.lock().aggregator.explain_lack_of_room()
    }

    /// Subscribes to rows as they arrive.
    pub(crate) fn subscribe(&self) -> Live {
        self.live.subscribe()
    }

    pub(super) fn has_subscribers(&self) -> bool {
        self.live.has_readers()
    }

    /// Moves the workers' rows into the segment early if there are live subscribers, who get the rows at that point.
    pub(super) fn feed_subscribers(&self) {
        if self.has_subscribers() {
            let _gate = self.gate.shared();
            self.flush_slots(&mut self.outbox.segments.lock());
        }
    }

    /// Moves the rows of all slots into the active segment.
    pub(super) fn flush_slots(&self, segments: &mut Segments) {
        for slot in &self.slots {
            self.flush_slot(segments, &mut slot.lock());
        }
    }

    /// Frees the buffers that empty slots keep for their next record and rows, if the memory budget is small. The
    /// buffers take megabytes for each worker and table, and would stay allocated long after a burst of input has
    /// ended.
    pub(super) fn release_slots(&self) {
        if !is_small(&self.outbox.config().budget) {
            return;
        }
        for slot in &self.slots {
            let mut slot = slot.lock();
            if slot.decoded.rows.is_empty() {
                slot.builder = Default::default();
                slot.buffers = Default::default();
                slot.decoded.rows = Default::default();
            }
        }
    }

    /// Moves a full slot's rows into the active segment. Queries and other workers may hold the lock of the segments
    /// for a while, so this waits for the lock only if the slot is overfull.
    pub(super) fn flush_if_full(&self, mut slot: Guard<'_, Slot>) {
        let bytes = slot.decoded.rows.text_bytes();
        if slot.decoded.rows.len() < self.slot_rows_max && bytes < self.slot_bytes_max {
            return;
        }
        if let Some(mut segments) = self.outbox.segments.try_lock() {
            self.flush_slot(&mut segments, &mut slot);
        } else if bytes >= self.overfull_bytes {
            // The segments must be locked before any slot, so release this slot first.
            drop(slot);
            self.flush_slots(&mut self.outbox.segments.lock());
        }
    }

    fn flush_slot(&self, segments: &mut Segments, slot: &mut Slot) {
        let Some(active) = segments.active() else { return };
        let batches = match slot.decoded.rows.compact_batches() {
            Ok(batches) => batches,
            Err(error) => return tracing::error!("cannot build a batch from rows: {error}"),
        };
        slot.expire_caches(self.clock.now().steady);
        for (table, batch) in batches {
            let Some(batch) = batch else { continue };
            self.live.send(table, &batch);
            active.content.add_rows(table, batch);
        }
    }

    /// How full the active segment is.
    pub(super) fn fill(&self) -> Fill {
        let mut held = 0;
        // The extra memory that the rows would take if each had its own copy of the shared fields.
        let mut shared = 0;
        let mut evicted = 0;
        let mut has_content = false;
        for slot in &self.slots {
            let rows = &slot.lock().decoded.rows;
            held += rows.text_bytes();
            has_content |= !rows.is_empty();
        }
        if let Some(active) = self.outbox.segments.lock().active() {
            held += active.content.memory_bytes;
            shared = active.content.shared_bytes;
            evicted = active.content.evicted_bytes;
            has_content |= !active.content.is_empty() || active.closing_values > 0;
        }
        // A gateway decodes the evicted rows again, so those rows limit the segment's size too.
        let memory = RowBytes { held: held as u64, expanded: (held + shared + evicted) as u64 };
        Fill { memory, evicted_bytes: evicted as u64, has_content }
    }

    /// True if the active segment has anything to store.
    pub(crate) fn has_content(&self) -> bool {
        self.fill().has_content
    }

    /// Closes the open window if it is due. This takes microseconds, since the window's rows are built in the
    /// background.
    pub(super) fn close_window_if_due(&self) {
        if self.window.next_start(self.clock.now()).is_some() {
            let _gate = self.gate.exclusive();
            self.close_window_gated(self.clock.now());
        }
    }

    /// Closes the open window if it is due at `now`, opens the next, and queues building the rows of the closed window.
    /// The caller must hold the gate exclusively.
    pub(super) fn close_window_gated(&self, now: Now) {
        let Some(next_start) = self.window.next_start(now) else { return };
        let mut segments = self.outbox.segments.lock();
        let mut journal = self.writer.journal.lock();
        let mut ordered = self.ordered.lock();
        let aggregator = &mut ordered.aggregator;
        // The next window is the one that contains `next_time`: the wall clock, corrected for a slight drift.
        let next_time = label(next_start.wall, aggregator.window_end(), aggregator.window_length());
        let closing = aggregator.close(next_time);
        self.window.schedule_end(aggregator, next_start);
        // Journal the boundary, so that a replay closes the window at the same record.
        journal.window_began(aggregator.window_end(), aggregator.window_serial(), now.wall);
        if let Some(active) = segments.active() {
            // The segment is not handed to sinks until the background thread has built the window's rows.
            active.closing += 1;
            active.closing_values += closing.values();
            self.background.queue_window(active.number, closing);
        }
    }

    /// Registers a timed reader, and returns the number by which the reader identifies itself.
    pub(crate) fn add_timed_reader(&self) -> usize {
        self.window.add_reader()
    }

    /// True if this timed reader may still have datagrams that queued up during a pause of the process. The reader must
    /// then call [`Active::wait_for_window`] before it passes datagrams on.
    pub(crate) fn is_catching_up(&self, reader: usize) -> bool {
        self.window.is_catching_up(reader, self.clock.now())
    }

    /// Waits until all windows before the time `arrived_at`, in µs since 1970, have closed. Those windows close once
    /// the other timed readers have reached that time too.
    pub(crate) fn wait_for_window(&self, reader: usize, arrived_at: i64) {
        let now = self.clock.now();
        // Windows are due by the monotonic (`steady`) clock, so convert the arrival time to that clock.
        let age = (now.wall - arrived_at).max(0);
        let arrived_at_steady = now.steady - age;
        loop {
            self.window.reach(reader, arrived_at_steady);
            self.close_window_if_due();
            if arrived_at_steady < self.window.due_at() {
                return;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// True if the open window holds values or losses, or the rows of a closed window with values are still being
    /// built.
    pub(crate) fn has_open_data(&self) -> bool {
        let segments = self.outbox.segments.lock();
        segments.list.iter().any(|segment| segment.closing_values > 0) || self.ordered.lock().aggregator.has_open_data()
    }
}
