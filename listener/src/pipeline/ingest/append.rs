//! Appends the records of a batch to the journal, and decodes them into the worker's slot. A batch usually has one
//! record. Messages that rules have *moved* to another format need further records.
//!
//! Two sets of counts describe a batch. `slot.decoded.counts` covers the journaled records, and its `facts` are the
//! accepted messages. `unrecorded` covers the messages that get into no record, and that a replay of the records would
//! therefore not count: duplicates, for example, and messages that are dropped because the journal refuses them.
//!
//! A request with `Retry::Recognised` is not journaled twice: a retry is counted as a duplicate. `senders.requests`
//! remembers the recent requests by two digests, which are equal if there are no rules:
//!
//! - The *request digest* is that of the request as it arrived.
//! - The *record digest* is that of a record that rules have made of the request. The record digest recognises a retry
//!   when the request digest is unknown, as after a restart with privacy rules.
use super::{Appended, BatchContext, Ingest, Retry};
use crate::journal::ordered::{self, Ordered};
use crate::journal::record::{Builder, code};
use crate::ledger::Totals;
use crate::pipeline::active::Slot;
use crate::pipeline::lock::Guard;
use crate::retries::{DUPLICATE, Digest, Note};
use metlog_formats::Decoded;
use std::net::SocketAddr;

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
                    // The record is lost, so count its messages as dropped.
                    None => {
                        unrecorded.drop(slot.messages());
                        if let Some(record) = slot.builder.record() {
                            self.note_dropped_record(&record);
                        }
                    }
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

    /// Remembers the request digest of a request that went through rules, once its records are journaled up to the
    /// position `end`. Returns where the request ends in the journal, including any [`Note`] that saves the digest.
    fn remember_request(
        &self,
        slot: &Slot,
        BatchContext { checks, retry, .. }: BatchContext<'_>,
        end: u64,
        unrecorded: &Totals,
    ) -> u64 {
        let Retry::Recognised { request: request_digest } = retry else { return end };
        // Without rules, `append` has remembered the digest already. If a part was dropped, a retry must be able to
        // deliver that part. If nothing was accepted, a retry must get the same response.
        if checks.rules.is_empty() || unrecorded.dropped > 0 || slot.decoded.counts.facts == 0 {
            return end;
        }
        let now = self.active.clock.now().wall;
        // The request digest could reveal a secret that privacy rules have removed, so keep the digest only in memory.
        if !checks.rules.privacy.is_empty() {
            self.active.ordered.lock().senders.requests.insert_secret(request_digest, now, end);
            return end;
        }
        // A note has the same record code as counts. A replay tells the two apart by their JSON keys, and a version
        // that does not know notes reads one as empty counts.
        let mut note =
            Builder::of(code::COUNTS, &serde_json::to_vec(&Note { request: request_digest }).unwrap_or_default());
        let mut journal = self.writer.journal.lock();
        // If the note cannot be written, the digests of the records still identify the request after a kill.
        let end = match journal.append(&mut note, now) {
            Ok(()) => journal.position(),
            Err(_) => end,
        };
        self.active.ordered.lock().senders.requests.insert(request_digest, None, now, end);
        end
    }

    /// The journal position of an earlier copy of a request. Returns `None` if there is no copy, or if the copy may
    /// have been lost because its sync failed or the store refused its segment. The retry is then journaled again.
    fn find_safe_copy(&self, request_digest: Option<Digest>, record_digest: Option<Digest>, now: i64) -> Option<u64> {
        let short_request_digest = request_digest.map(Digest::short);
        let find = |digest| self.active.ordered.lock().senders.requests.find(digest, short_request_digest, now);
        let position = request_digest.and_then(find).or_else(|| record_digest.and_then(find))?;
        let may_be_lost = self.syncer.has_failed(position) || self.active.outbox.may_have_refused(position);
        if may_be_lost { None } else { Some(position) }
    }

    /// Appends the slot's record and applies it. Returns the journal position at which the record ends or, for a
    /// duplicate, at which the earlier copy ends. Returns `None` if there is no room on disk or in memory, or the write
    /// fails.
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
        // The record's gaps may be those of the drops before it.
        if self.counters.has_news() {
            self.append_unrecorded();
        }
        // Both digests are `None` unless retries of the batch are recognised. Rules can turn two different requests
        // into the same record, so a record digest is remembered together with a short form of the request digest.
        let request_digest = if let Retry::Recognised { request } = retry { Some(request) } else { None };
        let short_request_digest = request_digest.map(Digest::short);
        let record_digest = if checks.rules.is_empty() { request_digest } else { slot.builder.digest() };
        let received_at = self.active.clock.now().wall;
        let mut journal = self.writer.journal.lock();
        // Look up under the journal's lock, so that the second of two concurrent identical requests finds the first.
        if let Some(position) = self.find_safe_copy(request_digest, record_digest, received_at) {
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
        if let Some(record_digest) = record_digest {
            ordered.senders.requests.insert(record_digest, short_request_digest, received_at, position);
        }
        let accepted_before = slot.decoded.counts.facts;
        self.apply_record(slot, ordered, received_at);
        // Forget a request of which nothing was accepted, so that a retry gets the same response.
        if let Some(record_digest) = record_digest
            && slot.decoded.counts.facts == accepted_before
        {
            self.active.ordered.lock().senders.requests.remove(record_digest);
        }
        for reject in slot.decoded.rejects.drain(..) {
            let source = slot.sources.get(reject.index).copied().flatten();
            self.counters.rejects.note(reject.reason, source, checks.shown(&reject.bytes), received_at);
        }
        Some(position)
    }

    /// Applies the slot's journaled record, in three phases:
    ///
    /// 1. *Enter* updates the state that depends on the order of records: the senders' sequence numbers and the open
    ///    statsd window. The caller has locked that state, `ordered`, in journal order.
    /// 2. *Decode* builds the rows. The lock is released, so that workers decode in parallel.
    /// 3. *Settle* takes the lock again, and adds any statsd values that decoding found to the open window.
    fn apply_record(&self, slot: &mut Slot, mut ordered: Guard<'_, Ordered>, received_at: i64) {
        let Slot { builder, decoded, scratch, items, window, sources, .. } = slot;
        let Some(record) = builder.record() else { return };
        let rejections = &self.counters.rejections;
        let mut counted = decoded.counts.rejected.clone();
        // After each datagram, attribute the counts to its sender, and to its item if the response reports on each.
        let mut observe = |index: usize, decoded: &Decoded| {
            if decoded.counts.rejected != counted {
                rejections.count_growth(
                    &decoded.counts,
                    &mut counted,
                    sources.get(index).copied().flatten(),
                    received_at,
                );
            }
            if let Some(items) = items.as_mut() {
                items.observe(index, decoded);
            }
        };
        let values_before = ordered.aggregator.open_values();
        ordered::enter(&record, builder.input(), &mut ordered, scratch, decoded, &mut observe);
        // Remember the first window that got values from this batch.
        if window.is_none() {
            *window = ordered.aggregator.window_if_grown(values_before);
        }
        drop(ordered);
        let has_statsd_values = ordered::decode(&record, scratch, decoded, observe);
        if has_statsd_values {
            let mut ordered = self.active.ordered.lock();
            let values_before = ordered.aggregator.open_values();
            ordered::settle(&record, &mut ordered, decoded);
            if decoded.counts.rejected != counted {
                // These values no longer tell their datagram, so their sender is known only if the record has just one.
                let is_only = |first: &SocketAddr| sources.iter().all(|it| it.is_some_and(|it| it.ip() == first.ip()));
                let source = sources.first().copied().flatten().filter(is_only);
                rejections.count_growth(&decoded.counts, &mut counted, source, received_at);
            }
            if window.is_none() {
                *window = ordered.aggregator.window_if_grown(values_before);
            }
        }
    }
}
