//! The disk space to which a query spills the data that does not fit into its memory.
//!
//! All of a query's spill files consist of blocks in one unnamed file. Any number of spill files therefore take one
//! descriptor, and the kernel frees the space even if the process is killed.
use super::size_text;
use crate::error::{Error, ErrorKind};
use bytes::Bytes;
use datafusion::error::Result;
use datafusion::execution::{SpillFile, SpillWriter, TempFileFactory};
use futures::{Stream, stream};
use parking_lot::Mutex;
use rustix::fs::{Access, access, statvfs};
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};

const BLOCK_BYTES: u64 = 128 << 10;

/// The free space is checked each time the file has grown by this much.
const CHECK_BYTES: u64 = 4 << 20;

/// The directory to which queries may spill, and the limits on the disk space that they use.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Spill {
    /// An `OsString` can be serialised even if it is not UTF-8, unlike a `PathBuf`.
    directory: OsString,
    bytes_max: u64,
    /// The free space to leave for the journal, in which the server keeps received data until it is stored.
    journal_bytes: u64,
}

impl Spill {
    /// Lets each query write up to `bytes_max` in `directory`, as long as `journal_bytes` stay free on that disk.
    pub fn new(directory: PathBuf, bytes_max: u64, journal_bytes: u64) -> Spill {
        Spill { directory: directory.into(), bytes_max, journal_bytes }
    }

    fn directory(&self) -> &Path {
        Path::new(&self.directory)
    }

    /// Checks that a file of `file_bytes` may grow by another block.
    pub(crate) fn check_room(&self, file_bytes: u64) -> Result<(), Obstacle> {
        if file_bytes + BLOCK_BYTES > self.bytes_max {
            return Err(Obstacle::Limit(self.bytes_max));
        }
        if !file_bytes.is_multiple_of(CHECK_BYTES) {
            return Ok(());
        }
        let disk = access(self.directory(), Access::WRITE_OK).and_then(|()| statvfs(self.directory()));
        let disk = disk.map_err(|error| self.unwritable(error.into()))?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < self.journal_bytes.saturating_add(CHECK_BYTES) {
            return Err(Obstacle::Full(self.directory().to_owned(), self.journal_bytes));
        }
        Ok(())
    }

    fn unwritable(&self, error: io::Error) -> Obstacle {
        Obstacle::Unwritable(self.directory().to_owned(), error)
    }
}

/// Why a query cannot spill.
#[derive(Debug)]
pub(crate) enum Obstacle {
    /// The query has reached its limit of this many bytes.
    Limit(u64),
    /// The free space on this directory's disk is down to this many bytes, which are kept for the journal.
    Full(PathBuf, u64),
    Unwritable(PathBuf, io::Error),
}

impl Obstacle {
    /// Returns the user's error for a query that needs more than `memory_bytes`, and meets this obstacle.
    pub(crate) fn error(&self, memory_bytes: usize) -> Error {
        let why = match self {
            Obstacle::Limit(bytes) => format!("more disk than `query.spill_max` ({}): raise either", size_text(*bytes)),
            Obstacle::Full(directory, 0) => {
                format!("the disk of {} is full: set `query.spill_directory`", directory.display())
            }
            Obstacle::Full(directory, bytes) => format!(
                "the free space in {} is kept for `journal.budget` ({}): set `query.spill_directory` to another disk",
                directory.display(),
                size_text(*bytes)
            ),
            Obstacle::Unwritable(directory, error) => format!(
                "it cannot spill to {} ({error}): set `query.spill_directory` to a writable directory",
                directory.display()
            ),
        };
        let memory = size_text(memory_bytes as u64);
        let message =
            format!("the query needs more memory than `query.memory` ({memory}), and {why}, or select fewer rows");
        Error::new(ErrorKind::Limit, message)
    }
}

/// The spill files of one query. Clones refer to the same files.
#[derive(Clone)]
pub(crate) struct SpillSpace(Arc<Space>);

struct Space {
    spill: Spill,
    /// The unnamed file, which is created on first use.
    file: OnceLock<io::Result<File>>,
    blocks: Mutex<Blocks>,
    obstacle: OnceLock<Obstacle>,
}

#[derive(Default)]
struct Blocks {
    /// Where the next new block starts.
    end: u64,
    /// The offsets of the blocks that dropped spill files have released.
    free: Vec<u64>,
}

impl SpillSpace {
    pub(crate) fn new(spill: Spill) -> SpillSpace {
        let space = Space { spill, file: OnceLock::new(), blocks: Mutex::default(), obstacle: OnceLock::new() };
        // Check the disk now. A query that expects to spill keeps part of its memory free. If it is known from the
        // start that spilling is impossible, the query can use all of its memory instead.
        if let Err(obstacle) = space.spill.check_room(0) {
            space.fail(obstacle);
        }
        SpillSpace(Arc::new(space))
    }

