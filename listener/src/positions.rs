//! The read positions in log files and in systemd's journal, as recorded in metlog's journal. The crate `metlog-logs`
//! defines the keys and values.
use metlog_logs::files::Change;
use metlog_logs::journald::Journal;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The key of the single cursor that earlier releases kept for systemd's journal. The keys of log files count up from
/// 0.
const OLD_CURSOR: u64 = 1 << 62;

/// The read positions by key. Cloning must be cheap, because each seal of a segment makes a clone while intake waits.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Positions(Arc<BTreeMap<u64, Arc<str>>>);

impl Positions {
    /// Encodes changes of positions for a journal record.
    pub(crate) fn encode(changes: &[Change]) -> Vec<u8> {
        // Serialising could only fail for a full buffer or a sequence of unknown length, and neither applies.
        postcard::to_vec(changes).unwrap_or_default()
    }

    /// The inverse of [`Positions::encode`]. Ignores any bytes that follow the changes.
    pub(crate) fn decode(bytes: &[u8]) -> Vec<(u64, &str)> {
        postcard::take_from_bytes(bytes).map(|(changes, _)| changes).unwrap_or_default()
    }

    /// Applies the encoded changes of a record. An empty value removes its key.
    pub(crate) fn apply(&mut self, bytes: &[u8]) {
        let map = Arc::make_mut(&mut self.0);
        for (key, value) in Positions::decode(bytes) {
            if value.is_empty() {
                map.remove(&key);
            } else {
                map.insert(key, value.into());
            }
        }
    }

    /// The cursor in systemd's journal that an earlier release saved, if any.
    pub(crate) fn old_cursor(&self) -> Option<&str> {
        self.0.get(&OLD_CURSOR).map(|cursor| &**cursor)
    }

    /// The positions in systemd's journal.
    pub(crate) fn journald(&self) -> impl Iterator<Item = (u64, &str)> {
        self.0.range(Journal::FIRST_KEY..).map(|(key, value)| (*key, &**value))
    }

    /// The positions in log files.
    pub(crate) fn files(&self) -> impl Iterator<Item = (u64, &str)> {
        self.0.range(..OLD_CURSOR).map(|(key, value)| (*key, &**value))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
