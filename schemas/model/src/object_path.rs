//! The path of an object below the warehouse; written and parsed only here.
//!
//! `<table>/dt=YYYY-MM-DD/hour=HH/<listener>-<segment>.parquet`, by event time. If the rows span many hours, both
//! values are Hive's name for the unknown partition. The listener name is validated when configured and every other
//! part is a number, so external input cannot escape the prefix.
use crate::table::Table;
use crate::time::Hour;

/// Maximum length of a listener name.
pub const LISTENER_BYTES_MAX: usize = 64;

/// The name that stands in place of a listener's name in the keys of merged objects.
pub const MERGED: &str = "metlog.merged";

/// The names that stand in place of a listener's name in the keys of guards. One name sorts first and the other last,
/// so a listing that runs during a replacement sees at least one guard.
pub const GUARDS: [&str; 2] = ["0.metlog.guard", "zzzz.metlog.guard"];

/// The suffix of a [`recovered_name`].
pub const RECOVERED: &str = ".recovered";

/// The directory in which merged objects wait until they replace their inputs.
pub const COPIES: &str = "merged";

/// Hive's name for the partition of rows whose value is null.
pub(crate) const UNKNOWN_PARTITION: &str = "__HIVE_DEFAULT_PARTITION__";

/// The partition that an object is in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Partition {
    /// All of the object's rows fall in this hour.
    Hour(Hour),
    /// The object's rows span many hours, with few rows in each.
    Unknown,
}

impl Partition {
    /// The partition's hour; `None` for the unknown partition.
    pub const fn hour(self) -> Option<Hour> {
        match self {
            Partition::Hour(hour) => Some(hour),
            Partition::Unknown => None,
        }
    }

    /// The partition's folder, such as `dt=2026-01-02/hour=03`.
    pub fn folder(self) -> String {
        match self {
            Partition::Hour(hour) => format!("dt={}/hour={:02}", hour.date(), hour.of_day()),
            Partition::Unknown => format!("dt={UNKNOWN_PARTITION}/hour={UNKNOWN_PARTITION}"),
        }
    }

    fn parse(date: &str, hour: &str) -> Option<Partition> {
        let date = date.strip_prefix("dt=")?;
        let hour = hour.strip_prefix("hour=")?;
        if (date, hour) == (UNKNOWN_PARTITION, UNKNOWN_PARTITION) {
            return Some(Partition::Unknown);
        }
        let midnight = Hour::from_date(date)?;
        let hour_of_day: i64 = hour.parse().ok()?;
        Some(Partition::Hour(Hour(midnight.0.checked_add(hour_of_day)?)))
    }
}

impl From<Hour> for Partition {
    fn from(hour: Hour) -> Self {
        Partition::Hour(hour)
    }
}

/// The parts of an object's key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectPath {
    /// The table that the object belongs to.
    pub table: Table,
    /// The hour that all of the object's rows fall in, or the unknown partition.
    pub partition: Partition,
    /// The listener that wrote the object; see [`is_listener_name`].
    pub listener: String,
    /// The journal segment that the object was built from. The key pads the number with zeros, so that keys sort in
    /// segment order.
    pub segment: u64,
}

/// True for a name that is valid in a path: 1 to 64 characters from `a-z A-Z 0-9 _ .`, not starting with a dot. `-` is
/// not allowed, because it separates the name from the segment.
pub fn is_listener_name(name: &str) -> bool {
    (1..=LISTENER_BYTES_MAX).contains(&name.len())
        && !name.starts_with('.')
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_' || b == b'.')
}

/// The listener name in the keys of objects with recovered rows. Such rows could not be stored at first and were set
/// aside, so the usual keys of their journal segment are not available to them.
pub fn recovered_name(listener: &str) -> String {
    format!("{}{RECOVERED}", &listener[..listener.floor_char_boundary(LISTENER_BYTES_MAX - RECOVERED.len())])
}

impl ObjectPath {
    /// The whole key, relative to the warehouse.
    pub fn key(&self) -> String {
        let table = self.table.name();
        let partition = self.partition.folder();
        format!("{table}/{partition}/{}-{:012}.parquet", self.listener, self.segment)
    }

    /// Parses a key; accepts only the form that [`ObjectPath::key`] writes.
    pub fn parse(key: &str) -> Option<ObjectPath> {
        let mut parts = key.split('/');
        let table = Table::from_name(parts.next()?)?;
        let partition = Partition::parse(parts.next()?, parts.next()?)?;
        let (listener, segment) = parts.next()?.strip_suffix(".parquet")?.rsplit_once('-')?;
        let listener = listener.to_owned();
        let segment = segment.parse().ok()?;
        let path = ObjectPath { table, partition, listener, segment };
        (is_listener_name(&path.listener) && path.key() == key).then_some(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(key: &str, expected: Option<(Table, i64, &str, u64)>) {
        let parsed = ObjectPath::parse(key);
        let hour = |path: &ObjectPath| path.partition.hour().map_or(-1, |hour| hour.0);
        let found = parsed.as_ref().map(|p| (p.table, hour(p), p.listener.as_str(), p.segment));
        assert_eq!(found, expected, "{key:?}");
    }

    #[test]
    fn only_one_spelling_is_read() {
        check("messages/dt=1970-01-02/hour=03/host_1-000000000007.parquet", Some((Table::Messages, 27, "host_1", 7)));
        check("metrics/dt=2012-07-18/hour=21/a.b-000000000000.parquet", Some((Table::Metrics, 372_957, "a.b", 0)));
        let unknown = "messages/dt=__HIVE_DEFAULT_PARTITION__/hour=__HIVE_DEFAULT_PARTITION__/a-000000000007.parquet";
        check(unknown, Some((Table::Messages, -1, "a", 7)));
        check(&unknown.replace("/hour=__HIVE_DEFAULT_PARTITION__", "/hour=03"), None);
        check("messages/dt=1970-01-02/hour=3/host-000000000007.parquet", None);
        check("messages/dt=1970-13-02/hour=03/host-000000000007.parquet", None);
        check("messages/dt=9223372036854775807-03-01/hour=03/host-000000000007.parquet", None);
        check("messages/dt=1970-01-02/hour=24/host-000000000007.parquet", None);
        check("messages/dt=1970-01-02/hour=03/../x-000000000007.parquet", None);
        check("other/dt=1970-01-02/hour=03/host-000000000007.parquet", None);
        check("messages/dt=1970-01-02/hour=03/host-7.parquet", None);
    }

    #[test]
    fn names_that_could_leave_the_prefix_are_refused() {
        for name in ["", "..", "a/b", "a-b", "a b", "é", &"x".repeat(65)] {
            assert!(!is_listener_name(name), "{name:?}");
        }
        assert!(is_listener_name("host_1.example"));
    }
}
