//! What a pass tells its caller: the [`Report`] and the [`Progress`]. Also reads the status that the last pass has
//! stored.
use crate::error::{Error, Result};
use crate::layout::Day;
use crate::storage::Storage;
use metlog_model::table::Table;
use metlog_model::warehouse_status::WarehouseStatus;
use metlog_runtime::boxed;
use metlog_store::Store;
use metlog_store::checksum::decode_json;
use std::collections::BTreeSet;

/// The key under which each pass stores the warehouse's status.
pub(super) const STATUS_KEY: &str = "catalog/status.json";

/// What a pass did, or what a dry run would do.
#[derive(Debug, Default)]
pub struct Report {
    /// The number of originals that were merged.
    pub merged: u64,
    /// The number of merged objects that were written.
    pub written: u64,
    /// The number of originals that were deleted in favour of merged objects.
    pub replaced: u64,
    /// The number of objects that were deleted by retention, or to stay below `max_bytes`.
    pub expired: u64,
    /// The number of rows that an erasure or retention removed from objects.
    pub erased_rows: u64,
    /// The keys of the objects that were skipped, because they cannot be decoded or the store refuses to deliver them.
    pub unreadable: BTreeSet<String>,
    /// True if objects were left unmerged because the disk is nearly full.
    pub is_low_on_disk: bool,
    /// True if an original was too large to merge within the memory budget, or work was skipped after repeated crashes.
    pub is_low_on_memory: bool,
    /// The days that could not be finished, each with its error.
    pub errors: Vec<(Table, Day, Error)>,
    /// The state of the warehouse after the pass. The status is empty after a dry run, after an erasure, and after a
    /// pass that only worked on single tables while another server ran the whole pass.
    pub status: WarehouseStatus,
}

impl Report {
    /// Returns one line for each day that could not be finished. `words` formats the error.
    pub fn describe_errors(&self, words: fn(&dyn std::error::Error) -> String) -> impl Iterator<Item = String> {
        self.errors
            .iter()
            .map(move |(table, day, error)| format!("{} on {}: {}", table.name(), day.date(), words(error)))
    }

    /// Returns the line of [`Report::describe_errors`] for the first error that `is_wanted` accepts.
    pub(super) fn describe_first_error(&self, is_wanted: impl Fn(Table, &Error) -> bool) -> Option<String> {
        let at = self.errors.iter().position(|(table, _, error)| is_wanted(*table, error))?;
        self.describe_errors(|error| error.to_string()).nth(at)
    }

    /// Records an error, unless the report already has one for this table and day.
    pub(super) fn note_once(&mut self, table: Table, day: Day, error: Error) {
        if self.errors.iter().all(|(of, on, _)| (*of, *on) != (table, day)) {
            self.errors.push((table, day, error));
        }
    }

    pub(super) fn note_unreadable(&mut self, key: &str, reason: &dyn std::fmt::Display) {
        if self.unreadable.insert(key.to_owned()) {
            tracing::warn!("warehouse: skipping {key}: {reason}");
        }
    }
}

/// How far a pass has got.
#[derive(Debug, Clone, Copy)]
pub struct Progress {
    /// The table being worked on.
    pub table: Table,
    /// The number of the table's days that are finished.
    pub days_done: usize,
    /// The number of days that the table has.
    pub days: usize,
}

/// Returns the status that the last pass of any compactor stored, or `None` if no pass has run.
///
/// # Errors
/// If the store fails.
#[boxed]
pub async fn status(store: &Store) -> Result<Option<WarehouseStatus>> {
    read_status(&store.clone().into()).await
}

pub(super) async fn read_status(storage: &Storage) -> Result<Option<WarehouseStatus>> {
    let bytes = storage.get(&storage.path(STATUS_KEY)).await?;
    Ok(bytes.and_then(|bytes| decode_json(&bytes).ok()))
}
