//! A batch of datagrams: admitted, journaled, applied.
use super::lock::Guard;
use super::{Pipeline, Source};
use crate::journal::Refused;
use crate::journal::begin::Context;
use crate::journal::ordered;
use crate::journal::record::{Builder, Record};
use crate::ledger::Totals;
use crate::pipeline::admission::{Admission, Admitted};
use metlog_schemas::budget::Use;
use metlog_schemas::format::{self, Decoded, Scratch};
use std::sync::atomic::Ordering;

/// Rows stay in their slot until there are this many, or until they are requested. Few enough that they are still in
/// the cache when they become a batch, and that intake hardly waits for it.
const SLOT_ROWS_MAX: usize = 8 * 1024;
/// The same limit in bytes of text.
const SLOT_BYTES_MAX: usize = 2 << 20;
/// With this much text in its slot, a worker waits until it can hand the rows over.
const OVERFULL_BYTES: usize = 16 << 20;
/// A stream is not read, and requests are refused, when the budget has less room than this.
const FULL_MARGIN_BYTES: u64 = 256 * 1024;

/// Decides on a datagram, given its code and whether space is low.
type Admits = fn(&Admission, u8, &[u8], bool) -> Admitted;

/// The outcome for a batch of datagrams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Taken {
    /// Journaled up to this position, or refused for its content, and counted: see [`Pipeline::synced`].
    Journaled(u64),
    /// The disk or its budget refused it. It is counted as dropped, unless it was only offered.
    Dropped,
}

/// What one worker owns.
#[derive(Debug)]
pub(super) struct Slot {
    builder: Builder,
    pub decoded: Decoded,
    scratch: Scratch,
    /// The source of each datagram in the record.
    sources: Vec<Source>,
    /// Messages that must be journaled in a different format from the one they arrived in.
    moved: Vec<(u8, Vec<u8>)>,
}

impl Slot {
    pub fn new(context: &Context) -> Slot {
        Slot {
            builder: Builder::default(),
            decoded: Decoded::default(),
            scratch: context.scratch(),
            sources: Vec::new(),
            moved: Vec::new(),
        }
    }

    fn record(&self) -> Option<Record<'_>> {
        self.builder.record()
    }

    /// Messages in the record.
    fn messages(&self) -> u64 {
        self.record().map_or(0, |record| record.datagrams().map(|datagram| format::count(record.code, datagram)).sum())
    }
}

