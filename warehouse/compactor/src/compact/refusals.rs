//! Tracks the objects that the store refuses to deliver, such as objects that were moved to an archive storage class. A
//! refused object is skipped and named in the warehouse's status, but does not count as lost.
//!
//! A compactor that runs in the background remembers refusals from one pass to the next. Otherwise a year of archived
//! hours would cost every pass one request for each object.
use super::report::Report;
use crate::error::{Error, Result};
use crate::layout::{self, COPIES};
use crate::storage::Storage;
use metlog_model::object_path::Partition;
use metlog_model::table::Table;
use metlog_model::warehouse_status::WarehouseStatus;
use metlog_store::ErrorClass;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;

/// Each background pass retries the refused objects, but stops once this many of its retries have been refused too.
const REPEATS_MAX: usize = 2;
/// The status names at most this many objects.
const NAMES_MAX: usize = 5;

/// The prefix of each refusal warning in the error text of the status.
const SKIPPED: &str = "skipped what the store refuses";

/// Returns the first warning in the status's error text about a request that the store has refused, such as a read or a
/// delete.
pub fn refusal_warning(status: &WarehouseStatus) -> Option<&str> {
    status.error.as_deref()?.split("; ").find(|part| part.starts_with(SKIPPED))
}

/// The refused objects, and the progress of retrying them in turn.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    /// The store's reason for each key.
    reasons: RefCell<BTreeMap<String, String>>,
    /// The key that was retried last. The next pass continues after this key.
    cursor: String,
}

impl Refusals {
    pub(super) fn note(&self, key: &str, reason: &dyn Display) {
        if self.reasons.borrow_mut().insert(key.to_owned(), reason.to_string()).is_none() {
            tracing::warn!("warehouse: skipping {key}, which the store refuses: {reason}");
        }
    }

    pub(super) fn forget(&self, key: &str) {
        self.reasons.borrow_mut().remove(key);
    }

    pub(super) fn contains(&self, key: &str) -> bool {
        self.reasons.borrow().contains_key(key)
    }

    /// Returns each refused key with the store's reason.
    pub(super) fn all(&self) -> BTreeMap<String, String> {
        self.reasons.borrow().clone()
    }

    pub(super) fn has_any_below(&self, directory: &str) -> bool {
        let start = format!("{directory}/");
        self.reasons.borrow().range(start.clone()..).next().is_some_and(|(key, _)| key.starts_with(&start))
    }

    /// True if the store refuses any object of this partition, in the table or in `merged/`.
    pub(super) fn has_any_in(&self, table: Table, partition: impl Into<Partition>) -> bool {
        if self.reasons.borrow().is_empty() {
            return false;
        }
        let directory = layout::directory(table.name(), partition);
        self.has_any_below(&directory) || self.has_any_below(&format!("{COPIES}/{directory}"))
    }

    /// Forgets all refusals, and returns their keys.
    pub(super) fn clear(&mut self) -> Vec<String> {
        self.reasons.take().into_keys().collect()
    }

    /// Retries the refused objects in turn, and returns the keys of the objects that the store no longer refuses,
    /// because they have left the archive or were deleted.
    pub(super) async fn ask_again(&mut self, storage: &Storage) -> Result<Vec<String>> {
        let mut keys: Vec<String> = self.reasons.get_mut().keys().cloned().collect();
        let asked = keys.partition_point(|key| *key <= self.cursor);
        keys.rotate_left(asked);
        let mut ended = Vec::new();
        let mut repeats = 0;
        for key in keys {
            if repeats == REPEATS_MAX {
                break;
            }
            self.cursor.clone_from(&key);
            if storage.is_refused(&key).await? {
                repeats += 1;
            } else {
                ended.push(key);
            }
        }
        for key in &ended {
            self.forget(key);
        }
        Ok(ended)
    }

    /// Returns the status's warnings about the refused objects, and about other requests that the store has refused in
    /// this pass. If `table` is given, only warnings about that table are returned.
    pub(super) fn warnings(&self, report: &Report, table: Option<Table>) -> Vec<String> {
        let mut warnings = Vec::new();
        let is_in = |key: &str, table| key.split('/').any(|part| layout::roots(table).any(|root| root == part));
        let reasons = self.reasons.borrow();
        let keys: Vec<&str> =
            reasons.keys().map(String::as_str).filter(|key| table.is_none_or(|table| is_in(key, table))).collect();
        if !keys.is_empty() {
            let (named, others) = keys.split_at(keys.len().min(NAMES_MAX));
            let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
            warnings.push(format!("{SKIPPED} to deliver, as it does archived objects: {}{more}", named.join(", ")));
        }
        let is_wanted = |of: Table, error: &Error| table.is_none_or(|table| table == of) && is_refused_request(error);
        let more = match report.errors.iter().filter(|(of, _, error)| is_wanted(*of, error)).count() {
            0 | 1 => String::new(),
            count => format!(", and {} more", count - 1),
        };
        warnings.extend(report.describe_first_error(is_wanted).map(|error| format!("{SKIPPED}: {error}{more}")));
        warnings
    }
}

/// True if the store works, but has refused a request other than a read, such as the deletion of a locked object.
pub(super) fn is_refused_request(error: &Error) -> bool {
    match error {
        Error::Export(cause) => is_refused_request(cause),
        Error::Store(cause) => ErrorClass::from(cause) == ErrorClass::Refused,
        _ => false,
    }
}
