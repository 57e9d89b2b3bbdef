//! The shipper's state file, which holds the position in each log (`tracked`) and the window that the server has not
//! confirmed yet. Each save replaces the whole file.
use super::Window;
use crate::files::{FileV1, Tracked};
use metlog_runtime::atomic_file::{self, Readers};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::fs::{File, TryLockError};
use std::io::{self, Error, ErrorKind, Write};
use std::path::{Path, PathBuf};

/// The version of the format that is written. Version 1 is still read.
const VERSION: u32 = 2;

/// The JSON of a state file.
#[derive(Serialize, Deserialize)]
struct Stored<'s> {
    version: u32,
    /// The sender ID, in hex.
    sender: String,
    window: Cow<'s, Window>,
    tracked: Cow<'s, Tracked>,
}

/// The JSON of a state file of version 1.
#[derive(Deserialize)]
struct StoredV1 {
    sender: String,
    sequence: u64,
    files: Vec<FileV1>,
    /// The datagrams that were sent but not confirmed.
    sent: Vec<PartV1>,
}

/// An unconfirmed datagram in version 1. It covers a file's lines from the stored position, or from the end of the
/// previous part, up to `end`.
#[derive(Debug, Deserialize)]
pub(super) struct PartV1 {
    /// An index into the state's list of files.
    pub file: usize,
    pub end: u64,
}

/// What a state file holds.
#[derive(Debug, Default)]
pub(super) struct State {
    /// The sender ID, or `None` if there is no state file yet.
    pub sender: Option<u64>,
    pub window: Window,
    pub tracked: Tracked,
    /// The unconfirmed datagrams of version 1, each with the path of its file.
    pub parts_v1: Vec<(PartV1, PathBuf)>,
}

/// A state file owned exclusively by this process.
#[derive(Debug)]
pub(super) struct StateFile {
    pub path: PathBuf,
    /// The file's current content.
    saved: Vec<u8>,
    /// The lock is released when this process exits.
    _lock: File,
}

impl StateFile {
    /// The paths of the state file, its lock file, and the temporary file that replaces it.
    pub(super) fn paths(path: &Path) -> [PathBuf; 3] {
        ["", ".lock", ".new"].map(|suffix| {
            let mut path = path.as_os_str().to_owned();
            path.push(suffix);
            path.into()
        })
    }

    /// Locks the file, and reads it if it exists.
    pub(super) fn open(path: &Path) -> io::Result<(StateFile, State)> {
        let [path, lock, _] = StateFile::paths(path);
        let lock = File::create(lock)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => Error::new(ErrorKind::WouldBlock, "in use by another process"),
            TryLockError::Error(error) => error,
        })?;
        let (state, saved) = match std::fs::read(&path) {
            Ok(bytes) => (decode(&bytes, &path)?, bytes),
            Err(error) if error.kind() == ErrorKind::NotFound => Default::default(),
            Err(error) => return Err(error),
        };
        Ok((StateFile { path, saved, _lock: lock }, state))
    }

    /// Replaces the state file if its content has changed. The new content is on disk when this returns.
    pub(super) fn save(&mut self, sender: u64, window: &Window, tracked: &Tracked) -> io::Result<()> {
        let sender = format!("{sender:016x}");
        let window = Cow::Borrowed(window);
        let tracked = Cow::Borrowed(tracked);
        let bytes = serde_json::to_vec(&Stored { version: VERSION, sender, window, tracked })?;
        if bytes == self.saved {
            return Ok(());
        }
        let [.., new] = StateFile::paths(&self.path);
        // The state holds log lines that other users may not be allowed to read.
        atomic_file::replace_with(&self.path, &new, Readers::Owner, |file| file.write_all(&bytes))?;
        self.saved = bytes;
        Ok(())
    }
}

/// Reads a state file of either version. `path` is the state file's own path.
fn decode(bytes: &[u8], path: &Path) -> io::Result<State> {
    #[derive(Deserialize)]
    struct Version {
        version: u32,
    }
    let invalid = |message: String| Error::new(ErrorKind::InvalidData, message);
    let sender_of = |hex: &str| match u64::from_str_radix(hex, 16) {
        Ok(sender) => Ok(Some(sender)),
        Err(_) => Err(invalid(format!("`{hex}` is not a valid sender ID"))),
    };
    match serde_json::from_slice::<Version>(bytes)?.version {
        1 => {
            let StoredV1 { sender, sequence, files, sent } = serde_json::from_slice(bytes)?;
            let with_path = |part: PartV1| match files.get(part.file) {
                Some(file) => Ok((part, file.path.clone())),
                None => Err(invalid(format!("there is no file number {}", part.file))),
            };
            Ok(State {
                sender: sender_of(&sender)?,
                window: Window { sequence, ..Window::default() },
                tracked: Tracked::import(&files, path)?,
                parts_v1: sent.into_iter().map(with_path).collect::<io::Result<_>>()?,
            })
        }
        VERSION => {
            let Stored { sender, window, tracked, .. } = serde_json::from_slice(bytes)?;
            let window = window.into_owned();
            let tracked = tracked.into_owned();
            Ok(State { sender: sender_of(&sender)?, window, tracked, parts_v1: Vec::new() })
        }
        version => Err(invalid(format!("unsupported version {version}, expected {VERSION}"))),
    }
}
