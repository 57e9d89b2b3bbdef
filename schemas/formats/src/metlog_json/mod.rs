//! Metlog JSON, `env_version` 0.8: one object per message, as sent by every Metlog client since 2011.
//!
//! | key | accepted values | any other value |
//! |---|---|---|
//! | `type` | string, required | refused |
//! | `timestamp` | RFC 3339, with or without `Z` or an offset; missing or null: the time of receipt | refused |
//! | `logger`, `metlog_hostname` or `hostname` | string or null | refused |
//! | `severity` | 0 to 7, as number or text; missing or null: 6 | refused |
//! | `metlog_pid` or `pid` | whole number, as number or text; missing or null: 0 | refused |
//! | `env_version` | string, number or null | refused |
//! | `payload` | string; number or boolean, as written; null is empty; object or array, as written | |
//! | `tokens` | array: a string as it is, anything else as written; no array: one such token | |
//! | `fields` | anything, see below | |
//! | any other key | as if it were in `fields` | |
//!
//! `fields` is flattened: `{"headers": {"path": "/"}, "list": [1, {"a": 2}]}` yields the keys `headers.path`,
//! `list[0]`, `list[1].a`. Numbers, `true` and `false` are kept verbatim, as are `{}` and `[]` inside `fields`. A null
//! gives no field. If `fields` is not an object, it yields `fields` (a scalar) or `fields[0]`… (an array); null, `{}`
//! and `[]` yield no field. Within `fields` a duplicate key gets `#2` (see [`Row::field`]); for other keys the last one
//! wins.
//!
//! Flattening is limited, so that a short message cannot expand into a long row. To lose nothing, these values are kept
//! as JSON text under their own key:
//! * anything more than [`DEPTH_MAX`] levels deep, or inside a value whose key exceeds [`PATH_BYTES_MAX`] bytes;
//! * a whole member of `fields` (or another message key), if the flattened keys and values would exceed
//!   [`EXPANSION_FACTOR`] times the message size plus [`EXPANSION_BYTES`], or there would be more than [`FIELDS_MAX`]
//!   fields. Keys and values thus total at most 4 times the message size plus 16 KiB.
//!
//! Members beyond [`FIELDS_MAX`] are kept together, as the JSON text of one object, under the key [`REST`].
//!
//! `NaN`, `Infinity` and `-Infinity`, which Python writes, are read as numbers. A lone surrogate, which JavaScript
//! writes for a truncated string, is read as U+FFFD.
//!
//! Logstash's events are read too: see `logstash.rs`. Before [`Revision::Sixth`] they had no rules of their own, and a
//! null gave a field with the text `null`.
mod format;
mod lexer;
#[cfg(test)]
mod lexer_oracle;
mod logstash;
pub mod nested;
mod reading;
mod redact;
mod statistic;
mod surrogates;
pub(super) mod timestamp;

pub(super) use format::CODE;
pub use format::Scratch;
pub(crate) use format::{MetlogJson, tags};
pub use redact::as_json;
pub(crate) use redact::own_fields_first;
pub use statistic::{Statistic, kind_of, statistic};
pub(super) use surrogates::replace_surrogates;
pub use surrogates::replaced as without_lone_surrogates;

use crate::Revision;
use jiter::Jiter;
use lexer::{Invalid, Lexer};
use memchr::memchr;
use metlog_model::rows::{MessageRows, Row};
use reading::Reading;

/// The format's journal record code; see [`super::Format::CODE`].
pub const RECORD_CODE: u8 = format::CODE;

