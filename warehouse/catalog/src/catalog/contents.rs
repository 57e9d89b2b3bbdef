//! What a manifest knows about the rows in its objects, so that a query can skip or count them unopened.
//!
//! **Invariant.** An erasure overwrites objects, so what was read from a footer counts only for that very version.
use super::manifest::{Checked, HourState, Merged};
use crate::layout::{MERGED, MergedId};
use metlog_model::object_path::ObjectPath;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use parquet::file::metadata::{ParquetMetaData, RowGroupMetaData};
use parquet::file::statistics::Statistics;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use twox_hash::XxHash64;

/// The rows of one object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Contents {
    /// Their number.
    pub rows: u64,
    /// The first and the last of their times, in µs, if those are known.
    pub times: Option<(i64, i64)>,
}

/// The rows of a sealed hour.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HourTotals {
    /// The hour.
    #[serde(with = "HourNumber")]
    pub hour: Hour,
    /// The number of objects that a query would read.
    pub objects: u64,
    /// The number of rows, if it is known for every object.
    pub rows: Option<u64>,
    /// The first and the last time, in µs, if they are known for every object that has rows.
    pub times: Option<(i64, i64)>,
    /// Changes when an object is added, removed or overwritten.
    pub digest: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Hour")]
struct HourNumber(i64);

impl Contents {
    /// True if reading the footer would tell no more.
    pub fn is_complete(&self) -> bool {
        self.rows == 0 || self.times.is_some()
    }
}

/// The lowest and the highest value in a column of timestamps.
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

impl Checked {
    /// The [`Checked::tag`] of a copy, which is never overwritten.
    pub const COPY_TAG: u32 = 0;

    /// The [`Checked::tag`] of an object in the table.
    pub fn tag_for(e_tag: &str) -> u32 {
        crc32c::crc32c(e_tag.trim_matches('"').as_bytes())
    }
}

impl Merged {
    /// True if its replacement, which has this size, is known to be what was merged. Before an erasure overwrites one,
    /// it takes the side objects out of the manifest, and those that are built later name their source.
    fn is_unchanged(&self, size: u64) -> bool {
        size == self.size && self.sides.values().any(|side| side.source.is_none())
    }
}

impl HourState {
    /// The rows in this version of an object, if they are known. A copy has no `e_tag`.
    pub fn contents(&self, key: &str, size: u64, e_tag: Option<&str>) -> Option<Contents> {
        let checked = self.checked.get(key)?;
        let tag = e_tag.map_or(Checked::COPY_TAG, Checked::tag_for);
        let contents = Contents { rows: checked.rows, times: checked.times };
        (checked.size == size && checked.tag == Some(tag)).then_some(contents)
    }

    /// The size and the ETag of each replacement that its seal names.
    pub(crate) fn sealed_versions(&self) -> BTreeMap<MergedId, (u64, &str)> {
        let among_originals = self.sealed_objects.iter().filter(|object| object.listener == MERGED);
        among_originals
            .map(|it| (MergedId::from_segment(it.segment), (it.size, it.e_tag.as_str())))
            .chain(self.sealed_replacements.iter().map(|it| (it.id, (it.size, it.e_tag.as_str()))))
            .collect()
    }

    /// What the hour holds, if it is sealed.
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
            all.push(self.contents(&key, original.size, Some(&original.e_tag)));
            digest = digest.wrapping_add(hash(&key, original.size, &original.e_tag));
        }
        let replacements = self.sealed_versions();
        for merged in &self.merged {
            let key = merged.id.path(table, hour).key();
            let replacement = replacements.get(&merged.id).copied();
            all.push(match replacement {
                Some((size, e_tag)) => self.contents(&key, size, Some(e_tag)),
                None => self.contents(&merged.id.copy_key(table, hour), merged.size, None),
            });
            // A copy keeps its digest when it moves into the table.
            let changed = replacement.filter(|(size, _)| !merged.is_unchanged(*size));
            let (size, e_tag) = changed.unwrap_or((merged.size, ""));
            digest = digest.wrapping_add(hash(&key, size, e_tag));
        }
        let rows = all.iter().map(|contents| contents.map(|it| it.rows)).sum();
        let is_complete = all.iter().all(|contents| contents.is_some_and(|it| it.is_complete()));
        let times = all.iter().flatten().filter_map(|it| it.times).reduce(spanning).filter(|_| is_complete);
        Some(HourTotals { hour, objects: all.len() as u64, rows, times, digest })
    }

    /// Earlier releases recorded numbers of rows without a tag. Adds it for the replacements that have only ever had
    /// one version.
    pub(super) fn add_missing_tags(&mut self) {
        if self.checked.values().all(|checked| checked.tag.is_some()) {
            return;
        }
        let versions = self.sealed_versions();
        let mut tags = BTreeMap::new();
        for merged in &self.merged {
            if let Some((size, e_tag)) = versions.get(&merged.id).filter(|(size, _)| merged.is_unchanged(*size)) {
                tags.insert((merged.id, *size), Checked::tag_for(e_tag));
            }
        }
        for (key, checked) in self.checked.iter_mut().filter(|(_, checked)| checked.tag.is_none()) {
            let id = key.rsplit('/').next().and_then(MergedId::parse);
            checked.tag = id.and_then(|id| tags.get(&(id, checked.size)).copied());
        }
    }
}
