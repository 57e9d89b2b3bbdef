//! What a day's manifest knows about the rows in the day's objects, so that a query can skip or count an object without
//! opening it.
//!
//! An object is written only once, so facts from its footer stay true as long as the key and the size are the same.
//!
//! For example, an hour has two objects, with 100 and 50 rows. Once the hour is sealed, a query can count 150 rows from
//! the [`HourTotals`] alone.
use super::cover::Cover;
use super::manifest::{HourState, Merged};
use crate::layout::{COPIES, MERGED, MergedId};
use metlog_model::object_path::ObjectPath;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use parquet::file::metadata::{ParquetMetaData, RowGroupMetaData};
use parquet::file::statistics::Statistics;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use twox_hash::XxHash64;

/// The number and the time range of the rows in one object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Contents {
    /// The number of rows.
    pub rows: u64,
    /// The earliest and the latest timestamp in µs, if known.
    pub times: Option<(i64, i64)>,
}

/// Totals over all objects of a sealed hour.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HourTotals {
    /// The hour that the totals describe.
    #[serde(with = "HourNumber")]
    pub hour: Hour,
    /// The number of objects that a query would read.
    pub objects: u64,
    /// The number of rows, if it is known for every object.
    pub rows: Option<u64>,
    /// The earliest and the latest timestamp in µs, if known for every object that has rows.
    pub times: Option<(i64, i64)>,
    /// A hash of the hour's objects, which changes when an object is added or removed.
    pub digest: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Hour")]
struct HourNumber(i64);

impl Contents {
    /// True if the time range is known or the object has no rows, so that nobody needs to read the footer again.
    pub fn is_complete(&self) -> bool {
        self.rows == 0 || self.times.is_some()
    }
}

/// Returns the lowest and the highest value in a column of timestamps, or `None` if a row group lacks statistics.
pub fn time_range(footer: &ParquetMetaData, column: &str) -> Option<(i64, i64)> {
    let of_group = |group: &RowGroupMetaData| {
        let chunk = group.columns().iter().find(|chunk| chunk.column_path().parts() == [column])?;
        let Statistics::Int64(statistics) = chunk.statistics()? else { return None };
        Some((*statistics.min_opt()?, *statistics.max_opt()?))
    };
    let ranges: Vec<_> = footer.row_groups().iter().map(of_group).collect::<Option<_>>()?;
    ranges.into_iter().reduce(spanning)
}

fn spanning(a: (i64, i64), b: (i64, i64)) -> (i64, i64) {
    (a.0.min(b.0), a.1.max(b.1))
}

impl HourState {
    /// Returns what is known of the rows in the object with this key, provided that the recorded size is `size`.
    pub fn contents(&self, key: &str, size: u64) -> Option<Contents> {
        self.contents_with_entry(key, size, || {
            let id = MergedId::parse(key.rsplit('/').next()?)?;
            self.merged.iter().find(|merged| merged.id == id)
        })
    }

