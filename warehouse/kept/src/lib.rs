//! *Kept tables*: the results of scheduled reports, which outlive the rows that they were computed from.
//!
//! ```text
//! kept/revenue/dt=2026-12-01/20261130T230000Z-20261231T230000Z.parquet   the result of one period
//! kept/revenue/_records/0000000007.json                                  the record: columns, readers, periods
//! kept/revenue/_records/bundle                                           the small results together
//! kept/revenue/_records/5f0c9d2e41b7a386.new                             a marker
//! ```
//!
//! A period has one key, and a new result overwrites the old one, so no engine ever sees a period twice or in part.
//!
//! A query of a year should not take 365 requests. So it trusts the *record* instead of listing the periods, and reads
//! small results from the *bundle*. A writer leaves a *marker* after each result, which makes queries list the table
//! until someone has *settled* it: brought the record and the bundle up to date, and deleted the markers.
//!
//! # Invariants
//!
//! - A record never changes. A commit creates the next version, and the highest version counts.
//! - The record has a result's columns and readers before the result is stored.
//! - A period's rows are read from the bundle only if the bundle and the record name the same version of its object.
//! - No reader gets a row that the record lists as erased, and settling removes any such row from the objects.
//! - Any process may be killed at any step. Settling finishes the work.
#![cfg_attr(test, allow(clippy::unwrap_used))]
mod bundle;
mod column;
mod erase;
mod error;
mod expired;
mod object;
mod period;
mod record;
mod settle;
#[cfg(test)]
mod tests;
mod verify;
mod view;
mod writer;

pub use column::{DAY, PERIOD};
pub use erase::Selector;
pub use error::Error;
pub use expired::{Cutoff, Expired};
pub use period::Period;
pub use record::{Readers, Terms};
pub use verify::{Inspection, Problem};
pub use view::View;
pub use writer::Writer;

use error::Result;
use metlog_catalog::storage::Storage;
use metlog_runtime::boxed;
use metlog_store::Store;
use object_store::ObjectStore;
use object_store::path::Path;
use std::path::PathBuf;
use std::sync::Arc;

/// The tables' schema in SQL, and their directory in the warehouse.
pub const SCHEMA: &str = "kept";

/// How often a step is tried while other processes keep changing the table.
const ATTEMPTS_MAX: usize = 16;

/// The kept tables of a warehouse. Methods take the name of a table, or that of its report.
#[derive(Debug, Clone)]
pub struct Kept {
    storage: Storage,
}

impl From<Storage> for Kept {
    fn from(storage: Storage) -> Kept {
        Kept { storage }
    }
}

impl From<Store> for Kept {
    fn from(store: Store) -> Kept {
        Kept { storage: store.into() }
    }
}

impl Kept {
    /// Opens the warehouse at `prefix`. If the store is a local directory, `directory` is its root, which makes writes
    /// durable.
    pub fn new(store: Arc<dyn ObjectStore>, prefix: Path, directory: Option<PathBuf>) -> Kept {
        Kept { storage: Storage { store, prefix, directory } }
    }

    /// Returns the names of the tables, in order.
    ///
    /// # Errors
    /// If the store fails.
    #[boxed]
    pub async fn names(&self) -> Result<Vec<String>> {
        let listing = self.storage.store.list_with_delimiter(Some(&self.storage.path(SCHEMA))).await;
        let directories = listing.map_err(metlog_catalog::Error::from)?.common_prefixes;
        let names = directories.iter().filter_map(Path::filename).filter(|name| table_name(name) == *name);
        let mut names = Vec::from_iter(names.map(str::to_owned));
        names.sort();
        Ok(names)
    }

    /// Returns a table as it is now, or `None` if nothing was ever kept in it.
    ///
    /// # Errors
    /// If the store fails, or the table's record is damaged.
    #[boxed]
    pub async fn open(&self, name: &str) -> Result<Option<View>> {
        let view = View::from_record(&self.storage, name).await?;
        Ok(view.exists().then_some(view))
    }

    /// Returns the periods that a table has, in order.
    ///
    /// # Errors
    /// As for [`Kept::open`].
    #[boxed]
    pub async fn periods(&self, name: &str) -> Result<Vec<Period>> {
        Ok(View::from_record(&self.storage, name).await?.periods().map(|(period, _)| period).collect())
    }
}

/// Returns the name of a report's table, which needs no quotes in any engine: `revenue-by-plan` gives `revenue_by_plan`.
pub fn table_name(report: &str) -> String {
    plain_name(report, |character| character.is_ascii_alphanumeric())
}

/// Joins the words of a name by underscores, in lower case.
fn plain_name(name: &str, is_letter: fn(char) -> bool) -> String {
    let words = Vec::from_iter(name.split(|character| !is_letter(character)).filter(|word| !word.is_empty()));
    if words.is_empty() { "unnamed".to_owned() } else { words.join("_").to_lowercase() }
}

/// Runs a step again while it fails with [`Error::Conflict`].
macro_rules! until_unopposed {
    ($step:expr) => {{
        let mut attempts = 1;
        loop {
            match $step {
                Err($crate::Error::Conflict) if attempts < $crate::ATTEMPTS_MAX => attempts += 1,
                outcome => break outcome,
            }
        }
    }};
}
use until_unopposed;
