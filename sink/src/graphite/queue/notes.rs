//! The time ranges of the windows that `status` must name, each in a small file of the queue's directory.
//!
//! A note outlasts a restart, and an operator clears a note by deleting its file. Each kind of note has one range,
//! which grows to include later windows. The range may therefore include windows that are fine, which costs nothing:
//! `metlog resend` gives those windows the totals that they already have.
use super::label::Times;
use super::write;
use crate::graphite::seconds_now;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

/// How long a note is reported after its last addition. Windows that were given up are reported without a limit.
const REPORTED_FOR_SECONDS: i64 = 24 * 3_600;

/// What has happened to some windows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Note {
    /// The windows were dropped unsent.
    GivenUp,
    /// The windows were sent, but carbon may lack them or have other totals.
    InDoubt,
    /// The windows are sent a second time.
    Repeated,
    /// The windows were sent when they were older than carbon's finest retention.
    RolledUp,
}

impl Note {
    pub(super) fn file_name(self) -> &'static str {
        match self {
            Note::GivenUp => "given_up.json",
            Note::InDoubt => "in_doubt.json",
            Note::Repeated => "repeated.json",
            Note::RolledUp => "rolled_up.json",
        }
    }
}

/// The content of a note's file.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Entry {
    #[serde(flatten)]
    times: Times,
    /// When windows were last added, in seconds since 1970 UTC.
    #[serde(default)]
    noted_at: i64,
}

/// The notes of one queue. All methods block on the disk.
#[derive(Debug, Default, Clone)]
pub(super) struct Notes {
    directory: PathBuf,
    /// The notes that could not be written yet, for example on a full disk.
    unsaved: BTreeMap<Note, Entry>,
}

impl Notes {
    pub(super) fn new(directory: PathBuf) -> Notes {
        Notes { directory, unsaved: BTreeMap::new() }
    }

    /// The range of a note; `None` if there is no such note, or if the note has expired.
    pub(super) fn get(&self, note: Note) -> Option<Times> {
        let entry = match self.unsaved.get(&note) {
            Some(entry) => *entry,
            None => serde_json::from_slice(&fs::read(self.directory.join(note.file_name())).ok()?).ok()?,
        };
        let has_expired = note != Note::GivenUp && entry.noted_at < seconds_now() - REPORTED_FOR_SECONDS;
        (!has_expired).then_some(entry.times)
    }

    /// Widens a note's range to include `times`, if there are any.
    pub(super) fn add(&mut self, note: Note, times: Option<Times>) {
        let Some(added) = times else { return };
        let times = self.get(note).map_or(added, |earlier| earlier.join(added));
        self.unsaved.insert(note, Entry { times, noted_at: seconds_now() });
        self.save();
    }

    /// Writes the notes that are only in memory. A note that cannot be written is kept for the next call.
    pub(super) fn save(&mut self) {
        self.unsaved.retain(|note, entry| {
            let content = serde_json::to_vec(entry);
            !content.is_ok_and(|content| write(&self.directory, note.file_name(), &content).is_ok())
        });
    }
}
