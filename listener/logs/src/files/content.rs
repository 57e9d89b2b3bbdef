//! Recognises a file by its content, and reads it from a position without mixing old and new content.
//!
//! A [`Position`] holds checksums of the file's first bytes and of the bytes before its offset. A file that was
//! truncated and has grown past the offset again fails the comparison, and so does another file with the same inode.
//!
//! ```text
//! [ head, up to 1 KiB ] ...... [ tail, up to 1 KiB ] | unread
//!                                                    ^ offset
//! ```
//!
//! A [`Sample`] has the head and the tail themselves, and a [`Mark`] is the checksum of either.
use super::run::Run;
use crate::framing::Framing;
use crate::lines::{Encoding, Line, Lines, Source, decompress, is_compressed, peek_framing, refuse_archive};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, ErrorKind, IoSliceMut, Read};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The number of bytes that are compared at the start of a file, and before a position.
const MARK_BYTES: usize = 1_024;
const BUFFER_BYTES: usize = 64 << 10;

/// The length and checksum of a short range of bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    bytes: usize,
    crc: u32,
}

impl Mark {
    fn new(bytes: &[u8]) -> Mark {
        Mark { bytes: bytes.len(), crc: crc32c::crc32c(bytes) }
    }

    /// Whether `bytes` begins with the bytes that this mark was made from.
    fn starts(self, bytes: &[u8]) -> bool {
        bytes.get(..self.bytes).is_some_and(|start| Mark::new(start) == self)
    }
}

/// How far a file was read, with enough of its content to recognise it. Compressed files count decompressed bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    pub offset: u64,
    /// The mark of the file's first bytes.
    head: Mark,
    /// The mark of the bytes just before `offset`.
    tail: Mark,
    /// The mark of the first line, which recognises a copy that is shorter than `head`.
    #[serde(default)]
    first_line: Mark,
}

impl Position {
    /// A position without checksums. It recognises no file, and must be replaced using [`Sample::position_within`].
    pub(crate) fn unmarked(offset: u64) -> Position {
        Position { offset, ..Position::default() }
    }
}

/// The first bytes of a file and the bytes before an offset, from which a [`Position`] is computed.
#[derive(Debug, Clone, Default)]
pub(super) struct Sample {
    /// The sampled offset. Less than the requested one if the file is shorter.
    pub offset: u64,
    pub is_compressed: bool,
    head: Vec<u8>,
    tail: Vec<u8>,
}

impl Sample {
    /// Reads the sample at `offset`. A compressed file is decompressed up to there.
    pub(super) fn take(file: &Arc<File>, offset: u64) -> io::Result<Sample> {
        seek(file, offset, Arc::default()).map(|(sample, _)| sample)
    }

    /// The first bytes, after any decompression.
    pub(super) fn head(&self) -> &[u8] {
        &self.head
    }

    pub(super) fn position(&self) -> Position {
        self.position_after(Position::default())
    }

    /// The position at `offset`, which must lie within a `run` that starts at this sample's offset.
    pub(super) fn position_within(&self, run: &Run, offset: u64) -> Position {
        let mut sample = self.clone();
        sample.advance(&run.text.as_bytes()[..(offset - run.start) as usize]);
        sample.position()
    }

    /// The position at this sample's offset. Reuses the head's checksums from an `earlier` position in the same file.
    fn position_after(&self, earlier: Position) -> Position {
        let offset = self.offset;
        let tail = Mark::new(&self.tail);
        // A head that has reached its full length no longer changes.
        if earlier.head.bytes == MARK_BYTES {
            return Position { offset, tail, ..earlier };
        }
        let head = &self.head[..(self.head.len() as u64).min(offset) as usize];
        let first_line = head.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default();
        Position { offset, head: Mark::new(head), tail, first_line: Mark::new(first_line) }
    }

    /// Whether this sample has the offset and the content that the position describes.
    pub(super) fn matches(&self, position: &Position) -> bool {
        let tail = &self.tail[self.tail.len().saturating_sub(position.tail.bytes)..];
        self.offset == position.offset && position.head.starts(&self.head) && Mark::new(tail) == position.tail
    }

