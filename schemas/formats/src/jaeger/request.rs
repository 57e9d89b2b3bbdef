//! Collector requests, validated as a whole before any part is accepted.
use super::proto::each;
use crate::otlp::proto::Cursor;
use crate::thrift::write::{Writer, call, code};
use crate::thrift::{Binary, Error, FieldType, Protocol, Result};

/// Wraps a binary Thrift `Batch`, as collectors accept over HTTP, in a datagram envelope.
///
/// # Errors
/// If it is not a complete struct.
pub fn batch(bytes: &[u8]) -> Result<Vec<u8>> {
    let mut whole = Binary::new(bytes);
    whole.skip(FieldType::Struct)?;
    if !whole.rest().is_empty() {
        return Err(Error::Malformed);
    }
    let mut writer = Writer::default();
    writer.call(b"emitBatch", call::ONE_WAY, 0, true).field(code::STRUCT, 1).raw(bytes).stop();
    Ok(writer.bytes)
}

/// True for a `PostSpansRequest` whose outer structure is intact.
pub fn is_post_spans(bytes: &[u8]) -> bool {
    let is_whole = |message| {
        let mut cursor = Cursor::new(message);
        while cursor.next().ok()?.is_some() {}
        Some(())
    };
    is_whole(bytes).is_some() && each(bytes, 1).all(|batch| is_whole(batch).is_some())
}
