//! Read positions, kept in a file that is replaced as a whole, so that shipping resumes where it left off.
//!
//! Each datagram is recorded before it is sent. A shipper killed midway resends exactly the same datagrams with the
//! same sequence numbers; the server accepts each number once.
use serde::{Deserialize, Serialize};
use std::fs::{File, TryLockError};
use std::io::{self, Error, ErrorKind, Write};
use std::path::{Path, PathBuf};

/// The file format version.
const VERSION: u32 = 1;

/// Number of bytes used to recognise a file, at its start and before a position.
pub const MARK_BYTES: usize = 256;

/// The persisted state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    version: u32,
    /// The sender id, in hex. Generated once.
    sender: String,
    /// The sequence number of the first unconfirmed datagram.
    pub sequence: u64,
    /// The read position in each file.
    pub files: Vec<Position>,
    /// Datagrams that may have been sent: the first has the number `sequence`.
    pub sent: Vec<Part>,
}

/// How far a file was read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// As given on the command line.
    pub path: PathBuf,
    /// Device of the file that was read, which may since have been renamed.
    pub device: u64,
    /// Inode of that file.
    pub inode: u64,
    /// Everything before this byte offset has been sent. For a compressed file, it counts decompressed bytes.
    pub offset: u64,
    /// The first bytes of the file.
    pub head: Mark,
    /// The last bytes before `offset`.
    pub tail: Mark,
}

/// A fingerprint of a few bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// Number of bytes.
    pub bytes: u64,
    /// Their CRC-32C.
    pub crc: u32,
}

impl Mark {
    /// Fingerprints these bytes.
    pub fn of(bytes: &[u8]) -> Mark {
        Mark { bytes: bytes.len() as u64, crc: crc32c::crc32c(bytes) }
    }
}

/// The file range covered by a datagram.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// Index of the file.
    pub file: usize,
    /// Start offset, in bytes.
    pub start: u64,
    /// End offset.
    pub end: u64,
}

/// A state file owned exclusively by this process.
#[derive(Debug)]
pub struct StateFile {
    path: PathBuf,
    /// The lock is released when this process exits.
    _lock: File,
}

impl StateFile {
    /// Locks the file and reads it if it exists; otherwise `sender` becomes the sender id.
    ///
    /// # Errors
    /// A descriptive error if it is locked by another process, unreadable, or from a newer version.
    pub fn open(path: &Path, sender: u64) -> io::Result<(StateFile, State)> {
        let mut lock_path = path.as_os_str().to_owned();
        lock_path.push(".lock");
        let lock = File::create(&lock_path)?;
        match lock.try_lock() {
            Ok(()) => (),
            Err(TryLockError::WouldBlock) => {
                return Err(Error::new(ErrorKind::WouldBlock, "in use by another process"));
            }
            Err(TryLockError::Error(error)) => return Err(error),
        }
        let file = StateFile { path: path.to_owned(), _lock: lock };
        let state = match std::fs::read(path) {
            Ok(bytes) => serde_json::from_slice(&bytes)?,
            Err(error) if error.kind() == ErrorKind::NotFound => State {
                version: VERSION,
                sender: format!("{sender:016x}"),
                sequence: 0,
                files: Vec::new(),
                sent: Vec::new(),
            },
            Err(error) => return Err(error),
        };
        if state.version != VERSION {
            let newer = format!("unsupported version {}, expected {VERSION}", state.version);
            return Err(Error::new(ErrorKind::InvalidData, newer));
        }
        Ok((file, state))
    }

    /// Replaces the file; it is on disk when this returns.
    ///
    /// # Errors
    /// File system errors.
    pub fn save(&self, state: &State) -> io::Result<()> {
        let mut beside = self.path.as_os_str().to_owned();
        beside.push(".new");
        let mut file = File::create(&beside)?;
        file.write_all(&serde_json::to_vec(state)?)?;
        file.sync_data()?;
        std::fs::rename(&beside, &self.path)?;
        let folder = self.path.parent().filter(|folder| !folder.as_os_str().is_empty());
        File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
    }
}

impl State {
    /// The sender id.
    ///
    /// # Errors
    /// If it was edited into something invalid.
    pub fn sender(&self) -> io::Result<u64> {
        let wrong = |_| Error::new(ErrorKind::InvalidData, format!("`{}` is not a valid sender ID", self.sender));
        u64::from_str_radix(&self.sender, 16).map_err(wrong)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_read_back_and_belongs_to_one() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state");
        let (file, mut state) = StateFile::open(&path, 0xab).unwrap();
        assert_eq!(state.sender().unwrap(), 0xab);
        let mark = Mark::of(b"first");
        state.sequence = 7;
        state.files.push(Position { path: "a".into(), device: 1, inode: 2, offset: 3, head: mark, tail: mark });
        state.sent.push(Part { file: 0, start: 3, end: 9 });
        file.save(&state).unwrap();
        assert_eq!(StateFile::open(&path, 1).unwrap_err().to_string(), "in use by another process");
        drop(file);
        assert_eq!(StateFile::open(&path, 1).unwrap().1, state, "the sender is drawn once");
    }

    #[test]
    fn what_is_no_state_is_not_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        for text in ["", "{}", r#"{"version":2,"sender":"1","sequence":0,"files":[],"sent":[]}"#] {
            let path = folder.path().join("state");
            std::fs::write(&path, text).unwrap();
            assert!(StateFile::open(&path, 1).is_err(), "{text}");
            assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
        }
    }
}
