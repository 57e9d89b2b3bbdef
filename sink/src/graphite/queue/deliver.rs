//! The task that sends the Graphite queue to carbon, one batch after another, and records each batch's outcome.
//!
//! A batch consists of *parts*, the queue's files. A receiver *confirms* a batch by closing the connection promptly
//! (see `sender`). A *test* is an empty batch, which shows whether the receiver is working without risking any points.
//!
//! Receivers behave in three ways:
//!
//! - Carbon confirms, and keeps only the last point of a path and time. A failed batch is simply sent again.
//! - A *summing* receiver, such as carbon-aggregator, adds up points, so a failed batch cannot be sent again. After a
//!   start or a failure, such a receiver must pass tests before it gets a batch.
//! - Some receivers never close a connection. Their parts count as delivered once written, but remain *unconfirmed*.
//!
//! `Sender` makes the connections and judges their closing. `Spool` is the queue's directory, and knows which parts are
//! in the current batch.
use super::Queue;
use super::spool::Spool;
use crate::graphite::config::Protocol;
use crate::graphite::points::{from_plaintext, pickles};
use crate::graphite::sender::{Closing, Connection, Sender};
use crate::{Receipt, SinkError};
use metlog_runtime::backoff::Backoff;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// A write or a confirmation that takes this long is reported as a failure, although it may still succeed.
const STALL_REPORTED_AFTER: Duration = Duration::from_secs(10);
/// How often carbon's host name is resolved again while a connection stays open.
const LOOKUP_EVERY: Duration = Duration::from_secs(10);
/// The most tests in a row that a summing receiver, such as carbon-aggregator, must pass before it gets another batch.
const TESTS_MAX: u32 = 4;

/// Receives the outcome of each batch, and each stall.
pub type Report<'r> = &'r (dyn Fn(Result<Receipt, SinkError>) + Send + Sync);

