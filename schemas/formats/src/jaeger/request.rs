//! Validates the structure of requests to Jaeger's collector, before any span of a request is accepted.
use super::fields::call_field;
use super::proto::BATCH;
use crate::otlp::proto::{is_complete, values};
use crate::thrift::write::{Writer, call, code};
use crate::thrift::{Binary, Error, FieldType, Protocol, Result};

/// Wraps a binary Thrift `Batch`, which collectors accept over HTTP, in an `emitBatch` call, so that the batch can be
/// decoded like a datagram.
///
/// # Errors
/// If the bytes are not exactly one complete struct.
pub fn batch(bytes: &[u8]) -> Result<Vec<u8>> {
    let mut reader = Binary::new(bytes);
    reader.skip(FieldType::Struct)?;
    if !reader.rest().is_empty() {
        return Err(Error::Malformed);
    }
    let mut writer = Writer::default();
    let sequence = 0;
    let is_strict = true;
    writer.call(b"emitBatch", call::ONE_WAY, sequence, is_strict);
    writer.field(code::STRUCT, call_field::ARGUMENT).raw(bytes).stop();
    Ok(writer.bytes)
}

/// True for a `PostSpansRequest` whose outer structure is intact.
pub fn is_post_spans(bytes: &[u8]) -> bool {
    is_complete(bytes) && values(bytes, BATCH).all(is_complete)
}
