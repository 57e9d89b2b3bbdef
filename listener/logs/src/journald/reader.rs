//! Decides which journal files to read and from where, consumes their entries, and detects lost entries.
//!
//! The caller runs `journalctl`, and drives a [`Journal`] in rounds:
//!
//! ```text
//! scan                          lists the files, and queues those with new entries
//! next_file, feed, close_file   for each queued file
//! conclude                      passes on quiet messages, and notices deleted files
//! take_changes                  the positions, to be stored with the messages
//! ```
//!
//! A file's [`Position`] says how far it was read, and is stored under the file's key. Each entry has a number within a
//! *sequence*, which continues from one file to the next, and a *cursor*, by which `journalctl` names the entry. An
//! *archived* file is no longer written. After a restart, held entries are read again.
//!
//! journald copies entries from the *volatile* journal in `/run` to the disk, under new numbers. To skip such copies, a
//! position has a [`Run`] for each boot: the boot's first entry in the file, and how far its entries were read.
//!
//! A *claim* is a position that a copy of this reader has stored, as after restoring a backup. A claim is adopted only
//! once the file has been found to have the same entry there.
use super::directory::{self, Header, JournalFile, VOLATILE};
use super::export::Export;
use super::messages::{Messages, Selection, fill};
use super::position::{Cursor, Elsewhere, Position, Run, identity};
use super::tracked::{Failure, Tracked};
use super::writers::Writers;
use crate::files::{Change, Start};
use crate::parse::Parsed;
use crate::record::Record;
use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The delay before a failed file is tried again. The delay doubles for an archived file, whose damage may be
/// permanent.
const RETRY: Duration = Duration::from_secs(3);
const RETRY_MAX: Duration = Duration::from_secs(600);
/// How long a position is kept after its file is gone, in case the volume is mounted again.
const FORGET_AFTER: Duration = Duration::from_secs(3_600);

/// A file with entries to read.
#[derive(Debug)]
pub struct Unread {
    /// The open file. Its path may have changed by now.
    pub file: File,
    /// The cursor at which `journalctl` is to start.
    pub cursor: String,
}

/// The file whose entries are being fed.
#[derive(Debug)]
struct Reading {
    key: u64,
    header: Header,
    /// The decoder of `journalctl`'s output.
    export: Export,
    /// How far the other files have been read, in case this file has copies of their entries.
    elsewhere: Elsewhere,
    /// A position that a copy of this reader has reached. If set, only the last entry before that position is read, to
    /// verify that this file has the same entry.
    claimed: Option<Position>,
}

/// Reads a directory of journal files. After each [`Journal::scan`], the caller runs `journalctl --output=export` on
/// each [`Journal::next_file`], and passes the output to [`Journal::feed`].
#[derive(Debug)]
pub struct Journal {
    directory: Option<PathBuf>,
    /// Filters the entries, and parses their texts.
    messages: Messages,
    /// Joins the lines that each process has printed, and keeps the held entries.
    writers: Writers,
    /// The files, by the keys under which their positions are stored.
    files: BTreeMap<u64, Tracked>,
    /// The single cursor of an earlier release, kept until each file has its own position.
    old_cursor: Option<String>,
    /// The time before which the entries of the very first scan are skipped.
    cutoff: Option<u64>,
    scanned_at: Instant,
    /// The keys of the files to read. The next file is at the end.
    queue: Vec<u64>,
    reading: Option<Reading>,
    /// The paths that the last scan could not read.
    unreadable: Vec<(PathBuf, io::Error)>,
    /// Whether the last scan found nothing at all.
    is_empty: bool,
    /// A description of the latest loss of each kind.
    losses: BTreeMap<&'static str, String>,
    /// The keys whose stored positions are to be removed.
    forgotten: Vec<u64>,
    /// For each file's key, the positions that copies of this reader claim to have reached, with the furthest last.
    claims: HashMap<u64, Vec<Position>>,
}

impl Journal {
    /// The lowest key that the journal's [`Change`]s use. A file's key is its ID with this bit set.
    pub const FIRST_KEY: u64 = 1 << 63;

