//! What a pass did, and what the warehouse holds afterwards.
use crate::error::{Error, Result};
use crate::layout::Day;
use crate::storage::Storage;
use metlog_model::table::Table;
use metlog_model::warehouse_status::WarehouseStatus;
use metlog_runtime::boxed;
use metlog_store::Store;
use metlog_store::checksum::decode_json;
use std::collections::BTreeSet;

/// Where the last pass leaves its status.
pub(super) const STATUS_KEY: &str = "catalog/status.json";

/// What a pass did; for a dry run, what it would do.
#[derive(Debug, Default)]
pub struct Report {
    /// Originals that were merged.
    pub merged: u64,
    /// Merged objects that were written.
    pub written: u64,
    /// Originals that were deleted in favour of merged objects.
    pub replaced: u64,
    /// Objects that retention or the size cap deleted.
    pub expired: u64,
    /// Rows that were removed from objects.
    pub erased_rows: u64,
    /// The keys of objects that were skipped because they cannot be decoded, or the store refuses them.
    pub unreadable: BTreeSet<String>,
    /// True if objects were left unmerged because the disk is nearly full.
    pub is_low_on_disk: bool,
    /// True if an original was found too large to copy.
    pub is_low_on_memory: bool,
    /// The days that could not be finished.
    pub errors: Vec<(Table, Day, Error)>,
    /// The warehouse afterwards; empty for a dry run or an erasure.
    pub status: WarehouseStatus,
}

impl Report {
    /// A line for each day that could not be finished, with the error as `words` puts it.
    pub fn describe_errors(&self, words: fn(&dyn std::error::Error) -> String) -> impl Iterator<Item = String> {
        self.errors
            .iter()
            .map(move |(table, day, error)| format!("{} on {}: {}", table.name(), day.date(), words(error)))
    }

    /// The line of [`Report::describe_errors`] for the first error that `is_wanted`.
    pub(super) fn describe_first_error(&self, is_wanted: impl Fn(Table, &Error) -> bool) -> Option<String> {
        let at = self.errors.iter().position(|(table, _, error)| is_wanted(*table, error))?;
        self.describe_errors(|error| error.to_string()).nth(at)
    }

    /// Records an error, unless the day has one already.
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
    /// Its days that are finished.
    pub days_done: usize,
    /// Its number of days.
    pub days: usize,
}

/// What the last pass of any compactor found; `None` if there was none.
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
