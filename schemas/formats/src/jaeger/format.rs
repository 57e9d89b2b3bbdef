//! The [`Format`] implementation for Jaeger, which dispatches on a datagram's first byte.
//!
//! A datagram is either a protobuf request, or a Thrift call in the compact or the binary encoding. The Thrift
//! functions take the encoding as `P`. Only a Thrift batch can have a sequence number, which [`Format::enter`] reports
//! to the listener so that lost batches are counted.
use super::fields::call_field;
use super::{batch, proto, sender};
use crate::cost::Scale;
use crate::thrift::{Binary, Call, Compact, Error, FieldType, Protocol};
use crate::{Decoded, Entry, Format, InOrder, Redacted, Redactor, Socket, Transport, zipkin};
use serde_json::Value;

/// The format of Jaeger's spans, in Thrift or protobuf.
#[derive(Debug)]
pub struct Jaeger;

/// The format's journal record code.
pub const CODE: u8 = 40;

/// The first byte of Thrift's compact protocol.
const COMPACT: u8 = 0x82;
/// The first byte of Thrift's binary protocol, in strict form and in the old form that starts with a length.
const BINARY: [u8; 2] = [0x80, 0x00];
/// The first byte of a protobuf `PostSpansRequest`, which is the tag of the request's only field.
const PROTO: u8 = 0x0a;

/// A UDP socket with a default port. `yields` makes the listener skip the socket if another program has that port.
const fn socket(key: &'static str, port: u16) -> Socket {
    Socket { key, name: key, code: CODE, transport: Transport::Udp, default_port: Some(port), yields: true }
}

impl Format for Jaeger {
    const NAME: &'static str = "jaeger";
    const CODE: u8 = CODE;
    const SOCKETS: &'static [Socket] = &[socket("jaeger_compact", 6831), socket("jaeger_binary", 6832)];

    fn recognises(datagram: &[u8]) -> bool {
        datagram.first().is_some_and(|first| [COMPACT, PROTO].contains(first) || BINARY.contains(first))
    }

    fn count(datagram: &[u8]) -> u64 {
        let count = match datagram.first() {
            Some(&COMPACT) => count_thrift::<Compact<'_>>(datagram),
            Some(&PROTO) => Ok(proto::count(datagram)),
            _ => count_thrift::<Binary<'_>>(datagram),
        };
        count.unwrap_or(1).max(1)
    }

    fn weigh(datagram: &[u8], scale: &mut Scale<'_>) {
        scale.cost.own += datagram.len();
        match datagram.first() {
            Some(&COMPACT) => weigh_thrift::<Compact<'_>>(datagram, scale),
            Some(&PROTO) => proto::weigh(datagram, scale),
            _ => weigh_thrift::<Binary<'_>>(datagram, scale),
        }
    }

    fn redact(datagram: &[u8], rules: &dyn Redactor) -> Redacted {
        let stub = match datagram.first() {
            Some(&COMPACT) => sender::stub::<Compact<'_>>(datagram),
            Some(&PROTO) => None,
            _ => sender::stub::<Binary<'_>>(datagram),
        };
        // Redaction moves the spans to another format. The stub is a batch without spans that keeps the original
        // batch's sequence number in the journal, so that the batch does not count as lost.
        Redacted { datagram: stub, ..crate::spans::redact::<Jaeger>(datagram, rules) }
    }

    fn enter(datagram: &[u8], entry: Entry, _: &mut crate::Scratch, state: &mut impl InOrder, _: &mut Decoded) {
        match datagram.first() {
            Some(&COMPACT) => sender::report_sequence::<Compact<'_>>(datagram, entry, state),
            Some(&PROTO) => (),
            _ => sender::report_sequence::<Binary<'_>>(datagram, entry, state),
        }
    }

    fn decode(datagram: &[u8], entry: Entry, _: &mut crate::Scratch, out: &mut Decoded) {
        match datagram.first() {
            Some(&COMPACT) => decode_thrift::<Compact<'_>>(datagram, entry, out),
            Some(&PROTO) => proto::decode(datagram, entry, out),
            _ => decode_thrift::<Binary<'_>>(datagram, entry, out),
        }
    }

    fn describe(datagram: &[u8]) -> Result<Vec<Value>, String> {
        crate::spans::describe::<Jaeger>(datagram)
    }
}

/// The Thrift method that a datagram calls: `emitBatch`, `emitZipkinBatch` or any other.
pub(super) enum Method {
    Batch,
    Zipkin,
    Unknown,
}

/// Reads a Thrift call's header, and leaves the input at the call's argument.
pub(super) fn read_call<'a, P: Protocol<'a>>(reader: &mut P) -> Result<Method, Error> {
    let Call { name, .. } = reader.call()?;
    let (method, argument_type) = match name {
        b"emitBatch" => (Method::Batch, FieldType::Struct),
        b"emitZipkinBatch" => (Method::Zipkin, FieldType::List),
        _ => return Ok(Method::Unknown),
    };
    let mut last_field_id = 0;
    let argument = reader.field(&mut last_field_id)?;
    if argument == Some((call_field::ARGUMENT, argument_type)) { Ok(method) } else { Err(Error::Malformed) }
}

fn count_thrift<'a, P: Protocol<'a>>(datagram: &'a [u8]) -> Result<u64, Error> {
    let mut reader = P::new(datagram);
    match read_call(&mut reader)? {
        Method::Unknown => Err(Error::Malformed),
        Method::Batch => batch::count(&mut reader),
        Method::Zipkin => {
            let (_, len) = reader.list()?;
            Ok(len as u64)
        }
    }
}

fn weigh_thrift<'a, P: Protocol<'a>>(datagram: &'a [u8], scale: &mut Scale<'_>) {
    let mut reader = P::new(datagram);
    match read_call(&mut reader) {
        Ok(Method::Batch) => _ = batch::weigh(reader, scale),
        Ok(Method::Zipkin) => {
            let spans = scale.add_thrift_spans(reader);
            scale.add_resources(spans);
        }
        Ok(Method::Unknown) | Err(_) => (),
    }
}

fn decode_thrift<'a, P: Protocol<'a>>(datagram: &'a [u8], entry: Entry, out: &mut Decoded) {
    let mut reader = P::new(datagram);
    match read_call(&mut reader) {
        Ok(Method::Batch) => batch::decode(reader, entry, out),
        Ok(Method::Zipkin) => zipkin::thrift::decode_list(reader, entry, out),
        Ok(Method::Unknown) => out.reject(entry, "jaeger_unknown_method", 1, datagram),
        Err(error) => out.reject(entry, error.reason(), 1, datagram),
    }
}