    /// Resumes from the `stored` keys and values or, if there are none, from the single cursor of an earlier release.
    /// Without a `directory`, reads this host's journal.
    pub fn new<'s>(
        directory: Option<PathBuf>,
        selection: Selection,
        stored: impl Iterator<Item = (u64, &'s str)>,
        old_cursor: Option<&str>,
    ) -> Journal {
        let mut losses = BTreeMap::new();
        let mut files = BTreeMap::new();
        for (key, value) in stored {
            let position = serde_json::from_str(value).unwrap_or_else(|error| {
                losses.insert("position", format!("a position cannot be read, so its file is read again: {error}"));
                Position::default()
            });
            files.insert(key, Tracked { position, stored: value.to_owned(), ..Tracked::default() });
        }
        Journal {
            directory,
            messages: Messages::new(selection),
            writers: Writers::new(),
            old_cursor: if files.is_empty() { old_cursor.map(str::to_owned) } else { None },
            files,
            cutoff: None,
            scanned_at: Instant::now(),
            queue: Vec::new(),
            reading: None,
            unreadable: Vec::new(),
            is_empty: false,
            losses,
            forgotten: Vec::new(),
            claims: HashMap::new(),
        }
    }

    /// Sets where to start if nothing has been read before. `now` is in µs since 1970 UTC.
    pub fn set_start(&mut self, start: Start, now: i64) {
        let is_first = self.files.is_empty() && self.old_cursor.is_none();
        let cutoff = if is_first { start.cutoff(now) } else { None };
        self.cutoff = cutoff.and_then(|cutoff| u64::try_from(cutoff).ok());
    }

