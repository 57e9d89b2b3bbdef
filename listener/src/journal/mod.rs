//! The journal: writes received input to disk before any later step can fail.
//!
//! A segment is a file of records. The newest segment is being written; older ones are sealed and wait for the sinks. A
//! segment starts with counts and decoding settings (`begin`), and its start state is in a file next to it
//! (`state_file`), so each segment can be read without its predecessors. This module owns the files; `record` owns
//! their format; `replay` interprets the records; `v01` reads the data of version 0.1.
//!
//! Nothing here waits for a disk sync: the next segment's file is created in advance ([`Spare`]), and callers that need
//! an append to be durable wait for a sync performed elsewhere (`pipeline/sync.rs`).
pub mod begin;
pub(crate) mod cold;
pub(crate) mod dump;
pub(crate) mod envelope;
pub(crate) mod ordered;
pub(crate) mod origin;
pub(crate) mod reader;
pub(crate) mod receipts;
pub mod record;
pub(crate) mod replay;
pub mod reserve;
pub(crate) mod segment;
pub(crate) mod set_aside;
pub(crate) mod state_file;
pub(crate) mod v01;

pub use metlog_runtime::atomic_file::replace;

use crate::config::JournalConfig;
use begin::Begin;
use metlog_runtime::atomic_file::sync_directory;
use record::{Builder, Framing, code};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Why an append failed. The journal is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum Refused {
    /// The disk budget is used up.
    #[error("the journal has reached its disk budget")]
    Budget,
    /// The write failed.
    #[error("the journal cannot be written: {0}")]
    Io(#[from] io::Error),
}

/// The next segment's file, created and synced in advance.
#[derive(Debug)]
pub struct Spare {
    segment: u64,
    file: File,
    /// The file's random magic number and checksum seed, with which its records are written.
    framing: Framing,
    /// The size of the file's header, which is all that the file holds so far.
    head_bytes: u64,
}

impl Spare {
    /// Creates the file and syncs it and its name. A file that never gets its first record is removed at the next
    /// start-up.
    ///
    /// # Errors
    /// On a disk error; no file is left behind.
    pub fn new(folder: &Path, segment: u64) -> io::Result<Spare> {
        let framing = Framing::salted(rand::random());
        let path = folder.join(file_name(segment));
        let head = framing.head();
        let created = create_synced(folder, &path, &head);
        if created.is_err() {
            let _ = fs::remove_file(&path);
        }
        Ok(Spare { segment, file: created?, framing, head_bytes: head.len() as u64 })
    }

    /// The number of the segment that this file is for.
    pub fn segment(&self) -> u64 {
        self.segment
    }
}

/// The writer of the active segment, which also keeps the total size of the journal within its budget.
#[derive(Debug)]
pub struct Journal {
    config: JournalConfig,
    segment: u64,
    file: Arc<File>,
    framing: Framing,
    /// Size of the active segment.
    bytes: u64,
    /// Size of older segments and state files.
    other_bytes: u64,
    /// True if the active segment's file has unsynced bytes.
    dirty: bool,
    /// Sealed files with unsynced bytes.
    unsynced: Vec<Arc<File>>,
    /// Total bytes appended by this process. Callers that wait for a sync identify the end of their record by this
    /// position.
    position: u64,
    /// The end and serial number of each statsd window whose start is not recorded yet because the write failed.
    unrecorded_windows: Vec<(i64, u64)>,
}

/// A segment's file name: zero-padded, so that names sort numerically.
pub fn file_name(segment: u64) -> String {
    format!("segment-{segment:012}.mlj")
}

/// The number in a file name; `None` if it is not a segment's name.
pub fn number_of(name: &str, extension: &str) -> Option<u64> {
    name.strip_prefix("segment-")?.strip_suffix(extension)?.parse().ok()
}

/// The segments of a folder, oldest first, with their sizes in bytes.
///
/// # Errors
/// If the folder cannot be read.
pub fn segments(folder: &Path) -> io::Result<Vec<(u64, u64)>> {
    list(folder, ".mlj")
}

/// The `segment-<number><extension>` files in a folder, lowest number first, with their sizes in bytes.
///
/// # Errors
/// If the folder cannot be read.
pub fn list(folder: &Path, extension: &str) -> io::Result<Vec<(u64, u64)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if let Some(segment) = entry.file_name().to_str().and_then(|name| number_of(name, extension)) {
            found.push((segment, entry.metadata()?.len()));
        }
    }
    found.sort_unstable();
    Ok(found)
}

impl Journal {
    /// Starts a journal by writing the first record to `spare`. `other_bytes` is the size of the existing segments and
    /// state files, which count against the budget too.
    ///
    /// # Errors
    /// On a disk error.
    pub fn begin(
        config: JournalConfig,
        spare: Spare,
        other_bytes: u64,
        begin: &Begin,
        now: i64,
    ) -> io::Result<Journal> {
        let bytes = write_begin(&spare, begin, now)?;
        // Start-up deletes delivered segments next, after which only this record has their counts.
        spare.file.sync_all()?;
        Ok(Journal {
            config,
            segment: spare.segment,
            file: Arc::new(spare.file),
            framing: spare.framing,
            bytes,
            other_bytes,
            dirty: false,
            unsynced: Vec::new(),
            position: 0,
            unrecorded_windows: Vec::new(),
        })
    }

    /// The number of the active segment.
    pub fn segment(&self) -> u64 {
        self.segment
    }

    /// Size of the active segment in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The size of all segments and state files.
    pub fn total_bytes(&self) -> u64 {
        self.bytes + self.other_bytes
    }

