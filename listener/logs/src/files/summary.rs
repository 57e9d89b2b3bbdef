//! Summarises, for the user, how each file was read and parsed.
use super::Follower;
use super::entry::Entry;
use crate::parse::Remark;
use std::ops::RangeInclusive;
use std::path::PathBuf;

/// Statistics about the part of a file that this process has read.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// Where the file is, or was last seen.
    pub path: PathBuf,
    /// The number of lines. Each object of a JSON array counts as one line.
    pub lines: u64,
    /// The names of the file's formats, each with its number of messages. The most frequent format comes first.
    pub formats: Vec<(&'static str, u64)>,
    /// The range of the messages' times in µs since 1970 UTC, ignoring messages that were given the time of reading.
    pub times: Option<RangeInclusive<i64>>,
    /// Remarks about lines that were not understood.
    pub remarks: Vec<Remark>,
    /// Where the time, level and text were found, followed by each assumption that was made.
    pub plan: Vec<String>,
}

impl Follower {
    /// A summary of each file that is being read, sorted by path.
    pub fn summaries(&self) -> Vec<Summary> {
        let mut all = Vec::from_iter(self.tracked.files.iter().filter_map(|entry| self.summary(entry)));
        all.sort_by(|a, b| a.path.cmp(&b.path));
        all
    }

    /// Returns `None` if the entry's file is not being read.
    fn summary(&self, entry: &Entry) -> Option<Summary> {
        let parser = &self.parsers[entry.input?];
        let mut formats = entry.seen.formats.clone();
        formats.sort_by_key(|(_, messages)| std::cmp::Reverse(*messages));
        Some(Summary {
            path: entry.path().to_owned(),
            lines: entry.lines,
            formats,
            times: entry.seen.times.clone(),
            remarks: entry.tally.remarks(parser.is_verbatim()),
            plan: entry.description.clone(),
        })
    }
}
