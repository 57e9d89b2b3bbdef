//! Sends statsd windows from the warehouse to carbon again, for `metlog resend`. Points are formatted and batches are
//! confirmed in the same way as in a listener.
//!
//! The input is windows and values that have their own timestamp. Carbon keeps only the last point of a path and
//! interval, so an interval's input is collected and combined first. The points then join a batch, which is sent over
//! one connection, and which carbon confirms by closing the connection.
use super::merge::{Point, stored_path};
use super::omit;
use super::points::{PARCEL_POINTS_MAX, Share, WindowPoints, encode, shares, window_points};
use super::queue::rfc3339_seconds;
use super::receiver::Receiver;
use super::sender::{Close, Closing, Sender};
use super::totals::Totals;
use crate::SinkError;
use futures::FutureExt;
use metlog_formats::statsd::timestamped::Timestamped;
use metlog_model::omitted_tags::OmittedTags;
use metlog_model::time::SECOND;
use metlog_model::window::Window;
use std::collections::HashSet;
use std::mem::take;

/// How many times a batch is tried. A receiver that sums points, such as carbon-aggregator, gets only one attempt.
const ATTEMPTS: u32 = 3;
/// The size at which a batch is sent. A healthy carbon reads this much well within the time that it has to close.
const BATCH_BYTES: usize = 8 << 20;

/// One run of [`Graphite::resend`](super::Graphite::resend). Add all data of one flush interval before any of the next.
///
/// Each method fails if carbon does not confirm a batch, and the error says from which time points may be missing.
#[derive(Debug)]
pub struct Resend {
    sender: Sender,
    receiver: Receiver,
    omitted_tags: OmittedTags,
    /// The start of the interval that `windows` and `shares` belong to, in µs since 1970 UTC; `i64::MIN` before any
    /// input.
    start: i64,
    windows: Vec<WindowPoints>,
    /// What the values with their own timestamp contribute to the interval's points.
    shares: Vec<Share>,
    /// The encoded points of earlier intervals.
    batch: Vec<u8>,
    /// The start of the first interval in `batch`.
    batch_start: i64,
    /// The start of the first batch that was closed late in its last attempt.
    late_from: Option<i64>,
    result: Resent,
}

/// What a [`Resend`] has sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Resent {
    /// The number of points.
    pub points: u64,
    /// False if the receiver does not confirm batches, so that the points are only known to be written.
    pub is_confirmed: bool,
}

impl Resend {
    pub(super) fn new(mut sender: Sender, receiver: Receiver, omitted_tags: OmittedTags) -> Resend {
        // Wait the whole write timeout for a close before concluding that the receiver confirms nothing.
        sender.closing = Closing::Expected;
        Resend {
            sender,
            receiver,
            omitted_tags,
            start: i64::MIN,
            windows: Vec::new(),
            shares: Vec::new(),
            batch: Vec::new(),
            batch_start: i64::MIN,
            late_from: None,
            result: Resent { points: 0, is_confirmed: true },
        }
    }

    /// The earliest time that is safe to send now, in µs since 1970 UTC. Carbon has rolled up earlier points, and
    /// would replace the total of each coarse step by that step's last window.
    pub fn earliest_time(&self) -> i64 {
        self.receiver.earliest_fine(super::micros_now()).saturating_mul(SECOND)
    }

    /// Adds a window. statsd's statistics about itself are not sent, because the table `metrics` does not have them.
    pub async fn add_window(&mut self, window: &Window) -> Result<(), SinkError> {
        self.advance_to(window.end).boxed().await?;
        self.windows.push(window_points(&omit::from_window(&self.omitted_tags, window), None, &self.sender.config));
        Ok(())
    }

    /// Adds values that have their own timestamp.
    pub async fn add_values(&mut self, values: &[Timestamped]) -> Result<(), SinkError> {
        for value in values {
            self.advance_to(value.time).boxed().await?;
            self.shares.extend(shares(
                &[omit::from_value(&self.omitted_tags, value)],
                self.receiver.interval_micros,
                &self.sender.config,
            ));
        }
        Ok(())
    }

