//! Finds the pairs of a key and a value in free text. For example, the value of `password` is found in each of these:
//!
//! ```text
//! level=info password="a b"          Login(password='x', user='ann')     {"password"=>"x"}
//! /login?next=1&password=x           /go?to=%2Flogin%3Fpassword%3Dx      where password = 'x'
//! Login(password: x)                 {User:ann Password:x}               with password: "x"
//! refused password: x                [('password', 'x')]                 login --password x
//! password := "x"                    Map(password -> x)                  java -Dpassword=x
//! ```
//!
//! A colon is also punctuation, as in `cannot send email: timeout`. Nothing tells that from a pair, so the word after the
//! colon is covered too. `members` finds the keys in quotes before a colon, and `markup` those of XML. A terminal's colour
//! codes may stand around the key, the separator and the value.
use super::escaped::{DOUBLED_KEY_END, Decoded, hides_syntax};
use super::members::{self, Place, nested_length, unescaped};
use super::pattern::KeyTest;
use super::{entries, markup};
use metlog_model::colours::after_colours;
use percent_encoding::percent_decode_str;
use std::borrow::Cow;
use std::ops::Range;

/// The quotes around a value. An escaped quote opens a value inside another, as in `raw="password=\"x\""`.
const QUOTES: [&str; 3] = ["\"", "\\\"", "'"];

/// The words that precede the credentials in an `Authorization` header. The value includes the word after them.
const SCHEMES: [&str; 3] = ["bearer ", "basic ", "negotiate "];

/// What may stand between two pairs, apart from whitespace.
const BETWEEN_PAIRS: [&str; 7] = ["&amp;", "&", ",", ";", "|", r"\t", r"\u0026"];
const ESCAPED_LINE_ENDS: [&str; 2] = [r"\r\n", r"\n"];
/// The punctuation that may follow a value.
const CLOSING: [char; 7] = ['"', '\'', ',', ';', ')', ']', '}'];
const SENTENCE_ENDS: [char; 4] = ['.', ':', '!', '?'];

/// The words with which the reason for an error often begins. Any other word in lower case may be a password or a name.
const REASON_WORDS: &str = "access already authentication bad cannot connection context could denied does duplicate \
    empty error expected expired failed failure forbidden illegal incorrect internal invalid malformed missing must \
    network not operation parse permission refused rejected request required revoked signature the timed timeout too \
    unable unauthorized unavailable undefined unexpected unknown unrecognized unsupported wrong";

/// The first byte of a colour code.
const ESCAPE: u8 = 0x1b;
/// Whether a byte may separate a key from its value, or begin an option, a tag of XML, an escape sequence or a
/// colour code.
static MAY_SEPARATE: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0;
    while byte < table.len() {
        table[byte] = matches!(byte as u8, b'=' | b':' | b'%' | b',' | b'-' | b'<' | b'\\' | b'&' | ESCAPE);
        byte += 1;
    }
    table
};

/// False if a text cannot have a pair.
#[inline]
pub(super) fn has_separator(text: &str) -> bool {
    next_separator(text, 0).is_some()
}

#[inline]
fn next_separator(text: &str, mut from: usize) -> Option<usize> {
    let bytes = text.as_bytes();
    loop {
        let at = from + bytes[from..].iter().position(|byte| MAY_SEPARATE[usize::from(*byte)])?;
        let is_separator = match bytes[at] {
            b',' => matches!(bytes[..at], [.., b'"' | b'\'']),
            b'-' => matches!(bytes[at + 1..], [b'-', ..] | [b'>', b' ', ..]),
            b'\\' | b'&' => hides_syntax(&bytes[at..]),
            _ => true,
        };
        if is_separator {
            return Some(at);
        }
        from = at + 1;
    }
}

/// Finds the values of the text's pairs that have a covered key.
pub(super) fn pairs_in<'t>(text: &'t str, is_covered: KeyTest<'_>) -> Vec<Place<'t>> {
    let (mut places, has_escapes) = plain_pairs_in(text, is_covered);
    if has_escapes {
        places.sort_by_key(|(range, _)| range.start);
        let is_new = |(range, _): &Place<'_>| {
            let earlier = &places[..places.partition_point(|(known, _)| known.start <= range.start)];
            earlier.last().is_none_or(|(known, _)| known.end <= range.start)
        };
        let mut hidden = escaped_pairs_in(text, is_covered);
        hidden.retain(is_new);
        places.append(&mut hidden);
    }
    places
}

