//! How far one journal file has been read, and which of its entries have already been read elsewhere. Entries may have
//! been read in the file that they were copied from, or by an earlier release that kept one cursor for all files.
//!
//! For example, journald copies a boot's entries from `/run` to the disk, and gives them new numbers:
//!
//! ```text
//! /run/log/journal   a b c          read up to c
//! /var/log/journal   a b c d e      also starts with a, so a to c are skipped
//! ```
//!
//! Numbers cannot show such a copy, so each file also keeps a [`Run`] for each boot: the boot's first entry, and the
//! [`Place`] of the last entry that was read. Runs in different files are copies if their first entries are the same.
use super::directory::Header;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The parts of a cursor of `journalctl`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Cursor {
    /// The ID of the sequence in which the entry has its `number`.
    pub sequence: u128,
    pub number: u64,
    /// The ID of the boot, in which the entry was written at `uptime`.
    pub boot: u128,
    pub uptime: u64,
    /// The entry's time, in µs since 1970 UTC.
    pub time: u64,
    /// The hash of the entry's content.
    pub hash: u64,
}

impl Cursor {
    /// Parses `s=…;i=…;b=…;m=…;t=…;x=…`, in which all numbers are hexadecimal.
    pub(super) fn parse(text: &str) -> Option<Cursor> {
        let part = |key: &str| hex_part(text, key);
        let part_u64 = |key: &str| u64::try_from(part(key)?).ok();
        Some(Cursor {
            sequence: part("s=")?,
            number: part_u64("i=")?,
            boot: part("b=")?,
            uptime: part_u64("m=")?,
            time: part_u64("t=")?,
            hash: part_u64("x=")?,
        })
    }

    /// Whether `entry` is at or before this cursor, in the order of `journalctl --merge`: by number within one
    /// sequence, by uptime within one boot, and otherwise by time.
    fn covers(&self, entry: &Cursor) -> bool {
        if entry.sequence == self.sequence {
            entry.number <= self.number
        } else if entry.boot == self.boot {
            entry.uptime <= self.uptime
        } else {
            (entry.time, entry.hash) <= (self.time, self.hash)
        }
    }

    /// Whether this cursor comes after the file's last entry.
    fn follows(&self, file: &Header) -> bool {
        if file.sequence == self.sequence {
            return file.last_number < self.number;
        }
        // The clock may have been set back, so within one boot the uptime must be later too.
        file.last_time < self.time && (file.last_boot != self.boot || file.last_uptime < self.uptime)
    }
}

/// The number after `key`, such as `i=`, in a cursor.
fn hex_part(cursor: &str, key: &str) -> Option<u128> {
    let digits = cursor.split(';').find_map(|part| part.strip_prefix(key))?;
    u128::from_str_radix(digits, 16).ok()
}

/// The part of a cursor that identifies its entry: the boot, times and hash. The sequence and number are left out,
/// because they change when journald moves entries from `/run` to the disk. The identity of `s=1;i=2;b=3;m=4;t=5;x=6`
/// is `3;m=4;t=5;x=6`.
pub(super) fn identity(cursor: &str) -> &str {
    cursor.split_once(";b=").map_or(cursor, |(_, rest)| rest)
}

/// An entry's position within its boot: the entry's uptime, and how many entries so far have had that same uptime.
/// Three entries with the uptimes 5, 9 and 9 have the places `(5, 1)`, `(9, 1)` and `(9, 2)`, which sort in that order.
pub(super) type Place = (u64, u64);

/// How far other files have been read: maps each [`Run::first`] to the furthest place that was read.
pub(super) type Elsewhere = HashMap<String, Place>;

/// The entries of one boot that were read in a file. Two runs that start with the same entry are copies of each other.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Run {
    /// The [`identity`] of the run's first entry.
    pub first: String,
    /// The place of the last entry that was read.
    pub last: Place,
}

impl Run {
    /// Extends the run by the entry with this identity and uptime.
    fn add(&mut self, identity: &str, uptime: u64, elsewhere: &Elsewhere) {
        // Begin a run at a boot's first entry, and where the copy of another file's run begins.
        if self.first.is_empty() || (self.first != identity && elsewhere.contains_key(identity)) {
            *self = Run { first: identity.to_owned(), last: (uptime, 1) };
            return;
        }
        let (last_uptime, entries_at_uptime) = self.last;
        self.last = if uptime == last_uptime { (uptime, entries_at_uptime + 1) } else { (uptime, 1) };
    }

