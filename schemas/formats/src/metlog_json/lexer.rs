//! Splits Metlog JSON into tokens. The lexer has the same interface and grammar as the JSON parser `jiter`.
//!
//! A message is mostly short strings without escapes, for which a call into `jiter` costs more than the scan itself. So
//! this lexer reads such strings, punctuation and plain integers, and delegates everything else to `jiter`.
//!
//! A caller first asks `peek` for the kind of the next value, a `Peek`, and then calls the `known_…` method for that
//! kind:
//!
//! ```text
//! {"a": 1}   peek: Object, known_object: Some("a"), peek: a number, known_number_bytes: 1, next_key: None
//! ```
use jiter::{Jiter, JiterError, Peek};
use metlog_wire::short::{find, is_below, is_byte};

/// The most digits of an integer that the lexer reads without `jiter`. Every such integer fits an `i64`.
const FAST_DIGITS_MAX: usize = 18;

/// The text is not JSON.
#[derive(Debug)]
pub struct Invalid;

impl From<JiterError> for Invalid {
    fn from(_: JiterError) -> Invalid {
        Invalid
    }
}

/// A position in JSON text. A method named `known_…` may only be called after [`Lexer::peek`] has returned that kind of
/// value.
pub(super) struct Lexer<'t> {
    text: &'t str,
    position: usize,
    /// The contents of the last string that had escapes.
    unescaped: String,
}

impl<'t> Lexer<'t> {
    pub(super) fn new(text: &'t str) -> Lexer<'t> {
        Lexer { text, position: 0, unescaped: String::new() }
    }

    /// The offset in the text of the next unread byte.
    pub(super) fn current_index(&self) -> usize {
        self.position
    }

    /// Skips white space and returns the next byte, without consuming it.
    #[inline(always)]
    fn byte(&mut self) -> Result<u8, Invalid> {
        loop {
            match *self.text.as_bytes().get(self.position).ok_or(Invalid)? {
                // Nearly all bytes are above the space, so that case is tested first.
                byte if byte > b' ' => return Ok(byte),
                b' ' | b'\t' | b'\n' | b'\r' => self.position += 1,
                byte => return Ok(byte),
            }
        }
    }

    /// Consumes the next byte if it equals `byte`. Returns true if the byte was consumed.
    #[inline(always)]
    fn consume_if(&mut self, byte: u8) -> Result<bool, Invalid> {
        let is_next = self.byte()? == byte;
        if is_next {
            self.position += 1;
        }
        Ok(is_next)
    }

    #[inline(always)]
    fn expect(&mut self, byte: u8) -> Result<(), Invalid> {
        if self.consume_if(byte)? { Ok(()) } else { Err(Invalid) }
    }

    /// The kind of the next value.
    #[inline(always)]
    pub(super) fn peek(&mut self) -> Result<Peek, Invalid> {
        self.byte().map(Peek::new)
    }

    /// Checks that only white space is left.
    pub(super) fn finish(&mut self) -> Result<(), Invalid> {
        let is_at_end = self.byte().is_err();
        if is_at_end { Ok(()) } else { Err(Invalid) }
    }

    /// Enters an object and returns its first key; `None` if the object is empty.
    #[inline(always)]
    pub(super) fn known_object(&mut self) -> Result<Option<&str>, Invalid> {
        self.position += 1;
        if self.consume_if(b'}')? { Ok(None) } else { self.key().map(Some) }
    }

    /// Moves to an object's next member, and returns that member's key; `None` at the end of the object.
    #[inline(always)]
    pub(super) fn next_key(&mut self) -> Result<Option<&str>, Invalid> {
        if self.consume_if(b',')? {
            return self.key().map(Some);
        }
        self.expect(b'}')?;
        Ok(None)
    }

    /// Consumes a key and the colon after the key, and returns the key without escapes.
    #[inline(always)]
    fn key(&mut self) -> Result<&str, Invalid> {
        if self.byte()? != b'"' {
            return Err(Invalid);
        }
        let plain = self.string()?;
        self.expect(b':')?;
        Ok(plain.unwrap_or(&self.unescaped))
    }

    /// Enters an array and returns the kind of its first item; `None` if the array is empty.
    pub(super) fn known_array(&mut self) -> Result<Option<Peek>, Invalid> {
        self.position += 1;
        if self.consume_if(b']')? { Ok(None) } else { self.peek().map(Some) }
    }

    /// The kind of the next item; `None` at the end of the array.
    pub(super) fn array_step(&mut self) -> Result<Option<Peek>, Invalid> {
        if self.consume_if(b',')? {
            return self.peek().map(Some);
        }
        self.expect(b']')?;
        Ok(None)
    }

    #[inline(always)]
    pub(super) fn known_str(&mut self) -> Result<&str, Invalid> {
        Ok(self.string()?.unwrap_or(&self.unescaped))
    }

    /// Consumes a string and returns its contents. Returns `None` if the string has escapes; the contents are then in
    /// `self.unescaped`.
    #[inline(always)]
    fn string(&mut self) -> Result<Option<&'t str>, Invalid> {
        let start = self.position + 1;
        let bytes = self.text.as_bytes();
        // `find` tests several bytes at once, as one `word`, for a quote, a backslash or a control character.
        let special = |word| is_byte(word, b'"') | is_byte(word, b'\\') | is_below(word, b' ');
        let end = start + find(&bytes[start..], special).ok_or(Invalid)?;
        if bytes[end] != b'"' {
            self.unescape()?;
            return Ok(None);
        }
        self.position = end + 1;
        Ok(Some(&self.text[start..end]))
    }

    /// Consumes a string that has escapes, and stores its contents in `self.unescaped`.
    #[cold]
    fn unescape(&mut self) -> Result<(), Invalid> {
        let mut jiter = Jiter::new(&self.text.as_bytes()[self.position..]);
        jiter.known_str()?.clone_into(&mut self.unescaped);
        self.position += jiter.current_index();
        Ok(())
    }

    /// Consumes a number, and returns the number's text as it was written.
    #[inline]
    pub(super) fn known_number_bytes(&mut self, peek: Peek) -> Result<&'t [u8], Invalid> {
        let start = self.position;
        let rest = &self.text.as_bytes()[self.position..];
        // The fast path takes a short integer without a sign or a leading zero, if a delimiter follows directly.
        let digits = rest.iter().take(FAST_DIGITS_MAX).take_while(|byte| byte.is_ascii_digit()).count();
        match rest.split_at(digits) {
            // A single digit, or several that do not start with 0; then `,`, `}` or `]`.
            ([_] | [b'1'..=b'9', ..], [b',' | b'}' | b']', ..]) => self.position += digits,
            _ => self.delegate(|jiter| jiter.known_number_bytes(peek).map(drop))?,
        }
        Ok(&rest[..self.position - start])
    }

    pub(super) fn known_null(&mut self) -> Result<(), Invalid> {
        self.delegate(Jiter::known_null)
    }

    pub(super) fn known_bool(&mut self, peek: Peek) -> Result<bool, Invalid> {
        self.delegate(|jiter| jiter.known_bool(peek))
    }

    /// Reads the next value with `jiter`, and advances past the value.
    #[inline(never)]
    fn delegate<T>(&mut self, read: impl FnOnce(&mut Jiter<'t>) -> Result<T, JiterError>) -> Result<T, Invalid> {
        let mut jiter = Jiter::new(&self.text.as_bytes()[self.position..]).with_allow_inf_nan();
        let value = read(&mut jiter)?;
        self.position += jiter.current_index();
        Ok(value)
    }
}
