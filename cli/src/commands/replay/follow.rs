//! Follows one file that may grow, be rotated or be truncated, yielding its lines in order with their end offsets.
//!
//! A file is identified by its inode and a few of its bytes (see [`Position`]), so that if it has been renamed, copied
//! or compressed, the rest can be found in the same folder.
use super::source::{Line, Lines};
use super::state::{MARK_BYTES, Mark, Position};
use crate::output::logs;
use std::collections::VecDeque;
use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind, Seek, SeekFrom};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long to wait for further writes to a rotated file before moving on.
const ROTATED_QUIET: Duration = Duration::from_secs(1);

/// What to do when no line is available.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    /// Try again: the last line is unterminated and will be taken as is.
    Again,
    /// Move to the next file with [`Follower::switch`] once all of this one is confirmed.
    Switch,
    /// Nothing for now.
    Wait,
    /// Nothing more.
    Done,
}

/// A named file, and its rotated predecessors.
pub struct Follower {
    path: PathBuf,
    follows: bool,
    reading: Option<Reading>,
    /// The files to read after the current one; the last is `path`.
    next: VecDeque<(PathBuf, Option<Position>)>,
    rotated_at: Option<Instant>,
}

impl Follower {
    /// Resumes at a position, or starts from the beginning.
    ///
    /// # Errors
    /// If the file cannot be read. A followed file need not exist.
    pub fn resume(path: &Path, position: Option<&Position>, follows: bool) -> io::Result<Follower> {
        let mut follower =
            Follower { path: path.to_owned(), follows, reading: None, next: VecDeque::new(), rotated_at: None };
        let Some(position) = position else {
            follower.next.push_back((path.to_owned(), None));
            follower.switch()?;
            return Ok(follower);
        };
        match follower.find(position) {
            Some((found, reading)) => {
                if found != path {
                    follower.queue_after(&reading.file.metadata()?, position);
                }
                follower.reading = Some(reading);
            }
            None => {
                logs::say(&format!(
                    "{}: data after byte {} is lost: the file was replaced, and the old one is no longer in its folder",
                    path.display(),
                    position.offset
                ));
                follower.next.push_back((path.to_owned(), None));
                follower.switch()?;
            }
        }
        Ok(follower)
    }

    /// Where the next line begins.
    pub fn offset(&self) -> u64 {
        self.reading.as_ref().map_or(0, |reading| reading.offset)
    }

    /// Where the next line starts, with the file's fingerprint; `None` if there is no file yet.
    pub fn position(&self) -> Option<Position> {
        self.reading.as_ref().map(|reading| reading.position(&self.path))
    }

