//! Lets the listener's rules edit datagrams: extracts a datagram's messages and spans, and writes changed ones back.
//!
//! A datagram with a sequence number is kept even if the rules remove all of its rows. Otherwise the listener would see
//! a gap in the sender's sequence, and count the datagram as lost.
//!
//! A `code` is the byte in a journal record that names the format of the record's datagrams. Each edit returns a
//! [`Redacted`], the type that privacy rules use too: `datagram` is what remains to be journaled, `moved` has the parts
//! that were converted to other formats, and `rejected` counts the refused messages. A [`Judge`] is a callback that
//! gets each span's id, and returns the span's [`Fate`]: keep, drop or replace.
use crate::metlog_json::{MetlogJson, objects};
use crate::otlp::fields::{request_field, resource_group_field, scope_group_field, span_field};
use crate::otlp::proto::{Cursor, Malformed, Value, put_bytes, put_message};
use crate::otlp::{self, Signal};
use crate::statsd::{Statsd, annotation};
use crate::wire::Wire;
use crate::{AcceptAll, Decoded, Entry, Format, Redacted, Redactor, Scratch};
use crate::{jaeger, scribe, spans, streams, syslog, zipkin};
use metlog_model::rows::MessageRows;
use metlog_wire::Message;
use metlog_wire::v1::{Datagram, Frame};
use prost::Message as _;

pub use crate::fate::{Fate, Judge};
pub use crate::wire::edit::{Splice, splice};

/// The kinds of rows that a datagram may hold, which determine how to edit the datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Messages and spans in the wire format. Edit these with [`splice`] and [`edit_spans`].
    Wire,
    /// Messages with shared fields. Read these with a [`streams::Reader`].
    Streams,
    /// Messages, perhaps mixed with metric values. Extract the messages with [`take_messages`].
    Messages,
    /// Spans. Edit these with [`edit_spans`].
    Spans,
    /// Spans that must be [converted](convert) first.
    Convertible {
        /// True if the datagram may hold messages too.
        has_messages: bool,
    },
    /// Neither messages nor spans.
    Values,
}

/// The kind of a datagram. `code` is the code of the datagram's journal record, which names the format.
pub fn kind(code: u8, datagram: &[u8]) -> Kind {
    const OTLP_LOGS: u8 = Signal::Logs.code();
    const OTLP_TRACES: u8 = Signal::Traces.code();
    match code {
        // A datagram with the code of `streams` may also be in the wire format or in JSON, so its first bytes decide.
        streams::CODE if datagram.starts_with(&streams::MAGIC) => Kind::Streams,
        Wire::CODE | streams::CODE if Wire::recognises(datagram) => Kind::Wire,
        Wire::CODE | streams::CODE if MetlogJson::recognises(datagram) => Kind::Messages,
        Statsd::CODE | syslog::CODE | OTLP_LOGS => Kind::Messages,
        OTLP_TRACES | spans::Spans::CODE => Kind::Spans,
        jaeger::CODE | zipkin::CODE => Kind::Convertible { has_messages: false },
        scribe::CODE => Kind::Convertible { has_messages: true },
        _ => Kind::Values,
    }
}

/// Converts a Jaeger, Zipkin or Scribe datagram into formats that can be edited and that give the same rows. Redaction
/// does exactly that conversion, so this function redacts without any rules.
pub fn convert(code: u8, datagram: &[u8]) -> Redacted {
    struct NoRules;
    impl Redactor for NoRules {
        fn message(&self, _: &mut Message) -> Result<(), &'static str> {
            Ok(())
        }
        fn tags(&self, _: crate::SeriesInfo<'_>, _: &mut Vec<(String, String)>) {}
    }
    crate::redact(code, datagram, &NoRules)
}

