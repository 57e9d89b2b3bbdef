//! The Graphite sink: sends windows, and statsd values that have their own timestamp, to carbon as points, using the
//! plaintext or pickle protocol. It ignores messages.
//!
//! In a listener, `Ok` means that the points are in the sink's [`Queue`], which keeps them until carbon has read them.
//!
//! Used by itself, the sink has no queue, and `Ok` means only that every point was passed to the kernel on a connection
//! that carbon had not closed. The lines of the last minute are written again if that connection turns out to be
//! broken.
//!
//! The same window always yields the same points, and a point that arrives twice overwrites itself.
pub mod config;
mod connect;
mod merge;
mod points;
mod queue;
#[cfg(test)]
mod tests;
mod totals;

pub use config::{Config, Protocol};
pub use queue::Queue;

use crate::{Batch, Receipt, Role, Sink, SinkError};
use connect::Connection;
use futures::future::BoxFuture;
use merge::Point;
use metlog_formats::statsd::timestamped;
use metlog_model::table::Table;
use metlog_model::time::SECOND;
use points::{Flush, pickles, plaintext, points, shares};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use totals::Totals;

/// The default of [`Graphite::with_confirm_after`]. HAProxy gives up on a dead server after three seconds by default.
pub const CONFIRM_AFTER: Duration = Duration::from_secs(4);

/// The sink that sends metrics to carbon.
#[derive(Debug)]
pub struct Graphite {
    config: Config,
    connection: Connection,
    last: Flush,
    flush_interval: Duration,
    confirm_after: Duration,
    has_running_totals: bool,
    queue: Option<Arc<Queue>>,
}

impl Graphite {
    /// Connects on the first write.
    pub fn new(config: Config) -> Graphite {
        let flush_interval = Duration::from_secs(10);
        Graphite {
            connection: Connection::new(&config),
            config,
            last: Flush::default(),
            flush_interval,
            confirm_after: CONFIRM_AFTER,
            has_running_totals: true,
            queue: None,
        }
    }

    /// Sets the interval that a count with its own timestamp covers, for its rate. The default is ten seconds.
    #[must_use]
    pub fn with_flush_interval(self, flush_interval: Duration) -> Graphite {
        Graphite { flush_interval, ..self }
    }

    /// Sets how long the queue uses a connection before it ends it, to learn whether carbon has read everything.
    #[must_use]
    pub fn with_confirm_after(self, confirm_after: Duration) -> Graphite {
        Graphite { confirm_after, ..self }
    }

    /// Sets whether a value with its own timestamp is added to those of earlier segments, which is the default. Turn it
    /// off for a receiver that adds up points itself, such as carbon-aggregator.
    #[must_use]
    pub fn with_running_totals(self, has_running_totals: bool) -> Graphite {
        Graphite { has_running_totals, ..self }
    }

    /// Queues or writes points that stand for this many values, and returns their size in bytes.
    async fn send(&mut self, segment: u64, points: Vec<Point>, values: u64) -> Result<usize, SinkError> {
        if let Some(queue) = &self.queue {
            self.last.failed_at = queue.failed_at();
            return queue.add(segment, points, values).await;
        }
        let bytes = match self.config.protocol {
            Protocol::Plaintext => plaintext(&points),
            Protocol::Pickle => pickles(&points),
        };
        let length = bytes.len();
        self.connection.write(bytes.into()).await.inspect_err(|_| self.last.failed_at = seconds_now())?;
        Ok(length)
    }

    async fn write_all(&mut self, batch: &Batch) -> Result<Receipt, SinkError> {
        // One at a time: after an outage there are many, and their combined points would be large.
        for window in &batch.windows {
            let started = Instant::now();
            let points = points(window, &self.last, &self.config);
            self.last.calculation_ms = whole_ms(started);
            let started = Instant::now();
            let bytes = self.send(batch.segment, points, window.values).await?;
            self.last = Flush { write_ms: whole_ms(started), bytes, ended_at: seconds_now(), ..self.last };
        }
        let values: Vec<_> = batch.rows[Table::Metrics].iter().filter_map(timestamped::values).flatten().collect();
        let count = values.len() as u64;
        if count > 0 {
            let interval = (self.flush_interval.as_micros() as i64).max(SECOND);
            let shares = shares(&values, interval, &self.config);
            let points = match self.queue.as_ref().filter(|_| self.has_running_totals) {
                Some(queue) => queue.add_up(batch.segment, shares, interval).await?,
                None => Totals::default().add(batch.segment, shares, interval).points,
            };
            self.send(batch.segment, points, count).await?;
        }
        if let Some(queue) = &self.queue {
            queue.save().await;
        }
        Ok(Receipt { written: batch.value_count() + count, set_aside: 0 })
    }
}

fn whole_ms(since: Instant) -> f64 {
    since.elapsed().as_millis() as f64
}

fn seconds_now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs() as i64)
}

impl Sink for Graphite {
    fn name(&self) -> &'static str {
        "graphite"
    }

    fn role(&self) -> Role {
        Role::Windows
    }

    fn write<'a>(&'a mut self, batch: &'a Batch) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(self.write_all(batch))
    }

    fn probe(&mut self) -> BoxFuture<'_, Result<(), SinkError>> {
        match &self.queue {
            Some(queue) => Box::pin(queue.probe()),
            None => Box::pin(self.connection.open()),
        }
    }

    fn open_queue(&mut self, data: &Path, bytes_max: u64) -> io::Result<Option<Arc<Queue>>> {
        let queue = Queue::open(self.config.clone(), self.confirm_after, data.join(self.name()), bytes_max)?;
        self.queue = Some(Arc::new(queue));
        Ok(self.queue.clone())
    }
}
