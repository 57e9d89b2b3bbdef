//! What is remembered about each file.
use super::content::Position;
use super::listing::{Candidate, FileId, Log, Stamp};
use crate::parse::Previous;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

/// The known logs and files: all that must be stored to resume after the last line read.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Tracked {
    /// Logs that have been scanned. Rotations that exist before a log's first scan are not read.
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
    pub is_compressed: bool,
    /// It is compressed, and was read to its end.
    pub is_complete: bool,
    /// The log's path led to it at the last scan.
    pub is_current: bool,
    /// It had been read from before the last scan, so a truncation since then cannot go unnoticed.
    pub is_anchored: bool,
    #[serde(skip)]
    pub found: Option<Candidate>,
    /// Kept open so that it can be read to its end if it is deleted or moved away.
    #[serde(skip)]
    pub file: Option<Arc<File>>,
    /// When it was last seen to be current or to grow.
    #[serde(skip)]
    pub active_at: Option<Instant>,
    /// Its stamp when decompression failed; there is no point in retrying until that changes.
    #[serde(skip)]
    pub failed: Option<Stamp>,
    /// Its indexes in a state file of version 1.
    #[serde(skip)]
    pub imported: Vec<usize>,
}

impl Entry {
    pub fn has_unread(&self) -> bool {
        if self.is_compressed { !self.is_complete } else { self.stamp.size > self.position.offset }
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
                    let (id, position, imported) = (*id, *position, vec![index]);
                    files.push(Entry { log, id, stamp, position, is_current: true, imported, ..Entry::default() });
                }
            }
        }
        Ok(Tracked { logs: BTreeSet::new(), files })
    }
}
