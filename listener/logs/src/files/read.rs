//! Reads the files that a scan has queued, one line or one run of lines at a time, and advances their positions.
//!
//! A file is read during its *turn*, which ends at the size that the scan found, or after [`TURN_BYTES`]. A run is
//! cheaper to parse than single lines. Each line takes this way:
//!
//! ```text
//! Reader -> Planner -> Joiner -> Parser -> the caller's `each`
//! ```
//!
//! The planner learns the log's plan. The joiner combines a message with its stack trace, and the parts of a
//! container's long line (*partial lines*). Both *hold* lines until later lines have been seen. The stored position
//! stays before any held line, so that a restart reads that line again.
//!
//! `at` is always an entry's index. An entry's `previous` is what earlier lines hand to later ones, such as their time.
use super::Follower;
use super::content::{Changed, Position, Reader, Unterminated};
use super::entry::Entry;
use super::planning::{self, Extent};
use super::pods::{self, Treatment};
use super::start;
use super::text::require_text;
use super::writers::Writers;
use crate::lines::{Encoding, LINE_BYTES_MAX, Line};
use crate::parse::{Joiner, Parsed, Parser, Plan, Planner, Progress, Settled};
use metlog_model::time::SECOND;
use std::io;
use std::sync::Arc;

/// How much of a live file is read before the others get their turn.
const TURN_BYTES: u64 = 32 << 20;
/// How much of the next file is searched for the end of a partial line.
const CONTINUATION_BYTES: u64 = 4 * LINE_BYTES_MAX as u64;

/// A file being read.
pub(super) struct Reading {
    /// The indexes of the file's entry and of its input.
    entry: usize,
    input: usize,
    pub reader: Reader,
    pub planner: Planner<Position>,
    /// Whether no more lines are expected beyond the file's current content.
    is_final: bool,
    /// The offset at which the file's turn ends.
    turn_end: u64,
    /// The offset of the last line that was read.
    last_start: u64,
}

impl Reading {
    /// The offset reached on disk if `entry` is the file being read, and otherwise 0.
    pub(super) fn fetched_bytes_of(&self, entry: usize) -> u64 {
        if self.entry == entry { self.reader.fetched_bytes() } else { 0 }
    }

    /// Reads the next line of the turn. If a last line without a newline is held back although its file seems finished,
    /// also returns the reason. `writers` tells whether a program may still complete that line.
    fn next_line(&mut self, entry: &Entry, writers: &mut Writers) -> (io::Result<Option<Line>>, Option<&'static str>) {
        // Lines written after the scan wait for the next scan, so that a busy file cannot starve the others.
        let is_due = entry.is_compressed || self.reader.position.offset < entry.stamp.size;
        if !is_due {
            return (Ok(None), None);
        }
        let is_final = self.is_final;
        let mut waits_because = None;
        // A last line without a newline is taken only if no more of it can be expected.
        let line = self.reader.read(|line: Unterminated| {
            if entry.is_compressed {
                return true;
            }
            let is_quiet = entry.is_quiet && line.end == entry.stamp.size;
            if !is_final && !is_quiet {
                return false;
            }
            waits_because = writers.reason_to_wait(entry);
            if waits_because.is_none() && line.is_inseparable && !is_final {
                waits_because = Some("it is cut off");
            }
            waits_because.is_none()
        });
        (line, waits_because)
    }

