//! Takes what a search needs straight from the pages of a row group: which texts have a substring, and the values of
//! some keys of a map. That costs little more than decompressing them.
//!
//! Only the encodings that metlog writes are understood. Anything else, and any damage, gives `None`: DataFusion then
//! decodes the row group, or reports why it cannot.
use crate::scan::map_values::pages;
use arrow::array::{ArrayBuilder, BinaryBuilder, StringArray};
use bytes::Bytes;
use memchr::memmem::Finder;
use metlog_warehouse::search::Column;
use parquet::basic::{Encoding, Type};
use parquet::column::page::Page;
use parquet::file::metadata::{ColumnChunkMetaData, RowGroupMetaData};

/// Longer columns are decoded a batch at a time instead.
const TEXT_BYTES_MAX: usize = 16 << 20;

/// A column chunk and its bytes.
pub(super) type Chunk<'c> = (&'c ColumnChunkMetaData, Bytes);

/// The chunk of a column of texts, or those of a map's keys and values; none if the column is anything else.
pub(super) fn chunks<'g>(group: &'g RowGroupMetaData, column: &str, is_map: bool) -> Vec<&'g ColumnChunkMetaData> {
    let is_own = |chunk: &&ColumnChunkMetaData| chunk.column_path().parts().first().is_some_and(|name| name == column);
    let chunks: Vec<_> = group.columns().iter().filter(is_own).collect();
    let is_understood = |chunk: &&ColumnChunkMetaData| {
        chunk.column_type() == Type::BYTE_ARRAY && chunk.column_descr().max_rep_level() == i16::from(is_map)
    };
    if chunks.len() == 1 + usize::from(is_map) && chunks.iter().all(is_understood) { chunks } else { Vec::new() }
}

/// For each row, a stand-in for its text: the substring if the text has it, or else the empty text.
pub(super) fn find_substring(groups: Vec<Vec<Chunk<'_>>>, substring: &str) -> Option<Column> {
    const WITHOUT: u32 = 1;
    const WITH: u32 = 2;
    let (finder, mut codes) = (Finder::new(substring), Vec::new());
    for chunk in groups.into_iter().flatten() {
        let mut in_dictionary = Vec::new();
        read(chunk, false, |page| {
            let mut found = Vec::new();
            if let Values::Plain(mut rest) | Values::Dictionary(mut rest) = page.values {
                // The page is searched as a whole. A match that takes in a length belongs to no text.
                let next_match = |bytes: &[u8]| finder.find(bytes).map_or(0, |at| bytes.len() - at);
                let mut left_at_match = next_match(rest);
                while !rest.is_empty() {
                    let text = next_text(&mut rest)?;
                    let mut code = WITHOUT;
                    if left_at_match > rest.len() {
                        code = if finder.find(text).is_some() { WITH } else { WITHOUT };
                        left_at_match = next_match(rest);
                    }
                    found.push(code);
                }
            }
            match page.values {
                Values::Dictionary(_) => in_dictionary = std::mem::take(&mut found),
                Values::Coded(places) => {
                    found = places.iter().map(|at| in_dictionary.get(*at as usize).copied()).collect::<Option<_>>()?
                }
                Values::Plain(_) => (),
            }
            let mut found = found.into_iter();
            for level in page.definitions {
                codes.push(if *level == page.defined { found.next()? } else { 0 });
            }
            Some(())
        })?;
    }
    Some(Column { values: StringArray::from(vec![None, Some(""), Some(substring)]), codes })
}

/// An entry of a map that has a wanted key.
struct Pick {
    /// Its place among the levels of the chunks.
    level: usize,
    row: u32,
    key: u32,
}

