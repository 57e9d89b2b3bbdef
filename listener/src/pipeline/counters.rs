//! Counts the input that was received, rejected, or dropped by the listener or by the kernel.
use super::activity::Activity;
use super::lock::{Rank, Ranked};
use super::rejections::Rejections;
use super::rejects::{Rejected, Rejects};
use crate::clock::Clock;
use crate::ledger::Totals;
use crate::senders::News;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

/// How long a loss counts as recent, in µs.
const RECENT_MICROS: i64 = 10_000_000;

/// Where datagrams without a sequence number have arrived, whose senders' losses would go unseen. A later value hides
/// more losses.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Unnumbered {
    Nowhere,
    /// At a socket that outlasts this process.
    AtInherited,
    /// At a socket that closes with this process, so that a restart loses some.
    AtOwn,
}

/// The pipeline's counts. They change only while the pipeline's gate (see `lock`) is held, so that a snapshot for the
/// ledger is consistent.
#[derive(Debug)]
pub(crate) struct Counters {
    pub(super) totals: Ranked<Totals>,
    /// The part of `totals` that the journal does not have yet.
    pub(super) unjournaled: Ranked<Totals>,
    /// The news that the journal does not have yet. No other lock is taken while this one is held.
    news: Mutex<News>,
    /// True if there is such news. Cleared only under the journal's lock.
    has_news: AtomicBool,
    /// The highest [`Unnumbered`] so far.
    unnumbered: AtomicU8,
    pub(super) rejects: Rejects,
    pub rejections: Rejections,
    kernel: Mutex<KernelDrops>,
    pub activity: Activity,
    clock: Arc<dyn Clock>,
}

/// The datagrams that the kernel dropped last.
#[derive(Debug, Default)]
struct KernelDrops {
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
            news: Mutex::default(),
            has_news: AtomicBool::new(false),
            unnumbered: AtomicU8::new(Unnumbered::Nowhere as u8),
            rejects: Rejects::default(),
            rejections: Rejections::default(),
            kernel: Mutex::default(),
            activity: Activity::default(),
            clock,
        }
    }

    /// True if unnumbered datagrams have arrived there, or where they hide more losses.
    pub(crate) fn has_unnumbered(&self, place: Unnumbered) -> bool {
        self.unnumbered.load(Ordering::Relaxed) >= place as u8
    }

    /// Notes that an unnumbered datagram has arrived.
    pub(crate) fn note_unnumbered(&self, place: Unnumbered) {
        self.unnumbered.fetch_max(place as u8, Ordering::Relaxed);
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

    /// Keeps news for the journal, which gets it before the next record of datagrams.
    pub(super) fn add_news(&self, more: News) {
        let mut news = self.news.lock();
        news.own_drops += more.own_drops;
        news.has_peers = more.has_peers.or(news.has_peers);
        self.has_news.store(*news != News::default(), Ordering::SeqCst);
        drop(news);
        self.activity.note();
    }

    pub(super) fn has_news(&self) -> bool {
        self.has_news.load(Ordering::SeqCst)
    }

    /// Takes the news. The caller must hold the journal's lock, so that no later record can overtake it.
    pub(super) fn take_news(&self) -> News {
        let mut news = self.news.lock();
        self.has_news.store(false, Ordering::SeqCst);
        std::mem::take(&mut *news)
    }

    /// The current counts.
    pub(crate) fn totals(&self) -> Totals {
        self.totals.lock().clone()
    }

    /// A sample of rejected input, newest first.
    pub(crate) fn rejected(&self) -> Vec<Rejected> {
        self.rejects.kept()
    }

    /// Makes the kernel's drops a current problem.
    pub(super) fn note_kernel_drops(&self, socket: &str, datagrams: u64) {
        let steady = self.clock.now().steady;
        let mut drops = self.kernel.lock();
        if !drops.is_recent(steady) {
            drops.recent = 0;
            drops.socket = socket.to_owned();
            tracing::error!("the kernel dropped {datagrams} datagrams at {socket}: its receive buffer was full");
        }
        drops.recent += datagrams;
        drops.last_at = Some(steady);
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
