//! The [`Format`] implementation for Zipkin, which dispatches on a request's first byte.
use super::{json, proto, thrift};
use crate::cost::Scale;
use crate::metlog_json::array_items;
use crate::thrift::{Binary, Protocol};
use crate::{Decoded, Entry, Format, Redacted, Redactor};
use serde_json::Value;

/// The format of Zipkin's span lists, in JSON, Thrift or protobuf.
#[derive(Debug)]
pub(crate) struct Zipkin;

/// The format's journal record code.
pub const CODE: u8 = 41;

/// The first byte of a list of structs in Thrift's binary protocol.
pub(super) const THRIFT: u8 = 0x0c;
/// The first byte of a protobuf `ListOfSpans`, which is the tag of the list's only field.
pub(super) const PROTO: u8 = 0x0a;

impl Format for Zipkin {
    const NAME: &'static str = "zipkin";
    const CODE: u8 = CODE;
    const IS_WHOLE: bool = true;

    fn recognises(datagram: &[u8]) -> bool {
        matches!(datagram.first(), Some(b'[' | &THRIFT | &PROTO))
    }

    fn count(datagram: &[u8]) -> u64 {
        let count = match datagram.first() {
            Some(b'[') => array_items(datagram).map_or(1, |items| items.len()),
            Some(&THRIFT) => Binary::new(datagram).list().map_or(1, |(_, len)| len),
            _ => proto::count(datagram),
        };
        count.max(1) as u64
    }

    fn weigh(datagram: &[u8], scale: &mut Scale<'_>) {
        scale.cost.own += datagram.len();
        let items_before = scale.cost.items;
        match datagram.first() {
            Some(b'[') => json::weigh(datagram, scale),
            Some(&THRIFT) => _ = scale.add_thrift_spans(Binary::new(datagram)),
            _ => proto::weigh(datagram, scale),
        }
        // Each span may have a resource of its own.
        scale.add_resources(scale.cost.items - items_before);
        if !scale.is_exact {
            scale.doubt += datagram.len() * 2 * scale.constant_bytes();
        }
    }

    fn redact(datagram: &[u8], rules: &dyn Redactor) -> Redacted {
        match datagram.first() {
            Some(b'[') => super::redact::redact(datagram, rules),
            _ => crate::spans::redact::<Zipkin>(datagram, rules),
        }
    }

    fn decode(datagram: &[u8], entry: Entry, _: &mut crate::Scratch, out: &mut Decoded) {
        match datagram.first() {
            Some(b'[') => json::decode(datagram, entry, out),
            Some(&THRIFT) => thrift::decode_list(Binary::new(datagram), entry, out),
            _ => proto::decode(datagram, entry, out),
        }
    }

    fn describe(datagram: &[u8]) -> Result<Vec<Value>, String> {
        crate::spans::describe::<Zipkin>(datagram)
    }
}
