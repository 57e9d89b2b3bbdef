//! The state that a follower keeps for each file.
//!
//! A [`Stamp`] is a file's size and modification time.
use super::content::Position;
use super::listing::{Candidate, FileId, Log, Stamp};
use crate::parse::{Calendar, Plan, Previous, Progress, Seen, ShownZone, Tally};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The known logs and files. This is everything that must be stored to resume after the last line that was read.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Tracked {
    /// Logs and patterns that have been scanned, and the paths that were closed to those patterns: see `scanned`.
    pub(super) logs: BTreeSet<PathBuf>,
    pub(super) files: Vec<Entry>,
}

/// Why a file is tracked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Role {
    /// The file's lines are read.
    #[default]
    Read,
    /// The file is named like a rotation, but predates the first scan or appeared without a rotation.
    Ignored,
    /// The file is a copy of another file, from which its lines are read.
    Copy,
}

impl Role {
    /// What the log says about a new file with this role.
    pub(crate) fn explanation(self) -> &'static str {
        match self {
            Role::Read => "a new file is read",
            Role::Ignored => "a file is not read: it is named like a rotation, but none was seen",
            Role::Copy => "a file is not read: it is a copy of one that is",
        }
    }
}

/// One tracked file. Fields marked `serde(skip)` last only as long as the process.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Entry {
    pub log: Log,
    /// The live log that gives the file its logger and settings, if `log` is only the path of one of that log's
    /// rotations. This is decided once, when the file is found.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Log>,
    pub role: Role,
    pub id: FileId,
    /// The file's size and modification time at the last scan.
    pub stamp: Stamp,
    /// How far the file has been read. For an ignored file or a copy, the end of the file.
    pub position: Position,
    /// What the lines before `position` pass on to later lines, such as their time.
    pub previous: Previous,
    /// The header of the table that continues at `position`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub header: Option<String>,
    /// The log's plan at `position`.
    #[serde(default, skip_serializing_if = "Plan::is_empty")]
    pub plan: Plan,
    /// How far the planning of the file has come.
    #[serde(default)]
    pub progress: Progress,
    /// The plan inherited from the log's previous file, which may be gone before this file has a line. The copy is kept
    /// up to date until this file's first line is passed on.
    #[serde(default, skip_serializing_if = "Plan::is_empty")]
    pub heritage: Plan,
    /// The index of the entry whose file was written before this one, and from which this one inherits its plan.
    #[serde(skip)]
    pub predecessor: Option<usize>,
    /// The index of the entry whose file was written after this one.
    #[serde(skip)]
    pub heir: Option<usize>,
    /// Whether this process has queued the file for reading.
    #[serde(skip)]
    pub has_had_turn: bool,
    /// The dates for lines that state only a time of day, and the offset up to which those dates reach. Kept only for
    /// a backlog that takes several turns to read.
    #[serde(skip)]
    pub calendar: Option<(Calendar, u64)>,
    /// The zone that the file, or another of its log, has shown for times that name none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<ShownZone>,
    #[serde(skip)]
    pub zone_check: Option<ZoneCheck>,
    pub is_compressed: bool,
    /// Whether the file is compressed and was read to its end.
    pub is_complete: bool,
    /// Whether the log's path led to this file at the last scan.
    pub is_current: bool,
    /// Whether part of the file had been read before the last scan, so that a truncation since then would be noticed.
    pub is_anchored: bool,
    /// The file's stamp at a time when nothing but punctuation followed `position`. The position stays before the
    /// closing bracket of a JSON array, because the writer may overwrite that bracket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blank_rest: Option<Stamp>,
    /// Whether the file last grew by a multiple of the usual buffer size, which suggests that its writer buffers output
    /// and may have stopped in the middle of a line.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub grew_by_buffers: bool,
    /// Whether this process has reported that it leaves the file's last line for the next run.
    #[serde(skip)]
    pub has_noted_last_line: bool,
    /// The file on disk that the last scan matched with this entry.
    #[serde(skip)]
    pub found: Option<Candidate>,
    /// The open file, kept so that it can be read to its end even if it is deleted or moved away.
    #[serde(skip)]
    pub file: Option<Arc<File>>,
    /// When the file was last seen to be current or to grow.
    #[serde(skip)]
    pub active_at: Option<Instant>,
    /// The file's stamp when decompression failed, and the error. Retrying is pointless until the stamp changes.
    #[serde(skip)]
    pub failed: Option<(Stamp, String)>,
    /// The file's indexes in a state file of version 1.
    #[serde(skip)]
    pub imported: Vec<usize>,
    /// The key under which the entry is stored in the listener's journal; 0 until one is assigned.
    #[serde(skip)]
    pub serial: u64,
    /// The stamp at which the content was last verified. Only set if any later write is sure to change the stamp.
    #[serde(skip)]
    pub verified: Option<Stamp>,
    /// The index of the file's input, if the file is being read.
    #[serde(skip)]
    pub input: Option<usize>,
    /// Whether the file is among those that may stay open between scans.
    #[serde(skip)]
    pub stays_open: bool,
    /// A message that ends within this size is complete: no line has continued it in time.
    #[serde(skip)]
    pub settled: PastSize,
    /// A container's partial line that ends within this size is complete: its next part has not come in time.
    #[serde(skip)]
    pub abandoned: PastSize,
    /// When a scan first saw the file's current stamp.
    #[serde(skip)]
    pub unchanged_since: Option<Instant>,
    /// Whether the file has been unchanged for so long that an unterminated last line counts as complete.
    #[serde(skip)]
    pub is_quiet: bool,
    /// How many lines this process has read from the file. `tally` and `seen` say how they were parsed.
    #[serde(skip)]
    pub lines: u64,
    #[serde(skip)]
    pub tally: Tally,
    #[serde(skip)]
    pub seen: Seen,
    /// The offset after the last counted line. A held line is read more than once, but must be counted only once.
    #[serde(skip)]
    pub counted_until: u64,
    /// Since when the file has been missing, if a pattern had matched it.
    #[serde(skip)]
    pub missing_since: Option<Instant>,
    /// Whether the file moved during the last scan, and so is not read before the next scan.
    #[serde(skip)]
    pub is_unsettled: bool,
}

