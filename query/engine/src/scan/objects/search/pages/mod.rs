//! Loads the inputs of a search straight from the Parquet pages that hold the selected rows.
//!
//! An input is returned as a dictionary with codes.
//!
//! For example, to test `payload like '%refused%'`, each decompressed page is searched for `refused` as one buffer, and
//! no array of texts is built. Reading pages in this way costs little more than decompressing them. [`Request`] lists
//! what else can be read like this.
//!
//! Only the encodings that metlog writes are understood. Another encoding, or a damaged page, gives `None`. DataFusion
//! then decodes the rows, or reports the error.
mod chunks;
mod fields;
mod lists;
pub(super) mod words;

pub(crate) use chunks::map_texts;

use super::condition::{Input, TOKENS};
use super::selection::Selection;
use crate::scan::predicate::pattern::Needle;
use arrow::array::{ArrayBuilder, ArrayRef, BinaryBuilder, BooleanArray, Int32Builder, StringArray};
use bytes::Bytes;
use chunks::{Page, PageRun, Values, decompress_dictionary, next_text, read, read_mapped};
use fields::Wanted;
use memchr::memmem::Finder;
use metlog_catalog::search::Column;
use parquet::arrow::async_reader::AsyncFileReader;
use parquet::basic::{ConvertedType, Encoding, Type};
use parquet::errors::Result;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData};
use parquet::schema::types::ColumnDescriptor;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// The dictionary code that `find_substring` gives to a text that lacks the substring.
pub(super) const WITHOUT_SUBSTRING: u32 = 1;

/// The maximum Parquet definition level of a non-nullable list with nullable items. Level 0 is an empty list, 1 a null
/// item, and 2 an item with a value.
const LIST_DEFINITIONS: i16 = 2;

/// The fetched pages of one leaf column, as runs of consecutive pages with their bytes. Parquet stores a map as two
/// leaf columns, the keys and the values, and a list or a plain column as one.
type Fetched<'f> = Vec<(PageRun<'f>, Bytes)>;

