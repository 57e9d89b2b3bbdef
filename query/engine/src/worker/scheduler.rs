//! Limits how many queries run at once, and makes the other queries wait.
//!
//! A query needs a *permit* to run. A query whose client stops reading is *stalled*, and yields its permit to the next
//! query. Stalled queries are limited too, in number and in memory. Beyond these limits, the query that has been
//! stalled longest is *evicted*, which means that its result is discarded.
use metlog_runtime::budget::Reservation;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

pub(crate) struct Scheduler {
    running: Arc<Semaphore>,
    stalled: Mutex<VecDeque<Stalled>>,
    /// The maximum number of running queries, and also of stalled queries.
    concurrency: usize,
    /// Memory limit for all stalled queries together, in bytes.
    stalled_bytes_max: u64,
    next: AtomicU64,
}

/// A query whose client has stopped reading.
struct Stalled {
    id: u64,
    /// The memory that the query's worker process holds.
    bytes: u64,
    evicted: Arc<Notify>,
}

/// A query's permission to run, which ends on drop.
pub(crate) struct Permit {
    scheduler: Arc<Scheduler>,
    running: Option<OwnedSemaphorePermit>,
    id: u64,
    /// Notified when the query is evicted.
    pub(crate) evicted: Arc<Notify>,
    /// The query's memory reservation.
    pub(crate) held: Option<Reservation>,
}

impl Scheduler {
    /// Allows `concurrency` running queries, and as many stalled queries. The stalled queries may hold
    /// `stalled_bytes_max` together.
    pub(crate) fn new(concurrency: usize, stalled_bytes_max: u64) -> Arc<Scheduler> {
        let concurrency = concurrency.max(1);
        Arc::new(Scheduler {
            running: Arc::new(Semaphore::new(concurrency)),
            stalled: Mutex::default(),
            concurrency,
            stalled_bytes_max,
            next: AtomicU64::new(0),
        })
    }

    /// Waits for a permit. Returns `None` on timeout.
    pub(crate) async fn take(self: &Arc<Scheduler>, until: Instant) -> Option<Permit> {
        let permit = timeout_at(until, Arc::clone(&self.running).acquire_owned()).await.ok()?.ok()?;
        Some(self.permit(permit))
    }

    /// Returns a permit if one is free now.
    pub(crate) fn try_take(self: &Arc<Scheduler>) -> Option<Permit> {
        Some(self.permit(Arc::clone(&self.running).try_acquire_owned().ok()?))
    }

    /// Returns the number of running queries.
    pub(crate) fn permits_taken(&self) -> usize {
        self.concurrency - self.running.available_permits()
    }

    fn permit(self: &Arc<Scheduler>, running: OwnedSemaphorePermit) -> Permit {
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        Permit { scheduler: Arc::clone(self), running: Some(running), id, evicted: Arc::default(), held: None }
    }
}

impl Permit {
    /// Marks the query as stalled, so that another query can run. `bytes` is the memory that the query's worker still
    /// holds.
    pub(crate) fn give_back(&mut self, bytes: u64) {
        if self.running.take().is_none() {
            return;
        }
        if let Some(held) = &mut self.held {
            held.shrink(bytes);
        }
        let mut stalled = self.scheduler.stalled.lock();
        stalled.push_back(Stalled { id: self.id, bytes, evicted: Arc::clone(&self.evicted) });
        let is_over = |stalled: &VecDeque<Stalled>| {
            let bytes: u64 = stalled.iter().map(|stalled| stalled.bytes).sum();
            stalled.len() > self.scheduler.concurrency || bytes > self.scheduler.stalled_bytes_max
        };
        // The newest stalled query is never evicted, whatever its size. The memory limit of its worker process already
        // bounds that size.
        while stalled.len() > 1 && is_over(&stalled) {
            if let Some(longest) = stalled.pop_front() {
                longest.evicted.notify_one();
            }
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut stalled = self.scheduler.stalled.lock();
        stalled.retain(|stalled| stalled.id != self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::time::Duration;

    fn soon() -> Instant {
        Instant::now() + Duration::from_millis(20)
    }

    #[tokio::test]
    async fn queries_wait_for_a_permit() {
        let scheduler = Scheduler::new(1, u64::MAX);
        let first = scheduler.take(soon()).await.unwrap();
        assert!(scheduler.take(soon()).await.is_none());
        drop(first);
        assert!(scheduler.take(soon()).await.is_some());
    }

    /// Guarantees: stalled queries do not block other queries, and the number of stalled queries is bounded.
    #[tokio::test]
    async fn stalled_queries_yield_their_permit_and_are_evicted() {
        let scheduler = Scheduler::new(1, u64::MAX);
        let mut first = scheduler.take(soon()).await.unwrap();
        first.give_back(1);
        let mut second = scheduler.take(soon()).await.unwrap();
        assert!(first.evicted.notified().now_or_never().is_none());
        second.give_back(1);
        assert!(first.evicted.notified().now_or_never().is_some());
        assert!(second.evicted.notified().now_or_never().is_none());
        drop(second);
        let mut third = scheduler.take(soon()).await.unwrap();
        third.give_back(1);
        assert!(third.evicted.notified().now_or_never().is_none());
    }

    /// Guarantees: the memory of stalled queries is bounded.
    #[tokio::test]
    async fn evicts_stalled_queries_over_memory_limit() {
        let scheduler = Scheduler::new(3, 100);
        let mut waiting = Vec::new();
        for bytes in [60, 30, 20, 500] {
            let mut permit = scheduler.take(soon()).await.unwrap();
            permit.give_back(bytes);
            waiting.push(permit);
        }
        let went = |permit: &Permit| permit.evicted.notified().now_or_never().is_some();
        assert_eq!(waiting.iter().map(went).collect::<Vec<_>>(), [true, true, true, false]);
        let mut small = scheduler.take(soon()).await.unwrap();
        small.give_back(1);
        assert!(went(&waiting[3]) && !went(&small));
    }
}