impl Pipeline {
    /// Checks, journals and applies a socket's input. `worker` must be less than the number of workers. Whatever the
    /// journal refuses is counted as dropped.
    pub fn take<'d>(&self, worker: usize, code: u8, datagrams: impl Iterator<Item = (&'d [u8], Source)>) -> Taken {
        self.admit(worker, code, datagrams, true).0
    }

    /// Like [`Pipeline::take`], for a source that can wait: anything not journaled is not counted either, and may be
    /// offered again.
    pub fn offer<'d>(&self, worker: usize, code: u8, datagrams: impl Iterator<Item = (&'d [u8], Source)>) -> Taken {
        if self.is_full() || (self.is_failing() && !self.probe()) {
            return Taken::Dropped;
        }
        self.admit(worker, code, datagrams, false).0
    }

    /// Like [`Pipeline::offer`], for senders that are already authorised and need no signature.
    pub fn offer_authorised<'d>(
        &self,
        worker: usize,
        code: u8,
        datagrams: impl Iterator<Item = (&'d [u8], Source)>,
    ) -> Taken {
        if self.is_full() || (self.is_failing() && !self.probe()) {
            return Taken::Dropped;
        }
        self.admit_by(worker, code, datagrams, false, Admission::admit_authorised).0
    }

    /// Like [`Pipeline::offer`], for one request as a single datagram of any length; also returns the counts for its
    /// contents.
    pub fn offer_whole(&self, worker: usize, code: u8, request: &[u8], source: Source) -> (Taken, Totals) {
        if self.is_full() || (self.is_failing() && !self.probe()) {
            return (Taken::Dropped, Totals::default());
        }
        self.admit(worker, code, std::iter::once((request, source)), false)
    }

    fn admit<'d>(
        &self,
        worker: usize,
        code: u8,
        datagrams: impl Iterator<Item = (&'d [u8], Source)>,
        or_drop: bool,
    ) -> (Taken, Totals) {
        self.admit_by(worker, code, datagrams, or_drop, Admission::admit)
    }

    fn admit_by<'d>(
        &self,
        worker: usize,
        code: u8,
        datagrams: impl Iterator<Item = (&'d [u8], Source)>,
        or_drop: bool,
        admits: Admits,
    ) -> (Taken, Totals) {
        self.close_window_if_due();
        let Some(slot) = self.slots.get(worker) else { return (Taken::Dropped, Totals::default()) };
        let gate = self.gate.shared();
        let mut slot = slot.lock();
        let mut refused = Totals::default();
        self.fill(&mut slot, code, datagrams, admits, &mut refused);
        let taken = self.journal_slot(&mut slot, or_drop, &mut refused);
        if taken == Taken::Dropped && !or_drop {
            // It will be refused again on retry; once is enough.
            slot.moved.clear();
            slot.builder.shrink();
            return (Taken::Dropped, Totals::default());
        }
        slot.builder.shrink();
        let mut counted: Totals = std::mem::take(&mut slot.decoded.counts).into();
        self.count(&mut counted, &refused);
        self.cut_if_full(slot);
        drop(gate);
        (taken, counted)
    }

    /// Queries and other workers may hold the segments for a while, so this waits for them only if it must.
    fn cut_if_full(&self, mut slot: Guard<'_, Slot>) {
        let bytes = slot.decoded.rows.text_bytes();
        if slot.decoded.rows.len() < SLOT_ROWS_MAX && bytes < SLOT_BYTES_MAX {
            return;
        }
        if let Some(mut segments) = self.segments.try_lock() {
            self.cut_slot(&mut segments, &mut slot);
        } else if bytes >= OVERFULL_BYTES {
            drop(slot);
            self.cut(&mut self.segments.lock());
        }
    }

    /// Adds admitted datagrams to the slot's record.
    fn fill<'d>(
        &self,
        slot: &mut Slot,
        code: u8,
        datagrams: impl Iterator<Item = (&'d [u8], Source)>,
        admits: Admits,
        refused: &mut Totals,
    ) {
        slot.builder.begin(code);
        slot.sources.clear();
        let is_tight = self.is_tight();
        for (datagram, source) in datagrams {
            match admits(&self.admission, code, datagram, is_tight) {
                Admitted::AsItIs => slot.builder.datagram(datagram),
                Admitted::Rewritten { datagram: left, moved, rejected } => {
                    slot.moved.extend(moved);
                    self.refuse(&rejected, source, datagram, refused);
                    match left {
                        Some(left) => slot.builder.datagram(&left),
                        None => continue,
                    }
                }
                Admitted::Refused(rejected) => {
                    self.refuse(&rejected, source, datagram, refused);
                    continue;
                }
            }
            slot.sources.push(source);
        }
    }

    fn refuse(&self, rejected: &[(&'static str, u64)], source: Source, datagram: &[u8], refused: &mut Totals) {
        for (reason, messages) in rejected {
            refused.reject(reason, *messages);
            self.rejects.note(reason, source, self.admission.shown(datagram), self.now().wall);
        }
    }

    /// Journals and applies the slot's record, and any records its messages were moved to.
    fn journal_slot(&self, slot: &mut Slot, or_drop: bool, refused: &mut Totals) -> Taken {
        let mut taken = Taken::Journaled(0);
        let mut is_first = true;
        if !slot.builder.is_empty() {
            taken = self.journal(slot);
            is_first = false;
        }
        let mut moved = std::mem::take(&mut slot.moved).into_iter().peekable();
        while let Some((code, message)) = moved.next() {
            if taken == Taken::Dropped {
                if is_first || !or_drop {
                    return taken;
                }
                refused.drop(slot.messages());
            }
            slot.builder.begin(code);
            slot.sources.clear();
            slot.builder.datagram(&message);
            while let Some((_, message)) = moved.next_if(|(of, _)| *of == code) {
                slot.builder.datagram(&message);
            }
            let next = self.journal(slot);
            // The earlier part is already journaled, and the rest cannot be retried without it.
            if next == Taken::Dropped && !is_first && !or_drop {
                refused.drop(slot.messages());
                return taken;
            }
            (taken, is_first) = (next, false);
        }
        if taken == Taken::Dropped && or_drop {
            refused.drop(slot.messages());
        }
        taken
    }

    /// Appends the slot's record and applies it.
    fn journal(&self, slot: &mut Slot) -> Taken {
        if self.reserve.is_given_up() {
            self.failing.append.began("dropping messages: the disk is full");
            return Taken::Dropped;
        }
        if self.memory.is_over.load(Ordering::Relaxed) {
            self.memory.budget.refuse(Use::Rows);
            return Taken::Dropped;
        }
        let Slot { builder, decoded, scratch, .. } = slot;
        let received_at = self.now().wall;
        let mut journal = self.journal.lock();
        if let Err(error) = journal.append(builder, received_at) {
            drop(journal);
            self.failing.append.began(format_args!("dropping messages: {error}"));
            return Taken::Dropped;
        }
        let position = journal.position();
        // Take the next lock before releasing the first, so that records are entered in append order.
        let mut ordered = self.ordered.lock();
        drop(journal);
        self.failing.append.ended();
        let Some(record) = builder.record() else { return Taken::Journaled(position) };
        ordered::enter(&record, &mut ordered, scratch, decoded);
        drop(ordered);
        if ordered::decode(&record, scratch, decoded) {
            ordered::settle(&record, &mut self.ordered.lock(), decoded);
        }
        for reject in slot.decoded.rejects.drain(..) {
            let source = slot.sources.get(reject.index).copied().flatten();
            let shown = self.admission.shown(&reject.bytes);
            self.rejects.note(reject.reason, source, shown, received_at);
        }
        Taken::Journaled(position)
    }

    /// Adds counts; those in `refused` are not journaled yet.
    fn count(&self, counted: &mut Totals, refused: &Totals) {
        if !refused.is_empty() {
            counted.add(refused);
            self.unjournaled.lock().add(refused);
        }
        if !counted.is_empty() {
            self.totals.lock().add(counted);
        }
    }

    /// Counts input that is refused before it becomes a datagram.
    pub fn reject(&self, reason: &'static str, messages: u64, source: Source, bytes: &[u8]) {
        let mut refused = Totals::default();
        refused.reject(reason, messages);
        let _gate = self.gate.shared();
        self.count(&mut Totals::default(), &refused);
        self.rejects.note(reason, source, self.admission.shown(bytes), self.now().wall);
    }

    /// Checks whether the journal accepts records again, and notes it if so.
    pub(super) fn probe(&self) -> bool {
        if self.reserve.is_given_up() {
            self.reserve.restore_at_times();
        }
        if self.reserve.is_given_up() {
            return false;
        }
        let _gate = self.gate.shared();
        let works = self.append_counts(&Totals::default()).is_ok();
        if works {
            self.failing.append.ended();
        }
        works
    }

    /// Journals counts of input that never reached a record; the gate must be held.
    pub(super) fn append_counts(&self, counts: &Totals) -> Result<(), Refused> {
        let payload = serde_json::to_vec(counts).map_err(|error| Refused::Io(error.into()))?;
        let mut builder = Builder::of(crate::journal::record::code::COUNTS, &payload);
        let now = self.now().wall;
        self.journal.lock().append(&mut builder, now)
    }

    /// True if the journal has no room for another large batch.
    pub fn is_full(&self) -> bool {
        self.journal.lock().total_bytes() + FULL_MARGIN_BYTES > self.config.journal.budget_bytes
    }

    /// True if the journal is more than half full, in which case input that would be rejected anyway is not journaled.
    fn is_tight(&self) -> bool {
        self.journal.lock().total_bytes() > self.config.journal.budget_bytes / 2
    }
}

impl Admission {
    /// The rejected bytes that are safe to show: none from a message that privacy rules were not applied to.
    pub fn shown<'b>(&self, bytes: &'b [u8]) -> &'b [u8] {
        if self.has_rules() { b"" } else { bytes }
    }
}

impl From<format::Counts> for Totals {
    fn from(counts: format::Counts) -> Totals {
        let mut totals = Totals::default();
        totals.count(&counts);
        totals
    }
}

impl Pipeline {
    /// Checks an item before journaling; returns the reason it would be rejected, or `None` if it is valid.
    pub fn judge(&self, code: u8, item: &[u8], is_authorised: bool) -> Option<&'static str> {
        let admitted = match is_authorised {
            true => self.admission.admit_authorised(code, item, true),
            false => self.admission.admit(code, item, true),
        };
        match admitted {
            Admitted::Refused(reasons) => Some(reasons.first().map_or("empty", |(reason, _)| reason)),
            Admitted::AsItIs | Admitted::Rewritten { .. } => None,
        }
    }
}