/// Finds the covered pairs and members that a text has once it is decoded. If it is too deep, it is covered whole.
fn escaped_pairs_in<'t>(text: &'t str, is_covered: KeyTest<'_>) -> Vec<Place<'t>> {
    let decoded = Decoded::new(text);
    let Ok(members) = members::covered("", &decoded.text, is_covered) else {
        return vec![(0..text.len(), text.into())];
    };
    let places = plain_pairs_in(&decoded.text, is_covered).0.into_iter().chain(members);
    places.map(|(range, value)| (decoded.source(range), value.into_owned().into())).collect()
}

/// Finds the covered pairs without decoding the text, and tells whether escape sequences may hide others.
fn plain_pairs_in<'t>(text: &'t str, is_covered: KeyTest<'_>) -> (Vec<Place<'t>>, bool) {
    let mut places = markup::covered(text, is_covered);
    let (mut has_escapes, mut has_entries) = (false, false);
    // The key before a `=` begins after the previous one, so that no byte is read more than twice.
    let mut after_equals_sign = 0;
    // Where the latest colour codes end, and the text between them and the codes before.
    let mut after_codes = 0;
    let mut before_codes = 0..0;
    let mut from = 0;
    while let Some(at) = next_separator(text, from) {
        from = at + 1;
        let before = if at == after_codes { before_codes.clone() } else { after_codes..at };
        let after = after_colours(&text[from..]);
        let place = match text.as_bytes()[at] {
            b'=' => {
                let key_from = std::mem::replace(&mut after_equals_sign, from).clamp(before.start, before.end);
                value_after_equals_sign(&text[key_from..before.end], after, is_covered)
            }
            b':' if text[..at].ends_with('"') => {
                has_escapes |= text[..from].ends_with(DOUBLED_KEY_END);
                has_entries |= text[..at].ends_with(entries::VALUE_KEY_END);
                None
            }
            b':' => value_after_colon(&text[before], after, is_covered),
            b'%' | b'\\' | b'&' if hides_syntax(&text.as_bytes()[at..]) => {
                has_escapes = true;
                None
            }
            b'%' => value_after_percent_sign(&text[before], after, is_covered),
            b',' => value_in_tuple(&text[before], after, is_covered),
            b'-' if after.starts_with('>') => value_after_arrow(&text[before], after, is_covered),
            b'-' => value_of_option(&text[before], after, is_covered),
            ESCAPE => {
                from = from.max(text.len() - after_colours(&text[at..]).len());
                before_codes = std::mem::replace(&mut after_codes, from)..at;
                None
            }
            _ => None,
        };

        if let Some((range, value)) = place.filter(|(range, _)| !range.is_empty()) {
            let start = text.len() - after.len();
            places.push((start + range.start..start + range.end, value));
            from = start + range.end;
        }
    }

    if has_entries {
        let found = entries::covered(text, is_covered).into_iter().filter(|(_, value)| !value.is_empty());
        places.extend(found.map(|(range, value)| (entries::without_quotes(text, range), value)));
    }
    (places, has_escapes)
}

/// True if a value is a word with which a reason begins after a colon: `token: unexpected end`.
pub(super) fn is_prose(text: &str, value: Range<usize>) -> bool {
    text[..value.start].ends_with(": ") && REASON_WORDS.split(' ').any(|word| word == &text[value.clone()])
}

/// A value without the parts that its copies may lack: the scheme before it, and the punctuation around it.
pub(super) fn without_framing(value: &str) -> &str {
    let value = value[scheme_length(value)..].trim_start_matches(['<', '(', '[', '{', '"', '\'', '`']);
    value.trim_end_matches(|c| CLOSING.contains(&c) || SENTENCE_ENDS.contains(&c) || matches!(c, '>' | '`'))
}

