//! Finds where the lines of a text end: at newlines, at carriage returns, or after each object of a JSON array.
//!
//! ```text
//! [ {"msg":"a"},             two lines: {"msg":"a"}
//!   {"msg":"b"} ]                  and  {"msg":"b"}
//! ```
//!
//! The start of a text decides its framing. No state is carried between lines, so reading can resume after any line.
use serde::de::IgnoredAny;
use std::collections::HashMap;

/// How many bytes at the start of a text are examined to detect its framing.
pub(crate) const START_BYTES_MAX: usize = 64 << 10;

/// The text that precedes the objects of [`Framing::Records`], ignoring case and white space.
const OPENINGS: [&str; 4] = [r#"{"records":["#, r#"{"events":["#, r#"{"entries":["#, r#"{"logs":["#];

/// How the lines of a text are delimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Framing {
    /// LF or CRLF. A lone CR is text, as in a progress bar.
    Newlines,
    /// CR, LF or CRLF.
    CarriageReturns,
    /// Each object is a line. So is any text between the objects, other than an array's punctuation.
    Array,
    /// Each object is a line, in an array that is the only member of an outer object, as CloudTrail and Azure write
    /// their events. Holds the matching entry of [`OPENINGS`], and the array's key.
    Records(&'static str, ListKey),
}

/// The key of one of the [`OPENINGS`], padded with spaces. Keeps the file's spelling, because privacy rules are
/// case-sensitive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ListKey([u8; 8]);

impl ListKey {
    fn from_start(start: &str) -> ListKey {
        let mut letters = start.split('"').nth(1).unwrap_or_default().bytes().filter(u8::is_ascii_alphabetic);
        ListKey(std::array::from_fn(|_| letters.next().unwrap_or(b' ')))
    }

    pub(crate) fn as_str(&self) -> &str {
        str::from_utf8(self.0.trim_ascii_end()).unwrap_or_default()
    }
}

impl Framing {
    /// Whether the lines are the objects of a JSON array.
    pub(crate) fn is_array(self) -> bool {
        matches!(self, Framing::Array | Framing::Records(..))
    }

    /// The key of the array, unless the key is `records`, which is only the envelope around a cloud provider's events.
    pub(crate) fn list(self) -> Option<ListKey> {
        let Framing::Records(_, key) = self else { return None };
        (!key.as_str().eq_ignore_ascii_case("records")).then_some(key)
    }

    /// Detects the framing of a text from its start. JSON arrays are only considered if `takes_arrays`.
    pub(crate) fn detect(start: &str, takes_arrays: bool) -> Framing {
        if takes_arrays && first_item(start).is_some_and(may_be_object) && !has_text_after_array(start) {
            Framing::Array
        } else if takes_arrays && let Some(opening) = OPENINGS.into_iter().find(|known| has_records(start, known)) {
            Framing::Records(opening, ListKey::from_start(start))
        } else if !start.contains('\n') && start.trim_end_matches('\r').contains('\r') {
            Framing::CarriageReturns
        } else {
            Framing::Newlines
        }
    }

    /// Whether `start` is enough to detect the framing, so that later lines cannot change the result.
    pub(crate) fn is_decided(start: &str) -> bool {
        let may_have_records =
            OPENINGS.iter().any(|expected| expected.starts_with(&opening(start, expected))) && start.contains('{');
        start.contains('\n')
            && !may_have_records
            && !matches!(first_item(start).map(str::trim_ascii_end), Some("" | "{"))
    }
}

/// The start of a text in lower case and without white space, cut to one character more than `expected`.
fn opening(start: &str, expected: &str) -> String {
    let characters = start.trim_start_matches('\u{feff}').chars().filter(|c| !c.is_ascii_whitespace());
    characters.take(expected.len() + 1).map(|c| c.to_ascii_lowercase()).collect()
}

/// Whether a text starts with the `expected` entry of [`OPENINGS`], followed by an object or the end of the array.
fn has_records(start: &str, expected: &str) -> bool {
    // An ordinary JSON log line may start with the same key, but has other keys too.
    let has_other_keys = || {
        let line = start.trim_start_matches('\u{feff}').trim_ascii_start().lines().next().unwrap_or_default();
        serde_json::from_str::<HashMap<String, IgnoredAny>>(line).is_ok_and(|members| members.len() > 1)
    };
    matches!(opening(start, expected).strip_prefix(expected), Some("{" | "]")) && !has_other_keys()
}

/// True for the start of a request with logs in OTLP's JSON.
#[inline]
pub(crate) fn is_otlp(line: &[u8]) -> bool {
    line.strip_prefix(b"{").is_some_and(|members| members.trim_ascii_start().starts_with(b"\"resourceLogs\""))
}

/// The text after a leading `[`, or `None` if the text starts with anything else.
fn first_item(start: &str) -> Option<&str> {
    Some(start.trim_start_matches('\u{feff}').trim_ascii_start().strip_prefix('[')?.trim_ascii_start())
}

/// Whether the text after a leading `[` could be a JSON object. Many text logs start with a bracket too.
fn may_be_object(item: &str) -> bool {
    match item.strip_prefix('{').map(str::trim_ascii_start) {
        Some(members) => members.is_empty() || members.starts_with(['"', '}']),
        None => matches!(item.trim_ascii_end(), "" | "]"),
    }
}

/// True for a text log whose lines start with an array, such as `[{"id":1}] done`.
fn has_text_after_array(start: &str) -> bool {
    let line = start.trim_start_matches('\u{feff}').trim_ascii_start().lines().next().unwrap_or_default();
    let mut values = serde_json::Deserializer::from_str(line).into_iter::<IgnoredAny>();
    let Some(Ok(_)) = values.next() else { return false };
    let rest = line[values.byte_offset()..].trim_ascii_start();
    !rest.is_empty() && !rest.starts_with(',') && !first_item(rest).is_some_and(may_be_object)
}

/// What to do with the next *unit* of input: a byte, or a code unit of UTF-16.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Append the unit to the line.
    Keep,
    /// Drop the unit.
    Skip,
    /// Discard the line so far, which was only punctuation, and start the line with this unit.
    Restart,
    /// Discard the line so far and this unit, which are all punctuation.
    Discard,
    /// Append the unit, and end the line.
    Close,
    /// End the line without the unit, which is its terminator.
    Terminate,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Before the first character that belongs to the line.
    Start,
    /// In a line that is not an object of an array.
    Text,
    Object,
    /// After a line break in an object.
    Indentation,
    String,
    /// After a backslash in a string.
    Escape,
}

