//! Decides before each turn in which zone a file's times are read, if they name none. The parser compares the file's
//! ends with its last change; this module reads those ends, and lets the files of a log learn from each other.
//!
//! A zone that the user has named always applies. If a followed log shows another, that is reported.
use super::Follower;
use super::content::Sample;
use super::entry::{Entry, ZoneCheck};
use super::planning::Extent;
use crate::parse::{Ends, Parser, Plan, ShownZone, Source, ZoneEvidence};
use metlog_model::time::SECOND;
use std::collections::VecDeque;
use std::io;
use std::time::UNIX_EPOCH;

/// How much of a file's start is parsed, for its first time and for a table's header.
const HEAD_BYTES: u64 = 4 << 10;
/// How much of a file's end is parsed. It may end with a long stack trace.
const TAIL_BYTES: u64 = 32 << 10;
/// The largest file that is read through to get at its end, as a compressed one must be.
const READ_THROUGH_BYTES_MAX: u64 = 1 << 20;
/// Once it is clear in which zone a growing file is, it is examined again after this long.
const RECHECK_SECONDS: u64 = 10;
/// How many of a log's newest files are examined for an older one. The very newest may still be empty.
const NEWEST_FILES: usize = 2;

/// A file whose zone is in question.
pub(crate) struct Examined<'e> {
    pub extent: &'e Extent,
    /// The offset up to which the file was read before.
    pub position: u64,
    /// The time of the last change, in seconds since 1970.
    pub changed_at: i64,
    pub plan: &'e Plan,
    /// What the log has shown before.
    pub earlier: Option<ShownZone>,
}

impl Examined<'_> {
    /// What the file's ends say. An unreadable file says nothing, and reading it reports the error.
    pub(crate) fn evidence(&self, parser: &Parser, source: &Source, now: i64) -> ZoneEvidence {
        if parser.is_verbatim() {
            return ZoneEvidence::Needless;
        }
        let find_zone = |ends: &Ends| parser.find_zone(ends, source, self.plan, self.earlier, now);
        self.examine(parser, find_zone).unwrap_or(ZoneEvidence::Unclear)
    }

    fn examine(&self, parser: &Parser, find_zone: impl Fn(&Ends) -> ZoneEvidence) -> io::Result<ZoneEvidence> {
        let metadata = self.extent.file.metadata()?;
        let created = metadata.created().ok().and_then(|created| created.duration_since(UNIX_EPOCH).ok());
        let created_at = created.map(|since| since.as_secs().cast_signed());
        let mut reader = self.extent.lines_from(0, parser)?;
        let is_compressed = reader.is_compressed();
        let changed_at = self.changed_at;
        let mut ends = Ends { lines: Vec::new(), old: 0, is_long: false, changed_at, created_at, is_compressed };

        let mut read_before = 0;
        while !ends.is_long
            && let Some(line) = reader.read(|_| true)?
        {
            ends.lines.push(line.text);
            read_before += usize::from(reader.position.offset <= self.position);
            ends.is_long = reader.position.offset >= HEAD_BYTES;
        }

        // Jump to the tail if the file allows that. The jump lands within a line, unless it is to the position.
        let head_end = reader.position.offset;
        let tail_start = self.extent.end.min(metadata.len()).saturating_sub(TAIL_BYTES).max(self.position);
        let mut has_gap = false;
        if !reader.has_plain_lines() {
            if ends.is_long && find_zone(&ends) == ZoneEvidence::Needless {
                return Ok(ZoneEvidence::Needless);
            }
            if metadata.len() > READ_THROUGH_BYTES_MAX {
                return Ok(ZoneEvidence::Unclear);
            }
        } else if tail_start > head_end {
            has_gap = true;
            reader = self.extent.lines_from(tail_start, parser)?;
            if tail_start > self.position {
                reader.read(|_| true)?;
            }
        }

        let mut tail = VecDeque::new();
        while let Some(line) = reader.read(|_| true)? {
            let end = reader.position.offset;
            tail.push_back((line.text, end));
            while tail.pop_front_if(|(_, other)| *other <= self.position || *other + TAIL_BYTES < end).is_some() {
                has_gap = true;
            }
        }
        ends.old = if has_gap { ends.lines.len() } else { read_before };
        ends.lines.extend(tail.into_iter().map(|(line, _)| line));
        Ok(find_zone(&ends))
    }
}

