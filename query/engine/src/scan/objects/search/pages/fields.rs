//! Extracts chosen fields from the pages of a map column, without building the maps.
//!
//! Parquet stores a map as a column of keys and a column of values. For `fields['app']`, the key pages are read first,
//! to find where `app` is in each row's map. Only these entries are then taken from the value pages.
//!
//! Each field is returned as a dictionary with codes. Code 0 is null. Only the selected rows are read.
use super::Fetched;
use super::chunks::{Values, map_texts, next_text, read, read_mapped};
use crate::scan::objects::search::selection::Selection;
use arrow::array::{ArrayBuilder, BinaryBuilder, StringArray};
use bytes::Bytes;
use hashbrown::DefaultHashBuilder;
use metlog_catalog::search::Column;
use metlog_catalog::search::fields::{SEPARATOR, is_exception_key};
use std::hash::BuildHasher;
use std::sync::Arc;

/// If the extracted texts exceed this size, extraction gives up, and the maps are decoded a batch at a time instead.
const TEXT_BYTES_MAX: usize = 16 << 20;
/// The most slots in the hash table that a column uses to recognise repeated values.
const RECENT_MAX: usize = 16 << 10;

/// The fields that become columns.
pub(in super::super) enum Wanted<'k> {
    /// One column per key. If a row has a key twice, the first value counts.
    Keys(Vec<&'k str>),
    /// A single column that joins the values of a row's fields that describe an exception, such as `error.message`.
    Exceptions,
}

/// An entry of a map that has a wanted key.
struct Pick {
    /// The row, counted from the start of the selection's range.
    row: u32,
    /// The entry's position in the row's map.
    entry: u32,
    /// The index of the output column that the entry's value goes to.
    key: u32,
}

/// Returns the wanted columns, given the map's key pages and value pages. Unselected rows are null.
pub(super) fn find(
    of_keys: Fetched<'_>,
    of_values: Fetched<'_>,
    wanted: &Wanted<'_>,
    selection: &Selection,
) -> Option<Vec<Column>> {
    let (picks, count) = match wanted {
        Wanted::Keys(keys) => {
            let column = |text: &[u8]| keys.iter().position(|key| key.as_bytes() == text);
            (pick(of_keys, column, Some(keys.len()), selection)?, keys.len())
        }
        Wanted::Exceptions => (pick(of_keys, |key| is_exception_key(key).then_some(0), None, selection)?, 1),
    };
    let mut columns: Vec<_> = (0..count).map(|_| Builder::new(selection.bits.len(), picks.len())).collect();
    if !picks.is_empty() {
        take(of_values, &picks, selection.first, &mut columns)?;
    }
    columns.into_iter().map(Builder::finish).collect()
}

/// Finds the wanted entries of the selected rows. `column` maps a key to its output column, or to `None` if the key is
/// not wanted. If `distinct`, the number of wanted keys, is given, only a row's first entry with each key is picked.
fn pick(
    parts: Fetched<'_>,
    column: impl Fn(&[u8]) -> Option<usize>,
    distinct: Option<usize>,
    selection: &Selection,
) -> Option<Vec<Pick>> {
    let wanted = |page: &[u8]| map_texts(page, &column);
    let mut picks: Vec<Pick> = Vec::with_capacity(distinct.map_or(0, |_| selection.count()));
    read_mapped(parts, wanted, |page, keys| {
        let first = selection.clip(&page.rows).start;
        for row in selection.slice(&page.rows).set_indices().map(|at| first + at) {
            let first_pick = picks.len();
            for (entry, level) in page.levels(row).enumerate() {
                let Some(place) = page.place(level) else { continue };
                if let Some(key) = keys.get(place)?.map(|key| key as u32)
                    && (distinct.is_none() || picks[first_pick..].iter().all(|pick| pick.key != key))
                {
                    picks.push(Pick { row: (row - selection.first) as u32, entry: entry as u32, key });
                    if distinct == Some(picks.len() - first_pick) {
                        break;
                    }
                }
            }
        }
        Some(())
    })?;
    Some(picks)
}