/// A state machine that finds the end of one line.
#[derive(Debug)]
pub(crate) struct Splitter {
    framing: Framing,
    state: State,
    /// How many objects are open.
    depth: usize,
    /// How many bytes of the framing's opening the line has matched so far. `None` after a mismatch.
    matched: Option<usize>,
}

impl Splitter {
    pub(crate) fn new(framing: Framing) -> Splitter {
        Splitter { framing, state: State::Start, depth: 0, matched: Some(0) }
    }

    /// Whether everything so far was an array's punctuation.
    pub(crate) fn is_between_objects(&self) -> bool {
        self.framing.is_array() && self.state == State::Start
    }

    /// Takes the next unit of input, and says what to do with it.
    pub(crate) fn step(&mut self, unit: u16) -> Step {
        let character = char::from_u32(u32::from(unit)).unwrap_or(char::REPLACEMENT_CHARACTER);
        let (state, step) = match (self.framing, self.state, character) {
            // NULs before a line are the hole that a writer leaves when its file is truncated.
            (_, State::Start, '\0') => (State::Start, Step::Skip),
            (Framing::Array, ..) => self.in_array(character),
            (Framing::Records(opening, _), ..) => self.in_records(opening, character),
            // The second half of a CRLF.
            (Framing::CarriageReturns, State::Start, '\n') => (State::Start, Step::Skip),
            (Framing::CarriageReturns, _, '\r') | (_, _, '\n') => (State::Text, Step::Terminate),
            _ => (State::Text, Step::Keep),
        };
        self.state = state;
        step
    }

    /// The next state and step within [`Framing::Records`]. The `opening`, such as `{"records":[`, is first read as if
    /// it began an object of the array, and is discarded once all of it has matched. The outer `}` is punctuation too.
    fn in_records(&mut self, opening: &str, character: char) -> (State, Step) {
        if self.state == State::Start && character == '}' {
            return (State::Start, Step::Keep);
        }
        let (state, step) = self.in_array(character);
        if state != State::Start && !character.is_ascii_whitespace() {
            let is_next = |at: &usize| opening[*at..].starts_with(character.to_ascii_lowercase());
            self.matched = self.matched.filter(is_next).map(|at| at + 1);
        }
        if self.matched == Some(opening.len()) {
            self.matched = Some(0);
            return (State::Start, Step::Discard);
        }
        (state, step)
    }

    /// The next state and step within a JSON array.
    fn in_array(&mut self, character: char) -> (State, Step) {
        match (self.state, character) {
            (State::Start, '\n') => (State::Start, Step::Discard),
            // The last four characters are the byte order mark: one unit in UTF-16, and three bytes in UTF-8.
            (State::Start, ' ' | '\t' | '\r' | '[' | ']' | ',' | '\u{feff}' | '\u{ef}' | '\u{bb}' | '\u{bf}') => {
                (State::Start, Step::Keep)
            }
            (State::Start, '{') => {
                self.depth = 1;
                (State::Object, Step::Restart)
            }
            // A JSON string cannot contain a line break, so the object was cut off.
            (State::Text | State::String | State::Escape, '\n') => (State::Text, Step::Terminate),
            (State::Start | State::Text, _) => (State::Text, Step::Keep),
            (State::String, '\\') => (State::Escape, Step::Keep),
            (State::String, '"') => (State::Object, Step::Keep),
            (State::String | State::Escape, _) | (_, '"') => (State::String, Step::Keep),
            (_, '\r' | '\n') | (State::Indentation, ' ' | '\t') => (State::Indentation, Step::Skip),
            (_, '{') => {
                self.depth += 1;
                (State::Object, Step::Keep)
            }
            (_, '}') => {
                self.depth -= 1;
                (State::Object, if self.depth == 0 { Step::Close } else { Step::Keep })
            }
            _ => (State::Object, Step::Keep),
        }
    }
}
