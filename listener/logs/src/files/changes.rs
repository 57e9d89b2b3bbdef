//! Encodes a follower's positions as keys and values, so that a journal only needs to store the positions that changed.
use super::Follower;
use super::entry::{Entry, Tracked};
use std::collections::{BTreeSet, HashMap, HashSet};

/// The key of [`Tracked::logs`]. Each file's key is its [`Entry::serial`].
const LOGS: u64 = 0;

/// A key and its new value, which is empty if the key is removed.
pub type Change = (u64, String);

/// Remembers the values that are already stored, in order to compute the changes.
#[derive(Debug, Default)]
pub struct Changes {
    stored: HashMap<u64, String>,
    /// The highest key that has been assigned to a file.
    last_serial: u64,
}

impl Changes {
    /// Resumes from the stored keys and values. Also returns the number of values that could not be decoded.
    pub fn restore<'s>(stored: impl Iterator<Item = (u64, &'s str)>) -> (Changes, Tracked, usize) {
        let mut changes = Changes::default();
        let mut tracked = Tracked::default();
        let mut unreadable = 0;
        for (key, value) in stored {
            let read = match key {
                LOGS => serde_json::from_str(value).map(|logs| tracked.logs = logs),
                serial => serde_json::from_str(value).map(|entry| tracked.files.push(Entry { serial, ..entry })),
            };
            unreadable += usize::from(read.is_err());
            changes.stored.insert(key, value.to_owned());
            changes.last_serial = changes.last_serial.max(key);
        }
        (changes, tracked, unreadable)
    }

    /// The changes since the last call. The caller must store them together with the messages that were read meanwhile.
    pub fn take(&mut self, follower: &mut Follower) -> Vec<Change> {
        let Tracked { logs, files } = &mut follower.tracked;
        let mut changes = Vec::new();
        // `touched` lists the entries that reading has changed, or is `None` if there was a scan.
        let touched = follower.touched.replace(BTreeSet::new());
        // After a scan, any entry may have changed or gone.
        let is_scanned = touched.is_none();
        for at in touched.unwrap_or_else(|| (0..files.len()).collect()) {
            if files[at].serial == 0 {
                self.last_serial += 1;
                files[at].serial = self.last_serial;
            }
            self.set(files[at].serial, serde_json::to_string(&files[at]), &mut changes);
        }
        if is_scanned {
            self.set(LOGS, serde_json::to_string(logs), &mut changes);
            let present: HashSet<u64> = files.iter().map(|entry| entry.serial).chain([LOGS]).collect();
            for (removed, _) in self.stored.extract_if(|key, _| !present.contains(key)) {
                changes.push((removed, String::new()));
            }
        }
        changes
    }

    /// Adds a change, unless the key already has this value.
    fn set(&mut self, key: u64, value: serde_json::Result<String>, changes: &mut Vec<Change>) {
        // Encoding only fails for a path that is not UTF-8, and neither patterns nor a configuration yield such paths.
        if let Some(value) = value.ok().filter(|value| self.stored.get(&key) != Some(value)) {
            self.stored.insert(key, value.clone());
            changes.push((key, value));
        }
    }
}
