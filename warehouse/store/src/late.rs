//! *Markers*: empty objects that announce *late* objects, which are stored well after the end of their hour.
//!
//! Once an hour is fully merged, readers take its objects from the catalog instead of listing its directory. They would
//! miss a late object, so a marker tells them to list the hour again.
//!
//! A listener writes the marker after the object, so a compactor that sees the marker also sees the object. The
//! listener counts the rows as delivered only after both writes, so after a crash in between, it repeats both.
use metlog_model::object_path::ObjectPath;
use metlog_model::table::Table;
use metlog_model::time::{Hour, SECOND};

/// The object that a compactor creates before listing anything. Until this object exists, no hour has been merged and
/// readers list every hour, so listeners write no markers.
pub const COMPACTOR_KEY: &str = "catalog/conditional-write-check";
/// An object is late if it is stored more than this many µs after the end of its hour.
pub const LATE_AFTER_MICROS: i64 = 5 * 60 * SECOND;

/// The directory with a table's markers.
pub fn directory(table: Table) -> String {
    format!("catalog/late/{}", table.name())
}

/// The key of the marker for an object that was stored by `now`; `None` if the object is not late.
pub fn key(path: &ObjectPath, now: i64) -> Option<String> {
    let hour = path.partition.hour().filter(|hour| now > Hour(hour.0 + 1).start() + LATE_AFTER_MICROS)?;
    Some(format!("{}/{}_{}-{}", directory(path.table), hour.0, path.listener, path.segment))
}

/// The hour that a marker's file name announces.
pub fn hour(name: &str) -> Option<Hour> {
    name.split_once('_')?.0.parse().ok().map(Hour)
}
