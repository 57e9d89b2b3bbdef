//! After a scan, decides which files are read and in what order, and which stay open.
//!
//! A plan is handed on within a *series*: the files of one log, or of logs whose names differ only in a date or a
//! counter at the end.
use super::Follower;
use super::entry::{Entry, Role};
use super::identify::Scope;
use super::names::{series_of, without_counter};
use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// A record is complete once no line has continued it for this long. The same holds for a rotated file's last line.
const QUIET: Duration = Duration::from_secs(1);
/// A last line without a newline, or a container's partial line, counts as complete after this long. The program may
/// have died in the middle of the line.
pub(super) const ABANDONED_AFTER: Duration = Duration::from_secs(5);
/// A rotated file stays open for this long after its last write.
const KEEP_OPEN: Duration = Duration::from_secs(5);

/// A file that waits to be read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Turn {
    /// The index of the file's entry.
    pub entry: usize,
    /// Whether no more lines are expected beyond the file's current content.
    pub is_final: bool,
}

impl Follower {
    /// Queues the files that have unread lines, log by log. A log's files are queued in the order of writing.
    pub(super) fn enqueue(&mut self, now: Instant) {
        let scope = Scope::new(&self.watched.logs);
        let mut turns = Vec::new();
        // The entries whose files are worth keeping open.
        let mut active = Vec::new();
        // All entries whose files are read, even if they have nothing new, each with the index of its log.
        let mut read = Vec::new();
        for (at, entry) in self.tracked.files.iter_mut().enumerate() {
            let log = log_to_read(entry, &scope);
            entry.input = log.map(|log| {
                let configured = match &entry.owner {
                    Some(owner) => self.naming.identify_rotation(&entry.log, owner).input,
                    None => self.identities[log].input,
                };
                configured.unwrap_or(self.watched.reasons[log].input)
            });
            entry.predecessor = None;
            entry.heir = None;
            let Some(log) = log else { continue };
            read.push((at, log));
            let idle = advance_clocks(entry, now);
            if self.options.follow && !entry.is_compressed && (entry.has_unread() || idle < KEEP_OPEN) {
                active.push(at);
            }
            // A file that could not be decompressed is not tried again until its size or modification time changes.
            if let Some((_, problem)) = entry.failed.as_ref().filter(|(stamp, _)| *stamp == entry.stamp) {
                self.problems.fail(problem.clone());
                continue;
            }
            let needs_turn = entry.has_unread() || (self.options.follow && lacks_description(entry));
            if needs_turn && !entry.is_unsettled {
                entry.has_had_turn = true;
                turns.push(Turn { entry: at, is_final: !self.options.follow || idle >= QUIET });
            }
        }
        if !turns.is_empty() {
            let ranks = self.put_in_order(read);
            turns.sort_by_key(|turn| ranks[turn.entry]);
        }
        self.queue = turns.into();
        self.keep_open(active);
    }

    /// Orders the entries that are `read`, each given with the index of its watched log. The files of one series, which
    /// share a plan, come together and in the order of writing. Links each entry to its neighbours in the series, and
    /// returns the rank of each entry.
    fn put_in_order(&mut self, mut read: Vec<(usize, usize)>) -> Vec<usize> {
        // For each log, the index of the first log in its series.
        let mut first_logs = HashMap::new();
        let mut series = Vec::new();
        // For each log, how late its current file comes: `app.log.1`, then `app-2025-03-04.log`, then `app.log`.
        let mut lateness = Vec::new();
        for (log, identity) in self.identities.iter().enumerate() {
            let key = series_of(&identity.log);
            lateness.push(u8::from(without_counter(&identity.log) == identity.log) + u8::from(key == identity.log));
            series.push(*first_logs.entry(key).or_insert(log));
        }
        let files = &mut self.tracked.files;
        read.sort_by_key(|(at, log)| {
            let entry = &files[*at];
            let lateness = if entry.is_current { lateness[*log] } else { 0 };
            // Rotations that were copied here may all have the same modification time. A later name, such as
            // `app.log.2` after `app.log.1`, then means an older file.
            (series[*log], lateness, entry.stamp.modified, Reverse(*log), entry.is_current)
        });
        let mut ranks = vec![0; files.len()];
        for (rank, (at, log)) in read.iter().enumerate() {
            ranks[*at] = rank;
            if let Some(&(before, log_before)) = read[..rank].last()
                && series[log_before] == series[*log]
            {
                files[*at].predecessor = Some(before);
                files[before].heir = Some(*at);
            }
        }
        ranks
    }

    /// Keeps the files of the `active` entries open, up to `open_max`, and closes all other files.
    fn keep_open(&mut self, mut active: Vec<usize>) {
        let files = &mut self.tracked.files;
        // Prefer files that cannot be reopened, such as deleted ones. Then prefer the newest, which are likeliest to
        // grow.
        active.sort_by_key(|at| {
            let entry = &files[*at];
            let can_be_reopened = entry.found.is_some() && !entry.is_unsettled;
            (can_be_reopened, Reverse(entry.stamp.modified))
        });
        active.truncate(self.options.open_max);
        active.sort_unstable();
        for (at, entry) in files.iter_mut().enumerate() {
            entry.stays_open = active.binary_search(&at).is_ok();
            if !entry.stays_open {
                entry.file = None;
            }
        }
        for entry in files.iter_mut().filter(|entry| entry.stays_open && entry.is_current && entry.file.is_none()) {
            entry.file = entry.found.as_ref().and_then(|found| found.open().ok());
        }
    }
}

/// Whether an idle file needs one turn, because its position was stored without a description of its plan.
fn lacks_description(entry: &Entry) -> bool {
    let is_idle_log = entry.is_current && !entry.is_compressed && entry.position.offset > 0;
    is_idle_log && entry.plan.description.is_empty() && !entry.has_had_turn
}

/// The index of the entry's log, if its file is to be read.
fn log_to_read(entry: &Entry, scope: &Scope<'_>) -> Option<usize> {
    if entry.role != Role::Read || entry.is_missing() {
        return None;
    }
    // An unsettled entry's candidate is from an earlier scan, so its indexes of logs are stale.
    if entry.is_unsettled {
        return scope.log_of(entry);
    }
    scope.log_of(entry).or_else(|| entry.found.as_ref()?.log())
}

/// Updates the entry's timers for incomplete records and lines. Returns how long a rotated file has been idle, or zero
/// for a current file.
fn advance_clocks(entry: &mut Entry, now: Instant) -> Duration {
    let active_at = if entry.is_current { now } else { entry.active_at.unwrap_or(now) };
    entry.active_at = Some(active_at);
    // `settled` and `abandoned` follow the file's size with a delay. What ends within them has waited long enough.
    entry.settled.advance(entry.stamp.size, now, QUIET);
    entry.abandoned.advance(entry.stamp.size, now, ABANDONED_AFTER);
    let unchanged_since = *entry.unchanged_since.get_or_insert(now);
    entry.is_quiet = now.duration_since(unchanged_since) >= ABANDONED_AFTER;
    now.duration_since(active_at)
}
