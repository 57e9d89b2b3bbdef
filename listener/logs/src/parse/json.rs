//! Flattens a JSON object into fields, with the keys that Metlog JSON would give them: `a.b`, `list[0]`.
//!
//! A flat and simple object is only sliced. Any other object goes through `jiter`, a parser that yields one value at a
//! time: `peek` tells the kind of the next value, and the `known_…` methods read a value of that kind.
use crate::record::{Fields, Span, append};
use jiter::{Jiter, Peek};
use metlog_formats::metlog_json::{DEPTH_MAX, FIELDS_MAX, PATH_BYTES_MAX, without_lone_surrogates};
use metlog_model::wire::short;
use std::cell::Cell;
use std::fmt::Write;
use std::ops::Range;

thread_local! {
    /// A reusable buffer in which jiter decodes strings with escapes.
    static TAPE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Replaces `fields` with the members of an object; `None` if the text is anything else. `path` is scratch space.
pub(super) fn flatten(text: &str, path: &mut String, fields: &mut Fields) -> Option<()> {
    // The last attempt is for escapes of half a UTF-16 pair, such as `\ud83d`, which jiter refuses.
    read_simple(text, fields)
        .or_else(|| flatten_valid(text, path, fields))
        .or_else(|| flatten_valid(&without_lone_surrogates(text)?, path, fields))
}

/// The fast path, for a flat object of strings without escapes, decimal numbers and booleans. Most lines are like that,
/// and only need slicing. Returns `None` for any other text.
fn read_simple(text: &str, fields: &mut Fields) -> Option<()> {
    let line = text.as_bytes();
    if !line.starts_with(b"{") || has_escape_or_control(line) {
        return None;
    }
    fields.slice(text, |spans| find_simple_members(line, spans))
}

/// Adds the position of each key and value of a flat object. Returns `None` at anything that needs the general path.
#[inline(always)]
fn find_simple_members(line: &[u8], spans: &mut Vec<Span>) -> Option<()> {
    // The offset of the `{` or `,` before the next member.
    let mut at = 0;
    while spans.len() < FIELDS_MAX {
        let key = simple_string(line, after_space(line, at + 1))?;
        if line.get(key.end + 1) != Some(&b':') {
            return None;
        }
        // The value follows the closing quote of its key, and the colon.
        let start = after_space(line, key.end + 2);
        let is_string = line.get(start) == Some(&b'"');
        let value = if is_string { simple_string(line, start)? } else { simple_word(line, start)? };
        at = value.end + usize::from(is_string);
        spans.push(Span { key, value });
        match line.get(at..)? {
            [b',', ..] => (),
            [b'}'] => return Some(()),
            _ => return None,
        }
    }
    None
}

/// Whether the line has a backslash or a control character. Branch-free per byte, so that the compiler vectorises it.
fn has_escape_or_control(line: &[u8]) -> bool {
    const STEP: usize = 32;
    #[inline(always)]
    fn has_any(bytes: &[u8]) -> bool {
        bytes.iter().fold(0_u8, |found, byte| found | u8::from(*byte < b' ') | u8::from(*byte == b'\\')) != 0
    }
    // Check whole steps, and then one last step that may overlap them, so that no slow loop for a remainder is
    // needed.
    match line.last_chunk::<STEP>() {
        Some(last) => has_any(&line[..line.len() / STEP * STEP]) || has_any(last),
        None => has_any(line),
    }
}

#[inline(always)]
fn after_space(line: &[u8], at: usize) -> usize {
    if line.get(at) == Some(&b' ') { at + 1 } else { at }
}

/// The range inside the quotes of the string at offset `at`. The line must have no escapes.
#[inline(always)]
fn simple_string(line: &[u8], at: usize) -> Option<Range<usize>> {
    let [b'"', rest @ ..] = line.get(at..)? else { return None };
    let length = short::find(rest, |word| short::is_byte(word, b'"'))?;
    Some(at + 1..at + 1 + length)
}

/// The range of the number or boolean at offset `at`.
#[inline(always)]
fn simple_word(line: &[u8], at: usize) -> Option<Range<usize>> {
    let rest = line.get(at..)?;
    let digits_at = |at: usize| rest[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let length = match digits_at(0) {
        0 => ["true", "false"].into_iter().find(|word| rest.starts_with(word.as_bytes()))?.len(),
        // JSON forbids leading zeros.
        2.. if rest[0] == b'0' => return None,
        whole if rest.get(whole) == Some(&b'.') && digits_at(whole + 1) > 0 => whole + 1 + digits_at(whole + 1),
        whole => whole,
    };
    Some(at..at + length)
}

/// The general path, for any valid JSON object.
fn flatten_valid(text: &str, path: &mut String, fields: &mut Fields) -> Option<()> {
    let result = flatten_to_depth(text, DEPTH_MAX, path, fields);
    if fields.len() > FIELDS_MAX {
        // Too many fields: keep nested values as JSON text, so that a short line cannot become a huge row.
        return flatten_to_depth(text, 0, path, fields);
    }
    result
}

/// Flattens `depth` levels of nesting. Deeper values stay JSON text.
fn flatten_to_depth(text: &str, depth: usize, path: &mut String, fields: &mut Fields) -> Option<()> {
    path.clear();
    fields.clear();
    let jiter = Jiter::with_tape(text.as_bytes(), TAPE.take()).with_allow_inf_nan();
    let mut reading = Reading { text, jiter, path, fields };
    let first_key = reading.jiter.next_object().ok()?;
    let has_members = first_key.is_some();
    reading.path.push_str(first_key.unwrap_or_default());
    let result = reading.members(has_members, 0, depth).and_then(|()| reading.jiter.finish().ok());
    TAPE.set(reading.jiter.into_tape());
    result
}

/// An object that is being flattened.
struct Reading<'t, 'b> {
    text: &'t str,
    jiter: Jiter<'t>,
    /// The key of the current value.
    path: &'b mut String,
    fields: &'b mut Fields,
}

impl Reading<'_, '_> {
    /// Adds the members of an object. If `has_more`, the first member's key is already in the path, from offset
    /// `key_at`.
    fn members(&mut self, mut has_more: bool, key_at: usize, depth: usize) -> Option<()> {
        while has_more {
            let peek = self.jiter.peek().ok()?;
            self.value(peek, depth)?;
            self.path.truncate(key_at);
            let next_key = self.jiter.next_key().ok()?;
            has_more = next_key.is_some();
            if let Some(key) = next_key {
                append(self.path, key);
            }
        }
        Some(())
    }

    /// Adds the current value, flattening `depth` more levels.
    fn value(&mut self, peek: Peek, depth: usize) -> Option<()> {
        let length = self.path.len();
        let flattens = depth > 0 && self.path.len() <= PATH_BYTES_MAX;
        match peek {
            Peek::String => self.fields.push(self.path, self.jiter.known_str().ok()?),
            // A null gives no field, like an empty cell of a table, so that SQL sees null and not the text `null`.
            Peek::Null => self.jiter.known_null().ok()?,
            Peek::Object if flattens => match self.jiter.known_object().ok()? {
                None => self.fields.push(self.path, "{}"),
                Some(key) => {
                    self.path.extend([".", key]);
                    self.members(true, length + 1, depth - 1)?;
                }
            },
            // journald writes a message as an array of bytes if it has control characters, such as colour codes.
            Peek::Array if self.path == "MESSAGE" => {
                let start = self.jiter.current_index();
                self.jiter.known_skip(peek).ok()?;
                let array = self.text.get(start..self.jiter.current_index())?;
                let bytes = serde_json::from_str::<Vec<u8>>(array).unwrap_or_else(|_| array.into());
                self.fields.push(self.path, &String::from_utf8_lossy(&bytes));
            }
            Peek::Array if flattens => {
                let mut next = self.jiter.known_array().ok()?;
                let mut index = 0;
                if next.is_none() {
                    self.fields.push(self.path, "[]");
                }
                while let Some(peek) = next {
                    self.path.truncate(length);
                    write!(self.path, "[{index}]").ok()?;
                    self.value(peek, depth - 1)?;
                    next = self.jiter.array_step().ok()?;
                    index += 1;
                }
            }
            // A number, a boolean, or a value that is not flattened keeps its JSON text.
            _ => {
                let start = self.jiter.current_index();
                self.jiter.known_skip(peek).ok()?;
                self.fields.push(self.path, self.text.get(start..self.jiter.current_index())?);
            }
        }
        (self.fields.len() <= FIELDS_MAX).then_some(())
    }
}

/// Replaces `text` with the fields as an object of strings.
pub(crate) fn write_object(fields: &Fields, text: &mut String) {
    let mut bytes = std::mem::take(text).into_bytes();
    bytes.clear();
    // Serializing strings cannot fail, and always gives UTF-8.
    let _ = serde::Serializer::collect_map(&mut serde_json::Serializer::new(&mut bytes), fields.iter());
    *text = String::from_utf8(bytes).unwrap_or_default();
}

/// The offset at which a JSON object seems to begin, after a text header.
pub(crate) fn start_in(line: &str) -> Option<usize> {
    line.find("{\"").filter(|at| line[..*at].ends_with([' ', '\t', '|', ':']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simple_lines_are_read_as_the_parser_reads_them() {
        let line = r#"{"a": "é, b", "long key":10.5,"":0,"c":true,"c":false}"#;
        let mut simple = Fields::default();
        let mut parsed = Fields::default();
        assert_eq!(read_simple(line, &mut simple), Some(()));
        for (at, old) in line.char_indices() {
            for new in ["", "\"", "\\", "\t", " ", "0", ".", "e", "-", ",", ":", "{", "}", "[", "é"] {
                let changed = [&line[..at], new, &line[at + old.len_utf8()..]].concat();
                if read_simple(&changed, &mut simple).is_some() {
                    assert_eq!(flatten_valid(&changed, &mut String::new(), &mut parsed), Some(()), "{changed}");
                    assert_eq!(simple, parsed, "{changed}");
                }
            }
        }
    }
}
