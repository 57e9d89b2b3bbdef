//! Tells which rows of one object are also in others.
use crate::codec::RowFilter;
use crate::compact::traces::Inspect;
use crate::compact::{Compactor, download};
use crate::error::Result;
use arrow::array::{BooleanArray, RecordBatch};
use arrow::error::ArrowError;
use arrow::row::{RowConverter, SortField};
use futures::TryStreamExt;
use metlog_model::table::Table;
use object_store::ObjectMeta;
use std::cell::RefCell;
use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// The sorted hashes of some objects' rows.
pub(in crate::compact) struct RowSet(Vec<u64>);

/// Matches a row as often as a [`RowSet`] has it.
pub(in crate::compact) struct Repeats<'s> {
    set: &'s RowSet,
    /// By the position of a hash's first occurrence.
    matched: RefCell<HashMap<usize, usize>>,
}

impl RowSet {
    /// A filter for one object.
    pub(in crate::compact) fn repeats(&self) -> Repeats<'_> {
        Repeats { set: self, matched: RefCell::default() }
    }
}

impl Repeats<'_> {
    pub(in crate::compact) fn has_matched(&self) -> bool {
        !self.matched.borrow().is_empty()
    }
}

impl RowFilter for Repeats<'_> {
    fn matches(&self, rows: &RecordBatch) -> std::result::Result<BooleanArray, ArrowError> {
        let mut matched = self.matched.borrow_mut();
        let take = |hash: u64| {
            let first = self.set.0.partition_point(|other| *other < hash);
            let is_left = self.set.0.get(first + matched.get(&first).unwrap_or(&0)) == Some(&hash);
            if is_left {
                *matched.entry(first).or_default() += 1;
            }
            Some(is_left)
        };
        Ok(hashes(rows)?.into_iter().map(take).collect())
    }
}

fn hashes(rows: &RecordBatch) -> std::result::Result<Vec<u64>, ArrowError> {
    let fields = rows.columns().iter().map(|column| SortField::new(column.data_type().clone()));
    let encoded = RowConverter::new(fields.collect())?.convert_columns(rows.columns())?;
    Ok(encoded.iter().map(|row| BuildHasherDefault::<DefaultHasher>::default().hash_one(row)).collect())
}

impl Compactor {
    /// Reads these objects whole, and fails if one cannot be decoded.
    pub(in crate::compact) async fn rows_of(&self, table: Table, objects: Vec<ObjectMeta>) -> Result<RowSet> {
        let mut all = Vec::new();
        let mut downloads = std::pin::pin!(download(&self.storage, objects));
        while let Some((_, bytes)) = downloads.try_next().await? {
            let collect = |rows: &RecordBatch, _: Vec<&str>| hashes(rows).map(|hashes| all.extend(hashes));
            self.codec.count(table, bytes, &Inspect(collect.into()))?;
        }
        all.sort_unstable();
        Ok(RowSet(all))
    }
}
