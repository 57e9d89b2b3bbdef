//! The on-disk queue of statsd windows that carbon has yet to read. The windows wait in a directory of their own, so
//! that the journal need not keep whole segments for them.
//!
//! A window's lines are queued as one or more *parcels*, each in a file. `label` names the files, `spool` manages the
//! directory, `deliver` sends the parcels, and `notes` keeps what `status` must name. A window is *given up* if it is
//! dropped unsent, because the queue is full or damaged, or because the window is too old. A window is in doubt if
//! carbon has not confirmed it.
//!
//! Carbon confirms a batch of parcels by closing the connection. The `Spool` blocks on the disk, so every change goes
//! through `with_spool`, and readers use the `Summary` that is published after each change.
//!
//! # Invariants
//!
//! - A parcel leaves the queue only if carbon has read it, or if it is reported as given up or in doubt.
//! - Parcels are sent in order, so an older running total never replaces a newer one.
//! - A parcel is not sent again if the receiver closed in order while the sender still waited. That wait is short for a
//!   receiver that has never closed, and a later close counts as none. Every repeat is reported.
//! - A summing receiver gets no parcel twice, and no point of an interval that it has forgotten.
mod deliver;
mod label;
mod notes;
mod spool;
#[cfg(test)]
mod tests;

pub(super) use label::rfc3339_seconds;

use super::micros_now;
use super::receiver::Receiver;
use super::sender::Sender;
use super::totals::MakePoints;
use crate::set_aside::write_synced;
use crate::{Receipt, SinkError, in_background};
use label::Times;
use metlog_runtime::atomic_file::sync_directory;
use metlog_runtime::outage::Outage;
use notes::Note;
use parking_lot::Mutex;
use spool::{Spool, Summary};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, SystemTime};
use tokio::sync::watch;
use tokio::time::sleep;

/// The pause before a failed disk write is retried. Held counts wait twice as long for a window that is overdue.
const TICK: Duration = Duration::from_secs(1);
/// The further reason for which a summing receiver's windows are given up.
const TOO_OLD: &str = "they were too old for the aggregator (after an outage, or as `|T` values, which wait for \
     `sink.parquet.roll_after`: keep that within three flush intervals), or ";
/// What a suggested `metlog resend` command needs if the receiver sums.
const FOR_AGGREGATOR: &str = ", whose address is the carbon-cache behind the aggregator. Run it only if all hosts \
     that feed the aggregator share one warehouse, since it replaces their sums";

/// The queue of a listener's Graphite sink; see [`Graphite::open_queue`](super::Graphite::open_queue).
#[derive(Debug)]
pub struct Queue {
    directory: PathBuf,
    /// The settings for connections. The delivery task sends with a clone of this sender.
    sender: Sender,
    receiver: Receiver,
    /// The arguments that follow the time range in a suggested `metlog resend` command, quoted for the shell.
    resend_arguments: String,
    spool: Arc<Mutex<Spool>>,
    summary: watch::Sender<Summary>,
    /// The last segment whose parcels may be sent. A shutdown sets this limit, and leaves later parcels to the next
    /// process.
    last_segment: AtomicU64,
    /// When a batch last failed, in seconds since 1970 UTC.
    pub(super) failed_at: AtomicI64,
}

impl Queue {
    /// Opens the queue in `directory`, with any parcels that an earlier process left. The parcels may take `bytes_max`
    /// of disk space.
    pub(super) fn open(
        directory: PathBuf,
        bytes_max: u64,
        sender: Sender,
        receiver: Receiver,
        resend_arguments: String,
    ) -> io::Result<Queue> {
        let spool = Spool::open(directory.clone(), bytes_max, receiver)?;
        Ok(Queue {
            directory,
            sender,
            receiver,
            resend_arguments,
            summary: watch::Sender::new(spool.summary()),
            spool: Arc::new(Mutex::new(spool)),
            last_segment: AtomicU64::new(u64::MAX),
            failed_at: AtomicI64::new(0),
        })
    }

