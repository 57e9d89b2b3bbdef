//! Consistent snapshots across the parts of the pipeline: the hot rows, the ledger, and the current problems.
use super::Pipeline;
use super::failure::Failure;
use crate::journal::cold::Cold;
use crate::ledger::Ledger;
use arrow::array::RecordBatch;
use metlog_model::hot::{ColdSegment, HotRows};
use metlog_model::table::TableMap;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Pipeline {
    /// A snapshot of the rows that are not in the store yet. Includes the number of the first unstored segment, and the
    /// segments whose rows must be read back from the journal.
    pub(crate) fn hot(&self) -> HotRows {
        let mut segments = self.outbox.segments.lock();
        self.active.flush_slots(&mut segments);
        let mut batches: TableMap<Vec<RecordBatch>> = TableMap::default();
        let mut cold = Vec::new();
        for segment in segments.unstored() {
            match &segment.content.rows {
                Some(rows) => {
                    for (table, rows) in rows.iter() {
                        batches[table].extend(rows.iter().cloned());
                    }
                }
                None => cold.push(Arc::new(Cold::open(&self.writer.folder, segment).within(&self.config.budget))
                    as Arc<dyn ColdSegment>),
            }
        }
        let first_segment = segments.first_without(segments.store);
        HotRows { listener: self.outbox.stored_name(), first_segment, batches, cold }
    }

    /// A sender's accepted sequence numbers from `from` on, once they are on disk; `None` if the sync fails.
    pub(crate) async fn synced_sequences(&self, sender: u64, from: u64) -> Option<Vec<u64>> {
        let accepted = self.active.with_ordered(|ordered| ordered.senders.accepted(sender, from));
        // A datagram is appended before it is accepted, so the current position is beyond all accepted datagrams.
        let position = if accepted.is_empty() { 0 } else { self.writer.journal.lock().position() };
        let is_on_disk = self.syncer.synced(position).wait().await;
        if is_on_disk { Some(accepted) } else { None }
    }

    /// An exact snapshot of the ledger.
    pub(crate) fn ledger(&self) -> Ledger {
        let _gate = self.active.gate.exclusive();
        let segments = self.outbox.segments.lock();
        let rows: usize = self.active.slots.iter().map(|slot| slot.lock().decoded.rows.len()).sum();
        let ordered = self.active.ordered.lock();
        let totals = self.counters.totals.lock();
        // Records from a newer version count as set aside until they have been recovered.
        let recovered_records = segments.receipts.recovered_records.min(totals.unknown_records);
        let rejected_later = segments.receipts.rejected();
        let reasons = totals.rejected.iter().map(|(reason, n)| (reason.to_string(), *n));
        let later_reason = (rejected_later > 0).then(|| ("invalid_when_recovered".to_owned(), rejected_later));
        let senders = ordered.senders.losses();
        Ledger {
            received: totals.received + segments.receipts.recovered_more,
            rejected: totals.rejected() + rejected_later,
            filtered: totals.filtered(),
            dropped: totals.dropped,
            stored: segments.receipts.stored,
            set_aside: segments.receipts.set_aside + totals.corrupt_records + totals.unknown_records
                - recovered_records,
            missing: segments.receipts.missing,
            held: segments.held() + rows as u64 + ordered.aggregator.open_values(),
            rejected_by_reason: reasons.chain(later_reason).collect(),
            filtered_by_rule: totals.filtered.clone(),
            lost: senders.lost,
            unknown: senders.unknown,
            dropped_by_clients: senders.dropped,
            dropped_by_clients_by_reason: senders.dropped_by_cause,
            dropped_by_kernel: totals.dropped_by_kernel,
            recent_losses: BTreeMap::new(),
        }
    }

    /// Describes the current problems.
    pub(crate) fn problems(&self) -> Vec<String> {
        let failures = [
            &self.writer.gone,
            &self.memory.failure,
            &self.writer.failure,
            &self.background.failure,
            &self.syncer.failure,
        ];
        let failures = failures.into_iter().filter_map(Failure::problem);
        let others = [self.counters.kernel_problem(), self.memory.recent_refusals(), self.outbox.quota.problem()];
        failures.chain(others.into_iter().flatten()).collect()
    }

    /// The warning for a restored or cloned data directory that follows logs, if no checkpoint says how far the other
    /// copy of the directory has read them.
    pub(crate) fn restore_warning(&self) -> Option<String> {
        let may_repeat = self.outbox.checkpoints.may_repeat_lines.load(Ordering::Relaxed);
        let repeats_lines = may_repeat && self.active.with_ordered(|ordered| !ordered.senders.positions.is_empty());
        if !repeats_lines {
            return None;
        }
        Some(
            "the data directory was restored, reverted or cloned: log lines that were read since its copy was made are \
             stored again"
                .to_owned(),
        )
    }

    /// True if messages were lost recently: refused by the disk or dropped by the kernel.
    pub(crate) fn is_losing(&self) -> bool {
        self.writer.is_gone()
            || self.writer.failure.is_failing()
            || self.memory.failure.is_failing()
            || self.counters.kernel_problem().is_some()
    }
}
