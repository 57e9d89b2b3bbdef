//! Strips ANSI colour codes from text. Intake and the web UI share this code, so that a search finds the text that the
//! UI shows.
use std::borrow::Cow;

/// How every colour code begins.
const START: &str = "\u{1b}[";
/// How a colour code ends. grep and gcc follow each colour with `K`, which clears the rest of the line.
const ENDS: [char; 2] = ['m', 'K'];

/// Removes the ANSI escape sequences that set colours. Other sequences, such as cursor movements, stay in the text.
pub fn without_colours(text: &str) -> Cow<'_, str> {
    // Few lines have an escape sequence, and searching for one character is faster than searching for two.
    if memchr::memchr(0x1b, text.as_bytes()).is_none() {
        return Cow::Borrowed(text);
    }
    let Some((first, rest)) = text.split_once(START) else { return Cow::Borrowed(text) };
    let mut plain = first.to_owned();
    for part in rest.split(START) {
        match after_parameters(part) {
            Some(after) => plain.push_str(after),
            None => plain.extend([START, part]),
        }
    }
    Cow::Owned(plain)
}

/// A text without the colour codes at its start.
#[inline]
pub fn after_colours(mut text: &str) -> &str {
    while let Some(after) = text.strip_prefix(START).and_then(after_parameters) {
        text = after;
    }
    text
}

/// True if a text ends in a colour code, however its first character is written: JSON has `\u001b`, and a shell `\e`.
pub fn ends_in_colour(text: &str) -> bool {
    text.strip_suffix(ENDS).is_some_and(|rest| rest.trim_end_matches(is_parameter).ends_with('['))
}

/// What follows a colour code, given the text after its [`START`]; `None` for any other escape sequence.
fn after_parameters(text: &str) -> Option<&str> {
    text.trim_start_matches(is_parameter).strip_prefix(ENDS)
}

fn is_parameter(character: char) -> bool {
    character.is_ascii_digit() || character == ';' || character == ':'
}
