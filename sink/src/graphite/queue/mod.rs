//! The windows that carbon has yet to read. They wait in a directory of their own, so that the journal need not keep
//! whole segments for them.
//!
//! A window's lines are queued as one or more *parts* (`label`, `parts`), each in a file (`spool`). They are sent at
//! once, in rounds of a few seconds (`deliver`, `round`). If a round fails, a later one sends its parts again. A round
//! ends only when the receiver is ready to confirm it (`witness`), so one that never is keeps its first connection.
//!
//! # Invariants
//!
//! - A part leaves the queue only if carbon has read it, or if it is reported as given up or in doubt (`doubts`).
//! - New windows never wait for a round to succeed, so a receiver that confirms nothing still gets them.
mod deliver;
mod doubts;
mod label;
mod parts;
mod round;
mod spool;
#[cfg(test)]
mod tests;
mod witness;

use super::config::Config;
use super::merge::Point;
use super::points::plaintext;
use super::totals::Share;
use crate::{Receipt, SinkError, in_background};
use label::{Label, Times};
use spool::Spool;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime};
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

/// The wait after the disk has refused a part.
const SAVE_AGAIN: Duration = Duration::from_secs(1);
/// A large window is split, so that it also gets through connections that keep breaking.
const PART_POINTS_MAX: usize = 8_000;

/// The queue of a listener's Graphite sink; see [`Sink::open_queue`](crate::Sink::open_queue).
#[derive(Debug)]
pub struct Queue {
    config: Config,
    confirm_after: Duration,
    spool: Arc<Spool>,
    changed: Notify,
    /// The outcome of the last attempt to connect.
    connected: watch::Sender<Option<Result<(), SinkError>>>,
    /// When a round last failed, in seconds since 1970 UTC.
    failed_at: AtomicI64,
}

impl Queue {
    pub(super) fn open(
        config: Config,
        confirm_after: Duration,
        directory: PathBuf,
        bytes_max: u64,
    ) -> io::Result<Queue> {
        Ok(Queue {
            config,
            confirm_after,
            spool: Arc::new(Spool::open(directory, bytes_max)?),
            changed: Notify::new(),
            connected: watch::Sender::new(None),
            failed_at: AtomicI64::new(0),
        })
    }

    /// Queues points that stand for this many statsd values, and returns the size of their lines.
    pub(super) async fn add(&self, segment: u64, points: Vec<Point>, mut values: u64) -> Result<usize, SinkError> {
        let added = self.blocking(move |spool| {
            let mut bytes = 0;
            for points in points.chunks(PART_POINTS_MAX) {
                let Some(times) = Times::from_seconds(points.iter().map(|point| point.at)) else { continue };
                let lines = plaintext(points);
                let values = std::mem::take(&mut values);
                spool.add(Label { segment, times, bytes: lines.len() as u64, values }, &lines)?;
                bytes += lines.len();
            }
            Ok(bytes)
        });
        let bytes = added.await;
        self.changed.notify_one();
        bytes
    }

    /// The points of values that have their own timestamp, including what earlier segments had for them.
    pub(super) async fn add_up(
        &self,
        segment: u64,
        shares: Vec<Share>,
        interval: i64,
    ) -> Result<Vec<Point>, SinkError> {
        self.blocking(move |spool| Ok(spool.add_up(segment, shares, interval))).await
    }

    /// Whether the last round could connect. A connection of its own might use up the only one that a receiver takes.
    pub(super) async fn probe(&self) -> Result<(), SinkError> {
        let mut connected = self.connected.subscribe();
        let outcome = connected.wait_for(Option::is_some).await.map_err(SinkError::retry)?;
        outcome.clone().unwrap_or(Ok(()))
    }

    /// Waits until the journal may forget what was added: it is on disk, carbon has read it, or it was given up.
    pub(super) async fn save(&self) {
        let Err(error) = self.blocking(Spool::save).await else { return };
        tracing::warn!("graphite: windows stay in the journal for now: {error}");
        while self.blocking(Spool::save).await.is_err() {
            sleep(SAVE_AGAIN).await;
        }
    }

    pub(super) fn failed_at(&self) -> i64 {
        self.failed_at.load(Ordering::Relaxed)
    }

    /// The segment of the oldest window that is not delivered, and when that was queued.
    pub fn oldest(&self) -> Option<(u64, SystemTime)> {
        self.spool.parts().waiting().map(|part| (part.label.segment, part.since)).next()
    }

    /// Describes the windows that are in doubt, and those that were given up.
    pub fn problems(&self) -> Vec<String> {
        let in_doubt = self.spool.parts().in_doubt().map(|times| {
            format!("the windows {times} are in doubt; they are kept and sent again until carbon has read them")
        });
        let given_up = self.spool.given_up().map(|times| {
            format!(
                "windows {times} were given up, because the queue was full or damaged; the table `metrics` has their \
                 values. Delete {} to clear this",
                self.spool.note_path().display()
            )
        });
        in_doubt.into_iter().chain(given_up).collect()
    }

    /// Describes the windows that count as delivered, although it cannot be known whether carbon has them.
    pub fn warnings(&self) -> Vec<String> {
        self.spool.parts().warnings(SystemTime::now())
    }

    /// Sends no windows of later segments. If a stop did not wait for their receipt, they would be sent twice.
    pub fn end_with(&self, segment: u64) {
        self.spool.parts().last_segment = Some(segment);
        self.changed.notify_one();
    }

    /// Delivers what is queued until this future is dropped. `report` is told each success, failure and stall.
    pub async fn deliver(&self, report: impl Fn(Result<Receipt, SinkError>) + Send + Sync) {
        deliver::deliver(self, &report).await;
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Spool) -> io::Result<T> + Send + 'static,
    ) -> Result<T, SinkError> {
        let spool = self.spool.clone();
        in_background(move || {
            work(&spool).map_err(|error| SinkError::retry(format!("{}: {error}", spool.directory.display())))
        })
        .await
    }
}
