//! The windows that carbon has yet to read. They wait in a directory of their own, so that the journal need not keep
//! whole segments for them.
//!
//! A window's lines are queued as one or more *parts* (`label`, `parts`), each in a file (`spool`). They are sent at
//! once, in rounds of a few seconds (`round`). If a round fails, a later one sends its parts again.
//!
//! # Invariants
//!
//! - A part leaves the queue only if carbon has read it, or with a note that it was given up.
//! - New windows never wait for a round to succeed, so a receiver that confirms nothing still gets them.
mod label;
mod parts;
mod round;
mod spool;
#[cfg(test)]
mod tests;

use super::config::{Config, Protocol};
use super::merge::Point;
use super::points::{from_plaintext, pickles, plaintext};
use crate::{Receipt, SinkError, in_background};
use label::{Label, Times};
use metlog_runtime::backoff::Backoff;
use round::{Round, closed};
use spool::Spool;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, SystemTime};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// The wait after the disk has refused a part.
const SAVE_AGAIN: Duration = Duration::from_secs(1);
/// A large window is split, so that it also gets through connections that keep breaking.
const PART_POINTS_MAX: usize = 8_000;
/// The most that a round sends of new lines, and also of those that it sends again.
const ROUND_BYTES_MAX: u64 = 256 << 20;
/// Each failure halves what a round sends again, down to this. A struggling carbon is thus not buried in repeats.
const RESEND_BYTES_MIN: u64 = 32 << 10;
/// Each success multiplies it by this.
const RESEND_GROWTH: u64 = 16;

/// The queue of a listener's Graphite sink; see [`Sink::open_queue`](crate::Sink::open_queue).
#[derive(Debug)]
pub struct Queue {
    config: Config,
    confirm_after: Duration,
    spool: Arc<Spool>,
    changed: Notify,
    is_hurried: AtomicBool,
    /// When a round last failed, in seconds since 1970 UTC.
    failed_at: AtomicI64,
}

/// What one round sends.
#[derive(Debug)]
struct Load {
    round: u64,
    resend_bytes_max: u64,
    ids: Vec<u64>,
    bytes: u64,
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
            is_hurried: AtomicBool::new(false),
            failed_at: AtomicI64::new(0),
        })
    }

    /// Queues points that stand for this many statsd values, and returns the size of their lines.
    pub(super) async fn add(&self, segment: u64, points: Vec<Point>, mut values: u64) -> Result<usize, SinkError> {
        let added = self.blocking(move |spool| {
            let mut bytes = 0;
            for points in points.chunks(PART_POINTS_MAX) {
                let times = points.iter().map(|point| Times { first: point.at, last: point.at });
                let Some(times) = times.reduce(Times::join) else { continue };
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

    /// The segment of the oldest window that carbon is not known to have read, and when that was queued.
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

    /// From now on, a healthy carbon is asked to confirm each window at once, because a stop is waiting for that.
    pub fn hurry(&self) {
        self.is_hurried.store(true, Ordering::Relaxed);
        self.changed.notify_one();
    }

    /// Delivers what is queued until this future is dropped. `report` is told each success, failure and stall.
    pub async fn deliver(&self, report: impl Fn(Result<Receipt, SinkError>) + Send + Sync) {
        let fail = |error: SinkError| {
            tracing::warn!("graphite is not available and will be retried: {error}");
            self.spool.parts().note_failure();
            self.failed_at.store(chrono::Utc::now().timestamp(), Ordering::Relaxed);
            report(Err(error));
        };
        let mut backoff = BACKOFF;
        let mut resend_bytes_max = RESEND_BYTES_MIN * RESEND_GROWTH;
        let mut witness = None;
        for round in 1.. {
            self.wait_for_work(witness.take()).await;
            let mut load = Load { round, resend_bytes_max, ids: Vec::new(), bytes: 0 };
            match self.run_round(&mut load, &fail).await {
                Ok(still_open) => {
                    witness = Some(still_open);
                    backoff.reset();
                    resend_bytes_max = (resend_bytes_max * RESEND_GROWTH).min(ROUND_BYTES_MAX);
                    let written = self.blocking(move |spool| Ok(spool.confirm(&load.ids))).await;
                    report(written.map(|written| Receipt { written, set_aside: 0 }));
                }
                Err(error) => {
                    fail(error);
                    self.spool.parts().repeat();
                    if load.bytes > 0 {
                        resend_bytes_max = (resend_bytes_max.min(load.bytes) / 2).max(RESEND_BYTES_MIN);
                    }
                    // Jittered, so that many listeners do not retry at once.
                    sleep(backoff.next_wait().mul_f64(0.5 + rand::random::<f64>() / 2.0)).await;
                }
            }
        }
    }

    /// Returns when a round is due. Until then, the last round's witness shows whether carbon restarts.
    async fn wait_for_work(&self, witness: Option<TcpStream>) {
        let is_due = || {
            let parts = self.spool.parts();
            parts.has_work() || parts.is_failing
        };
        let work = || async {
            while !is_due() {
                self.changed.notified().await;
            }
        };
        if let Some(mut witness) = witness {
            tokio::select! {
                biased;
                _ = closed(&mut witness) => self.spool.parts().repeat(),
                () = work() => (),
            }
        }
        work().await;
    }

    /// Sends parts until `confirm_after` has passed, and has carbon confirm them. That time exposes a proxy that cannot
    /// reach carbon, even if it would answer the end of the connection by itself.
    async fn run_round(&self, load: &mut Load, on_stall: &(dyn Fn(SinkError) + Sync)) -> Result<TcpStream, SinkError> {
        let mut round = Round::open(&self.config, on_stall).await?;
        let end = Instant::now() + self.confirm_after;
        let again = self.spool.parts().to_resend(load.resend_bytes_max);
        self.send(&mut round, again, load).await?;
        loop {
            let new = self.spool.parts().unsent(ROUND_BYTES_MAX);
            self.send(&mut round, new, load).await?;
            if self.is_hurried.load(Ordering::Relaxed) && !self.spool.parts().is_failing {
                break;
            }
            tokio::select! {
                biased;
                error = round.broken() => return Err(error),
                () = sleep_until(end) => break,
                () = self.changed.notified() => (),
            }
        }
        round.confirm().await
    }

    async fn send(&self, round: &mut Round<'_>, ids: Vec<u64>, load: &mut Load) -> Result<(), SinkError> {
        let protocol = self.config.protocol;
        // The queue holds lines in either case, so a wrong `protocol` can be corrected while windows are waiting.
        let encode = move |lines: Vec<u8>| match protocol {
            Protocol::Plaintext => lines,
            Protocol::Pickle => pickles(&from_plaintext(&lines)),
        };
        for id in ids {
            let Some(bytes) = self.blocking(move |spool| Ok(spool.lines(id)?.map(encode))).await? else { continue };
            self.spool.parts().note_sent(id, load.round);
            load.ids.push(id);
            load.bytes += bytes.len() as u64;
            round.write(&bytes).await?;
        }
        Ok(())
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
