//! Log files as the table `messages`, parsed anew for each scan, on all cores, and without writing anything.
//!
//! `cutter` cuts a file into blocks at any line's end. What a line means can depend on all lines before it, so a worker
//! *guesses* the state at the start of its `block` from the few lines before that. `batches` takes the results in
//! order, and parses a block again if the guess differs from the true state. `columns` makes the rows.
//!
//! **Invariant.** The rows are those of a [`Follower`], wherever the blocks are cut. A wrong guess costs only time.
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

/// Large enough that the lines before it, which are parsed twice, cost little.
const BLOCK_BYTES: usize = 1 << 20;
/// Only so many of the oldest files, and of the newest, are sampled for their times.
const SAMPLED_FILES: usize = 50;

/// The messages that some files had when this was made.
#[derive(Clone)]
pub struct FileTable {
    files: Arc<Files>,
    hostname: String,
    block_bytes: usize,
}

/// What the scans of a [`FileTable`] have found.
#[derive(Debug)]
#[non_exhaustive]
pub struct Findings {
    /// One for each file, as far as any scan has read it.
    pub summaries: Vec<Summary>,
    /// Why lines are missing.
    pub failures: Vec<String>,
    /// What else the user should know.
    pub warnings: Vec<String>,
    /// False if every scan was ended early.
    pub is_complete: bool,
}

impl FileTable {
    /// Finds the input's files. `hostname` is for lines that name none, and `now` is in µs since 1970 UTC.
    ///
    /// # Errors
    /// If a directory cannot be read.
    pub fn new(input: Input, keys: Keys, hostname: &str, now: i64) -> io::Result<FileTable> {
        let options = input.parse.clone();
        let mut follower = Follower::new(Options { inputs: vec![input], ..Options::default() }, Tracked::default());
        follower.set_keys([keys.clone()]);
        follower.scan(Instant::now())?;
        let files = Arc::new(Files::new(follower, options, keys, now));
        Ok(FileTable { files, hostname: hostname.to_owned(), block_bytes: BLOCK_BYTES })
    }

    /// The rows in the order of the files, with the columns at these indexes. If there are `keys`, `fields` may lack
    /// all others. A file that cannot be read is no error here, but one of the [`Findings::failures`].
    pub fn scan(
        &self,
        columns: &[usize],
        keys: Option<&BTreeSet<String>>,
    ) -> Box<dyn Iterator<Item = Result<RecordBatch, ArrowError>>> {
        let selection = Selection::new(columns, keys, &self.hostname);
        Box::new(Batches::new(Arc::clone(&self.files), selection, self.block_bytes))
    }

    /// How many bytes of the files on the disk the latest scan has read.
    pub fn bytes_read(&self) -> u64 {
        self.files.lock().bytes_read
    }

    /// What is known after the scans so far.
    pub fn findings(&self) -> Findings {
        let known = self.files.lock();
        let follower = &known.follower;
        Findings {
            summaries: follower.summaries(),
            failures: follower.problems().iter().cloned().collect(),
            warnings: follower.notices.clone(),
            is_complete: known.is_complete,
        }
    }

    /// The times at the starts and the ends of the files, in µs since 1970 UTC, without reading the rest.
    pub fn estimated_times(&self) -> Option<RangeInclusive<i64>> {
        let mut entries = self.files.oldest_first();
        if entries.len() > 2 * SAMPLED_FILES {
            entries.drain(SAMPLED_FILES..entries.len() - SAMPLED_FILES);
        }
        let ranges = entries.into_iter().filter_map(|entry| cutter::estimated_times(&self.files, entry));
        ranges.reduce(|one, other| *one.start().min(other.start())..=*one.end().max(other.end()))
    }
}
