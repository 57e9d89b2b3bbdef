//! The pipeline: takes batches from the inputs through the journal into rows and windows, in journal order.
//!
//! The **gate** is a read-write lock. A worker holds the gate shared from before its append until the record is fully
//! applied. Closing a window or sealing a segment holds the gate exclusively, and so finds every record applied.
//! Nothing slow happens under the gate: window rows, segment states and the next segment's file are built in the
//! background, and only callers that request a disk sync wait for one.
//!
//! Each part uses only the parts above it in this table. The module `lock` defines the order of their locks.
//!
//! | part | owns |
//! |---|---|
//! | [`Writer`] | the journal's files and their space |
//! | [`Syncer`] | syncs, and how much of the journal is durable |
//! | [`Counters`] | what was received, rejected and dropped |
//! | [`SetAsideQuota`](quota::SetAsideQuota) | the share of the budget for what is set aside |
//! | [`Outbox`] | segments until every sink has them |
//! | [`Background`] | work beside intake: rows of closed windows, state files, the next segment's file |
//! | [`Active`] | the gate, and what is still changing: the workers' rows, the senders, the open window |
//! | [`Memory`] | the pipeline's share of the memory budget |
//! | [`Sealer`] | when a segment ends, and the switch to the next |
//! | [`Ingest`] | a batch of datagrams: admitted, journaled, applied |
mod active;
mod activity;
mod admission;
mod background;
mod counters;
mod failure;
mod flush;
mod ingest;
mod items;
mod lock;
mod memory;
mod outbox;
mod quota;
mod rejections;
mod rejects;
mod seal;
mod snapshot;
mod sync;
mod windows;
mod writer;

pub(crate) use admission::{DroppedSeries, Inlet, Trust};
pub(crate) use flush::wait_until;
pub(crate) use ingest::IngestOutcome;
pub(crate) use ingest::{Contents, Ingest};
pub(crate) use memory::CacheAccount;
pub(crate) use outbox::ClosedWindows;
pub(crate) use outbox::{Outbox, Queues, WindowCursor};
pub use rejections::Rejection;
pub use rejects::Rejected;
pub(crate) use rejects::Source;
pub(crate) use sync::Syncer;

use crate::clock::Clock;
use crate::config::Config;
use crate::config::scale::is_small;
use crate::recovery::Recovered;
use active::Active;
use background::Background;
use counters::Counters;
pub(crate) use counters::Unnumbered;
use memory::Memory;
use seal::Sealer;
use std::sync::Arc;
use std::time::Duration;
use writer::Writer;

/// Without input, memory is measured and a failed journal is tried again this often.
const REST_MAX: Duration = Duration::from_millis(500);
/// Input smaller than 1/n of a segment, and than `LIGHT_BYTES_MAX`, is light: it does not wake the resting clock
/// thread, which calls `tick`.
const LIGHT_FRACTION: u64 = 64;
const LIGHT_BYTES_MAX: u64 = 512 << 10;
/// A segment is long-lived if it may stay active for this multiple of `REST_MAX`.
const LONG_LIVED_RESTS: u32 = 10;

/// Everything between the sockets and the sinks, wired together. Intake needs only `ingest`, delivery only `outbox`.
#[derive(Debug)]
pub(crate) struct Pipeline {
    pub config: Arc<Config>,
    pub writer: Arc<Writer>,
    pub syncer: Arc<Syncer>,
    pub counters: Arc<Counters>,
    pub outbox: Arc<Outbox>,
    pub background: Arc<Background>,
    pub active: Arc<Active>,
    pub memory: Arc<Memory>,
    pub sealer: Sealer,
    pub ingest: Arc<Ingest>,
}

impl Pipeline {
    /// A pipeline with this many workers that resumes from what was recovered.
    pub(crate) fn new(config: Config, workers: usize, recovered: Recovered, clock: Arc<dyn Clock>) -> Pipeline {
        let Recovered { journal, ordered, closer, totals, segments, reserve } = recovered;
        let config = Arc::new(config);
        let writer = Arc::new(Writer::new(&config, journal, reserve));
        let syncer = Arc::new(Syncer::new(writer.clone()));
        let counters = Arc::new(Counters::new(totals, clock.clone()));
        let outbox = Arc::new(Outbox::new(config.clone(), segments, writer.clone()));
        let background = Background::new(config.clone(), closer, writer.clone(), syncer.clone(), outbox.clone());
        let background = Arc::new(background);
        let active = Arc::new(Active::new(workers, ordered, clock, writer.clone(), outbox.clone(), background.clone()));
        let memory = Arc::new(Memory::new(config.clone(), active.clone()));
        let sealer = Sealer::new(config.clone(), active.clone(), counters.clone(), memory.clone());
        let ingest = Arc::new(Ingest::new(&config, active.clone(), counters.clone(), memory.clone(), syncer.clone()));
        Pipeline { config, writer, syncer, counters, outbox, background, active, memory, sealer, ingest }
    }

    /// Periodic work: closes the window, seals the segment if it is old or large, feeds live subscribers, and journals
    /// counts. Called every few ms.
    pub(crate) fn tick(&self) {
        self.active.close_window_if_due();
        self.sealer.seal_if_due();
        self.active.feed_subscribers();
        self.ingest.journal_counts();
        self.ingest.expire_fragments();
        if self.writer.failure.is_failing() && !self.writer.is_full() {
            self.ingest.probe();
        }
    }

    /// Rests the clock thread: if little input has arrived since the last call, sleeps until more arrives or a tick has
    /// work to do.
    pub(crate) fn rest(&self) {
        let limits = &self.config.journal;
        let has_long_lived_segments = limits.roll_after >= LONG_LIVED_RESTS * REST_MAX;
        // Ignoring light input can delay a seal, which is not acceptable with a small budget or short-lived segments.
        if !is_small(&self.config.budget) && has_long_lived_segments {
            let position = self.writer.journal.lock().position();
            self.counters.activity.set_light_until(position + LIGHT_BYTES_MAX.min(limits.roll_bytes / LIGHT_FRACTION));
        }
        // Sleep no longer than until the segment is due to be sealed, or the window to be closed.
        self.counters.activity.rest(|| {
            let now = self.active.clock.now();
            let due = self.sealer.due_at(now).min(self.active.window.due_at());
            Duration::from_micros(due.saturating_sub(now.steady).max(0).cast_unsigned()).min(REST_MAX)
        });
    }
}

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
