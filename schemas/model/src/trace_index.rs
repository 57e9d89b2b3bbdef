//! The trace index: finds the `spans` objects that hold a trace, without needing a time.
//!
//! The index is stored as Parquet next to the tables, in `trace_index/<listener>-<level>-<first>-<last>.parquet`, with
//! one row per trace and object, sorted by trace. The spans of each journal segment produce one index object of level
//! 0, which is named after the segment's number. A listener merges [`MERGED_AT_ONCE`] objects of one level into a
//! next-level object that covers the same segments, and only then deletes the inputs. So there are few objects however
//! many segments exist, and a trace can always be found. A reader whose listing has both the inputs and the result uses
//! [`current`] to skip the inputs.
//!
//! In a fleet, a compactor merges the listeners' objects into shards. Their names begin with `metlog.shard`, and they
//! have a fourth column, `listener`.
//!
//! The index is not a SQL table, because other engines would see rows twice during a merge.
use crate::object_path::is_listener_name;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use std::sync::{Arc, LazyLock};

/// The index's folder in the warehouse.
pub const FOLDER: &str = "trace_index";
/// How many objects of one level are merged into one of the next.
pub const MERGED_AT_ONCE: usize = 16;
/// Objects that total more bytes than this are not merged, because merging such large objects saves readers little.
pub(crate) const MERGED_BYTES_MAX: u64 = 64 << 20;
/// The placeholder hour for spans in the unknown partition.
pub const UNKNOWN_HOUR: i64 = -1;

static SCHEMA: LazyLock<SchemaRef> = LazyLock::new(|| {
    Arc::new(Schema::new(vec![
        // The trace id, as in `spans`.
        Field::new("trace_id", DataType::Utf8, false),
        // The segment of the object.
        Field::new("segment", DataType::Int64, false),
        // The object's partition, in hours since 1970 UTC.
        Field::new("hour", DataType::Int64, false),
    ]))
});

/// The index's columns: the trace id, and the segment and hour of the `spans` object.
pub fn schema() -> &'static SchemaRef {
    &SCHEMA
}

/// An index object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct IndexPath {
    /// The listener that wrote the index object and the segments that it covers.
    pub listener: String,
    /// The merge level; 0 for the spans of one segment.
    pub level: u32,
    /// The first segment that the object covers.
    pub first: u64,
    /// The last segment that the object covers.
    pub last: u64,
}

impl IndexPath {
    /// The key, relative to the warehouse.
    pub fn key(&self) -> String {
        let IndexPath { listener, level, first, last } = self;
        format!("{FOLDER}/{listener}-{level}-{first:012}-{last:012}.parquet")
    }

    /// Parses a key; accepts only the form that [`IndexPath::key`] writes.
    pub fn parse(key: &str) -> Option<IndexPath> {
        let name = key.strip_prefix(FOLDER)?.strip_prefix('/')?.strip_suffix(".parquet")?;
        let mut parts = name.split('-');
        let listener = parts.next()?.to_owned();
        let level = parts.next()?.parse().ok()?;
        let first = parts.next()?.parse().ok()?;
        let last = parts.next()?.parse().ok()?;
        let path = IndexPath { listener, level, first, last };
        (is_listener_name(&path.listener) && first <= last && path.key() == key).then_some(path)
    }

    fn covers(&self, other: &IndexPath) -> bool {
        self.listener == other.listener
            && self.level > other.level
            && self.first <= other.first
            && other.last <= self.last
    }
}

/// Splits index objects into the current ones, and the ones that a higher-level object covers because they were merged.
pub fn current<T>(objects: Vec<T>, path: impl Fn(&T) -> &IndexPath) -> (Vec<T>, Vec<T>) {
    let mut merged: Vec<IndexPath> =
        objects.iter().map(|object| path(object).clone()).filter(|path| path.level > 0).collect();
    // If the store denies deletes, objects of all levels accumulate. The highest levels are checked first, because
    // those few objects cover nearly all others.
    merged.sort_by(|one, other| one.listener.cmp(&other.listener).then(other.level.cmp(&one.level)));
    objects.into_iter().partition(|object| !is_covered(path(object), &merged))
}

