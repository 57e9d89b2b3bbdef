//! Repairs lone surrogates in JSON escapes (`\ud83d` without its `\ude00`). A Rust string cannot hold a lone surrogate,
//! but clients send one when they truncate a string in the middle of a pair. A message is not worth losing over one
//! character.
use memchr::{memchr, memmem};

/// The length of an escape such as `\ud83d`.
const ESCAPE_BYTES: usize = 6;
/// A pair is a high surrogate followed by a low one.
const HIGH_FIRST: u32 = 0xD800;
const HIGH_LAST: u32 = 0xDBFF;
const LOW_FIRST: u32 = 0xDC00;
const LOW_LAST: u32 = 0xDFFF;

/// Replaces each lone surrogate with `\ufffd`; `None` if there are none, which is nearly always the case.
pub fn replaced(text: &str) -> Option<String> {
    String::from_utf8(replace_surrogates(text.as_bytes())?).ok()
}

/// Like [`replaced`], for JSON that may not be UTF-8. Every byte keeps its offset.
pub(crate) fn replace_surrogates(text: &[u8]) -> Option<Vec<u8>> {
    let first = memchr(b'\\', text)?;
    let has_unicode_escape = memmem::find(&text[first..], b"\\u").is_some();
    if !has_unicode_escape {
        return None;
    }
    let mut repaired: Option<Vec<u8>> = None;
    let mut at = first;
    while let Some(escape) = memchr(b'\\', &text[at..]).map(|found| at + found) {
        at = match (unit(text, escape), unit(text, escape + ESCAPE_BYTES)) {
            (Some(HIGH_FIRST..=HIGH_LAST), Some(LOW_FIRST..=LOW_LAST)) => escape + 2 * ESCAPE_BYTES,
            (Some(HIGH_FIRST..=LOW_LAST), _) => {
                // This surrogate is not half of a pair.
                let copy = repaired.get_or_insert_with(|| text.to_vec());
                copy[escape..escape + ESCAPE_BYTES].copy_from_slice(b"\\ufffd");
                escape + ESCAPE_BYTES
            }
            (Some(_), _) => escape + ESCAPE_BYTES,
            // This escape is not `\uXXXX`. Skip the backslash and the next byte, which may be a second backslash.
            (None, _) => (escape + 2).min(text.len()),
        };
    }
    repaired
}

/// The code unit of the `\uXXXX` escape at `at`.
fn unit(text: &[u8], at: usize) -> Option<u32> {
    let digits = text.get(at..at + ESCAPE_BYTES)?.strip_prefix(b"\\u")?;
    let mut unit = 0;
    for digit in digits {
        unit = unit * 16 + char::from(*digit).to_digit(16)?;
    }
    Some(unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn halves_are_replaced_and_pairs_are_not() {
        for (text, expected) in [
            ("plain", None),
            (r"a\nb", None),
            (r"\ud83d\ude00 \u00e9", None),
            (r"\\ud83d", None),
            (r"\ud83", None),
            ("\\é\\ud8zz", None),
            (r"\ud83d", Some(r"\ufffd")),
            (r"x\uDE00\ud83d\ude00\ud83dy", Some(r"x\ufffd\ud83d\ude00\ufffdy")),
            (r"\ud83d\ud83d\ude00", Some(r"\ufffd\ud83d\ude00")),
            (r"\ud83d\n", Some(r"\ufffd\n")),
            ("\\ud83dé", Some("\\ufffdé")),
        ] {
            assert_eq!(replaced(text).as_deref(), expected, "{text:?}");
        }
    }
}