    /// Whether another file has a copy of this run that was read at least as far.
    pub(super) fn is_within(&self, elsewhere: &Elsewhere) -> bool {
        elsewhere.get(&self.first).is_some_and(|furthest| self.last <= *furthest)
    }

    /// Whether another file has a copy of this run that was read further.
    pub(super) fn is_behind(&self, elsewhere: &Elsewhere) -> bool {
        elsewhere.get(&self.first).is_some_and(|furthest| self.last < *furthest)
    }
}

/// Everything that must be stored to resume reading a file.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Position {
    /// Where the file was last seen.
    pub path: String,
    /// The file's [`Header::sequence`].
    pub sequence: u128,
    /// The number of the last entry that was read, plus one.
    pub next: u64,
    /// How many of the file's entries were read.
    pub count: u64,
    /// The [`identity`] of the last entry that was read.
    pub last_entry: String,
    /// The numbers of earlier entries that have not become messages, because more lines might have followed.
    pub held: BTreeSet<u64>,
    /// The run of each boot, keyed by the boot's ID.
    pub runs: BTreeMap<u128, Run>,
    /// The single cursor of an earlier release, kept until the entries that it covers have been skipped.
    pub covered_by: Option<String>,
    /// Entries are skipped until one has at least this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cutoff: Option<u64>,
    /// Whether deleting the file would lose nothing, or the loss has already been reported.
    pub is_finished: bool,
}

impl Position {
    /// The initial position in a file that an earlier release has read up to `cursor`.
    pub(super) fn after(cursor: &str, file: &Header) -> Position {
        if Cursor::parse(cursor).is_some_and(|cursor| cursor.follows(file)) {
            return Position::at_end(file);
        }
        Position { covered_by: Some(cursor.to_owned()), ..Position::default() }
    }

    /// The initial position in a file whose entries before `cutoff` are not wanted.
    pub(crate) fn from_time(cutoff: u64, file: &Header) -> Position {
        if file.last_time < cutoff {
            return Position::at_end(file);
        }
        Position { cutoff: Some(cutoff), ..Position::default() }
    }

    fn at_end(file: &Header) -> Position {
        Position { next: file.last_number + 1, count: file.entries, ..Position::default() }
    }

    /// A key that orders the positions in one file by how far they have come. At the same entry, the position that
    /// holds fewer entries is further.
    pub(super) fn progress(&self) -> (u64, Reverse<usize>) {
        (self.next, Reverse(self.held.len()))
    }

    /// Moves past the entry whose cursor is `text`. Returns the entry's number, or `None` if the entry is to be skipped
    /// because it was already read or is too old.
    pub(super) fn advance(&mut self, text: &str, elsewhere: &Elsewhere) -> Option<u64> {
        let entry = Cursor::parse(text)?;
        if entry.number < self.next {
            // The entry has been read before, and is wanted again only if it was held.
            let was_held = self.held.remove(&entry.number);
            return was_held.then_some(entry.number);
        }
        self.next = entry.number + 1;
        self.count += 1;
        let identity = identity(text);
        identity.clone_into(&mut self.last_entry);
        let run = self.runs.entry(entry.boot).or_default();
        run.add(identity, entry.uptime, elsewhere);
        // The entry is a copy if another file's run with the same first entry has been read at least this far.
        let is_copy = run.is_within(elsewhere);
        // From the first entry that reaches the cutoff on, all entries are wanted, whatever their times.
        if self.cutoff.is_some_and(|cutoff| entry.time >= cutoff) {
            self.cutoff = None;
        }
        let is_too_old = self.cutoff.is_some();
        let is_covered = self.check_old_cursor(&entry, identity);
        if is_covered || is_copy || is_too_old { None } else { Some(entry.number) }
    }

    /// Whether an earlier release has read the entry. Forgets that release's cursor once the entries have reached it.
    fn check_old_cursor(&mut self, entry: &Cursor, entry_identity: &str) -> bool {
        let Some(cursor) = &self.covered_by else { return false };
        let is_at_cursor = identity(cursor) == entry_identity;
        let is_covered = is_at_cursor || Cursor::parse(cursor).is_some_and(|cursor| cursor.covers(entry));
        if is_at_cursor || !is_covered {
            self.covered_by = None;
        }
        is_covered
    }
}
