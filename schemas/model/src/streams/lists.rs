//! Columns whose rows share their lists of byte strings, as the spans of a resource share its nested values.
//!
//! In a compact batch, such a column is an Arrow dictionary of lists. A run of rows with equal lists has one entry:
//!
//! ```text
//! rows      [a, b], [a, b], [], [a, b]
//! lists     [a, b], [], [a, b]
//! indexes   0, 0, 1, 2
//! ```
use crate::packed::{Packed, list, take_values};
use arrow::array::{Array, ArrayRef, AsArray, DictionaryArray, UInt32Array};
use arrow::datatypes::UInt32Type;
use arrow::error::ArrowError;
use std::ops::Range;
use std::sync::Arc;

/// The shared lists of a batch that is being built, and each row's list.
#[derive(Debug, Default)]
pub(crate) struct ListColumn {
    /// The items of all lists, one list after the other.
    items: Packed,
    /// For each list, the index in `items` after its last item.
    ends: Vec<i32>,
    /// The indexes in `items` of the last list.
    last: Range<usize>,
    /// Each row's index in `ends`.
    indexes: Vec<u32>,
    text_bytes: usize,
}

impl ListColumn {
    /// Bytes of text, as if each row had a copy of its list.
    pub(crate) fn text_bytes(&self) -> usize {
        self.text_bytes
    }

    /// Appends this many rows, whose lists all have these items.
    pub(crate) fn push(&mut self, items: &Packed, rows: usize) {
        let last = self.last.clone().map(|at| self.items.get(at));
        if self.ends.is_empty() || !last.eq((0..items.len()).map(|at| items.get(at))) {
            self.items.repeat(items, 1);
            self.last = self.last.end..self.items.len();
            self.ends.push(self.last.end as i32);
        }
        self.indexes.extend(std::iter::repeat_n(self.ends.len() as u32 - 1, rows));
        self.text_bytes += rows * items.bytes.len();
    }

    /// Drains the rows into a compact column. If no list has an item, returns `empty_lists`, which has the table's type.
    pub(crate) fn drain(&mut self, empty_lists: ArrayRef) -> Result<ArrayRef, ArrowError> {
        let ListColumn { mut items, mut ends, mut indexes, .. } = std::mem::take(self);
        if items.ends.is_empty() {
            return Ok(empty_lists);
        }
        let lists = list(empty_lists.data_type(), &mut ends, Arc::new(items.binary()?))?;
        Ok(Arc::new(DictionaryArray::try_new(UInt32Array::from(take_values(&mut indexes)), lists)?))
    }
}

/// The memory that a copy of its list for each row would take; `None` unless the rows of the column share lists.
pub(super) fn shared_bytes(column: &dyn Array) -> Option<usize> {
    let shared = column.as_dictionary_opt::<UInt32Type>()?;
    let lists = shared.values().as_list_opt::<i32>()?;
    let item_offsets = lists.values().as_binary_opt::<i32>()?.value_offsets();
    let bytes = |index: &u32| {
        let first = lists.value_offsets()[*index as usize] as usize;
        let end = lists.value_offsets()[*index as usize + 1] as usize;
        (item_offsets[end] - item_offsets[first]) as usize + (end - first) * size_of::<i32>()
    };
    Some(shared.keys().values().iter().map(bytes).sum())
}
