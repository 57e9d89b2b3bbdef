//! The keys of the objects that a compactor stores, and of the catalog's own files. For the table `messages`:
//!
//! ```text
//! catalog/messages/    the manifests, which name each day's merged objects
//! merged/messages/     copies: merged objects that have not replaced their inputs yet
//! messages/            the table: the listeners' objects, and the merged objects that have replaced some
//! history/messages/    records that must survive the loss of the catalog
//! ```
//!
//! While a merged object replaces its inputs, the table holds their rows twice. A [guard](Kind::Guard) then makes other
//! query engines fail.
//!
//! Merged objects and guards are named like the listeners' objects, so that [`ObjectPath::parse`] accepts them. Older
//! releases therefore read a merged object like any other, and fail on a guard, instead of silently missing rows.
use crate::rollup::Resolution;
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::{Owner, Table};
use metlog_model::time::Hour;
use metlog_model::trace_summary;
use metlog_store::MOVED;
use serde::{Deserialize, Serialize};

pub use metlog_model::object_path::{COPIES, GUARDS, MERGED};

/// Takes the place of a listener's name in an object without rows. When all rows of a table have expired, other engines
/// learn the columns from that object.
pub const EMPTY: &str = "metlog.empty";
/// The prefix of the file name of a daily object.
///
/// The name is chosen for earlier releases, which know nothing of daily objects but must still delete them when rows
/// are erased. Such a release parses the name as that of a merged object with the ID `u64::MAX`. No manifest names that
/// ID, so the release deletes the object as unused. Before that, the release commits a manifest, which lacks the field
/// for daily objects. So no manifest is left naming a deleted file.
pub(crate) const DAILY: &str = "metlog.merged-18446744073709551615.daily-";

/// Takes the place of the date in the name of the manifest of the unknown partition.
const UNPARTITIONED: &str = "unknown";

/// Days since 1970-01-01 UTC. Each table has a manifest per day.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Day(pub i64);

impl Day {
    /// Stands for the unknown partition in the catalog. Earlier releases ignore the manifests of this day.
    pub const UNPARTITIONED: Day = Day(-1);

    /// The day's 24 hours, in order.
    pub fn hours(self) -> impl DoubleEndedIterator<Item = Hour> {
        (self.0 * 24..self.0 * 24 + 24).map(Hour)
    }

    /// Formats the day as `2026-01-02`.
    pub fn date(self) -> String {
        Hour(self.0 * 24).date()
    }

    /// Parses a date in the format of [`Day::date`].
    pub fn parse(date: &str) -> Option<Day> {
        Hour::from_date(date).map(Day::from)
    }

    /// The day's directory below `root`, which is usually a table's name.
    pub fn directory(self, root: &str) -> String {
        format!("{root}/dt={}", self.date())
    }
}

impl From<Hour> for Day {
    fn from(hour: Hour) -> Day {
        Day(hour.days())
    }
}

/// A kind of *side object*, which is derived from one merged object and deleted together with that object. Side objects
/// make queries faster, but never change a result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// The trace summaries of spans, or the series of metrics or samples.
    Summary,
    /// Metrics, combined by series and interval.
    Rollup(Resolution),
    /// The search index of messages, spans or metrics, as earlier releases stored it. Current releases put the index
    /// inside the merged object, and record an entry of this kind with the size 0 to show that no separate index is
    /// needed.
    Search,
}

impl Side {
    const ALL: [Side; 4] =
        [Side::Summary, Side::Search, Side::Rollup(Resolution::Minute), Side::Rollup(Resolution::Hour)];

    /// The kinds that a table's merged objects have.
    pub fn of(table: Table) -> impl Iterator<Item = Side> {
        Side::ALL.into_iter().filter(move |side| side.root(table).is_some())
    }

