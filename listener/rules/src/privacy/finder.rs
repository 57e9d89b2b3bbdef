//! Finds many values in a text in one pass, in each form that a value may have there.
use aho_corasick::{AhoCorasick, AhoCorasickKind};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;

/// Up to this many forms are searched for one by one, which is quicker than building an automaton.
const SEPARATE_FORMS_MAX: usize = 8;
/// A search ends after this many matches for each byte of the text. Only values that contain each other can have more.
const MATCHES_PER_BYTE_MAX: usize = 4;
/// A longer value is not looked for in its percent-encoded form.
const URL_VALUE_BYTES_MAX: usize = 1_024;
/// The most digits of a decimal number that are read on each side of a match.
const DECIMAL_DIGITS_MAX: usize = 32;
/// The characters that are percent-encoded in a part of a URL.
const URL_ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A search for some values.
pub(super) struct Finder<'v> {
    /// Each form, with its value.
    forms: Vec<(Cow<'v, str>, &'v str)>,
    automaton: Option<AhoCorasick>,
}

impl<'v> Finder<'v> {
    /// Prepares a search in texts of up to `text_bytes_max`. The values must be distinct.
    pub(super) fn new(values: impl Iterator<Item = &'v str>, text_bytes_max: usize) -> Finder<'v> {
        let values = values.filter(|value| (1..=text_bytes_max).contains(&value.len()));
        let forms = Vec::from_iter(values.flat_map(|value| forms(value).map(move |form| (form, value))));

        let mut builder = AhoCorasick::builder();
        builder.kind(Some(AhoCorasickKind::NoncontiguousNFA)).dense_depth(1);
        let patterns = forms.iter().map(|(form, _)| form.as_bytes());
        let automaton = if forms.len() > SEPARATE_FORMS_MAX { builder.build(patterns).ok() } else { None };
        Finder { forms, automaton }
    }

    /// The occurrences for which `is_kept` holds, each with its value, in no particular order. Returns `None` if the
    /// text has too many occurrences to list.
    pub(super) fn find(
        &self,
        text: &str,
        is_kept: impl Fn(&Range<usize>, &str) -> bool,
    ) -> Option<Vec<(Range<usize>, &'v str)>> {
        let mut found = Vec::new();
        let mut add = |range: Range<usize>, value: &'v str| {
            if is_kept(&range, value) {
                found.push((range, value));
            }
        };

        if let Some(automaton) = &self.automaton {
            // Matches may overlap, since one that is not kept must not hide another.
            for (count, it) in automaton.find_overlapping_iter(text).enumerate() {
                if count > MATCHES_PER_BYTE_MAX * text.len() {
                    return None;
                }
                add(it.range(), self.forms[it.pattern().as_usize()].1);
            }
        } else {
            // Most texts have no match, and `contains` is quicker than a search for places.
            for (form, value) in self.forms.iter().filter(|(form, _)| text.contains(&**form)) {
                text.match_indices(&**form).for_each(|(at, _)| add(at..at + form.len(), value));
            }
        }
        Some(found)
    }

    /// How often each value occurs in the text as a whole word; empty if the text has too many occurrences to count.
    pub(super) fn count_words(&self, text: &str) -> HashMap<&'v str, usize> {
        let mut counts = HashMap::new();
        for (_, value) in self.find(text, |range, _| is_word(text, range)).unwrap_or_default() {
            *counts.entry(value).or_default() += 1;
        }
        counts
    }
}

/// The forms in which a value may appear: verbatim, escaped as in JSON and logfmt, and percent-encoded as in a URL.
/// There, a `+` may stand for a space.
pub(super) fn forms(value: &str) -> impl Iterator<Item = Cow<'_, str>> {
    let escaped = value.contains(|c: char| matches!(c, '"' | '\\') || c.is_control()).then(|| {
        let quoted = serde_json::Value::from(value).to_string();
        // Leave out the surrounding quotes.
        Cow::Owned(quoted[1..quoted.len() - 1].to_owned())
    });
    let encoded = (value.len() <= URL_VALUE_BYTES_MAX).then(|| Cow::from(utf8_percent_encode(value, URL_ENCODED)));
    let encoded = encoded.filter(|form| form.len() != value.len());
    let with_plus = encoded.as_ref().filter(|_| value.contains(' ')).map(|form| Cow::Owned(form.replace("%20", "+")));
    let with_spaces = (value.contains('+') && !value.starts_with('+')).then(|| Cow::Owned(value.replace('+', " ")));
    [Some(Cow::Borrowed(value)), escaped, encoded, with_plus, with_spaces].into_iter().flatten()
}

/// True if a value occurs in a text as a whole word, in any of its forms.
pub(super) fn has_word(text: &str, value: &str) -> bool {
    forms(value).any(|form| text.match_indices(&*form).any(|(at, _)| is_word(text, &(at..at + form.len()))))
}

/// True if the range is a whole word: it neither begins nor ends within a run of letters and digits. The end of an
/// escape sequence such as `\n` or `%20` does not count. A part of a decimal number is no word.
pub(super) fn is_word(text: &str, range: &Range<usize>) -> bool {
    let splits_word = |at: usize| {
        let (before, after) = text.as_bytes().split_at(at);
        let is_escape = matches!(before, [.., b'\\', b'n' | b't'] | [.., b'%', b'0'..=b'9', _]);
        let is_plain = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
        is_plain(before.last()) && is_plain(after.first()) && !is_escape
    };
    !splits_word(range.start) && !splits_word(range.end) && rest_of_decimal(text, range).is_none()
}

/// If the range has only digits, on one side of the point of a decimal number, the digits on the other side. `7.0` is
/// the number 7, and neither `1.2.3` nor `v1.2` is a number.
pub(super) fn rest_of_decimal<'t>(text: &'t str, range: &Range<usize>) -> Option<&'t str> {
    let bytes = text.as_bytes();
    if !bytes[range.clone()].iter().all(u8::is_ascii_digit) {
        return None;
    }

    let is_part = |byte: &&u8| byte.is_ascii_digit() || **byte == b'.';
    let start = range.start - bytes[..range.start].iter().rev().take(DECIMAL_DIGITS_MAX).take_while(is_part).count();
    let end = range.end + bytes[range.end..].iter().take(DECIMAL_DIGITS_MAX).take_while(is_part).count();
    let (whole, fraction) = text[start..end].trim_end_matches('.').split_once('.')?;
    let is_in_word = bytes[..start].last().is_some_and(u8::is_ascii_alphanumeric);
    let is_decimal = !is_in_word && !whole.is_empty() && !fraction.contains('.') && fraction.contains(|c| c != '0');
    is_decimal.then_some(if range.start < start + whole.len() { fraction } else { whole })
}
