//! The order of a stop.
//!
//! The sender of a datagram never learns that nobody took it, so those sockets must not be closed while anything is
//! waited for. A process therefore stops in three steps:
//!
//! 1. [`Listener::deliver_received`] waits for the window and the sinks, with all inputs open.
//! 2. [`Listener::deliver_rest`] ends the inputs that can wait or retry, and briefly delivers what came meanwhile.
//! 3. [`Listener::stop`], in a hurry, closes the datagram sockets. Their last input stays in the journal.
use crate::{Listener, TICK, lock};
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Wait before sealing is retried.
const SEAL_AGAIN: Duration = Duration::from_secs(1);
/// The longest wait for input that is on its way. Under steady traffic, a socket may never be empty.
const INPUT_WAIT: Duration = Duration::from_secs(2);
/// The longest that [`Listener::deliver_rest`] takes.
const REST_WAIT: Duration = Duration::from_secs(5);
/// How long telling the fleet may take while senders wait for the next process.
const FAREWELL_WAIT: Duration = Duration::from_secs(1);

/// What remains after a stop.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stopped {
    /// Messages that are still in the journal and will be stored after the next start.
    pub held: u64,
    /// The sinks that have not received everything; they get the rest after the next start.
    pub waiting: Vec<String>,
}

async fn until(holds: impl Fn() -> bool) {
    while !holds() {
        sleep(TICK).await;
    }
}

impl Listener {
    /// Begins a stop: waits until every sink has all that has arrived so far, and goes on receiving meanwhile. Returns
    /// false if that cannot happen, because the data directory is gone. It may be cancelled.
    pub async fn deliver_received(&self) -> bool {
        let pipeline = &self.inner.pipeline;
        self.inner.received_at_stop.get_or_init(|| pipeline.counters.totals().received);
        self.inner.barrier.raise();
        pipeline.outbox.hurry();
        let open_window =
            || pipeline.active.with_ordered(|it| it.aggregator.has_open_data().then(|| it.aggregator.window_serial()));
        let delivered = async {
            let _ = timeout(INPUT_WAIT, until(|| self.inner.barrier.is_passed())).await;
            if let Some(window) = open_window() {
                // The process may be killed before the window ends, and other rows need not wait for it.
                self.seal_content().await;
                until(|| pipeline.active.with_ordered(|it| it.aggregator.window_serial()) != window).await;
            }
            self.seal().await;
            let last = pipeline.outbox.active_segment() - 1;
            until(|| pipeline.outbox.lacking(last).is_empty()).await;
        };
        tokio::select! {
            () = delivered => true,
            () = until(|| self.has_lost_its_directory()) => false,
        }
    }

    /// Ends every input but datagrams, and gives the working sinks a few seconds for the rows that have come so far. It
    /// may be cancelled.
    pub async fn deliver_rest(&self) {
        self.end_intake();
        let outbox = &self.inner.pipeline.outbox;
        let is_failing = |sink: &String| lock(&self.inner.sinks).get(&**sink).is_some_and(|it| it.failing.is_some());
        let ended = async {
            until(|| lock(&self.inner.intake).iter().all(JoinHandle::is_finished)).await;
            self.inner.submit.finished().await;
        };
        let delivered = async {
            let _ = timeout(INPUT_WAIT, ended).await;
            self.seal_content().await;
            let last = outbox.active_segment() - 1;
            until(|| outbox.lacking(last).iter().all(is_failing)).await;
        };
        let _ = timeout(REST_WAIT, delivered).await;
    }

    /// True once [`Listener::deliver_received`] has begun.
    pub fn is_stopping(&self) -> bool {
        self.inner.received_at_stop.get().is_some()
    }

    /// Waits for `farewell`, which tells the fleet of the stop. The sockets are closed by then, so it gets only a
    /// moment if senders were active during the stop.
    pub async fn take_leave(&self, farewell: impl Future<Output = ()> + Send) {
        let received = self.inner.pipeline.counters.totals().received;
        if self.inner.received_at_stop.get().is_none_or(|before| *before == received) {
            farewell.await;
        } else if timeout(FAREWELL_WAIT, farewell).await.is_err() {
            tracing::warn!("the stop was not announced in time, so the fleet may report this listener as down");
        }
    }

    /// Closes the intake, waits for the end of the open window if it holds values or losses, seals the last segment
    /// and waits until every sink has everything. Once `hurry` is ready it stops waiting: what the sinks have
    /// not received stays in the journal. Either way, the receiving threads and the deliveries have ended on return.
    pub async fn stop(&self, hurry: impl Future<Output = ()> + Send) -> Stopped {
        let inner = self.inner.clone();
        self.end_intake();
        self.inner.end_datagrams.store(true, Ordering::Relaxed);
        let closed = tokio::task::spawn_blocking(move || {
            let threads = [&inner.intake, &inner.datagrams].map(|threads| std::mem::take(&mut *lock(threads)));
            threads.into_iter().flatten().for_each(|thread| drop(thread.join()));
        });
        // Even in a hurry: what these threads still accept must be synced and counted below.
        let _ = closed.await;
        let pipeline = self.inner.pipeline.clone();
        let submit = self.inner.submit.clone();
        let drained = async {
            pipeline.outbox.hurry();
            submit.finished().await;
            until(|| !pipeline.active.has_open_data()).await;
            self.seal().await;
            until(|| pipeline.outbox.is_drained()).await;
        };
        tokio::select! {
            biased;
            () = hurry => (),
            () = drained => (),
        }
        let deliveries = std::mem::take(&mut *lock(&self.inner.deliveries));
        deliveries.iter().for_each(tokio::task::JoinHandle::abort);
        for delivery in deliveries {
            let _ = delivery.await;
        }
        drop(pipeline.outbox.delivering.write().await);
        let inner = self.inner.clone();
        let ended = tokio::task::spawn_blocking(move || {
            inner.end_clock.store(true, Ordering::Relaxed);
            inner.pipeline.counters.activity.note();
            inner.pipeline.background.wake();
            inner.pipeline.syncer.wake();
            let clock: Vec<_> = lock(&inner.clock).drain(..).collect();
            clock.into_iter().for_each(|thread| drop(thread.join()));
            inner.pipeline.ingest.journal_counts();
            inner.pipeline.syncer.sync();
            Stopped { held: inner.pipeline.ledger().held, waiting: inner.pipeline.outbox.waiting() }
        });
        let stopped = ended.await.unwrap_or_default();
        let reports = lock(&self.inner.reports).take();
        if let Some(reports) = reports {
            self.take_leave(reports.stop()).await;
        }
        stopped
    }

    fn end_intake(&self) {
        self.inner.inputs.stop_accepting();
        self.inner.scrapers.stop();
        self.inner.end_intake.store(true, Ordering::Relaxed);
    }

    async fn seal(&self) {
        while let Err(error) = self.inner.pipeline.sealer.seal() {
            let soon = error.kind() == std::io::ErrorKind::WouldBlock;
            sleep(if soon { TICK } else { SEAL_AGAIN }).await;
        }
    }

    /// Seals the active segment if it has anything to store.
    async fn seal_content(&self) {
        if self.inner.pipeline.active.has_content() {
            self.seal().await;
        }
    }
}
