//! Counts the input that was received, rejected, or dropped by the listener or by the kernel.
use super::activity::Activity;
use super::lock::{Rank, Ranked};
use super::rejects::{Rejected, Rejects};
use crate::clock::Clock;
use crate::ledger::Totals;
use parking_lot::Mutex;
use std::sync::Arc;

/// How long a loss counts as recent, in µs.
const RECENT_MICROS: i64 = 10_000_000;

/// The pipeline's counts. They change only while the pipeline's gate (see `lock`) is held, so that a snapshot for the
/// ledger is consistent.
#[derive(Debug)]
pub(crate) struct Counters {
    pub(super) totals: Ranked<Totals>,
    /// The part of `totals` that the journal does not have yet.
    pub(super) unjournaled: Ranked<Totals>,
    pub(super) rejects: Rejects,
    kernel: Mutex<KernelDrops>,
    pub activity: Activity,
    clock: Arc<dyn Clock>,
}

/// Datagrams that the kernel dropped.
#[derive(Debug, Default)]
struct KernelDrops {
    total: u64,
    /// The number of datagrams in the latest run of drops.
    recent: u64,
    /// The socket at which the latest run of drops started.
    socket: String,
    /// The time of the latest drop, in monotonic µs.
    last_at: Option<i64>,
}

impl KernelDrops {
    fn is_recent(&self, steady: i64) -> bool {
        self.last_at.is_some_and(|last| steady - last < RECENT_MICROS)
    }
}

impl Counters {
    pub(super) fn new(totals: Totals, clock: Arc<dyn Clock>) -> Counters {
        Counters {
            totals: Ranked::new(Rank::Totals, totals),
            unjournaled: Ranked::new(Rank::Unjournaled, Totals::default()),
            rejects: Rejects::default(),
            kernel: Mutex::default(),
            activity: Activity::default(),
            clock,
        }
    }

    /// Adds `refused` to `counted`, and the sum to the totals. `refused` counts input that is in no journal record, so
    /// those counts are also kept in `unjournaled` until they are journaled themselves.
    pub(super) fn add(&self, counted: &mut Totals, refused: &Totals) {
        if !refused.is_empty() {
            self.activity.note();
            counted.add(refused);
            self.unjournaled.lock().add(refused);
        }
        if !counted.is_empty() {
            self.totals.lock().add(counted);
        }
    }

    /// The current counts.
    pub(crate) fn totals(&self) -> Totals {
        self.totals.lock().clone()
    }

    /// A sample of rejected input, newest first.
    pub(crate) fn rejected(&self) -> Vec<Rejected> {
        self.rejects.kept()
    }

    pub(super) fn add_kernel_drops(&self, socket: &str, datagrams: u64) {
        let steady = self.clock.now().steady;
        let mut drops = self.kernel.lock();
        if !drops.is_recent(steady) {
            drops.recent = 0;
            drops.socket = socket.to_owned();
            tracing::error!("the kernel dropped {datagrams} datagrams at {socket}: its receive buffer was full");
        }
        drops.total += datagrams;
        drops.recent += datagrams;
        drops.last_at = Some(steady);
    }

    /// Datagrams that the kernel dropped since the start.
    pub(super) fn kernel_drops(&self) -> u64 {
        self.kernel.lock().total
    }

    /// Describes what the kernel dropped recently, if anything.
    pub(super) fn kernel_problem(&self) -> Option<String> {
        let drops = self.kernel.lock();
        let KernelDrops { recent, socket, .. } = &*drops;
        if !drops.is_recent(self.clock.now().steady) {
            return None;
        }
        Some(format!(
            "messages are being lost: the kernel dropped {recent} datagrams at {socket} in the last few \
                 seconds, because its receive buffer was full"
        ))
    }
}
