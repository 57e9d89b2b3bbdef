//! Thrift's compact protocol. Source: thrift/doc/specs/thrift-compact-protocol.md.
//!
//! Integers and lengths are varints. The header of a field or list usually fits in one byte: `0x15` is a field whose id
//! is the previous id plus 1, of type 5 (`i32`).
use super::{Call, Error, FieldType, Protocol, Result, array, take};
use metlog_wire::varint;

/// The first byte of a call.
pub(super) const PROTOCOL_ID: u8 = 0x82;
/// The second byte of a call has the version in its low 5 bits, and the kind of call in the others.
const VERSION: u8 = 1;
const VERSION_BITS: u32 = 5;
const VERSION_MASK: u8 = (1 << VERSION_BITS) - 1;
/// The code of a true `bool`, as a field's type and as a list's element.
const TRUE: u8 = 1;
/// The length in a list's header which means that the real length follows as a varint.
const LONG_LIST: u8 = 15;

/// A reader of Thrift's compact protocol.
#[derive(Debug, Clone)]
pub struct Compact<'a> {
    rest: &'a [u8],
    /// The value of the last `bool` field. The compact protocol encodes that value in the field header's type code.
    bool: bool,
}

impl<'a> Compact<'a> {
    /// The type that a type code stands for. A `bool` has a code for each value, and sets (10) are read like lists (9).
    fn kind(code: u8) -> Result<FieldType> {
        Ok(match code {
            1 | 2 => FieldType::Bool,
            3 => FieldType::Byte,
            4 => FieldType::I16,
            5 => FieldType::I32,
            6 => FieldType::I64,
            7 => FieldType::Double,
            8 => FieldType::Bytes,
            9 | 10 => FieldType::List,
            11 => FieldType::Map,
            12 => FieldType::Struct,
            13 => FieldType::Uuid,
            _ => return Err(Error::Malformed),
        })
    }

    #[inline(always)]
    fn u8(&mut self) -> Result<u8> {
        let (first, rest) = self.rest.split_first().ok_or(Error::Truncated)?;
        self.rest = rest;
        Ok(*first)
    }

    /// Reads an unsigned varint. A failure counts as truncation if fewer bytes remain than the longest varint has.
    #[inline(always)]
    fn varint(&mut self) -> Result<u64> {
        match varint::take(&mut self.rest) {
            Some(value) => Ok(value),
            None if self.rest.len() < varint::BYTES_MAX => Err(Error::Truncated),
            None => Err(Error::Malformed),
        }
    }

    /// Reads a signed integer, whose zigzag encoding writes 0, -1, 1, -2, … as 0, 1, 2, 3, ….
    #[inline(always)]
    fn zigzag(&mut self) -> Result<i64> {
        let value = self.varint()?;
        Ok((value >> 1).cast_signed() ^ -((value & 1).cast_signed()))
    }

    /// Checks an element count, where each element takes at least `min_bytes` bytes.
    fn checked_len(&self, len: u64, min_bytes: usize) -> Result<usize> {
        let len = usize::try_from(len).map_err(|_| Error::Truncated)?;
        if len > self.rest.len() / min_bytes { Err(Error::Truncated) } else { Ok(len) }
    }

    /// A value's minimum size in bytes.
    fn min_bytes(kind: FieldType) -> usize {
        match kind {
            FieldType::Double => 8,
            FieldType::Uuid => 16,
            _ => 1,
        }
    }
}

impl<'a> Protocol<'a> for Compact<'a> {
    fn new(bytes: &'a [u8]) -> Self {
        Compact { rest: bytes, bool: false }
    }

    fn rest(&self) -> &'a [u8] {
        self.rest
    }

    fn call(&mut self) -> Result<Call<'a>> {
        if self.u8()? != PROTOCOL_ID {
            return Err(Error::Malformed);
        }
        let head = self.u8()?;
        if head & VERSION_MASK != VERSION {
            return Err(Error::Malformed);
        }
        // The sequence number is a plain varint, and may be a negative 32-bit value.
        let sequence = (self.varint()? as u32).cast_signed();
        Ok(Call { name: self.bytes()?, kind: head >> VERSION_BITS, sequence })
    }

    #[inline(always)]
    fn field(&mut self, last: &mut i16) -> Result<Option<(i16, FieldType)>> {
        let head = self.u8()?;
        if head == 0 {
            return Ok(None);
        }
        // The high half of the byte is the distance from the previous field's id, or 0 if the id follows. The low half
        // is the type.
        let delta = head >> 4;
        let code = head & 0x0f;
        let id = if delta == 0 { self.i16()? } else { last.wrapping_add(i16::from(delta)) };
        *last = id;
        self.bool = code == TRUE;
        Ok(Some((id, Compact::kind(code)?)))
    }

    #[inline(always)]
    fn list(&mut self) -> Result<(FieldType, usize)> {
        let head = self.u8()?;
        // The high half of the byte is the length, and the low half the elements' type.
        let len = head >> 4;
        let code = head & 0x0f;
        let len = if len == LONG_LIST { self.varint()? } else { u64::from(len) };
        // An empty list may name no type. `Byte` is then a placeholder, since no element is read.
        if code == 0 && len == 0 {
            return Ok((FieldType::Byte, 0));
        }
        let kind = Compact::kind(code)?;
        Ok((kind, self.checked_len(len, Compact::min_bytes(kind))?))
    }

    fn map(&mut self) -> Result<(FieldType, FieldType, usize)> {
        let len = self.varint()?;
        // An empty map has no byte with types, so `Byte` is a placeholder.
        if len == 0 {
            return Ok((FieldType::Byte, FieldType::Byte, 0));
        }
        // The high half of the byte is the keys' type, and the low half the values' type.
        let kinds = self.u8()?;
        let key = Compact::kind(kinds >> 4)?;
        let value = Compact::kind(kinds & 0x0f)?;
        Ok((key, value, self.checked_len(len, Compact::min_bytes(key) + Compact::min_bytes(value))?))
    }

    #[inline(always)]
    fn bool(&mut self) -> Result<bool> {
        Ok(self.bool)
    }

    fn bool_element(&mut self) -> Result<bool> {
        Ok(self.u8()? == TRUE)
    }

    fn byte(&mut self) -> Result<i8> {
        Ok(self.u8()?.cast_signed())
    }

    #[inline(always)]
    fn double(&mut self) -> Result<f64> {
        array(&mut self.rest).map(f64::from_le_bytes)
    }

    #[inline(always)]
    fn i16(&mut self) -> Result<i16> {
        i16::try_from(self.zigzag()?).map_err(|_| Error::Malformed)
    }

    #[inline(always)]
    fn i32(&mut self) -> Result<i32> {
        i32::try_from(self.zigzag()?).map_err(|_| Error::Malformed)
    }

    #[inline(always)]
    fn i64(&mut self) -> Result<i64> {
        self.zigzag()
    }

    #[inline(always)]
    fn bytes(&mut self) -> Result<&'a [u8]> {
        let len = usize::try_from(self.varint()?).map_err(|_| Error::Truncated)?;
        take(&mut self.rest, len)
    }

    fn take(&mut self, bytes: usize) -> Result<&'a [u8]> {
        take(&mut self.rest, bytes)
    }
}
