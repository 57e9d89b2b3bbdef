//! Advances a follower to the positions that another copy of it has reached, as is needed after restoring a backup.
//!
//! The other copy may have run on a cloned machine, whose files have the same names but different content. So a
//! position is adopted only if a local file has the content that the position describes.
//!
//! ```text
//! this follower   the later copy   the local file                result
//! at byte 100     at byte 500      has the copy's 500 bytes      reading resumes at byte 500
//! at byte 100     at byte 500      has other content             reading resumes at byte 100, and the log is reported
//! ```
use super::Follower;
use super::entry::{Entry, Role, Tracked};
use super::identify::Identification;
use std::collections::{HashMap, HashSet};
use std::io;
use std::path::PathBuf;

/// The local file that an entry describes.
#[derive(Clone, Copy)]
struct Match {
    /// The device and inode numbers.
    file: (u64, u64),
    /// The offset reached in the file. Less than the entry's offset if the file is a shorter copy.
    offset: u64,
}

impl Follower {
    /// Skips the lines that `later` has already read from the same files. Must be called before the first scan. Returns
    /// the logs for which the position in `later` matches no local file.
    ///
    /// # Errors
    /// If a directory cannot be read. Nothing has changed then.
    pub fn catch_up(&mut self, later: Tracked) -> io::Result<Vec<PathBuf>> {
        let own_matches = self.matches(self.tracked.clone())?;
        let later_matches = self.matches(later.clone())?;
        let own_offsets: HashMap<_, _> = own_matches.iter().flatten().map(|found| (found.file, found.offset)).collect();
        let mut adopted = HashMap::new();
        let mut unmatched = Vec::new();
        for (entry, found) in later.files.into_iter().zip(later_matches) {
            let is_read = entry.role == Role::Read;
            // A position in a file that is being read must match in full, and be further than this follower's own.
            let Some(found) = found.filter(|found| !is_read || found.offset == entry.position.offset) else {
                if is_read && entry.is_current {
                    unmatched.push(entry.log.name);
                }
                continue;
            };
            let is_further = match own_offsets.get(&found.file) {
                Some(own_offset) => is_read && *own_offset < found.offset,
                None => true,
            };
            if is_further {
                // Serial 0 makes this follower assign a key of its own to the entry.
                adopted.insert(found.file, Entry { serial: 0, ..entry });
            }
        }
        // If a log's current file was adopted, the copy has read the log's earlier files to their end. So this
        // follower's entries for such files can be dropped if the files are gone.
        let continued = adopted.values().filter(|entry| entry.is_current).map(|entry| entry.log.name.clone());
        let continued: HashSet<_> = continued.collect();
        // `own_matches` has one item for each entry, in the order in which `retain` visits the entries.
        let mut own_matches = own_matches.into_iter();
        self.tracked.files.retain(|entry| match own_matches.next().flatten() {
            Some(found) => !adopted.contains_key(&found.file),
            None => !continued.contains(&entry.log.name),
        });
        if !adopted.is_empty() {
            self.tracked.logs.extend(later.logs);
        }
        self.tracked.files.extend(adopted.into_values());
        Ok(unmatched)
    }

    /// For each entry of `tracked`, the file that a scan would match it with.
    fn matches(&mut self, mut tracked: Tracked) -> io::Result<Vec<Option<Match>>> {
        let mut matches = vec![None; tracked.files.len()];
        // Number the entries from 1, because a scan reorders them and adds new ones with serial 0.
        for (entry, serial) in tracked.files.iter_mut().zip(1..) {
            entry.serial = serial;
        }
        // List the files as a scan would if `tracked` were this follower's state.
        let own = std::mem::replace(&mut self.tracked, tracked);
        let candidates = self.find_files();
        let is_known = self.known_logs();
        let tracked = std::mem::replace(&mut self.tracked, own);
        let compares_wholly = false;
        let identified =
            Identification::run(&self.watched.logs, &is_known, &candidates?, tracked, &mut self.cache, compares_wholly);
        for entry in identified.tracked.files.iter().filter(|entry| entry.serial > 0) {
            let offset = entry.position.offset;
            matches[entry.serial as usize - 1] =
                entry.found.as_ref().map(|found| Match { file: found.id.number(), offset });
        }
        Ok(matches)
    }
}