    /// Skips the entries that a copy of this reader has read, as is needed after restoring a backup. The copy may have
    /// run on a cloned machine, so a position is adopted only if the local file has the same entry there.
    pub fn catch_up<'s>(&mut self, stored: impl Iterator<Item = (u64, &'s str)>) {
        for (key, value) in stored {
            let Ok(position) = serde_json::from_str::<Position>(value) else { continue };
            if let Some(tracked) = self.files.get_mut(&key) {
                tracked.position.is_finished |= position.is_finished;
            }
            let claims = self.claims.entry(key).or_default();
            claims.push(position);
            claims.sort_by_key(Position::progress);
        }
    }

    /// Takes the furthest position from [`Journal::catch_up`] that has not been verified against the file yet.
    fn next_claimed(&mut self, key: u64, header: &Header) -> Option<Position> {
        let own = self.files.get(&key)?.position.progress();
        let claims = self.claims.get_mut(&key)?;
        // A claim matters only if it is ahead of this reader, and its last entry can be in the file.
        claims.retain(|position| position.progress() > own && (1..=header.last_number + 1).contains(&position.next));
        claims.pop()
    }

    /// Looks for new entries.
    pub fn scan(&mut self, now: Instant) {
        let (mut listed, unreadable) = directory::list(self.directory.as_deref());
        self.is_empty = listed.is_empty() && unreadable.is_empty();
        self.unreadable = unreadable;
        self.scanned_at = now;
        let old_cursor = if listed.is_empty() { None } else { self.old_cursor.take() };
        if let Some(cursor) = old_cursor.as_deref().and_then(Cursor::parse)
            && listed.iter().all(|found| found.header.first_time > cursor.time)
        {
            let loss = "the last entry that was read is gone: systemd may have deleted unread ones";
            self.losses.insert("deleted", loss.to_owned());
        }
        // Also keep the files that are already open, because a listing can miss a file that is being renamed.
        let still_open = self.take_open_files();
        // Sort so that the longest of several copies of a file comes last, and wins.
        listed.sort_by_key(|found| found.header.entries);
        // Keep the cutoff if nothing could be listed, because a later scan may find the files.
        let cutoff = if listed.is_empty() && !self.unreadable.is_empty() { None } else { self.cutoff.take() };
        for found in still_open.into_iter().chain(listed) {
            let header = found.header;
            let tracked = self.files.entry(Journal::FIRST_KEY | header.id).or_default();
            if let Some(cursor) = &old_cursor {
                tracked.position = Position::after(cursor, &header);
            } else if let Some(cutoff) = cutoff {
                tracked.position = Position::from_time(cutoff, &header);
            }
            tracked.position.path = found.path.to_string_lossy().into_owned();
            tracked.position.sequence = header.sequence;
            tracked.gone_since = None;
            tracked.was_read = false;
            tracked.found = Some(found);
        }
        self.queue_unread(now);
    }

    /// Takes the last scan's files, and returns those that are open and still exist, with their current headers.
    fn take_open_files(&mut self) -> Vec<JournalFile> {
        let mut still_open = Vec::new();
        for tracked in self.files.values_mut() {
            let Some(JournalFile { path, open: Some(file), .. }) = tracked.found.take() else { continue };
            if file.metadata().is_ok_and(|metadata| metadata.nlink() > 0) {
                still_open.extend(JournalFile::from_file(path, file).ok().flatten());
            } else {
                // The file was deleted, but its header still shows whether it had unread entries.
                let last_header = Header::read(&file).ok().flatten();
                tracked.was_read = last_header.is_some_and(|header| !tracked.has_unread(&header));
            }
        }
        still_open
    }

    /// Queues the files that have unread entries, except those that failed too recently.
    fn queue_unread(&mut self, now: Instant) {
        let mut queue = Vec::new();
        for (key, tracked) in &self.files {
            let is_due = tracked.failure.as_ref().is_none_or(|failure| now.duration_since(failure.at) >= failure.wait);
            if let Some(JournalFile { path, header, .. }) = &tracked.found
                && is_due
                && tracked.has_unread(header)
            {
                // Volatile files sort first, so that originals are read before their copies.
                let is_persistent = !path.starts_with(VOLATILE);
                let order = (is_persistent, header.sequence, header.first_number);
                queue.push((order, *key));
            }
        }
        queue.sort_unstable();
        self.queue = queue.into_iter().rev().map(|(_, key)| key).collect();
    }

    /// The next file in which the last scan found new entries.
    pub fn next_file(&mut self) -> Option<Unread> {
        loop {
            let key = self.queue.pop()?;
            let JournalFile { path, header, open } = self.files.get(&key)?.found.as_ref()?;
            let header = *header;
            // Skip a file that cannot be opened. The next scan reports the reason.
            let Ok(file) = open.as_ref().map_or_else(|| File::open(path), File::try_clone) else { continue };
            // Skip the file too if another file has taken its path since the scan.
            let current_header = Header::read(&file).ok().flatten();
            if current_header.is_none_or(|current| current.id != header.id) {
                continue;
            }
            let elsewhere = self.elsewhere(key);
            let inherited_runs = self.inherited_runs(&header, &elsewhere);
            let claimed = self.next_claimed(key, &header);
            let position = &mut self.files.get_mut(&key)?.position;
            if position.count == 0 {
                position.runs = inherited_runs;
            }
            // To verify a claim, start at its last entry. Otherwise start at the first held or unread entry.
            let number = match &claimed {
                Some(claimed) => claimed.next - 1,
                None => position.held.first().copied().unwrap_or(position.next).max(header.first_number),
            };
            self.reading = Some(Reading { key, header, export: Export::default(), elsewhere, claimed });
            return Some(Unread { file, cursor: format!("s={:032x};i={number:x}", header.sequence) });
        }
    }

    /// The unfinished [`Run`]s of the file that precedes the file with this header. A new file continues these runs,
    /// because journald may have rotated while it was copying entries.
    fn inherited_runs(&self, header: &Header, elsewhere: &Elsewhere) -> BTreeMap<u128, Run> {
        let mut runs = BTreeMap::new();
        for Tracked { position, .. } in self.files.values() {
            let is_predecessor = position.sequence == header.sequence && position.next == header.first_number;
            if !is_predecessor {
                continue;
            }
            for (boot, run) in &position.runs {
                if run.is_behind(elsewhere) {
                    runs.insert(*boot, run.clone());
                }
            }
        }
        runs
    }

    /// How far the runs of all files except `key` have been read.
    fn elsewhere(&self, key: u64) -> Elsewhere {
        let mut elsewhere = Elsewhere::new();
        let others = self.files.iter().filter(|(other, _)| **other != key);
        for run in others.flat_map(|(_, tracked)| tracked.position.runs.values()) {
            let furthest = elsewhere.entry(run.first.clone()).or_default();
            *furthest = run.last.max(*furthest);
        }
        elsewhere
    }

    /// Passes on the messages that these bytes complete. Returns false once all entries that the scan found in the file
    /// have been read. `now` is in µs since 1970 UTC.
    pub fn feed(&mut self, bytes: &[u8], now: i64, each: &mut dyn FnMut(Parsed<'_>)) -> bool {
        let Journal { messages, writers, files, scanned_at, reading, losses, .. } = self;
        let Some(Reading { key, header, export, elsewhere, claimed }) = reading else { return false };
        let Some(tracked) = files.get_mut(key) else { return false };
        if let Some(claimed) = claimed {
            return verify_claim(export, bytes, claimed, &mut tracked.position);
        }
        export.feed(bytes, |entry, is_truncated| {
            let Some(cursor) = entry.get("__CURSOR") else { return };
            // The position gives no number for an entry that was already read, here or in another file, or is too old.
            let Some(number) = tracked.position.advance(cursor, elsewhere) else { return };
            if !messages.has_unit_of(entry) {
                return;
            }
            if is_truncated {
                losses.insert("cut", "entries with more than 2 MiB were cut".to_owned());
            }
            let mut record = Record::default();
            fill(&mut record, entry, now);
            writers.push(entry, record, (*key, number), *scanned_at, &mut |record, kind| {
                messages.pass(record, kind, each);
            });
        });
        tracked.has_unread(header)
    }

    /// Ends the reading of a file, with the outcome of `journalctl`.
    pub fn close_file(&mut self, outcome: io::Result<()>) {
        let Some(Reading { key, header, claimed, .. }) = self.reading.take() else { return };
        let Some(tracked) = self.files.get_mut(&key) else { return };
        if let Some(claimed) = claimed {
            match outcome {
                // The file was only opened to verify a position, so its entries are still to be read.
                Ok(()) => {
                    tracked.failure = None;
                    if tracked.has_unread(&header) {
                        self.queue.push(key);
                    }
                }
                Err(error) => {
                    tracked.failure = Some(Failure { cause: error.to_string(), at: self.scanned_at, wait: RETRY });
                    self.claims.entry(key).or_default().push(claimed);
                }
            }
            return;
        }
        let last_failure = tracked.failure.take();
        // The last entry has been read, and yet the file's header counts more entries.
        if tracked.has_unread(&header) && outcome.is_ok() && tracked.position.next > header.last_number {
            self.losses.insert("damaged", format!("{}: damaged entries were skipped", tracked.position.path));
            tracked.position.count = header.entries;
            tracked.position.held.clear();
        }
        if tracked.has_unread(&header) {
            // `journalctl` stopped before the end of the file, so schedule another attempt.
            let cause = match outcome {
                Ok(()) => "the rest of the file is damaged".to_owned(),
                Err(error) => error.to_string(),
            };
            let wait = match last_failure {
                Some(failure) if header.is_archived => RETRY_MAX.min(2 * failure.wait),
                _ => RETRY,
            };
            tracked.failure = Some(Failure { cause, at: self.scanned_at, wait });
        } else {
            // The file has been read to its end, so the cursor of an earlier release has nothing left to skip.
            tracked.position.covered_by = None;
        }
    }

    /// Must be called after the last file of a scan. Passes on the messages that no line has continued for a while, and
    /// records which files are gone.
    pub fn conclude(&mut self, each: &mut dyn FnMut(Parsed<'_>)) {
        let now = self.scanned_at;
        self.writers.flush_quiet(now, &mut |record, kind| {
            self.messages.pass(record, kind, each);
        });
        // While the listing is incomplete, no file is known to be gone. A damaged file hides no other files.
        let is_listing_complete = self.unreadable.iter().all(|(_, error)| error.kind() == ErrorKind::InvalidData);
        let is_missing =
            |tracked: &Tracked| is_listing_complete && tracked.found.is_none() && !tracked.position.is_finished;
        let lost = self.files.iter().find(|(key, tracked)| is_missing(tracked) && !self.is_continued(**key, tracked));
        if let Some((_, Tracked { position, .. })) = lost {
            let loss = format!("{} is gone with its last entries: systemd may have deleted unread ones", position.path);
            self.losses.insert("deleted", loss);
        }
        self.mark_finished_and_forget(is_listing_complete, now);
    }

    /// Marks the files as *finished* whose deletion needs no report: an archived file that was read to its end, and a
    /// file that is already gone. Forgets a file that has been gone for long, unless all files are missing.
    fn mark_finished_and_forget(&mut self, is_listing_complete: bool, now: Instant) {
        let has_files = self.files.values().any(|tracked| tracked.found.is_some());
        self.files.retain(|key, tracked| {
            if let Some(JournalFile { header, .. }) = &tracked.found {
                tracked.position.is_finished = header.is_archived && !tracked.has_unread(header);
                return true;
            }
            tracked.position.is_finished |= is_listing_complete;
            if !is_listing_complete || !has_files {
                return true;
            }
            let gone_since = *tracked.gone_since.get_or_insert(now);
            let is_kept = now.duration_since(gone_since) < FORGET_AFTER;
            if !is_kept {
                self.forgotten.push(*key);
            }
            is_kept
        });
    }

    /// Whether a vanished file is known to have lost nothing: it was read to its end, or another file has the rest.
    fn is_continued(&self, key: u64, gone: &Tracked) -> bool {
        let Position { sequence, next, held, runs, .. } = &gone.position;
        let mut headers = self.files.values().filter_map(|tracked| Some(tracked.found.as_ref()?.header));
        let has_successor = headers.any(|header| header.sequence == *sequence && header.first_number == *next);
        let has_copy = || {
            let elsewhere = self.elsewhere(key);
            !runs.is_empty() && runs.values().all(|run| run.is_within(&elsewhere))
        };
        gone.was_read || (held.is_empty() && (has_successor || has_copy()))
    }

    /// Passes on the messages that are waiting for more lines, because a volatile journal may be gone by the next run.
    pub fn finish(&mut self, each: &mut dyn FnMut(Parsed<'_>)) {
        self.writers.flush_all(&mut |record, kind| {
            self.messages.pass(record, kind, each);
        });
    }

    /// The changes since the last call. The caller must store them together with the messages passed on meanwhile.
    pub fn take_changes(&mut self) -> Vec<Change> {
        let mut held = HashMap::<u64, Vec<u64>>::new();
        for (key, number) in self.writers.origins() {
            held.entry(key).or_default().push(number);
        }
        // An empty value removes the stored position.
        let mut changes = Vec::from_iter(self.forgotten.drain(..).map(|key| (key, String::new())));
        for (key, tracked) in &mut self.files {
            let mut position = tracked.position.clone();
            position.held.extend(held.remove(key).unwrap_or_default());
            if !position.held.is_empty() && tracked.found.is_some() {
                position.is_finished = false;
            }
            if let Ok(value) = serde_json::to_string(&position)
                && value != tracked.stored
            {
                tracked.stored.clone_from(&value);
                changes.push((*key, value));
            }
        }
        changes
    }

    /// Why new entries cannot be read.
    pub fn failures(&self) -> Vec<String> {
        let describe = |(path, error): &(PathBuf, io::Error)| {
            let is_denied = error.kind() == ErrorKind::PermissionDenied;
            let advice = if is_denied { ": the user needs the file's group, such as systemd-journal" } else { "" };
            format!("{}: {error}{advice}", path.display())
        };
        let unreadable = self.unreadable.iter().filter(|(_, error)| error.kind() != ErrorKind::InvalidData);
        unreadable.map(describe).chain(self.failed_files(false)).collect()
    }

    /// Describes the losses since the start, the old files that cannot be read, and a directory without files.
    pub fn warnings(&self) -> Vec<String> {
        let damaged = self.unreadable.iter().filter(|(_, error)| error.kind() == ErrorKind::InvalidData);
        let damaged = damaged.map(|(path, error)| format!("{}: {error}", path.display()));
        // This is no failure, because `systemd-journal-remote` has no file until a host sends its first entry.
        let empty = self.directory.as_ref().filter(|_| self.is_empty).map(|directory| {
            format!(
                "{}: no journal files are there; a journal that is not persistent is in {}",
                directory.display(),
                directory::VOLATILE
            )
        });
        self.losses.values().cloned().chain(damaged).chain(self.failed_files(true)).chain(empty).collect()
    }

    /// The failures of the archived files, or of the active files.
    fn failed_files(&self, is_archived: bool) -> impl Iterator<Item = String> {
        self.files.values().filter_map(move |tracked| {
            let found = tracked.found.as_ref()?;
            let failure = tracked.failure.as_ref()?;
            (found.header.is_archived == is_archived).then(|| format!("{}: {}", tracked.position.path, failure.cause))
        })
    }
}

/// Compares the first entry of `journalctl`'s output with a claim, and makes the claim the file's `position` if the
/// entry is the same. Returns true if more bytes are needed to complete the first entry.
fn verify_claim(export: &mut Export, bytes: &[u8], claimed: &Position, position: &mut Position) -> bool {
    // `None` until the first entry is complete.
    let mut is_same_entry: Option<bool> = None;
    export.feed(bytes, |entry, _| {
        if is_same_entry.is_none() {
            is_same_entry = Some(entry.get("__CURSOR").map(identity) == Some(claimed.last_entry.as_str()));
        }
    });
    if is_same_entry == Some(true) {
        *position = Position { path: position.path.clone(), ..claimed.clone() };
    }
    is_same_entry.is_none()
}
