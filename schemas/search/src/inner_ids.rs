//! The [keys](crate::keys) that find an ID inside the value of a field, as in `/orders/7c9e6679-…/refund`.
//!
//! A value has the same keys as a text would, so a search looks them up only once for both. That takes a key for every
//! five bytes of an ID, which is too much for the *plain IDs* that most rows have: values that are 16 or 32 hexadecimal
//! digits or a UUID, in lower case. These are found otherwise:
//!
//! | a search for | in a plain ID |
//! |---|---|
//! | all of it | finds the key of the field's whole value |
//! | 16 or more of 32 digits | covers the digits 8 to 15 or 16 to 23, which have a key each |
//! | a part of a UUID | rules out no block |
//!
//! **Invariant.** These rules decide what is stored, so they never change.
use crate::TEXT;
use crate::keys::{Keys, TEXT_BYTES_MIN};

/// The forms of plain IDs, with `x` for each digit.
const SHORT: &str = "xxxxxxxxxxxxxxxx";
const LONG: &str = "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx";
const UUID: &str = "xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx";
/// The length of the two parts of a `LONG` ID that have a key.
const PART_BYTES: usize = 8;

fn has_form(text: &str, form: &[u8]) -> bool {
    let fits = |(byte, wanted): (u8, &u8)| match wanted {
        b'x' => byte.is_ascii_digit() | (b'a'..=b'f').contains(&byte),
        _ => byte == *wanted,
    };
    text.len() == form.len() && text.bytes().zip(form).all(fits)
}

fn is_plain(text: &str) -> bool {
    [SHORT, LONG, UUID].iter().any(|form| has_form(text, form.as_bytes()))
}

/// Makes the keys of one map's values.
#[derive(Debug)]
pub struct InnerIds {
    keys: Keys,
    shape: Vec<u8>,
    pub(crate) has_long: bool,
}

impl Default for InnerIds {
    fn default() -> InnerIds {
        InnerIds { keys: Keys::of(TEXT), shape: Vec::new(), has_long: false }
    }
}

impl InnerIds {
    /// Calls `add` with each key of a value.
    #[inline]
    pub fn keys(&mut self, value: &str, mut add: impl FnMut(u64)) {
        if has_form(value, LONG.as_bytes()) {
            self.has_long = true;
            for start in [PART_BYTES, 2 * PART_BYTES] {
                add(self.keys.item(&value[start..start + PART_BYTES]));
            }
        } else if value.len() >= TEXT_BYTES_MIN && !is_plain(value) {
            self.keys.ids(value, &mut self.shape, add);
        }
    }
}

/// How to find the plain IDs that contain a text, in any case.
#[derive(Debug)]
pub struct InPlainIds {
    /// The whole value of a field that does.
    pub whole: Option<String>,
    /// A block with a longer ID that does has one of these keys.
    pub keys: Vec<u64>,
}

impl InPlainIds {
    /// Returns `None` if any block may have such an ID. `has_long` says whether any plain ID has 32 digits.
    pub(crate) fn new(text: &str, has_long: bool) -> Option<InPlainIds> {
        let text = text.to_ascii_lowercase();
        let is_in = |form: &str| {
            text.len() < form.len() && form.as_bytes().windows(text.len()).any(|part| has_form(&text, part))
        };
        if text.len() < TEXT_BYTES_MIN || is_in(UUID) {
            return None;
        }

        let of_text = Keys::of(TEXT);
        let starts = (0..=PART_BYTES).filter(|_| has_long && is_in(LONG));
        let keys = starts.map(|start| of_text.item(&text[start..start + PART_BYTES])).collect();
        Some(InPlainIds { whole: is_plain(&text).then_some(text), keys })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn every_part_of_a_value_is_found(
            value in "(|/o/|x_|%2F)([0-9a-f]{16}|[0-9a-f]{32}|[0-9a-fA-F]{20,33}|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})(|/r|z)",
        ) {
            let mut ids = InnerIds::default();
            let mut stored = Vec::new();
            ids.keys(&value, |key| stored.push(key));
            for start in 0..value.len() {
                for end in start + TEXT_BYTES_MIN..=value.len() {
                    let part = value[start..end].to_ascii_uppercase();
                    let Some(plain) = InPlainIds::new(&part, ids.has_long) else { continue };
                    let mut has_all = true;
                    Keys::of(TEXT).ids(&part, &mut Vec::new(), |key| has_all &= stored.contains(&key));
                    let has_one = plain.keys.iter().any(|key| stored.contains(key));
                    assert!(has_all || has_one || plain.whole.as_ref() == Some(&value), "{part} in {value}");
                }
            }
        }
    }
}
