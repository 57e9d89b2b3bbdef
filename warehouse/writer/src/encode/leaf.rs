//! A uniform view of the strings in one leaf. A leaf is a plain column, the items of a list, or the keys or values of a
//! map. For the lists `["a", "bc"]`, `[]` and `["d"]`:
//!
//! ```text
//! entries    0 2 2 3    where each row's strings start in `offsets`
//! offsets    0 1 3 4    where each string starts in `bytes`
//! bytes      abcd
//! ```
//!
//! In a dictionary array, rows *share* their strings or lists: each distinct one is held once, and each row has an
//! index.
use arrow::array::{Array, AsArray};
use arrow::datatypes::{DataType, UInt32Type};
use metlog_model::wire::short::equal;
use std::ops::Range;

/// [`Leaf::longest`] normally scans all shared strings. If there are more than this many strings for each row, it
/// visits only the strings that the rows use, which is quicker.
const FEW_ROWS_NTH: usize = 4;

/// The strings of one Parquet leaf in one batch.
#[derive(Debug)]
pub(crate) struct Leaf<'a> {
    /// Where each row's strings start; `None` if every row has exactly one.
    entries: Option<&'a [i32]>,
    /// The index of each row's string or list, if rows share those.
    indexes: Option<&'a [u32]>,
    offsets: &'a [i32],
    bytes: &'a [u8],
    /// The content of every row, if all rows are equal.
    pub(super) constant: Option<Cell<'a>>,
}

/// The strings of one row.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cell<'a> {
    /// The start offset of each string, and the end of the last. The first offset corresponds to the start of `bytes`.
    offsets: &'a [i32],
    pub bytes: &'a [u8],
}

impl<'a> Leaf<'a> {
    /// Returns the `nth` leaf of a column; `None` if the column has nulls, or is of a kind that this module does not
    /// know.
    pub(crate) fn new(column: &'a dyn Array, nth: usize) -> Option<Leaf<'a>> {
        if let Some(shared) = column.as_dictionary_opt::<UInt32Type>().filter(|_| column.null_count() == 0) {
            let leaf = Leaf::from_values(shared.values(), nth)?;
            let constant = (shared.values().len() == 1).then(|| leaf.cell(0));
            return Some(Leaf { indexes: Some(shared.keys().values()), constant, ..leaf });
        }
        let leaf = Leaf::from_values(column, nth)?;
        let rows = column.len();
        // All rows are equal if the column equals itself, shifted by one row.
        let is_constant = rows > 0
            && leaf.cell(0).equals(leaf.cell(rows - 1))
            && leaf.entries.is_none_or(|entries| have_equal_steps(&entries[1..], &entries[..rows]))
            && leaf.rows(1, rows).equals(leaf.rows(0, rows - 1));
        Some(Leaf { constant: is_constant.then(|| leaf.cell(0)), ..leaf })
    }

    /// Views a column whose rows share nothing, without reading its strings.
    fn from_values(column: &'a dyn Array, nth: usize) -> Option<Leaf<'a>> {
        let (entries, strings) = match column.data_type() {
            DataType::List(_) => (Some(column.as_list().value_offsets()), column.as_list::<i32>().values().as_ref()),
            DataType::Map(..) => {
                (Some(column.as_map().value_offsets()), column.as_map().entries().columns().get(nth)?.as_ref())
            }
            _ => (None, column),
        };
        let (offsets, bytes) = match strings.data_type() {
            _ if column.null_count() + strings.null_count() > 0 => return None,
            DataType::Utf8 => (strings.as_string().value_offsets(), strings.as_string::<i32>().value_data()),
            DataType::Binary => (strings.as_binary().value_offsets(), strings.as_binary::<i32>().value_data()),
            _ => return None,
        };
        Some(Leaf { entries, indexes: None, offsets, bytes, constant: None })
    }

    /// Returns the strings of the first of `rows`, and the number of consecutive rows that are known to have the same.
    /// No strings are compared, so the number may be too low.
    #[inline(always)]
    pub(super) fn first_run(&self, rows: Range<usize>) -> (Cell<'a>, usize) {
        match (self.constant, self.indexes) {
            (Some(cell), _) => (cell, rows.len()),
            (None, Some(indexes)) => {
                let first = indexes[rows.start];
                (self.cell(first as usize), indexes[rows].iter().take_while(|index| **index == first).count())
            }
            (None, None) => (self.cell(rows.start), 1),
        }
    }

    #[inline(always)]
    fn cell(&self, row: usize) -> Cell<'a> {
        self.rows(row, row + 1)
    }

    #[inline(always)]
    fn rows(&self, start: usize, end: usize) -> Cell<'a> {
        let (first, last) =
            self.entries.map_or((start, end), |entries| (entries[start] as usize, entries[end] as usize));
        let bytes = &self.bytes[self.offsets[first] as usize..self.offsets[last] as usize];
        Cell { offsets: &self.offsets[first..=last], bytes }
    }

    /// An upper bound on the bytes of a row's string.
    pub(super) fn longest(&self) -> usize {
        if let Some(indexes) = self.indexes.filter(|indexes| indexes.len() < self.offsets.len() / FEW_ROWS_NTH) {
            return indexes.iter().map(|index| self.cell(*index as usize).bytes.len()).max().unwrap_or_default();
        }
        let offsets = self.constant.map_or(self.offsets, |cell| cell.offsets);
        offsets.iter().zip(&offsets[1..]).fold(0, |longest, (start, end)| longest.max(end - start)) as usize
    }
}

/// Returns the content of every row of every batch, if all rows are equal.
pub(super) fn constant<'a>(batches: &[Leaf<'a>]) -> Option<Cell<'a>> {
    let first = batches.first()?.constant?;
    batches.iter().all(|leaf| leaf.constant.is_some_and(|cell| cell.equals(first))).then_some(first)
}

impl<'a> Cell<'a> {
    /// A row without strings.
    pub(super) const NONE: Cell<'static> = Cell { offsets: &[0], bytes: &[] };

    #[inline(always)]
    pub(super) fn len(self) -> usize {
        self.offsets.len() - 1
    }

    #[inline(always)]
    pub(super) fn strings(self) -> impl Iterator<Item = &'a [u8]> {
        let base = self.offsets[0];
        self.offsets.windows(2).map(move |ends| &self.bytes[(ends[0] - base) as usize..(ends[1] - base) as usize])
    }

    /// True if both cells are the same place in memory, as for two rows that share a string.
    #[inline(always)]
    pub(super) fn is_same(self, other: Cell<'_>) -> bool {
        std::ptr::eq(self.offsets, other.offsets) && std::ptr::eq(self.bytes, other.bytes)
    }

    #[inline(always)]
    pub(super) fn equals(self, other: Cell<'_>) -> bool {
        equal(self.bytes, other.bytes) && have_equal_steps(self.offsets, other.offsets)
    }
}

/// True if two lists of offsets describe the same lengths, as `0 1 3` and `5 6 8` do.
#[inline(always)]
fn have_equal_steps(a: &[i32], b: &[i32]) -> bool {
    let shift = a[0] - b[0];
    a.len() == b.len() && a.iter().zip(b).fold(0, |differences, (a, b)| differences | ((a - b) ^ shift)) == 0
}
