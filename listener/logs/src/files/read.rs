//! Reads the files that a scan has queued, one line at a time, and moves their positions.
use super::Follower;
use super::content::{Changed, Position, Reader};
use super::entry::Entry;
use super::pods::{self, Treatment};
use crate::lines::LINE_BYTES_MAX;
use crate::parse::{Joiner, Parsed, Settled};
use std::io;

/// How much of a live file is read before the others get their turn.
const TURN_BYTES: u64 = 32 << 20;
/// How far into the next file the end of a partial line is looked for.
const CONTINUATION_BYTES: u64 = 4 * LINE_BYTES_MAX as u64;

/// A file being read.
pub(super) struct Reading {
    entry: usize,
    input: usize,
    reader: Reader,
    joiner: Joiner<Position>,
    /// No more lines are expected after those that it has now.
    is_final: bool,
    /// The offset at which its turn ends.
    turn_end: u64,
}

impl Follower {
    /// Reads a line, and passes on the messages that are complete then. False once everything that the last scan found
    /// has been read. `now` is in µs since 1970 UTC.
    pub fn step(&mut self, now: i64, each: &mut dyn FnMut(Parsed<'_>)) -> bool {
        if self.reading.is_none() {
            let Some((at, is_final)) = self.queue.pop_front() else { return false };
            self.open(at, u64::MAX, is_final);
        }
        let mut treatment = std::mem::take(&mut self.treatment);
        self.read(now, &mut |parsed| treatment.apply(parsed, each));
        self.treatment = treatment;
        true
    }

    /// Passes on the lines up to `end` of a file of a version 1 state. Returns false if its log is not among the paths.
    pub(crate) fn read_imported(&mut self, index: usize, end: u64, now: i64, each: &mut dyn FnMut(Parsed<'_>)) -> bool {
        let Some(at) = self.tracked.files.iter().position(|entry| entry.imported.contains(&index)) else { return true };
        if self.tracked.files[at].active_at.is_none() {
            return false;
        }
        self.open(at, end, true);
        // The datagrams must have the same lines as those that were sent, which carried no path.
        if let Some(reading) = &mut self.reading {
            reading.joiner = Joiner::new(&self.tracked.files[at].log.name);
        }
        while self.reading.is_some() {
            self.read(now, each);
        }
        self.tracked.files[at].is_complete = false;
        true
    }

    fn open(&mut self, at: usize, end: u64, is_final: bool) {
        let entry = &mut self.tracked.files[at];
        let (Some(input), Some(file)) = (entry.input, entry.open()) else { return };
        let opened = file.and_then(|file| {
            let reader = Reader::open(&file, &entry.position, end, self.options.inputs[input].encoding)?;
            entry.is_compressed = reader.is_compressed();
            entry.file = (entry.stays_open && !entry.is_compressed).then_some(file);
            Ok(reader)
        });
        let is_final = is_final || entry.is_compressed;
        // Other files are finite, and a compressed one would have to be decompressed again for each turn.
        let takes_turns = self.options.follow && entry.is_current && !entry.is_compressed;
        let turn_end = if takes_turns { entry.position.offset + TURN_BYTES } else { u64::MAX };
        match opened {
            Ok(reader) => {
                let mut joiner = Joiner::new(&entry.log.name);
                joiner.add_path(&entry.log.name);
                if let Some(describe) = &self.describe {
                    let container = pods::find(&entry.log.name, &joiner.source.fields, describe).unwrap_or_default();
                    container.fields.iter().for_each(|(key, value)| joiner.source.fields.push(key, value));
                    self.treatment = Treatment::of(&container);
                    self.parsers[input].pattern = self.treatment.pattern(&self.options.inputs[input]);
                }
                self.reading = Some(Reading { entry: at, input, reader, joiner, is_final, turn_end });
            }
            Err(error) => self.fail(at, &error),
        }
    }

    /// Reads a line of the open file, which is closed if there is none.
    fn read(&mut self, now: i64, each: &mut dyn FnMut(Parsed<'_>)) {
        let Some(Reading { entry: at, input, reader, joiner, is_final, turn_end }) = &mut self.reading else { return };
        let at = *at;
        let start = reader.position;
        let parser = &mut self.parsers[*input];
        let files = &mut self.tracked.files;
        let undated = parser.undated();
        // What was written after the scan waits for the next one, so that a file cannot keep the others waiting.
        let is_due = files[at].is_compressed || start.offset < files[at].stamp.size;
        let has_line = match if is_due { reader.read(*is_final) } else { Ok(None) } {
            Ok(Some(line)) => {
                joiner.push(
                    line,
                    start,
                    reader.position.offset,
                    &mut parser.output(&mut files[at].previous, now, each),
                );
                Ok(true)
            }
            Ok(None) => {
                // A rotation may have come between the parts of a line. Both positions are stored with its message.
                for stream in joiner.unfinished() {
                    let Some(next) = successor(files, at).filter(|it| files[*it].previous.is_untouched(stream)) else {
                        continue;
                    };
                    let position = files[next].position;
                    let encoding = self.options.inputs[*input].encoding;
                    let open = |file| Reader::open(&file, &position, position.offset + CONTINUATION_BYTES, encoding);
                    // Reading that file in its own turn reports any error.
                    let Some(Ok(mut rest)) = files[next].open().map(|file| file.and_then(open)) else { continue };
                    let line = || Some((rest.read(false).ok()??, rest.position.offset));
                    let end = joiner.finish(stream, line, &mut parser.output(&mut files[at].previous, now, each));
                    if let Some(end) = end {
                        files[next].previous.skip(stream, end);
                        self.touched.iter_mut().for_each(|touched| touched.extend([next]));
                    }
                }
                let entry = &mut files[at];
                let may_go_on = self.options.follow && !entry.is_compressed && entry.found.is_some();
                let settled = Settled {
                    records: if *is_final { u64::MAX } else { entry.settled.bytes },
                    partials: if *is_final && !may_go_on { u64::MAX } else { entry.abandoned.bytes },
                };
                joiner.flush(settled, &mut parser.output(&mut entry.previous, now, each));
                entry.is_complete = entry.is_compressed;
                Ok(false)
            }
            Err(error) => Err(error),
        };
        let entry = &mut files[at];
        entry.undated += parser.undated() - undated;
        entry.position = joiner.held_from().unwrap_or(reader.position);
        let is_turn_over = entry.position.offset >= *turn_end;
        self.has_more |= is_turn_over;
        if is_turn_over || !matches!(has_line, Ok(true)) {
            self.reading = None;
        }
        if let Some(touched) = &mut self.touched {
            touched.insert(at);
        }
        if let Err(error) = has_line {
            self.fail(at, &error);
        }
    }

    fn fail(&mut self, at: usize, error: &io::Error) {
        let entry: &mut Entry = &mut self.tracked.files[at];
        entry.verified = None;
        if error.get_ref().is_some_and(|inner| inner.is::<Changed>()) {
            self.has_more = true;
            return;
        }
        let is_permanent = self.options.follow && entry.is_compressed && error.raw_os_error().is_none();
        entry.failed = is_permanent.then_some(entry.stamp);
        self.problems.insert(format!("{}: {error}", entry.path().display()));
    }
}

/// The file of the same log that was written after this one.
fn successor(files: &[Entry], at: usize) -> Option<usize> {
    let own = &files[at];
    let order = |entry: &Entry| (entry.is_current, entry.stamp.modified);
    let is_later = |entry: &Entry| {
        entry.input.is_some() && !entry.is_unsettled && order(entry) > order(own) && entry.log.name == own.log.name
    };
    (0..files.len())
        .filter(|other| !own.is_current && is_later(&files[*other]))
        .min_by_key(|other| order(&files[*other]))
}
