//! Decides when a file is surveyed, and passes its lines to a [`Joiner`] once the plan for them is made.
//!
//! The joiner holds a message's lines until the message is complete, and then passes the parsed message on.
//!
//! A sample begins at the start of the file, and at each message with a new clue. Such a message stalls instead of
//! being passed on. The planner takes it back from the joiner, collects the lines that follow, and extends the plan
//! before going on:
//!
//! ```text
//! {"msg":"table 7"}                 passed on at once
//! {"msg":"served","sev":"error"}    a new clue: waits, and is then read with the key `sev`
//! {"msg":"served","sev":"info"}     waits as part of the sample
//! ```
//!
//! No line waits for lines that are yet to be written. A sample that the end of the file cuts short is surveyed as it
//! is, but stays open, and is surveyed again when the file has grown. [`Progress`] tracks this:
//! - `open` has the start offsets of the open samples, oldest first.
//! - `included` is how many of the open samples the current plan includes.
//! - `base` is the plan without any open sample, from which a repeated survey starts.
//! - `surveyed_until` is the end offset of the last line that a survey has seen.
//!
//! **Invariant.** The plan depends on the log's lines so far, and not on how they were appended, stored or read.
use super::Sample;
use crate::lines::Line;
use crate::parse::join::{Joiner, Settled};
use crate::parse::plan::{Plan, Progress};
use crate::parse::{Output, Parser, Previous, Stall};
use std::collections::VecDeque;

/// A sample is full with this many lines or bytes.
const LINES_MAX: usize = 256;
const BYTES_MAX: usize = 128 << 10;

/// Plans and joins the lines of one file. `P` is the position of a line in the file.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Planner<P> {
    pub joiner: Joiner<P>,
    pub progress: Progress,
    /// The lines since the first one that the joiner holds, or that belongs to an open sample.
    lines: VecDeque<Kept<P>>,
    /// How many of `lines` the joiner has taken. The others wait for a survey.
    fed: usize,
    /// The offset at which the next line starts.
    offset: u64,
    /// Whether a plan is made. If not, lines go straight to the joiner.
    is_active: bool,
}

/// A line that may have to be surveyed, or fed to the joiner again.
#[derive(Debug, Clone, PartialEq)]
struct Kept<P> {
    line: Line,
    position: P,
    /// The offsets at which the line starts and ends.
    start: u64,
    end: u64,
    /// When the line was read.
    now: i64,
}

impl<P: Copy> Planner<P> {
    /// Creates a planner that only joins lines, until [`Planner::activate`] is called.
    pub(crate) fn new(joiner: Joiner<P>) -> Planner<P> {
        Planner { joiner, progress: Progress::default(), lines: VecDeque::new(), fed: 0, offset: 0, is_active: false }
    }

    /// Starts planning the lines from `offset` on. The stored `plan` and `progress` are dropped if the parser's
    /// settings have changed since they were stored.
    pub(crate) fn activate(&mut self, parser: &Parser, offset: u64, plan: &Plan, progress: &Progress) {
        if parser.is_verbatim() {
            return;
        }
        let settings = Some(parser.checksum());
        if plan.settings == settings {
            self.joiner.source.plan.clone_from(plan);
            self.progress.clone_from(progress);
        } else {
            self.joiner.source.plan = Plan { settings, ..Plan::default() };
        }
        self.offset = offset;
        self.is_active = true;
    }

    pub(crate) fn plan(&self) -> &Plan {
        &self.joiner.source.plan
    }

    /// The offset from which [`Planner::resume`] needs the file's lines, if it needs any.
    pub(crate) fn first_open_sample(&self) -> Option<u64> {
        if self.is_active { self.progress.open.first().copied() } else { None }
    }

    /// Brings the open samples up to date, before any line is pushed. `next` yields the file's lines from
    /// [`Planner::first_open_sample`] on, with their end offsets. `position` is that of the first line to be pushed.
    pub(crate) fn resume(
        &mut self,
        mut next: impl FnMut() -> Option<(Line, u64)>,
        position: P,
        parser: &Parser,
        previous: &Previous,
        now: i64,
    ) {
        let Some(mut start) = self.first_open_sample() else { return };
        while !self.has_full_samples() {
            let Some((line, end)) = next() else { break };
            self.lines.push_back(Kept { line, position, start, end, now });
            start = end;
        }
        if self.needs_survey() {
            self.survey(parser, previous, now);
        }
        // Lines after `offset` were only read for the survey, and will be pushed. Earlier lines need no feeding again.
        let offset = self.offset;
        self.lines.retain(|kept| kept.end <= offset);
        self.fed = self.lines.len();
    }

