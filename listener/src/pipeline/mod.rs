//! The pipeline: from a socket's batch through the journal into rows and windows, in the one order that matters.
//!
//! A worker holds the **gate** shared from before its append until it is fully applied; closing a window or sealing a
//! segment holds it exclusively, and so finds everything applied. Nothing slow happens under the gate: window rows,
//! segment states and the next segment's file are built in the background (`background`), and only callers that request
//! a disk sync wait for one (`sync`).
//!
//! | file | owns |
//! |---|---|
//! | `admit` | a batch of datagrams: admitted, journaled, applied |
//! | `windows` | when a window is over |
//! | `seal` | when a segment is, and the switch to the next |
//! | `background` | what is made beside intake |
//! | `sync` | what is on disk for sure |
//! | `serve` | what sinks are given, and what becomes of a segment that they have |
//! | `snapshot` | what can be seen from outside |
//! | `memory` | its part of the budget of memory |
//! | `lock` | the order of locks |
mod admission;
mod admit;
mod background;
mod failing;
mod lock;
mod memory;
mod rejects;
mod seal;
mod serve;
mod snapshot;
mod sync;
mod windows;

pub use admit::Taken;
pub use rejects::{Rejected, Source};
pub use serve::ClosedWindows;

use crate::clock::{Clock, Now};
use crate::config::Config;
use crate::journal::Journal;
use crate::journal::ordered::Ordered;
use crate::journal::reserve::Reserve;
use crate::journal::segment::Segments;
use crate::ledger::Totals;
use crate::live::{self, Live};
use crate::pipeline::admission::Admission;
use crate::recovery::Recovered;
use admit::Slot;
use background::{Background, Work};
use failing::Failing;
use lock::{Gate, Rank, Ranked};
use rejects::Rejects;
use seal::Sealing;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use sync::Syncing;
use tokio::sync::watch;
use windows::WindowClock;

/// Everything between the sockets and the sinks.
#[derive(Debug)]
pub struct Pipeline {
    config: Config,
    clock: Arc<dyn Clock>,
    admission: Admission,
    gate: Gate,
    slots: Vec<Ranked<Slot>>,
    journal: Ranked<Journal>,
    ordered: Ranked<Ordered>,
    totals: Ranked<Totals>,
    /// Counts not yet journaled.
    unjournaled: Ranked<Totals>,
    segments: Ranked<Segments>,
    acknowledging: Ranked<()>,
    background: Ranked<Background>,
    work: Work,
    reserve: Reserve,
    window: WindowClock,
    sealing: Sealing,
    syncing: Syncing,
    /// Changes whenever a sink may have something to do.
    progress: watch::Sender<u64>,
    /// Shared by the disk work of deliveries, which outlives an aborted task; a stop takes it to wait for that work.
    pub(crate) delivering: Arc<tokio::sync::RwLock<()>>,
    live: live::Broadcast,
    failing: Failing,
    memory: memory::Memory,
    rejects: Rejects,
    kernel_dropped: AtomicU64,
}

impl Pipeline {
    /// A pipeline with this many workers that resumes from what was found.
    pub fn new(config: Config, workers: usize, found: Recovered, clock: Arc<dyn Clock>) -> Pipeline {
        let now = clock.now();
        let context = found.ordered.context.clone();
        let next = found.journal.segment() + 1;
        let pipeline = Pipeline {
            admission: Admission::new(&config),
            reserve: found.reserve,
            gate: Gate::default(),
            slots: (0..workers).map(|_| Ranked::new(Rank::Slot, Slot::new(&context))).collect(),
            window: WindowClock::new(&found.ordered.aggregator, now),
            journal: Ranked::new(Rank::Journal, found.journal),
            ordered: Ranked::new(Rank::Ordered, found.ordered),
            totals: Ranked::new(Rank::Totals, found.totals),
            unjournaled: Ranked::new(Rank::Unjournaled, Totals::default()),
            segments: Ranked::new(Rank::Segments, found.segments),
            acknowledging: Ranked::new(Rank::Acknowledging, ()),
            background: Ranked::new(Rank::Background, Background::new(found.closer)),
            work: Work::default(),
            sealing: Sealing::new(now),
            syncing: Syncing::default(),
            progress: watch::Sender::new(0),
            delivering: Arc::default(),
            live: live::Broadcast::new(config.budget.clone()),
            failing: Failing::default(),
            memory: memory::Memory::new(config.budget.clone()),
            rejects: Rejects::default(),
            kernel_dropped: AtomicU64::new(0),
            clock,
            config,
        };
        pipeline.work.prepare(next);
        pipeline
    }

    /// The configuration.
    pub fn config(&self) -> &Config {
        &self.config
    }

    fn now(&self) -> Now {
        self.clock.now()
    }

    fn journal_folder(&self) -> PathBuf {
        self.config.data.join("journal")
    }

    fn progress(&self) {
        self.progress.send_modify(|n| *n += 1);
    }

    /// Changes whenever a sink may have something to do.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.progress.subscribe()
    }

    /// Rows as they arrive, for live subscribers.
    pub fn subscribe(&self) -> Live {
        self.live.subscribe()
    }

    /// True while the disk or its budget refuses writes.
    pub fn is_failing(&self) -> bool {
        self.failing.append.is()
    }

    /// Describes the current problems.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = self.failing.problems(self.now().steady);
        problems.extend(self.memory_problem());
        problems
    }

    /// True if messages were lost recently: refused by the disk or dropped by the kernel.
    pub fn is_losing(&self) -> bool {
        self.failing.append.is() || self.failing.memory.is() || self.failing.is_losing(self.now().steady)
    }

    /// Records more datagrams dropped by the kernel at one of our sockets.
    pub fn kernel_dropped(&self, socket: &str, datagrams: u64) {
        if datagrams > 0 {
            self.kernel_dropped.fetch_add(datagrams, Ordering::Relaxed);
            self.failing.kernel_dropped(socket, datagrams, self.now().steady);
        }
    }
}

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
