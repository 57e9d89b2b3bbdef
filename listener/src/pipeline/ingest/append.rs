//! Appends the records of a batch to the journal, and decodes them into the worker's buffers (its *slot*). A request
//! that was already journaled is recognised by its digest, and counted as a duplicate instead: see `retries`.
use super::{Appended, BatchContext, Ingest, Retry};
use crate::journal::ordered::{self, Ordered};
use crate::journal::record::{Builder, code};
use crate::ledger::Totals;
use crate::pipeline::active::Slot;
use crate::pipeline::lock::Guard;
use crate::retries::{DUPLICATE, Digest, Note};
use metlog_formats::Decoded;

impl Ingest {
    /// Appends the slot's record, and further records for the messages that rules moved to another format.
    pub(super) fn append_all(&self, slot: &mut Slot, context: BatchContext<'_>, unrecorded: &mut Totals) -> Appended {
        let retry = context.retry;
        let mut moved = std::mem::take(&mut slot.moved).into_iter().peekable();
        let mut position = None;
        // Each round appends the slot's record, then builds the next from a run of moved messages of one format.
        loop {
            if !slot.builder.is_empty() {
                match self.append(slot, context, unrecorded) {
                    Some(end) => position = Some(end),
                    // Ask for a retry only if nothing is journaled yet. Otherwise a retry would repeat the first part.
                    None if position.is_none() && retry != Retry::Never => return Appended::Refused,
                    None => unrecorded.drop(slot.messages()),
                }
            }
            let Some((code, message)) = moved.next() else { break };
            slot.begin(code, context.constants);
            if let Some(items) = &mut slot.items {
                items.end_record();
            }
            // Mark only spans and logs as unique. Other messages have no time that tells a retry from a new message.
            if matches!(retry, Retry::Recognised { .. }) && (metlog_formats::is_whole(code) || code == code::LOGS) {
                slot.builder.mark_unique();
            }
            slot.builder.datagram(&message);
            while let Some((_, message)) = moved.next_if(|(next_code, _)| *next_code == code) {
                slot.builder.datagram(&message);
            }
        }
        match position {
            Some(end) => Appended::UpTo(self.remember_request(slot, context, end, unrecorded)),
            None if unrecorded.dropped == 0 => Appended::Nothing,
            None => Appended::Refused,
        }
    }

    /// Remembers the digest that a request had before rules changed it, so that a retry is recognised. The request's
    /// records are journaled up to `end`. Returns where the request ends, including any [`Note`] with the digest.
    fn remember_request(
        &self,
        slot: &Slot,
        BatchContext { checks, retry, .. }: BatchContext<'_>,
        end: u64,
        unrecorded: &Totals,
    ) -> u64 {
        let Retry::Recognised { request } = retry else { return end };
        // If a part was dropped, a retry must be able to deliver that part. If nothing was accepted, a retry must get
        // the same response.
        if checks.rules.is_empty() || unrecorded.dropped > 0 || slot.decoded.counts.facts == 0 {
            return end;
        }
        let now = self.active.clock.now().wall;
        // With privacy rules, the digest of the original request is not written to the journal.
        if !checks.rules.privacy.is_empty() {
            self.active.ordered.lock().senders.requests.insert_secret(request, now, end);
            return end;
        }
        let mut note = Builder::of(code::COUNTS, &serde_json::to_vec(&Note { request }).unwrap_or_default());
        let mut journal = self.writer.journal.lock();
        // If the note cannot be written, the digests of the records still identify the request after a kill.
        let end = match journal.append(&mut note, now) {
            Ok(()) => journal.position(),
            Err(_) => end,
        };
        self.active.ordered.lock().senders.requests.insert(request, None, now, end);
        end
    }