/// What to take from the pages of a column.
pub(super) enum Request<'i> {
    /// Some fields of a map.
    Fields(Wanted<'i>),
    /// For each row, whether the map has this value under any key.
    Value(&'i str),
    /// For each row, whether the text contains this substring.
    Substring(&'i Needle),
    /// The dictionary and codes of a column of texts, or of 32-bit integers if `is_text` is false.
    Labels { is_text: bool },
    /// The dictionary and codes of a column of text lists.
    Lists,
}

impl<'i> Request<'i> {
    /// Returns the request for one input, or for several fields of one map. Returns `None` if the inputs cannot be read
    /// from pages.
    pub(super) fn for_inputs(inputs: &[&'i Input]) -> Option<Request<'i>> {
        let key = |input: &&'i Input| if let Input::Field { key, .. } = input { Some(key.as_str()) } else { None };
        match inputs {
            [Input::Text { needle, .. }] => needle.as_ref().map(Request::Substring),
            [Input::Exceptions { .. }] => Some(Request::Fields(Wanted::Exceptions)),
            [Input::HasValue { value, .. }] => Some(Request::Value(value)),
            [Input::Label { column, .. }] if column == TOKENS => Some(Request::Lists),
            [Input::Label { is_text, .. }] => Some(Request::Labels { is_text: *is_text }),
            _ => inputs.iter().map(key).collect::<Option<_>>().map(|keys| Request::Fields(Wanted::Keys(keys))),
        }
    }
}

/// Loads what `request` asks of `column`. The result has one dictionary with codes, or one for each requested field.
/// The values are correct only for selected rows.
pub(super) async fn load(
    file: &mut impl AsyncFileReader,
    footer: &ParquetMetaData,
    column: &str,
    request: &Request<'_>,
    selection: &Selection,
) -> Result<Option<Vec<Column>>> {
    let Some(mut parts) = parts(footer, column, request, selection) else { return Ok(None) };
    if let Request::Value(_) = request {
        // The first leaf of a map holds the keys, which this request does not need.
        parts.remove(0);
    }
    let ranges = parts.iter().flatten().map(|part| part.bytes.clone()).collect();
    let mut bytes = file.get_byte_ranges(ranges).await?.into_iter();
    let mut leaves = parts.into_iter().map(|parts| parts.into_iter().zip(&mut bytes).collect::<Fetched<'_>>());
    let first = leaves.next().unwrap_or_default();
    let second = leaves.next().unwrap_or_default();
    Ok(match request {
        Request::Fields(wanted) => fields::find(first, second, wanted, selection),
        Request::Value(value) => find_value(first, value, selection).map(|it| vec![it]),
        Request::Substring(needle) => find_substring(first, needle, selection).map(|it| vec![it]),
        Request::Labels { is_text } => find_labels(first, *is_text, selection).map(|it| vec![it]),
        Request::Lists => lists::find(first, selection).map(|it| vec![it]),
    })
}

/// Returns the keys of a map in the row groups that have selected rows, or `None` if some keys are not in a dictionary.
pub(super) async fn keys(
    file: &mut impl AsyncFileReader,
    footer: &ParquetMetaData,
    column: &str,
    selection: &Selection,
) -> Result<Option<BTreeSet<String>>> {
    let of_map = parts(footer, column, &Request::Fields(Wanted::Exceptions), selection);
    let Some(mut parts) = of_map.and_then(|leaves| leaves.into_iter().next()) else { return Ok(None) };
    parts.dedup_by(|later, first| std::ptr::eq(later.chunk, first.chunk));
    let is_all_coded = |part: &PageRun<'_>| {
        part.chunk.page_encoding_stats_mask().is_some_and(|it| it.is_only(Encoding::RLE_DICTIONARY))
    };
    if !parts.iter().all(|part| part.rows.is_none() && is_all_coded(part)) {
        return Ok(None);
    }
    let bytes = file.get_byte_ranges(parts.iter().map(|part| part.bytes.clone()).collect()).await?;
    let keys = |part: (PageRun<'_>, Bytes)| {
        map_texts(&decompress_dictionary(&part)?, |key| String::from_utf8_lossy(key).into_owned())
    };
    let keys: Option<Vec<_>> = parts.into_iter().zip(bytes).map(keys).collect();
    Ok(keys.map(|keys| keys.into_iter().flatten().collect()))
}

/// Returns the parts to fetch for each leaf of a column. A map has two leaves: keys, then values.
fn parts<'f>(
    footer: &'f ParquetMetaData,
    column: &str,
    request: &Request<'_>,
    selection: &Selection,
) -> Option<Vec<Vec<PageRun<'f>>>> {
    let is_map = matches!(request, Request::Fields(_) | Request::Value(_));
    let is_list = matches!(request, Request::Lists);
    let physical = if let Request::Labels { is_text: false } = request { Type::INT32 } else { Type::BYTE_ARRAY };
    let is_understood = |leaf: &ColumnDescriptor| {
        leaf.physical_type() == physical
            && leaf.max_rep_level() == i16::from(is_map || is_list)
            && (!is_list || leaf.max_def_level() == LIST_DEFINITIONS)
            && matches!(leaf.converted_type(), ConvertedType::NONE | ConvertedType::UTF8 | ConvertedType::INT_32)
    };
    let leaves = footer.file_metadata().schema_descr().columns().iter().enumerate();
    let leaves = leaves.filter(|(_, leaf)| leaf.path().parts().first().is_some_and(|name| name == column));
    let of_leaf = |(at, leaf): (usize, &Arc<ColumnDescriptor>)| {
        is_understood(leaf).then(|| chunks::parts(footer, at, selection)).flatten()
    };
    let parts: Vec<_> = leaves.map(of_leaf).collect::<Option<_>>()?;
    let may_be_coded = |chunk: &ColumnChunkMetaData| {
        chunk.page_encoding_stats_mask().is_none_or(|mask| mask.is_only(Encoding::RLE_DICTIONARY))
    };
    let needs_codes = matches!(request, Request::Labels { .. } | Request::Lists);
    let is_usable = !needs_codes || parts.iter().flatten().all(|it| may_be_coded(it.chunk));
    (is_usable && parts.len() == 1 + usize::from(is_map)).then_some(parts)
}

/// Sets the codes of a page's rows in a column that is neither a map nor a list. `code` maps the index of a value in
/// the page to a code, and nulls get code 0.
fn set_codes<D>(codes: &mut [u32], selection: &Selection, page: &Page<'_, D>, code: impl Fn(usize) -> u32) {
    let rows = selection.clip(&page.rows);
    let own = &mut codes[rows.start - selection.first..rows.end - selection.first];
    for (level, slot) in (rows.start.saturating_sub(page.rows.start)..).zip(own) {
        *slot = page.place(level).map_or(0, &code);
    }
}

/// Searches each row's text for a substring. In the result, a text is replaced by the substring if it contains it, and
/// otherwise by the empty text. A condition that searches for the substring gives the same outcome on these.
fn find_substring(parts: Fetched<'_>, needle: &Needle, selection: &Selection) -> Option<Column> {
    let finder = Finder::new(&needle.text);
    let regex = if needle.ignores_case { Some(needle.regex(false)?) } else { None };
    let at_start = if needle.starts_word { Some(needle.regex(true)?) } else { None };
    let find = |bytes: &[u8]| match &regex {
        Some(regex) => regex.find(bytes).map(|found| found.range()),
        None => finder.find(bytes).map(|at| at..at + needle.text.len()),
    };
    let matches = |page: &[u8]| matches(page, find, |text| at_start.as_ref().is_none_or(|it| it.is_match(text)));
    let mut codes = vec![0; selection.bits.len()];
    read_mapped(parts, matches, |page, matches| {
        let code = |place: usize| WITHOUT_SUBSTRING + u32::from(matches.get(place) == Some(true));
        set_codes(&mut codes, selection, page, code);
        Some(())
    })?;
    Some(Column { values: Arc::new(StringArray::from(vec![None, Some(""), Some(needle.text.as_str())])), codes })
}

/// Returns, for each text of a plain-encoded page, whether `find` matches and `passes` is true.
///
/// Such a page is a sequence of texts, each after a 4-byte length. `find` searches the page as one buffer, and each
/// match is then traced to its text. The texts after the last match get no entry, and count as not matching.
fn matches(
    page: &[u8],
    find: impl Fn(&[u8]) -> Option<Range<usize>>,
    passes: impl Fn(&[u8]) -> bool,
) -> Option<Vec<bool>> {
    let mut matches = Vec::new();
    let mut rest = page;
    while let Some(found) = find(rest) {
        let left_at_match = rest.len() - found.start;
        let mut text = next_text(&mut rest)?;
        while rest.len() >= left_at_match {
            matches.push(false);
            text = next_text(&mut rest)?;
        }
        // A match that overlaps a length prefix is false. The text may still have a real match, so it is then searched
        // alone.
        let is_within = (found.len()..=text.len()).contains(&(left_at_match - rest.len()));
        matches.push((is_within || find(text).is_some()) && passes(text));
    }
    Some(matches)
}

/// Returns, for each row, whether the map contains `value`.
fn find_value(parts: Fetched<'_>, value: &str, selection: &Selection) -> Option<Column> {
    // Searching with the length prefix avoids matches inside longer values.
    let stored = [&(value.len() as u32).to_le_bytes(), value.as_bytes()].concat();
    let finder = Finder::new(&stored);
    let mut codes = vec![0; selection.bits.len()];
    let equal = |page: &[u8]| match finder.find(page) {
        Some(_) => map_texts(page, |text| text == value.as_bytes()),
        None => Some(Vec::new()),
    };
    read_mapped(parts, equal, |page, equal| {
        let is_equal = |place: usize| equal.get(place) == Some(true);
        for row in if equal.is_empty() { 0..0 } else { selection.clip(&page.rows) } {
            let mut places = page.levels(row).filter_map(|level| page.place(level));
            codes[row - selection.first] = u32::from(places.any(is_equal));
        }
        Some(())
    })?;
    Some(Column { values: Arc::new(BooleanArray::from(vec![false, true])), codes })
}

/// Returns the dictionary and codes of a column, or `None` if any page is not dictionary-encoded.
fn find_labels(parts: Fetched<'_>, is_text: bool, selection: &Selection) -> Option<Column> {
    let mut texts = BinaryBuilder::new();
    let mut numbers = Int32Builder::new();
    let mut codes = vec![0; selection.bits.len()];
    texts.append_null();
    numbers.append_null();
    let of_dictionary = |page: &Bytes| {
        let first = texts.len().max(numbers.len());
        match is_text {
            true => drop(map_texts(page, |text| texts.append_value(text))?),
            false => numbers.extend(page.as_chunks().0.iter().map(|bytes| Some(i32::from_le_bytes(*bytes)))),
        }
        Some(first as u32..texts.len().max(numbers.len()) as u32)
    };
    read(parts, of_dictionary, |page| {
        let Values::Coded(coded, own) = page.values else { return None };
        ((coded.iter().copied().fold(0, u32::max) as usize) < own.len()).then_some(())?;
        set_codes(&mut codes, selection, &page, |place| own.start + coded[place]);
        Some(())
    })?;
    let values: ArrayRef =
        if is_text { Arc::new(StringArray::try_from_binary(texts.finish()).ok()?) } else { Arc::new(numbers.finish()) };
    Some(Column { values, codes })
}
