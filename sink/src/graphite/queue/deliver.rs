//! The task that sends the Graphite queue to carbon, one batch after another, and records each batch's outcome.
//!
//! A receiver confirms a batch by closing the connection promptly (see `sender`). A test is an empty batch, which shows
//! whether the receiver is working without risking any points.
//!
//! One rule holds for every receiver: a batch that was written whole and closed in order is not sent again. Some
//! receivers never close a connection. Their parcels count as delivered once written, but remain *unconfirmed*.
//!
//! `Sender` makes the connections and judges their closing. `Spool` is the queue's directory, and knows which parcels
//! are in the current batch.
use super::Queue;
use super::spool::Spool;
use crate::graphite::config::Protocol;
use crate::graphite::micros_now;
use crate::graphite::points::{from_plaintext, pickles};
use crate::graphite::sender::{Close, Closing, Connection, Sender};
use crate::{Receipt, SinkError};
use metlog_runtime::backoff::Backoff;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// A write or a confirmation that takes this long is reported as a failure, although it may still succeed.
const STALL_REPORTED_AFTER: Duration = Duration::from_secs(10);
/// How often carbon's host name is resolved again while a connection stays open.
const LOOKUP_EVERY: Duration = Duration::from_secs(10);
/// A batch takes all waiting parcels, until it has this size or its writing has taken this time. The time keeps a slow
/// carbon's batches small, so that a failure repeats little.
const BATCH_BYTES_MAX: usize = 64 << 20;
const BATCH_TIME_MAX: Duration = Duration::from_secs(5);

/// Receives the outcome of each batch, and each stall.
pub(super) type Report<'r> = &'r (dyn Fn(Result<Receipt, SinkError>) + Send + Sync);

/// Delivers what is queued, and never returns. The first connection is made at once, to learn whether the receiver
/// confirms batches.
pub(super) async fn deliver(queue: &Queue, report: Report<'_>) {
    let delivery = Delivery { queue, report };
    let mut sender = queue.sender.clone();
    // The receiver closed after the last batch of the previous process, so wait longer for its first close.
    if queue.summary().receiver_closes {
        sender.closing = Closing::Expected;
    }
    let mut backoff = BACKOFF;
    loop {
        while let Err(error) = delivery.send_until_closed(&mut sender).await {
            let _ = queue.with_spool(Spool::fail_batch).await;
            delivery.fail(error).await;
            // Wait a random 50% to 100% of the backoff, so that many listeners do not retry at once.
            sleep(backoff.next_wait().mul_f64(0.5 + rand::random::<f64>() / 2.0)).await;
        }
        backoff.reset();
        delivery.wait_for_work().await;
    }
}

/// The queue that is being delivered, and the callback for the outcomes.
struct Delivery<'d> {
    queue: &'d Queue,
    report: Report<'d>,
}

impl Delivery<'_> {
    /// Waits until the queue has a parcel that may be sent. During a shutdown, parcels that come from journal segments
    /// after `last_segment` may not.
    async fn wait_for_work(&self) {
        let is_due = |(segment, _)| segment <= self.queue.last_segment.load(Ordering::Relaxed);
        let _ = self.queue.summary.subscribe().wait_for(|summary| summary.oldest.is_some_and(is_due)).await;
    }

    /// Sends a batch, and returns once the receiver has closed a connection in good order.
    async fn send_until_closed(&self, sender: &mut Sender) -> Result<(), SinkError> {
        loop {
            // If earlier parcels are unconfirmed, send a test instead of new parcels. A passed test queues the
            // unconfirmed parcels again, and they must reach carbon before the new ones.
            let is_test = self.queue.summary().written.is_some();
            let mut connection = sender.connect().await?;
            if !is_test {
                self.write_batch(&mut connection).await?;
            }
            let close = self.reporting_a_stall(sender.confirm(&mut connection)).await?;
            self.finish_batch(close).await?;
            if close != Close::Never {
                return Ok(());
            }
            // The receiver has left the connection open. Carry on without confirmations, until there is a reason to try
            // for one again.
            self.send_unconfirmed(sender.connect().await?, connection).await?;
        }
    }

    /// Sends parcels to a receiver that never closes connections. Such a receiver might leak a file descriptor for each
    /// connection, so all parcels go over the one connection `connection`. Returns if the receiver closes the earlier
    /// connection `left_open` after all, or if carbon's host name resolves to another address.
    async fn send_unconfirmed(&self, mut connection: Connection, mut left_open: Connection) -> Result<(), SinkError> {
        let mut lookups = tokio::time::interval(LOOKUP_EVERY);
        loop {
            self.write_batch(&mut connection).await?;
            self.finish_batch(Close::Never).await?;
            tokio::select! {
                biased;
                _ = connection.closed() => return Err(connection.error("the receiver closed the connection")),
                _ = left_open.closed() => return Ok(()),
                _ = lookups.tick() => if connection.has_moved().await { return Ok(()) },
                () = self.wait_for_work() => (),
            }
        }
    }

    /// Writes waiting parcels until none is left, or the batch is full.
    async fn write_batch(&self, connection: &mut Connection) -> Result<(), SinkError> {
        let started = Instant::now();
        let mut batch_bytes = 0;
        while batch_bytes < BATCH_BYTES_MAX && started.elapsed() < BATCH_TIME_MAX {
            let last_segment = self.queue.last_segment.load(Ordering::Relaxed);
            let next = self.queue.with_spool(move |spool| spool.next_lines(last_segment, micros_now()));
            let Some(lines) = next.await?.map_err(|error| self.queue.disk_error(error))? else { break };
            batch_bytes += lines.len();
            // The queue always holds plaintext, so a wrong `protocol` can be corrected while windows are waiting.
            let bytes = match self.queue.sender.config.protocol {
                Protocol::Plaintext => lines,
                Protocol::Pickle => pickles(&from_plaintext(&lines)),
            };
            self.reporting_a_stall(connection.write(&bytes)).await?;
        }
        Ok(())
    }

    /// Counts the current batch as delivered, and reports the number of its statsd values. An empty batch is reported
    /// only if it ends a failure.
    async fn finish_batch(&self, close: Close) -> Result<(), SinkError> {
        let was_failing = self.queue.summary().is_failing;
        let written = self.queue.with_spool(move |spool| spool.finish_batch(close, micros_now())).await?;
        if written.is_some() || was_failing {
            (self.report)(Ok(Receipt { written: written.unwrap_or(0), set_aside: 0 }));
        }
        Ok(())
    }

    /// Runs `step` to its end, and reports a failure meanwhile if the step takes too long.
    async fn reporting_a_stall<T>(&self, step: impl Future<Output = T>) -> T {
        let mut step = std::pin::pin!(step);
        if let Ok(result) = timeout(STALL_REPORTED_AFTER, &mut step).await {
            return result;
        }
        let address = &self.queue.sender.config.address;
        self.fail(SinkError::retry(format!("write to {address}: no progress within {STALL_REPORTED_AFTER:?}"))).await;
        step.await
    }

    /// Reports a failure, and marks the queue as failing until a batch succeeds.
    async fn fail(&self, error: SinkError) {
        self.queue.failed_at.store(chrono::Utc::now().timestamp(), Ordering::Relaxed);
        (self.report)(Err(error));
        let _ = self.queue.with_spool(|spool| spool.state.is_failing = true).await;
    }
}
