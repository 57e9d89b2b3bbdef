//! The order of fields, and of texts in `min` and `max`, so that `'9'` comes before `'10'`.
//!
//! The order is total: two texts compare the same way whichever other texts there are. So the maximum can be computed
//! piece by piece, as the greatest of the pieces' maximums. The order has four parts:
//!
//! | part | examples | ordered |
//! |---|---|---|
//! | non-numbers that sort before the digits | `''`, `/cart` | as text |
//! | negative numbers | `-10`, `-9` | by value |
//! | other numbers, and texts that begin with a digit | `9`, `10`, `8a41c07` | by length of first word, then as text |
//! | texts that sort after the digits | `ann`, `f3e9a01` | as text |
//!
//! A text's *first word* is its leading run of ASCII letters and digits, without leading zeros. So the third part sorts
//! `9` before `10`, while hashes or dates of equal length stay in text order.
//!
//! To use this order, a plan turns each text into a *key*: the text with a prefix, chosen so that keys compare
//! correctly as plain text.
//!
//! ```text
//! text    part    length of first word    key
//! 9       2       00000001                2 00000001 9 NUL 9
//! 10      2       00000002                2 00000002 10 NUL 10
//! ann     3                               3 ann
//! ```
//!
//! In these keys, the parts are numbered from 0, and the spaces are only for legibility. The text at the end of a
//! number's key tells `5` from `5.0`. A comparison must find them equal, so it uses the *value*: the key without that end.
use crate::functions::simple;
use arrow::array::{ArrayRef, AsArray, ListArray, StringArray, StringBuilder};
use arrow::datatypes::DataType;
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, ScalarUDF};
use std::borrow::Cow;
use std::fmt::Write;
use std::sync::Arc;

pub(crate) const TO_KEY: &str = "in_number_order";
pub(crate) const TO_VALUE: &str = "value_in_number_order";
pub(crate) const FROM_KEY: &str = "from_number_order";

/// The first character of the key of a text that sorts before the digits, such as `/cart`.
const BEFORE_DIGITS: char = '0';
/// The first character of a negative number's key.
const NEGATIVE: char = '1';
/// The first character of the key of a number that is not negative, or of any text that begins with a digit.
const DIGITS: char = '2';
/// The first character of the key of a text that sorts after the digits, such as `ann`.
const AFTER_DIGITS: char = '3';

/// A text of at least this many letters and digits may be a hash: git abbreviates to no fewer. So `0e77` is not
/// read as a number with an exponent.
const HASH_BYTES_MIN: usize = 4;

/// Returns the SQL functions behind the calls that this module builds.
pub(crate) fn functions() -> [Arc<ScalarUDF>; 4] {
    [key_function(), value_function(), text_function(), texts_function()].map(Arc::new)
}

/// Builds a call that turns a text into its key. Sorting the keys as text sorts their texts in this module's order.
pub(crate) fn to_key(text: Expr) -> Expr {
    key_function().call(vec![text])
}

/// Builds a call that turns a key back into its text.
pub(crate) fn from_key(key: Expr) -> Expr {
    text_function().call(vec![key])
}

/// Builds a call that turns a list of keys back into texts.
pub(crate) fn from_keys(keys: Expr) -> Expr {
    texts_function().call(vec![keys])
}

/// Like [`to_key`], but all spellings of one number get the same result.
pub(crate) fn to_value(text: Expr) -> Expr {
    value_function().call(vec![text])
}

fn key_function() -> ScalarUDF {
    simple::function(TO_KEY, vec![DataType::Utf8], DataType::Utf8, |arguments| keys(&arguments[0], true))
}

fn value_function() -> ScalarUDF {
    simple::function(TO_VALUE, vec![DataType::Utf8], DataType::Utf8, |arguments| keys(&arguments[0], false))
}

fn text_function() -> ScalarUDF {
    simple::function(FROM_KEY, vec![DataType::Utf8], DataType::Utf8, |arguments| Ok(texts(&arguments[0])))
}

fn texts_function() -> ScalarUDF {
    let list = DataType::new_list(DataType::Utf8, true);
    simple::function("list_from_number_order", vec![list.clone()], list, |arguments| {
        let (item, offsets, keys, nulls) = arguments[0].as_list::<i32>().clone().into_parts();
        Ok(Arc::new(ListArray::try_new(item, offsets, texts(&keys), nulls)?))
    })
}

fn texts(keys: &ArrayRef) -> ArrayRef {
    Arc::new(keys.as_string::<i32>().iter().map(|key| text_of(key?)).collect::<StringArray>())
}

fn keys(texts: &ArrayRef, keeps_spelling: bool) -> Result<ArrayRef> {
    let mut keys = StringBuilder::new();
    for text in texts.as_string::<i32>() {
        let Some(text) = text else {
            keys.append_null();
            continue;
        };
        let number = in_plain_digits(text);
        write_prefix(&mut keys, text, number.as_deref())?;
        keys.append_value(if keeps_spelling || number.is_none() { text } else { "" });
    }
    Ok(Arc::new(keys.finish()))
}

