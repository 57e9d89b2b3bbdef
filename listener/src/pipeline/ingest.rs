//! Takes a batch of datagrams through the pipeline: `fill` checks the datagrams and builds a record, and `append_all`
//! writes the record to the journal and decodes it. The entry points differ in what the sender does if the journal
//! refuses the batch:
//!
//! ```text
//! take           a socket's input    cannot be sent again, so its messages count as dropped
//! offer          a request           is sent again, so nothing is counted
//! offer_unique   a request           is sent again, and is recognised if it was journaled already
//! offer_logs     a shipper's request is sent again, and is recognised if only a retry can be identical to it
//! offer_items    a request           is sent again; the outcome also lists the rejected items
//! offer_files    lines of logs       are offered again, together with their read positions
//! ```
//!
//! - An *inlet* says which worker handles a batch, and which constant fields its rows get.
//! - `unrecorded` counts the messages that get into no journal record: those that are rejected before the journal,
//!   filtered out by rules, or dropped. A replay cannot count such messages, so `journal_counts` saves their counts.
mod append;
mod charge;
mod outcome;
mod unrecorded;

pub(crate) use outcome::Contents;
pub(crate) use outcome::IngestOutcome;

use super::active::{Active, Slot};
use super::admission::{Admission, Admitted, Checks, Inlet, Trust};
use super::counters::Counters;
use super::items::Items;
use super::memory::Memory;
use super::rejects::Source;
use super::sync::Syncer;
use super::writer::Writer;
use crate::config::Config;
use crate::journal::record::{Builder, code};
use crate::ledger::Totals;
use crate::positions::Positions;
use crate::retries::{Digest, Shipment};
use crate::undated::UndatedSenders;
use metlog_formats::metlog_json::RECORD_CODE as METLOG;
use metlog_logs::fragment::{Fragment, Reassembly};
use metlog_rules::{Rewriter, Rewritten};
use metlog_runtime::budget::Budget;
use parking_lot::Mutex;
use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// Once the journal uses more than 1/n of its budget, input that would be rejected anyway is not journaled.
const LOW_SPACE_FRACTION: u64 = 2;
/// Log files leave 1/n of the journal's budget free, for senders that cannot wait.
const FILES_HEADROOM_FRACTION: u64 = 4;

/// The result of appending the records of a batch.
enum Appended {
    /// The last record that the journal accepted ends at this position.
    UpTo(u64),
    /// The batch had no records.
    Nothing,
    /// The journal accepted none of the records.
    Refused,
}

impl Appended {
    /// The outcome for the batch's sender. `dropped` is the number of messages that the journal refused.
    fn into_outcome(self, contents: Contents, retry: Retry, dropped: u64) -> IngestOutcome {
        match self {
            // The sender must not be told that the whole batch is on disk.
            Appended::UpTo(_) if dropped > 0 && retry != Retry::Never => IngestOutcome::Dropped,
            Appended::UpTo(position) => IngestOutcome::Journaled { position, contents },
            Appended::Nothing => IngestOutcome::NothingToJournal(contents),
            Appended::Refused => IngestOutcome::Dropped,
        }
    }
}

/// Whether the sender of a batch retries if the batch is not acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Retry {
    /// The sender does not retry, so input that the journal refuses is counted as dropped.
    Never,
    /// The sender retries, so input that the journal refuses is not counted.
    Unrecognised,
    /// The sender retries, and an identical batch can only be a retry, so it is not stored twice.
    Recognised {
        /// The digest of the request as it arrived.
        request: Digest,
    },
}

/// The settings that apply to all datagrams of one batch.
#[derive(Clone, Copy)]
struct BatchContext<'t> {
    /// The signing keys and the rules.
    checks: &'t Checks,
    constants: &'t [(String, String)],
    /// The input's key in `[listener]`, if constant fields can be configured for that key.
    input: Option<&'static str>,
    trust: Trust,
    retry: Retry,
}

