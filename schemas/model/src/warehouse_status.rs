//! What the warehouse holds. The compactor measures this status, and the server, the web UI and `metlog status` show
//! it.
use crate::time::SECOND;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Once this many originals are kept beside their copies, a warning recommends the setting `warehouse.replace_after`.
const COPIED_ORIGINALS_MAX: u64 = 100_000;

/// The warehouse as the last pass of a compactor found it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct WarehouseStatus {
    /// When the compactor's last pass ended, in µs since 1970 UTC; 0 if there was no pass.
    pub updated_at: i64,
    /// When objects outside the hourly partitions were last checked for expired rows, in µs since 1970 UTC.
    pub swept_at: i64,
    /// True if merged objects replace their originals.
    pub replaces: bool,
    /// The status of each table, by name.
    pub tables: BTreeMap<String, TableStatus>,
    /// Why the last pass failed or was incomplete.
    pub error: Option<String>,
}

/// Object counts and sizes of one table.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TableStatus {
    /// Stored bytes, including copies, summaries and indexes.
    pub bytes: u64,
    /// The number of objects that listeners wrote.
    pub originals: u64,
    /// The number of originals whose rows are also in a copy.
    pub copied_originals: u64,
    /// The number of merged objects.
    pub merged_objects: u64,
    /// The start of the oldest hour with objects, in µs.
    pub oldest: Option<i64>,
    /// When the oldest original that waits to be merged was stored, in µs.
    pub pending_since: Option<i64>,
    /// The number of objects that retention and the size cap have deleted.
    pub expired_objects: u64,
    /// The total size of the deleted objects.
    pub expired_bytes: u64,
}

impl WarehouseStatus {
    /// The tables that have or had objects, with their names.
    pub fn used_tables(&self) -> impl Iterator<Item = (&String, &TableStatus)> {
        self.tables.iter().filter(|(_, table)| table.bytes + table.expired_objects > 0)
    }

    /// For how many seconds before `now` a table's originals may have been waiting to be merged. The lag keeps growing
    /// if no compactor runs.
    pub fn merge_lag_seconds(&self, table: &TableStatus, now: i64) -> i64 {
        now.saturating_sub(table.pending_since.unwrap_or(self.updated_at)).max(0) / SECOND
    }

    /// Warnings for the operator: a failed compaction, and advice to reclaim space.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(error) = &self.error {
            warnings.push(format!("compaction failed: {error}"));
        }
        let copied: u64 = self.tables.values().map(|table| table.copied_originals).sum();
        if copied >= COPIED_ORIGINALS_MAX && !self.replaces {
            warnings.push(format!(
                "{copied} small objects are kept beside their merged copies; \
                 `warehouse.replace_after` reclaims the space"
            ));
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recommends_replacing_once_originals_pile_up() {
        let warnings = |copied_originals, replaces| {
            let tables = [("messages".to_owned(), TableStatus { copied_originals, ..TableStatus::default() })].into();
            WarehouseStatus { tables, replaces, ..WarehouseStatus::default() }.warnings()
        };
        assert!(warnings(100_000, false)[0].contains("replace_after"));
        assert_eq!([warnings(99_999, false), warnings(100_000, true)].concat(), [""; 0]);
    }
}