    /// The name of this kind in manifests.
    pub fn name(self) -> &'static str {
        match self {
            Side::Summary => "summary",
            Side::Rollup(Resolution::Minute) => "metric_minutes",
            Side::Rollup(Resolution::Hour) => "metric_hours",
            Side::Search => "search_2",
        }
    }

    /// The directory of this kind in [`COPIES`], or `None` if the table does not have this kind.
    fn root(self, table: Table) -> Option<&'static str> {
        let has_series = table.definition().owner == Some(Owner::Series);
        match self {
            Side::Summary if table.definition().series().is_some() => Some("sample_series"),
            Side::Summary => has_traces(table).then_some(trace_summary::NAME).or(has_series.then_some("metric_series")),
            Side::Rollup(_) => has_series.then_some(self.name()),
            Side::Search if has_traces(table) => Some("span_search"),
            Side::Search if table == Table::Metrics => Some("metric_search"),
            Side::Search => (table == Table::Messages).then_some("message_search"),
        }
    }

    /// The key of the side object of this kind that has this ID.
    pub fn key(self, table: Table, hour: Hour, id: MergedId) -> String {
        let key = id.copy_key(table, hour).replacen(table.name(), self.root(table).unwrap_or_default(), 1);
        if self == Side::Search { key.replace(".parquet", ".index") } else { key }
    }
}

/// The directories that are partitioned like a table: the table's own, and one for each kind of side object.
pub fn roots(table: Table) -> impl Iterator<Item = &'static str> {
    [table.name()].into_iter().chain(Side::ALL.into_iter().filter_map(move |side| side.root(table)))
}

/// The directory for records about a table's partitions that must survive the loss of the catalog.
pub fn history(table: Table) -> String {
    format!("history/{}", table.name())
}

/// True for the table that the trace index and trace summaries are derived from.
pub fn has_traces(table: Table) -> bool {
    table == Table::Spans
}

/// True if a table's merged objects have a search index, whether inside them or as a [`Side::Search`].
pub fn has_search_index(table: Table) -> bool {
    Side::Search.root(table).is_some()
}

/// The first µs after an hour.
pub const fn end(hour: Hour) -> i64 {
    Hour(hour.0 + 1).start()
}

/// The directory of a partition below `root`, such as a table's name.
pub fn directory(root: &str, partition: impl Into<Partition>) -> String {
    format!("{root}/{}", partition.into().folder())
}

/// The ID in the file names of what a compactor writes.
///
/// Each merged object has an ID, which the side objects that are written with it share. Side objects that are added
/// later get a new ID, and so does each move.
///
/// The ID contains the only manifest version that may introduce the object. For example, a compactor that has read
/// version 6 names its objects for version 7. If version 7 then exists without these objects, that compactor can never
/// commit them, however long it has been stalled, so they can safely be deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MergedId(u64);

impl MergedId {
    /// An ID that the manifest `version` may introduce. `random` keeps competing compactors apart.
    pub fn new(version: u64, random: u32) -> MergedId {
        MergedId(version << 32 | u64::from(random))
    }

    pub(crate) fn from_segment(segment: u64) -> MergedId {
        MergedId(segment)
    }

    pub(crate) fn segment(self) -> u64 {
        self.0
    }

    /// The only manifest version that may introduce the object.
    pub fn version(self) -> u64 {
        self.0 >> 32
    }

    /// The path that the merged object has in the table once it replaces its inputs.
    pub fn path(self, table: Table, hour: Hour) -> ObjectPath {
        ObjectPath { table, partition: hour.into(), listener: MERGED.to_owned(), segment: self.0 }
    }

    /// The key of the merged object's copy, which lies outside the table.
    pub fn copy_key(self, table: Table, hour: Hour) -> String {
        format!("{COPIES}/{}", self.path(table, hour).key())
    }

    /// The path of a piece: the object with the rows that the move with this ID puts into a partition.
    pub fn piece(self, table: Table, partition: Partition) -> ObjectPath {
        ObjectPath { table, partition, listener: MOVED.to_owned(), segment: self.0 }
    }

