//! Everything that changes the warehouse after listeners have stored their rows: merging, replacing, expiring and
//! erasing, and the Iceberg export.
//!
//! Listeners store many small objects, the originals. But queries are faster on a few large ones. An object store
//! cannot swap many objects for one in a single step. So each table has a manifest for each day, which tells readers
//! which objects hold each hour's rows. The compactor changes the manifest in one step instead: a *commit* creates the
//! manifest's next version, which only one of several competing processes can do.
//!
//! `compact` plans and commits changes, `codec` reads and writes the rows, and `iceberg` describes the result to other
//! engines. `simulation` tests the protocol on a store that fails. No query crate depends on this crate.
//!
//! # Invariants
//!
//! - A reader either sees each row exactly once, or is told that the result is incomplete. That holds after every
//!   single write, so a compactor may be killed or stalled anywhere, and several may run at once. Leases, by which
//!   compactors take turns, only save work.
//! - A change to a table's objects is first committed in the manifest, and can safely be made twice. So a pass needs no
//!   log of its own: comparing the manifest with a listing shows whatever an earlier pass has left undone. The
//!   exception is a volume that is too full for a commit, where objects are deleted first (see `compact::room`).
//! - When an object replaces originals, the originals are deleted only after that object has been read back whole.
//!
//! # Example
//!
//! An hour has the originals `web-7` and `web-8`, with the batches 7 and 8 of the listener `web`. The warehouse is set
//! to replace originals, with the default delay.
//!
//! 1. A pass merges both into a copy in `merged/`. The pass commits a manifest that names the copy and its cover.
//!    metlog now reads the copy, and other engines still read the originals.
//! 2. Half an hour after the hour has ended, a pass reads the copy back, and commits that the copy is *replacing* the
//!    originals.
//! 3. The pass puts two guards into the hour's directory. Guards are not Parquet, so other engines fail rather than
//!    count rows twice. Then the pass copies the merged object there, deletes `web-7` and `web-8`, and deletes the
//!    guards.
//! 4. The next commit records the object as *replaced*. If `web-8` is ever stored again, metlog ignores it, because it
//!    is in the cover.
//!
//! After a kill in step 3, readers go on using the copy, and the next pass repeats that step.
//!
//! # Further terms
//!
//! | term | meaning |
//! |---|---|
//! | pass | one run of the compactor over the warehouse |
//! | cycle | the work on a day that leads to one commit |
//! | waiting copy | a committed copy whose inputs are still in the table, and have not begun to be replaced |
//! | replacement | a merged object that has been put into the table in the place of its inputs |
//! | held-back copy | a copy that lacks expired rows, and cannot replace its originals until they are settled |
//! | sealed hour | an hour whose manifest names all objects, so that readers need not list the hour |
//! | marker | an empty object that tells readers to list a sealed hour again, because an object came late |
//! | settled original | an original that its listener will not store again, and that may therefore be replaced |
//! | side object | a summary or rollup that is stored beside a merged object |
//! | unknown partition | a table's directory for the rows that have no hour's directory yet |
//! | other engines | programs that read the warehouse without metlog, such as Hive |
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
pub use compact::{RetentionRule, RuleCount, Selection};
pub use metlog_catalog::{Defect, Error, Place, Result};