    /// Like [`HourState::contents`]. `entry` returns the manifest's entry for the object, if the object is a merged
    /// one.
    fn contents_with_entry<'m>(
        &self,
        key: &str,
        size: u64,
        entry: impl FnOnce() -> Option<&'m Merged>,
    ) -> Option<Contents> {
        let checked = self.checked.get(key).filter(|checked| checked.size == size && checked.tag.is_none())?;
        let contents = Contents { rows: checked.rows, times: checked.times };
        // A record without times was written by an earlier release, which could erase rows by overwriting the object.
        // The count may then be outdated. So trust it only for a merged object that still has the size with which it
        // was written.
        (contents.is_complete() || entry().is_some_and(|merged| merged.size == size)).then_some(contents)
    }

    /// The objects in the table's directory that are known to have no rows. If such an object disappears, no loss is
    /// reported.
    pub fn rowless(&self) -> Cover {
        let keys = self.checked.iter().filter(|(_, checked)| checked.rows == 0);
        Vec::from_iter(keys.filter_map(|(key, _)| ObjectPath::parse(key))).iter().collect()
    }

    /// Returns the size and the ETag that each replacement (a merged object in the table's directory) had when the hour
    /// was sealed.
    pub(crate) fn sealed_versions(&self) -> BTreeMap<MergedId, (u64, &str)> {
        let among_originals = self.sealed_objects.iter().filter(|object| object.listener == MERGED);
        among_originals
            .map(|it| (MergedId::from_segment(it.segment), (it.size, it.e_tag.as_str())))
            .chain(self.sealed_replacements.iter().map(|it| (it.id, (it.size, it.e_tag.as_str()))))
            .collect()
    }

    /// Returns the totals of the hour, or `None` if the hour is not sealed.
    pub fn totals(&self, table: Table, hour: Hour) -> Option<HourTotals> {
        if !self.is_sealed && !self.is_sealed_in_table() {
            return None;
        }
        let mut all: Vec<Option<Contents>> = Vec::new();
        let mut digest = 0_u64;
        let hash = |key: &str, size: u64, e_tag: &str| {
            XxHash64::oneshot(XxHash64::oneshot(size, key.as_bytes()), e_tag.as_bytes())
        };
        for original in self.sealed_objects.iter().filter(|object| object.listener != MERGED) {
            let listener = original.listener.clone();
            let key = ObjectPath { table, partition: hour.into(), listener, segment: original.segment }.key();
            all.push(self.contents_with_entry(&key, original.size, || None));
            digest = digest.wrapping_add(hash(&key, original.size, &original.e_tag));
        }
        let replacements = self.sealed_versions();
        for merged in &self.merged {
            let key = merged.id.path(table, hour).key();
            let size_in_table = replacements.get(&merged.id).map(|(size, _)| *size);
            all.push(match size_in_table {
                Some(size) => self.contents_with_entry(&key, size, || Some(merged)),
                None => self.contents_with_entry(&merged.id.copy_key(table, hour), merged.size, || Some(merged)),
            });
            // A merged object is first stored outside the table's directory, and gets a new ETag when it is copied
            // there. Its rows do not change, so leave the ETag out, which keeps the digest the same.
            digest = digest.wrapping_add(hash(&key, size_in_table.unwrap_or(merged.size), ""));
        }
        let rows = all.iter().map(|contents| contents.map(|it| it.rows)).sum();
        let is_complete = all.iter().all(|contents| contents.is_some_and(|it| it.is_complete()));
        let times = all.iter().flatten().filter_map(|it| it.times).reduce(spanning).filter(|_| is_complete);
        Some(HourTotals { hour, objects: all.len() as u64, rows, times, digest })
    }

    /// Distrusts the row counts of objects that may have been overwritten since their footers were read.
    ///
    /// Earlier releases erased rows by overwriting objects, which changes an object's ETag. So beside each row count
    /// they stored a checksum of the ETag, in `tag`. If the tag matches the ETag that was recorded when the hour was
    /// sealed, the count is still right, and the tag is dropped. Any other tag stays, which makes the object's rows
    /// count as unknown until the compactor reads the footer again.
    pub(super) fn doubt_overwritten(&mut self) {
        if self.checked.values().all(|checked| checked.tag.is_none()) {
            return;
        }
        let replacements = self.sealed_replacements.iter().map(|it| ((MERGED, it.id.segment()), &it.e_tag));
        let others = self.sealed_objects.iter().map(|it| ((it.listener.as_str(), it.segment), &it.e_tag));
        let sealed: BTreeMap<_, _> = replacements.chain(others).collect();
        for (key, checked) in &mut self.checked {
            let Some(tag) = checked.tag.take().filter(|_| !key.starts_with(COPIES)) else { continue };
            let e_tag = ObjectPath::parse(key).and_then(|path| sealed.get(&(&*path.listener, path.segment)).copied());
            if e_tag.is_none_or(|e_tag| crc32c::crc32c(e_tag.trim_matches('"').as_bytes()) != tag) {
                checked.tag = Some(tag);
                checked.times = None;
                self.is_described = false;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_without_times_are_known_only_for_a_merged_object_of_its_first_size() {
        let key = MergedId::from_segment(7).path(Table::Messages, Hour(0)).key();
        for (merged_size, rows) in [(64, Some(4)), (80, None)] {
            let stored = serde_json::json!({
                "listed_at": 0,
                "sealed_replacements": [{"id": 7, "size": 64, "e_tag": ""}],
                "merged": [{
                    "id": 7, "state": "replaced", "size": merged_size, "created_at": 0, "cover": {},
                    "inputs": {"objects": 2, "bytes": 90, "checksum": 1},
                }],
                "checked": {&key: {"size": 64, "rows": 4}},
            });
            let state = HourState { is_sealed: true, ..serde_json::from_value(stored).unwrap() };
            assert_eq!(state.totals(Table::Messages, Hour(0)).unwrap().rows, rows);
            assert_eq!(state.contents(&key, 64).map(|contents| contents.rows), rows);
        }
    }

    #[test]
    fn rows_that_were_counted_before_an_earlier_release_overwrote_the_object_are_unknown() {
        let key = MergedId::from_segment(7).path(Table::Messages, Hour(0)).key();
        for (sealed_tag, rows) in [("\"read\"", Some(4)), ("\"overwritten\"", None)] {
            let stored = serde_json::json!({
                "listed_at": 0,
                "sealed_replacements": [{"id": 7, "size": 64, "e_tag": sealed_tag}],
                "checked": {&key: {"size": 64, "rows": 4, "times": [0, 1], "tag": crc32c::crc32c(b"read")}},
            });
            let mut state: HourState = serde_json::from_value(stored).unwrap();
            state.doubt_overwritten();
            assert_eq!(state.contents(&key, 64).map(|contents| contents.rows), rows);
        }
    }
}