/// The last time that a file was examined for its zone.
#[derive(Debug, Clone, Copy)]
pub(super) struct ZoneCheck {
    pub stamp: Stamp,
    /// Whether the file showed its zone, or needs none.
    pub is_clear: bool,
}

/// Tracks the size that a file had a while ago.
#[derive(Debug, Clone, Default)]
pub(super) struct PastSize {
    pub bytes: u64,
    /// A more recent size that will replace `bytes`, and when that size was seen.
    next: Option<(u64, Instant)>,
}

impl PastSize {
    /// Notes the current `size`, and advances `bytes` to a size that the file had at least `age` ago.
    pub(super) fn advance(&mut self, size: u64, now: Instant, age: Duration) {
        if let Some((bytes, seen_at)) = self.next
            && now.duration_since(seen_at) >= age
        {
            self.bytes = bytes;
            self.next = None;
        }
        if self.bytes != size && self.next.is_none() {
            self.next = Some((size, now));
        }
    }
}

impl Entry {
    /// Where the last scan found the file, or else the path of the file's log.
    pub(super) fn path(&self) -> &Path {
        self.found.as_ref().map_or(&self.log.name, |found| &found.path)
    }

    /// A key that sorts a log's files in the order of writing: rotations by modification time, then the current file.
    pub(crate) fn place_in_log(&self) -> impl Ord + use<> {
        (self.is_current, self.stamp.modified)
    }

    /// The plan that this entry would hand on to a later file of its log.
    pub(crate) fn latest_plan(&self) -> Option<&Plan> {
        [&self.plan, &self.heritage].into_iter().find(|plan| !plan.is_empty())
    }

    /// Whether the file can no longer be read: the last scan did not find it, and it is not open.
    pub(crate) fn is_missing(&self) -> bool {
        self.found.is_none() && self.file.is_none()
    }

    /// Opens the file, or returns `None` if it is missing.
    pub(super) fn open(&self) -> Option<std::io::Result<Arc<File>>> {
        match &self.file {
            Some(file) => Some(Ok(Arc::clone(file))),
            None => self.found.as_ref().map(|found| found.open()),
        }
    }

    pub(crate) fn has_unread(&self) -> bool {
        if self.is_compressed {
            return !self.is_complete;
        }
        self.stamp.size > self.position.offset && self.blank_rest != Some(self.stamp)
    }
}

/// A file in a state file of version 1.
#[derive(Debug, Deserialize)]
pub(crate) struct FileV1 {
    pub path: PathBuf,
    #[serde(flatten)]
    id: FileId,
    #[serde(flatten)]
    position: Position,
}

impl Tracked {
    /// Converts the files of the version 1 state file at `path`.
    pub(crate) fn import(files: &[FileV1], path: &Path) -> std::io::Result<Tracked> {
        // Version 1 stored no stamps, so use the time at which the state file was written.
        let stamp = Stamp { size: 0, ..Stamp::from_metadata(&path.metadata()?) };
        let mut furthest_first: Vec<_> = files.iter().enumerate().collect();
        furthest_first.sort_by_key(|(_, file)| std::cmp::Reverse(file.position.offset));
        let mut files: Vec<Entry> = Vec::new();
        for (index, FileV1 { path, id, position }) in furthest_first {
            let log = Log::resolve(path);
            // Version 1 listed a file once for each spelling of its path.
            match files.iter_mut().find(|entry| entry.id == *id && entry.log.target == log.target) {
                Some(entry) => entry.imported.push(index),
                None => {
                    let id = *id;
                    let position = *position;
                    let imported = vec![index];
                    files.push(Entry { log, id, stamp, position, is_current: true, imported, ..Entry::default() });
                }
            }
        }
        Ok(Tracked { logs: BTreeSet::new(), files })
    }
}