/// The value in the text `after` a `=`, if the text `before` it ends with a covered key.
fn value_after_equals_sign<'t>(before: &str, after: &'t str, is_covered: KeyTest<'_>) -> Option<Place<'t>> {
    let is_arrow = after.starts_with('>');
    let is_spaced = before.ends_with(' ');
    let before = before.trim_end_matches(' ');
    let before = if is_arrow { before.trim_end_matches(['"', '\'', '\\']) } else { before };

    // It is not known which characters the key has, so its start is tried at three places. In `f([user[email]`, the
    // path is `user[email]`.
    let word = suffix(before, |c| !c.is_whitespace() && !"\"?&;".contains(c));
    let path = suffix(word, |c| c.is_alphanumeric() || "_-.[]%".contains(c)).trim_start_matches(['-', '.', '[']);
    let name = name_at_end(word);
    let is_key = |key: &str| !key.is_empty() && is_covered(key);
    let has_key = is_key(name)
        || (path != name && is_key(&percent_decode_str(path).decode_utf8_lossy()))
        || (word != path && word != name && is_key(word))
        // A property on Java's command line.
        || (word[..word.len() - name.len()].ends_with('-') && name.strip_prefix('D').is_some_and(is_key));
    if !has_key {
        return None;
    }

    // In logfmt, a space after the sign means an empty value.
    let rest = if is_arrow || is_spaced { after.trim_start_matches(['>', '=']).trim_start_matches(' ') } else { after };
    let is_placeholder = is_spaced && rest.starts_with(['?', '$', ':', '%', '@']);
    let is_in_query = before[..before.len() - word.len()].ends_with(['?', '&']);
    (!is_placeholder).then(|| value_at(after, after.len() - rest.len(), is_in_query))
}

/// The value in the text `after` the dash of ` -> `, if the text `before` it ends with a covered key, and not a path.
fn value_after_arrow<'t>(before: &str, after: &'t str, is_covered: KeyTest<'_>) -> Option<Place<'t>> {
    let before = before.strip_suffix(' ')?.trim_end_matches([' ', '"', '\'', '\\']);
    let name = name_at_end(before);
    let is_key = name.starts_with(is_name_start) && !before[..before.len() - name.len()].ends_with('/');
    let rest = after[1..].trim_start_matches(' ');
    (is_key && is_covered(name)).then(|| value_at(after, after.len() - rest.len(), false))
}

/// The value in the text `after` a colon, if the text `before` it ends with a covered key.
fn value_after_colon<'t>(before: &str, after: &'t str, is_covered: KeyTest<'_>) -> Option<Place<'t>> {
    let before = before.trim_end_matches(' ');
    let path = name_at_end(before);
    let (parent, name) = path.rsplit_once('.').unwrap_or(("", path));
    // A key that is nested in a covered one does not count, because `email.py:12` is a line of a file.
    let is_key = || is_covered(name) || (!parent.is_empty() && is_covered(path) && !is_covered(parent));
    if !name.starts_with(is_name_start) || !is_key() {
        return None;
    }

    // These are a module's path, a URL's scheme, its host, and a namespace of XML.
    let lead = &before[..before.len() - path.len()];
    let is_namespace = (lead.ends_with('<') || lead.ends_with("</")) && !after.starts_with(' ');
    if lead.ends_with("::") || after.starts_with(':') || after.starts_with("//") || lead.ends_with("//") || is_namespace
    {
        return None;
    }

    let rest = after_colours(after.strip_prefix('=').unwrap_or(after).trim_start_matches([' ', '\t']));
    let (mut range, mut value) = value_at(after, after.len() - rest.len(), false);
    // The value of the header `Cookie` is a list of pairs.
    while let Some(next) = after[range.end..].strip_prefix("; ").filter(|next| starts_with_key(next))
        && starts_with_key(&value)
    {
        range.end = value_at(after, after.len() - next.len(), false).0.end;
        value = Cow::Borrowed(&after[range.clone()]);
    }
    Some((range, value))
}

