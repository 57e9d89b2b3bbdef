//! The pipeline's two background threads. One does CPU work: it builds the rows of closed statsd windows and the start
//! states of new segments, in order. The other writes files, so that a slow disk delays no window. Simulation tests run
//! both step by step.
//!
//! The *spare* is the next segment's file, which is created in advance.
//!
//! A state file takes three jobs: the state is built, then written, and then *confirmed* once the segment's first
//! record is synced too. Only a confirmed state allows the previous segment to be deleted. Files are written through
//! the reserve, whose space is set free if a write finds the disk full.
use super::failure::Failure;
use super::lock::{Rank, Ranked};
use super::outbox::Outbox;
use super::sync::Syncer;
use super::writer::Writer;
use crate::aggregate::{Closer, Closing, Cut, Identity};
use crate::config::Config;
use crate::journal::Spare;
use crate::journal::state_file::{self, StateAt};
use crate::senders::Senders;
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Delay before retrying after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Delay before a failed journal sync is retried; see `Background::confirm`.
const CONFIRM_RETRY_PAUSE: Duration = Duration::from_millis(50);
/// How long an idle thread waits unless it is woken.
const IDLE_WAIT: Duration = Duration::from_secs(1);
/// If the journal uses more than this fraction (1/n) of its budget, the state files of intermediate segments are
/// deleted, since they can be rebuilt from an earlier state.
const STATES_FRACTION: u64 = 4;
/// The state file of every nth segment is always kept, so that rebuilding a state is quick.
const STATES_KEPT_EVERY: u64 = 16;

/// The queues of the two background threads, and the parts of the pipeline that their work needs.
#[derive(Debug)]
pub(crate) struct Background {
    cpu_jobs: Queue<CpuJob>,
    disk_jobs: Queue<DiskJob>,
    /// Builds the rows of closed windows, and the aggregation part of a start state.
    closer: Ranked<Closer>,
    /// [`Closer::series_since`] as of the last job, for callers that must not wait for a job.
    series_since: Mutex<Option<i64>>,
    /// The next segment's file, once created.
    pub(super) spare: Ranked<Option<Spare>>,
    /// Set while the next segment cannot be prepared or started.
    pub(super) failure: Failure,
    config: Arc<Config>,
    writer: Arc<Writer>,
    syncer: Arc<Syncer>,
    outbox: Arc<Outbox>,
}

/// CPU work, which must be done in the order in which windows closed and segments were sealed.
#[derive(Debug)]
enum CpuJob {
    /// Build the rows of a window that closed in the segment with this number.
    Close(u64, Closing),
    /// Build the start state of the segment with this number, from snapshots of the open window and of the senders,
    /// and without these series.
    State(u64, Box<(Cut, Senders)>, Vec<Arc<Identity>>),
}

/// Disk work.
#[derive(Debug)]
enum DiskJob {
    /// Write the start state of the segment with this number.
    State(u64, Box<StateAt>),
    /// Sync the first record of a segment whose state file is written. Holds the segment's number and the state's size.
    Confirm(u64, u64),
    /// Create the file of the segment with this number.
    Prepare(u64),
}

/// A queue of jobs, on which a thread can wait.
#[derive(Debug)]
struct Queue<T> {
    list: Ranked<VecDeque<T>>,
    /// True if `wake` was called since the last wait ended, so that a wake-up before a wait is not missed.
    is_woken: Mutex<bool>,
    wakeup: Condvar,
}

impl<T> Queue<T> {
    fn new() -> Queue<T> {
        Queue { list: Ranked::new(Rank::Work, VecDeque::new()), is_woken: Mutex::new(false), wakeup: Condvar::new() }
    }

    fn push(&self, item: T) {
        self.list.lock().push_back(item);
        self.wake();
    }

    fn wake(&self) {
        *self.is_woken.lock() = true;
        self.wakeup.notify_all();
    }

    fn pop(&self) -> Option<T> {
        self.list.lock().pop_front()
    }

