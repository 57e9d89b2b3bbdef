//! Takes the numbers, names and punctuation of which times are made.
use std::ops::RangeInclusive;

/// A method that fails may have moved on, unless it takes a single byte or literal, or runs in an `attempt`.
pub struct Scanner<'t> {
    pub text: &'t str,
    pub at: usize,
}

impl<'t> Scanner<'t> {
    /// The number, from 1, of the name that is there in any case, whole or shortened to three letters or more.
    pub fn name(&mut self, names: &[&str]) -> Option<u32> {
        let word = self.take(u8::is_ascii_alphabetic).as_bytes();
        let start = word.first_chunk::<3>()?.map(|letter| letter.to_ascii_lowercase());
        let (name, number) = names.iter().zip(1..).find(|(name, _)| name.as_bytes().first_chunk() == Some(&start))?;
        name.as_bytes().get(..word.len())?.eq_ignore_ascii_case(word).then_some(number)
    }

    /// All digits that are there, if they are this many.
    #[inline]
    pub fn number(&mut self, digits: RangeInclusive<usize>) -> Option<u32> {
        let start = self.at;
        let mut number = 0_u32;
        while let Some(digit) = self.peek().filter(u8::is_ascii_digit) {
            number = number.wrapping_mul(10).wrapping_add(u32::from(digit - b'0'));
            self.at += 1;
        }
        digits.contains(&(self.at - start)).then_some(number)
    }

    /// A separator again. A space may be doubled, to pad a day.
    pub fn repeated(&mut self, separator: u8) -> Option<()> {
        if separator == b' ' { self.spaces() } else { self.byte(separator) }
    }

    pub fn spaces(&mut self) -> Option<()> {
        self.byte(b' ')?;
        while self.byte(b' ').is_some() {}
        Some(())
    }

    pub fn word_end(&self) -> Option<()> {
        self.peek().is_none_or(|byte| !byte.is_ascii_alphanumeric() && byte != b'_').then_some(())
    }

    /// `matches` must take only ASCII.
    #[inline]
    pub fn take(&mut self, matches: impl Fn(&u8) -> bool) -> &'t str {
        let start = self.at;
        while self.peek().is_some_and(|byte| matches(&byte)) {
            self.at += 1;
        }
        &self.text[start..self.at]
    }

    #[inline]
    pub fn literal(&mut self, expected: &str) -> Option<()> {
        self.text.as_bytes()[self.at..].starts_with(expected.as_bytes()).then(|| self.at += expected.len())
    }

    #[inline]
    pub fn one_of(&mut self, bytes: &[u8]) -> Option<u8> {
        let next = self.peek()?;
        bytes.iter().copied().find(|byte| *byte == next).inspect(|_| self.at += 1)
    }

    #[inline]
    pub fn byte(&mut self, expected: u8) -> Option<()> {
        (self.peek() == Some(expected)).then(|| self.at += 1)
    }

    #[inline]
    pub fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    /// True if at least this many digits follow the next byte.
    pub fn has_digits_after_next(&self, count: usize) -> bool {
        self.text.as_bytes().get(self.at + 1..=self.at + count).is_some_and(|it| it.iter().all(u8::is_ascii_digit))
    }

    /// Goes back if `read` fails.
    #[inline]
    pub fn attempt<T>(&mut self, read: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        let start = self.at;
        let found = read(self);
        if found.is_none() {
            self.at = start;
        }
        found
    }
}
