//! Takes the values of some keys from the pages of a map.
use super::Fetched;
use super::chunks::{Values, map_texts, next_text, read};
use crate::scan::objects::search::selection::Selection;
use arrow::array::{ArrayBuilder, BinaryBuilder, StringArray};
use bytes::Bytes;
use hashbrown::DefaultHashBuilder;
use metlog_warehouse::search::Column;
use std::hash::BuildHasher;
use std::sync::Arc;

/// Longer columns are decoded a batch at a time instead.
const TEXT_BYTES_MAX: usize = 16 << 20;
/// The values that a column remembers, so as not to repeat them.
const RECENT_MAX: usize = 16 << 10;

/// An entry of a map that has a wanted key.
struct Pick {
    /// From the start of the selection's range.
    row: u32,
    /// Its place in the map.
    entry: u32,
    key: u32,
}

/// A column for each key, which is null in the rows that are not selected.
pub(super) fn find(
    of_keys: Fetched<'_>,
    of_values: Fetched<'_>,
    keys: &[&str],
    selection: &Selection,
) -> Option<Vec<Column>> {
    let picks = pick(of_keys, keys, selection)?;
    let mut columns: Vec<_> = keys.iter().map(|_| Builder::new(selection.bits.len(), picks.len())).collect();
    if !picks.is_empty() {
        take(of_values, &picks, selection.first, &mut columns)?;
    }
    columns.into_iter().map(Builder::finish).collect()
}

/// The first entry of each selected row with each of the keys.
fn pick(parts: Fetched<'_>, keys: &[&str], selection: &Selection) -> Option<Vec<Pick>> {
    let wanted = |page: &[u8]| map_texts(page, |text| keys.iter().position(|key| key.as_bytes() == text));
    let mut picks: Vec<Pick> = Vec::new();
    read(
        parts,
        |dictionary| wanted(dictionary),
        |page| {
            let in_page = if let Values::Plain(texts) = page.values { wanted(texts)? } else { Vec::new() };
            let first = selection.clip(&page.rows).start;
            for row in selection.slice(&page.rows).set_indices().map(|at| first + at) {
                let first_pick = picks.len();
                for (entry, level) in page.levels(row).enumerate() {
                    let Some(place) = page.place(level) else { continue };
                    let key = match page.values {
                        Values::Coded(codes, dictionary) => dictionary.get(codes[place] as usize)?,
                        Values::Plain(_) => in_page.get(place)?,
                    };
                    if let Some(key) = key.map(|key| key as u32)
                        && picks[first_pick..].iter().all(|pick| pick.key != key)
                    {
                        picks.push(Pick { row: (row - selection.first) as u32, entry: entry as u32, key });
                        if picks.len() == first_pick + keys.len() {
                            break;
                        }
                    }
                }
            }
            Some(())
        },
    )?;
    Some(picks)
}

/// Enters the values of the picked entries in their keys' columns.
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
        let (mut rest, mut next_place) = (if let Values::Plain(texts) = page.values { texts } else { &[] }, 0);
        for pick in own {
            let level = page.levels(first_row + pick.row as usize).nth(pick.entry as usize)?;
            let Some(place) = page.place(level) else { continue };
            let text = match page.values {
                Values::Coded(codes, (texts, ranges)) => &texts[ranges.get(codes[place] as usize)?.clone()],
                Values::Plain(_) => {
                    (std::mem::replace(&mut next_place, place + 1)..place)
                        .try_for_each(|_| next_text(&mut rest).map(drop))?;
                    next_text(&mut rest)?
                }
            };
            columns[pick.key as usize].set(pick.row, text);
        }
        (columns.iter().map(|column| column.values.values_slice().len()).sum::<usize>() <= TEXT_BYTES_MAX).then_some(())
    })?;
    picks.is_empty().then_some(())
}

/// A column whose dictionary has few repetitions. Having none would cost too much for keys whose values are IDs.
struct Builder {
    values: BinaryBuilder,
    codes: Vec<u32>,
    /// Codes by the hash of their value; 0 for none.
    recent: Vec<u32>,
    hasher: DefaultHashBuilder,
}

impl Builder {
    fn new(rows: usize, values_max: usize) -> Builder {
        let mut values = BinaryBuilder::new();
        values.append_null();
        let recent = vec![0; values_max.next_power_of_two().min(RECENT_MAX)];
        Builder { values, codes: vec![0; rows], recent, hasher: DefaultHashBuilder::default() }
    }

    fn set(&mut self, row: u32, text: &[u8]) {
        let slot = self.hasher.hash_one(text) as usize & (self.recent.len() - 1);
        let (code, offsets) = (self.recent[slot] as usize, self.values.offsets_slice());
        if code == 0 || self.values.values_slice()[offsets[code] as usize..offsets[code + 1] as usize] != *text {
            self.recent[slot] = self.values.len() as u32;
            self.values.append_value(text);
        }
        self.codes[row as usize] = self.recent[slot];
    }

    fn finish(mut self) -> Option<Column> {
        Some(Column { values: Arc::new(StringArray::try_from_binary(self.values.finish()).ok()?), codes: self.codes })
    }
}
