//! Summarises, for the user, how each file and each log was read and parsed.
use super::Follower;
use super::entry::Entry;
use crate::parse::{Remark, Tally};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

/// Statistics about the part of a file that this process has read.
#[derive(Debug, Clone, PartialEq, Eq)]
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

/// The plan of one log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogPlan {
    /// The log's path.
    pub path: String,
    /// As [`Summary::plan`], for the last of the log's files that has had lines.
    pub plan: Vec<String>,
}

impl Follower {
    /// A summary of each file that is being read, sorted by path.
    pub fn summaries(&self) -> Vec<Summary> {
        let mut all = Vec::new();
        for entries in self.entries_by_log().into_values() {
            let with_level = entries.iter().map(|entry| entry.tally.more.with_level).sum();
            all.extend(entries.into_iter().filter_map(|entry| self.summary(entry, with_level)));
        }
        all.sort_by(|a, b| a.path.cmp(&b.path));
        all
    }

    /// The plan of each log that has one, sorted by path.
    pub fn plans(&self) -> Vec<LogPlan> {
        let mut plans = Vec::new();
        for (path, entries) in self.entries_by_log() {
            let newest_first = entries.into_iter().rev();
            let mut descriptions =
                newest_first.flat_map(|entry| [&entry.plan.description, &entry.heritage.description]);
            if let Some(plan) = descriptions.find(|description| !description.is_empty()) {
                plans.push(LogPlan { path: path.to_string_lossy().into_owned(), plan: plan.clone() });
            }
        }
        plans
    }

    /// Each log in which some messages have a level and others have none, with the remark that counts the latter.
    pub fn missing_levels(&self) -> Vec<(&Path, Remark)> {
        let mut found = Vec::new();
        for (path, entries) in self.entries_by_log() {
            let mut total = Tally::default();
            for entry in entries {
                // The difference from an empty tally is the whole tally.
                total.add_between(Tally::default(), entry.tally);
            }
            found.extend(total.missing_levels().map(|remark| (path, remark)));
        }
        found
    }

    /// The entries of the files that are being read, by the path of their log and in the order of writing.
    pub(super) fn entries_by_log(&self) -> BTreeMap<&Path, Vec<&Entry>> {
        let mut logs = BTreeMap::<_, Vec<_>>::new();
        for entry in self.tracked.files.iter().filter(|entry| entry.input.is_some()) {
            logs.entry(entry.log.name.as_path()).or_default().push(entry);
        }
        for entries in logs.values_mut() {
            entries.sort_by_key(|entry| entry.place_in_log());
        }
        logs
    }

    /// Returns `None` if the entry's file is not being read. `with_level` counts the messages with a level in all files
    /// of its log.
    fn summary(&self, entry: &Entry, with_level: u64) -> Option<Summary> {
        let parser = &self.parsers[entry.input?];
        let mut formats = entry.seen.formats.clone();
        formats.sort_by_key(|(_, messages)| std::cmp::Reverse(*messages));
        let mut tally = entry.tally;
        tally.more.with_level = with_level;
        Some(Summary {
            path: entry.path().to_owned(),
            lines: entry.lines,
            formats,
            times: entry.seen.times.clone(),
            remarks: tally.remarks(parser.is_verbatim()),
            plan: entry.plan.description.clone(),
        })
    }
}
