//! A cursor over text, which consumes the numbers, names and punctuation of a timestamp.
use std::ops::RangeInclusive;

/// A position in a text. A method that fails may still have advanced the position, unless it consumes a single byte or
/// literal. Use [`Scanner::attempt`] to backtrack.
pub(crate) struct Scanner<'t> {
    pub text: &'t str,
    pub at: usize,
}

impl<'t> Scanner<'t> {
    /// Consumes one of `names`, in any case, whole or shortened to three letters or more. Returns its index, from 1.
    pub(super) fn name(&mut self, names: &[&str]) -> Option<u32> {
        let word = self.take(u8::is_ascii_alphabetic).as_bytes();
        let start = word.first_chunk::<3>()?.map(|letter| letter.to_ascii_lowercase());
        let (name, number) = names.iter().zip(1..).find(|(name, _)| name.as_bytes().first_chunk() == Some(&start))?;
        name.as_bytes().get(..word.len())?.eq_ignore_ascii_case(word).then_some(number)
    }

    /// Consumes a run of digits. Returns its value if the number of digits is in the given range.
    #[inline]
    pub(super) fn number(&mut self, digits: RangeInclusive<usize>) -> Option<u32> {
        let start = self.at;
        let mut number = 0_u32;
        while let Some(digit) = self.peek().filter(u8::is_ascii_digit) {
            number = number.wrapping_mul(10).wrapping_add(u32::from(digit - b'0'));
            self.at += 1;
        }
        digits.contains(&(self.at - start)).then_some(number)
    }

    /// Consumes the second separator of a date. A space may be repeated, to pad the day.
    pub(super) fn repeated(&mut self, separator: u8) -> Option<()> {
        if separator == b' ' { self.spaces() } else { self.byte(separator) }
    }

    /// Consumes one or more spaces.
    pub(super) fn spaces(&mut self) -> Option<()> {
        self.byte(b' ')?;
        while self.peek() == Some(b' ') {
            self.at += 1;
        }
        Some(())
    }

    /// Succeeds, and consumes nothing, if no letter, digit or `_` follows.
    pub(crate) fn word_end(&self) -> Option<()> {
        self.peek().is_none_or(|byte| !byte.is_ascii_alphanumeric() && byte != b'_').then_some(())
    }

    /// Consumes the bytes for which `matches` is true. `matches` must accept only ASCII.
    #[inline]
    pub(super) fn take(&mut self, matches: impl Fn(&u8) -> bool) -> &'t str {
        let start = self.at;
        while self.peek().is_some_and(|byte| matches(&byte)) {
            self.at += 1;
        }
        &self.text[start..self.at]
    }

    /// Consumes exactly this text.
    #[inline]
    pub(super) fn literal(&mut self, expected: &str) -> Option<()> {
        if !self.text.as_bytes()[self.at..].starts_with(expected.as_bytes()) {
            return None;
        }
        self.at += expected.len();
        Some(())
    }

    /// Consumes the first of these texts that comes next, if any does.
    #[inline]
    pub(crate) fn skip_any(&mut self, texts: &[&str]) {
        for text in texts {
            if self.literal(text).is_some() {
                return;
            }
        }
    }

    /// Consumes and returns the next byte, if it is one of `bytes`.
    #[inline]
    pub(crate) fn one_of(&mut self, bytes: &[u8]) -> Option<u8> {
        let next = self.peek()?;
        let found = bytes.iter().copied().find(|byte| *byte == next)?;
        self.at += 1;
        Some(found)
    }

    #[inline]
    pub(super) fn byte(&mut self, expected: u8) -> Option<()> {
        if self.peek() != Some(expected) {
            return None;
        }
        self.at += 1;
        Some(())
    }

    #[inline]
    pub(super) fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    /// True if at least this many digits follow the next byte.
    pub(crate) fn has_digits_after_next(&self, count: usize) -> bool {
        self.text.as_bytes().get(self.at + 1..=self.at + count).is_some_and(|next| next.iter().all(u8::is_ascii_digit))
    }

    /// Runs `read`, and restores the position if `read` fails.
    #[inline]
    pub(super) fn attempt<T>(&mut self, read: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        let start = self.at;
        let found = read(self);
        if found.is_none() {
            self.at = start;
        }
        found
    }
}
