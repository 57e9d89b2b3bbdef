//! Chooses the pages of a column that hold selected rows, and decodes Parquet's repetition and definition levels.
//!
//! A page has one slot, here called a *level*, for each value, null, and empty map or list. For each slot, Parquet
//! stores two numbers: the *repetition level* says whether the slot begins a row, and the *definition level* whether it
//! has a value. These are decoded into `starts` and `places`. For three rows of a list column:
//!
//! ```text
//! rows     [a, b]   []          [c]
//! starts   0        2           3    (4)     the first level of each row, then the number of levels
//! places   0  1     UNDEFINED   2            the index of each level's value
//! ```
use crate::scan::map_values::{PageExtent, dictionary_and_data, page_rows};
use crate::scan::objects::search::selection::{Selection, groups};
use crate::scan::page_reader::pages;
use bytes::Bytes;
use metlog_catalog::search::hybrid;
use parquet::basic::Encoding;
use parquet::column::page::Page as StoredPage;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData};
use std::ops::Range;

/// Marks a level whose value is null.
const NULL: u32 = u32::MAX;
/// Marks a level with definition level 0, such as an empty list.
const UNDEFINED: u32 = NULL - 1;

/// Consecutive pages of a column chunk, which holds one column of one row group.
pub(super) struct PageRun<'f> {
    pub(super) chunk: &'f ColumnChunkMetaData,
    /// The rows that the pages cover, or `None` for the dictionary page, which comes before the chunk's other parts.
    pub(super) rows: Option<Range<usize>>,
    pub(super) bytes: Range<u64>,
}

/// Returns the parts of a leaf that hold the selected rows. Without Parquet's page index, which says where each page
/// is, the parts are whole chunks.
pub(super) fn parts<'f>(footer: &'f ParquetMetaData, leaf: usize, selection: &Selection) -> Option<Vec<PageRun<'f>>> {
    let mut parts: Vec<PageRun<'f>> = Vec::new();
    for (at, (group, rows)) in groups(footer).enumerate().filter(|(_, (_, rows))| selection.has_any(rows)) {
        let chunk = group.columns().get(leaf)?;
        let [dictionary, data] = dictionary_and_data(chunk);
        parts.extend((!dictionary.is_empty()).then_some(PageRun { chunk, rows: None, bytes: dictionary }));
        let first_part = parts.len();
        let pages =
            page_rows(footer, at, leaf).unwrap_or_else(|| vec![PageExtent { rows: 0..rows.len(), bytes: data }]);
        for PageExtent { rows: of_page, bytes } in pages {
            let rows = rows.start + of_page.start..rows.start + of_page.end;
            match parts[first_part..].last_mut() {
                _ if !selection.has_any(&rows) => (),
                Some(PageRun { rows: Some(last), bytes: last_bytes, .. }) if last_bytes.end == bytes.start => {
                    last.end = rows.end;
                    last_bytes.end = bytes.end;
                }
                _ => parts.push(PageRun { chunk, rows: Some(rows), bytes }),
            }
        }
    }
    Some(parts)
}

/// A decompressed data page.
pub(super) struct Page<'p, D> {
    pub(super) rows: Range<usize>,
    /// The first level of each row, followed by the number of levels. Empty if each row has exactly one level.
    starts: &'p [u32],
    /// For each level, the index of the level's value. Empty if every level has a value.
    places: &'p [u32],
    pub(super) values: Values<'p, D>,
}

pub(super) enum Values<'p, D> {
    Plain(&'p [u8]),
    /// Each value's index in the dictionary, and the dictionary as the `of_dictionary` argument of [`read`] has
    /// converted it.
    Coded(&'p [u32], &'p D),
}

impl<D> Page<'_, D> {
    /// Returns the levels of a row of this page. The column must hold maps or lists.
    pub(super) fn levels(&self, row: usize) -> Range<usize> {
        let at = row - self.rows.start;
        self.starts[at] as usize..self.starts[at + 1] as usize
    }

    /// Returns the index of a level's value among the page's values, or `None` if the level has no value.
    pub(super) fn place(&self, level: usize) -> Option<usize> {
        match self.places.get(level) {
            None => Some(level),
            Some(&(NULL | UNDEFINED)) => None,
            Some(place) => Some(*place as usize),
        }
    }

    /// True if a level is an empty list, in a column of lists that cannot be null.
    pub(super) fn is_empty_list(&self, level: usize) -> bool {
        self.places.get(level) == Some(&UNDEFINED)
    }
}

/// What a function has returned for each text of a page.
pub(super) struct Mapped<'p, T> {
    /// One result for each text of the page, or of the dictionary if the page has `codes`.
    results: &'p [T],
    codes: Option<&'p [u32]>,
}

impl<T: Copy> Mapped<'_, T> {
    /// Returns the result for the value with this index in the page, or `None` if the function has returned none.
    pub(super) fn get(&self, place: usize) -> Option<T> {
        self.results.get(self.codes.map_or(place, |codes| codes[place] as usize)).copied()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.results.is_empty()
    }
}