    /// At the end of the file, passes on the held messages that have had time to be continued.
    fn flush_at_end(
        &mut self,
        entry: &mut Entry,
        follows: bool,
        parser: &mut Parser,
        now: i64,
        each: &mut dyn FnMut(Parsed<'_>),
    ) {
        // Even a rotated file's partial line may still be continued, in the log's next file.
        let may_go_on = follows && !entry.is_compressed && entry.found.is_some();
        // `settled` and `abandoned` are the file's sizes a short and a longer while ago. A held stack trace waits the
        // longer while if an unterminated line follows, because that line may belong to the trace.
        let is_in_trace = self.planner.held_from().is_some_and(|held| held.offset < self.last_start);
        let waited = if self.reader.has_left_a_line && is_in_trace { &entry.abandoned } else { &entry.settled };
        // Held records and partial lines that end within these offsets count as complete.
        let settled = Settled {
            records: if self.is_final { u64::MAX } else { waited.bytes },
            partials: if self.is_final && !may_go_on { u64::MAX } else { entry.abandoned.bytes },
        };
        self.planner.flush(settled, &mut parser.output(&mut entry.previous, now, each));
        entry.is_complete = entry.is_compressed;
        // If only punctuation is left, such as the `]` of a JSON array, the file needs no turn until it changes.
        let is_blank = self.planner.held_from().is_none() && self.reader.is_blank_until(entry.stamp.size);
        entry.blank_rest = is_blank.then_some(entry.stamp);
    }
}

impl Follower {
    /// Reads one line, and passes on the messages that the line completes. Returns false once everything that the last
    /// scan found has been read. `now` is in µs since 1970 UTC.
    pub fn step(&mut self, now: i64, each: &mut dyn FnMut(Parsed<'_>)) -> bool {
        let mut now = now;
        self.step_over(0, &mut now, each)
    }

    /// Reads as many whole lines as fit into `bytes`, or else one line, and passes on the messages that they complete.
    /// Returns false once everything that the last scan found has been read. `now` advances by 1 µs for each line, so
    /// that lines without a time keep their order.
    pub fn step_over(&mut self, bytes: usize, now: &mut i64, each: &mut dyn FnMut(Parsed<'_>)) -> bool {
        if self.reading.is_none() {
            let Some(turn) = self.queue.pop_front() else { return false };
            self.open(turn.entry, u64::MAX, turn.is_final, *now);
        }
        // The treatment applies a Kubernetes container's settings: it may drop a message, or parse it in another
        // format.
        let mut treatment = std::mem::take(&mut self.treatment);
        let mut lost = 0;
        let mut treat = |parsed: Parsed<'_>| treatment.apply(parsed, &mut lost, each);
        if !self.read_run(bytes, now, &mut treat) {
            self.read_line(*now, &mut treat);
            *now += 1;
        }
        self.treatment = treatment;
        self.given_up += lost;
        true
    }

    /// The index of the input that the next step reads from.
    pub fn next_input(&self) -> Option<usize> {
        let queued = || self.tracked.files[self.queue.front()?.entry].input;
        self.reading.as_ref().map(|reading| reading.input).or_else(queued)
    }

    /// Passes on the lines up to the offset `end` of a file that was imported from a state file of version 1, where the
    /// file had this `index`. Returns false if the file's log is not among the configured paths.
    pub(crate) fn read_imported(&mut self, index: usize, end: u64, now: i64, each: &mut dyn FnMut(Parsed<'_>)) -> bool {
        let Some(at) = self.tracked.files.iter().position(|entry| entry.imported.contains(&index)) else { return true };
        // A scan sets `active_at` for each file that is read.
        if self.tracked.files[at].active_at.is_none() {
            return false;
        }
        self.open(at, end, true, now);
        // The rebuilt datagrams must equal those that version 1 sent, whose messages carried no path.
        if let Some(reading) = &mut self.reading {
            reading.planner = Planner::new(Joiner::new(&self.tracked.files[at].log.name));
        }
        while self.reading.is_some() {
            self.read_line(now, each);
        }
        self.tracked.files[at].is_complete = false;
        true
    }

    /// Starts reading the entry `at` from its position, up to the offset `end` (`u64::MAX` for no limit). `is_final`
    /// says that no more lines are expected. Leaves `self.reading` unset if the file cannot be read now.
    pub(super) fn open(&mut self, at: usize, end: u64, is_final: bool, now: i64) {
        let entry = &self.tracked.files[at];
        let (Some(input), Some(file)) = (entry.input, entry.open()) else { return };
        if self.skips_binary_files
            && entry.position.offset == 0
            && let Ok(file) = &file
            && let Err(error) = require_text(file)
        {
            return self.problems.note(format!("{}: skipped: {error}", entry.path().display()));
        }
        let Some(mut joiner) = self.prepare_parsing(at, input, now) else { return };

        let entry = &self.tracked.files[at];
        let encoding = self.options.inputs[input].encoding;
        let reads_json = self.parsers[input].reads_json();
        let file = match file {
            Ok(file) => file,
            Err(error) => return self.fail(at, &error),
        };
        let reader = match Reader::open(&file, &entry.position, end, encoding, reads_json) {
            Ok(reader) => reader,
            Err(error) => return self.fail(at, &error),
        };
        joiner.source.list = reader.framing.list();
        let is_compressed = reader.is_compressed();
        let size = if is_compressed { u64::MAX } else { entry.stamp.size };
        // The planner reads the file through `extent`, to sample lines without moving the reader.
        let extent = Extent { file: Arc::clone(&file), encoding, end: size };
        let planner = self.new_planner(at, input, joiner, &extent, now);
        let entry = &mut self.tracked.files[at];
        entry.is_compressed = is_compressed;
        entry.file = (entry.stays_open && !is_compressed).then_some(file);
        let is_final = is_final || is_compressed;
        // Only live files take turns. Others are finite, and a compressed file would be decompressed again each turn.
        let takes_turns = self.options.follow && entry.is_current && !is_compressed;
        let turn_end = if takes_turns { entry.position.offset + TURN_BYTES } else { u64::MAX };
        let last_start = reader.start;
        self.reading = Some(Reading { entry: at, input, reader, planner, is_final, turn_end, last_start });
    }

    /// Sets up the input's parser for the file of the entry `at`, and returns a joiner for the file's lines. Returns
    /// `None` if the lines must wait for the details of their container.
    fn prepare_parsing(&mut self, at: usize, input: usize, now: i64) -> Option<Joiner<Position>> {
        let entry = &self.tracked.files[at];
        let mut joiner = Joiner::new(&entry.log.name);
        if let Some(identity) = self.identity_of(entry) {
            joiner.source.set_name(&identity.name, &identity.similar_loggers);
        }
        joiner.add_path(&entry.log.name);
        joiner.source.add_docker(&mut self.docker, &entry.log.name);
        joiner.set_header(entry.header.as_deref());

        let mut keys = self.keys.get(input).cloned().unwrap_or_default();
        if let Some(describe) = &self.describe {
            let container = pods::find(&entry.log, &joiner.source.fields, describe).unwrap_or_default();
            if container.is_pending {
                return None;
            }
            for (key, value) in container.fields.iter() {
                joiner.source.fields.push(key, value);
            }
            keys = container.keys.clone().unwrap_or(keys);
            self.treatment = Treatment::for_container(&container, &keys);
            self.parsers[input].pattern = self.treatment.pattern(&self.options.inputs[input]);
        }
        self.parsers[input].set_keys(keys);

        self.decide_zone(at, input, &joiner.source, now);
        let entry = &self.tracked.files[at];
        self.parsers[input].set_file(entry.stamp.modified.0.checked_mul(SECOND), entry.zone);
        Some(joiner)
    }

    /// Creates the planner for the lines after the position of the entry `at`, with the entry's stored or inherited
    /// plan.
    fn new_planner(
        &mut self,
        at: usize,
        input: usize,
        joiner: Joiner<Position>,
        extent: &Extent,
        now: i64,
    ) -> Planner<Position> {
        let parser = &self.parsers[input];
        let Entry { position, previous, plan, progress, calendar, .. } = &self.tracked.files[at];
        let mut planner = Planner::new(joiner);
        // Until a line is passed on, the log's previous file may still extend the plan that this file starts with.
        if plan.is_empty() || (position.offset == 0 && previous.is_at_start()) {
            let inherited = planning::inherited(&self.tracked.files, at);
            planner.activate(parser, position.offset, &inherited, &Progress::default());
        } else {
            planner.activate(parser, position.offset, plan, progress);
        }
        // A calendar is made by reading the rest of the file. So a calendar is kept between turns for a backlog: more
        // unread content than one turn takes. A compressed file's end is `u64::MAX`.
        let is_backlog = |end: u64| self.options.follow && end != u64::MAX && end > position.offset + TURN_BYTES;
        let (calendar, end) = match calendar {
            Some((calendar, end)) if is_backlog(*end) => (calendar.clone(), *end),
            _ => (extent.calendar(position.offset, &planner, *position, parser, previous, now), extent.end),
        };
        let kept = is_backlog(end).then(|| (calendar.clone(), end));
        planner.joiner.source.calendar = Some(calendar);
        // A sample that the end of the file had cut short is surveyed again, with the lines that the file has now.
        extent.resume(&mut planner, *position, parser, previous, now);
        self.tracked.files[at].calendar = kept;
        planner
    }

    /// Reads a run of the open file's lines, of at most `bytes`. Returns false if no run is available.
    fn read_run(&mut self, bytes: usize, now: &mut i64, each: &mut dyn FnMut(Parsed<'_>)) -> bool {
        let Some(Reading { entry, input, reader, planner, last_start, .. }) = &mut self.reading else { return false };
        let entry = &mut self.tracked.files[*entry];
        let parser = &mut self.parsers[*input];
        let unread_bytes =
            if entry.is_compressed { u64::MAX } else { entry.stamp.size.saturating_sub(reader.position.offset) };
        // `before` has the bytes that precede the run, which are needed for the checksums of a position within the run.
        let run = reader.read_run(unread_bytes.min(bytes as u64) as usize, |run, before| {
            let tally = parser.tally();
            // Lend the file's statistics to the parser, which all files of the input share.
            std::mem::swap(&mut parser.seen, &mut entry.seen);
            run.parse(planner, Position::unmarked, parser, &mut entry.previous, now, each);
            std::mem::swap(&mut parser.seen, &mut entry.seen);
            entry.tally.add_between(tally, parser.tally());
            entry.lines += run.lines_after(entry.counted_until);
            *last_start = run.last_start();
            // The run's lines were given positions without checksums (`unmarked`). Only a line that is still held can
            // become the file's position, and so needs checksums.
            for start in planner.starts_mut().filter(|start| start.offset >= run.start) {
                *start = before.position_within(run, start.offset);
            }
        });
        if run.is_some() {
            entry.counted_until = entry.counted_until.max(reader.position.offset);
            self.move_position();
        }
        run.is_some()
    }

    /// Reads one line of the open file. Closes the file if it has no more lines.
    fn read_line(&mut self, now: i64, each: &mut dyn FnMut(Parsed<'_>)) {
        let Some(reading) = &mut self.reading else { return };
        let at = reading.entry;
        let start = reading.reader.position;
        let parser = &mut self.parsers[reading.input];
        let files = &mut self.tracked.files;
        let tally = parser.tally();
        // Lend the file's statistics to the parser, which all files of the input share.
        std::mem::swap(&mut parser.seen, &mut files[at].seen);
        let (next_line, waits_because) = reading.next_line(&files[at], &mut self.writers);
        // Without a next line, the planner must stop waiting for its sample to fill.
        if !matches!(next_line, Ok(Some(_))) {
            reading.planner.release(&mut parser.output(&mut files[at].previous, now, each));
        }
        let has_line = match next_line {
            Ok(Some(line)) => {
                reading.last_start = start.offset;
                let end = reading.reader.position.offset;
                reading.planner.push(line, start, end, &mut parser.output(&mut files[at].previous, now, each));
                Ok(true)
            }
            Ok(None) => {
                let encoding = self.options.inputs[reading.input].encoding;
                let joiner = &mut reading.planner.joiner;
                let continued_in = finish_partial_lines(joiner, files, at, encoding, parser, now, each);
                if let Some(touched) = &mut self.touched {
                    touched.extend(continued_in);
                }
                reading.flush_at_end(&mut files[at], self.options.follow, parser, now, each);
                Ok(false)
            }
            // The file is damaged, so no line will continue the last message.
            Err(error) if files[at].is_compressed && !self.options.follow => {
                reading.planner.flush(Settled::ALL, &mut parser.output(&mut files[at].previous, now, each));
                Err(error)
            }
            Err(error) => Err(error),
        };

        let entry = &mut files[at];
        std::mem::swap(&mut parser.seen, &mut entry.seen);
        entry.tally.add_between(tally, parser.tally());
        // A held line is read again in the next turn, but must be counted only once.
        if reading.reader.position.offset > entry.counted_until.max(start.offset) {
            entry.counted_until = reading.reader.position.offset;
            entry.lines += 1;
        }
        self.after_read(at, has_line, waits_because);
    }

    /// Moves the position of the entry `at` after an attempt to read a line, and reports any problem. Closes the file
    /// unless there was a line.
    fn after_read(&mut self, at: usize, has_line: io::Result<bool>, waits_because: Option<&str>) {
        self.move_position();
        if let Some(reason) = waits_because {
            self.note_waiting_line(at, reason);
        }
        if !matches!(has_line, Ok(true)) {
            self.reading = None;
        }
        if let Err(error) = has_line {
            self.fail(at, &error);
        }
    }

    /// Moves the open file's position past what has been passed on, and closes the file if its turn is over. Also
    /// stores what is needed to resume there: a table's header, the plan, and the progress of planning.
    fn move_position(&mut self) {
        let Some(Reading { entry: at, reader, planner, turn_end, .. }) = &mut self.reading else { return };
        let entry = &mut self.tracked.files[*at];
        if entry.header.as_deref() != planner.joiner.header() {
            entry.header = planner.joiner.header().map(str::to_owned);
        }
        let has_new_plan = entry.plan != *planner.plan();
        if has_new_plan || entry.progress != planner.progress {
            entry.plan.clone_from(planner.plan());
            entry.progress.clone_from(&planner.progress);
        }
        // The inherited plan is needed only until the file's first line has been passed on.
        if !entry.previous.is_at_start() {
            entry.heritage = Plan::default();
        }
        entry.position = planner.held_from().unwrap_or(reader.position);
        // A line is split if its start was read without a newline, and more was appended later. The jump below also
        // lands in the middle of a line, but that line is skipped, and so is not worth a notice.
        if entry.previous.skipped.is_some_and(|skip| reader.start < skip.until) {
            reader.has_split_a_line = false;
        }
        if reader.has_split_a_line && entry.position.offset > reader.start {
            reader.has_split_a_line = false;
            let notice = "a last line was read without its newline: what was appended to it is a message of its own";
            self.notices.push(format!("{}: {notice}", entry.log.name.display()));
        }
        // If the user wants none of the file's old messages, jump to near the end of the old content.
        let shortcut = start::shortcut(entry);
        entry.position = shortcut.unwrap_or(entry.position);
        let is_turn_over = shortcut.is_some() || entry.position.offset >= *turn_end;
        self.has_more |= is_turn_over;
        // The log's later files inherit a changed plan. `touched` lists the entries that must be stored again.
        let heirs = if has_new_plan { planning::hand_on(&mut self.tracked.files, *at) } else { Vec::new() };
        if let Some(touched) = &mut self.touched {
            touched.insert(*at);
            touched.extend(heirs);
        }
        if is_turn_over {
            self.reading = None;
        }
    }

    /// Reports why the last line of a file has not been read yet.
    pub(super) fn note_waiting_line(&mut self, at: usize, reason: &str) {
        let entry = &mut self.tracked.files[at];
        let problem = format!("{}: the last line waits for its end, because {reason}", entry.path().display());
        if self.options.follow {
            self.problems.note(problem);
        } else if !entry.has_noted_last_line {
            entry.has_noted_last_line = true;
            self.notices.push(problem);
        }
    }

    /// Handles an error in reading the entry `at`. A file that has only changed meanwhile is left to the next scan.
    fn fail(&mut self, at: usize, error: &io::Error) {
        let entry: &mut Entry = &mut self.tracked.files[at];
        entry.verified = None;
        if error.get_ref().is_some_and(|inner| inner.is::<Changed>()) {
            self.has_more = true;
            return;
        }
        // An error without an OS code comes from decompression, and recurs until the file changes.
        let is_permanent = self.options.follow && entry.is_compressed && error.raw_os_error().is_none();
        let problem = format!("{}: {error}", entry.path().display());
        entry.failed = is_permanent.then(|| (entry.stamp, problem.clone()));
        self.problems.fail(problem);
    }
}

/// Completes the partial lines at the end of the entry `at` from the next file, because a rotation may have separated
/// the parts of a container's line. Returns the index of the next file's entry if any of its lines were used. That
/// entry must then be stored together with the message.
fn finish_partial_lines(
    joiner: &mut Joiner<Position>,
    files: &mut [Entry],
    at: usize,
    encoding: Encoding,
    parser: &mut Parser,
    now: i64,
    each: &mut dyn FnMut(Parsed<'_>),
) -> Option<usize> {
    let mut continued_in = None;
    // A stream is a container's stdout or stderr.
    for stream in joiner.unfinished() {
        let Some(next) = successor(files, at).filter(|next| files[*next].previous.is_untouched(stream)) else {
            continue;
        };
        let position = files[next].position;
        // Errors are ignored here, because the next file reports them in its own turn.
        let Some(Ok(file)) = files[next].open() else { continue };
        let limit = position.offset + CONTINUATION_BYTES;
        let takes_arrays = false;
        let Ok(mut rest) = Reader::open(&file, &position, limit, encoding, takes_arrays) else { continue };
        let next_line = || rest.read_terminated();
        let end = joiner.finish(stream, next_line, &mut parser.output(&mut files[at].previous, now, each));
        if let Some(end) = end {
            files[next].previous.skip(stream, end);
            continued_in = Some(next);
        }
    }
    continued_in
}

/// The file of the same log that was written next after the entry `at`.
fn successor(files: &[Entry], at: usize) -> Option<usize> {
    let own = &files[at];
    if own.is_current {
        return None;
    }
    let is_later = |entry: &Entry| {
        let is_being_read = entry.input.is_some() && !entry.is_unsettled;
        is_being_read && entry.place_in_log() > own.place_in_log() && entry.log.name == own.log.name
    };
    (0..files.len()).filter(|other| is_later(&files[*other])).min_by_key(|other| files[*other].place_in_log())
}