    /// The position before the first line that has not been passed on, or `None` if there is no such line.
    pub(crate) fn held_from(&self) -> Option<P> {
        self.joiner.held_from().or_else(|| Some(self.lines.get(self.fed)?.position))
    }

    /// All positions that [`Planner::held_from`] may later return.
    pub(crate) fn starts_mut(&mut self) -> impl Iterator<Item = &mut P> {
        self.joiner.starts_mut().chain(self.lines.iter_mut().map(|kept| &mut kept.position))
    }

    /// Takes a complete line of valid UTF-8, from `position` to the offset `end`, and passes on the messages that are
    /// ready.
    pub(crate) fn push_str(&mut self, line: &str, position: P, end: u64, output: &mut Output<'_>) {
        if !self.is_active {
            return self.joiner.push_str(line, position, end, output);
        }
        let mut text = output.spare();
        text.push_str(line);
        self.push(Line { text, is_terminated: true, ..Line::default() }, position, end, output);
    }

    /// Takes the line from `position` to `end`, and passes on the messages that are ready.
    pub(crate) fn push(&mut self, line: Line, position: P, end: u64, output: &mut Output<'_>) {
        if !self.is_active {
            return self.joiner.push(line, position, end, output);
        }
        let start = std::mem::replace(&mut self.offset, end);
        self.lines.push_back(Kept { line, position, start, end, now: output.now });
        self.advance(true, output);
    }

    /// Feeds all waiting lines to the joiner, because no more lines are available for now.
    pub(crate) fn release(&mut self, output: &mut Output<'_>) {
        if self.is_active {
            self.advance(false, output);
        }
    }

    /// Feeds all waiting lines to the joiner, and makes the joiner pass on the held lines that end within the `settled`
    /// offsets, where no more lines are expected.
    pub(crate) fn flush(&mut self, settled: Settled, output: &mut Output<'_>) {
        if !self.is_active {
            return self.joiner.flush(settled, output);
        }
        // A flushed message may stall too. The planner then takes that message back, surveys, and flushes again.
        loop {
            self.release(output);
            let Some(first_end) = self.joiner.first_held_end() else { return };
            let mut watched = output.watched(&self.progress, output.now);
            self.joiner.flush(settled, &mut watched);
            match watched.stall {
                Some(stall) => self.take_back(first_end, &stall, output),
                None => return self.forget_passed(output.parser),
            }
        }
    }

    /// Feeds the waiting lines to the joiner. If `may_wait`, stops at a sample that more lines will fill.
    fn advance(&mut self, may_wait: bool, output: &mut Output<'_>) {
        loop {
            if self.needs_survey() {
                if may_wait && !self.has_full_samples() {
                    return;
                }
                self.survey(output.parser, output.previous, output.now);
            }
            let Some(Kept { line, position, end, now, .. }) = self.lines.get(self.fed) else { return };
            // Note where to rewind to. A `watched` output reports a message that stalls, instead of passing it on.
            let first_end = self.joiner.first_held_end().unwrap_or(*end);
            let mut watched = output.watched(&self.progress, *now);
            if line.invalid.is_none() && !line.is_truncated {
                self.joiner.push_str(&line.text, *position, *end, &mut watched);
            } else {
                self.joiner.push(line.clone(), *position, *end, &mut watched);
            }
            self.fed += 1;
            match watched.stall {
                Some(stall) => self.take_back(first_end, &stall, output),
                None => self.forget_passed(output.parser),
            }
        }
    }

