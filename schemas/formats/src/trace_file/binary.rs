//! Tells the binary formats of traces apart by their structure.
use crate::otlp::proto::{is_complete, values};
use crate::otlp::{self, Signal};
use crate::thrift::{Binary, Compact, FieldType, Protocol};
use crate::{jaeger, zipkin};

/// The first byte of all three protobuf formats: the tag of their only field.
const PROTOBUF: u8 = 0x0a;

/// Returns a whole file as a request, after the code of its format. Returns `None` if it is in no binary format.
pub(super) fn request(file: &[u8]) -> Option<(u8, Vec<u8>)> {
    if let Some(code) = protobuf_code(file) {
        return Some((code, file.to_vec()));
    }
    if let Some(joined) = without_lengths(file) {
        return Some((protobuf_code(&joined)?, joined));
    }
    if is_call::<Compact<'_>>(file) || is_call::<Binary<'_>>(file) {
        return Some((jaeger::CODE, file.to_vec()));
    }
    if zipkin::request::is_thrift(file) {
        return Some((zipkin::CODE, file.to_vec()));
    }
    Some((jaeger::CODE, jaeger::request::batch(file).ok()?))
}

/// The three formats differ in where their first span has its IDs. OTLP has messages and texts in those places.
fn protobuf_code(file: &[u8]) -> Option<u8> {
    if file.first() != Some(&PROTOBUF) || !is_complete(file) {
        return None;
    }

    let has_ids = |span: &[u8], span_id_field: u32| {
        let length = |field| values(span, field).next().map(<[u8]>::len);
        matches!((length(1), length(span_id_field)), (Some(8 | 16), Some(8)))
    };
    let first = values(file, 1).next()?;
    if has_ids(first, 3) {
        Some(zipkin::CODE)
    } else if values(first, 1).next().is_some_and(|span| has_ids(span, 2)) {
        Some(jaeger::CODE)
    } else {
        otlp::count(Signal::Traces, file).is_ok().then_some(Signal::Traces.code())
    }
}

/// Joins the messages of the OpenTelemetry Collector's file exporter, which writes a length of four bytes before each.
/// Protobuf messages that follow each other are one message.
fn without_lengths(mut rest: &[u8]) -> Option<Vec<u8>> {
    let mut joined = Vec::new();
    while !rest.is_empty() {
        let (length, more) = rest.split_first_chunk::<4>()?;
        let (message, more) = more.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        joined.extend_from_slice(message);
        rest = more;
    }
    Some(joined)
}

/// True for exactly one Thrift call, such as Jaeger's clients send in a datagram.
fn is_call<'a, P: Protocol<'a>>(file: &'a [u8]) -> bool {
    let mut reader = P::new(file);
    reader.call().is_ok() && reader.skip(FieldType::Struct).is_ok() && reader.rest().is_empty()
}
