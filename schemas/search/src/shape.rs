//! Finds the *shape* of a text, which is the text with `0` in place of each number, and extracts the text's IDs.
//!
//! ```text
//! text    order 7f3a paid in 35ms
//! shape   order 0 paid in 0ms
//! ```
//!
//! A *word* is a run of letters and digits. A *hexadecimal number*, a word that is all hexadecimal and has a digit, is
//! replaced whole. In any other word, each run of digits is replaced.
//!
//! Millions of log lines typically have only a few thousand shapes. A word that has no digit and is not all
//! hexadecimal, such as `paid`, is in a line if, and only if, it is in the line's shape. So a search for such words
//! needs to test only the shapes.
//!
//! An *ID* is a run of at least 16 ASCII letters, digits, `-` and `_` that has a digit, such as a UUID. The shape loses
//! an ID's digits, so shapes cannot answer a search for an ID. The scan that makes the shape therefore also extracts
//! the IDs, and the index stores [keys](crate::keys) for them.
use metlog_model::wire::short::append;

/// The class of decimal digits. Each class of bytes is an index into [`Masks`].
const DIGIT: usize = 0;
/// The class of hexadecimal digits.
const HEX: usize = 1;
/// The class of the bytes of words.
const WORD: usize = 2;
/// The class of ASCII letters, digits, `-` and `_`, of which IDs consist.
const ID: usize = 3;
/// A run of fewer bytes does not count as an ID.
const ID_BYTES_MIN: usize = 16;
/// The least length of a *fragment*, a piece of a search's literal that can be looked for in shapes (see
/// [`fragments`]). A shorter one rules out too few shapes to be worth searching for.
const FRAGMENT_BYTES_MIN: usize = 3;

/// Describes 64 bytes of a text. Each class has a mask, whose bit `n` is set if byte `n` is of that class.
type Masks = [u64; 4];

/// For each byte, one bit for each class: bit 0 for `DIGIT`, bit 16 for `HEX`, and so on.
///
/// Shifting each of 16 bytes' entries by the byte's position, and adding them up, gives a 16-bit mask for each of the
/// four classes in one number.
static CLASSES: [u64; 256] = {
    let mut classes = [0; 256];
    let mut at = 0;
    while at < classes.len() {
        let byte = at as u8;
        let is_of_id = byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        classes[at] = (byte.is_ascii_digit() as u64) << (16 * DIGIT)
            | (byte.is_ascii_hexdigit() as u64) << (16 * HEX)
            | (is_of_word(byte) as u64) << (16 * WORD)
            | (is_of_id as u64) << (16 * ID);
        at += 1;
    }
    classes
};

/// True for a byte of a word.
///
/// All non-ASCII characters count, because some of them match ASCII letters when case is ignored, and so must not split
/// a word. For example, `ka` matches the Kelvin sign followed by `a1`. If that sign ended a word, `a1` would be
/// replaced whole as a hexadecimal number, and `ka` would match the text but not its shape.
const fn is_of_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || !byte.is_ascii()
}

fn masks_of(bytes: &[u8; 64]) -> Masks {
    let mut masks = Masks::default();
    for (nth, part) in bytes.as_chunks::<16>().0.iter().enumerate() {
        let classes = part.iter().rev().fold(0, |classes, byte| 2 * classes + CLASSES[usize::from(*byte)]);
        for (class, mask) in masks.iter_mut().enumerate() {
            *mask |= (classes >> (16 * class) & 0xffff) << (16 * nth);
        }
    }
    masks
}

/// Finds the shape and the IDs of a text in one pass.
#[derive(Debug, Default)]
pub(crate) struct Scanner {
    /// The classes of the text's bytes. At least one byte of no class follows the text, so that every run ends.
    masks: Vec<Masks>,
}

impl Scanner {
    /// Replaces `shape` with the shape of `text`. Calls `on_id` with each ID: a run of at least [`ID_BYTES_MIN`] ASCII
    /// letters, digits, `-` and `_` that has a digit.
    #[inline]
    pub(crate) fn scan(&mut self, text: &[u8], shape: &mut Vec<u8>, mut on_id: impl FnMut(&[u8])) {
        self.classify(text);
        shape.clear();
        // The text before `copied` is in the shape. `word_end` and `id_end` are the ends of the last word and of the
        // last possible ID that were examined, so that one with several numbers is examined only once.
        let mut copied = 0;
        let mut word_end = 0;
        let mut id_end = 0;
        while let Some(digit) = self.next_digit(copied) {
            if digit >= id_end {
                id_end = self.run_end(ID, digit);
                let id = &text[self.run_start(ID, digit)..id_end];
                if id.len() >= ID_BYTES_MIN {
                    on_id(id);
                }
            }
            let mut replaced = digit..self.run_end(DIGIT, digit);
            if digit >= word_end {
                word_end = self.run_end(WORD, digit);
                let word_start = self.run_start(WORD, digit);
                if self.run_end(HEX, word_start) == word_end {
                    replaced = word_start..word_end;
                }
            }
            append(shape, &text[copied..replaced.start]);
            shape.push(b'0');
            copied = replaced.end;
        }
        append(shape, &text[copied..]);
    }

