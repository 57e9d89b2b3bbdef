//! Reads a column of text lists straight from Parquet pages, as a dictionary of distinct lists and a code per row. For
//! example, the rows `[a]`, `[a, b]` and `[a]` need each of the two lists only once, and the first and third row get
//! the same code.
use super::Fetched;
use super::chunks::{Values, map_texts, read};
use crate::scan::objects::search::selection::Selection;
use arrow::array::{ArrayBuilder, BinaryBuilder, ListArray, StringArray, UInt32Array};
use arrow::buffer::OffsetBuffer;
use arrow::compute::take;
use arrow::datatypes::DataType;
use bytes::Bytes;
use hashbrown::HashMap;
use metlog_catalog::search::Column;
use metlog_model::table::list_type;
use std::sync::Arc;

/// The most items in all distinct lists together. A column with more is decoded a batch at a time instead.
const ITEMS_MAX: usize = 16 << 10;
/// The longest item. Each distinct list holds a copy of its items, so a column with a longer item is also decoded a
/// batch at a time.
const TEXT_BYTES_MAX: usize = 1 << 10;

/// Returns the column, or `None` if the column must be decoded normally. Unselected rows get the empty list.
pub(super) fn find(parts: Fetched<'_>, selection: &Selection) -> Option<Column> {
    let mut texts = BinaryBuilder::new();
    let mut lists = DistinctLists::default();
    let mut codes = vec![lists.code(&[]); selection.bits.len()];
    let mut list = Vec::new();
    let add_dictionary = |page: &Bytes| {
        let first = texts.len();
        for text in map_texts(page, |text| text)? {
            (text.len() <= TEXT_BYTES_MAX).then(|| texts.append_value(text))?;
        }
        Some(first as u32..texts.len() as u32)
    };
    read(parts, add_dictionary, |page| {
        let Values::Coded(coded, own) = page.values else { return None };
        coded.iter().all(|code| (*code as usize) < own.len()).then_some(())?;
        let first = selection.clip(&page.rows).start;
        for row in selection.slice(&page.rows).set_indices().map(|at| first + at) {
            let levels = page.levels(row);
            if page.is_empty_list(levels.start) {
                continue;
            }
            list.clear();
            for level in levels {
                // metlog writes no null items, so a null is left to the general decoder.
                list.push(own.start + coded[page.place(level)?]);
            }
            codes[row - selection.first] = lists.code(&list);
            (lists.items.len() <= ITEMS_MAX).then_some(())?;
        }
        Some(())
    })?;
    let texts = StringArray::try_from_binary(texts.finish()).ok()?;
    Some(Column { values: Arc::new(lists.into_array(&texts)?), codes })
}

/// The distinct lists, in order of first appearance. Each item is an index into the array of texts.
#[derive(Default)]
struct DistinctLists {
    codes: HashMap<Vec<u32>, u32>,
    lengths: Vec<usize>,
    items: Vec<u32>,
}

impl DistinctLists {
    fn code(&mut self, list: &[u32]) -> u32 {
        if let Some(code) = self.codes.get(list) {
            return *code;
        }
        let code = self.lengths.len() as u32;
        self.codes.insert(list.to_vec(), code);
        self.lengths.push(list.len());
        self.items.extend_from_slice(list);
        code
    }

    fn into_array(self, texts: &StringArray) -> Option<ListArray> {
        let DataType::List(item) = list_type() else { return None };
        let items = take(texts, &UInt32Array::from(self.items), None).ok()?;
        ListArray::try_new(item, OffsetBuffer::from_lengths(self.lengths), items, None).ok()
    }
}
