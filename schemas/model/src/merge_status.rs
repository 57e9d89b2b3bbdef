//! Whether merging keeps up, and which objects are lost. Compactors publish this status, and the server, the web UI and
//! `metlog status` show it.
//!
//! A table's *backlog* is its originals that wait to be merged. Several methods also take a `WarehouseStatus`, which
//! holds each table's size and the time since which its originals have been waiting.
use crate::time::SECOND;
use crate::warehouse_status::WarehouseStatus;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// After this many seconds without a report, merging counts as stopped. With the default interval, a running compactor
/// reports far more often.
const SILENCE_SECONDS_MAX: i64 = 30 * 60;

/// The latest report of a warehouse's compactors.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MergeStatus {
    /// The tables that have more to merge than fits in one round, by name.
    pub backlogs: BTreeMap<String, Backlog>,
    /// The size of the originals that `warehouse.replace_after` would delete; 0 if that setting is already in effect.
    pub reclaimable_bytes: u64,
    /// The objects that are missing or damaged, and whose loss has not been accepted.
    pub lost_objects: u64,
    /// A description of each of the first few lost objects, beginning with the object's key.
    pub losses: Vec<String>,
}

/// The originals of a table that wait to be merged. Sizes are in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Backlog {
    /// When the backlog was measured, in µs since 1970 UTC.
    pub updated_at: i64,
    /// The size of the backlog, counting only the hours that have been listed so far.
    pub bytes: u64,
    /// Bytes merged per second, averaged since the merge pass reached this table.
    pub merged_per_second: u64,
    /// Bytes stored per second, averaged over the last few minutes.
    pub stored_per_second: u64,
}

impl Backlog {
    /// Creates a backlog measurement.
    pub fn new(updated_at: i64, bytes: u64, merged_per_second: u64, stored_per_second: u64) -> Backlog {
        Backlog { updated_at, bytes, merged_per_second, stored_per_second }
    }
}

/// Whether the merging of a table keeps up with new objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outlook {
    /// The table has no backlog.
    KeepsUp,
    /// The backlog will be gone in about this many seconds.
    CatchesUp(u64),
    /// Originals arrive faster than they are merged.
    FallsBehind,
    /// No compactor is running.
    Stopped,
}

impl MergeStatus {
    /// A warning about lost objects, if there are any.
    pub fn loss_warning(&self) -> Option<String> {
        let first = self.losses.first()?;
        let more = match self.lost_objects.saturating_sub(1) {
            0 => String::new(),
            1 => ", and 1 more object is lost".to_owned(),
            others => format!(", and {others} more objects are lost"),
        };
        Some(format!("the warehouse has lost rows: {first}{more}; run `metlog verify`"))
    }

    /// The outlook of a table at `now`, in µs since 1970 UTC. A table with a reported backlog is judged by the
    /// backlog's rates, and any other table by its *lag*: the seconds for which its originals may have been waiting.
    pub fn outlook(&self, warehouse: &WarehouseStatus, table: &str, now: i64) -> Outlook {
        let is_fresh = |backlog: &Backlog| now.saturating_sub(backlog.updated_at) / SECOND <= SILENCE_SECONDS_MAX;
        let lag = warehouse.tables.get(table).map_or(0, |table| warehouse.merge_lag_seconds(table, now));
        match self.backlogs.get(table) {
            Some(backlog) if !is_fresh(backlog) => Outlook::Stopped,
            Some(backlog) => match backlog.merged_per_second.saturating_sub(backlog.stored_per_second) {
                0 => Outlook::FallsBehind,
                gain => Outlook::CatchesUp(backlog.bytes.div_ceil(gain)),
            },
            None if lag <= SILENCE_SECONDS_MAX => Outlook::KeepsUp,
            // The merge pass is still working on another table.
            None if self.backlogs.values().any(is_fresh) => Outlook::FallsBehind,
            None => Outlook::Stopped,
        }
    }

    /// The names of the tables that have or had objects.
    pub fn tables<'s>(&'s self, warehouse: &'s WarehouseStatus) -> std::collections::BTreeSet<&'s str> {
        let stored = warehouse.used_tables();
        stored.map(|(name, _)| name).chain(self.backlogs.keys()).map(String::as_str).collect()
    }

    /// One sentence for each table that is behind, or a single sentence if all tables keep up. `size` formats a number
    /// of bytes.
    pub fn describe(&self, warehouse: &WarehouseStatus, now: i64, size: impl Fn(u64) -> String) -> Vec<String> {
        let tables = self.tables(warehouse);
        let mut stopped = Vec::new();
        let mut sentences = Vec::new();
        for table in &tables {
            match (self.outlook(warehouse, table, now), self.backlogs.get(*table)) {
                (Outlook::CatchesUp(seconds), Some(backlog)) => sentences.push(format!(
                    "Merging of {table} is catching up: at least {} left, for about {} min.",
                    size(backlog.bytes),
                    seconds.div_ceil(60)
                )),
                (Outlook::FallsBehind, Some(backlog)) => sentences.push(format!(
                    "Merging of {table} is falling behind: at least {} left, {}/s arriving and {}/s merged. \
                     Raise `warehouse.workers` and `warehouse.memory`, or add a server.",
                    size(backlog.bytes),
                    size(backlog.stored_per_second),
                    size(backlog.merged_per_second),
                )),
                (Outlook::FallsBehind, None) => {
                    sentences.push(format!("Merging of {table} is waiting for another table."))
                }
                (Outlook::Stopped, _) => stopped.push(*table),
                _ => (),
            }
        }
        if !stopped.is_empty() {
            sentences.push(format!("No compactor has merged {} for over half an hour.", stopped.join(", ")));
        }
        if sentences.is_empty() && !tables.is_empty() && warehouse.error.is_none() {
            sentences.push("Merging keeps up.".to_owned());
        }
        if self.reclaimable_bytes > 0 {
            let saving = size(self.reclaimable_bytes);
            sentences.push(format!("Rows are kept twice; `warehouse.replace_after` would save {saving}."));
        }
        sentences
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::warehouse_status::TableStatus;

    #[test]
    fn says_whether_merging_keeps_up_and_when_it_will() {
        let tables = [("spans".to_owned(), TableStatus { bytes: 1, ..TableStatus::default() })].into();
        let warehouse = WarehouseStatus { tables, ..WarehouseStatus::default() };
        for (backlog, minute, expected) in [
            (None, 30, "Merging keeps up."),
            (None, 31, "No compactor has merged spans"),
            (Some(("spans", 0, 30, 10)), 30, "spans is catching up: at least 6000 B left, for about 5 min."),
            (Some(("spans", 0, 30, 10)), 31, "No compactor has merged spans"),
            (Some(("spans", 0, 10, 30)), 1, "behind: at least 6000 B left, 30 B/s arriving and 10 B/s merged."),
            (Some(("metrics", 100, 30, 10)), 100, "Merging of spans is waiting for another table."),
        ] {
            let entry = |(table, minute, merged, stored): (&str, i64, u64, u64)| {
                (table.to_owned(), Backlog::new(minute * 60 * SECOND, 6_000, merged, stored))
            };
            let status = MergeStatus { backlogs: backlog.into_iter().map(entry).collect(), ..MergeStatus::default() };
            let text = status.describe(&warehouse, minute * 60 * SECOND, |bytes| format!("{bytes} B")).concat();
            assert!(text.contains(expected), "{text}");
        }
    }
}