    /// Returns the reason why nothing more can be written, if there is one. The reason is recorded here because
    /// DataFusion keeps only the text of a writer's error.
    pub(crate) fn obstacle(&self) -> Option<&Obstacle> {
        self.0.obstacle.get()
    }
}

impl Space {
    fn fail(&self, obstacle: Obstacle) -> io::Error {
        self.obstacle.get_or_init(|| obstacle);
        io::Error::other("the query cannot spill")
    }

    fn file(&self) -> io::Result<&File> {
        let file = self.file.get_or_init(|| tempfile::tempfile_in(self.spill.directory()));
        file.as_ref().map_err(|error| self.fail(self.spill.unwritable(error.kind().into())))
    }

    /// Allocates a block, preferably a released one, and returns its offset.
    fn take_block(&self) -> io::Result<u64> {
        let mut blocks = self.blocks.lock();
        if let Some(start) = blocks.free.pop() {
            return Ok(start);
        }
        let start = blocks.end;
        self.spill.check_room(start).map_err(|obstacle| self.fail(obstacle))?;
        blocks.end += BLOCK_BYTES;
        Ok(start)
    }
}

impl TempFileFactory for SpillSpace {
    fn create_temp_file(&self, _: &str) -> Result<Arc<dyn SpillFile>> {
        Ok(Arc::new(Handle(Arc::new(ScratchFile { space: Arc::clone(&self.0), extent: Mutex::default() }))))
    }
}

/// One spill file.
struct ScratchFile {
    space: Arc<Space>,
    extent: Mutex<Extent>,
}

#[derive(Default)]
struct Extent {
    /// The offsets of the spill file's blocks in the unnamed file, in order.
    blocks: Vec<u64>,
    bytes: u64,
}

impl Extent {
    /// Translates an offset in the spill file into an offset in the unnamed file.
    fn place(&self, offset: u64) -> u64 {
        self.blocks[(offset / BLOCK_BYTES) as usize] + offset % BLOCK_BYTES
    }
}

impl ScratchFile {
    /// Reads from `offset` to the end of that block. Returns `None` at the end of the spill file.
    fn read(&self, offset: u64) -> io::Result<Option<Bytes>> {
        let extent = self.extent.lock();
        let length = (extent.bytes - offset).min(BLOCK_BYTES - offset % BLOCK_BYTES);
        if length == 0 {
            return Ok(None);
        }
        let mut bytes = vec![0; length as usize];
        self.space.file()?.read_exact_at(&mut bytes, extent.place(offset))?;
        Ok(Some(bytes.into()))
    }
}

impl Drop for ScratchFile {
    fn drop(&mut self) {
        self.space.blocks.lock().free.append(&mut self.extent.lock().blocks);
    }
}

/// A spill file, or its writer.
struct Handle(Arc<ScratchFile>);

impl SpillFile for Handle {
    fn size(&self) -> Option<u64> {
        Some(self.0.extent.lock().bytes)
    }

    fn read_stream(&self) -> Result<Pin<Box<dyn Stream<Item = Result<Bytes>> + Send>>> {
        let part = Arc::clone(&self.0);
        let mut offset = 0;
        // DataFusion's repartitioning reads a spill file while the file is still being written. Reading ahead could hit
        // the end of the file too early, so each block is read only when it is asked for.
        let next = move || {
            let read = part.read(offset).transpose()?;
            offset += read.as_ref().map_or(0, Bytes::len) as u64;
            Some(read.map_err(Into::into))
        };
        Ok(Box::pin(stream::iter(std::iter::from_fn(next))))
    }

    fn open_writer(&self) -> Result<Box<dyn SpillWriter>> {
        Ok(Box::new(Handle(Arc::clone(&self.0))))
    }
}

impl io::Write for Handle {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let space = &self.0.space;
        let mut extent = self.0.extent.lock();
        if extent.bytes == extent.blocks.len() as u64 * BLOCK_BYTES {
            extent.blocks.push(space.take_block()?);
        }
        let length = bytes.len().min((BLOCK_BYTES - extent.bytes % BLOCK_BYTES) as usize);
        let written = space.file()?.write_all_at(&bytes[..length], extent.place(extent.bytes));
        written.map_err(|error| space.fail(space.spill.unwritable(error)))?;
        extent.bytes += length as u64;
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl SpillWriter for Handle {
    fn finish(&mut self) -> Result<()> {
        Ok(())
    }
}
