//! Stops a listener, in an order that loses no datagrams.
//!
//! The sender of a datagram never learns that the datagram was not read, so datagram sockets must stay open while the
//! listener waits for anything. A process therefore stops in four steps:
//!
//! 1. [`Listener::deliver_received`] waits for the open statsd window to end and for the sinks, with all inputs open.
//! 2. [`Listener::deliver_rest`] ends the inputs that can wait or retry, and briefly delivers what came meanwhile.
//! 3. [`Listener::end_deliveries`] ends the listener's tasks on the async runtime. The process then shuts down its
//!    other parts.
//! 4. [`Listener::close`] closes the datagram sockets, just before the exit. Their last input stays in the journal.
//!
//! [`Listener::stop`] is the simpler way, in one call, which closes all inputs before it waits for the sinks.
//!
//! - The intake here is every input except datagram sockets.
use crate::pipeline::wait_until;
use crate::{Inner, Listener};
use std::time::Duration;
use tokio::time::timeout;

/// The longest wait for input that has already been sent. Under steady traffic, a socket may never be empty.
const INPUT_WAIT: Duration = Duration::from_secs(2);
/// The longest that [`Listener::deliver_rest`] takes.
const REST_WAIT: Duration = Duration::from_secs(5);

/// The data that is still undelivered after a stop.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stopped {
    /// Messages that are still in the journal and will be stored after the next start.
    pub held: u64,
    /// The sinks that have not received everything; they get the rest after the next start.
    pub waiting: Vec<String>,
}

impl Listener {
    /// Begins a stop: waits until every sink has all input that has arrived so far, and keeps receiving meanwhile.
    /// Returns false if delivery is impossible because the data directory is gone. Cancel safe.
    pub async fn deliver_received(&self) -> bool {
        let pipeline = &self.inner.pipeline;
        // The barrier is passed once every socket's reader has read the input that was sent before now.
        self.inner.barrier.raise();
        let delivered = async {
            let _ = timeout(INPUT_WAIT, wait_until(|| self.inner.barrier.is_passed())).await;
            pipeline.wait_for_window().await;
            pipeline.seal().await;
            let last_sealed = pipeline.outbox.active_segment() - 1;
            // Wait until no sink lacks the last sealed segment, and then until the queues have sent that segment's
            // windows. The windows of later segments are held back.
            wait_until(|| pipeline.outbox.lacking(last_sealed).is_empty()).await;
            pipeline.outbox.end_queues_with(last_sealed);
            wait_until(|| !pipeline.outbox.is_queued(last_sealed)).await;
        };
        tokio::select! {
            () = delivered => true,
            () = wait_until(|| self.has_lost_its_directory()) => false,
        }
    }

    /// Ends every input except datagrams, and gives the working sinks a few seconds to take the rows received so far.
    /// Cancel safe.
    pub async fn deliver_rest(&self) {
        self.end_intake();
        let outbox = &self.inner.pipeline.outbox;
        let is_failing =
            |sink: &String| self.inner.sinks.lock().get(&**sink).is_some_and(|state| state.failing.is_some());
        let ended = async {
            wait_until(|| self.inner.intake.have_ended()).await;
            self.inner.submit.finished().await;
        };
        let delivered = async {
            let _ = timeout(INPUT_WAIT, ended).await;
            self.inner.pipeline.seal_content().await;
            let last_sealed = outbox.active_segment() - 1;
            wait_until(|| outbox.lacking(last_sealed).iter().all(is_failing)).await;
        };
        let _ = timeout(REST_WAIT, delivered).await;
    }

    /// True once [`Listener::deliver_received`] has begun.
    pub fn is_stopping(&self) -> bool {
        self.inner.barrier.is_raised()
    }

    /// Closes the intake, waits for the end of the open window if it holds values or losses, seals the last segment and
    /// waits until every sink has everything. If `hurry` completes first, the waiting ends, and data that the sinks
    /// have not received stays in the journal. Either way, the receiving threads and the deliveries have ended on
    /// return.
    pub async fn stop(&self, hurry: impl Future<Output = ()> + Send) -> Stopped {
        self.end_intake();
        self.inner.datagrams.end();
        // Wait even in a hurry, because input that these threads still accept must be synced and counted below.
        wait_until(|| self.inner.intake.have_ended() && self.inner.datagrams.have_ended()).await;
        let pipeline = &self.inner.pipeline;
        let drained = async {
            // No more input arrives, so the queues may send the windows of all segments.
            pipeline.outbox.end_queues_with(u64::MAX);
            self.inner.submit.finished().await;
            wait_until(|| !pipeline.active.has_open_data()).await;
            pipeline.seal().await;
            wait_until(|| pipeline.outbox.is_drained()).await;
        };
        tokio::select! {
            biased;
            () = hurry => (),
            () = drained => (),
        }
        self.end_deliveries().await;
        let listener = self.clone();
        tokio::task::spawn_blocking(move || listener.close()).await.unwrap_or_default()
    }

    /// Ends the deliveries, and every input but datagrams. After that, the listener no longer needs its runtime.
    pub async fn end_deliveries(&self) {
        self.end_intake();
        wait_until(|| self.inner.intake.have_ended()).await;
        let deliveries = std::mem::take(&mut *self.inner.deliveries.lock());
        for delivery in &deliveries {
            delivery.abort();
        }
        for delivery in deliveries {
            let _ = delivery.await;
        }
        let outbox = &self.inner.pipeline.outbox;
        // Wait for the disk work that the aborted deliveries have left running.
        drop(outbox.delivering.write().await);
        for warning in outbox.queue_warnings() {
            tracing::warn!("{warning}");
        }
        let reports = self.inner.reports.lock().take();
        if let Some(reports) = reports {
            reports.stop().await;
        }
    }

    /// Syncs the journal, and then closes the datagram sockets. Call this after [`Listener::end_deliveries`]. Blocking.
    pub fn close(&self) -> Stopped {
        let Inner { pipeline, clock, intake, datagrams, .. } = &*self.inner;
        intake.join();
        clock.end();
        self.inner.wake_clock();
        clock.join();
        // Save the counts of input that never reached the journal.
        pipeline.ingest.journal_counts();
        pipeline.syncer.sync();
        self.inner.losses.save();
        // Datagrams that arrived during the sync are journaled, but not synced. A second sync after closing the sockets
        // would delay the exit, and datagrams sent meanwhile would be lost.
        datagrams.end();
        datagrams.join();
        pipeline.ingest.journal_counts();
        Stopped { held: pipeline.ledger().held, waiting: pipeline.outbox.waiting() }
    }

    /// Tells every input except datagram sockets to end, without waiting for any.
    fn end_intake(&self) {
        self.inner.inputs.stop_accepting();
        self.inner.scrapers.stop();
        self.inner.intake.end();
    }
}