/// The value in the text `after` a comma, if that is within a tuple of a covered key in quotes and one value. A longer
/// tuple is rather a list of names, such as the columns of a table.
fn value_in_tuple<'t>(before: &str, after: &'t str, is_covered: KeyTest<'_>) -> Option<Place<'t>> {
    let quoted = before.strip_suffix(['"', '\''])?.trim_end_matches('\\');
    let name = suffix(quoted, is_name_char);
    let lead = quoted[..quoted.len() - name.len()].strip_suffix(['"', '\''])?;
    let is_first = lead.trim_end_matches(['\\', 'b', 'u']).trim_ascii_end().ends_with(['(', '[', '{']);
    if !is_first || name.is_empty() || !is_covered(name) {
        return None;
    }

    let rest = after.trim_ascii_start();
    let start = after.len() - rest.len();
    let range = match quoted_at(after, start) {
        Some(range) => range,
        None if rest.starts_with(['[', '{']) => return Some(value_at(after, start, false)),
        None => start..start + rest.split([',', ')', ']', '}']).next()?.trim_ascii_end().len(),
    };
    let later = after[range.end..].trim_start_matches(['\\', '"', '\'']).trim_ascii_start();
    (!later.starts_with(',')).then(|| (range.clone(), unescaped(&after[range])))
}

/// The value in the text `after` a dash, if that begins an option with a covered name, and a space follows the name.
fn value_of_option<'t>(before: &str, after: &'t str, is_covered: KeyTest<'_>) -> Option<Place<'t>> {
    let option = after.strip_prefix('-').filter(|_| !before.ends_with(is_name_char))?;
    let spaced = option.trim_start_matches(is_name_char);
    let name = &option[..option.len() - spaced.len()];
    let rest = spaced.strip_prefix(' ')?.trim_start_matches(' ');
    let is_pair = name.starts_with(is_name_start) && !rest.starts_with(['-', '=']) && is_covered(name);
    is_pair.then(|| value_at(after, after.len() - rest.len(), false))
}

/// The value in the text `after` a `%`, if that encodes the `=` of a covered key: in a URL within another URL.
fn value_after_percent_sign<'t>(before: &str, after: &'t str, is_covered: KeyTest<'_>) -> Option<Place<'t>> {
    let rest = after.strip_prefix("3D").or_else(|| after.strip_prefix("3d"))?;
    let name = name_at_end(before);
    if name.is_empty() || !is_covered(name) {
        return None;
    }

    let is_end = |&(at, c): &(usize, char)| c.is_whitespace() || "&\"'".contains(c) || rest[at..].starts_with("%26");
    let length = rest.char_indices().find(is_end).map_or(rest.len(), |(at, _)| at);
    let once = percent_decode_str(&rest[..length]).decode_utf8_lossy();
    let value = percent_decode_str(&once).decode_utf8_lossy().into_owned();
    let start = after.len() - rest.len();
    Some((start..start + length, value.into()))
}

/// The value that begins at `start`, without its quotes or encoding.
fn value_at(text: &str, start: usize, is_in_query: bool) -> Place<'_> {
    if let Some(range) = quoted_at(text, start).or_else(|| wrapped_at(text, start)) {
        return (range.clone(), unescaped(&text[range]));
    }
    let start = text.len() - text[start..].trim_start_matches("Some(").len();

    // A bare value goes on after its brackets, as the password `[a]b` does, and after its scheme.
    let rest = &text[start..];
    let nested = if rest.starts_with(['[', '{']) && !is_in_query { nested_length(rest) } else { scheme_length(rest) };
    let is_end = |&(at, c): &(usize, char)| match c {
        ' ' | '\t' | '\r' | '\n' | '\x1b' => true,
        '&' | '"' if is_in_query => true,
        '<' => rest[at..].starts_with("</"),
        // These may be a part of a password, unless another pair follows.
        '&' | ',' | ';' | '|' | '\\' => starts_next_pair(&rest[at..]),
        _ => false,
    };
    let mut later = rest[nested..].char_indices().map(|(at, c)| (nested + at, c));
    let end = later.find(is_end).map_or(rest.len(), |(at, _)| at);
    // The punctuation of the surrounding text is not a part of the value.
    let bare = &rest[nested..end];
    let bare = bare.strip_suffix(SENTENCE_ENDS).filter(|it| it.ends_with([')', ']', '}'])).unwrap_or(bare);
    let end = nested + bare.trim_end_matches(CLOSING).len();

    let value = &rest[..end];
    (start..start + end, if is_in_query { percent_decode_str(value).decode_utf8_lossy() } else { Cow::Borrowed(value) })
}

