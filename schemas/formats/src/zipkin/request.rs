//! Validates the structure of Zipkin's span lists, before any span of a request is accepted.
use crate::metlog_json::each_array_item;
use crate::otlp::proto::is_complete;
use crate::thrift::{Binary, FieldType, Protocol};

/// Checks a JSON array.
///
/// # Errors
/// A description of the error, if the bytes are not a JSON array.
pub fn check_json(bytes: &[u8]) -> Result<(), String> {
    each_array_item(bytes, |_| true)
}

/// True for a list of structs in Thrift's binary protocol.
pub fn is_thrift(bytes: &[u8]) -> bool {
    let mut reader = Binary::new(bytes);
    let Ok((kind, len)) = reader.list() else { return false };
    (kind == FieldType::Struct || len == 0)
        && (0..len).all(|_| reader.skip_element(kind).is_ok())
        && reader.rest().is_empty()
}

/// True for a `ListOfSpans` whose outer structure is intact.
pub fn is_proto(bytes: &[u8]) -> bool {
    is_complete(bytes)
}
