//! The Graphite sink: sends statsd metrics to carbon, Graphite's receiver, using the plaintext or pickle protocol. The
//! sink takes windows and statsd values that have their own timestamp. It ignores messages.
//!
//! `points` converts metrics to carbon's points. `merge` and `totals` combine values that would overwrite each other in
//! carbon. `sender` writes a batch and decides whether carbon has read it. `receiver` knows which points are too old.
//!
//! In a listener, `Ok` from a write means that the points are in the sink's [`Queue`], which keeps them until carbon
//! has read them. A sink that is used by itself has no queue and sends at once. `Ok` then means that carbon has read
//! the points. If the receiver has never closed a connection, and so confirms nothing, `Ok` only means that the points
//! were written to the socket.
pub mod config;
mod merge;
mod omit;
mod points;
mod queue;
mod receiver;
mod resend;
mod sender;
#[cfg(test)]
mod tests;
mod totals;

pub use config::{Config, Protocol};
pub use queue::Queue;
pub use receiver::FINEST_RETENTION;
pub use resend::{Resend, Resent};

use crate::{Batch, Receipt, Role, Sink, SinkError};
use futures::future::BoxFuture;
use metlog_formats::statsd::timestamped;
use metlog_model::omitted_tags::OmittedTags;
use metlog_model::table::Table;
use metlog_model::time::SECOND;
use metlog_model::window::Window;
use points::{Flush, PARCEL_POINTS_MAX, encode, shares, window_points};
use receiver::Receiver;
use sender::{Close, Connection, Sender};
use std::borrow::Cow;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use totals::{MakePoints, Totals};

/// The default of [`Graphite::with_confirm_after`]. HAProxy gives up on a dead server after three seconds by default.
pub const CONFIRM_AFTER: Duration = Duration::from_secs(4);

/// How long the queue waits for a stalled carbon. Disconnecting earlier would truncate a batch, or pile up connections.
const STALL_MAX: Duration = Duration::from_secs(60);

/// The sink that sends metrics to carbon.
#[derive(Debug)]
pub struct Graphite {
    config: Config,
    /// Statistics on the sending of the previous window, which are sent as metrics with the next window.
    last_flush: Flush,
    receiver: Receiver,
    omitted_tags: watch::Receiver<OmittedTags>,
    /// See [`Graphite::with_confirm_after`].
    confirm_after: Duration,
    /// See [`Graphite::with_resend_arguments`].
    resend_arguments: String,
    /// `None` until a listener calls `open_queue`.
    queue: Option<Arc<Queue>>,
    /// The sender that is used if the sink has no queue. The caller is waiting, so this sender skips the pause that
    /// `confirm_after` puts before each write.
    direct_sender: Sender,
}

impl Graphite {
    /// Creates the sink, which connects on the first write.
    pub fn new(config: Config) -> Graphite {
        Graphite {
            direct_sender: Sender::new(config.clone(), Duration::ZERO),
            config,
            last_flush: Flush::default(),
            receiver: Receiver::default(),
            omitted_tags: watch::Sender::default().subscribe(),
            confirm_after: CONFIRM_AFTER,
            resend_arguments: String::new(),
            queue: None,
        }
    }

    /// Sets the flush interval; the default is ten seconds. A count that has its own timestamp is divided by this
    /// interval to give its rate.
    #[must_use]
    pub fn with_flush_interval(self, flush_interval: Duration) -> Graphite {
        let interval_micros = (flush_interval.as_micros() as i64).max(SECOND);
        Graphite { receiver: Receiver { interval_micros, ..self.receiver }, ..self }
    }

    /// Sets how long the queue waits between connecting and writing a batch. A proxy that cannot reach carbon should
    /// close the connection within this time, so that no batch is lost in the proxy.
    #[must_use]
    pub fn with_confirm_after(self, confirm_after: Duration) -> Graphite {
        Graphite { confirm_after, ..self }
    }

    /// Sets whether a value with its own timestamp is added to those of earlier segments, which is the default. Turn
    /// this off for a receiver that sums points itself, such as carbon-aggregator: the queue then sends nothing twice,
    /// and nothing that the receiver has forgotten.
    #[must_use]
    pub fn with_running_totals(self, has_running_totals: bool) -> Graphite {
        Graphite { receiver: Receiver { sums: !has_running_totals, ..self.receiver }, ..self }
    }

    /// Sets for how long carbon keeps each window by itself, before it rolls several up into one point.
    #[must_use]
    pub fn with_finest_retention(self, finest_retention: Duration) -> Graphite {
        Graphite { receiver: Receiver { finest_retention, ..self.receiver }, ..self }
    }

    /// Sets the arguments that follow the time range in the `metlog resend` commands that the queue's warnings suggest.
    /// The arguments must already be quoted for the shell.
    #[must_use]
    pub fn with_resend_arguments(self, arguments: impl Into<String>) -> Graphite {
        Graphite { resend_arguments: arguments.into(), ..self }
    }

    /// Sets the tags that paths leave out, which may change while the sink runs.
    #[must_use]
    pub fn with_omitted_tags(self, omitted_tags: watch::Receiver<OmittedTags>) -> Graphite {
        Graphite { omitted_tags, ..self }
    }

