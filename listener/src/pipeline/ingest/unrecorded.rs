//! Counts and journals what no record of datagrams shows, so that it survives a kill: the input that was refused or that
//! the kernel dropped, and the [`News`] by which the gaps in sequence numbers are judged.
use super::Ingest;
use crate::journal::record::{Builder, Record, code};
use crate::ledger::{Totals, Unrecorded};
use crate::pipeline::Unnumbered;
use crate::senders::News;
use metlog_formats::{jaeger, metlog_json};
use metlog_model::wire::v1::{Datagram, MAGIC};

/// True if the datagrams of this format may have sequence numbers.
fn may_be_numbered(code: u8) -> bool {
    code == metlog_json::RECORD_CODE || code == jaeger::CODE
}

impl Ingest {
    /// Counts datagrams that the kernel dropped at a socket for the format `code`. The datagrams that arrived before them
    /// must have been taken, and none that arrived later.
    pub(crate) fn kernel_dropped(&self, socket: &str, code: u8, datagrams: u64) {
        if datagrams == 0 {
            return;
        }
        self.counters.note_kernel_drops(socket, datagrams);
        self.count_kernel_drops(datagrams);
        if may_be_numbered(code) {
            self.counters.add_news(News { own_drops: datagrams, ..News::default() });
        }
    }

    /// Adds to the ledger's count of the kernel's drops.
    pub(crate) fn count_kernel_drops(&self, datagrams: u64) {
        let _gate = self.active.gate.shared();
        self.counters.add(&mut Totals::default(), &Totals { dropped_by_kernel: datagrams, ..Totals::default() });
    }

    /// Notes the gaps that a dropped record will leave in its senders' sequence numbers.
    pub(super) fn note_dropped_record(&self, record: &Record<'_>) {
        let input = record.open().input;
        let is_numbered = |datagram: &&[u8]| {
            input.code == jaeger::CODE || Datagram::decode(datagram).is_ok_and(|datagram| datagram.heartbeat.is_none())
        };
        if may_be_numbered(input.code) {
            let own_drops = input.datagrams().filter(is_numbered).count() as u64;
            self.counters.add_news(News { own_drops, ..News::default() });
        }
    }

    /// Looks at datagrams for senders whose losses would go unseen. An inherited socket stays open during a restart.
    pub(crate) fn watch_for_unnumbered<'d>(
        &self,
        code: u8,
        is_inherited: bool,
        mut datagrams: impl Iterator<Item = &'d [u8]>,
    ) {
        let here = if is_inherited { Unnumbered::AtInherited } else { Unnumbered::AtOwn };
        // The first byte is that of fragments too.
        let is_unnumbered = |datagram: &[u8]| code != jaeger::CODE && datagram.first() != MAGIC.first();
        if !self.counters.has_unnumbered(here) && datagrams.any(is_unnumbered) {
            self.counters.note_unnumbered(here);
        }
    }

    /// Notes whether the warehouse has other listeners.
    pub(crate) fn set_has_peers(&self, has_peers: bool) {
        if self.active.with_ordered(|ordered| ordered.senders.has_peers()) != has_peers {
            self.counters.add_news(News { has_peers: Some(has_peers), ..News::default() });
        }
    }

    /// Journals the counts and the news that the journal lacks, if there are any.
    pub(crate) fn journal_counts(&self) {
        // Take the counts under the gate: a segment that started before the append would count them twice.
        let _gate = self.active.gate.shared();
        let has_counts = !self.counters.unjournaled.lock().is_empty();
        if has_counts || self.counters.has_news() {
            self.append_unrecorded();
        }
    }

    /// Appends one record with the counts and the news that the journal lacks. Returns false, and keeps both, if the
    /// journal refuses it. The caller must hold the gate.
    pub(super) fn append_unrecorded(&self) -> bool {
        let now = self.active.clock.now().wall;
        let mut journal = self.writer.journal.lock();
        // Drops are counted before they become news, and taken after it. So no kill can leave a gap that is explained by
        // drops which the ledger lacks.
        let news = self.counters.take_news();
        let unrecorded = Unrecorded { totals: std::mem::take(&mut *self.counters.unjournaled.lock()), news };

        let append = |payload: Vec<u8>| journal.append(&mut Builder::of(code::COUNTS, &payload), now).is_ok();
        let is_appended = serde_json::to_vec(&unrecorded).is_ok_and(append);
        if !is_appended {
            self.counters.unjournaled.lock().add(&unrecorded.totals);
        }
        if news != News::default() {
            match is_appended {
                true => self.active.ordered.lock().senders.learn(news, now),
                false => self.counters.add_news(news),
            }
        }
        is_appended
    }
}
