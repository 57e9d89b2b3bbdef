//! Reads one file from its start, and cuts it into blocks.
//!
//! Each piece of a block is a single line, the end of the file, or a run. The table's follower opens the files, and
//! collects their problems.
use super::block::{Block, Content, Piece, State};
use super::files::{Files, spanning};
use crate::files::content::{Changed, Reader, Sample};
use crate::parse::Previous;
use metlog_model::time::SECOND;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The largest size of a run, and the smallest size of a [`Block::lead_in`].
pub(super) const RUN_BYTES: usize = 8 << 10;
/// The line count at which a block is closed. Short lines take much more memory as rows than they take in the file.
const BLOCK_LINES: u64 = 8_000;
/// How much of a file's end is parsed to estimate the file's last time.
const TAIL_BYTES: u64 = 8 * RUN_BYTES as u64;

/// A file that is being read.
pub(super) struct Cutter {
    /// The index of the follower's entry for the file.
    pub entry: usize,
    reader: Reader,
    /// The file's size on disk when the table was created. Lines that begin later are left out.
    size: u64,
    /// The file's modification time, in µs since 1970 UTC.
    written_at: Option<i64>,
    /// The next [`Block::lead_in`].
    lead_in: Vec<Arc<Piece>>,
}

impl Cutter {
    /// Opens a file, and also returns the parser state before its first line. If the file cannot be read, records the
    /// failure and returns `None`.
    pub(super) fn open(files: &Files, entry: usize) -> Option<(Cutter, State)> {
        let follower = &mut files.lock().follower;
        let is_final = true;
        // Let the follower open the file without an end offset, and then take over its reader and planner.
        follower.open(entry, u64::MAX, is_final, files.started_at);
        // Opening sets `has_more` if the file has changed since the follower scanned it.
        let has_changed = std::mem::take(&mut follower.has_more);
        if has_changed {
            follower.problems.fail(format!("{}: {Changed}", follower.tracked.files[entry].path().display()));
        }
        let reading = follower.reading.take()?;
        let size = follower.tracked.files[entry].stamp.size;
        let written_at = follower.tracked.files[entry].stamp.modified.0.checked_mul(SECOND);
        let cutter = Cutter { entry, reader: reading.reader, size, written_at, lead_in: Vec::new() };
        Some((cutter, State { planner: reading.planner, previous: Previous::default() }))
    }

    /// How many bytes have been read from disk.
    pub(crate) fn fetched_bytes(&self) -> u64 {
        self.reader.fetched_bytes()
    }

    /// Cuts the next block, of about `bytes_min`. A read error is recorded, and ends the file. `now` advances by 1 µs
    /// for each line.
    pub(super) fn cut(&mut self, files: &Files, bytes_min: usize, now: &mut i64) -> Block {
        let lead_in = std::mem::take(&mut self.lead_in);
        let mut block = Block { entry: self.entry, lead_in, pieces: Vec::new(), lines: 0 };
        let run_bytes = RUN_BYTES.min(bytes_min);
        let mut bytes = 0;
        while bytes < bytes_min && block.lines < BLOCK_LINES && !block.is_last() {
            let content = self.read(files, run_bytes).unwrap_or_else(|error| {
                let follower = &mut files.lock().follower;
                follower.problems.fail(format!("{}: {error}", follower.tracked.files[self.entry].path().display()));
                Content::End
            });
            let lines = match &content {
                Content::Run(run) => run.lines_after(0),
                Content::Line(..) => 1,
                Content::End => 0,
            };
            let piece = Piece { content, now: *now };
            *now += lines as i64;
            bytes += piece.bytes();
            block.lines += lines;
            block.pieces.push(Arc::new(piece));
        }
        self.lead_in = last_pieces(&block.pieces, run_bytes).to_vec();
        block
    }