/// Copies the values of the picked entries into `columns`. Several values for the same row and column are joined.
fn take(parts: Fetched<'_>, mut picks: &[Pick], first_row: usize, columns: &mut [Builder]) -> Option<()> {
    let of_dictionary = |page: &Bytes| {
        let range = |text: &[u8]| {
            let start = text.as_ptr().addr() - page.as_ptr().addr();
            start..start + text.len()
        };
        Some((page.clone(), map_texts(page, range)?))
    };
    read(parts, of_dictionary, |page| {
        let own;
        (own, picks) = picks.split_at(picks.partition_point(|pick| first_row + (pick.row as usize) < page.rows.end));
        (own.first().is_none_or(|pick| first_row + pick.row as usize >= page.rows.start)).then_some(())?;
        let mut rest = if let Values::Plain(texts) = page.values { texts } else { &[] };
        let mut next_place = 0;
        let mut joined: Option<Vec<u8>> = None;
        for (at, pick) in own.iter().enumerate() {
            let level = page.levels(first_row + pick.row as usize).nth(pick.entry as usize)?;
            let is_last = own.get(at + 1).is_none_or(|next| (next.row, next.key) != (pick.row, pick.key));
            let Some(place) = page.place(level) else {
                // metlog writes no null values, so a null among values to be joined is not handled here. Giving up
                // makes the caller decode the maps.
                (is_last && joined.is_none()).then_some(())?;
                continue;
            };
            let text = match page.values {
                Values::Coded(codes, (texts, ranges)) => &texts[ranges.get(codes[place] as usize)?.clone()],
                Values::Plain(_) => {
                    (std::mem::replace(&mut next_place, place + 1)..place)
                        .try_for_each(|_| next_text(&mut rest).map(drop))?;
                    next_text(&mut rest)?
                }
            };
            if !is_last {
                joined.get_or_insert_default().extend(text.iter().chain(SEPARATOR.as_bytes()));
            } else if let Some(before) = joined.take() {
                columns[pick.key as usize].set(pick.row, &[&before[..], text].concat());
            } else {
                columns[pick.key as usize].set(pick.row, text);
            }
        }
        (columns.iter().map(|column| column.values.values_slice().len()).sum::<usize>() <= TEXT_BYTES_MAX).then_some(())
    })?;
    picks.is_empty().then_some(())
}

/// A slot of the hash table with which a [`Builder`] recognises a value that it has already added.
#[derive(Clone, Copy, Default)]
struct Recent {
    /// The high bits of the value's hash, which avoid a text comparison for most new values.
    check: u32,
    /// The value's code, or 0 if the slot is empty.
    code: u32,
}

/// Builds a dictionary column that may contain a few duplicates. Exact deduplication would cost too much for keys whose
/// values are unique IDs.
struct Builder {
    values: BinaryBuilder,
    codes: Vec<u32>,
    /// Recently added values, indexed by the low bits of the hash.
    recent: Vec<Recent>,
    hasher: DefaultHashBuilder,
}

impl Builder {
    fn new(rows: usize, values_max: usize) -> Builder {
        let mut values = BinaryBuilder::new();
        values.append_null();
        let recent = vec![Recent::default(); values_max.next_power_of_two().min(RECENT_MAX)];
        Builder { values, codes: vec![0; rows], recent, hasher: DefaultHashBuilder::default() }
    }

    fn set(&mut self, row: u32, text: &[u8]) {
        let hash = self.hasher.hash_one(text);
        let check = (hash >> 32) as u32;
        let slot = hash as usize & (self.recent.len() - 1);
        let recent = self.recent[slot];
        if recent.check != check || recent.code == 0 || self.text(recent.code as usize) != text {
            self.recent[slot] = Recent { check, code: self.values.len() as u32 };
            self.values.append_value(text);
        }
        self.codes[row as usize] = self.recent[slot].code;
    }

    fn text(&self, code: usize) -> &[u8] {
        let offsets = self.values.offsets_slice();
        &self.values.values_slice()[offsets[code] as usize..offsets[code + 1] as usize]
    }

    fn finish(mut self) -> Option<Column> {
        Some(Column { values: Arc::new(StringArray::try_from_binary(self.values.finish()).ok()?), codes: self.codes })
    }
}
