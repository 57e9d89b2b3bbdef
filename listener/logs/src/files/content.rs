//! Recognises a file by its content, and reads it from a position without mixing old and new content.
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

/// A checksum of a few bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    bytes: usize,
    crc: u32,
}

impl Mark {
    fn of(bytes: &[u8]) -> Mark {
        Mark { bytes: bytes.len(), crc: crc32c::crc32c(bytes) }
    }

    fn starts(self, bytes: &[u8]) -> bool {
        bytes.get(..self.bytes).is_some_and(|start| Mark::of(start) == self)
    }
}

/// How far a file was read, with enough of its content to recognise it. Compressed files count decompressed bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub offset: u64,
    head: Mark,
    /// The bytes before `offset`.
    tail: Mark,
    /// Recognises a copy that is shorter than `head`.
    #[serde(default)]
    first_line: Mark,
}

impl Position {
    /// One that recognises nothing, until [`Sample::position_within`] replaces it.
    pub fn unmarked(offset: u64) -> Position {
        Position { offset, ..Position::default() }
    }
}

/// The start of a file, and the bytes before an offset.
#[derive(Debug, Clone, Default)]
pub struct Sample {
    /// Less than was requested if the file is shorter.
    pub offset: u64,
    pub is_compressed: bool,
    head: Vec<u8>,
    tail: Vec<u8>,
}

impl Sample {
    pub fn take(file: &Arc<File>, offset: u64) -> io::Result<Sample> {
        seek(file, offset, Arc::default()).map(|(sample, _)| sample)
    }

    /// The first bytes, after any decompression.
    pub fn head(&self) -> &[u8] {
        &self.head
    }

    pub fn position(&self) -> Position {
        self.position_after(Position::default())
    }

    /// The position at an offset in the run that follows this sample.
    pub(super) fn position_within(&self, run: &Run, offset: u64) -> Position {
        let mut sample = self.clone();
        sample.advance(&run.text.as_bytes()[..(offset - run.start) as usize]);
        sample.position()
    }

    /// Like [`Sample::position`], but reuses what is the same as at an `earlier` position in this file.
    fn position_after(&self, earlier: Position) -> Position {
        let offset = self.offset;
        let tail = Mark::of(&self.tail);
        if earlier.head.bytes == MARK_BYTES {
            return Position { offset, tail, ..earlier };
        }
        let head = &self.head[..(self.head.len() as u64).min(offset) as usize];
        let first_line = head.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default();
        Position { offset, head: Mark::of(head), tail, first_line: Mark::of(first_line) }
    }

    /// True if this is the file and place that the position describes.
    pub fn matches(&self, position: &Position) -> bool {
        let tail = &self.tail[self.tail.len().saturating_sub(position.tail.bytes)..];
        self.offset == position.offset && position.head.starts(&self.head) && Mark::of(tail) == position.tail
    }

    /// True if the file begins like the one that the position describes.
    pub fn starts_like(&self, position: &Position) -> bool {
        let mark = if self.head.len() < position.head.bytes { position.first_line } else { position.head };
        mark.bytes > 0 && mark.starts(&self.head)
    }

    fn advance(&mut self, bytes: &[u8]) {
        if self.head.len() as u64 == self.offset {
            self.head.extend(bytes.iter().take(MARK_BYTES - self.head.len()));
        }
        extend_tail(&mut self.tail, bytes);
        self.offset += bytes.len() as u64;
    }
}

/// Reads lines from a position.
pub struct Reader {
    lines: Lines,
    fetched: Arc<AtomicU64>,
    /// Up to the end of the last line that was returned.
    sample: Sample,
    /// After that line.
    pub position: Position,
    /// The offset at which it began.
    pub start: u64,
    encoding: Encoding,
    pub framing: Framing,
    /// The reading has ended before a line without its end.
    pub has_left_a_line: bool,
    /// A line was the rest of one that had been taken without its end.
    pub has_split_a_line: bool,
}

/// A last line without its end.
#[derive(Debug, Clone, Copy)]
pub struct Unterminated {
    /// The offset after it.
    pub end: u64,
    /// Whatever is appended could not be read without it: it ends within a character, an object or preallocated space.
    pub is_inseparable: bool,
}

