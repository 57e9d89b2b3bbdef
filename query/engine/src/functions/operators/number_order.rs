//! The order in which `min` and `max` compare texts, so that `'9'` comes before `'10'`.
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
//! In these keys, the parts are numbered from 0, and the spaces are only for legibility.
use crate::functions::simple;
use arrow::array::{ArrayRef, AsArray, StringArray, StringBuilder};
use arrow::datatypes::DataType;
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, ScalarUDF};
use std::borrow::Cow;
use std::fmt::Write;
use std::sync::Arc;

pub(crate) const TO_KEY: &str = "in_number_order";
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

/// Returns the two SQL functions behind [`to_key`] and [`from_key`].
pub(crate) fn functions() -> [Arc<ScalarUDF>; 2] {
    [Arc::new(key_function()), Arc::new(text_function())]
}

/// Builds a call that turns a text into its key. Sorting the keys as text sorts their texts in this module's order.
pub(crate) fn to_key(text: Expr) -> Expr {
    key_function().call(vec![text])
}

/// Builds a call that turns a key back into its text.
pub(crate) fn from_key(key: Expr) -> Expr {
    text_function().call(vec![key])
}

fn key_function() -> ScalarUDF {
    simple::function(TO_KEY, vec![DataType::Utf8], DataType::Utf8, keys)
}

fn text_function() -> ScalarUDF {
    simple::function(FROM_KEY, vec![DataType::Utf8], DataType::Utf8, |arguments| {
        let keys = arguments[0].as_string::<i32>().iter();
        Ok(Arc::new(keys.map(|key| text_of(key?)).collect::<StringArray>()))
    })
}

fn keys(arguments: &[ArrayRef]) -> Result<ArrayRef> {
    let mut keys = StringBuilder::new();
    for text in arguments[0].as_string::<i32>() {
        match text {
            Some(text) => {
                write_prefix(&mut keys, text)?;
                keys.append_value(text);
            }
            None => keys.append_null(),
        }
    }
    Ok(Arc::new(keys.finish()))
}

/// Writes what comes before the text in its key. The first character names the part of the order. For numbers and texts
/// that begin with a digit, a rank follows, which orders the texts within that part and ends with a NUL.
fn write_prefix(key: &mut impl Write, text: &str) -> std::fmt::Result {
    let plain = in_plain_digits(text);
    if let Some(magnitude) = plain.strip_prefix('-').filter(|_| number(text).is_some()) {
        let mut rank = String::new();
        write_rank(&mut rank, magnitude)?;
        // Mirror the characters, so that a greater magnitude comes first. The closing `~` puts `-9.55` before `-9.5`.
        let mirrored: String = rank.bytes().map(|byte| char::from(b'~' - byte)).collect();
        return write!(key, "{NEGATIVE}{mirrored}~\0");
    }
    match plain.bytes().next() {
        Some(b'0'..=b'9') => {
            key.write_char(DIGITS)?;
            write_rank(key, &plain)?;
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
    write!(key, "{word_bytes:08x}{significant}")
}

fn text_of(key: &str) -> Option<&str> {
    match key.starts_with([NEGATIVE, DIGITS]) {
        true => Some(key.split_once('\0')?.1),
        false => key.get(1..),
    }
}

/// Respells a number such as `5e-05`, `+5` or `.5` without an exponent, and with a leading digit. Any other text stays
/// as it is, so long integers stay exact.
fn in_plain_digits(text: &str) -> Cow<'_, str> {
    let Some(value) = number(text) else { return text.into() };
    let unsigned = text.trim_start_matches(['+', '-']);
    match (unsigned.starts_with('.') || unsigned.contains(['e', 'E']), text.strip_prefix('+')) {
        (true, _) => value.to_string().into(),
        (false, positive) => positive.unwrap_or(text).into(),
    }
}

/// Returns the value of a text that is a finite number, unless the text may be a hash.
fn number(text: &str) -> Option<f64> {
    let value = text.parse::<f64>().ok().filter(|value| value.is_finite())?;
    let may_be_hash = text.len() >= HASH_BYTES_MIN && text.bytes().all(|byte| byte.is_ascii_alphanumeric());
    (!may_be_hash).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> String {
        let mut key = String::new();
        write_prefix(&mut key, text).unwrap();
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
