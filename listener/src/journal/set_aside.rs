//! The `set_aside` directory: segments that a sink did not get, each with a note that says why, and its size.
use super::replay::{self, Sealed};
use super::state_file;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// What the directory holds, including the subdirectories of sinks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    pub files: u64,
    pub bytes: u64,
}

impl Usage {
    /// Measures a directory. Operators may delete files at any time, so what cannot be read is skipped.
    pub fn measure(folder: &Path) -> Usage {
        let mut usage = Usage::default();
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let found = match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => Usage::measure(&entry.path()),
                Ok(metadata) => Usage { files: 1, bytes: metadata.len() },
                Err(_) => continue,
            };
            usage.files += found.files;
            usage.bytes += found.bytes;
        }
        usage
    }
}

/// Metadata for a segment that was set aside, kept in a file next to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    /// The sink that it was not delivered to.
    pub sink: String,
    /// Messages that count as set aside for it.
    pub messages: u64,
    /// Its messages that were stored nonetheless.
    #[serde(default)]
    pub stored: u64,
    /// Where it ends.
    pub sealed: Sealed,
    /// Why it was set aside.
    pub why: String,
    /// Further sinks that it was not delivered to. The store is never one of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_sinks: Vec<String>,
    /// The name that its objects have, since the listener's may change. `None`: the configured name.
    #[serde(default)]
    pub listener: Option<String>,
}

impl Note {
    /// Its file in the `set_aside` directory.
    pub fn path(folder: &Path, number: u64) -> PathBuf {
        folder.join(format!("segment-{number:012}.json"))
    }

    /// Hard-links the segment's file and state into `set_aside`, and writes this metadata next to them.
    ///
    /// # Errors
    /// On a disk error.
    pub fn keep(&self, data: &Path, number: u64) -> io::Result<()> {
        let journal = data.join("journal");
        let folder = data.join("set_aside");
        // The state may be unwritten or thinned out, and the segments that it is rebuilt from will be deleted.
        if !state_file::path(&journal, number).exists()
            && let Ok(Some(state)) = replay::state_at(&journal, number)
            && let Err(error) = state_file::write(&folder, number, &state)
        {
            tracing::warn!("the start state of segment {number} cannot be set aside: {error}");
        }
        for path in [super::path(&journal, number), state_file::path(&journal, number)] {
            let Some(name) = path.file_name() else { continue };
            match fs::hard_link(&path, folder.join(name)) {
                Err(error) if !matches!(error.kind(), io::ErrorKind::AlreadyExists | io::ErrorKind::NotFound) => {
                    return Err(error);
                }
                _ => (),
            }
        }
        self.write(&folder, number)
    }

    /// Replaces the note of a segment.
    ///
    /// # Errors
    /// On a disk error.
    pub fn write(&self, folder: &Path, number: u64) -> io::Result<()> {
        super::replace(&Note::path(folder, number), &serde_json::to_vec_pretty(self)?)
    }

    /// One note for this sink and those of an `earlier` one. The ledger needs the store's counts, so they prevail.
    pub fn merge(self, earlier: Option<Note>, is_store: bool) -> Note {
        let Some(earlier) = earlier else { return self };
        let (mut note, other) = if is_store { (self, earlier) } else { (earlier, self) };
        for sink in other.other_sinks.into_iter().chain([other.sink]) {
            if sink != note.sink && !note.other_sinks.contains(&sink) {
                note.other_sinks.push(sink);
            }
        }
        note
    }

    /// The note of a segment; `None` if it has none that can be read.
    pub fn read(folder: &Path, number: u64) -> Option<Note> {
        serde_json::from_slice(&fs::read(Note::path(folder, number)).ok()?).ok()
    }
}