    /// Reads the next piece: a run of at most `run_bytes` if possible, or else one line, or else the end.
    fn read(&mut self, files: &Files, run_bytes: usize) -> io::Result<Content> {
        let is_compressed = self.reader.is_compressed();
        let unread_bytes = if is_compressed { u64::MAX } else { self.size.saturating_sub(self.reader.position.offset) };
        if unread_bytes == 0 {
            return Ok(Content::End);
        }
        if let Some(run) = self.reader.read_run(unread_bytes.min(run_bytes as u64) as usize, |_, _| ()) {
            return Ok(Content::Run(run));
        }
        match self.reader.read(|_| is_compressed || takes_last_line(files, self.entry))? {
            Some(line) => Ok(Content::Line(line, self.reader.position.offset)),
            // The file has become shorter since the table was created.
            None if !is_compressed && self.fetched_bytes() < self.size => Err(io::Error::other(Changed)),
            None => Ok(Content::End),
        }
    }

    /// Jumps to the start of a line near the end of the file. Returns `None` if that fails.
    fn skip_to_end(&mut self, files: &Files) -> Option<()> {
        let follower = &files.lock().follower;
        let entry = &follower.tracked.files[self.entry];
        let file = entry.open()?.ok()?;
        let offset = self.size.saturating_sub(TAIL_BYTES);
        if offset > self.reader.position.offset {
            let position = Sample::take(&file, offset).ok()?.position();
            let encoding = follower.options.inputs[entry.input?].encoding;
            let takes_arrays = false;
            self.reader = Reader::open(&file, &position, u64::MAX, encoding, takes_arrays).ok()?;
            // Discard the rest of the line in which the jump has landed.
            self.reader.read(|_| true).ok()?;
        }
        Some(())
    }
}

/// The fewest trailing pieces that together have at least `bytes_min`.
fn last_pieces(pieces: &[Arc<Piece>], bytes_min: usize) -> &[Arc<Piece>] {
    let mut first = pieces.len();
    let mut bytes = 0;
    while first > 0 && bytes < bytes_min {
        first -= 1;
        bytes += pieces[first].bytes();
    }
    &pieces[first..]
}

/// Whether to read a last line that has no newline. If the line may still be completed, adds a notice and returns
/// false.
fn takes_last_line(files: &Files, entry: usize) -> bool {
    let follower = &mut files.lock().follower;
    let reason = follower.writers.reason_to_wait(&follower.tracked.files[entry]);
    if let Some(reason) = reason {
        follower.note_waiting_line(entry, reason);
    }
    reason.is_none()
}

/// Estimates a file's time range from its first and last lines. If the last lines cannot be read separately, the file's
/// modification time is used as the end.
pub(super) fn estimated_times(files: &Files, entry: usize) -> Option<RangeInclusive<i64>> {
    let (mut cutter, mut state) = Cutter::open(files, entry)?;
    let mut now = files.started_at;
    // Lines without a time are given the time of reading, which is still in the future.
    let Some(first) = times_of_block(&mut cutter, files, RUN_BYTES, &mut state, &mut now) else {
        return Some(files.started_at..=i64::MAX);
    };
    let can_read_end = cutter.reader.has_plain_lines() && cutter.skip_to_end(files).is_some();
    // If the first block was the whole file, its times are exact.
    if can_read_end && cutter.reader.position.offset >= cutter.size && cutter.reader.start == 0 {
        return Some(first);
    }
    let last = if can_read_end { times_of_block(&mut cutter, files, usize::MAX, &mut state, &mut now) } else { None };
    let last = last.unwrap_or(*first.start()..=cutter.written_at.unwrap_or(i64::MAX));
    Some(spanning(first, last))
}

/// Parses the cutter's next block, of about `bytes`, and returns the range of the times that its lines state.
fn times_of_block(
    cutter: &mut Cutter,
    files: &Files,
    bytes: usize,
    state: &mut State,
    now: &mut i64,
) -> Option<RangeInclusive<i64>> {
    let mut parser = files.parser(cutter.entry);
    for piece in cutter.cut(files, bytes, now).pieces {
        piece.parse(state, &mut parser, &mut |_| ());
    }
    Piece { content: Content::End, now: *now }.parse(state, &mut parser, &mut |_| ());
    parser.seen.times
}