    /// True if the file begins like the one that the position describes.
    pub(crate) fn starts_like(&self, position: &Position) -> bool {
        // A file that is shorter than the marked head can only be compared by its first line.
        let mark = if self.head.len() < position.head.bytes { position.first_line } else { position.head };
        mark.bytes > 0 && mark.starts(&self.head)
    }

    /// Moves the sample past the next `bytes` of the file.
    fn advance(&mut self, bytes: &[u8]) {
        // The head grows only if `bytes` directly follow it.
        if self.head.len() as u64 == self.offset {
            self.head.extend(bytes.iter().take(MARK_BYTES - self.head.len()));
        }
        extend_tail(&mut self.tail, bytes);
        self.offset += bytes.len() as u64;
    }
}

/// Reads lines from a position.
pub(super) struct Reader {
    lines: Lines,
    /// The offset reached in the file on disk, shared with the source that updates it.
    fetched: Arc<AtomicU64>,
    /// The sample at the end of the last line that was returned.
    sample: Sample,
    /// The position after the last line that was returned.
    pub position: Position,
    /// The offset at which the reader started.
    pub start: u64,
    encoding: Encoding,
    pub framing: Framing,
    /// Whether reading stopped before an unterminated last line.
    pub has_left_a_line: bool,
    /// Whether a returned line was the rest of a line that had earlier been read without its terminator.
    pub has_split_a_line: bool,
}

/// A last line that has no terminator yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct Unterminated {
    /// The offset after the line.
    pub end: u64,
    /// Whether appended data could not be read separately, because the line ends within a character, a JSON object or
    /// preallocated space.
    pub is_inseparable: bool,
}

impl Reader {
    /// Opens a reader at `position` that stops at the offset `end`. Fails with [`Changed`] if the file does not match
    /// the position. With `takes_arrays`, each object of a file that is one JSON array counts as a line.
    pub(super) fn open(
        file: &Arc<File>,
        position: &Position,
        end: u64,
        encoding: Encoding,
        takes_arrays: bool,
    ) -> io::Result<Reader> {
        let fetched = Arc::default();
        let (mut sample, source) = seek(file, position.offset, Arc::clone(&fetched))?;
        if !sample.matches(position) {
            return Err(io::Error::other(Changed));
        }
        refuse_archive(&sample.head)?;
        let source = Box::new(source.take(end.saturating_sub(position.offset)));
        let encoding = encoding.detect(&sample.head);
        encoding.refuse_unmarked_utf16(&sample.head)?;
        // The framing shows at the start of the file. If the head is too short to show it, read further.
        let framing = if sample.head.len() < MARK_BYTES || encoding.shows_framing(&sample.head) {
            encoding.framing(&sample.head, takes_arrays)
        } else {
            let (_, from_start) = seek(file, 0, Arc::default())?;
            let (start, _) = peek_framing(from_start, encoding)?;
            encoding.framing(&start, takes_arrays)
        };
        let lines = Lines::new(source, encoding, framing);
        // The rest of the head must come from the same read as the lines: the file may be truncated in between.
        sample.head.truncate(position.offset.min(MARK_BYTES as u64) as usize);
        Ok(Reader {
            lines,
            fetched,
            sample,
            position: *position,
            start: position.offset,
            encoding,
            framing,
            has_left_a_line: false,
            has_split_a_line: false,
        })
    }

    /// The offset reached in the file on disk, which counts compressed bytes for a compressed file.
    pub(crate) fn fetched_bytes(&self) -> u64 {
        self.fetched.load(Ordering::Relaxed)
    }

    /// Whether every newline byte in the file on disk ends a line.
    pub(crate) fn has_plain_lines(&self) -> bool {
        !self.is_compressed() && self.framing == Framing::Newlines && self.encoding.unit_bytes() == 1
    }

    pub(crate) fn is_compressed(&self) -> bool {
        self.sample.is_compressed
    }

