//! Turns log files into *windows* of numbered batches, so that killing the process never skips or repeats a line.
//!
//! Before any batch of a window is sent, the window is stored together with the file positions after it. After a kill,
//! the same batches are sent with the same numbers, and the server accepts each number only once.
//!
//! A *batch* is the records of one datagram, and its *sequence number* counts the sender's datagrams. The caller takes
//! a window from [`Shipper::next_window`], sends it until the server has every batch, and then calls
//! [`Shipper::confirm`].
#[cfg(test)]
mod model;
mod state;
#[cfg(test)]
mod tests;

use crate::files::{self, Follower};
use crate::pack::{BATCH_BYTES_MAX, Batch, Origin, Packer};
use crate::parse::Parsed;
use crate::record::Record;
use metlog_model::wire::limits::NAME_BYTES_MAX;
use serde::{Deserialize, Serialize};
use state::{PartV1, StateFile};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Instant;

/// The most datagrams in a window. This is far below the 1,024 sequence numbers that a listener remembers.
const WINDOW_DATAGRAMS: usize = 64;
/// The size at which a window is closed early. Only long lines reach it.
const WINDOW_BYTES: usize = 1 << 20;
/// A record with larger buffers is not reused, or all buffers would grow to the size of the longest lines.
const SPARE_BYTES_MAX: usize = 2 << 10;

/// Why shipping cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The state file cannot be locked, read or written.
    #[error("{}: {error}", path.display())]
    State {
        /// The path of the state file.
        path: PathBuf,
        /// The cause.
        error: io::Error,
    },
    /// A state file of version 1 has unconfirmed lines of a log that is not among the paths.
    #[error("{} is partly sent: include it in the file list", .0.display())]
    PartlySent(PathBuf),
    /// A directory cannot be read.
    #[error(transparent)]
    Scan(io::Error),
}

/// Messages that are delivered together.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Window {
    /// The sequence number of the first batch.
    pub sequence: u64,
    /// The batches, one for each datagram.
    pub batches: Vec<Batch>,
    /// Counters and timers in Metlog JSON, which cannot carry a sequence number.
    pub unnumbered: Vec<String>,
    /// Whether the window was loaded from the state file, so that an earlier process may have sent part of it.
    #[serde(skip)]
    pub is_resumed: bool,
}

/// The current time.
#[derive(Debug, Clone, Copy)]
pub struct Now {
    /// µs since 1970 UTC.
    pub wall: i64,
    /// A monotonic time, for measuring how long a file has been idle.
    pub monotonic: Instant,
}

/// Reads logs, and keeps a state file.
pub struct Shipper {
    /// The source of the lines.
    pub follower: Follower,
    /// The sender's details, with the sender ID from the state file.
    pub origin: Origin,
    /// Collects records, and returns a batch whenever a datagram is full.
    packer: Packer,
    /// Without a state file, a later run begins anew.
    file: Option<StateFile>,
    /// Confirmed records, whose buffers the next window reuses.
    spare: Vec<Record>,
    /// The window that the server has not confirmed yet.
    window: Window,
    /// The unconfirmed datagrams of a state file of version 1, until they are rebuilt as a window.
    parts_v1: Vec<(PartV1, PathBuf)>,
}

impl Shipper {
    /// Locks and reads the state file, if there is a `path` for it.
    ///
    /// # Errors
    /// If the state file is in use, unreadable, or from a newer version.
    pub fn open(path: Option<&Path>, mut files: files::Options, mut origin: Origin) -> Result<Shipper, Error> {
        let open = |path: &Path| StateFile::open(path).map_err(|error| Error::State { path: path.to_owned(), error });
        let (file, state) = path.map(open).transpose()?.unzip();
        let state = state.unwrap_or_default();
        origin.sender = state.sender.unwrap_or(origin.sender);
        files.excluded.extend(path.into_iter().flat_map(StateFile::paths));
        let follower = Follower::new(files, state.tracked);
        let packer = Packer::new(&origin);
        let window = Window { is_resumed: true, ..state.window };
        let parts_v1 = state.parts_v1;
        Ok(Shipper { follower, origin, packer, file, spare: Vec::new(), window, parts_v1 })
    }

    /// Makes the batches of later windows fill datagrams of this size.
    pub fn set_datagram_bytes(&mut self, bytes: usize) {
        self.packer = Packer::for_datagrams_of(bytes, &self.origin);
    }

