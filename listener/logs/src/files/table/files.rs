//! The state that all scans of a table share: the table's files, and the counts and problems found in them.
//!
//! The *time of reading* is the time that a line gets if it states none.
use crate::files::Follower;
use crate::parse::{Parser, Plan, Seen, Tally};
use metlog_model::time::SECOND;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// This many of the newest files are kept open, so that a rotation during a query cannot remove them.
const OPEN_FILES: usize = 64;
/// A low estimate of the average line length, used to overestimate the number of lines.
const SHORT_LINE_BYTES: u64 = 16;
/// The furthest that the time of reading is set back, in µs.
const BACKDATING_MAX: i64 = 60 * SECOND;

/// The files of a table.
pub(super) struct Files {
    /// The indexes of the follower's entries, in the order of reading.
    pub entries: Vec<usize>,
    /// The time of reading of the first line. Each further line is 1 µs later.
    pub started_at: i64,
    state: Mutex<ScanState>,
}

/// The part of [`Files`] that scans update.
pub(super) struct ScanState {
    /// The follower only opens the files and keeps their counts and plans. Its positions never move.
    pub follower: Follower,
    pub bytes_read: u64,
    /// Whether any scan has parsed all lines.
    pub is_complete: bool,
    /// Whether a search has reached the end without parsing every line.
    pub has_skipped: bool,
    /// [`Counted::refused`] for each entry.
    pub refused: BTreeMap<usize, BTreeMap<&'static str, u64>>,
}

/// The counts for a range of lines.
#[derive(Default)]
pub(super) struct Counted {
    pub lines: u64,
    /// How many lines were parsed in each way, or had each problem.
    pub tally: Tally,
    /// The formats and the time range of the messages.
    pub seen: Seen,
    /// The number of messages whose time the table cannot hold.
    pub rejected: u64,
    /// How many messages the privacy rules have refused, by reason.
    pub refused: BTreeMap<&'static str, u64>,
}

impl Counted {
    pub(super) fn add(&mut self, more: Counted) {
        self.lines += more.lines;
        self.rejected += more.rejected;
        for (reason, messages) in more.refused {
            *self.refused.entry(reason).or_default() += messages;
        }
        self.tally.add_between(Tally::default(), more.tally);
        for (format, messages) in more.seen.formats {
            match self.seen.formats.iter_mut().find(|(name, _)| *name == format) {
                Some((_, total)) => *total += messages,
                None => self.seen.formats.push((format, messages)),
            }
        }
        let times = self.seen.times.take().into_iter().chain(more.seen.times);
        self.seen.times = times.reduce(spanning);
    }
}

/// The smallest range of times that includes both ranges.
pub(crate) fn spanning(one: RangeInclusive<i64>, other: RangeInclusive<i64>) -> RangeInclusive<i64> {
    *one.start().min(other.start())..=*one.end().max(other.end())
}

impl Files {
    /// Takes the files that `follower` has queued.
    pub(super) fn new(follower: Follower, now: i64) -> Files {
        let entries = Vec::from_iter(follower.queue.iter().map(|turn| turn.entry));
        // Start the clock in the past, because lines without a time would otherwise fail `timestamp < now()`.
        let bytes: u64 = entries.iter().map(|at| follower.tracked.files[*at].stamp.size).sum();
        let started_at = now - ((bytes / SHORT_LINE_BYTES) as i64).min(BACKDATING_MAX);
        let refused = BTreeMap::new();
        let state = Mutex::new(ScanState { follower, bytes_read: 0, is_complete: false, has_skipped: false, refused });
        let files = Files { entries, started_at, state };
        for at in files.oldest_first().into_iter().rev().take(OPEN_FILES) {
            let entry = &mut files.lock().follower.tracked.files[at];
            entry.stays_open = true;
            entry.file = entry.open().and_then(Result::ok);
        }
        files
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, ScanState> {
        self.state.lock()
    }

    /// The entries, sorted by modification time.
    pub(crate) fn oldest_first(&self) -> Vec<usize> {
        let state = self.lock();
        let mut entries = self.entries.clone();
        entries.sort_by_key(|at| state.follower.tracked.files[*at].stamp.modified);
        entries
    }

    /// A new parser for a file that has been opened.
    pub(super) fn parser(&self, entry: usize) -> Parser {
        let follower = &self.lock().follower;
        let entry = &follower.tracked.files[entry];
        let mut parser = follower.parsers[entry.input.unwrap_or_default()].with_same_settings();
        parser.set_file(entry.stamp.modified.0.checked_mul(SECOND), entry.zone);
        parser
    }

    /// Whether the file starts with the plan at the end of another file.
    pub(crate) fn has_predecessor(&self, entry: usize) -> bool {
        self.lock().follower.tracked.files[entry].predecessor.is_some()
    }

    /// Stores a scan's counts and plan for a file, unless another scan has already read further.
    pub(super) fn record(&self, at: usize, counted: &Counted, plan: &Plan, is_at_end: bool) {
        let ScanState { follower, refused, .. } = &mut *self.lock();
        let entry = &mut follower.tracked.files[at];
        if is_at_end || counted.lines > entry.lines {
            refused.insert(at, counted.refused.clone());
            entry.lines = counted.lines;
            entry.tally = counted.tally;
            entry.plan.clone_from(plan);
            entry.seen.clone_from(&counted.seen);
        }
        if is_at_end && counted.rejected > 0 {
            let path = entry.path().display();
            follower.problems.fail(format!("{path}: {} rejected: timestamp_out_of_range", counted.rejected));
        }
    }
}