/// Like [`read`], for a caller that treats the texts of a dictionary and those of a plain page alike. `of_texts` maps
/// the plain-encoded texts of either to one result each.
pub(super) fn read_mapped<T>(
    parts: Vec<(PageRun<'_>, Bytes)>,
    of_texts: impl Fn(&[u8]) -> Option<Vec<T>>,
    mut visit: impl FnMut(&Page<'_, Vec<T>>, Mapped<'_, T>) -> Option<()>,
) -> Option<()> {
    let of_dictionary = |dictionary: &Bytes| of_texts(dictionary);
    read(parts, of_dictionary, |page| match page.values {
        Values::Plain(texts) => visit(&page, Mapped { results: of_texts(texts)?.as_slice(), codes: None }),
        Values::Coded(codes, results) => visit(&page, Mapped { results: results.as_slice(), codes: Some(codes) }),
    })
}

/// Calls `visit` for each data page in `parts`. A dictionary is decompressed, and passed to `of_dictionary`, only when
/// a page refers to the dictionary.
pub(super) fn read<D>(
    parts: Vec<(PageRun<'_>, Bytes)>,
    mut of_dictionary: impl FnMut(&Bytes) -> Option<D>,
    mut visit: impl FnMut(Page<'_, D>) -> Option<()>,
) -> Option<()> {
    let mut starts = Vec::new();
    let mut places = Vec::new();
    let mut codes = Vec::new();
    for of_chunk in parts.chunk_by(|(one, _), (two, _)| std::ptr::eq(one.chunk, two.chunk)) {
        let chunk = of_chunk[0].0.chunk;
        let mut dictionary = None;
        let is_repeated = chunk.column_descr().max_rep_level() > 0;
        let defined = chunk.column_descr().max_def_level() as u32;
        let width = (u32::BITS - defined.leading_zeros()) as usize;
        for (rows, bytes) in of_chunk.iter().filter_map(|(part, bytes)| Some((part.rows.as_ref()?, bytes))) {
            let mut row = rows.start;
            for page in pages(chunk, bytes.clone()).ok()? {
                let page = page.ok()?;
                let StoredPage::DataPage {
                    def_level_encoding: Encoding::RLE, rep_level_encoding: Encoding::RLE, ..
                } = page
                else {
                    return None;
                };
                let mut rest = &page.buffer()[..];
                let levels = page.num_values() as usize;
                // Check the count, so that a damaged page header cannot cause a huge allocation.
                (levels as i64 <= chunk.num_values()).then_some(())?;
                // The repetition levels and the definition levels each have a length prefix, so `next_text` can read
                // them. Parquet omits either kind if it is always 0 in this column.
                if is_repeated {
                    hybrid::find_zeros(next_text(&mut rest)?, levels, &mut starts)?;
                    starts.push(levels as u32);
                    (starts[0] == 0).then_some(())?;
                }
                let definitions = if defined > 0 { next_text(&mut rest)? } else { &[] };
                let count = find_places(definitions, width, levels, defined, &mut places)?;
                let values = match page.encoding() {
                    Encoding::PLAIN => Values::Plain(rest),
                    Encoding::RLE_DICTIONARY => {
                        let (width, encoded) = rest.split_first()?;
                        hybrid::unpack(encoded, (*width).into(), count, &mut codes)?;
                        if dictionary.is_none() {
                            dictionary = of_dictionary(&decompress_dictionary(&of_chunk[0])?);
                        }
                        Values::Coded(&codes, dictionary.as_ref()?)
                    }
                    _ => return None,
                };
                let first = row;
                row += if is_repeated { starts.len() - 1 } else { levels };
                visit(Page { rows: first..row, starts: &starts, places: &places, values })?;
            }
            (row == rows.end).then_some(())?;
        }
    }
    Some(())
}

pub(super) fn decompress_dictionary((part, bytes): &(PageRun<'_>, Bytes)) -> Option<Bytes> {
    match pages(part.chunk, bytes.clone()).ok()?.next()?.ok()? {
        StoredPage::DictionaryPage { encoding: Encoding::PLAIN, buf, .. } => Some(buf),
        _ => None,
    }
}

/// Decodes definition levels into `places`, in the form that [`Page`] uses. Returns the number of values.
fn find_places(definitions: &[u8], width: usize, levels: usize, defined: u32, places: &mut Vec<u32>) -> Option<usize> {
    places.clear();
    if hybrid::repeats(definitions, width, levels, defined)? {
        return Some(levels);
    }
    hybrid::unpack(definitions, width, levels, places)?;
    let mut count = 0;
    for place in places {
        let has_value = *place == defined;
        let missing = if *place == 0 { UNDEFINED } else { NULL };
        *place = if has_value { count } else { missing };
        count += u32::from(has_value);
    }
    Some(count as usize)
}

/// Reads one plain-encoded text, a 4-byte length followed by that many bytes, and advances `bytes`.
pub(super) fn next_text<'b>(bytes: &mut &'b [u8]) -> Option<&'b [u8]> {
    let (length, rest) = bytes.split_first_chunk()?;
    let text;
    (text, *bytes) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    Some(text)
}

/// Applies `of_text` to each text of a plain-encoded page. Returns `None` if the page is malformed.
pub(crate) fn map_texts<'b, T>(mut bytes: &'b [u8], mut of_text: impl FnMut(&'b [u8]) -> T) -> Option<Vec<T>> {
    let mut all = Vec::new();
    while !bytes.is_empty() {
        all.push(of_text(next_text(&mut bytes)?));
    }
    Some(all)
}
