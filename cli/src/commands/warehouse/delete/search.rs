//! Finds texts anywhere in rows: in any column, and at any depth of its maps, lists and structs.
//!
//! An occurrence is *whole* unless it is part of a longer word or ID. Letters, digits and `_` continue one. So does a
//! `-` between them, and a `.` or `:` if the text that is searched for has one too:
//!
//! | text | whole in | not whole in |
//! |---|---|---|
//! | `u-17` | `user=u-17,`, `/users/u-17.json` | `u-170`, `menu-17`, `u-17-b` |
//! | `ann@example.org` | `to ann@example.org.` | `jo.ann@example.org`, `ann@example.org.uk` |
//!
//! A text is also found as a URL has it, as in `ann%40example.org`. Case matters, except in a text with `@`: people
//! type their addresses either way, whereas two IDs may differ only in case.
use aho_corasick::{AhoCorasick, BuildError};
use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::DataType;
use metlog_model::colours::ends_in_colour;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::collections::BTreeSet;
use std::ops::Range;

/// The characters that a URL encodes.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Searches for several texts at once.
pub(super) struct Search {
    /// Finds the spellings, in either case.
    automaton: AhoCorasick,
    spellings: Vec<Spelling>,
}

/// One way to write a text.
struct Spelling {
    written: String,
    /// The index of the text.
    text: usize,
    ignores_case: bool,
}

impl Search {
    pub(super) fn new<'t>(texts: impl IntoIterator<Item = &'t str>) -> Result<Search, BuildError> {
        let mut spellings = Vec::new();
        for (index, text) in texts.into_iter().enumerate() {
            let encoded = utf8_percent_encode(text, ENCODED).to_string();
            let all = BTreeSet::from([text.to_owned(), encoded.replace("%20", "+"), encoded]);
            let ignores_case = text.contains('@');
            spellings.extend(all.into_iter().map(|written| Spelling { written, text: index, ignores_case }));
        }

        let patterns = spellings.iter().map(|spelling| &spelling.written);
        let automaton = AhoCorasick::builder().ascii_case_insensitive(true).build(patterns)?;
        Ok(Search { automaton, spellings })
    }

    /// True if `value` has one of the texts, whether whole or not.
    pub(super) fn is_substring_of(&self, value: &str) -> bool {
        self.occurrences(value).next().is_some()
    }

    /// Returns the index of the text for each whole occurrence in `value`.
    pub(super) fn whole_in(&self, value: &str) -> impl Iterator<Item = usize> {
        self.occurrences(value).filter_map(move |(text, range)| is_whole(value, range).then_some(text))
    }

    /// Returns the index of the text and the place of each occurrence in `value`.
    fn occurrences(&self, value: &str) -> impl Iterator<Item = (usize, Range<usize>)> {
        self.automaton.find_overlapping_iter(value).filter_map(move |found| {
            let spelling = &self.spellings[found.pattern().as_usize()];
            (spelling.ignores_case || value[found.range()] == spelling.written).then(|| (spelling.text, found.range()))
        })
    }
}

fn is_whole(value: &str, range: Range<usize>) -> bool {
    let (before, text, after) = (&value[..range.start], &value[range.clone()], &value[range.end..]);
    let has_prefix = text.starts_with(is_word_character) && continues(text, without_escape(before).chars().rev());
    let has_suffix = text.ends_with(is_word_character) && continues(text, after.chars());
    !has_prefix && !has_suffix
}

/// True if the characters next to `text`, nearest first, belong to the same word or ID.
fn continues(text: &str, mut neighbours: impl Iterator<Item = char>) -> bool {
    match neighbours.next() {
        Some(joiner) if joiner == '-' || (matches!(joiner, '.' | ':') && text.contains(joiner)) => {
            neighbours.next().is_some_and(is_word_character)
        }
        next => next.is_some_and(is_word_character),
    }
}

/// Returns nothing if `before` ends in an escaped separator, such as `\n`, `%3D` or `\u003c`, or in a colour code. Their
/// last character is no part of a word.
fn without_escape(before: &str) -> &str {
    let is_hex = |digits: &[u8]| digits.iter().all(u8::is_ascii_hexdigit);
    let is_escape = match before.as_bytes() {
        [.., b'\\', b'n' | b'r' | b't'] => true,
        [.., b'%', high, low] | [.., b'\\', b'x', high, low] => is_hex(&[*high, *low]),
        [.., b'\\', b'u', b'0', b'0', high, low] => is_hex(&[*high, *low]),
        _ => ends_in_colour(before),
    };
    if is_escape { "" } else { before }
}

/// Thai, Chinese, Japanese and Korean put no space around an ID, so their letters do not count.
fn is_word_character(character: char) -> bool {
    let is_unspaced = matches!(character, '\u{e00}'..='\u{eff}' | '\u{2e80}'..='\u{d7af}');
    character == '_' || (character.is_alphanumeric() && !is_unspaced)
}

/// True for each row with a key or value that `predicate` accepts. The predicate gets every text. Numbers and times are
/// not searched, but the values of fields and attributes are all stored as text.
pub(super) fn rows_with(rows: &RecordBatch, predicate: &mut dyn FnMut(&str) -> bool) -> BooleanBuffer {
    in_any(rows.columns(), rows.num_rows(), predicate)
}

fn in_any(columns: &[ArrayRef], length: usize, predicate: &mut dyn FnMut(&str) -> bool) -> BooleanBuffer {
    columns.iter().fold(BooleanBuffer::new_unset(length), |found, column| &found | &in_column(column, predicate))
}

pub(super) fn in_column(column: &dyn Array, predicate: &mut dyn FnMut(&str) -> bool) -> BooleanBuffer {
    let (items, offsets): (&dyn Array, &[i32]) = match column.data_type() {
        DataType::Utf8 => return column.as_string::<i32>().iter().map(|it| it.is_some_and(&mut *predicate)).collect(),
        DataType::Struct(_) => return in_any(column.as_struct().columns(), column.len(), predicate),
        DataType::List(_) => (column.as_list::<i32>().values(), column.as_list::<i32>().value_offsets()),
        DataType::Map(..) => (column.as_map().entries(), column.as_map().value_offsets()),
        _ => return BooleanBuffer::new_unset(column.len()),
    };
    let found = in_column(items, predicate);
    offsets.windows(2).map(|ends| (ends[0]..ends[1]).any(|item| found.value(item as usize))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_found_however_it_is_escaped_and_an_address_in_any_case() {
        let search = Search::new(["ann@example.org", "u-17", "Ann Lee"]).unwrap();
        for (value, expected) in [
            ("/a?email=ann%40example.org&b", Some(0)),
            ("to Ann@Example.ORG", Some(0)),
            (r"\u003cann@example.org\u003e", Some(0)),
            (r"\x22u-17\x22", Some(1)),
            ("\u{1b}[1;31mu-17\u{1b}[0m", Some(1)),
            ("\u{1b}[01;31m\u{1b}[Ku-17\u{1b}[m\u{1b}[K", Some(1)),
            (r"\u001b[38:5:196mu-17", Some(1)),
            ("name=Ann+Lee", Some(2)),
            ("/Ann%20Lee", Some(2)),
            ("jo.ann%40example.org", None),
            ("U-17", None),
            ("emu-17", None),
        ] {
            assert_eq!(search.whole_in(value).next(), expected, "{value}");
        }
    }
}