/// The values of some keys of a map, given the chunks of its keys and values in each row group.
pub(super) fn find_fields(groups: Vec<Vec<Chunk<'_>>>, keys: &[&str]) -> Option<Vec<Column>> {
    let mut columns: Vec<(BinaryBuilder, Vec<u32>)> = keys.iter().map(|_| Default::default()).collect();
    columns.iter_mut().for_each(|(values, _)| values.append_null());
    let mut rows = 0;
    for chunks in groups {
        let [of_keys, of_values] = <[Chunk<'_>; 2]>::try_from(chunks).ok()?;
        let picks = pick(of_keys, keys, &mut rows)?;
        columns.iter_mut().for_each(|(_, codes)| codes.resize(rows as usize, 0));
        if !picks.is_empty() {
            take(of_values, &picks, &mut columns)?;
        }
    }
    let finish = |(mut values, codes): (BinaryBuilder, Vec<u32>)| {
        Some(Column { values: StringArray::try_from_binary(values.finish()).ok()?, codes })
    };
    columns.into_iter().map(finish).collect()
}

/// The first entry of each row with each of the keys. Adds the chunk's rows to `rows`.
fn pick(chunk: Chunk<'_>, keys: &[&str], rows: &mut u32) -> Option<Vec<Pick>> {
    let (mut picks, mut in_dictionary, mut first_level) = (Vec::new(), Vec::new(), 0);
    let mut last_rows = vec![0; keys.len()];
    read(chunk, true, |page| {
        let mut in_page = Vec::new();
        if let Values::Plain(mut rest) | Values::Dictionary(mut rest) = page.values {
            while !rest.is_empty() {
                let text = next_text(&mut rest)?;
                in_page.push(keys.iter().position(|key| key.as_bytes() == text));
            }
        }
        if let Values::Dictionary(_) = page.values {
            in_dictionary = std::mem::take(&mut in_page);
        }
        let (mut value, mut row) = (0, *rows);
        for (level, (repetition, definition)) in page.repetitions.iter().zip(page.definitions).enumerate() {
            row += u32::from(*repetition == 0);
            if *definition != page.defined {
                continue;
            }
            let key = match page.values {
                Values::Coded(places) => in_dictionary.get(*places.get(value)? as usize)?,
                _ => in_page.get(value)?,
            };
            value += 1;
            if let Some(key) = *key
                && std::mem::replace(&mut last_rows[key], row) != row
            {
                picks.push(Pick { level: first_level + level, row: row - 1, key: key as u32 });
            }
        }
        (*rows, first_level) = (row, first_level + page.definitions.len());
        Some(())
    })?;
    Some(picks)
}

/// Enters the values of the picked entries in their keys' columns.
fn take(chunk: Chunk<'_>, mut picks: &[Pick], columns: &mut [(BinaryBuilder, Vec<u32>)]) -> Option<()> {
    // The dictionary is shared by all keys, and a column gets only the values of its own.
    let (mut dictionary, mut known) = (Vec::<Bytes>::new(), Vec::new());
    let mut first_level = 0;
    read(chunk, false, |page| {
        let (mut rest, places): (&[u8], _) = match page.values {
            Values::Dictionary(mut rest) => {
                while !rest.is_empty() {
                    dictionary.push(page.bytes.slice_ref(next_text(&mut rest)?));
                }
                known = vec![0; dictionary.len() * columns.len()];
                return Some(());
            }
            Values::Plain(bytes) => (bytes, None),
            Values::Coded(places) => (&[], Some(places)),
        };
        let own;
        (own, picks) = picks.split_at(picks.partition_point(|pick| pick.level < first_level + page.definitions.len()));
        let (mut next_level, mut value, keys) = (0, 0, columns.len());
        for pick in own {
            let level = pick.level - first_level;
            let skipped = page.definitions[next_level..level].iter().filter(|it| **it == page.defined).count();
            if places.is_none() {
                (0..skipped).try_for_each(|_| next_text(&mut rest).map(drop))?;
            }
            (next_level, value) = (level + 1, value + skipped);
            if page.definitions[level] != page.defined {
                continue;
            }
            let (values, codes) = &mut columns[pick.key as usize];
            let mut add = |text: &[u8]| {
                values.append_value(text);
                values.len() as u32 - 1
            };
            codes[pick.row as usize] = match places {
                None => add(next_text(&mut rest)?),
                Some(places) => {
                    let place = *places.get(value)? as usize;
                    let code = known.get_mut(place * keys + pick.key as usize)?;
                    if *code == 0 {
                        *code = add(&dictionary[place]);
                    }
                    *code
                }
            };
            value += 1;
        }
        first_level += page.definitions.len();
        (columns.iter().map(|(values, _)| values.values_slice().len()).sum::<usize>() <= TEXT_BYTES_MAX).then_some(())
    })?;
    picks.is_empty().then_some(())
}

/// A decompressed page. One of a dictionary has no levels.
struct Decoded<'p> {
    bytes: &'p Bytes,
    /// 0 where a row starts. Empty unless requested.
    repetitions: &'p [u32],
    /// `defined` where there is a value.
    definitions: &'p [u32],
    defined: u32,
    values: Values<'p>,
}