impl Follower {
    /// Brings the zone of the entry `at` up to date. A file that shows none has that of its log's other files.
    pub(super) fn decide_zone(&mut self, at: usize, input: usize, source: &Source, now: i64) {
        if self.parsers[input].is_zone_given {
            if self.options.follow && self.tracked.files[at].is_current {
                self.check_zone(at, input, source, now);
            }
            return;
        }

        let files = &mut self.tracked.files;
        files[at].zone = files[at].zone.or_else(|| files[files[at].predecessor?].zone);
        self.check_zone(at, input, source, now);
        if self.tracked.files[at].zone.is_some() {
            return;
        }

        let files = &self.tracked.files;
        let later = Vec::from_iter(std::iter::successors(files[at].heir, |heir| files[*heir].heir));
        self.tracked.files[at].zone = later.into_iter().rev().take(NEWEST_FILES).find_map(|other| {
            self.check_zone(other, input, source, now);
            self.tracked.files[other].zone
        });
    }

    /// Examines the file of the entry `at`, if it has changed enough since the last time.
    fn check_zone(&mut self, at: usize, input: usize, source: &Source, now: i64) {
        let entry = &mut self.tracked.files[at];
        let (changed_at, _) = entry.stamp.modified;
        let is_recent = |check: ZoneCheck| {
            let (checked_at, _) = check.stamp.modified;
            check.stamp == entry.stamp || (check.is_clear && checked_at.abs_diff(changed_at) < RECHECK_SECONDS)
        };
        if entry.zone_check.is_some_and(is_recent) {
            return;
        }

        let Some(Ok(file)) = entry.open() else { return };
        let parser = &self.parsers[input];
        // Only its content shows that a file is compressed, until the file has had a turn.
        let is_compressed = Sample::take(&file, 0).is_ok_and(|sample| sample.is_compressed);
        let end = if is_compressed { u64::MAX } else { entry.stamp.size };
        let extent = &Extent { file, encoding: self.options.inputs[input].encoding, end };
        // A named zone that was right may be an offset, which is wrong once the clocks have changed.
        let earlier = if parser.is_zone_given { None } else { entry.zone };
        let file = Examined { extent, position: entry.position.offset, changed_at, plan: &entry.plan, earlier };
        let evidence = file.evidence(parser, source, now);
        if let ZoneEvidence::Shown(zone) = evidence {
            entry.zone = Some(zone);
        }
        entry.zone_check = Some(ZoneCheck { stamp: entry.stamp, is_clear: evidence != ZoneEvidence::Unclear });
    }

    /// Adds a problem for each followed log that has last shown another zone than the one which the user has named.
    pub(super) fn note_zone_errors(&mut self) {
        if !self.options.follow || self.tracked.files.iter().all(|entry| self.zone_error(entry).is_none()) {
            return;
        }
        let mut problems = Vec::new();
        for entries in self.entries_by_log().into_values() {
            let last_shown = entries.into_iter().rfind(|entry| entry.zone.is_some());
            problems.extend(last_shown.and_then(|entry| self.zone_error(entry)));
        }
        for problem in problems {
            self.problems.note(problem);
        }
    }

    fn zone_error(&self, entry: &Entry) -> Option<String> {
        let shown = entry.zone?.other()?;
        let parser = self.parsers.get(entry.input?).filter(|parser| parser.is_zone_given)?;
        let changed_at = entry.stamp.modified.0.saturating_mul(SECOND);
        let named = parser.own_zone();
        (shown.east_at(changed_at) != named.east_at(changed_at)).then(|| {
            format!(
                "{}: its times are read in {named}, but the file's last change shows that they are in {shown}: \
                 correct or remove time_zone (--time-zone)",
                entry.log.name.display()
            )
        })
    }
}
