//! Reads the tokens of an expression: names, numbers, strings and symbols. The meaning of a word depends on its
//! context, so there is no separate lexer: the parser asks for the kind of token that it expects.
use crate::timing;
use metlog_engine::{Error, ErrorKind};

/// A position in an expression, always after any spaces and comments.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cursor<'t> {
    text: &'t str,
    rest: &'t str,
}

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

impl<'t> Cursor<'t> {
    pub(super) fn new(text: &'t str) -> Cursor<'t> {
        // Editors on Windows begin a file with a byte order mark.
        let text = text.trim_start_matches('\u{feff}');
        let mut cursor = Cursor { text, rest: text };
        cursor.advance(0);
        cursor
    }

    /// Consumes and returns the next `length` bytes, then skips spaces and comments.
    fn advance(&mut self, length: usize) -> &'t str {
        let (taken, mut rest) = self.rest.split_at(length);
        loop {
            rest = rest.trim_start_matches([' ', '\t', '\n', '\r']);
            if !rest.starts_with('#') {
                self.rest = rest;
                return taken;
            }
            rest = rest.trim_start_matches(|c| c != '\n' && c != '\r');
        }
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    /// Returns a parse error with the current line and column.
    pub(super) fn error(&self, message: impl Into<String>) -> Error {
        let before = &self.text[..self.text.len() - self.rest.len()];
        let column = before.chars().rev().take_while(|c| *c != '\n').count() + 1;
        let position = Some((before.matches('\n').count() as u64 + 1, column as u64));
        Error { position, ..Error::new(ErrorKind::Request, message) }
    }

    pub(super) fn expected(&self, what: &str) -> Error {
        let word: String = self.rest.chars().take_while(|c| is_word(*c)).take(40).collect();
        self.error(match self.rest.chars().next() {
            None => format!("expected {what}, but the expression ends"),
            Some(first) if word.is_empty() => format!("expected {what}, found {first:?}"),
            Some(_) => format!("expected {what}, found `{word}`"),
        })
    }

    pub(super) fn is_at(&self, symbol: &str) -> bool {
        self.rest.starts_with(symbol)
    }

    /// Consumes a symbol or a case-insensitive keyword if it comes next, and returns whether it did.
    pub(super) fn take(&mut self, word: &str) -> bool {
        let is_next = self.rest.split_at_checked(word.len()).is_some_and(|(next, after)| {
            let goes_on = word.starts_with(is_word) && after.starts_with(|c| is_word(c) || c == ':');
            next.eq_ignore_ascii_case(word) && !goes_on
        });
        if is_next {
            self.advance(word.len());
        }
        is_next
    }

    /// Consumes the first of these words that comes next, and returns the value paired with that word.
    pub(super) fn take_any<T: Copy>(&mut self, words: &[(&str, T)]) -> Option<T> {
        words.iter().find(|(word, _)| self.take(word)).map(|(_, meaning)| *meaning)
    }

    pub(super) fn expect(&mut self, word: &str) -> Result<(), Error> {
        if self.take(word) { Ok(()) } else { Err(self.expected(&format!("`{word}`"))) }
    }

    /// Consumes the name of a metric or function.
    pub(super) fn name(&mut self) -> Option<&'t str> {
        self.word(|c| is_word(c) || c == ':')
    }

    /// Consumes an unquoted label name.
    pub(super) fn label(&mut self) -> Option<&'t str> {
        self.word(is_word)
    }

    fn word(&mut self, is_in_word: fn(char) -> bool) -> Option<&'t str> {
        let length = self.rest.find(|c| !is_in_word(c)).unwrap_or(self.rest.len());
        (length > 0 && !self.rest.starts_with(|c: char| c.is_ascii_digit())).then(|| self.advance(length))
    }

    /// Consumes an unsigned number, or a duration, which is returned in seconds.
    pub(super) fn number(&mut self) -> Result<Option<f64>, Error> {
        if !self.rest.strip_prefix('.').unwrap_or(self.rest).starts_with(|c: char| c.is_ascii_digit()) {
            return Ok(self.take_any(&[("inf", f64::INFINITY), ("nan", f64::NAN)]));
        }
        let is_hex = self.is_at("0x") || self.is_at("0X");
        let is_sign = |at: usize, c| matches!(c, '+' | '-') && !is_hex && self.rest[..at].ends_with(['e', 'E']);
        let end = self.rest.char_indices().find(|&(at, c)| !is_word(c) && c != '.' && !is_sign(at, c));
        let written = &self.rest[..end.map_or(self.rest.len(), |(at, _)| at)];
        let digits = written.replace('_', "");
        let integer = |digits: &str, radix| i64::from_str_radix(digits, radix).ok().map(|number| number as f64);
        let number = match digits.as_bytes() {
            _ if written.ends_with('_') || written.contains("__") => None,
            [b'0', b'x' | b'X', ..] => integer(&digits[2..], 16),
            // As in Go, `010` is 8.
            [b'0', rest @ ..] if rest.iter().all(|digit| (b'0'..=b'7').contains(digit)) => integer(&digits, 8),
            _ => digits.parse().ok().filter(|number: &f64| number.is_finite()),
        };
        let number = number.or_else(|| timing::duration(written).map(timing::seconds));
        let number = number
            .ok_or_else(|| self.error(format!("`{written}` is neither a number nor a duration such as `1h30m`")))?;
        self.advance(written.len());
        Ok(Some(number))
    }

    /// Consumes a string in single quotes, double quotes or backticks.
    pub(super) fn string(&mut self) -> Result<Option<String>, Error> {
        let Some((&quote @ (b'"' | b'\'' | b'`'), mut rest)) = self.rest.as_bytes().split_first() else {
            return Ok(None);
        };
        let mut bytes = Vec::new();
        let is_raw = quote == b'`';
        loop {
            rest = match rest {
                [byte, after @ ..] if *byte == quote => {
                    let text = String::from_utf8(bytes).map_err(|_| self.error("the string is not valid UTF-8"))?;
                    self.advance(self.rest.len() - after.len());
                    return Ok(Some(text));
                }
                [b'\\', after @ ..] if !is_raw => unescape(after, quote, &mut bytes).ok_or_else(|| {
                    self.error("the string has an unknown escape sequence; write `\\\\` for a backslash")
                })?,
                [byte, after @ ..] if is_raw || *byte != b'\n' => {
                    bytes.push(*byte);
                    after
                }
                _ => return Err(self.error("the string has no closing quote")),
            };
        }
    }
}

/// Decodes the escape sequence after a backslash into `out`, and returns the remaining text.
fn unescape<'b>(text: &'b [u8], quote: u8, out: &mut Vec<u8>) -> Option<&'b [u8]> {
    let (&letter, after) = text.split_first()?;
    let (digits, length, radix) = match letter {
        b'0'..=b'7' => (text, 3, 8),
        b'x' => (after, 2, 16),
        b'u' => (after, 4, 16),
        b'U' => (after, 8, 16),
        _ => {
            let control = b"abfnrtv".iter().position(|known| *known == letter).map(|at| b"\x07\x08\x0c\n\r\t\x0b"[at]);
            out.push(control.or((letter == b'\\' || letter == quote).then_some(letter))?);
            return Some(after);
        }
    };
    let (digits, after) = digits.split_at_checked(length)?;
    let code = digits.iter().try_fold(0, |code, digit| Some(code * radix + char::from(*digit).to_digit(radix)?))?;
    match letter {
        b'u' | b'U' => out.extend(char::from_u32(code)?.encode_utf8(&mut [0; 4]).bytes()),
        _ => out.push(u8::try_from(code).ok()?),
    }
    Some(after)
}
