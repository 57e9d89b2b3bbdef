//! Presents log files as the table `messages`. Each scan parses the files again, on all cores, and writes nothing.
//!
//! `cutter` cuts a file into blocks at arbitrary line ends. The meaning of a line can depend on all earlier lines, so a
//! worker *guesses* the parser's state at the start of its `block` from the few preceding lines. `batches` takes the
//! results in order, and parses a block again if the guess differs from the true state. `columns` builds the rows.
//!
//! **Invariant.** The rows are the same as a [`Follower`] would yield, wherever the blocks are cut. A wrong guess costs
//! only time.
mod batches;
mod block;
mod columns;
mod cutter;
mod files;
#[cfg(test)]
mod tests;

use super::{Follower, Input, Options, Summary, Tracked};
use crate::parse::Keys;
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use batches::Batches;
use columns::Selection;
use files::Files;
use std::collections::BTreeSet;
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
    pub(super) block_bytes: usize,
}

/// What the scans of a [`FileTable`] have found.
#[derive(Debug)]
#[non_exhaustive]
pub struct Findings {
    /// A summary of each file, as far as any scan has read it.
    pub summaries: Vec<Summary>,
    /// Why lines are missing.
    pub failures: Vec<String>,
    /// Other notices for the user.
    pub warnings: Vec<String>,
    /// Whether any scan ran to the end.
    pub is_complete: bool,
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

    /// Like [`FileTable::new`], for the files and settings of a follower that has not read anything.
    ///
    /// # Errors
    /// If a directory cannot be read.
    pub fn from_follower(mut follower: Follower, hostname: &str, now: i64) -> io::Result<FileTable> {
        follower.set_follow(false);
        follower.scan(Instant::now())?;
        let files = Arc::new(Files::new(follower, now));
        Ok(FileTable { files, hostname: hostname.to_owned(), block_bytes: BLOCK_BYTES })
    }

    /// Returns the rows in file order, with the columns at the given indexes. If `keys` is set, the column `fields` may
    /// omit all other keys. An unreadable file does not fail the scan, but is listed in [`Findings::failures`].
    pub fn scan(
        &self,
        columns: &[usize],
        keys: Option<&BTreeSet<String>>,
    ) -> Box<dyn Iterator<Item = Result<RecordBatch, ArrowError>>> {
        let selection = Selection::new(columns, keys, &self.hostname);
        Box::new(Batches::new(Arc::clone(&self.files), selection, self.block_bytes))
    }

    /// How many bytes the latest scan has read from disk.
    pub fn bytes_read(&self) -> u64 {
        self.files.lock().bytes_read
    }

    /// The summaries and problems from the scans so far.
    pub fn findings(&self) -> Findings {
        let state = self.files.lock();
        let follower = &state.follower;
        Findings {
            summaries: follower.summaries(),
            failures: follower.problems().iter().cloned().collect(),
            warnings: follower.notices.clone(),
            is_complete: state.is_complete,
        }
    }

    /// Estimates the table's time range, in µs since 1970 UTC, by reading only the starts and ends of the files.
    pub fn estimated_times(&self) -> Option<RangeInclusive<i64>> {
        let mut entries = self.files.oldest_first();
        if entries.len() > 2 * SAMPLED_FILES {
            entries.drain(SAMPLED_FILES..entries.len() - SAMPLED_FILES);
        }
        let ranges = entries.into_iter().filter_map(|entry| cutter::estimated_times(&self.files, entry));
        ranges.reduce(|one, other| *one.start().min(other.start())..=*one.end().max(other.end()))
    }
}