    fn classify(&mut self, text: &[u8]) {
        let (whole, rest) = text.as_chunks();
        let mut last = [0; 64];
        last[..rest.len()].copy_from_slice(rest);
        self.masks.clear();
        self.masks.extend(whole.iter().chain([&last]).map(masks_of));
    }

    #[inline(always)]
    fn next_digit(&self, mut at: usize) -> Option<usize> {
        loop {
            match self.masks.get(at / 64)?[DIGIT] >> (at % 64) {
                0 => at = (at | 63) + 1,
                digits => return Some(at + digits.trailing_zeros() as usize),
            }
        }
    }

    /// Returns the offset of the first byte from `at` on that is not of `class`.
    #[inline(always)]
    fn run_end(&self, class: usize, mut at: usize) -> usize {
        loop {
            match !self.masks[at / 64][class] >> (at % 64) {
                0 => at = (at | 63) + 1,
                others => return at + others.trailing_zeros() as usize,
            }
        }
    }

    /// Returns the offset at which the run of `class` that contains `at` begins.
    #[inline(always)]
    fn run_start(&self, class: usize, mut at: usize) -> usize {
        loop {
            match !self.masks[at / 64][class] << (63 - at % 64) {
                0 if at < 64 => return 0,
                0 => at = (at & !63) - 1,
                others => return at + 1 - others.leading_zeros() as usize,
            }
        }
    }
}

/// True if `word` is all hexadecimal, and so may be a hexadecimal number or a piece of one. Despite the name, this has
/// nothing to do with the IDs that [`Scanner::scan`] extracts.
fn may_be_id(word: &[u8]) -> bool {
    !word.is_empty() && word.iter().all(u8::is_ascii_hexdigit)
}

/// True if searching shapes for this literal gives the same matches as searching texts, with or without regard to case.
/// That holds if the literal has no digit, and neither of its ends can be a piece of a hexadecimal number.
///
/// For example, `timeout` qualifies. `face` does not: the text `face7` has that literal, but its shape `0` does not.
pub fn preserves(literal: &str) -> bool {
    let words = || literal.as_bytes().split(|byte| !is_of_word(*byte));
    !literal.bytes().any(|byte| byte.is_ascii_digit())
        && !words().next().into_iter().chain(words().next_back()).any(may_be_id)
}

/// Returns fragments of a search's literal: if a text contains the literal, the text's shape contains each fragment.
/// For example, `user 17 from 10.0.0.1` gives `"user "` and `" from "`.
pub fn fragments(literal: &str) -> impl Iterator<Item = &str> {
    let is_hex = |letter: char| letter.is_ascii_hexdigit();
    let between_numbers = literal.split(|letter: char| letter.is_ascii_digit());
    let trimmed = between_numbers.map(move |part| if preserves(part) { part } else { part.trim_matches(is_hex) });
    trimmed.filter(|part| part.len() >= FRAGMENT_BYTES_MIN && preserves(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A simple reference implementation of the rules, which works a word at a time.
    fn shape_of(text: &[u8]) -> Vec<u8> {
        let of_word = |word: &[u8]| match may_be_id(word) && word.iter().any(u8::is_ascii_digit) {
            true => vec![b'0'],
            false => word
                .chunk_by(|a, b| a.is_ascii_digit() && b.is_ascii_digit())
                .map(|run| if run[0].is_ascii_digit() { b'0' } else { run[0] })
                .collect(),
        };
        text.chunk_by(|a, b| is_of_word(*a) && is_of_word(*b)).flat_map(of_word).collect()
    }

    proptest::proptest! {
        #[test]
        fn scanning_follows_the_rules_across_masks(text in "([aF0-2x_é -]|(ab){12}|(ab){36}){0,40}") {
            let mut shape = Vec::new();
            let mut ids = Vec::new();
            Scanner::default().scan(text.as_bytes(), &mut shape, |id| ids.push(id.to_vec()));
            assert_eq!(shape, shape_of(text.as_bytes()));
            let runs = text.as_bytes().split(|byte| !byte.is_ascii_alphanumeric() && !b"-_".contains(byte));
            let expected = runs.filter(|run| run.len() >= ID_BYTES_MIN && run.iter().any(u8::is_ascii_digit));
            assert_eq!(ids, expected.collect::<Vec<_>>());
        }

        #[test]
        fn the_fragments_of_a_part_are_in_the_shape(before in "[a1x ]{0,3}", part in "[aa1xé -]{0,14}", after in "[a1x ]{0,3}") {
            let shape = String::from_utf8(shape_of(format!("{before}{part}{after}").as_bytes())).unwrap();
            assert!(fragments(&part).all(|fragment| shape.contains(fragment)), "{shape}");
        }
    }

    #[test]
    fn a_phrase_with_numbers_has_fragments() {
        assert_eq!(fragments("user 17 from 10.0.0.1: face").collect::<Vec<_>>(), ["user ", " from "]);
    }
}