    /// True if the bytes already read are still there. If not, call [`Follower::turn`] first.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn is_intact(&self) -> io::Result<bool> {
        match &self.reading {
            Some(reading) if self.follows && self.next.is_empty() => reading.is_intact(),
            _ => Ok(true),
        }
    }

    /// Reads the next line and returns its end offset. An unterminated line is accepted if nothing more will follow, or
    /// at `limit`.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn next(&mut self, line: &mut Line, limit: Option<u64>) -> io::Result<Option<u64>> {
        let is_last = !self.follows || !self.next.is_empty();
        let Some(reading) = &mut self.reading else { return Ok(None) };
        let found = reading.next(line, is_last, limit)?;
        if found.is_some() {
            self.rotated_at = None;
        }
        Ok(found)
    }

    /// Decides what to do after [`Follower::next`] returned no line.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn turn(&mut self) -> io::Result<Turn> {
        if !self.next.is_empty() {
            return Ok(Turn::Switch);
        }
        let Some(reading) = &self.reading else {
            if !self.follows {
                return Ok(Turn::Done);
            }
            let is_there = self.path.exists();
            if is_there {
                self.next.push_back((self.path.clone(), None));
            }
            return Ok(if is_there { Turn::Switch } else { Turn::Wait });
        };
        if !self.follows {
            return Ok(Turn::Done);
        }
        if !reading.is_intact()? {
            return self.truncated();
        }
        let now = match std::fs::metadata(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Turn::Wait),
            now => now?,
        };
        if !reading.is(&now) {
            if self.rotated_at.get_or_insert_with(Instant::now).elapsed() < ROTATED_QUIET {
                return Ok(Turn::Wait);
            }
            let (old, known) = (reading.file.metadata()?, reading.position(&self.path));
            self.queue_after(&old, &known);
            return Ok(Turn::Again);
        }
        Ok(Turn::Wait)
    }

    /// Switches to the next file.
    ///
    /// # Errors
    /// If it cannot be read. A followed file need not exist yet, and a rotated one may be gone.
    pub fn switch(&mut self) -> io::Result<()> {
        self.rotated_at = None;
        while let Some((path, position)) = self.next.pop_front() {
            match Reading::open(&path, position.as_ref()) {
                Ok(Some(reading)) => {
                    self.reading = Some(reading);
                    return Ok(());
                }
                Ok(None) => (),
                Err(error) if error.kind() == ErrorKind::NotFound && (self.follows || path != self.path) => (),
                Err(error) => return Err(error),
            }
        }
        self.reading = None;
        Ok(())
    }

    /// The file was truncated while being read. The unread part may be in a copy.
    fn truncated(&mut self) -> io::Result<Turn> {
        let Some(reading) = &mut self.reading else { return Ok(Turn::Wait) };
        let position = reading.position(&self.path);
        reading.line.clear();
        let path = self.path.display();
        match self.find(&position) {
            Some((copy, _)) => self.next.push_back((copy, Some(position))),
            None => logs::say(&format!("{path}: the file was truncated; any unread data is lost")),
        }
        self.next.push_back((self.path.clone(), None));
        Ok(Turn::Switch)
    }

    /// Finds the file that a position refers to, whatever its name is now.
    fn find(&self, position: &Position) -> Option<(PathBuf, Reading)> {
        let mut candidates = beside(&self.path, file_stem(&self.path));
        candidates.push(self.path.clone());
        let is_same = |path: &PathBuf| {
            std::fs::metadata(path).is_ok_and(|now| (now.dev(), now.ino()) == (position.device, position.inode))
        };
        candidates.sort_by_key(|path| !is_same(path));
        candidates.into_iter().find_map(|path| {
            // If no bytes were read from it, only the inode identifies it.
            if position.head.bytes == 0 && !is_same(&path) {
                return None;
            }
            let reading = Reading::open(&path, Some(position)).ok().flatten()?;
            Some((path, reading))
        })
    }

    /// Queues the files rotated after this one, followed by the current file.
    fn queue_after(&mut self, rotated: &Metadata, position: &Position) {
        let name = self.path.file_name().unwrap_or_default();
        let written = |of: &Metadata| (of.mtime(), of.mtime_nsec());
        // File timestamps are coarse: two files may have the same time, and one may be a copy of the other.
        let is_copy = |path: &Path| {
            position.head.bytes > 0 && Reading::open(path, Some(position)).is_ok_and(|same| same.is_some())
        };
        let mut later: Vec<(i64, i64, PathBuf)> = beside(&self.path, name)
            .into_iter()
            .filter_map(|path| {
                let now = std::fs::metadata(&path).ok()?;
                let is_same = (now.dev(), now.ino()) == (rotated.dev(), rotated.ino());
                let is_later = written(&now) >= written(rotated) && !is_same && !is_copy(&path);
                is_later.then_some((now.mtime(), now.mtime_nsec(), path))
            })
            .collect();
        later.sort();
        self.next.extend(later.into_iter().map(|(.., path)| (path, None)));
        self.next.push_back((self.path.clone(), None));
    }
}

/// The stem of a file name: `app` for `app.log`, which is rotated to names like `/var/log/app.log.1`.
fn file_stem(path: &Path) -> &OsStr {
    path.file_stem().unwrap_or_default()
}

/// Files in the same folder whose names begin with `start` followed by punctuation.
fn beside(path: &Path, start: &OsStr) -> Vec<PathBuf> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let is_one = |name: &OsStr| {
        let rest = name.as_bytes().strip_prefix(start.as_bytes());
        Some(name) != path.file_name() && rest.and_then(|rest| rest.first()).is_some_and(|c| b".-_".contains(c))
    };
    entries.filter(|entry| is_one(&entry.file_name())).map(|entry| entry.path()).collect()
}

/// An open file.
struct Reading {
    file: File,
    device: u64,
    inode: u64,
    lines: Lines,
    /// Where `line` begins.
    offset: u64,
    line: Line,
    /// The file's first bytes, and those before `offset`, as they were read: by now it may have been truncated.
    head: Vec<u8>,
    tail: Vec<u8>,
    /// The last bytes of `line`.
    line_tail: Vec<u8>,
}

impl Reading {
    /// Returns `None` if this is not the file that the position refers to.
    fn open(path: &Path, position: Option<&Position>) -> io::Result<Option<Reading>> {
        let mut file = File::open(path)?;
        let metadata = file.metadata()?;
        if metadata.is_dir() {
            return Err(io::Error::new(ErrorKind::IsADirectory, "it is a folder"));
        }
        let mut lines = Lines::new(file.try_clone()?)?;
        let offset = position.map_or(0, |position| position.offset);
        if !lines.is_compressed() {
            if metadata.len() < offset {
                return Ok(None);
            }
            file.seek(SeekFrom::Start(offset))?;
            lines = Lines::plain(file.try_clone()?);
        }
        let (device, inode) = (metadata.dev(), metadata.ino());
        let head = if lines.is_compressed() { head_of(path)? } else { Vec::new() };
        let line = Line::default();
        let mut reading =
            Reading { file, device, inode, lines, offset: 0, line, head, tail: Vec::new(), line_tail: Vec::new() };
        if reading.lines.is_compressed() {
            while reading.offset < offset {
                let mut line = Line::default();
                if reading.next(&mut line, true, None)?.is_none() {
                    return Ok(None);
                }
            }
        } else {
            reading.offset = offset;
            (reading.head, reading.tail) = (reading.bytes_at(0, MARK_BYTES)?, reading.tail_on_disk()?);
        }
        let is_found = reading.offset == offset && position.is_none_or(|position| reading.matches(position));
        Ok(is_found.then_some(reading))
    }

