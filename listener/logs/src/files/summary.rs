//! What became of each file that this process has read.
use super::Follower;
use super::entry::Entry;
use crate::parse::Remark;
use std::ops::RangeInclusive;
use std::path::PathBuf;

/// What this process has read of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// Where the file is, or was last seen.
    pub path: PathBuf,
    /// Each object of a JSON array is one.
    pub lines: u64,
    /// The names of its formats, each with its number of messages; the most frequent first.
    pub formats: Vec<(&'static str, u64)>,
    /// The times of its messages in µs since 1970 UTC, except those that got the time of reading.
    pub times: Option<RangeInclusive<i64>>,
    /// What was not understood.
    pub remarks: Vec<Remark>,
    /// Where its time, level and text were found, and then each assumption.
    pub plan: Vec<String>,
}

impl Follower {
    /// One for each file that is being read, in the order of their paths.
    pub fn summaries(&self) -> Vec<Summary> {
        let summary = |entry: &Entry| {
            let mut formats = entry.seen.formats.clone();
            formats.sort_by_key(|(_, messages)| std::cmp::Reverse(*messages));
            let remarks = entry.tally.remarks(self.parsers[entry.input?].is_verbatim());
            let times = entry.seen.times.clone();
            Some(Summary {
                path: entry.path().to_owned(),
                lines: entry.lines,
                formats,
                times,
                remarks,
                plan: entry.description.clone(),
            })
        };
        let mut all = Vec::from_iter(self.tracked.files.iter().filter_map(summary));
        all.sort_by(|a, b| a.path.cmp(&b.path));
        all
    }
}
