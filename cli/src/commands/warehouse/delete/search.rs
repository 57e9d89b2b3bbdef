//! Finds texts anywhere in rows: in any column, and at any depth of its maps, lists and structs.
//!
//! An occurrence is *whole* unless it is part of a longer word or ID. Letters, digits and `_` continue one. So does a
//! `-` between them, and a `.` or `:` if the text that is searched for has one too:
//!
//! | text | whole in | not whole in |
//! |---|---|---|
//! | `u-17` | `user=u-17,`, `/users/u-17.json` | `u-170`, `menu-17`, `u-17-b` |
//! | `ann@example.org` | `to ann@example.org.` | `jo.ann@example.org`, `ann@example.org.uk` |
use aho_corasick::{AhoCorasick, BuildError};
use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::DataType;
use std::ops::Range;

/// Searches for several texts at once. Case matters.
pub(super) struct Search(AhoCorasick);

impl Search {
    pub(super) fn new<'t>(texts: impl IntoIterator<Item = &'t str>) -> Result<Search, BuildError> {
        AhoCorasick::new(texts).map(Search)
    }

    /// True if `value` has one of the texts, whether whole or not.
    pub(super) fn is_substring_of(&self, value: &str) -> bool {
        self.0.is_match(value)
    }

    /// Returns the index of the text for each whole occurrence in `value`.
    pub(super) fn whole_in(&self, value: &str) -> impl Iterator<Item = usize> {
        let whole = self.0.find_overlapping_iter(value).filter(move |found| is_whole(value, found.range()));
        whole.map(|found| found.pattern().as_usize())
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

/// Returns nothing if `before` ends in an escaped separator, such as `\n` or `%3D`, whose last character is no part of
/// a word.
fn without_escape(before: &str) -> &str {
    let is_escape = match before.as_bytes() {
        [.., b'\\', b'n' | b'r' | b't'] => true,
        [.., b'%', high, low] => high.is_ascii_hexdigit() && low.is_ascii_hexdigit(),
        _ => false,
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

fn in_column(column: &dyn Array, predicate: &mut dyn FnMut(&str) -> bool) -> BooleanBuffer {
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