    /// Reads a run: the next whole lines, up to `bytes_max`, in one buffer. Before the position advances, `inspect` is
    /// called with the run and the sample at its start. Returns `None` if the next line needs [`Reader::read`].
    pub(super) fn read_run(&mut self, bytes_max: usize, inspect: impl FnOnce(&Run, &Sample)) -> Option<Run> {
        let mut run = Run { text: String::new(), start: self.sample.offset };
        if self.is_at_line_start() {
            self.lines.read_run(bytes_max, &mut run.text);
        }
        if run.text.is_empty() {
            return None;
        }
        inspect(&run, &self.sample);
        self.sample.advance(run.text.as_bytes());
        self.position = self.sample.position_after(self.position);
        Some(run)
    }

    /// Reads the next line. An unterminated line is only returned if `accepts` returns true. `None` ends the reading.
    pub(super) fn read(&mut self, accepts: impl FnOnce(Unterminated) -> bool) -> io::Result<Option<Line>> {
        let (line, was_at_line_start) = loop {
            let was_at_line_start = self.is_at_line_start();
            match self.lines.read(|bytes| self.sample.advance(bytes))? {
                // Skip the terminator of a line that was earlier read without one.
                Some(line) if line.text.is_empty() && !was_at_line_start => (),
                Some(line) => break (line, was_at_line_start),
                None => return Ok(None),
            }
        };
        if !line.is_terminated {
            let end = self.sample.offset;
            let splits_code_unit = !end.is_multiple_of(self.encoding.unit_bytes() as u64);
            let is_inseparable = splits_code_unit || self.framing.is_array() || line.text.ends_with('\0');
            self.has_left_a_line = !accepts(Unterminated { end, is_inseparable });
            if self.has_left_a_line {
                return Ok(None);
            }
        }
        self.has_split_a_line |= !was_at_line_start;
        self.position = self.sample.position_after(self.position);
        Ok(Some(line))
    }

    /// The next terminated line, and the offset after it. Returns `None` if there is no such line, or after an error.
    pub(super) fn read_terminated(&mut self) -> Option<(Line, u64)> {
        match self.read(|_| false) {
            Ok(Some(line)) => Some((line, self.position.offset)),
            Ok(None) | Err(_) => None,
        }
    }

    /// Whether the reader is at the start of a line. In UTF-16, a NUL may follow the terminator.
    fn is_at_line_start(&self) -> bool {
        match self.sample.tail[..] {
            [] | [.., b'\n'] | [.., b'\n', 0] => true,
            [.., b'\r'] | [.., b'\r', 0] => self.framing != Framing::Newlines,
            _ => self.framing.is_array(),
        }
    }

    /// Whether the bytes between the position and `size` hold neither a line nor preallocated space for one. Only valid
    /// once the reading has ended.
    pub(crate) fn is_blank_until(&self, size: u64) -> bool {
        // The sample moves past all bytes that were consumed, but the position only past the lines that were returned.
        let is_passed = self.position.offset < size && size <= self.sample.offset;
        // Trailing NULs are preallocated space. A single NUL may be half of a character in UTF-16.
        is_passed && !self.has_left_a_line && !self.sample.tail.ends_with(&[0, 0])
    }
}

/// The file no longer has the bytes that were read from it.
#[derive(Debug, thiserror::Error)]
#[error("the file changed while it was read")]
pub(super) struct Changed;

/// Whether the first `limit` bytes of `copy` are a prefix of `original`. Either file may be compressed, and the copy
/// may be incomplete.
pub(crate) fn is_start_of(copy: &Arc<File>, original: &Arc<File>, limit: u64) -> io::Result<bool> {
    let (_, copy) = seek(copy, 0, Arc::default())?;
    let mut copy = copy.take(limit);
    let (_, mut original) = seek(original, 0, Arc::default())?;
    let mut copied = vec![0; BUFFER_BYTES];
    let mut expected = Vec::new();
    loop {
        let length = match copy.read(&mut copied) {
            Ok(0) => return Ok(true),
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(true),
            length => length?,
        };
        expected.clear();
        original.by_ref().take(length as u64).read_to_end(&mut expected)?;
        if expected != copied[..length] {
            return Ok(false);
        }
    }
}