/// Writes what comes before the text in its key. The first character names the part of the order. For numbers and texts
/// that begin with a digit, a rank follows, which orders the texts within that part and ends with a NUL. `number` is
/// the text [in plain digits](in_plain_digits).
fn write_prefix(key: &mut impl Write, text: &str, number: Option<&str>) -> std::fmt::Result {
    if let Some(magnitude) = number.and_then(|number| number.strip_prefix('-')) {
        let mut rank = String::new();
        write_rank(&mut rank, magnitude)?;
        // Mirror the characters, so that a greater magnitude comes first. The closing `~` puts `-9.55` before `-9.5`.
        let mirrored: String = rank.bytes().map(|byte| char::from(b'~' - byte)).collect();
        return write!(key, "{NEGATIVE}{mirrored}~\0");
    }
    let plain = number.unwrap_or(text);
    match plain.bytes().next() {
        Some(b'0'..=b'9') => {
            key.write_char(DIGITS)?;
            write_rank(key, plain)?;
            key.write_char('\0')
        }
        Some(b':'..) => key.write_char(AFTER_DIGITS),
        _ => key.write_char(BEFORE_DIGITS),
    }
}

/// Writes the length of the first word, and then the text up to any NUL. Leading zeros are left out of both.
fn write_rank(key: &mut impl Write, text: &str) -> std::fmt::Result {
    let significant = text.split('\0').next().unwrap_or_default().trim_start_matches('0');
    let word_bytes = significant.bytes().take_while(u8::is_ascii_alphanumeric).count();
    // This runs for each row of a sort, and nearly all words are short enough to do without formatting.
    match u32::try_from(word_bytes).ok().and_then(|length| char::from_digit(length, 16)) {
        Some(length) => key.write_str("0000000").and_then(|()| key.write_char(length))?,
        None => write!(key, "{word_bytes:08x}")?,
    }
    key.write_str(significant)
}

fn text_of(key: &str) -> Option<&str> {
    match key.starts_with([NEGATIVE, DIGITS]) {
        true => Some(key.split_once('\0')?.1),
        false => key.get(1..),
    }
}

/// Respells a number such as `5e-05`, `+5`, `.5` or `5.0` with a leading digit, and without an exponent or zeros at the
/// end of its fraction. Long integers stay exact. Returns `None` for any other text, and for one that may be a hash.
fn in_plain_digits(text: &str) -> Option<Cow<'_, str>> {
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let signed = text.strip_prefix('+').unwrap_or(text);
    let plain: Cow<'_, str> = match unsigned.split_once('.') {
        None if is_digits(unsigned) => signed.into(),
        Some((whole, fraction)) if is_digits(whole) && is_digits(fraction) => {
            signed.trim_end_matches('0').trim_end_matches('.').into()
        }
        _ if text.len() >= HASH_BYTES_MIN && text.bytes().all(|byte| byte.is_ascii_alphanumeric()) => return None,
        _ => text.parse::<f64>().ok().filter(|value| value.is_finite())?.to_string().into(),
    };

    let is_zero = plain.bytes().all(|byte| matches!(byte, b'-' | b'0'));
    Some(if is_zero { "0".into() } else { plain })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> String {
        let mut key = String::new();
        write_prefix(&mut key, text, in_plain_digits(text).as_deref()).unwrap();
        key + text
    }

    #[test]
    fn keys_keep_their_texts_and_sort_them() {
        let ascending = "|-|-inf|/cart|-9007199254740993|-9007199254740992|-1e3|-10|-9.55|-9.5|-9|-.5|-5e-05|\
                         0|5e-05|.5|1|1\0x|1.0.1|1.2.3|2.0|+3|007|9|10|10.2.1|10.50|999|9ms|1e3|10ms|\
                         2026-03-04|2026-12-01|123e45|1e2345|9912ab|0b3f9d1|12e4567|1.5E6|8a41c07|9912345|\
                         9007199254740992|9007199254740993|1e+21|NaN|f3e9a01|inf|é";
        let texts: Vec<&str> = ascending.split('|').collect();
        for pair in texts.windows(2) {
            assert!(key(pair[0]) < key(pair[1]), "{pair:?}");
        }
        for text in texts {
            assert_eq!(text_of(&key(text)), Some(text));
        }
    }

    /// Returns well-mixed numbers, the same ones each time.
    fn scattered() -> impl Iterator<Item = u64> {
        (1..2_000_u64).map(|at| at.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(at as u32))
    }

    #[test]
    fn numbers_sort_by_value() {
        let spelled = |bits: u64| {
            let value = f64::from(bits as i16) / 10_f64.powi((bits >> 16) as i32 % 9);
            if bits >> 63 == 0 { value.to_string() } else { format!("{value:+e}") }
        };
        let mut texts: Vec<String> = scattered().map(spelled).collect();
        texts.sort_by_cached_key(|text| key(text));
        assert!(texts.is_sorted_by_key(|text| text.parse::<f64>().unwrap()));
    }

    #[test]
    fn hashes_of_one_length_sort_as_text() {
        for length in 4..=8 {
            let digit = |bits: u64, at: usize| char::from(b"00159aee"[(bits >> (3 * at)) as usize % 8]);
            let hash = |bits: u64| (0..length).map(|at| digit(bits, at)).collect();
            let mut texts: Vec<String> = scattered().map(hash).collect();
            texts.sort_by_cached_key(|text| key(text));
            assert!(texts.is_sorted(), "{length}");
        }
    }
}