/// Decodes a datagram's messages into the rows of `out`. Returns the rest of the datagram (its metric values) and the
/// refusals, or `None` if the datagram has no valid message.
pub fn take_messages(
    code: u8,
    datagram: &[u8],
    at: Entry,
    scratch: &mut Scratch,
    out: &mut Decoded,
) -> Option<Redacted> {
    let rows_before = out.rows.of::<MessageRows>().len();
    // The datagram's metric values, one per line.
    let mut values = Vec::new();
    let mut keep = |part: &[u8]| values.extend(part.iter().chain(b"\n"));
    match code {
        Statsd::CODE => {
            // Most datagrams have only values, and are not split into lines.
            if !memchr::memchr_iter(b'_', datagram).any(|at| annotation::begins(&datagram[at..])) {
                return None;
            }
            for line in datagram.split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii().is_empty()) {
                // statsd makes its rows in `enter`. `AcceptAll` stands in for the listener's state, which must not
                // change here.
                if annotation::begins(line) {
                    Statsd::enter(line, at, scratch, &mut AcceptAll, out)
                } else {
                    keep(line)
                }
            }
        }
        Wire::CODE | streams::CODE => {
            for object in objects(datagram) {
                MetlogJson::decode(object, at, scratch, out);
                // A counter or timer gives a sample instead of a row, and stays in the datagram.
                for _ in out.samples.drain(..) {
                    keep(object);
                }
            }
        }
        _ => crate::decode(code, datagram, at, scratch, out),
    }
    // The caller gets the refusals in the result, so take the counts and examples back out of `out`.
    out.rejects.clear();
    let rejected = std::mem::take(&mut out.counts).rejected;
    if out.rows.of::<MessageRows>().len() <= rows_before {
        return None;
    }
    let remainder = if values.is_empty() { None } else { Some(values) };
    Some(Redacted { datagram: remainder, moved: Vec::new(), rejected })
}

/// True if [`edit_spans`] can read the datagram, and the datagram may hold a span.
pub fn has_spans(code: u8, datagram: &[u8]) -> bool {
    match kind(code, datagram) {
        Kind::Wire => {
            Datagram::decode(datagram).is_ok_and(|wire| wire.frames().any(|frame| matches!(frame, Ok(Frame::Span(_)))))
        }
        _ => code != Signal::Traces.code() || otlp::count(Signal::Traces, datagram).is_ok(),
    }
}

/// Rewrites the spans of a datagram of the kind [`Kind::Spans`] or [`Kind::Wire`].
pub fn edit_spans(code: u8, datagram: &[u8], judge: Judge<'_>) -> Redacted {
    if kind(code, datagram) == Kind::Wire {
        return crate::wire::edit::edit_spans(datagram, judge);
    }
    if code == spans::Spans::CODE {
        return spans::edit(datagram, judge);
    }
    edit_otlp_spans(datagram, judge)
}

/// Copies an OTLP request, and keeps, drops or replaces each span as `judge` decides. The result has no datagram if no
/// span remains.
fn edit_otlp_spans(datagram: &[u8], judge: Judge<'_>) -> Redacted {
    let mut request = Vec::with_capacity(datagram.len());
    let mut replaced = Vec::new();
    let mut has_spans_left = false;
    // A replaced span is left out of the copy, and its replacement is appended afterwards.
    let mut is_kept = |span: &[u8]| match judge(otlp_span_id(span)) {
        Fate::Drop => false,
        Fate::Keep => {
            has_spans_left = true;
            true
        }
        Fate::Replace(data) => {
            has_spans_left = true;
            replaced.append(&mut data.encode_to_vec());
            false
        }
    };
    // A request groups its spans by resource, and then by scope.
    let path: [&[u32]; 3] = [&[request_field::RESOURCES], &[resource_group_field::SCOPES], &[scope_group_field::ITEMS]];
    if let Err(malformed) = retain(datagram, &path, &mut is_kept, &mut request) {
        return Redacted::refused(malformed.into());
    }
    // In protobuf, two concatenated requests form one request with the spans of both.
    request.append(&mut replaced);
    Redacted { datagram: has_spans_left.then_some(request), ..Redacted::default() }
}

/// The id of an OTLP span; empty if the span has none.
fn otlp_span_id(span: &[u8]) -> &[u8] {
    let mut id = &span[..0];
    // A malformed span is no error here, because the decoder will reject and count it.
    let _ = otlp::each(span, span_field::SPAN_ID, |found| {
        id = found;
        Ok(())
    });
    id
}

/// Copies a protobuf message, but leaves out the nested items at `path` for which `is_kept` returns false. `path` lists
/// the possible field numbers at each level, from the outermost message to the items.
pub(crate) fn retain(
    message: &[u8],
    path: &[&[u32]],
    is_kept: &mut dyn FnMut(&[u8]) -> bool,
    to: &mut Vec<u8>,
) -> Result<(), Malformed> {
    let mut cursor = Cursor::new(message);
    while let Some((number, field)) = cursor.next()? {
        match (path, field) {
            ([last], Value::Bytes(item)) if last.contains(&number) => {
                if is_kept(item) {
                    put_bytes(number, item, to);
                }
            }
            ([first, rest @ ..], Value::Bytes(inner)) if first.contains(&number) => {
                put_message(number, to, |to| retain(inner, rest, is_kept, to))?;
            }
            _ => otlp::copy(number, field, to),
        }
    }
    Ok(())
}