    /// Runs `work` off the runtime's threads, and publishes the spool's new summary.
    async fn with_spool<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Spool) -> T + Send + 'static,
    ) -> Result<T, SinkError> {
        let spool = self.spool.clone();
        let summary = self.summary.clone();
        in_background(move || {
            let mut spool = spool.lock();
            let result = work(&mut spool);
            summary.send_replace(spool.summary());
            Ok(result)
        })
        .await
    }

    fn disk_error(&self, error: io::Error) -> SinkError {
        SinkError::retry(format!("{}: {error}", self.directory.display()))
    }

    fn summary(&self) -> Summary {
        self.summary.borrow().clone()
    }

    /// Queues the points that `make_points` returns, and returns the size of their lines. `values` is the number of
    /// statsd values that the points were made from.
    pub(super) async fn add(
        &self,
        segment: u64,
        values: u64,
        make_points: impl MakePoints,
    ) -> Result<usize, SinkError> {
        self.with_spool(move |spool| spool.add(segment, values, make_points))
            .await?
            .map_err(|error| self.disk_error(error))
    }

    /// Waits until each queued parcel is on disk, delivered or given up. The journal may then delete the parcels'
    /// segments.
    pub(super) async fn save(&self) {
        let mut outage = Outage::default();
        // The inner error is the disk's.
        while let Ok(Err(error)) = self.with_spool(Spool::save).await {
            outage.fail(format_args!("graphite: windows stay in the journal for now: {}", self.disk_error(error)));
            sleep(TICK).await;
        }
        outage.end("graphite: the queue takes windows again");
    }

    /// The segment of the oldest window that is not delivered, and when that window was queued.
    pub fn oldest(&self) -> Option<(u64, SystemTime)> {
        // A held count waits outside any parcel.
        let Summary { oldest, held, .. } = self.summary();
        // Take the older of the oldest parcel and the oldest held count. Either may be absent.
        oldest.into_iter().chain(held).min()
    }

    /// Describes the windows that are delayed by an outage, and the windows that were given up.
    pub fn problems(&self) -> Vec<String> {
        let summary = self.summary();
        let mut problems = Vec::new();
        if summary.is_failing
            && let Some(times) = summary.waiting
        {
            let end = if self.receiver.sums { "they are too old for the aggregator" } else { "carbon has read them" };
            problems.push(format!("the windows {times} are in doubt; they are kept until {end}"));
        }
        if let Some(times) = summary.notes.get(Note::GivenUp) {
            let too_old = if self.receiver.sums { TOO_OLD } else { "" };
            problems.push(format!(
                "windows {times} were given up, because {too_old}the queue was full or damaged. {}. Delete {} to clear \
                 this",
                self.advice(times),
                self.directory.join(Note::GivenUp.file_name()).display()
            ));
        }
        problems
    }

    /// Describes the windows that count as delivered, although carbon may not have their totals.
    pub fn warnings(&self) -> Vec<String> {
        let Summary { written, notes, .. } = self.summary();
        let mut warnings = Vec::new();
        let mut in_doubt = vec![written, notes.get(Note::InDoubt)];
        match notes.get(Note::Repeated) {
            // The repeats date from before the settings said that the receiver sums.
            repeated if self.receiver.sums => in_doubt.push(repeated),
            Some(times) => warnings.push(format!(
                "some windows {times} may be sent twice, which does carbon-cache no harm. An aggregator counts them \
                 twice: set `sink.graphite.running_totals = false` for it, and `status` then says how to correct them"
            )),
            None => (),
        }
        if let Some(times) = in_doubt.into_iter().flatten().reduce(Times::join) {
            let advice = self.advice(times);
            warnings
                .push(format!("the windows {times} are in doubt: they were sent, but carbon may lack some. {advice}"));
        }
        if let Some(times) = notes.get(Note::RolledUp) {
            warnings.push(format!(
                "points {times} were near or beyond the end of `sink.graphite.finest_retention` when they were sent, so \
                 carbon may keep only the last of each coarse step. SQL has their totals"
            ));
        }
        warnings
    }

    /// A sentence, without its full stop, on how to restore the totals of a time range. The command is in backticks,
    /// and leaves out the times that carbon has rolled up.
    fn advice(&self, times: Times) -> String {
        let first = times.first.max(self.receiver.earliest_suggested(micros_now()));
        if first > times.last {
            return "They are too old for `sink.graphite.finest_retention`, so only SQL has their totals".to_owned();
        }
        let which = if first == times.first { "them" } else { "those that carbon has not rolled up" };
        let [from, to] = [first, times.last].map(rfc3339_seconds);
        let command = format!("metlog resend --from {from} --to {to} {}", self.resend_arguments);
        let needs = if self.receiver.sums { FOR_AGGREGATOR } else { "" };
        format!("To restore {which}, run `{}`{needs}", command.trim_end())
    }

    /// Stops sending windows of segments after `segment`, so that a shutdown does not interrupt a batch.
    pub fn end_with(&self, segment: u64) {
        self.last_segment.store(segment, Ordering::Relaxed);
        // Wake the delivery task, so that it sees the new limit.
        self.summary.send_modify(|_| ());
    }

    /// Delivers what is queued until this future is dropped. `report` is called for each success, failure and stall.
    pub async fn deliver(&self, report: impl Fn(Result<Receipt, SinkError>) + Send + Sync) {
        tokio::join!(deliver::deliver(self, &report), self.release_held_counts());
    }

    /// Queues held counts if no window arrives in time, as on an idle listener.
    async fn release_held_counts(&self) {
        let interval_micros = self.receiver.interval_micros;
        let mut summaries = self.summary.subscribe();
        loop {
            let held = summaries.wait_for(|summary| summary.held.is_some()).await.map(|summary| summary.held);
            let Ok(held) = held else { return };
            let window_is_overdue = async {
                let rest_of_interval = interval_micros - micros_now().rem_euclid(interval_micros);
                sleep(Duration::from_micros(rest_of_interval as u64) + TICK).await;
                // This sleep is separate so that, after the process was suspended, the overdue window can arrive first.
                sleep(TICK).await;
            };
            tokio::select! {
                biased;
                // A window has taken the counts. Any that are held now need a wait of their own.
                _ = summaries.wait_for(|summary| summary.held != held) => continue,
                () = window_is_overdue => (),
            }
            let released = self.with_spool(|spool| spool.release(micros_now())).await;
            if let Err(error) = released.and_then(|result| result.map_err(|error| self.disk_error(error))) {
                tracing::error!("graphite: {error}");
            }
        }
    }
}

/// Writes and syncs one of the queue's files, and creates the queue's directory if necessary.
fn write(directory: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    // Creating the parent too would hide that the data directory was deleted.
    match fs::create_dir(directory) {
        Ok(()) => sync_directory(&directory.join(".."))?,
        Err(error) if error.kind() == ErrorKind::AlreadyExists => (),
        Err(error) => return Err(error),
    }
    write_synced(directory, name, content)
}
