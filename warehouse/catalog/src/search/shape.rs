//! The *shape* of a text: the text with `0` in place of each number and hexadecimal ID.
//!
//! Millions of log lines have a few thousand shapes. A search for words finds in those exactly what it would in the lines.

/// Includes all of UTF-8's longer characters, because some of them match ASCII letters when case is ignored.
fn is_of_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || !byte.is_ascii()
}

/// Replaces `shape` with that of `text`.
pub(super) fn write(text: &str, shape: &mut String) {
    shape.clear();
    let bytes = text.as_bytes();
    let mut copied = 0;
    while let Some(digit) = bytes[copied..].iter().position(u8::is_ascii_digit).map(|at| copied + at) {
        let run = |is_in: fn(&u8) -> bool| digit + bytes[digit..].iter().take_while(|byte| is_in(byte)).count();
        let start = digit - bytes[copied..digit].iter().rev().take_while(|byte| byte.is_ascii_hexdigit()).count();
        let is_boundary = |at: Option<&u8>| at.is_none_or(|byte| !is_of_word(*byte));
        let hex_end = is_boundary(bytes[..start].last()).then(|| run(u8::is_ascii_hexdigit));
        let replaced = match hex_end.filter(|end| is_boundary(bytes.get(*end))) {
            Some(end) => start..end,
            None => digit..run(u8::is_ascii_digit),
        };
        shape.push_str(&text[copied..replaced.start]);
        shape.push('0');
        copied = replaced.end;
    }
    shape.push_str(&text[copied..]);
}

/// True if this literal occurs in a shape wherever it occurs in the text, and nowhere else, with or without regard to case.
/// It then has no digit, and neither of its ends can be a piece of a hexadecimal ID.
pub fn preserves(literal: &str) -> bool {
    let may_be_id = |word: &[u8]| !word.is_empty() && word.iter().all(u8::is_ascii_hexdigit);
    let words = || literal.as_bytes().split(|byte| !is_of_word(*byte));
    !literal.bytes().any(|byte| byte.is_ascii_digit())
        && !words().next().into_iter().chain(words().next_back()).any(may_be_id)
}