    fn next(&mut self, line: &mut Line, is_last: bool, limit: Option<u64>) -> io::Result<Option<u64>> {
        let (mut at, is_compressed) = (self.offset + self.line.length, self.lines.is_compressed());
        self.lines.read(&mut self.line, |bytes| {
            if let Some(known) = (self.head.len() as u64).checked_sub(at) {
                self.head.extend(bytes.iter().skip(known as usize).take(MARK_BYTES - self.head.len()));
            }
            extend_tail(&mut self.line_tail, bytes);
            at += bytes.len() as u64;
        })?;
        let end = self.offset + self.line.length;
        let is_taken = self.line.is_whole
            || (self.line.length > 0 && (is_last || is_compressed || limit.is_some_and(|limit| end >= limit)));
        if !is_taken {
            return Ok(None);
        }
        self.offset = end;
        extend_tail(&mut self.tail, &self.line_tail);
        self.line_tail.clear();
        line.clear();
        std::mem::swap(line, &mut self.line);
        Ok(Some(end))
    }

    fn is(&self, metadata: &Metadata) -> bool {
        (self.device, self.inode) == (metadata.dev(), metadata.ino())
    }

    /// True if the bytes already read are still there.
    fn is_intact(&self) -> io::Result<bool> {
        Ok(self.lines.is_compressed()
            || (self.file.metadata()?.len() >= self.offset + self.line.length
                && self.bytes_at(0, self.head.len())? == self.head
                && self.tail_on_disk()? == self.tail))
    }

    fn matches(&self, position: &Position) -> bool {
        let head = self.head.get(..position.head.bytes as usize).unwrap_or_default();
        let tail = &self.tail[self.tail.len().saturating_sub(position.tail.bytes as usize)..];
        Mark::of(head) == position.head && Mark::of(tail) == position.tail
    }

    fn position(&self, path: &Path) -> Position {
        let (head, tail) = (Mark::of(&self.head), Mark::of(&self.tail));
        Position { path: path.to_owned(), device: self.device, inode: self.inode, offset: self.offset, head, tail }
    }

    fn tail_on_disk(&self) -> io::Result<Vec<u8>> {
        let length = self.offset.min(MARK_BYTES as u64);
        self.bytes_at(self.offset - length, length as usize)
    }

    /// Reads up to `length` bytes.
    fn bytes_at(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        let mut filled = 0;
        while filled < length {
            match self.file.read_at(&mut bytes[filled..], offset + filled as u64)? {
                0 => break,
                read => filled += read,
            }
        }
        bytes.truncate(filled);
        Ok(bytes)
    }
}

/// The first bytes of a compressed file, decompressed.
fn head_of(path: &Path) -> io::Result<Vec<u8>> {
    let mut lines = Lines::new(File::open(path)?)?;
    let (mut head, mut line) = (Vec::new(), Line::default());
    loop {
        line.clear();
        lines.read(&mut line, |bytes| head.extend_from_slice(bytes))?;
        if line.length == 0 || head.len() >= MARK_BYTES {
            head.truncate(MARK_BYTES);
            return Ok(head);
        }
    }
}

/// Appends `bytes`, and keeps only as much of the end as a fingerprint needs.
fn extend_tail(tail: &mut Vec<u8>, bytes: &[u8]) {
    tail.extend_from_slice(&bytes[bytes.len().saturating_sub(MARK_BYTES)..]);
    tail.drain(..tail.len().saturating_sub(MARK_BYTES));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lines that are available now, in this file and its successors.
    fn lines(follower: &mut Follower) -> Vec<String> {
        let (mut line, mut found) = (Line::default(), Vec::new());
        loop {
            while follower.is_intact().unwrap() && follower.next(&mut line, None).unwrap().is_some() {
                found.push(String::from_utf8(line.bytes.clone()).unwrap());
            }
            match follower.turn().unwrap() {
                Turn::Switch => follower.switch().unwrap(),
                _ => return found,
            }
        }
    }

    /// Scenario: while lines are being delivered, the log grows, is copied and truncated, and outgrows its old length.
    /// Guarantees: the rest is read from the copy, also after a restart.
    #[test]
    fn a_truncation_during_a_delivery_skips_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("app.log");
        std::fs::write(&path, "").unwrap();
        let mut follower = Follower::resume(&path, None, true).unwrap();
        std::fs::write(&path, "one\ntw").unwrap();
        assert_eq!(lines(&mut follower), ["one"]);
        std::fs::write(folder.path().join("app.log.1"), "one\ntwo\n").unwrap();
        std::fs::write(&path, "three\nfour\n").unwrap();
        let restarted = Follower::resume(&path, follower.position().as_ref(), true).unwrap();
        for mut follower in [follower, restarted] {
            assert_eq!(lines(&mut follower), ["two", "three", "four"]);
        }
    }
}