/// True if one of the `merged` objects, which must be sorted by listener, covers the object at `path`.
fn is_covered(path: &IndexPath, merged: &[IndexPath]) -> bool {
    let first = merged.partition_point(|other| other.listener < path.listener);
    let mut same_listener = merged[first..].iter().take_while(|other| other.listener == path.listener);
    same_listener.any(|other| other.covers(path))
}

/// Chooses a listener's oldest objects to merge next, and returns them with the path of the result; `None` if no merge
/// is needed. `objects` are the listener's current objects, with their sizes in bytes.
pub fn to_merge(objects: &[(IndexPath, u64)]) -> Option<(Vec<IndexPath>, IndexPath)> {
    let highest = objects.iter().map(|(path, _)| path.level).max()?;
    for level in 0..=highest {
        let mut at_level: Vec<&(IndexPath, u64)> = objects.iter().filter(|(path, _)| path.level == level).collect();
        at_level.sort_by_key(|(path, _)| path.first);
        for group in at_level.windows(MERGED_AT_ONCE) {
            let bytes: u64 = group.iter().map(|(_, bytes)| bytes).sum();
            let inputs: Vec<IndexPath> = group.iter().map(|(path, _)| path.clone()).collect();
            let (Some(first), Some(last)) = (inputs.first(), inputs.last()) else { continue };
            let merged = IndexPath { level: level + 1, last: last.last, ..first.clone() };
            // The group is not merged if an object of a higher level overlaps its range of segments. One of the two
            // objects could then appear to be covered by the other, and readers would skip it.
            let overlaps =
                |path: &IndexPath| path.level > level && merged.first <= path.last && path.first <= merged.last;
            if bytes <= MERGED_BYTES_MAX && !objects.iter().any(|(path, _)| overlaps(path)) {
                return Some((inputs, merged));
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(level: u32, first: u64, last: u64) -> IndexPath {
        IndexPath { listener: "web_1".to_owned(), level, first, last }
    }

    #[test]
    fn only_one_spelling_is_read() {
        let key = path(1, 7, 12).key();
        assert_eq!(key, "trace_index/web_1-1-000000000007-000000000012.parquet");
        assert_eq!(IndexPath::parse(&key), Some(path(1, 7, 12)));
        for other in
            ["trace_index/web_1-1-7-12.parquet", "trace_index/a-0-000000000002-000000000001.parquet", "spans/x", ""]
        {
            assert_eq!(IndexPath::parse(other), None, "{other}");
        }
    }

    #[test]
    fn what_was_merged_is_passed_over() {
        let other = IndexPath { listener: "b".to_owned(), ..path(0, 2, 2) };
        let all = vec![path(0, 1, 1), path(0, 2, 2), other.clone(), path(1, 1, 2), path(0, 3, 3)];
        let (current, covered) = current(all, |path| path);
        assert_eq!(current, [other, path(1, 1, 2), path(0, 3, 3)]);
        assert_eq!(covered, [path(0, 1, 1), path(0, 2, 2)]);
    }

    /// Guarantees: for any number of segments, merging terminates and leaves few objects, with each segment still
    /// found.
    #[test]
    fn ten_thousand_segments_come_to_few_objects() {
        let mut objects: Vec<(IndexPath, u64)> = Vec::new();
        let mut most = 0;
        for segment in 0..10_000 {
            objects.push((path(0, segment, segment), 40_000));
            while let Some((inputs, merged)) = to_merge(&objects) {
                let bytes = objects.iter().filter(|(path, _)| inputs.contains(path)).map(|(_, bytes)| bytes).sum();
                objects.retain(|(path, _)| !inputs.contains(path));
                objects.push((merged, bytes));
            }
            most = most.max(objects.len());
        }
        assert!(most <= 72, "{most}");
        let mut ranges: Vec<(u64, u64)> = objects.iter().map(|(path, _)| (path.first, path.last)).collect();
        ranges.sort_unstable();
        assert!(ranges.windows(2).all(|pair| pair[0].1 + 1 == pair[1].0), "{ranges:?}");
        assert_eq!((ranges.first().map(|range| range.0), ranges.last().map(|range| range.1)), (Some(0), Some(9_999)));
    }
}