    /// Begins to send stored windows to carbon again.
    pub fn resend(&self) -> Resend {
        Resend::new(self.patient_sender(), self.receiver, self.omitted_tags.borrow().clone())
    }

    /// Creates a sender with a longer write timeout, because carbon's flow control can stop reading for longer than the
    /// usual `write_timeout`.
    fn patient_sender(&self) -> Sender {
        let write_timeout = self.config.write_timeout.max(STALL_MAX);
        Sender::new(Config { write_timeout, ..self.config.clone() }, self.confirm_after)
    }

    /// Lets the sink keep up to `bytes_max` of undelivered windows in a data directory, which must be locked. The
    /// caller must run [`Queue::deliver`]. From then on, `write` only waits until the batch is safe in the queue.
    ///
    /// # Errors
    /// If the queue that an earlier process left cannot be listed.
    pub fn open_queue(&mut self, data: &Path, bytes_max: u64) -> io::Result<Arc<Queue>> {
        let arguments = self.resend_arguments.clone();
        let queue = Queue::open(data.join(self.name()), bytes_max, self.patient_sender(), self.receiver, arguments)?;
        Ok(Arc::clone(self.queue.insert(Arc::new(queue))))
    }

    /// Queues or sends the points that `make_points` returns, and returns their size in bytes. `values` is the number
    /// of statsd values that the points were made from, and `segment` is the journal segment that held those values.
    ///
    /// `make_points` is a function because the points depend on the `Totals`, the sums of earlier values with their own
    /// timestamp, which the queue owns. Without a queue, each call starts with empty totals.
    async fn send(&mut self, segment: u64, values: u64, make_points: impl MakePoints) -> Result<usize, SinkError> {
        if let Some(queue) = &self.queue {
            self.last_flush.failed_at = queue.failed_at.load(Ordering::Relaxed);
            return queue.add(segment, values, make_points).await;
        }
        let mut bytes = 0;
        for points in make_points(&mut Totals::default()).points.chunks(PARCEL_POINTS_MAX) {
            let batch = encode(points, self.config.protocol);
            let error = match self.direct_sender.send(&batch).await {
                Ok(Close::Prompt | Close::Never) => {
                    bytes += batch.len();
                    continue;
                }
                Ok(Close::Late) => self.direct_sender.late_error(),
                Err(error) => error,
            };
            self.last_flush.failed_at = seconds_now();
            return Err(error);
        }
        Ok(bytes)
    }

    /// Leaves the idle series out of a listener's window that is beyond the finest retention, as the one that was open
    /// before a long stop is. Each of their zeros would replace the total of a coarser step. `None` if nothing is left.
    fn without_late_idle_rows<'w>(&self, window: &'w Window) -> Option<Cow<'w, Window>> {
        if self.queue.is_none() || window.end.div_euclid(SECOND) >= self.receiver.earliest_fine(micros_now()) {
            return Some(Cow::Borrowed(window));
        }
        let mut window = window.clone();
        window.rows.retain(|row| row.fresh);
        (window.values > 0).then_some(Cow::Owned(window))
    }

    /// Queues or sends a batch's windows, and then its values that have their own timestamp.
    async fn write_all(&mut self, batch: &Batch) -> Result<Receipt, SinkError> {
        let segment = batch.segment;
        let omitted_tags = self.omitted_tags.borrow().clone();
        // One window at a time: after an outage there are many, and their combined points would be large.
        for window in &batch.windows {
            let Some(window) = self.without_late_idle_rows(window) else { continue };
            let started = Instant::now();
            let points =
                window_points(&omit::from_window(&omitted_tags, &window), Some(&self.last_flush), &self.config);
            self.last_flush.calculation_ms = elapsed_ms(started);
            let started = Instant::now();
            let bytes = self
                .send(segment, window.values, move |totals: &mut Totals| totals.add_window(segment, points))
                .await?;
            self.last_flush =
                Flush { write_ms: elapsed_ms(started), bytes, ended_at: seconds_now(), ..self.last_flush };
        }
        let values = batch.rows[Table::Metrics].iter().filter_map(timestamped::values).flatten();
        let values: Vec<_> = values.map(|value| omit::from_value(&omitted_tags, &value)).collect();
        let count = values.len() as u64;
        if count > 0 {
            let interval_micros = self.receiver.interval_micros;
            // A share is what one value contributes to one of carbon's points.
            let shares = shares(&values, interval_micros, &self.config);
            self.send(segment, count, move |totals: &mut Totals| totals.add_values(segment, shares, interval_micros))
                .await?;
        }
        if let Some(queue) = &self.queue {
            // Wait until the queued points are safe, because the journal may delete the segment after `Ok`.
            queue.save().await;
        }
        Ok(Receipt { written: batch.value_count() + count, set_aside: 0 })
    }
}

fn elapsed_ms(since: Instant) -> f64 {
    since.elapsed().as_millis() as f64
}

fn micros_now() -> i64 {
    chrono::Utc::now().timestamp_micros()
}

fn seconds_now() -> i64 {
    chrono::Utc::now().timestamp()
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
        Box::pin(async { Connection::open(&self.config).await.map(drop) })
    }
}