    /// The journal position of an earlier copy of a request, which is looked up by the digest of the request as it
    /// arrived, and then by the digest of its record. A copy that may have been lost does not make a retry a duplicate.
    fn find_safe_copy(&self, request: Option<Digest>, record: Option<Digest>, now: i64) -> Option<u64> {
        let original = request.map(Digest::short);
        let find = |digest| self.active.ordered.lock().senders.requests.find(digest, original, now);
        let position = request.and_then(find).or_else(|| record.and_then(find))?;
        let may_be_lost = self.syncer.has_failed(position) || self.active.outbox.may_have_refused(position);
        if may_be_lost { None } else { Some(position) }
    }

    /// Appends the slot's record and applies it; returns where it ends, or `None` if the journal refuses it.
    fn append(
        &self,
        slot: &mut Slot,
        BatchContext { checks, retry, .. }: BatchContext<'_>,
        unrecorded: &mut Totals,
    ) -> Option<u64> {
        if let Some(reason) = self.writer.refusal() {
            self.writer.failure.began(format_args!("dropping messages: {reason}"));
            return None;
        }
        if !self.memory.admits_rows() {
            return None;
        }
        // `request` identifies the request as it arrived, and `digest` the record that rules have made of it.
        let request = if let Retry::Recognised { request } = retry { Some(request) } else { None };
        let original = request.map(Digest::short);
        let digest = if checks.rules.is_empty() { request } else { slot.builder.digest() };
        let received_at = self.active.clock.now().wall;
        let mut journal = self.writer.journal.lock();
        // Look up under the journal's lock, so that the second of two concurrent identical requests finds the first.
        if let Some(position) = self.find_safe_copy(request, digest, received_at) {
            drop(journal);
            let source = slot.sources.first().copied().flatten();
            self.count_rejected(&[(DUPLICATE, slot.messages())], source, b"", unrecorded);
            return Some(position);
        }
        if let Err(error) = journal.append(&mut slot.builder, received_at) {
            drop(journal);
            self.writer.failure.began(format_args!("dropping messages: {error}"));
            return None;
        }
        let position = journal.position();
        // Take the next lock before releasing the first, so that records are entered in append order.
        let mut ordered = self.active.ordered.lock();
        drop(journal);
        self.writer.failure.ended();
        if let Some(digest) = digest {
            ordered.senders.requests.insert(digest, original, received_at, position);
        }
        let accepted_before = slot.decoded.counts.facts;
        self.apply_record(slot, ordered);
        // Forget a request of which nothing was accepted, so that a retry gets the same response.
        if let Some(digest) = digest
            && slot.decoded.counts.facts == accepted_before
        {
            self.active.ordered.lock().senders.requests.remove(digest);
        }
        for reject in slot.decoded.rejects.drain(..) {
            let source = slot.sources.get(reject.index).copied().flatten();
            self.counters.rejects.note(reject.reason, source, checks.shown(&reject.bytes), received_at);
        }
        Some(position)
    }

    /// Applies the slot's journaled record, in the three phases that the module `ordered` describes. The lock `ordered`
    /// is released after the first phase, so that workers decode in parallel.
    fn apply_record(&self, slot: &mut Slot, mut ordered: Guard<'_, Ordered>) {
        let Slot { builder, decoded, scratch, items, window, .. } = slot;
        let Some(record) = builder.record() else { return };
        let mut observe = |index, decoded: &Decoded| {
            if let Some(items) = items.as_mut() {
                items.observe(index, decoded);
            }
        };
        let values_before = ordered.aggregator.open_values();
        ordered::enter_observed(&record, builder.input(), &mut ordered, scratch, decoded, &mut observe);
        // Remember the first window that got values from this batch.
        if window.is_none() {
            *window = ordered.aggregator.window_if_grown(values_before);
        }
        drop(ordered);
        let has_statsd_values = ordered::decode_observed(&record, scratch, decoded, observe);
        if has_statsd_values {
            let mut ordered = self.active.ordered.lock();
            let values_before = ordered.aggregator.open_values();
            ordered::settle(&record, &mut ordered, decoded);
            if window.is_none() {
                *window = ordered.aggregator.window_if_grown(values_before);
            }
        }
    }
}
