//! Finds the rows of one object that are also in other objects, by comparing hashes of whole rows.
//!
//! A row matches only as often as the other objects have it. If a [`RowSet`] has the rows `a, a, b`, its filter matches
//! only the first two rows of an object with `a, a, a, c`.
use crate::codec::RowFilter;
use crate::compact::context::{Context, download};
use crate::compact::traces::Inspect;
use crate::error::Result;
use arrow::array::{Array, AsArray, BooleanArray, RecordBatch, StructArray};
use arrow::compute::filter_record_batch;
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use futures::TryStreamExt;
use metlog_model::table::Table;
use object_store::ObjectMeta;
use std::cell::RefCell;
use std::collections::HashMap;
use twox_hash::XxHash64;

/// The sorted hashes of some objects' rows.
pub(in crate::compact) struct RowSet(Vec<u64>);

/// A filter that matches each row at most as many times as the row occurs in a [`RowSet`].
pub(in crate::compact) struct Repeats<'s> {
    set: &'s RowSet,
    /// How often each hash has matched, by the position of its first occurrence in the set.
    matched: RefCell<HashMap<usize, usize>>,
}

impl RowSet {
    pub(super) fn with(mut self, hashes: Vec<u64>) -> RowSet {
        self.0.extend(hashes);
        self.0.sort_unstable();
        self
    }

    /// Returns a filter that matches the rows of this set. The filter remembers its matches from one batch to the next.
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

/// Wraps a filter, and records the hashes of the rows that the filter matches.
pub(in crate::compact) struct Recording<'f> {
    pub(in crate::compact) filter: &'f dyn RowFilter,
    pub(in crate::compact) hashes: RefCell<Vec<u64>>,
}

impl RowFilter for Recording<'_> {
    fn matches(&self, rows: &RecordBatch) -> std::result::Result<BooleanArray, ArrowError> {
        let matches = self.filter.matches(rows)?;
        self.hashes.borrow_mut().extend(hashes(&filter_record_batch(rows, &matches)?)?);
        Ok(matches)
    }
}

/// Returns the hash of each row.
///
/// Hashes are stored in `history/`, and must stay valid across releases. So a hash depends only on the names and values
/// of the columns that are not null, and a column that a later release adds changes nothing.
fn hashes(rows: &RecordBatch) -> std::result::Result<Vec<u64>, ArrowError> {
    value_hashes(&StructArray::from(rows.clone()))
}

fn value_hashes(array: &dyn Array) -> std::result::Result<Vec<u64>, ArrowError> {
    let of_bytes = |bytes: &[u8]| XxHash64::oneshot(0, bytes);
    let of_lists = |offsets: &[i32], items: &dyn Array| {
        let first = offsets[0] as usize;
        let items = items.slice(first, offsets[offsets.len() - 1] as usize - first);
        let hashes = value_hashes(items.as_ref())?;
        let item = |at: usize| if items.is_valid(at) { hashes[at] } else { 0 };
        let of_list = |ends: &[i32]| {
            let items = (ends[0] as usize - first..ends[1] as usize - first).map(item);
            items.fold(0, |so_far, item| XxHash64::oneshot(so_far, &item.to_le_bytes()))
        };
        Ok(offsets.windows(2).map(of_list).collect())
    };
    let rows = 0..array.len();
    match array.data_type() {
        DataType::Utf8 => Ok(rows.map(|row| of_bytes(array.as_string::<i32>().value(row).as_bytes())).collect()),
        DataType::Binary => Ok(rows.map(|row| of_bytes(array.as_binary::<i32>().value(row))).collect()),
        DataType::Boolean => Ok(array.as_boolean().values().iter().map(|value| of_bytes(&[value.into()])).collect()),
        DataType::Map(..) => of_lists(array.as_map().value_offsets(), array.as_map().entries()),
        DataType::List(_) => of_lists(array.as_list::<i32>().value_offsets(), array.as_list::<i32>().values().as_ref()),
        DataType::Struct(fields) => {
            let mut sums = vec![0_u64; array.len()];
            for (field, column) in fields.iter().zip(array.as_struct().columns()) {
                let values = value_hashes(column.as_ref())?;
                for row in rows.clone().filter(|row| column.is_valid(*row)) {
                    sums[row] = sums[row].wrapping_add(XxHash64::oneshot(values[row], field.name().as_bytes()));
                }
            }
            Ok(sums)
        }
        other => {
            let width = other.primitive_width().ok_or_else(|| ArrowError::NotYetImplemented(other.to_string()))?;
            let data = array.to_data();
            Ok(data.buffers()[0].chunks_exact(width).skip(data.offset()).take(array.len()).map(of_bytes).collect())
        }
    }
}

/// Downloads `objects` and hashes all their rows. Fails if an object cannot be decoded.
pub(in crate::compact) async fn rows_of(context: &Context, table: Table, objects: Vec<ObjectMeta>) -> Result<RowSet> {
    let mut all = Vec::new();
    let mut downloads = std::pin::pin!(download(&context.storage, objects));
    while let Some((_, bytes)) = downloads.try_next().await? {
        let collect = |rows: &RecordBatch, _: Vec<&str>| hashes(rows).map(|hashes| all.extend(hashes));
        context.codec.count(table, bytes, &Inspect(collect.into()))?;
    }
    all.sort_unstable();
    Ok(RowSet(all))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::messages;
    use arrow::array::new_null_array;
    use metlog_sink::conformance::sample_rows;

    #[test]
    fn hash_of_a_row_depends_neither_on_its_batch_nor_on_null_columns() {
        for table in Table::ALL {
            let rows = sample_rows(table).unwrap();
            let alone = (0..rows.num_rows()).flat_map(|row| hashes(&rows.slice(row, 1)).unwrap());
            assert_eq!(hashes(&rows).unwrap(), alone.collect::<Vec<_>>(), "{table:?}");
        }
        let rows = messages(&[(1, "app", "a"), (1, "app", "b"), (2, "app", "a")]);
        let columns = rows.schema_ref().fields().iter().map(|field| field.name().as_str()).zip(rows.columns().to_vec());
        let newer = RecordBatch::try_from_iter(columns.chain([("colour", new_null_array(&DataType::Int64, 3))]));
        let own = hashes(&rows).unwrap();
        assert_eq!(hashes(&newer.unwrap()).unwrap(), own);
        assert!(own[0] != own[1] && own[0] != own[2]);
    }
}
