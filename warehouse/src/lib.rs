//! What happens to objects after they are stored: merging, replacing, expiring and erasing, and finding them again.
//!
//! This crate only re-exports `metlog-catalog`, which tells a query which objects to read, and `metlog-compactor`, which
//! changes the warehouse. `docs/reference/warehouse.md` is the manual.
pub use metlog_catalog::{Catalog, DailyPart, Day, Error, Hot, Object, Place, Result, Side, Substitute, TableView};
pub use metlog_catalog::{rollup, search, substitute_daily};
pub use metlog_compactor::{CapObstacle, CapOutcome, Compactor, Mode, Progress, Report, Retention, Role, RowFilter};
pub use metlog_compactor::{Settings, Step, default_workers, merge_status, status};

/// The version of Arrow in this crate's signatures. The version follows DataFusion's, so programs should use this path.
pub use arrow;
/// The version of `object_store` in this crate's signatures. The version follows DataFusion's, so programs should use
/// this path.
pub use object_store;