    /// The window to deliver, which stays the same until [`Shipper::confirm`]; `None` if there are no new lines.
    ///
    /// # Errors
    /// If the state file cannot be written, or a directory cannot be read.
    pub fn next_window(&mut self, now: Now) -> Result<Option<&Window>, Error> {
        if !self.parts_v1.is_empty() {
            self.rebuild_v1(now)?;
        }
        // A window that has batches is unconfirmed, and is returned again. Otherwise, first read what the last scan of
        // the files has found, and scan again only if that gives nothing.
        if self.window.batches.is_empty() {
            self.window.is_resumed = false;
            self.fill_window(now.wall);
        }
        while self.window.batches.is_empty() {
            self.follower.scan(now.monotonic).map_err(Error::Scan)?;
            self.fill_window(now.wall);
            if !self.follower.has_more() {
                break;
            }
        }
        // Store the window with the positions after it, before the caller can send any of it.
        if let Some(file) = &mut self.file {
            let saved = file.save(self.origin.sender, &self.window, self.follower.tracked());
            saved.map_err(|error| Error::State { path: file.path.clone(), error })?;
        }
        Ok(if self.window.batches.is_empty() { None } else { Some(&self.window) })
    }

    /// Records that the server has received the whole window.
    pub fn confirm(&mut self) {
        let Window { sequence, batches, .. } = std::mem::take(&mut self.window);
        self.window.sequence = sequence + batches.len() as u64;
        self.spare.clear();
        self.spare.extend(batches.into_iter().flatten().filter(|record| record.capacity() <= SPARE_BYTES_MAX));
    }

    /// The sequence number of the first unconfirmed datagram.
    pub fn sequence(&self) -> u64 {
        self.window.sequence
    }

    /// Reads lines into the window until the window is full, or all lines of the last scan have been read.
    fn fill_window(&mut self, now: i64) {
        let window = &mut self.window;
        let mut bytes = 0;
        // Advance the time by 1 µs per line, so that lines without a timestamp keep their order.
        for now in now.. {
            let has_more = self.follower.step(now, &mut |parsed| {
                let Some(record) = record_or_statistic(parsed, &mut window.unnumbered) else { return };
                bytes += record.bytes(0);
                let mut copy = self.spare.pop().unwrap_or_default();
                copy.copy_from(record);
                window.batches.extend(self.packer.push(copy));
            });
            let datagrams = window.batches.len() + window.unnumbered.len();
            if !has_more || bytes >= WINDOW_BYTES || datagrams >= WINDOW_DATAGRAMS {
                break;
            }
        }
        window.batches.extend(self.packer.close());
        // Add an empty numbered batch. Its confirmation shows at least that the server was up when the counters and
        // timers were sent.
        if window.batches.is_empty() && !window.unnumbered.is_empty() {
            window.batches.push(Batch::new());
        }
    }

    /// Rebuilds the unconfirmed window from a state file of version 1, which stored ranges of files instead of batches.
    fn rebuild_v1(&mut self, now: Now) -> Result<(), Error> {
        self.follower.scan(now.monotonic).map_err(Error::Scan)?;
        let window = &mut self.window;
        let mut never_sent = Vec::new();
        for (part, path) in std::mem::take(&mut self.parts_v1) {
            let mut batch = Batch::new();
            let mut bytes = 0;
            let is_among_paths = self.follower.read_imported(part.file, part.end, now.wall, &mut |parsed| {
                let Some(record) = record_or_statistic(parsed, &mut window.unnumbered) else { return };
                let record_bytes = record.bytes(NAME_BYTES_MAX);
                // Version 1 skipped records that were too large for a datagram, so they are sent after its batches.
                if bytes + record_bytes > BATCH_BYTES_MAX {
                    never_sent.push(vec![record.clone()]);
                } else {
                    bytes += record_bytes;
                    batch.push(record.clone());
                }
            });
            if !is_among_paths {
                return Err(Error::PartlySent(path));
            }
            window.batches.push(batch);
        }
        window.batches.extend(never_sent);
        Ok(())
    }
}

/// Returns the record of a message. A counter or timer is added to `unnumbered` instead.
fn record_or_statistic<'r>(parsed: Parsed<'r>, unnumbered: &mut Vec<String>) -> Option<&'r Record> {
    match parsed {
        Parsed::Text(record) | Parsed::Json(record, _) => Some(record),
        Parsed::Statistic(text) => {
            unnumbered.push(text.to_owned());
            None
        }
    }
}