    /// The keys of the guards that lie in a partition while the replacement or move with this ID is under way.
    pub fn guard_keys(self, table: Table, partition: impl Into<Partition>) -> [String; 2] {
        let partition = partition.into();
        GUARDS.map(|name| ObjectPath { table, partition, listener: name.to_owned(), segment: self.0 }.key())
    }

    /// The key of a daily object that repeats rows, or with `side`, of one that repeats that kind of side object.
    pub fn daily_key(self, table: Table, day: Day, side: Option<Side>) -> String {
        let root = side.and_then(|side| side.root(table)).unwrap_or(table.name());
        format!("{COPIES}/{}/{DAILY}{}", day.directory(root), self.0)
    }

    /// Parses the file name of a merged, daily or side object.
    pub fn parse(name: &str) -> Option<MergedId> {
        if let Some(id) = name.strip_prefix(DAILY) {
            return id.parse().ok().map(MergedId);
        }
        name.strip_prefix(MERGED)?.strip_prefix('-')?.split_once('.')?.0.parse().ok().map(MergedId)
    }
}

/// What an object in a table's directory is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// An object that a listener wrote, or a piece of a move.
    Original,
    /// A merged object that takes the place of its inputs.
    Replacement(MergedId),
    /// A file that is deliberately not Parquet. A guard makes other engines fail while a replacement and its inputs
    /// exist side by side, so that they cannot count rows twice.
    Guard(MergedId),
}

impl From<&ObjectPath> for Kind {
    fn from(path: &ObjectPath) -> Kind {
        match path.listener.as_str() {
            MERGED => Kind::Replacement(MergedId(path.segment)),
            name if GUARDS.contains(&name) => Kind::Guard(MergedId(path.segment)),
            _ => Kind::Original,
        }
    }
}

/// The directory with a table's manifests.
pub fn manifest_directory(table: Table) -> String {
    format!("catalog/{}", table.name())
}

/// The key of one version of a day's manifest.
pub(crate) fn manifest_key(table: Table, day: Day, version: u64) -> String {
    let date = if day == Day::UNPARTITIONED { UNPARTITIONED.to_owned() } else { day.date() };
    format!("{}/{date}.{version:010}.json", manifest_directory(table))
}

/// The day and version in a manifest's file name.
pub(crate) fn parse_manifest_name(name: &str) -> Option<(Day, u64)> {
    let (date, version) = name.strip_suffix(".json")?.split_once('.')?;
    let day = if date == UNPARTITIONED { Day::UNPARTITIONED } else { Day::parse(date)? };
    Some((day, version.parse::<u32>().ok()?.into()))
}

/// The fields in the file name of a split. A split lies beside its manifest, so that one listing shows both. If the
/// format of splits changes, the new format needs another extension.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SplitName {
    pub(crate) day: Day,
    /// The version number of the manifest that the split was made from.
    pub version: u64,
    /// A checksum of the size and ETag of that manifest's file, which changes if the file is damaged or restored.
    pub(crate) stored_as: u32,
    /// The size of the split's first part, which says where each hour is. A reader fetches that part first.
    pub(crate) root_bytes: u64,
}

impl SplitName {
    pub(crate) fn key(self, table: Table) -> String {
        let SplitName { day, version, stored_as, root_bytes } = self;
        format!("{}/{}.{version:010}.{stored_as:08x}.{root_bytes}.split", manifest_directory(table), day.date())
    }

    pub(crate) fn parse(name: &str) -> Option<SplitName> {
        let mut fields = name.strip_suffix(".split")?.splitn(4, '.');
        Some(SplitName {
            day: Day::parse(fields.next()?)?,
            version: fields.next()?.parse().ok()?,
            stored_as: u32::from_str_radix(fields.next()?, 16).ok()?,
            root_bytes: fields.next()?.parse().ok()?,
        })
    }
}