#[derive(Clone, Copy)]
enum Values<'p> {
    Dictionary(&'p [u8]),
    Plain(&'p [u8]),
    /// Places in the dictionary.
    Coded(&'p [u32]),
}

fn read(chunk: Chunk<'_>, needs_rows: bool, mut visit: impl FnMut(Decoded<'_>) -> Option<()>) -> Option<()> {
    let column = chunk.0.column_descr();
    let (repeated, defined) = (column.max_rep_level() as u32, column.max_def_level() as u32);
    let (mut repetitions, mut definitions, mut places) = (Vec::new(), Vec::new(), Vec::new());
    let mut levels_left = usize::try_from(chunk.0.num_values()).ok()?;
    for page in pages(chunk.0, chunk.1).ok()? {
        let page = page.ok()?;
        let (bytes, count) = (page.buffer(), page.num_values() as usize);
        let mut rest = &bytes[..];
        match &page {
            Page::DictionaryPage { encoding: Encoding::PLAIN, .. } => {
                visit(Decoded {
                    bytes,
                    repetitions: &[],
                    definitions: &[],
                    defined,
                    values: Values::Dictionary(rest),
                })?;
                continue;
            }
            Page::DataPage { def_level_encoding: Encoding::RLE, rep_level_encoding: Encoding::RLE, .. } => (),
            _ => return None,
        }
        levels_left = levels_left.checked_sub(count)?;
        for (levels, max, count) in
            [(&mut repetitions, repeated, if needs_rows { count } else { 0 }), (&mut definitions, defined, count)]
        {
            // Levels are stored like a text, or not at all if they can only be 0.
            let encoded = if max > 0 { next_text(&mut rest)? } else { &[] };
            unpack(encoded, u32::BITS - max.leading_zeros(), count, levels)?;
        }
        let values = match page.encoding() {
            Encoding::PLAIN => Values::Plain(rest),
            Encoding::RLE_DICTIONARY => {
                let (width, encoded) = rest.split_first()?;
                unpack(encoded, (*width).into(), definitions.iter().filter(|it| **it == defined).count(), &mut places)?;
                Values::Coded(&places)
            }
            _ => return None,
        };
        visit(Decoded { bytes, repetitions: &repetitions, definitions: &definitions, defined, values })?;
    }
    (levels_left == 0).then_some(())
}

/// Takes a length and that many bytes.
fn next_text<'b>(bytes: &mut &'b [u8]) -> Option<&'b [u8]> {
    let (length, rest) = bytes.split_first_chunk()?;
    let text;
    (text, *bytes) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    Some(text)
}

/// Replaces `numbers` with `count` numbers of `width` bits, from Parquet's hybrid of runs and packed bits.
fn unpack(mut bytes: &[u8], width: u32, count: usize, numbers: &mut Vec<u32>) -> Option<()> {
    let word = |bytes: &[u8]| match bytes.first_chunk() {
        Some(word) => u64::from_le_bytes(*word),
        None => bytes.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte)),
    };
    let (mask, width) = (1_u64.checked_shl(width).filter(|_| width <= u32::BITS)? - 1, width as usize);
    numbers.clear();
    if width == 0 {
        numbers.resize(count, 0);
    }
    while numbers.len() < count {
        let header_bytes = bytes.iter().take(5).position(|byte| byte & 0x80 == 0)? + 1;
        let header = bytes[..header_bytes].iter().rev().fold(0, |header, byte| header << 7 | usize::from(byte & 0x7f));
        let (rest, length, left) = (&bytes[header_bytes..], header >> 1, count - numbers.len());
        if header & 1 == 0 {
            numbers.extend(std::iter::repeat_n((word(rest) & mask) as u32, length.min(left)));
            bytes = rest.get(width.div_ceil(8)..)?;
        } else {
            let packed = (8 * length).min(left);
            rest.get(..(packed * width).div_ceil(8))?;
            let number = |bit: usize| (word(&rest[bit / 8..]) >> (bit % 8) & mask) as u32;
            numbers.extend((0..packed).map(|at| number(at * width)));
            bytes = rest.get(length * width..).unwrap_or_default();
        }
    }
    Some(())
}
