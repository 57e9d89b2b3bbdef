//! Finds the log of a *missed* file: one that was written and rotated between two scans, and so was never seen at the
//! log's path.
//!
//! ```text
//! app.log.2    the file that was at app.log.0 in the last scan, known by its inode or content
//! app.log.1    missed, because it is new and named like that file
//! app.log.0    the log's new file
//! ```
//!
//! So a log must first have shown, by a rotation that was seen, how and where it names its rotations. A file that a
//! pattern matches may be a live log, so that file must also have a name that no live log can have.
use super::listing::Candidate;
use super::names::{counts_below, extends_name, is_numbered_like, looks_rotated, numbers_of, shape_of};
use std::collections::HashMap;
use std::path::{Path, PathBuf};

/// The files that are known to be rotations of a log, by the [shape](shape_of) of their paths.
#[derive(Default)]
pub(crate) struct Rotations(HashMap<PathBuf, Vec<Rotation>>);

struct Rotation {
    /// The index of the log, its path, and the numbers in its name.
    log: usize,
    log_path: PathBuf,
    log_numbers: Vec<u64>,
    numbers: Vec<u64>,
    modified: (i64, i64),
}

impl Rotation {
    /// Whether a file with these `numbers` in its name was written later. File times are coarse, so a lower counter
    /// decides between equal ones.
    fn precedes(&self, file: &Candidate, numbers: &[u64]) -> bool {
        self.modified < file.stamp.modified || (self.modified == file.stamp.modified && numbers < &self.numbers[..])
    }

    /// Whether this rotation shows that a file of the same shape, with these `numbers`, is no live log.
    fn vouches_for(&self, file: &Candidate, numbers: &[u64]) -> bool {
        extends_name(&file.path, &self.log_path) || counts_below(numbers, &self.numbers, &self.log_numbers)
    }
}

impl Rotations {
    /// Notes that `file` belongs to the log with the index `log`, which is written at `path`.
    pub(super) fn add(&mut self, log: usize, path: &Path, file: &Candidate) {
        if file.path != path && looks_rotated(path, &file.path) {
            let numbers = numbers_of(&file.path);
            let modified = file.stamp.modified;
            let rotation =
                Rotation { log, log_path: path.to_owned(), log_numbers: numbers_of(path), numbers, modified };
            self.0.entry(shape_of(&file.path)).or_default().push(rotation);
        }
    }

    /// The index of the log whose rotations are named like this file, which has no entry.
    pub(crate) fn log_of(&self, file: &Candidate) -> Option<usize> {
        let rotations = self.0.get(&shape_of(&file.path))?;
        let numbers = numbers_of(&file.path);
        let alike = rotations.iter().filter(|known| is_numbered_like(&numbers, &known.numbers, &known.log_numbers));
        let alike = alike.filter(|known| file.named.is_none() || known.vouches_for(file, &numbers));
        // Earlier scans gave an entry to each file that has a log. Any other file may have been there for long.
        let earlier = alike.filter(|known| file.log().is_some() || known.precedes(file, &numbers));
        // An old `app.log.1` that a pattern matches is a log of its own, but the file that is written is `app.log.0`.
        earlier.min_by_key(|known| &known.log_numbers).map(|known| known.log)
    }
}
