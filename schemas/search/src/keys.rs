//! The *keys* of the search index: hashes of the values in a block of rows. A search computes the keys of what it looks
//! for, and skips the blocks that lack them. Keys are stored, so the way in which they are computed must never change.
//!
//! To support substring searches, a text has a key for each of its *minimizers*. In every window of 16 bytes, the
//! minimizer is the 8-byte substring with the least hash:
//!
//! ```text
//! window       3b67191e8eac21e4
//! candidates   3b67191e, b67191e8, 67191e8e, … 8eac21e4
//! ```
//!
//! The choice depends on nothing outside the window, so a text has all the keys of each of its substrings. A search for
//! a substring can therefore skip every block that lacks one of the substring's keys.
//!
//! The index has only the minimizers within [IDs](crate::shape). If a substring
//! contains an ID, the whole text contains that ID or a longer one around it. So a text still has all the keys of each
//! of its substrings.
use crate::shape::Scanner;
use twox_hash::XxHash64;

/// The size of a window. A shorter text has no keys.
pub const TEXT_BYTES_MIN: usize = 16;
/// The size of a *gram*, one of the substrings among which the minimizer is chosen.
const GRAM_BYTES: usize = 8;
const WINDOW_GRAMS: usize = TEXT_BYTES_MIN - GRAM_BYTES + 1;

/// Makes the keys of one column.
#[derive(Debug)]
pub struct Keys {
    seed: u64,
    /// The current text in lower case. This buffer and the next are reused for each text.
    folded: Vec<u8>,
    hashes: Vec<u64>,
    scanner: Scanner,
}

impl Keys {
    /// Creates the key maker for the column with this name. The name seeds the hashes, so each column has its own keys.
    pub fn of(column: &str) -> Keys {
        Keys::with_seed(XxHash64::oneshot(0, column.as_bytes()))
    }

    fn with_seed(seed: u64) -> Keys {
        Keys { seed, folded: Vec::new(), hashes: Vec::new(), scanner: Scanner::default() }
    }

    /// The key of an item of a list.
    pub fn item(&self, value: &str) -> u64 {
        XxHash64::oneshot(self.seed, value.as_bytes())
    }

    /// The key of a map's entry. A repeated attribute is stored as `name#2`, but must be found by `name`, so the key
    /// ignores the `#` and what follows.
    pub fn entry(&self, name: &str, value: &str) -> u64 {
        self.under(name).item(value)
    }

    /// Returns a key maker for the map entries with this name. `under(name).item(value)` equals `entry(name, value)`,
    /// but the name is hashed only once for any number of values.
    pub fn under(&self, name: &str) -> Keys {
        Keys::with_seed(self.item(name.split_once('#').map_or(name, |(name, _)| name)))
    }

    /// Calls `add` with the keys of only the IDs in a text, and replaces `shape` with the text's [shape](crate::shape).
    #[inline]
    pub fn ids(&mut self, text: &str, shape: &mut Vec<u8>, mut add: impl FnMut(u64)) {
        let mut scanner = std::mem::take(&mut self.scanner);
        // SQL's `ilike` matches two non-ASCII letters with ASCII ones. A text with such a letter is scanned twice:
        // first with the letter replaced, for the keys that `ilike` needs, and then unchanged, so that `shape` ends up
        // as the shape of the real text.
        for text in with_ascii_letters(text).as_deref().into_iter().chain([text]) {
            scanner.scan(text.as_bytes(), shape, |id| self.minimizers(id, &mut add));
        }
        self.scanner = scanner;
    }

    pub(crate) fn minimizers(&mut self, text: &[u8], mut add: impl FnMut(u64)) {
        self.folded.clear();
        self.folded.extend(text.iter().map(u8::to_ascii_lowercase));
        let hash = |gram: &[u8; GRAM_BYTES]| u64::from_le_bytes(*gram).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.hashes.clear();
        self.hashes.extend(self.folded.array_windows().map(hash));
        let hashes = &mut self.hashes[..];
        let Some(windows @ 1..) = hashes.len().checked_sub(WINDOW_GRAMS - 1) else { return };
        // A window has nine hashes. Computing the minimum of each three first lets neighbouring windows share the work.
        const THIRD: usize = WINDOW_GRAMS / 3;
        for at in 0..hashes.len() - (THIRD - 1) {
            hashes[at] = hashes[at].min(hashes[at + 1]).min(hashes[at + 2]);
        }
        // Drop repeated minimizers without a branch, which the CPU could not predict.
        let mut kept = 0;
        let mut last = 0;
        for at in 0..windows {
            let least = hashes[at].min(hashes[at + THIRD]).min(hashes[at + 2 * THIRD]);
            hashes[kept] = least;
            kept += usize::from((at == 0) | (least != last));
            last = least;
        }
        hashes[..kept].iter().for_each(|least| add(mix(least ^ self.seed)));
    }
}

/// Replaces the Kelvin sign and the long s, the only non-ASCII characters that `ilike` matches with ASCII letters.
/// Returns `None` if the text has neither.
fn with_ascii_letters(text: &str) -> Option<String> {
    let has_any = !text.is_ascii() && (text.contains('\u{212a}') || text.contains('\u{17f}'));
    has_any.then(|| text.replace('\u{212a}', "k").replace('\u{17f}', "s"))
}

/// Scrambles a number with the last step of the random generator SplitMix64. A minimizer's hash tends to be small,
/// being the least of nine, but keys must be uniformly distributed.
fn mix(value: u64) -> u64 {
    let value = (value ^ value >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ value >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ value >> 31
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn text_has_the_least_gram_of_each_window(text in "[ab0-3 ]{0,60}") {
            let mut keys = Keys::of("payload");
            let mut found = Vec::new();
            keys.minimizers(text.as_bytes(), |key| found.push(key));
            let hash = |gram: &[u8; GRAM_BYTES]| u64::from_le_bytes(*gram).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let least = |window: &[u8]| window.array_windows().map(hash).min().unwrap();
            let windows = text.as_bytes().windows(TEXT_BYTES_MIN);
            let mut expected: Vec<_> = windows.map(|window| mix(least(window) ^ keys.seed)).collect();
            expected.dedup();
            assert_eq!(found, expected);
        }
    }
}