/// Returns the sample at `offset` and a source for the content after it. The source updates `fetched` with its offset
/// in the file on disk; a caller that does not need that offset passes `Arc::default()`.
fn seek(file: &Arc<File>, offset: u64, fetched: Arc<AtomicU64>) -> io::Result<(Sample, Source)> {
    let head = read_at(file, 0, MARK_BYTES)?;
    if !is_compressed(&head)? {
        let offset = offset.min(file.metadata()?.len());
        let length = offset.min(MARK_BYTES as u64);
        let tail = read_at(file, offset - length, length as usize)?;
        let source = Verified { file: file.clone(), offset, recent: tail.clone(), fetched };
        return Ok((Sample { offset, is_compressed: false, head, tail }, Box::new(source)));
    }
    // A compressed file cannot be entered in the middle, so decompress all content before the offset.
    let signature = head;
    let open = || {
        let source = Verified { file: file.clone(), offset: 0, recent: Vec::new(), fetched: Arc::clone(&fetched) };
        decompress(&signature, Box::new(source))
    };
    let mut source = open()?;
    let mut head = Vec::new();
    let mut source: Source = match source.by_ref().take(MARK_BYTES as u64).read_to_end(&mut head) {
        Ok(_) => Box::new(io::Cursor::new(head.clone()).chain(source)),
        // The file is cut off, but has whole lines. Reopen it to read them; the error recurs after the last one.
        Err(error) if error.kind() == ErrorKind::UnexpectedEof && head.contains(&b'\n') => open()?,
        Err(error) => return Err(error),
    };
    let mut sample = Sample { is_compressed: true, ..Sample::default() };
    let mut buffer = vec![0; BUFFER_BYTES];
    while sample.offset < offset {
        let wanted = (offset - sample.offset).min(buffer.len() as u64) as usize;
        match source.read(&mut buffer[..wanted])? {
            0 => break,
            length => sample.advance(&buffer[..length]),
        }
    }
    Ok((Sample { head, ..sample }, source))
}

/// Reads a file such that each read overlaps the previous one. Comparing the overlap reveals a truncation, even if the
/// file has grown again since.
struct Verified {
    file: Arc<File>,
    offset: u64,
    /// The bytes just before `offset`, which the next read overlaps.
    recent: Vec<u8>,
    fetched: Arc<AtomicU64>,
}

impl Read for Verified {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut overlap = [0; MARK_BYTES];
        let overlap = &mut overlap[..self.recent.len()];
        // One system call reads both the overlap and the new bytes.
        let from = self.offset - overlap.len() as u64;
        let length = rustix::io::preadv(&*self.file, &mut [IoSliceMut::new(overlap), IoSliceMut::new(buffer)], from)?;
        if length < overlap.len() || *overlap != *self.recent {
            return Err(io::Error::other(Changed));
        }
        let new = &buffer[..length - overlap.len()];
        extend_tail(&mut self.recent, new);
        self.offset += new.len() as u64;
        self.fetched.store(self.offset, Ordering::Relaxed);
        Ok(new.len())
    }
}

/// Reads `length` bytes, or up to the end.
pub(super) fn read_at(file: &File, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    let mut filled = 0;
    while filled < length {
        match file.read_at(&mut bytes[filled..], offset + filled as u64)? {
            0 => break,
            read => filled += read,
        }
    }
    bytes.truncate(filled);
    Ok(bytes)
}

/// Appends `bytes`, and keeps only as much of the end as a mark needs.
fn extend_tail(tail: &mut Vec<u8>, bytes: &[u8]) {
    tail.extend_from_slice(&bytes[bytes.len().saturating_sub(MARK_BYTES)..]);
    tail.drain(..tail.len().saturating_sub(MARK_BYTES));
}