/// How many levels of `fields` are flattened.
pub const DEPTH_MAX: usize = 64;
/// The maximum length in bytes of a key under which nested values are flattened. The limit is needed because each
/// nested value's key repeats the outer key.
pub const PATH_BYTES_MAX: usize = 128;
/// Maximum number of fields per message, excluding [`REST`].
pub const FIELDS_MAX: usize = 10_000;
/// The keys and values flattened from nested members may total this many times the message size, plus
/// [`EXPANSION_BYTES`].
pub(crate) const EXPANSION_FACTOR: usize = 2;
/// The bytes allowed for flattened keys and values, in addition to [`EXPANSION_FACTOR`] times the message size.
pub const EXPANSION_BYTES: usize = 16 << 10;
/// The key of the members beyond [`FIELDS_MAX`].
pub const REST: &str = "fields";

/// Why a message was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// Nothing but white space.
    Empty,
    /// Not JSON, or more than one value.
    NotJson,
    /// JSON, but not an object.
    NotAnObject,
    /// Not UTF-8.
    NotUtf8,
    /// No `type`.
    NoType,
    /// `type` is not a string.
    BadType,
    /// `timestamp` is not RFC 3339.
    BadTimestamp,
    /// `timestamp` is before 1970 or after 9999.
    TimestampOutOfRange,
    /// `severity` is not 0 to 7.
    BadSeverity,
    /// `logger` is not a string.
    BadLogger,
    /// The hostname is not a string.
    BadHostname,
    /// The pid is not an integer.
    BadPid,
    /// `env_version` is neither string nor number.
    BadEnvVersion,
    /// The `payload` of a counter or timer is not a finite number.
    BadPayload,
    /// A counter or timer without `fields.name`.
    NoName,
    /// `fields.rate` of a counter or timer is not a finite number above 0.
    BadRate,
}

impl Refusal {
    /// The reason under which the ledger counts the refusal.
    pub const fn reason(self) -> &'static str {
        match self {
            Refusal::Empty => "empty",
            Refusal::NotJson => "not_json",
            Refusal::NotAnObject => "json_not_an_object",
            Refusal::NotUtf8 => "not_utf8",
            Refusal::NoType => "json_no_type",
            Refusal::BadType => "json_bad_type",
            Refusal::BadTimestamp => "json_bad_timestamp",
            Refusal::TimestampOutOfRange => "timestamp_out_of_range",
            Refusal::BadSeverity => "json_bad_severity",
            Refusal::BadLogger => "json_bad_logger",
            Refusal::BadHostname => "json_bad_hostname",
            Refusal::BadPid => "json_bad_pid",
            Refusal::BadEnvVersion => "json_bad_env_version",
            Refusal::BadPayload => "json_bad_payload",
            Refusal::NoName => "json_no_name",
            Refusal::BadRate => "json_bad_rate",
        }
    }
}

impl From<Invalid> for Refusal {
    fn from(_: Invalid) -> Self {
        Refusal::NotJson
    }
}

/// True for a datagram that [`Decoder`] should see: its first non-blank byte is `{`.
pub fn is_json(datagram: &[u8]) -> bool {
    datagram.trim_ascii_start().first() == Some(&b'{')
}

/// Splits a datagram into objects, one per line, skipping blank lines.
///
/// An object may span lines: a line break does not split if an adjacent character shows that the object continues (`{`,
/// `[`, `,` or `:` before it; `}`, `]`, `,` or `:` after it).
pub fn objects(datagram: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = datagram.trim_ascii();
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let (object, after) = split_first_object(rest);
        rest = after;
        Some(object)
    })
}

/// Splits `text` at the first line break that ends an object, and drops the white space around the break. Without such
/// a break, the whole text is the object.
#[inline]
fn split_first_object(text: &[u8]) -> (&[u8], &[u8]) {
    let mut from = 0;
    while let Some(distance) = memchr(b'\n', &text[from..]) {
        let line_break = from + distance;
        let before = text[..line_break].trim_ascii_end();
        let after = text[line_break..].trim_ascii_start();
        let continues = matches!(before.last(), Some(b'{' | b'[' | b',' | b':'))
            || matches!(after.first(), Some(b'}' | b']' | b',' | b':'));
        if !continues {
            return (before, after);
        }
        // The other line breaks in this run of white space have the same neighbours, so they are skipped too.
        from = text.len() - after.len();
    }
    (text, &[])
}