    /// Sends the remaining points, and returns once carbon has read everything.
    pub async fn finish(mut self) -> Result<Resent, SinkError> {
        self.end_interval().boxed().await?;
        self.send_batch().boxed().await?;
        match self.late_from {
            Some(start) => Err(unconfirmed_from(start, &self.sender.late_error())),
            None => Ok(self.result),
        }
    }

    /// Ends the current interval if `time` is in a later one.
    async fn advance_to(&mut self, time: i64) -> Result<(), SinkError> {
        let start = time - time.rem_euclid(self.receiver.interval_micros);
        if start < self.start {
            return Err(SinkError::set_aside("the windows to send again are not in the order of time"));
        }
        if start > self.start {
            self.end_interval().await?;
            self.start = start;
        }
        Ok(())
    }

    /// Moves the current interval's points into the batch. A count with its own timestamp is added to the window's
    /// point for the same counter, if there is one.
    async fn end_interval(&mut self) -> Result<(), SinkError> {
        let mut totals = Totals::default();
        // `Totals` sums the values of each path, and adds those sums to the windows' points. `Totals` orders its input
        // by journal segment, so the values get a number that makes them older than the windows.
        let values_segment = 0;
        let windows_segment = 1;
        let mut timestamped =
            totals.add_values(values_segment, take(&mut self.shares), self.receiver.interval_micros).points;
        let mut points: Vec<Point> = Vec::new();
        for window in take(&mut self.windows) {
            points.extend(totals.add_window(windows_segment, window).points);
        }
        // Leave out the timestamped points whose paths a window has too, since carbon keeps only one point.
        if !timestamped.is_empty() {
            let in_windows: HashSet<_> = points.iter().map(|point| stored_path(&point.path)).collect();
            timestamped.retain(|point| !in_windows.contains(&stored_path(&point.path)));
        }
        points.extend(timestamped);
        for chunk in points.chunks(PARCEL_POINTS_MAX) {
            if self.batch.is_empty() {
                self.batch_start = self.start;
            }
            self.batch.extend(encode(chunk, self.sender.config.protocol));
            self.result.points += chunk.len() as u64;
            if self.batch.len() >= BATCH_BYTES {
                self.send_batch().await?;
            }
        }
        Ok(())
    }

    /// Sends and empties the batch, with retries. A carbon that keeps closing late still gets the remaining batches,
    /// each only once, and `finish` then fails.
    async fn send_batch(&mut self) -> Result<(), SinkError> {
        let mut attempts_left = if self.receiver.sums { 1 } else { ATTEMPTS };
        while !self.batch.is_empty() {
            attempts_left -= 1;
            match self.sender.send(&self.batch).await {
                // This receiver does confirm batches, so the earlier unconfirmed batches may have met an outage.
                Ok(Close::Prompt) if !self.result.is_confirmed => {
                    return Err(SinkError::retry(
                        "carbon confirmed only the later batches, and may lack earlier points",
                    ));
                }
                Ok(Close::Prompt) => self.batch.clear(),
                Ok(Close::Never) => {
                    self.result.is_confirmed = false;
                    self.batch.clear();
                }
                Ok(Close::Late) if attempts_left == 0 || self.late_from.is_some() => {
                    self.late_from.get_or_insert(self.batch_start);
                    self.batch.clear();
                }
                Ok(Close::Late) => tracing::warn!("graphite: a batch is sent again: {}", self.sender.late_error()),
                Err(error) if attempts_left == 0 => {
                    return Err(unconfirmed_from(self.late_from.unwrap_or(self.batch_start), &error));
                }
                Err(error) => tracing::warn!("graphite: a batch is sent again: {error}"),
            }
        }
        Ok(())
    }
}

/// The error of a run in which carbon has confirmed only the points before `start`, which is in µs.
fn unconfirmed_from(start: i64, cause: &SinkError) -> SinkError {
    let from = rfc3339_seconds(start.div_euclid(SECOND));
    SinkError::retry(format!("{cause}; carbon may lack the points from {from} on"))
}