/// The entry point through which all inputs feed the pipeline.
#[derive(Debug)]
pub(crate) struct Ingest {
    pub admission: Admission,
    writer: Arc<Writer>,
    pub active: Arc<Active>,
    counters: Arc<Counters>,
    memory: Arc<Memory>,
    syncer: Arc<Syncer>,
    /// The fragments of incomplete datagrams. No other lock is taken while this one is held.
    fragments: Mutex<Reassembly>,
    pub undated: UndatedSenders,
    /// True if a sink needs each row with its own copy of the fields that rows share.
    pub has_copy_sink: AtomicBool,
}

impl Ingest {
    pub(super) fn new(
        config: &Config,
        active: Arc<Active>,
        counters: Arc<Counters>,
        memory: Arc<Memory>,
        syncer: Arc<Syncer>,
    ) -> Ingest {
        let admission = Admission::new(config);
        let writer = active.writer.clone();
        let fragments = Default::default();
        let undated = Default::default();
        Ingest { admission, writer, active, counters, memory, syncer, fragments, undated, has_copy_sink: false.into() }
    }

    /// The memory budget, which inputs charge for data that they buffer before passing it on.
    pub(crate) fn budget(&self) -> &Budget {
        self.memory.budget()
    }

    /// The privacy rules, which are applied to all input before it is journaled.
    pub(crate) fn privacy_rules(&self) -> Arc<metlog_rules::privacy::Rules> {
        self.admission.current().rules.privacy.clone()
    }

    /// The series of Prometheus that the rules drop on the input with this key in `[listener]`.
    pub(crate) fn dropped_series(&self, input: Option<&'static str>) -> super::DroppedSeries {
        super::DroppedSeries { checks: self.admission.current(), input }
    }

