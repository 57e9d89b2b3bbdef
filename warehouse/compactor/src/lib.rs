//! What changes the warehouse: merging, replacing, expiring and erasing, and the Iceberg export.
//!
//! Listeners store many small objects, the *originals*, and queries are faster on few large ones. An object store
//! cannot swap many objects for one in a single step. So each table has a *manifest* for each day, which tells readers
//! which objects hold each hour's rows, and the compactor changes that in one step instead: it creates the manifest's
//! next version, which only one of several competing processes can do.
//!
//! `compact` plans and commits changes, `codec` reads and writes the rows, and `iceberg` describes the result to other
//! engines. `simulation` tests the protocol on a store that fails. No query crate depends on this one.
//!
//! # Invariants
//!
//! - A reader sees each row exactly once, or is told that it cannot. That holds after every single write, so a
//!   compactor may be killed or stalled anywhere, and several may run at once. Leases only save work.
//! - A change to a table is committed before it is made, and can be repeated. So a pass keeps no journal: it compares
//!   the manifest with a listing, and finds there whatever an earlier one has left undone.
//! - An original is deleted only after the object that replaces it has been read back whole.
//!
//! # Example
//!
//! An hour has the originals `web-7` and `web-8`.
//!
//! 1. A pass merges them into a *copy* in `merged/`, and commits a manifest that names it together with its *cover*,
//!    the set of originals whose rows it has. metlog now reads the copy, and other engines still read the originals.
//! 2. Half an hour after the hour has ended, a pass reads the copy back, and commits that it is *replacing* them.
//! 3. It puts two *guards* into the hour's directory. Those are not Parquet, so other engines fail rather than count
//!    rows twice. It copies the merged object there, deletes `web-7` and `web-8`, and deletes the guards.
//! 4. The next commit records the object as *replaced*. If `web-8` is ever stored again, the cover hides it.
//!
//! After a kill in step 3, readers go on using the copy, and the next pass repeats that step.
#![cfg_attr(test, allow(clippy::unwrap_used))]
mod codec;
mod compact;
mod iceberg;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;

use metlog_catalog::{catalog, error, layout, read, rollup, storage};

pub use codec::RowFilter;
pub use compact::{CapObstacle, CapOutcome, Compactor, Mode, Progress, Report, Retention, Role, Settings, Step};
pub use compact::{
    Event, Finding, FindingOutcome, Scope, Totals, default_workers, merge_status, refusal_warning, status,
};
pub use metlog_catalog::{Defect, Error, Place, Result};
