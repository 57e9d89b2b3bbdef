//! What is remembered about each file.
use super::content::Position;
use super::listing::{Candidate, FileId, Log, Stamp};
use crate::parse::{Plan, Previous, Seen, Tally};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The known logs and files: all that must be stored to resume after the last line read.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Tracked {
    /// Logs and patterns that have been scanned. Rotations that exist before a log's first scan are not read.
    pub(super) logs: BTreeSet<PathBuf>,
    pub(super) files: Vec<Entry>,
}

/// Why a file is tracked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Role {
    /// Its lines are read.
    #[default]
    Read,
    /// It is named like a rotation, but predates the first scan or appeared without a rotation.
    Ignored,
    /// Its lines are read from another file.
    Copy,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Entry {
    pub log: Log,
    pub role: Role,
    pub id: FileId,
    pub stamp: Stamp,
    /// For a file that is not read, its end.
    pub position: Position,
    pub previous: Previous,
    /// The header of the table that goes on at the position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub header: Option<String>,
    #[serde(default, skip_serializing_if = "Plan::is_empty")]
    pub plan: Plan,
    /// Its size when this process last took a sample of it, and its plan in words.
    #[serde(skip)]
    pub surveyed_bytes: Option<u64>,
    #[serde(skip)]
    pub description: Vec<String>,
    pub is_compressed: bool,
    /// It is compressed, and was read to its end.
    pub is_complete: bool,
    /// The log's path led to it at the last scan.
    pub is_current: bool,
    /// It had been read from before the last scan, so a truncation since then cannot go unnoticed.
    pub is_anchored: bool,
    /// Its stamp when only punctuation followed the position. That stays before the bracket that closes an array, which
    /// its writer may overwrite.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blank_rest: Option<Stamp>,
    /// Its last growth was a multiple of the usual size of a buffer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub grew_by_buffers: bool,
    /// This process has said that it leaves its last line for the next run.
    #[serde(skip)]
    pub has_noted_last_line: bool,
    #[serde(skip)]
    pub found: Option<Candidate>,
    /// Kept open so that it can be read to its end if it is deleted or moved away.
    #[serde(skip)]
    pub file: Option<Arc<File>>,
    /// When it was last seen to be current or to grow.
    #[serde(skip)]
    pub active_at: Option<Instant>,
    /// Its stamp when decompression failed, and the problem; there is no point in retrying until the stamp changes.
    #[serde(skip)]
    pub failed: Option<(Stamp, String)>,
    /// Its indexes in a state file of version 1.
    #[serde(skip)]
    pub imported: Vec<usize>,
    /// Its key in a journal; 0 until it has one.
    #[serde(skip)]
    pub serial: u64,
    /// The stamp with which its content was last checked, if any later write must change that.
    #[serde(skip)]
    pub verified: Option<Stamp>,
    /// The index of its input, if it is being read.
    #[serde(skip)]
    pub input: Option<usize>,
    /// It is among the files that may stay open.
    #[serde(skip)]
    pub stays_open: bool,
    /// A record that ends within this size has had time to be continued.
    #[serde(skip)]
    pub settled: PastSize,
    /// A container's partial line that ends within this size has had time to be continued.
    #[serde(skip)]
    pub abandoned: PastSize,
    /// When a scan first saw its stamp, and whether a last line has had time to be completed since.
    #[serde(skip)]
    pub unchanged_since: Option<Instant>,
    #[serde(skip)]
    pub is_quiet: bool,
    /// How many lines this process has read, and what became of them.
    #[serde(skip)]
    pub lines: u64,
    #[serde(skip)]
    pub tally: Tally,
    #[serde(skip)]
    pub seen: Seen,
    /// The offset after the last of those lines. A line that is held back is read more than once.
    #[serde(skip)]
    pub counted_until: u64,
    /// Since when a pattern's file has been gone.
    #[serde(skip)]
    pub missing_since: Option<Instant>,
    /// The last scan could not judge its file, so it is not read before the next one.
    #[serde(skip)]
    pub is_unsettled: bool,
}

/// A size that a file had a while ago.
#[derive(Debug, Clone, Default)]
pub(super) struct PastSize {
    pub bytes: u64,
    /// The size that comes next, and when it was seen.
    next: Option<(u64, Instant)>,
}

impl PastSize {
    /// Advances to a size that the file had at least `age` ago.
    pub fn advance(&mut self, size: u64, now: Instant, age: Duration) {
        if let Some((bytes, _)) = self.next.take_if(|(_, at)| now.duration_since(*at) >= age) {
            self.bytes = bytes;
        }
        if self.bytes != size {
            self.next.get_or_insert((size, now));
        }
    }
}

impl Entry {
    pub fn path(&self) -> &Path {
        self.found.as_ref().map_or(&self.log.name, |found| &found.path)
    }

    /// Sorts the files of a log as they were written: its rotations by their last write, and then the current one.
    pub fn place_in_log(&self) -> impl Ord + use<> {
        (self.is_current, self.stamp.modified)
    }

    pub fn is_missing(&self) -> bool {
        self.found.is_none() && self.file.is_none()
    }

    /// `None` if it is missing.
    pub fn open(&self) -> Option<std::io::Result<Arc<File>>> {
        self.file.clone().map(Ok).or_else(|| Some(self.found.as_ref()?.open()))
    }

    pub fn has_unread(&self) -> bool {
        match self.is_compressed {
            true => !self.is_complete,
            false => self.stamp.size > self.position.offset && self.blank_rest != Some(self.stamp),
        }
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
        let stamp = Stamp { size: 0, ..Stamp::of(&path.metadata()?) };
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