    /// Checks, journals and applies a socket's input. Whatever the journal refuses is counted as dropped.
    pub(crate) fn take<'d, 'i>(
        &self,
        inlet: impl Into<Inlet<'i>>,
        code: u8,
        datagrams: impl Iterator<Item = (&'d [u8], Source)>,
    ) -> IngestOutcome {
        let inlet = inlet.into();
        // A record from a socket is small. Only Jaeger's spans can make it large, by repeating their process.
        if code == metlog_formats::jaeger::CODE {
            let fitting = self.keep_fitting(inlet, code, datagrams);
            return self.ingest(inlet, code, fitting.into_iter(), Trust::Signature, Retry::Never, None);
        }
        self.ingest(inlet, code, datagrams, Trust::Signature, Retry::Never, None)
    }

    /// Like [`Ingest::take`], for datagrams that the listener has made itself, and that need no signature.
    pub(crate) fn take_authorised<'d>(
        &self,
        inlet: Inlet<'_>,
        code: u8,
        datagrams: impl Iterator<Item = (&'d [u8], Source)>,
    ) {
        self.ingest(inlet, code, datagrams, Trust::Authorised, Retry::Never, None);
    }

    /// Checks, journals and applies the input of a source that can wait. If the journal refuses the batch, nothing is
    /// counted, and the outcome is [`IngestOutcome::TryAgain`].
    pub(crate) fn offer<'d, 'i>(
        &self,
        inlet: impl Into<Inlet<'i>>,
        code: u8,
        datagrams: impl Iterator<Item = (&'d [u8], Source)>,
        trust: Trust,
    ) -> IngestOutcome {
        self.ingest(inlet.into(), code, datagrams, trust, Retry::Unrecognised, None)
    }

    /// Offers a request that differs from all others by its ids or times. If a recent request was identical, the items
    /// count as duplicates, and the outcome has the earlier request's position.
    pub(crate) fn offer_unique<'i>(
        &self,
        inlet: impl Into<Inlet<'i>>,
        code: u8,
        request: &[u8],
        source: Source,
    ) -> IngestOutcome {
        let retry = Retry::Recognised { request: Digest::from_request(code, request) };
        self.ingest(inlet.into(), code, std::iter::once((request, source)), Trust::Signature, retry, None)
    }

    /// Offers the datagrams that were made from a shipper's request, as one record. With a `shipment`, a retry of the
    /// request is recognised, as in [`Ingest::offer_unique`].
    pub(crate) fn offer_logs(
        &self,
        inlet: Inlet<'_>,
        datagrams: &[Vec<u8>],
        source: Source,
        trust: Trust,
        shipment: Option<Shipment>,
    ) -> IngestOutcome {
        // A record of logs starts with the read positions of followed files, and a request has no such positions.
        let positions = Positions::encode(&[]);
        let (header, retry) = match shipment {
            // With the sender in it, the record differs from that of another shipper's equal lines.
            Some(Shipment { sender, request }) => (sender.after(&positions), Retry::Recognised { request }),
            None => (positions, Retry::Unrecognised),
        };

        let header = if datagrams.is_empty() { None } else { Some(&header) };
        let all = header.into_iter().chain(datagrams).map(|bytes| (bytes.as_slice(), source));
        self.ingest(inlet, code::LOGS, all, trust, retry, None)
    }

    /// Offers a request with one datagram for each item. The outcome lists each item of which nothing was accepted.
    pub(crate) fn offer_items<'d, 'i>(
        &self,
        inlet: impl Into<Inlet<'i>>,
        code: u8,
        items: impl Iterator<Item = (&'d [u8], Source)>,
        trust: Trust,
    ) -> IngestOutcome {
        self.ingest(inlet.into(), code, items, trust, Retry::Unrecognised, Some(Items::default()))
    }

    /// True if log files may add this many bytes to the journal.
    pub(crate) fn has_room_for_files(&self, bytes: usize) -> bool {
        let total = self.writer.total_bytes();
        let budget = self.writer.budget_bytes();
        total <= budget - budget / FILES_HEADROOM_FRACTION && total + bytes as u64 <= budget
    }

    /// Offers messages from logs and the encoded read positions after those messages, which become one record. Returns
    /// false if the caller must try again.
    pub(crate) fn offer_files<'i>(&self, inlet: impl Into<Inlet<'i>>, positions: &[u8], datagrams: &[Vec<u8>]) -> bool {
        let all = std::iter::once(positions).chain(datagrams.iter().map(Vec::as_slice));
        if !self.has_room_for_files(all.clone().map(<[u8]>::len).sum()) {
            return false;
        }
        let outcome = self.offer(inlet, code::LOGS, all.map(|datagram| (datagram, None)), Trust::Authorised);
        outcome != IngestOutcome::TryAgain
    }

    /// Forgets fragments whose datagram was never completed.
    pub(super) fn expire_fragments(&self) {
        self.fragments.lock().expire(self.active.clock.now().steady);
    }

    /// Counts input that is rejected before it becomes a datagram.
    pub(crate) fn reject(&self, reason: &'static str, messages: u64, source: Source, bytes: &[u8]) {
        let mut unrecorded = Totals::default();
        self.count_rejected(&[(reason, messages)], source, self.admission.current().shown(bytes), &mut unrecorded);
        let _gate = self.active.gate.shared();
        self.counters.add(&mut Totals::default(), &unrecorded);
    }

    /// Checks, journals and applies one batch. With `items`, the outcome reports each rejected item.
    fn ingest<'d>(
        &self,
        inlet: Inlet<'_>,
        code: u8,
        datagrams: impl Iterator<Item = (&'d [u8], Source)>,
        trust: Trust,
        retry: Retry,
        items: Option<Items>,
    ) -> IngestOutcome {
        if retry != Retry::Never && !self.check_journal() {
            return IngestOutcome::TryAgain;
        }
        self.memory.wait_for_seal();
        self.active.close_window_if_due();
        let Some(slot) = self.active.slots.get(inlet.worker) else { return IngestOutcome::TryAgain };
        let checks = self.admission.checks_for(trust);
        let constants = match inlet.exact {
            Some(exact) => Cow::Borrowed(exact),
            None => checks.rules.constants(inlet.input, inlet.fields),
        };
        let context = BatchContext { checks: &checks, constants: &constants, input: inlet.input, trust, retry };
        let _gate = self.active.gate.shared();
        let mut slot = slot.lock();
        // Counts the input that gets into no journal record.
        let mut unrecorded = Totals::default();
        slot.items = items;
        self.fill(&mut slot, code, datagrams, context, &mut unrecorded);
        if matches!(retry, Retry::Recognised { .. }) {
            slot.builder.mark_unique();
        }
        let appended = self.append_all(&mut slot, context, &mut unrecorded);
        slot.shrink();
        // Clear what the slot holds for this batch's response, so that the next batch starts afresh.
        let window = slot.window.take();
        let rejected = slot.items.take().map(Items::rejected).unwrap_or_default();
        if matches!(appended, Appended::Refused) && retry != Retry::Never {
            // Count nothing: the retry will bring the rejected items again, and they must be counted only once.
            return IngestOutcome::TryAgain;
        }
        // Add the decoder's counts and `unrecorded` to the listener's totals. `counts` then covers the whole batch.
        let mut counts = Totals::default();
        counts.count(&std::mem::take(&mut slot.decoded.counts));
        self.counters.add(&mut counts, &unrecorded);
        self.note_activity(&appended);
        self.active.flush_if_full(slot);
        // In the response, messages that rules have filtered out count as accepted.
        counts.accept_filtered();
        appended.into_outcome(Contents { window, counts, rejected }, retry, unrecorded.dropped)
    }

    /// Wakes the clock thread, unless the input is so small that the thread's periodic work can wait.
    fn note_activity(&self, appended: &Appended) {
        let is_light = matches!(appended, Appended::UpTo(position) if self.counters.activity.is_light(*position));
        if !is_light || self.active.has_subscribers() {
            self.counters.activity.note();
        }
    }

    /// True if the journal has room and can be written. If writes have been failing, this tries one to find out.
    fn check_journal(&self) -> bool {
        if self.writer.is_full() {
            return false;
        }
        if self.writer.is_failing() { self.probe() } else { true }
    }

    /// Adds admitted datagrams to the slot's record.
    fn fill<'d>(
        &self,
        slot: &mut Slot,
        code: u8,
        mut datagrams: impl Iterator<Item = (&'d [u8], Source)>,
        BatchContext { checks, constants, input, trust, retry }: BatchContext<'_>,
        unrecorded: &mut Totals,
    ) {
        slot.begin(code, constants);
        // Only statsd gauges need the input number, to find the series that they had before the constant fields
        // changed.
        if let Some(input) = input
            && metlog_formats::name(code) == Some("statsd")
        {
            slot.builder.set_input(input);
        }
        // In a batch from logs, the first datagram holds the read positions, and the others have the format `streams`.
        let code = if code == code::LOGS {
            if let Some((positions, _)) = datagrams.next() {
                begin_logs(&mut slot.builder, positions, retry, checks);
            }
            metlog_formats::streams::CODE
        } else {
            code
        };
        let is_low_on_space = self.writer.uses_more_than(LOW_SPACE_FRACTION);
        // The rewriter applies the rules. Its buffers leave the slot meanwhile, because the loop borrows the slot too.
        let mut buffers = std::mem::take(&mut slot.buffers);
        let mut rewriter = Rewriter::new(&checks.rules, constants, self.active.clock.now().wall, &mut buffers);
        for (mut datagram, source) in datagrams {
            // A fragment is kept until all pieces of its datagram have arrived, and the whole datagram goes on.
            let reassembled;
            if let Some(fragment) = Fragment::decode(datagram)
                && code == METLOG
                && slot.items.is_none()
            {
                let now = self.active.clock.now().steady;
                let Some(complete) = self.fragments.lock().add(fragment, now) else { continue };
                reassembled = complete;
                datagram = &reassembled;
            }
            let admitted = checks.admit(code, datagram, trust, is_low_on_space, &mut rewriter);
            self.add_to_record(slot, admitted, datagram, source, checks, unrecorded);
        }
        self.finish_rewriting(slot, &mut rewriter, unrecorded);
        slot.buffers = buffers;
    }

    /// Collects the messages that the rewriter has held back until the end of the batch, and counts the messages that
    /// rules have filtered out.
    fn finish_rewriting(&self, slot: &mut Slot, rewriter: &mut Rewriter<'_>, unrecorded: &mut Totals) {
        let Rewritten { kept, rejected, .. } = rewriter.finish();
        self.count_rejected(&rejected, None, b"", unrecorded);
        if !kept.is_empty() {
            // A record of logs begins with its read positions, and these messages have none.
            slot.moved.push((code::LOGS, Positions::encode(&[])));
            slot.moved.extend(kept.into_iter().map(|datagram| (code::LOGS, datagram)));
        }
        for (rule, count) in rewriter.filtered.iter() {
            unrecorded.filter(&rule.name, *count);
        }
    }

    /// Adds what admission has left of one datagram to the slot's record, and counts the rest as rejected.
    #[inline(always)]
    fn add_to_record(
        &self,
        slot: &mut Slot,
        admitted: Admitted,
        datagram: &[u8],
        source: Source,
        checks: &Checks,
        unrecorded: &mut Totals,
    ) {
        match admitted {
            Admitted::AsItIs => {
                slot.builder.datagram(datagram);
                slot.sources.push(source);
                if let Some(items) = &mut slot.items {
                    items.journaled();
                }
            }
            Admitted::Rewritten(Rewritten { kept, moved, rejected, is_taken }) => {
                // `kept` stays in this record, and `moved` needs records of other formats. `is_taken` means that the
                // datagram counts as accepted even if nothing of it is left for this record.
                slot.moved.extend(moved);
                self.count_rejected(&rejected, source, checks.shown(datagram), unrecorded);
                for rewritten in &kept {
                    slot.builder.datagram(rewritten);
                    slot.sources.push(source);
                }
                if let Some(items) = &mut slot.items {
                    items.rewritten(kept.len(), is_taken || kept.is_empty());
                }
            }
            Admitted::Refused(rejected) => {
                self.count_rejected(&rejected, source, checks.shown(datagram), unrecorded);
                if let Some(items) = &mut slot.items {
                    items.refused(&rejected);
                }
            }
        }
    }

    /// Counts rejected messages, and adds them to the sample. `shown` must be [safe to show](Checks::shown).
    fn count_rejected(&self, rejected: &[(&'static str, u64)], source: Source, shown: &[u8], unrecorded: &mut Totals) {
        for (reason, messages) in rejected {
            unrecorded.reject(reason, *messages);
            let now = self.active.clock.now().wall;
            self.counters.rejections.count(reason, source, *messages, now);
            self.counters.rejects.note(reason, source, shown, now);
        }
    }

    /// Checks whether the journal accepts records again, and clears the failure if so. The check appends a record of
    /// counts.
    pub(super) fn probe(&self) -> bool {
        // The reserve is a file that is deleted to make room on a full disk. No message may be journaled until the file
        // exists again.
        if self.writer.reserve.is_given_up() {
            self.writer.reserve.restore_at_times();
        }
        if self.writer.refusal().is_some() {
            return false;
        }
        let _gate = self.active.gate.shared();
        let is_writable = self.append_unrecorded();
        if is_writable {
            self.writer.failure.ended();
        }
        is_writable
    }
}

/// Adds the first datagram to a record of logs. It ends with the digest of a shipper's request, so that no kill can
/// separate the digest from the lines. Privacy rules forbid that, because the digest could reveal a secret.
fn begin_logs(builder: &mut Builder, positions: &[u8], retry: Retry, checks: &Checks) {
    match retry {
        Retry::Recognised { request } if checks.rules.privacy.is_empty() => {
            builder.datagram(&request.after(positions));
            // Rules may spread a request over several records, each of which needs a digest of its own.
            if checks.rules.is_empty() {
                builder.mark_digest();
            }
        }
        _ => builder.datagram(positions),
    }
}