    /// The position at which the last record ends, counted in bytes appended by this process.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Records the start of a statsd window, so that a replay puts each value into the same window. `end` and `now` are
    /// in µs since 1970, and `serial` numbers the windows. If the write fails, it is retried before the next append.
    pub(crate) fn window_began(&mut self, end: i64, serial: u64, now: i64) {
        self.unrecorded_windows.push((end, serial));
        let _ = self.write_windows(now);
    }

    /// Writes the starts of windows that are not recorded yet, oldest first.
    fn write_windows(&mut self, received_at: i64) -> Result<(), Refused> {
        while let Some((end, serial)) = self.unrecorded_windows.first().copied() {
            let payload = [end.to_le_bytes(), serial.to_le_bytes()].concat();
            self.write(Builder::of(code::WINDOW, &payload).finish(self.framing, received_at))?;
            self.unrecorded_windows.remove(0);
        }
        Ok(())
    }

    /// Finishes a record and appends it.
    ///
    /// # Errors
    /// [`Refused`]; no part of the record is left in the file.
    pub fn append(&mut self, builder: &mut Builder, received_at: i64) -> Result<(), Refused> {
        if self.total_bytes() + builder.len() as u64 > self.config.budget_bytes {
            return Err(Refused::Budget);
        }
        self.write_windows(received_at)?;
        self.write(builder.finish(self.framing, received_at))
    }

    /// Writes a finished record to the active segment, without checking the budget.
    fn write(&mut self, record: &[u8]) -> Result<(), Refused> {
        if let Err(error) = (&*self.file).write_all(record) {
            // The write may have been partial. Truncate it, or the next append would follow a torn record.
            if let Err(truncate_error) = self.file.set_len(self.bytes) {
                // The partial write remains as garbage; a later truncation must not remove a good record.
                self.bytes = self.file.metadata().map_or(self.bytes, |file| file.len());
                return Err(truncate_error.into());
            }
            return Err(error.into());
        }
        self.bytes += record.len() as u64;
        self.position += record.len() as u64;
        self.dirty = true;
        Ok(())
    }

    /// Seals the active segment, and continues in `spare`. Only one short write is needed, for the first record.
    ///
    /// # Errors
    /// If the write fails; the spare is returned and the old segment stays active.
    pub(crate) fn switch(&mut self, spare: Spare, begin: &Begin, now: i64) -> Result<(), (Spare, io::Error)> {
        let bytes = match write_begin(&spare, begin, now) {
            Ok(bytes) => bytes,
            Err(error) => return Err((spare, error)),
        };
        self.other_bytes += self.bytes;
        self.position += bytes;
        self.segment = spare.segment;
        self.framing = spare.framing;
        let sealed = std::mem::replace(&mut self.file, Arc::new(spare.file));
        if self.dirty {
            self.unsynced.push(sealed);
        }
        self.dirty = true;
        self.bytes = bytes;
        // The first record says which window is open. Earlier unrecorded windows received no values, and can be
        // dropped.
        self.unrecorded_windows.clear();
        Ok(())
    }

    /// Returns the files written since the last call, and the position reached. Syncing is slow, so the caller syncs
    /// the files without holding the journal's lock, and passes those that fail to [`Journal::sync_failed`].
    pub(crate) fn take_unsynced(&mut self) -> (Vec<Arc<File>>, u64) {
        let mut files = std::mem::take(&mut self.unsynced);
        if self.dirty {
            self.dirty = false;
            files.push(self.file.clone());
        }
        (files, self.position)
    }

    /// Marks a file as unsynced again after its sync has failed.
    pub(crate) fn sync_failed(&mut self, file: Arc<File>) {
        self.unsynced.push(file);
    }

    /// The size above which appends are refused.
    pub(crate) fn budget_bytes(&self) -> u64 {
        self.config.budget_bytes
    }

    /// Sets the size above which appends are refused. The size changes because the directory `set_aside` shares the
    /// disk budget.
    pub(crate) fn set_budget_bytes(&mut self, bytes: u64) {
        self.config.budget_bytes = bytes;
    }

    /// Accounts for a new state file of this size.
    pub fn added(&mut self, bytes: u64) {
        self.other_bytes += bytes;
    }

    /// Accounts for deleted files of this size.
    pub fn removed(&mut self, bytes: u64) {
        self.other_bytes = self.other_bytes.saturating_sub(bytes);
    }
}

/// Writes the first record and returns the resulting file size.
fn write_begin(spare: &Spare, begin: &Begin, now: i64) -> io::Result<u64> {
    let mut builder = Builder::of(code::BEGIN, &begin.encode());
    let record = builder.finish(spare.framing, now);
    if let Err(error) = (&spare.file).write_all(record) {
        spare.file.set_len(spare.head_bytes)?;
        return Err(error);
    }
    Ok(spare.head_bytes + record.len() as u64)
}

/// The path of a segment in a journal folder.
pub fn path(folder: &Path, segment: u64) -> PathBuf {
    folder.join(file_name(segment))
}

/// Removes those of the files that exist, and stops at the first error.
pub(crate) fn remove_files(paths: &[PathBuf]) -> io::Result<()> {
    for path in paths {
        match fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => (),
        }
    }
    Ok(())
}

/// Creates the file `path` in `folder` with the content `head`, syncs both, and opens the file for appending.
fn create_synced(folder: &Path, path: &Path, head: &[u8]) -> io::Result<File> {
    let mut file = OpenOptions::new().create(true).truncate(true).write(true).open(path)?;
    file.write_all(head)?;
    file.sync_all()?;
    sync_directory(folder)?;
    // Reopen with `O_APPEND`, so that after a failed write is truncated away, the next write goes to the new end.
    OpenOptions::new().append(true).open(path)
}
