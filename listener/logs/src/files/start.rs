//! Decides where reading starts in the files that exist when a path or pattern is first scanned.
//!
//! Skipped lines are still parsed, and only their messages are dropped. That way a table's header is known afterwards,
//! and the first yielded message is complete.
use super::Follower;
use super::content::{Position, Sample};
use super::entry::{Entry, Role};
use super::identify::Scope;
use crate::parse::Skip;
use metlog_model::rotation::uncompressed;
use metlog_model::time::SECOND;
use std::time::Duration;

/// If all of a file's content is skipped, only this many bytes are read at its start and at its end.
const MARGIN_BYTES: u64 = 256 << 10;

/// Which of the messages that exist before the first scan are read. Messages written later are always read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Start {
    /// All existing messages.
    #[default]
    Beginning,
    /// No existing messages.
    End,
    /// The existing messages that are at most this old.
    Age(Duration),
}

impl Start {
    /// The time of the oldest message to read, or `None` to read all. Times are in µs since 1970 UTC.
    pub(crate) fn cutoff(self, now: i64) -> Option<i64> {
        match self {
            Start::Beginning => None,
            Start::End => Some(i64::MAX),
            Start::Age(age) => Some(now.saturating_sub(i64::try_from(age.as_micros()).unwrap_or(i64::MAX))),
        }
    }
}

impl Follower {
    /// Sets where each input starts, in the order of the inputs. `now` is in µs since 1970 UTC.
    pub fn set_starts(&mut self, starts: impl IntoIterator<Item = Start>, now: i64) {
        self.cutoffs = starts.into_iter().map(|start| start.cutoff(now)).collect();
    }

    /// Marks the messages to skip in the files of logs that have not been scanned before.
    pub(super) fn mark_skipped(&mut self, is_known: &[bool]) {
        if self.cutoffs.iter().all(Option::is_none) {
            return;
        }
        let scope = Scope::new(&self.watched.logs);
        for entry in &mut self.tracked.files {
            if entry.role != Role::Read || entry.position.offset > 0 {
                continue;
            }
            let Some(log) = scope.log_of(entry).filter(|log| !is_known[*log]) else { continue };
            let Some(&Some(cutoff)) = self.cutoffs.get(self.watched.reasons[log].input) else { continue };
            // If the file was last written before the cutoff, all its lines are old, even those without a time.
            let (modified_seconds, _) = entry.stamp.modified;
            let before = if modified_seconds < cutoff / SECOND { i64::MAX } else { cutoff };
            // Only its name shows that a file is compressed, if the file cannot be read yet.
            let is_compressed = entry.is_compressed || (entry.stamp.size > 0 && uncompressed(entry.path()).is_some());
            let until = if is_compressed { u64::MAX } else { entry.stamp.size };
            entry.previous.skipped = Some(Skip { until, before });
        }
    }
}

/// If all of a file's existing content is skipped and its start has been read, returns a position near the end of that
/// content to jump to.
pub(super) fn shortcut(entry: &Entry) -> Option<Position> {
    // A `before` of `i64::MAX` means that messages of any time are skipped.
    let skip = entry.previous.skipped.filter(|skip| skip.before == i64::MAX && !entry.is_compressed)?;
    let offset = skip.until.checked_sub(MARGIN_BYTES)?;
    // Round down to an even offset, which does not split a unit of UTF-16.
    let offset = offset - offset % 2;
    // Jump only once the margin at the start has been read, and never backwards.
    if !(MARGIN_BYTES..offset).contains(&entry.position.offset) {
        return None;
    }
    let sample = Sample::take(&entry.open()?.ok()?, offset).ok()?;
    (sample.offset == offset && sample.starts_like(&entry.position)).then(|| sample.position())
}