    fn wait(&self, at_most: Duration) {
        let mut is_woken = self.is_woken.lock();
        self.wakeup.wait_while_for(&mut is_woken, |is_woken| !*is_woken, at_most);
        *is_woken = false;
    }
}

impl Background {
    /// Creates the queues, and queues creating the next segment's file.
    pub(super) fn new(
        config: Arc<Config>,
        closer: Closer,
        writer: Arc<Writer>,
        syncer: Arc<Syncer>,
        outbox: Arc<Outbox>,
    ) -> Background {
        let next = writer.journal.lock().segment() + 1;
        let background = Background {
            cpu_jobs: Queue::new(),
            disk_jobs: Queue::new(),
            series_since: Mutex::new(closer.series_since()),
            closer: Ranked::new(Rank::Background, closer),
            spare: Ranked::new(Rank::Spare, None),
            failure: Failure::new("the journal segment cannot be sealed, so nothing is stored: see the log"),
            config,
            writer,
            syncer,
            outbox,
        };
        background.queue_spare(next);
        background
    }

    /// Queues building a window's rows.
    pub(super) fn queue_window(&self, segment: u64, closing: Closing) {
        self.cpu_jobs.push(CpuJob::Close(segment, closing));
    }

    /// Queues building and writing a segment's start state. `cut` is a snapshot of the open window at the start of the
    /// segment.
    pub(super) fn queue_state(&self, segment: u64, cut: Cut, senders: Senders, forgotten: Vec<Arc<Identity>>) {
        self.cpu_jobs.push(CpuJob::State(segment, Box::new((cut, senders)), forgotten));
    }

    /// The statsd series that had values in recent closed windows.
    pub(super) fn tracked_series(&self) -> Vec<Arc<Identity>> {
        self.closer.lock().series().cloned().collect()
    }

    /// See [`Closer::series_since`].
    pub(super) fn series_since(&self) -> Option<i64> {
        *self.series_since.lock()
    }

    /// Queues creating a segment's file.
    pub(super) fn queue_spare(&self, segment: u64) {
        self.disk_jobs.push(DiskJob::Prepare(segment));
    }

    /// Wakes both background threads.
    pub(crate) fn wake(&self) {
        self.cpu_jobs.wake();
        self.disk_jobs.wake();
    }

    /// One round of the CPU thread: builds rows or a state, or waits briefly if no job is pending.
    pub(crate) fn make(&self) {
        if !self.make_once() {
            self.cpu_jobs.wait(IDLE_WAIT);
        }
    }

    /// One round of the disk thread: checks the data directory and the size of what is set aside, then writes a file,
    /// or waits briefly if no job is pending.
    pub(crate) fn write(&self) {
        self.writer.check_directory();
        self.outbox.quota.measure_if_due();
        match self.write_once() {
            Ok(true) => (),
            Ok(false) => self.disk_jobs.wait(IDLE_WAIT),
            Err(error) => {
                self.failure.began(format_args!("the next segment cannot be prepared: {error}"));
                std::thread::sleep(RETRY_PAUSE);
            }
        }
    }

    /// Builds the next rows or state; false if nothing is pending.
    pub(crate) fn make_once(&self) -> bool {
        let mut closer = self.closer.lock();
        match self.cpu_jobs.pop() {
            None => return false,
            Some(CpuJob::Close(segment, closing)) => self.make_rows(&mut closer, segment, closing),
            Some(CpuJob::State(segment, parts, forgotten)) => {
                let (cut, senders) = *parts;
                forgotten.iter().for_each(|series| closer.forget(series));
                let state = StateAt { aggregate: closer.state(&cut), senders };
                self.disk_jobs.push(DiskJob::State(segment, Box::new(state)));
            }
        }
        let since = closer.series_since();
        *self.series_since.lock() = since;
        true
    }

