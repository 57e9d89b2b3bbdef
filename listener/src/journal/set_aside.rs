//! The `set_aside` directory, which keeps the journal segments that a sink refused or that could not be read back,
//! until an operator runs `metlog recover`. Each segment has a *note*, a JSON file that says why.
use super::replay::{self, Sealed};
use super::state_file;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The number and size of the files in the directory, including the subdirectories of sinks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    pub files: u64,
    pub bytes: u64,
}

impl Usage {
    /// Measures a directory. Operators may delete files at any time, so what cannot be read is skipped.
    pub(crate) fn measure(folder: &Path) -> Usage {
        let mut usage = Usage::default();
        let Ok(entries) = fs::read_dir(folder) else { return usage };
        for entry in entries.flatten() {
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
pub(crate) struct Note {
    /// The sink that the segment was not delivered to.
    pub sink: String,
    /// The number of the segment's messages that count as set aside.
    pub messages: u64,
    /// The number of the segment's messages that were stored nonetheless.
    #[serde(default)]
    pub stored: u64,
    /// The state of the windows when the segment was sealed.
    pub sealed: Sealed,
    /// Why the segment was set aside.
    pub why: String,
    /// Further sinks that the segment was not delivered to. Never includes the store.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_sinks: Vec<String>,
    /// The listener's name in the keys of the segment's objects, since a listener may be renamed. `None` stands for the
    /// configured name.
    #[serde(default)]
    pub listener: Option<String>,
}

impl Note {
    /// The path of a segment's note in the `set_aside` directory.
    pub(crate) fn path(folder: &Path, number: u64) -> PathBuf {
        folder.join(format!("segment-{number:012}.json"))
    }

    /// Hard-links the segment's file and state into `set_aside`, and writes this note next to them.
    /// `record_bytes_max` limits the memory for one record, in case the start state must be rebuilt.
    ///
    /// # Errors
    /// On a disk error.
    pub(crate) fn keep(&self, data: &Path, number: u64, record_bytes_max: Option<usize>) -> io::Result<()> {
        let journal = data.join("journal");
        let folder = data.join("set_aside");
        // The state file may not be written yet, or may have been deleted to save space. Rebuild the state now, before
        // the earlier segments are deleted.
        if !state_file::path(&journal, number).exists()
            && let Ok(Some(state)) = replay::state_within(&journal, number, record_bytes_max)
        {
            let written = state_file::write(&folder, number, &state);
            if let Err(error) = written {
                tracing::warn!("the start state of segment {number} cannot be set aside: {error}");
            }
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
    pub(crate) fn write(&self, folder: &Path, number: u64) -> io::Result<()> {
        super::replace(&Note::path(folder, number), &serde_json::to_vec_pretty(self)?)
    }

    /// Combines this note with an `earlier` note of the same segment, so that one note lists all sinks. The listener's
    /// message counts follow the store, so the store's note takes precedence. `is_store` is true if `self` is the
    /// store's note.
    pub(crate) fn merge(self, earlier: Option<Note>, is_store: bool) -> Note {
        let Some(earlier) = earlier else { return self };
        let (mut note, other) = if is_store { (self, earlier) } else { (earlier, self) };
        for sink in other.other_sinks.into_iter().chain([other.sink]) {
            if sink != note.sink && !note.other_sinks.contains(&sink) {
                note.other_sinks.push(sink);
            }
        }
        note
    }

    /// Reads the note of a segment; `None` if the note is missing or invalid.
    pub(crate) fn read(folder: &Path, number: u64) -> Option<Note> {
        serde_json::from_slice(&fs::read(Note::path(folder, number)).ok()?).ok()
    }
}