    /// Opens a sample at the message that has stalled, and rewinds to the line that ends at `first_end`, the first line
    /// that the joiner held. As after a restart, the joiner then skips the lines that it has already passed on.
    fn take_back(&mut self, first_end: u64, stall: &Stall, output: &mut Output<'_>) {
        // Undo what parsing the stalled message did to the parser's state and counts.
        *output.previous = stall.previous;
        output.parser.reset_to(stall.tally);
        self.joiner.drop_held();
        self.fed = self.lines.partition_point(|kept| kept.end < first_end);
        // Remember the clue, so that the message does not stall again when it is fed after the survey.
        self.progress.add_tried(stall.clue, stall.end);
        let first_line = self.lines.iter().find(|kept| kept.end >= stall.first_end);
        // The first message of a file needs no new sample, because a sample always begins there.
        if let Some(start) = first_line.map(|kept| kept.start).filter(|start| *start > 0) {
            let newest = self.progress.open.last().copied().unwrap_or(0);
            self.progress.open.push(start.max(newest));
        }
    }

    /// Drops the lines that neither the joiner nor an open sample can need again.
    fn forget_passed(&mut self, parser: &mut Parser) {
        let held_end = self.joiner.first_held_end().unwrap_or(u64::MAX);
        let sample_start = self.progress.open.first().copied().unwrap_or(u64::MAX);
        let is_needless = |kept: &mut Kept<P>| kept.end < held_end && kept.start < sample_start;
        while self.fed > 0 {
            let Some(kept) = self.lines.pop_front_if(is_needless) else { break };
            self.fed -= 1;
            parser.reuse(kept.line.text);
        }
    }

    /// Whether lines have arrived that no survey has seen.
    fn has_new_lines(&self) -> bool {
        self.lines.back().is_some_and(|last| last.end > self.progress.surveyed_until)
    }

    /// Whether the plan lacks an open sample, or the latest lines of one.
    fn needs_survey(&self) -> bool {
        let Progress { open, included, .. } = &self.progress;
        !open.is_empty() && !self.lines.is_empty() && (*included < open.len() || self.has_new_lines())
    }

    /// Whether enough lines have arrived to fill the newest open sample, and so all of them.
    fn has_full_samples(&self) -> bool {
        let Some(&start) = self.progress.open.last() else { return true };
        let (_, is_full) = sample_at(&self.lines, start);
        is_full
    }

    /// Extends the plan by all open samples, and closes the samples that are full.
    fn survey(&mut self, parser: &Parser, previous: &Previous, now: i64) {
        let has_new_lines = self.has_new_lines();
        let Planner { joiner, progress, lines, .. } = self;
        let source = &mut joiner.source;
        // New lines may change what the open samples show, so go back to the plan without those samples.
        if has_new_lines && let Some(base) = progress.base.take() {
            source.plan = *base;
            progress.included = 0;
        }
        while let Some(&start) = progress.open.get(progress.included) {
            let (count, is_full) = sample_at(lines, start);
            let sampled = Vec::from_iter(lines.iter().skip_while(|kept| kept.start < start).take(count));
            let short_lines = sampled.iter().filter(|kept| kept.line.text.len() <= BYTES_MAX);
            let short_lines = short_lines.map(|kept| (kept.line.text.as_str(), kept.end)).collect();
            let plan = parser.survey(&Sample { lines: short_lines, start, is_full, source, previous, now });
            let before = std::mem::replace(&mut source.plan, plan);
            progress.surveyed_until = progress.surveyed_until.max(sampled.last().map_or(0, |kept| kept.end));
            // A full sample is final only if no sample before it is still open.
            if is_full && progress.included == 0 {
                progress.open.remove(0);
            } else {
                progress.base.get_or_insert_with(|| Box::new(before));
                progress.included += 1;
            }
        }
        if !progress.open.is_empty() {
            progress.surveyed_until = progress.surveyed_until.max(lines.back().map_or(0, |last| last.end));
        }
    }
}

/// How many of the lines belong to the sample that begins at the offset `start`, and whether that sample is full.
fn sample_at<P>(lines: &VecDeque<Kept<P>>, start: u64) -> (usize, bool) {
    let mut count = 0;
    let mut bytes = 0;
    for kept in lines.range(lines.partition_point(|kept| kept.start < start)..) {
        count += 1;
        bytes += kept.line.text.len();
        if count == LINES_MAX || bytes >= BYTES_MAX {
            return (count, true);
        }
    }
    (count, false)
}