/// Delivers what is queued, and never returns. The first connection is made at once, to learn whether the receiver
/// confirms batches.
pub async fn deliver(queue: &Queue, report: Report<'_>) {
    let delivery = Delivery { queue, report };
    let mut sender = queue.sender.clone();
    // The receiver confirmed the last batch of the previous process, so wait longer for its first close.
    if queue.summary().receiver_closes {
        sender.closing = Closing::Expected;
    }
    let mut backoff = BACKOFF;
    // A summing receiver gets each part only once, so it is tested after a start and after a failure. Each lost batch
    // adds a test, because a round-robin load balancer may give the tests to live servers and the batch to a dead one.
    let mut lost_batches = 0;
    let mut tests = if sender.receiver_sums { 1 } else { 0 };
    loop {
        while let Err(error) = delivery.send_until_confirmed(&mut sender, tests).await {
            // The batch's parts go back into the queue, or remain unconfirmed if the receiver sums. A test has no
            // parts.
            let had_parts = queue.with_spool(Spool::fail_batch).await.unwrap_or(false);
            if had_parts {
                lost_batches += 1;
            }
            tests = if sender.receiver_sums { TESTS_MAX.min(lost_batches + 1) } else { 0 };
            delivery.fail(error).await;
            // Wait a random 50% to 100% of the backoff, so that many listeners do not retry at once.
            sleep(backoff.next_wait().mul_f64(0.5 + rand::random::<f64>() / 2.0)).await;
        }
        // A real batch was confirmed, and not just a test.
        if tests == 0 {
            lost_batches = 0;
        }
        tests = 0;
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
    /// Waits until the queue has a part that may be sent. During a shutdown, parts that come from journal segments
    /// after `last_segment` may not.
    async fn wait_for_work(&self) {
        let is_due = |(segment, _)| segment <= self.queue.last_segment.load(Ordering::Relaxed);
        let _ = self.queue.summary.subscribe().wait_for(|summary| summary.oldest.is_some_and(is_due)).await;
    }

    /// Sends a batch, or `tests` empty batches if that number is not zero. Returns once the receiver has confirmed.
    async fn send_until_confirmed(&self, sender: &mut Sender, tests: u32) -> Result<(), SinkError> {
        // The loop below sends the last test.
        for _ in 1..tests {
            sender.send(&[]).await?;
        }
        loop {
            // If earlier parts are unconfirmed (`written_runs` has their times), send a test instead of new parts. A
            // passed test queues the unconfirmed parts again, and they must reach carbon before the new ones.
            let is_test = tests > 0 || (!sender.receiver_sums && !self.queue.summary().written_runs.is_empty());
            let mut connection = sender.connect().await?;
            if !is_test {
                self.write_batch(&mut connection, sender.batch_bytes).await?;
            }
            let is_confirmed = self.reporting_a_stall(sender.confirm(&mut connection)).await?;
            self.finish_batch(is_confirmed).await?;
            if is_confirmed {
                return Ok(());
            }
            // The receiver has left the connection open. Carry on without confirmations, until there is a reason to try
            // for one again.
            self.send_unconfirmed(sender.connect().await?, connection).await?;
        }
    }

    /// Sends parts to a receiver that never closes connections. Such a receiver might leak a file descriptor for each
    /// connection, so all parts go over the one connection `connection`. Returns if the receiver closes the earlier
    /// connection `left_open` after all, or if carbon's host name resolves to another address.
    async fn send_unconfirmed(&self, mut connection: Connection, mut left_open: Connection) -> Result<(), SinkError> {
        let mut lookups = tokio::time::interval(LOOKUP_EVERY);
        loop {
            self.write_batch(&mut connection, u64::MAX).await?;
            let is_confirmed = false;
            self.finish_batch(is_confirmed).await?;
            tokio::select! {
                biased;
                _ = connection.closed() => return Err(connection.error("the receiver closed the connection")),
                _ = left_open.closed() => return Ok(()),
                _ = lookups.tick() => if connection.has_moved().await { return Ok(()) },
                () = self.wait_for_work() => (),
            }
        }
    }

    /// Writes waiting parts of up to `bytes_max` in total. The first part is written whatever its size.
    async fn write_batch(&self, connection: &mut Connection, bytes_max: u64) -> Result<(), SinkError> {
        // `None` until the first part has been written.
        let mut bytes_left = None;
        loop {
            let last_segment = self.queue.last_segment.load(Ordering::Relaxed);
            let next = self.queue.with_spool(move |spool| spool.next_lines(bytes_left, last_segment));
            let Some(lines) = next.await?.map_err(|error| self.queue.disk_error(error))? else { return Ok(()) };
            bytes_left = Some(bytes_left.unwrap_or(bytes_max).saturating_sub(lines.len() as u64));
            // The queue always holds plaintext, so a wrong `protocol` can be corrected while windows are waiting.
            let bytes = match self.queue.sender.config.protocol {
                Protocol::Plaintext => lines,
                Protocol::Pickle => pickles(&from_plaintext(&lines)),
            };
            self.reporting_a_stall(connection.write(&bytes)).await?;
        }
    }

    /// Counts the current batch as delivered, and reports the number of its statsd values. An empty batch is reported
    /// only if it ends a failure.
    async fn finish_batch(&self, is_confirmed: bool) -> Result<(), SinkError> {
        let was_failing = self.queue.summary().is_failing;
        let written = self.queue.with_spool(move |spool| spool.finish_batch(is_confirmed)).await?;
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

    /// Logs and reports a failure, and marks the queue as failing until a batch succeeds.
    async fn fail(&self, error: SinkError) {
        tracing::warn!("graphite is not available and will be retried: {error}");
        self.queue.failed_at.store(chrono::Utc::now().timestamp(), Ordering::Relaxed);
        (self.report)(Err(error));
        let _ = self.queue.with_spool(|spool| spool.state.is_failing = true).await;
    }
}
