//! Parses `traceparent` and `tracestate`, as level 2 of W3C Trace Context specifies them.
use super::context::{Context, id};

/// A `tracestate` with more members than this is invalid.
const MEMBERS_MAX: usize = 32;
/// The longest `tracestate` that is passed on. A longer one is shortened by removing members: first those of more than
/// [`MEMBER_BYTES_LONG`] bytes, and then others from the end.
const STATE_BYTES_MAX: usize = 4_096;
const MEMBER_BYTES_LONG: usize = 128;
/// `tracestate` headers that are longer than this in total are ignored.
const HEADER_BYTES_MAX: usize = 64 * 1_024;
/// The longest key or value in a `tracestate`.
const KEY_OR_VALUE_BYTES_MAX: usize = 256;
/// The length of a `traceparent`: `00-<32 digits>-<16 digits>-<2 digits>`.
const PARENT_BYTES: usize = 55;
/// The flag in `traceparent` for a sampled trace.
const SAMPLED: u8 = 1;
/// The flag in `traceparent` for a trace ID whose low 56 bits are random.
const RANDOM: u8 = 2;

/// Parses a `traceparent` header; `None` if the header is invalid, in which case a new trace must begin.
pub(super) fn parent(header: &str) -> Option<Context> {
    let header = header.trim_matches([' ', '\t']);
    let is_lower_hex = |text: &str| text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    // For example: `00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01`.
    let (fixed, rest) = header.split_at_checked(PARENT_BYTES)?;
    let mut parts = fixed.split('-');
    let version = parts.next()?;
    let trace = parts.next()?;
    let span = parts.next()?;
    let flags = parts.next()?;
    let lengths = [version, trace, span, flags].map(str::len);
    if parts.next().is_some()
        || lengths != [2, 32, 16, 2]
        || ![version, trace, span, flags].into_iter().all(is_lower_hex)
    {
        return None;
    }
    // A later version may add fields after another dash.
    let has_valid_end = rest.is_empty() || (version != "00" && rest.starts_with('-'));
    // The specification forbids the version `ff`.
    if version == "ff" || !has_valid_end {
        return None;
    }
    let flags = u8::from_str_radix(flags, 16).ok()?;
    Some(Context {
        trace_id: id(trace)?,
        span_id: id(span)?,
        sampled: Some(flags & SAMPLED != 0),
        random: flags & RANDOM != 0,
        debug: false,
        trace_state: String::new(),
        baggage: Vec::new(),
        remote: true,
    })
}

/// Joins all `tracestate` headers into the one that is passed on; empty if any member is invalid.
pub(super) fn state<'h>(headers: impl Iterator<Item = &'h str>) -> String {
    let mut members: Vec<&str> = Vec::new();
    let mut bytes = 0;
    for header in headers {
        bytes += header.len();
        if bytes > HEADER_BYTES_MAX {
            return String::new();
        }
        for member in header.split(',').map(|member| member.trim_matches([' ', '\t'])).filter(|text| !text.is_empty()) {
            let Some((key, value)) = member.split_once('=') else { return String::new() };
            if !is_key(key) || !is_value(value) {
                return String::new();
            }
            // If a key is repeated, its first value is kept.
            if members.iter().any(|known| known.split('=').next() == Some(key)) {
                continue;
            }
            if members.len() == MEMBERS_MAX {
                return String::new();
            }
            members.push(member);
        }
    }
    shortened(members)
}

/// Joins the members, after removing as many as [`STATE_BYTES_MAX`] requires.
fn shortened(mut members: Vec<&str>) -> String {
    // Each member is counted with a comma. The last member has none, so the limit is one byte higher.
    let length = |members: &[&str]| members.iter().map(|member| member.len() + 1).sum::<usize>();
    while length(&members) > STATE_BYTES_MAX + 1 {
        let last_long = members.iter().rposition(|member| member.len() > MEMBER_BYTES_LONG);
        members.remove(last_long.unwrap_or(members.len() - 1));
    }
    members.join(",")
}

fn is_key(key: &str) -> bool {
    let may_begin = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let is_allowed = |byte: u8| may_begin(byte) || b"_-*/@".contains(&byte);
    key.len() <= KEY_OR_VALUE_BYTES_MAX && key.bytes().next().is_some_and(may_begin) && key.bytes().all(is_allowed)
}

fn is_value(value: &str) -> bool {
    let is_allowed = |byte: u8| (b' '..=b'~').contains(&byte) && byte != b',' && byte != b'=';
    (1..=KEY_OR_VALUE_BYTES_MAX).contains(&value.len()) && value.bytes().all(is_allowed)
}
