//! Read access to the pipeline: rows not yet stored, the ledger, states.
use super::{Pipeline, Rejected};
use crate::journal::cold::Cold;
use crate::journal::ordered::Ordered;
use crate::ledger::{Ledger, Receipts, Totals};
use arrow::array::RecordBatch;
use metlog_schemas::hot::{ColdSegment, HotRows};
use metlog_schemas::table::TableMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Pipeline {
    /// A snapshot of all tables' rows that are not in the store, with their first segment and the segments whose rows
    /// must be read back.
    pub fn hot(&self) -> HotRows {
        let mut segments = self.segments.lock();
        self.cut(&mut segments);
        let mut batches: TableMap<Vec<RecordBatch>> = TableMap::default();
        let mut cold = Vec::new();
        for segment in segments.unstored() {
            match &segment.content.rows {
                Some(rows) => rows.iter().for_each(|(table, rows)| batches[table].extend(rows.iter().cloned())),
                None => cold.push(Arc::new(Cold::open(&self.journal_folder(), segment)) as Arc<dyn ColdSegment>),
            }
        }
        let first_segment = segments.first_without(segments.store);
        HotRows { listener: self.config.name.as_str().into(), first_segment, batches, cold }
    }

    /// An exact snapshot of the ledger.
    pub fn ledger(&self) -> Ledger {
        let _gate = self.gate.exclusive();
        let segments = self.segments.lock();
        let rows: usize = self.slots.iter().map(|slot| slot.lock().decoded.rows.len()).sum();
        let ordered = self.ordered.lock();
        let totals = self.totals.lock();
        Ledger {
            received: totals.received + segments.receipts.recovered_more,
            rejected: totals.rejected(),
            dropped: totals.dropped,
            stored: segments.receipts.stored,
            set_aside: segments.receipts.set_aside + totals.corrupt_records + totals.unknown_records
                - segments.receipts.recovered_records.min(totals.unknown_records),
            missing: segments.receipts.missing,
            held: segments.held() + rows as u64 + ordered.aggregator.open_values(),
            rejected_by_reason: totals.rejected.iter().map(|(reason, n)| (reason.to_string(), *n)).collect(),
            lost: ordered.senders.lost(),
            dropped_by_clients: ordered.senders.dropped(),
            dropped_by_kernel: self.kernel_dropped.load(Ordering::Relaxed),
        }
    }

    /// Inspects the ordered state.
    pub fn with_ordered<T>(&self, read: impl FnOnce(&Ordered) -> T) -> T {
        read(&self.ordered.lock())
    }

    /// The current counts.
    pub fn totals(&self) -> Totals {
        self.totals.lock().clone()
    }

    /// A sample of rejected input, newest first.
    pub fn rejected(&self) -> Vec<Rejected> {
        self.rejects.kept()
    }

    /// The journal's size in bytes, its segment count, the active segment, and the receipts.
    pub fn journal_state(&self) -> (u64, usize, u64, Receipts) {
        let segments = self.segments.lock();
        let journal = self.journal.lock();
        (journal.total_bytes(), segments.list.len(), journal.segment(), segments.receipts.clone())
    }

    /// For each sink, the number of undelivered sealed segments, and an upper bound on when the oldest was sealed, in
    /// µs since 1970.
    pub fn backlog(&self) -> Vec<(String, (u64, Option<i64>))> {
        let segments = self.segments.lock();
        let waiting = |last: u64| {
            let sealed = segments.list.iter().filter(move |segment| segment.number > last);
            let sealed: Vec<i64> = sealed.filter_map(|segment| segment.sealed.map(|sealed| sealed.until)).collect();
            (sealed.len() as u64, sealed.first().copied())
        };
        segments.receipts.sinks.iter().map(|(sink, last)| (sink.clone(), waiting(*last))).collect()
    }
}
