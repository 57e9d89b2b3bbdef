//! What happens to objects after they are stored: merging, replacing, expiring and erasing, and finding them again.
//!
//! `read` tells a query which objects to read; `compact` changes the warehouse; `catalog` is the protocol between the
//! two; `codec` rewrites rows. `docs/warehouse.md` is the manual.
#![cfg_attr(test, allow(clippy::unwrap_used))]
mod catalog;
mod codec;
mod compact;
mod error;
mod iceberg;
mod layout;
mod place;
mod read;
pub mod rollup;
#[cfg(test)]
mod simulation;
mod storage;
#[cfg(test)]
mod tests;

pub use codec::{RowFilter, search};
pub use compact::{CapObstacle, CapOutcome, Compactor, Mode, Progress, Report, Retention, Role, Settings, Step};
pub use compact::{default_workers, merge_status, status};
pub use error::{Error, Result};
pub use layout::{Day, Side};
pub use place::Place;
pub use read::{Catalog, DailyPart, Hot, Object, Substitute, TableView, substitute_daily};