impl Reader {
    /// Reads no further than the offset `end`. Fails with [`Changed`] if the file does not match the position.
    pub fn open(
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
        let framing = match sample.head.len() < MARK_BYTES || encoding.shows_framing(&sample.head) {
            true => encoding.framing(&sample.head, takes_arrays),
            false => encoding.framing(&peek_framing(seek(file, 0, Arc::default())?.1, encoding)?.0, takes_arrays),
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

    /// How far it has read in the file as that is on the disk.
    pub fn fetched_bytes(&self) -> u64 {
        self.fetched.load(Ordering::Relaxed)
    }

    /// True if any newline in the file on the disk ends a line.
    pub fn has_plain_lines(&self) -> bool {
        !self.is_compressed() && self.framing == Framing::Newlines && self.encoding.unit_bytes() == 1
    }

    pub fn is_compressed(&self) -> bool {
        self.sample.is_compressed
    }

    /// The next lines within this many bytes, which `take` sees first, together with the sample before them.
    /// `None` if the next line needs [`Reader::read`].
    pub(super) fn read_run(&mut self, bytes_max: usize, take: impl FnOnce(&Run, &Sample)) -> Option<Run> {
        let mut run = Run { text: String::new(), start: self.sample.offset };
        if self.has_ended_line() {
            self.lines.read_run(bytes_max, &mut run.text);
        }
        if run.text.is_empty() {
            return None;
        }
        take(&run, &self.sample);
        self.sample.advance(run.text.as_bytes());
        self.position = self.sample.position_after(self.position);
        Some(run)
    }

    /// The next line. An unterminated one counts only if `takes` says so; `None` ends the reading.
    pub fn read(&mut self, takes: impl FnOnce(Unterminated) -> bool) -> io::Result<Option<Line>> {
        let (line, ended_line) = loop {
            let ended_line = self.has_ended_line();
            match self.lines.read(|bytes| self.sample.advance(bytes))? {
                // The terminator of a line that was taken before it had one.
                Some(line) if line.text.is_empty() && !ended_line => (),
                Some(line) => break (line, ended_line),
                None => return Ok(None),
            }
        };
        if !line.is_terminated {
            let end = self.sample.offset;
            let is_in_unit = !end.is_multiple_of(self.encoding.unit_bytes() as u64);
            let is_inseparable = is_in_unit || self.framing.is_array() || line.text.ends_with('\0');
            self.has_left_a_line = !takes(Unterminated { end, is_inseparable });
            if self.has_left_a_line {
                return Ok(None);
            }
        }
        self.has_split_a_line |= !ended_line;
        self.position = self.sample.position_after(self.position);
        Ok(Some(line))
    }

    fn has_ended_line(&self) -> bool {
        match self.sample.tail[..] {
            [] | [.., b'\n'] | [.., b'\n', 0] => true,
            [.., b'\r'] | [.., b'\r', 0] => self.framing != Framing::Newlines,
            _ => self.framing.is_array(),
        }
    }

    /// Once the reading has ended: true if no line is between the position and `size`, nor space for one.
    pub fn is_blank_until(&self, size: u64) -> bool {
        let is_passed = self.position.offset < size && size <= self.sample.offset;
        is_passed && !self.has_left_a_line && !self.sample.tail.ends_with(&[0, 0])
    }
}

/// The file no longer has the bytes that were read from it.
#[derive(Debug, thiserror::Error)]
#[error("the file changed while it was read")]
pub struct Changed;

/// True if a file has nothing but the start of another, judging by its first `limit` bytes. Either may be compressed,
/// and the copy may be cut off.
pub fn is_start_of(copy: &Arc<File>, original: &Arc<File>, limit: u64) -> io::Result<bool> {
    let mut copy = seek(copy, 0, Arc::default())?.1.take(limit);
    let mut original = seek(original, 0, Arc::default())?.1;
    let mut copied = vec![0; 64 << 10];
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

/// A sample at an offset, and the content after it. `fetched` follows the offset in the file on the disk.
fn seek(file: &Arc<File>, offset: u64, fetched: Arc<AtomicU64>) -> io::Result<(Sample, Source)> {
    let head = read_at(file, 0, MARK_BYTES)?;
    if !is_compressed(&head)? {
        let offset = offset.min(file.metadata()?.len());
        let length = offset.min(MARK_BYTES as u64);
        let tail = read_at(file, offset - length, length as usize)?;
        let source = Verified { file: file.clone(), offset, recent: tail.clone(), fetched };
        return Ok((Sample { offset, is_compressed: false, head, tail }, Box::new(source)));
    }
    let signature = head;
    let open = || {
        let source = Verified { file: file.clone(), offset: 0, recent: Vec::new(), fetched: Arc::clone(&fetched) };
        decompress(&signature, Box::new(source))
    };
    let mut source = open()?;
    let mut head = Vec::new();
    let mut source: Source = match source.by_ref().take(MARK_BYTES as u64).read_to_end(&mut head) {
        Ok(_) => Box::new(io::Cursor::new(head.clone()).chain(source)),
        // The lines before the cut can be read. The error comes again after them.
        Err(error) if error.kind() == ErrorKind::UnexpectedEof && head.contains(&b'\n') => open()?,
        Err(error) => return Err(error),
    };
    let mut sample = Sample { is_compressed: true, ..Sample::default() };
    let mut buffer = vec![0; 64 << 10];
    while sample.offset < offset {
        let wanted = (offset - sample.offset).min(buffer.len() as u64) as usize;
        match source.read(&mut buffer[..wanted])? {
            0 => break,
            length => sample.advance(&buffer[..length]),
        }
    }
    Ok((Sample { head, ..sample }, source))
}

/// Each read overlaps the previous one, to notice a truncation even if the file has grown again since.
struct Verified {
    file: Arc<File>,
    offset: u64,
    recent: Vec<u8>,
    fetched: Arc<AtomicU64>,
}

impl Read for Verified {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut overlap = [0; MARK_BYTES];
        let overlap = &mut overlap[..self.recent.len()];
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
pub fn read_at(file: &File, offset: u64, length: usize) -> io::Result<Vec<u8>> {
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
