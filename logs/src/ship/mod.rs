//! Turns log files into windows of numbered batches, so that no kill skips or repeats a line.
//!
//! A window is stored together with the positions after it, before any of it is sent. After a kill the same batches
//! are sent with the same numbers, and the server accepts each number once.
#[cfg(test)]
mod model;
mod state;
#[cfg(test)]
mod tests;

use crate::files::{self, FileLine, Follower};
use crate::pack::{Batch, Origin, Packer, RECORD_BYTES_MAX, Record};
use crate::parse::{Parsed, Parser};
use metlog_schemas::wire::limits::NAME_BYTES_MAX;
use serde::{Deserialize, Serialize};
use state::{PartV1, StateFile};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Instant;

/// A window is closed at this many datagrams. Even with the parts of a long last line, it stays far below the 1,024
/// sequence numbers that a listener remembers.
const WINDOW_DATAGRAMS: usize = 64;

/// Why shipping cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The state file cannot be locked, read or written.
    #[error("{}: {error}", path.display())]
    State {
        /// Its path.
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
    /// One for each datagram.
    pub batches: Vec<Batch>,
    /// Counters and timers in Metlog JSON, which cannot carry a sequence number.
    pub unnumbered: Vec<String>,
    /// An earlier process may have sent some of it.
    #[serde(skip)]
    pub is_resumed: bool,
}

/// The current time.
#[derive(Debug, Clone, Copy)]
pub struct Now {
    /// µs since 1970 UTC.
    pub wall: i64,
    /// For measuring how long a file has been idle.
    pub monotonic: Instant,
}

/// Reads logs, and keeps a state file.
pub struct Shipper {
    /// The source of the lines.
    pub follower: Follower,
    /// It has the counts of the lines.
    pub parser: Parser,
    /// With the sender ID from the state file.
    pub origin: Origin,
    logger: Option<String>,
    packer: Packer,
    path: PathBuf,
    file: StateFile,
    window: Window,
    parts_v1: Vec<(PartV1, PathBuf)>,
}

impl Shipper {
    /// Locks and reads the state file. Without a `logger`, lines get the file name of their log.
    ///
    /// # Errors
    /// If the state file is in use, unreadable, or from a newer version.
    pub fn open(
        path: &Path,
        mut files: files::Options,
        parser: Parser,
        logger: Option<String>,
        mut origin: Origin,
    ) -> Result<Shipper, Error> {
        let (file, state) = StateFile::open(path).map_err(|error| Error::State { path: path.to_owned(), error })?;
        origin.sender = state.sender.unwrap_or(origin.sender);
        files.excluded.extend(StateFile::paths(path));
        let (follower, packer) = (Follower::new(files, state.tracked), Packer::new(&origin));
        let (path, window, parts_v1) = (path.to_owned(), Window { is_resumed: true, ..state.window }, state.parts_v1);
        Ok(Shipper { follower, parser, origin, logger, packer, path, file, window, parts_v1 })
    }

    /// The window to deliver, which stays the same until [`Shipper::confirm`]; `None` if there are no new lines.
    ///
    /// # Errors
    /// If the state file cannot be written, or a directory cannot be read.
    pub fn next_window(&mut self, now: Now) -> Result<Option<&Window>, Error> {
        if !self.parts_v1.is_empty() {
            self.rebuild_v1(now)?;
        }
        if self.window.batches.is_empty() {
            self.window.is_resumed = false;
            self.gather(now.wall);
        }
        while self.window.batches.is_empty() {
            self.follower.scan(now.monotonic).map_err(Error::Scan)?;
            self.gather(now.wall);
            if !self.follower.is_disturbed() {
                break;
            }
        }
        let saved = self.file.save(self.origin.sender, &self.window, self.follower.tracked());
        saved.map_err(|error| Error::State { path: self.path.clone(), error })?;
        Ok(Some(&self.window).filter(|window| !window.batches.is_empty()))
    }

    /// Notes that the server has the window.
    pub fn confirm(&mut self) {
        self.window = Window { sequence: self.window.sequence + self.window.batches.len() as u64, ..Window::default() };
    }

    /// The sequence number of the first unconfirmed datagram.
    pub fn sequence(&self) -> u64 {
        self.window.sequence
    }

    fn gather(&mut self, now: i64) {
        let window = &mut self.window;
        while window.batches.len() + window.unnumbered.len() < WINDOW_DATAGRAMS {
            let Some(line) = self.follower.next_line() else { break };
            let records = records(&mut self.parser, self.logger.as_deref(), line, now, &mut window.unnumbered);
            window.batches.extend(records.into_iter().filter_map(|record| self.packer.push(record)));
        }
        window.batches.extend(self.packer.close());
        // An empty datagram at least shows that the server is there to receive the others.
        if window.batches.is_empty() && !window.unnumbered.is_empty() {
            window.batches.push(Batch::new());
        }
    }

    /// Version 1 stored ranges of the files instead of batches.
    fn rebuild_v1(&mut self, now: Now) -> Result<(), Error> {
        self.follower.scan(now.monotonic).map_err(Error::Scan)?;
        let (window, mut never_sent) = (&mut self.window, Vec::new());
        for (part, path) in std::mem::take(&mut self.parts_v1) {
            let (mut batch, mut bytes) = (Batch::new(), 0);
            let is_named = self.follower.read_imported(part.file, part.end, |line| {
                let records = records(&mut self.parser, self.logger.as_deref(), line, now.wall, &mut window.unnumbered);
                let more: usize = records.iter().map(|record| record.bytes(NAME_BYTES_MAX)).sum();
                // Version 1 skipped what was too large for a datagram.
                if bytes + more > RECORD_BYTES_MAX {
                    never_sent.extend(records.into_iter().map(|record| vec![record]));
                } else {
                    bytes += more;
                    batch.extend(records);
                }
            });
            if !is_named {
                return Err(Error::PartlySent(path));
            }
            window.batches.push(batch);
        }
        window.batches.extend(never_sent);
        Ok(())
    }
}

/// The records of a line; a counter or timer goes to `unnumbered` instead.
fn records(
    parser: &mut Parser,
    logger: Option<&str>,
    FileLine { line, log, previous }: FileLine<'_>,
    now: i64,
    unnumbered: &mut Vec<String>,
) -> Vec<Record> {
    let name = log.file_name().unwrap_or_default().to_string_lossy();
    match parser.parse(&line, logger.unwrap_or(&name), previous, now) {
        Parsed::Text(record) | Parsed::Json(record) => parser.fit(record, &line),
        Parsed::Statistic => {
            unnumbered.push(line.text.trim_ascii_end().to_owned());
            Vec::new()
        }
    }
}
