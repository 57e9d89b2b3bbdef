//! Encodes a follower's positions as keys and values, so that a journal only needs to store the positions that changed.
//!
//! ```text
//! key 0     ["/var/log/app.log"]           the logs that have been scanned
//! key 1     {"log":…,"position":…}         the entry of one file
//! key 2     {"log":…,"position":…}         the entry of another file
//! ```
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
    /// The JSON that is stored under each key.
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
            if decode_into(&mut tracked, key, value).is_err() {
                unreadable += 1;
            }
            changes.stored.insert(key, value.to_owned());
            changes.last_serial = changes.last_serial.max(key);
        }
        (changes, tracked, unreadable)
    }

    /// The changes since the last call. The caller must store them together with the messages that were read meanwhile.
    pub fn take(&mut self, follower: &mut Follower) -> Vec<Change> {
        let Tracked { logs, files } = &mut follower.tracked;
        let mut changes = Vec::new();
        // Take the indexes of the entries that reading has changed, and start a new set.
        let touched = follower.touched.replace(BTreeSet::new());
        if let Some(indexes) = touched {
            for at in indexes {
                self.set_file(&mut files[at], &mut changes);
            }
            return changes;
        }
        // There is no such set after a scan, because any entry may have changed or gone.
        for entry in files.iter_mut() {
            self.set_file(entry, &mut changes);
        }
        self.set(LOGS, serde_json::to_string(logs), &mut changes);
        let present: HashSet<u64> = files.iter().map(|entry| entry.serial).chain([LOGS]).collect();
        for (removed, _) in self.stored.extract_if(|key, _| !present.contains(key)) {
            changes.push((removed, String::new()));
        }
        changes
    }

    /// Adds a change if the file's entry differs from the stored one. An entry without a key gets the next free key.
    fn set_file(&mut self, entry: &mut Entry, changes: &mut Vec<Change>) {
        if entry.serial == 0 {
            self.last_serial += 1;
            entry.serial = self.last_serial;
        }
        self.set(entry.serial, serde_json::to_string(&*entry), changes);
    }

    /// Adds a change, unless the key already has this value.
    fn set(&mut self, key: u64, value: serde_json::Result<String>, changes: &mut Vec<Change>) {
        // Encoding only fails for a path that is not UTF-8, and neither patterns nor a configuration yield such paths.
        let Ok(value) = value else { return };
        if self.stored.get(&key) != Some(&value) {
            self.stored.insert(key, value.clone());
            changes.push((key, value));
        }
    }
}

/// Decodes one stored value into `tracked`.
fn decode_into(tracked: &mut Tracked, key: u64, value: &str) -> serde_json::Result<()> {
    if key == LOGS {
        tracked.logs = serde_json::from_str(value)?;
    } else {
        let entry: Entry = serde_json::from_str(value)?;
        tracked.files.push(Entry { serial: key, ..entry });
    }
    Ok(())
}