    /// Writes the next file; false if none is pending.
    ///
    /// # Errors
    /// On a disk error; the write will be retried.
    pub(crate) fn write_once(&self) -> io::Result<bool> {
        let folder = &self.writer.folder;
        let reserve = &self.writer.reserve;
        match self.disk_jobs.pop() {
            None => return Ok(false),
            Some(DiskJob::State(segment, state)) => {
                // Sync the journal first. After a power cut, the state must not remember a request or a position in a
                // log whose record was lost.
                if !state.senders.requests.is_empty() || !state.senders.positions.is_empty() {
                    self.syncer.sync();
                }
                match reserve.with(|| state_file::write(folder, segment, &state)) {
                    Ok(bytes) => {
                        // Reserve enough space to write the next state file even on a full disk.
                        reserve.want(2 * bytes);
                        self.confirm(segment, bytes);
                    }
                    Err(error) => return self.requeue(DiskJob::State(segment, state), error),
                }
            }
            Some(DiskJob::Confirm(segment, bytes)) => self.confirm(segment, bytes),
            Some(DiskJob::Prepare(segment)) => match reserve.with(|| Spare::new(folder, segment)) {
                Ok(spare) => *self.spare.lock() = Some(spare),
                Err(error) => return self.requeue(DiskJob::Prepare(segment), error),
            },
        }
        self.failure.ended();
        Ok(true)
    }

    /// Queues failed disk work for another attempt, and returns the error.
    fn requeue(&self, job: DiskJob, error: io::Error) -> io::Result<bool> {
        self.disk_jobs.list.lock().push_back(job);
        Err(error)
    }

    /// Builds the rows of a closed window, and adds them to the segment in which the window closed.
    fn make_rows(&self, closer: &mut Closer, segment: u64, closing: Closing) {
        let values = closing.values();
        let percentiles = &self.config.statsd_windows.percentiles;
        let closed = closer.close_with_ends(closing, percentiles);
        // Build the rows before taking the lock.
        let built = closed.map(|closed| (closed.rows(), Arc::new(closed.window)));
        let mut segments = self.outbox.segments.lock();
        let Some(segment) = segments.get(segment) else { return };
        // The window is no longer pending. A sealed segment goes to the sinks once no window is.
        segment.closing -= 1;
        segment.closing_values -= values;
        match built {
            Some((Ok(rows), window)) => segment.content.add_window(window, rows),
            Some((Err(error), _)) => tracing::error!("cannot convert a window to rows: {error}"),
            // The window had nothing to report.
            None => (),
        }
        drop(segments);
        self.outbox.notify();
    }

    /// Marks a segment as having its state file, once the segment's first record is on disk too. Until then, a power
    /// cut would leave the previous segment as the only source of that state.
    fn confirm(&self, number: u64, bytes: u64) {
        if !self.syncer.sync() {
            self.disk_jobs.list.lock().push_back(DiskJob::Confirm(number, bytes));
            std::thread::sleep(CONFIRM_RETRY_PAUSE);
            return;
        }
        let mut segments = self.outbox.segments.lock();
        if let Some(segment) = segments.get(number) {
            segment.has_state = true;
            segment.bytes += bytes;
            self.writer.journal.lock().added(bytes);
        }
        drop(segments);
        self.thin_out_states(number);
        // Delete the segments that were kept only as the source of this state.
        self.outbox.retire();
    }

    /// Deletes the previous segment's state if space is low.
    fn thin_out_states(&self, number: u64) {
        let previous = number - 1;
        let is_low_on_space = self.writer.uses_more_than(STATES_FRACTION);
        if !is_low_on_space || previous.is_multiple_of(STATES_KEPT_EVERY) {
            return;
        }
        let path: PathBuf = state_file::path(&self.writer.folder, previous);
        let mut segments = self.outbox.segments.lock();
        // Keep the first segment's state: there is nothing earlier to rebuild it from.
        let is_first = segments.list.front().is_none_or(|first| first.number >= previous);
        let Some(segment) = segments.get(previous) else { return };
        if is_first || !segment.has_state {
            return;
        }
        let Ok(bytes) = path.metadata().map(|file| file.len()) else { return };
        if std::fs::remove_file(&path).is_ok() {
            segment.has_state = false;
            segment.bytes -= bytes.min(segment.bytes);
            self.writer.journal.lock().removed(bytes);
        }
    }
}
