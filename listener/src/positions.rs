//! How far log files and systemd's journal have been read, as the journal has it. The keys and values are those of `metlog-logs`.
use metlog_logs::files::Change;
use metlog_logs::journald::Journal;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The key of the one cursor that earlier releases kept in systemd's journal. Log files count theirs up from 0.
const OLD_CURSOR: u64 = 1 << 62;

/// A copy is cheap: one is made at every seal, while intake waits.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Positions(Arc<BTreeMap<u64, Arc<str>>>);

impl Positions {
    /// Changes as a record holds them.
    pub fn encode(changes: &[Change]) -> Vec<u8> {
        // Only a full buffer or a sequence of unknown length could fail.
        postcard::to_allocvec(changes).unwrap_or_default()
    }

    /// The inverse of [`Positions::encode`].
    pub fn decode(bytes: &[u8]) -> Vec<(u64, &str)> {
        postcard::from_bytes(bytes).unwrap_or_default()
    }

    /// Applies the changes of a record.
    pub fn apply(&mut self, bytes: &[u8]) {
        let map = Arc::make_mut(&mut self.0);
        for (key, value) in Positions::decode(bytes) {
            match value {
                "" => map.remove(&key),
                value => map.insert(key, value.into()),
            };
        }
    }

    pub fn old_cursor(&self) -> Option<&str> {
        self.0.get(&OLD_CURSOR).map(|cursor| &**cursor)
    }

    pub fn of_journald(&self) -> impl Iterator<Item = (u64, &str)> {
        self.0.range(Journal::FIRST_KEY..).map(|(key, value)| (*key, &**value))
    }

    pub fn of_files(&self) -> impl Iterator<Item = (u64, &str)> {
        self.0.range(..OLD_CURSOR).map(|(key, value)| (*key, &**value))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
