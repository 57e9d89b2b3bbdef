//! A writer for Thrift's binary protocol, for server replies and rewritten input.
//!
//! Callers must write items in the right order; nothing is validated.
use super::binary::VERSION_1;

/// Type codes.
pub mod code {
    /// The end of a struct.
    pub const STOP: u8 = 0;
    /// `bool`
    #[cfg(test)]
    pub(crate) const BOOL: u8 = 2;
    /// `double`
    pub const DOUBLE: u8 = 4;
    /// `i32`
    pub const I32: u8 = 8;
    /// `i64`
    pub const I64: u8 = 10;
    /// `string`, `binary`
    pub const BYTES: u8 = 11;
    /// A struct.
    pub const STRUCT: u8 = 12;
    /// `map`
    pub const MAP: u8 = 13;
    /// `list`
    pub const LIST: u8 = 15;
}

/// Call types.
pub mod call {
    /// A reply.
    pub const REPLY: u8 = 2;
    /// A protocol error.
    pub const EXCEPTION: u8 = 3;
    /// A call without a reply.
    pub const ONE_WAY: u8 = 4;
}

/// Appends Thrift to a buffer.
#[derive(Debug, Default)]
pub struct Writer {
    /// The output.
    pub bytes: Vec<u8>,
}

impl Writer {
    /// Writes a call header, in the strict or the old form.
    pub fn call(&mut self, name: &[u8], kind: u8, sequence: i32, is_strict: bool) -> &mut Writer {
        if is_strict {
            self.i32((VERSION_1 | u32::from(kind)).cast_signed()).string(name).i32(sequence)
        } else {
            self.string(name).byte(kind).i32(sequence)
        }
    }

    /// Writes a field header.
    pub fn field(&mut self, kind: u8, id: i16) -> &mut Writer {
        self.byte(kind).raw(&id.to_be_bytes())
    }

    /// Writes the end of a struct.
    pub fn stop(&mut self) -> &mut Writer {
        self.byte(code::STOP)
    }

    /// Writes a list header.
    pub fn list(&mut self, kind: u8, len: usize) -> &mut Writer {
        self.byte(kind).len(len)
    }

    /// Writes a map header.
    pub fn map(&mut self, key: u8, value: u8, len: usize) -> &mut Writer {
        self.byte(key).byte(value).len(len)
    }

    /// Writes a string with its length.
    pub fn string(&mut self, text: &[u8]) -> &mut Writer {
        self.len(text.len()).raw(text)
    }

    /// Writes a byte.
    pub fn byte(&mut self, byte: u8) -> &mut Writer {
        self.bytes.push(byte);
        self
    }

    /// Writes an `i32`.
    pub fn i32(&mut self, number: i32) -> &mut Writer {
        self.raw(&number.to_be_bytes())
    }

    /// Writes an `i64`.
    pub fn i64(&mut self, number: i64) -> &mut Writer {
        self.raw(&number.to_be_bytes())
    }

    /// Writes a `double`.
    pub fn double(&mut self, number: f64) -> &mut Writer {
        self.raw(&number.to_be_bytes())
    }

    /// Writes bytes without a length.
    pub fn raw(&mut self, bytes: &[u8]) -> &mut Writer {
        self.bytes.extend_from_slice(bytes);
        self
    }

    /// Writes a length. No caller writes 2 GiB, so the length always fits.
    fn len(&mut self, len: usize) -> &mut Writer {
        self.i32(i32::try_from(len).unwrap_or(i32::MAX))
    }
}