/// The content of the quotes in a value such as `Some(Name("a b"))` at `start`, if it has nothing else.
fn wrapped_at(text: &str, start: usize) -> Option<Range<usize>> {
    let rest = text[start..].trim_start_matches(|c: char| c.is_ascii_alphabetic() || c == '(');
    let inner = text.len() - rest.len();
    let range = text[start..inner].ends_with('(').then(|| quoted_at(text, inner))??;
    let later = text[range.end..].trim_start_matches(['\\', '"', '\'']);
    (later.is_empty() || later.starts_with(')')).then_some(range)
}

/// The content of the quotes that open at `start`, or after the `b` or `u` of a Python string there.
pub(super) fn quoted_at(text: &str, start: usize) -> Option<Range<usize>> {
    let rest = &text[start..];
    let rest = rest.strip_prefix(['b', 'u']).filter(|rest| rest.starts_with('\'')).unwrap_or(rest);
    let quote = QUOTES.into_iter().find(|quote| rest.starts_with(quote))?;
    let start = text.len() - rest.len() + quote.len();
    Some(start..start + quoted_length(&text[start..], quote))
}

/// The length of the scheme with which a value begins, with its space, or else 0.
fn scheme_length(value: &str) -> usize {
    let is_start = |scheme: &&str| value.get(..scheme.len()).is_some_and(|start| start.eq_ignore_ascii_case(scheme));
    SCHEMES.into_iter().find(is_start).map_or(0, str::len)
}

/// True if a text begins with a separator and another pair.
fn starts_next_pair(text: &str) -> bool {
    BETWEEN_PAIRS.iter().any(|between| text.strip_prefix(between).is_some_and(starts_with_key))
        || ESCAPED_LINE_ENDS.iter().any(|end| text.strip_prefix(end).is_some_and(starts_with_label))
}

/// True if a text begins with a name and a `=`, or a name, a colon and a space.
fn starts_with_label(text: &str) -> bool {
    starts_with_key(text)
        || (text.starts_with(is_name_start) && text.trim_start_matches(is_name_char).starts_with(": "))
}

/// True if a text begins with a name and a `=`.
fn starts_with_key(text: &str) -> bool {
    text.starts_with(is_name_start) && text.trim_start_matches(is_name_char).starts_with('=')
}

pub(super) fn is_name_start(c: char) -> bool {
    c.is_ascii_alphabetic() || c == '_'
}

pub(super) fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.')
}

/// The name at the end of a text, without the dashes of an option or the end of an escape sequence.
fn name_at_end(text: &str) -> &str {
    let name = suffix(text, is_name_char);
    let escape_bytes = match text.as_bytes()[..text.len() - name.len()].last() {
        Some(b'%') if name.starts_with(|c: char| c.is_ascii_digit()) => 2,
        Some(b'\\') if name.starts_with(['n', 'r', 't']) => 1,
        _ => 0,
    };
    name.get(escape_bytes..).unwrap_or_default().trim_start_matches(['-', '.'])
}

/// The longest end of a text whose characters all pass a test.
fn suffix(text: &str, test: impl Fn(char) -> bool) -> &str {
    &text[text.trim_end_matches(test).len()..]
}

/// The length of `text` before the closing `quote`, or its whole length if the quote is never closed.
pub(super) fn quoted_length(text: &str, quote: &str) -> usize {
    let bytes = text.as_bytes();
    let mut at = 0;
    while at < bytes.len() && !bytes[at..].starts_with(quote.as_bytes()) {
        // In a value between escaped quotes, an escape sequence is escaped a second time, and takes four bytes: `\\\"`.
        let is_twice = quote.len() > 1 && bytes[at..].starts_with(br"\\\");
        at += match bytes[at] {
            b'\\' if is_twice => 4,
            b'\\' => 2,
            _ => 1,
        };
    }
    at.min(bytes.len())
}