/// The raw items of a JSON array of messages.
///
/// # Errors
/// A description of the error, if the input is not a JSON array.
pub(crate) fn array_items(array: &[u8]) -> Result<Vec<&[u8]>, String> {
    first_array_items(array, usize::MAX)
}

/// The raw items at the start of a JSON array of messages. Reading stops after `count` items.
///
/// # Errors
/// A description of the error, if the part that was read is not the start of a JSON array.
pub fn first_array_items(array: &[u8], count: usize) -> Result<Vec<&[u8]>, String> {
    let mut items = Vec::new();
    each_array_item(array, |item| {
        items.push(item);
        items.len() < count
    })?;
    Ok(items)
}

/// Calls `visit` with each raw item of a JSON array, for as long as `visit` returns true.
pub(crate) fn each_array_item<'a>(array: &'a [u8], mut visit: impl FnMut(&'a [u8]) -> bool) -> Result<(), String> {
    // `jiter` refuses lone surrogates, so it reads a copy without any. The copy has the same length, so offsets in the
    // copy are valid in `array`.
    let repaired = replace_surrogates(array);
    let mut jiter = Jiter::new(repaired.as_deref().unwrap_or(array)).with_allow_inf_nan();
    let mut next = jiter.next_array().map_err(|error| error.description(&jiter))?;
    while let Some(peek) = next {
        let start = jiter.current_index();
        jiter.known_skip(peek).map_err(|error| error.description(&jiter))?;
        if !visit(&array[start..jiter.current_index()]) {
            return Ok(());
        }
        next = jiter.array_step().map_err(|error| error.description(&jiter))?;
    }
    jiter.finish().map_err(|error| error.description(&jiter))
}

/// Decodes messages, reusing its buffers.
#[derive(Debug, Default)]
pub struct Decoder {
    // The fields of `Reading` with the same names describe these. The buffers are lent to each `Reading`.
    path: String,
    open: Vec<bool>,
    rest: String,
    payloads: usize,
    has_nulls: bool,
    revision: Revision,
}

impl Decoder {
    /// Decodes one object into a row that the caller commits or drops. Once its buffers have grown, the decoder
    /// allocates only for the rows and for strings with escapes.
    ///
    /// # Errors
    /// [`Refusal`], in which case no row is started.
    pub fn decode<'r>(&mut self, text: &[u8], rows: &'r mut MessageRows) -> Result<Row<'r>, Refusal> {
        let text = metlog_wire::short::utf8(text).map_err(|_| Refusal::NotUtf8)?;
        // `repaired` is a copy with each lone surrogate replaced, or `None` if the text has no lone surrogate.
        let repaired = surrogates::replaced(text);
        let text = repaired.as_deref().unwrap_or(text);
        let is_current = self.revision >= Revision::Sixth;
        let translated = if is_current { logstash::to_metlog(text) } else { None };
        let text = translated.as_deref().unwrap_or(text);
        let mut row = rows.begin();
        self.path.clear();
        self.rest.clear();
        let lexer = Lexer::new(text);
        // The budget is the number of bytes of keys and values that flattening this message may produce.
        let budget = EXPANSION_BYTES + EXPANSION_FACTOR * text.len();
        let path = &mut self.path;
        let open = &mut self.open;
        let rest = &mut self.rest;
        let mut reading = Reading {
            text,
            lexer,
            path,
            open,
            row: &mut row,
            rest,
            budget,
            bytes_max: 0,
            is_over_budget: false,
            payloads: 0,
            skips_nulls: is_current,
            has_nulls: false,
        };
        reading.message()?;
        self.payloads = reading.payloads;
        self.has_nulls = reading.has_nulls;
        Ok(row)
    }
}

#[cfg(test)]
mod tests;
