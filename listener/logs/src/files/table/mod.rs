//! Presents log files as the table `messages`. Each scan parses the files again, on all cores, and writes nothing.
//!
//! `cutter` cuts a file into blocks at arbitrary line ends. The meaning of a line can depend on all earlier lines, so a
//! worker *guesses* the parser's state at the start of its `block` from the few preceding lines. `batches` takes the
//! results in order, and parses a block again if the guess differs from the true state. `columns` builds the rows.
//! A `search` for a text parses only some of the lines.
//!
//! **Invariant.** The rows are the same as a [`Follower`] would yield, wherever the blocks are cut. A wrong guess costs
//! only time.
mod batches;
mod block;
mod columns;
mod cutter;
mod files;
mod redaction;
mod search;
#[cfg(test)]
mod tests;

pub use redaction::{Redact, Redaction, WantedParts};

use super::{Follower, Input, Options, Summary, Tracked};
use crate::parse::Keys;
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use batches::Batches;
use columns::Selection;
use files::{Files, spanning};
use regex::Regex;
use search::Search;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Instant;

/// The size of a block. Large enough that its lead-in, which is parsed twice, costs little.
const BLOCK_BYTES: usize = 1 << 20;
/// How many of the oldest files, and how many of the newest, are sampled to estimate the table's time range.
const SAMPLED_FILES: usize = 50;

/// A table of the messages that a set of files held when the table was created.
#[derive(Clone)]
pub struct FileTable {
    files: Arc<Files>,
    hostname: String,
    redaction: Option<Arc<dyn Redaction>>,
    pub(super) block_bytes: usize,
}

/// What the scans of a [`FileTable`] have found.
#[derive(Debug)]
pub struct Findings {
    /// A summary of each file, as far as any scan has read it.
    pub summaries: Vec<Summary>,
    /// Why lines are missing.
    pub failures: Vec<String>,
    /// Other notices for the user.
    pub warnings: Vec<String>,
    /// How many messages the privacy rules have refused, by reason.
    pub refused: BTreeMap<&'static str, u64>,
    /// Whether any scan has parsed all lines.
    pub is_complete: bool,
    /// Whether a search has read all lines, but has counted only the first ones of each file in the summaries.
    pub has_skipped: bool,
}

impl FileTable {
    /// Finds the input's files. `hostname` is used for lines without a host, and `now` is in µs since 1970 UTC.
    ///
    /// # Errors
    /// If a directory cannot be read.
    pub fn new(input: Input, keys: Keys, hostname: &str, now: i64) -> io::Result<FileTable> {
        let mut follower = Follower::new(Options { inputs: vec![input], ..Options::default() }, Tracked::default());
        follower.set_keys([keys]);
        FileTable::from_follower(follower, hostname, now)
    }

    /// Finds the files of a follower that has not read anything, and reads them with that follower's settings.
    ///
    /// # Errors
    /// If a directory cannot be read.
    pub fn from_follower(mut follower: Follower, hostname: &str, now: i64) -> io::Result<FileTable> {
        follower.set_follow(false);
        follower.scan(Instant::now())?;
        let files = Arc::new(Files::new(follower, now));
        Ok(FileTable { files, hostname: hostname.to_owned(), redaction: None, block_bytes: BLOCK_BYTES })
    }

    /// Applies privacy rules to the rows of all scans.
    #[must_use]
    pub fn with_redaction(self, redaction: Arc<dyn Redaction>) -> FileTable {
        FileTable { redaction: Some(redaction), ..self }
    }

    /// Returns the rows in file order, with the columns at the given indexes. If `keys` is set, the column `fields` may
    /// omit all other keys. An unreadable file does not fail the scan, but is listed in [`Findings::failures`].
    pub fn scan(
        &self,
        columns: &[usize],
        keys: Option<&BTreeSet<String>>,
    ) -> Box<dyn Iterator<Item = Result<RecordBatch, ArrowError>>> {
        let mut selection = Selection::new(columns, keys, &self.hostname);
        selection.redaction.clone_from(&self.redaction);
        Box::new(Batches::new(Arc::clone(&self.files), Arc::new(selection), self.block_bytes))
    }

    /// Returns the rows in file order, but may leave out those whose payload `texts` does not match. That pattern is
    /// also tried on whole lines, so it must be a choice of plain texts, without anchors. `columns` and `keys` select
    /// the parts of each row, as for [`FileTable::scan`].
    pub fn search(
        &self,
        columns: &[usize],
        keys: Option<&BTreeSet<String>>,
        texts: &Regex,
    ) -> Box<dyn Iterator<Item = Result<RecordBatch, ArrowError>>> {
        // Two kinds of payload can contain a text that their line lacks: one that a privacy rule has masked, and an
        // empty JSON object or list, which loses its spaces.
        if self.redaction.is_some() || texts.is_match("{}") || texts.is_match("[]") {
            return self.scan(columns, keys);
        }
        let mut selection = Selection::new(columns, keys, &self.hostname);
        selection.search = Some(texts.clone());
        Box::new(Search::new(Arc::clone(&self.files), Arc::new(selection), texts.clone(), self.block_bytes))
    }

    /// How many bytes the latest scan has read from disk.
    pub fn bytes_read(&self) -> u64 {
        self.files.lock().bytes_read
    }

    /// The summaries and problems from the scans so far.
    pub fn findings(&self) -> Findings {
        let state = self.files.lock();
        let follower = &state.follower;
        let mut refused = BTreeMap::new();
        for (reason, messages) in state.refused.values().flatten() {
            *refused.entry(*reason).or_default() += messages;
        }
        Findings {
            summaries: follower.summaries(),
            failures: follower.problems().iter().cloned().collect(),
            warnings: follower.notices.clone(),
            refused,
            is_complete: state.is_complete,
            has_skipped: state.has_skipped,
        }
    }

    /// Estimates the table's time range, in µs since 1970 UTC, by reading only the starts and ends of the files.
    pub fn estimated_times(&self) -> Option<RangeInclusive<i64>> {
        let mut entries = self.files.oldest_first();
        if entries.len() > 2 * SAMPLED_FILES {
            entries.drain(SAMPLED_FILES..entries.len() - SAMPLED_FILES);
        }
        let ranges = entries.into_iter().filter_map(|entry| cutter::estimated_times(&self.files, entry));
        ranges.reduce(spanning)
    }
}
