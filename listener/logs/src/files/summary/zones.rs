//! Notices a followed log whose times are in another zone than the one that they are read in.
//!
//! A file is last changed when its last line is written. If the two times differ by a zone's offset, the zone is wrong:
//!
//! ```text
//! 2025-03-04 00:06:07 ERROR refused     written at 05:06:07 UTC, so the log's zone is -05:00
//! ```
use crate::files::Follower;
use crate::files::entry::{Entry, ZoneCheck};
use metlog_model::time::SECOND;
use std::ops::RangeInclusive;

/// All zones differ from each other by a multiple of this many seconds.
const ZONE_STEP: i64 = 900;
const DAY_SECONDS: i64 = 86_400;
/// The offsets that zones have, in seconds east of UTC.
const OFFSETS: RangeInclusive<i64> = -12 * 3_600..=14 * 3_600;
/// How many seconds after its time a line may reach the file. Some logs omit the seconds.
const DELAYS: RangeInclusive<i64> = -5..=65;
/// A file that changes at least this often, in seconds, is busy. Its last message may still be held, but the message
/// before that is about as recent, and is compared instead.
const BUSY_SECONDS: i64 = 10;

impl Follower {
    /// Compares the last message of the entry `at` with its file's last change, once the file's end is reached.
    /// `is_holding` says that a later message has been read, but not yet parsed.
    pub(in crate::files) fn check_zone(&mut self, at: usize, is_holding: bool) {
        let entry = &mut self.tracked.files[at];
        let (changed_at, _) = entry.stamp.modified;
        let is_busy = entry.ended_at.is_some_and(|before| changed_at - before <= BUSY_SECONDS);
        entry.ended_at = Some(changed_at);
        let is_comparable = entry.is_current && !entry.is_compressed && (is_busy || !is_holding);
        if !is_comparable {
            return;
        }
        let (Some(time), Some(input)) = (entry.seen.last_time, entry.input) else { return };
        let zone_offset = i64::from(self.parsers[input].zone().east_at(time.micros));
        let ahead = time.micros.div_euclid(SECOND) - changed_at;
        // Round the difference to a possible offset. What remains must be a plausible delay in writing the line.
        let mut error = (ahead + ZONE_STEP / 2).div_euclid(ZONE_STEP) * ZONE_STEP;
        if !DELAYS.contains(&(error - ahead)) {
            return;
        }
        // A time of day that is ahead of the file's last change was dated a day too early, so undo that.
        if time.lacks_date && zone_offset + error <= *OFFSETS.start() {
            error += DAY_SECONDS;
        }
        let is_wrong = time.is_local && error.abs() > ZONE_STEP && OFFSETS.contains(&(zone_offset + error));
        let check = if is_wrong { ZoneCheck::Wrong(error as i32) } else { ZoneCheck::Right };
        let is_changed = entry.zone_check != check;
        entry.zone_check = check;
        if is_changed && let Some(problem) = self.describe_zone_error(&self.tracked.files[at]) {
            self.problems.note(problem);
        }
    }

    /// Adds a problem for each log whose zone was wrong at the last comparison.
    pub(in crate::files) fn note_zone_errors(&mut self) {
        if !self.tracked.files.iter().any(|entry| matches!(entry.zone_check, ZoneCheck::Wrong(_))) {
            return;
        }
        let mut problems = Vec::new();
        for entries in self.entries_by_log().into_values() {
            let last_checked = entries.into_iter().rfind(|entry| entry.zone_check != ZoneCheck::Unchecked);
            problems.extend(last_checked.and_then(|entry| self.describe_zone_error(entry)));
        }
        for problem in problems {
            self.problems.note(problem);
        }
    }

    /// The message for the user, if the last check found the entry's zone wrong.
    fn describe_zone_error(&self, entry: &Entry) -> Option<String> {
        let ZoneCheck::Wrong(error) = entry.zone_check else { return None };
        let east = self.parsers[entry.input?].zone().east_at(entry.stamp.modified.0.saturating_mul(SECOND)) + error;
        let hours = f64::from(error.abs()) / 3_600.0;
        let direction = if error < 0 { "before" } else { "after" };
        let offset = chrono::FixedOffset::east_opt(east)?;
        Some(format!(
            "{}: its times are {hours} h {direction} the lines were written, so they seem to be in another zone: \
             set time_zone (--time-zone) to that zone's name, or to \"{offset}\"",
            entry.log.name.display()
        ))
    }
}
