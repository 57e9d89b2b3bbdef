//! Thrift's binary protocol. Source: thrift/doc/specs/thrift-binary-protocol.md.
//!
//! Numbers are big-endian and have a fixed width. A string is a four-byte length and then its bytes. A struct is a
//! series of fields, each a type code, a two-byte id and a value, and ends with the code 0.
use super::{Call, Error, FieldType, Protocol, Result, array, take};

/// In the strict form of a call header, the high 16 bits of the first number are the version, whose top bit is set.
pub(super) const VERSION_1: u32 = 0x8001_0000;
const VERSION_MASK: u32 = 0xffff_0000;
const STRICT_BIT: u32 = 0x8000_0000;
/// The low 8 bits of a strict header's first number are the kind of call.
const KIND_MASK: u32 = 0xff;

/// A reader of Thrift's binary protocol.
#[derive(Debug, Clone)]
pub struct Binary<'a> {
    rest: &'a [u8],
}

impl<'a> Binary<'a> {
    /// The type that a type code stands for. Sets (14) are read like lists (15).
    fn kind(code: u8) -> Result<FieldType> {
        Ok(match code {
            2 => FieldType::Bool,
            3 => FieldType::Byte,
            4 => FieldType::Double,
            6 => FieldType::I16,
            8 => FieldType::I32,
            10 => FieldType::I64,
            11 => FieldType::Bytes,
            12 => FieldType::Struct,
            13 => FieldType::Map,
            14 | 15 => FieldType::List,
            16 => FieldType::Uuid,
            _ => return Err(Error::Malformed),
        })
    }

    fn u8(&mut self) -> Result<u8> {
        let [byte] = array(&mut self.rest)?;
        Ok(byte)
    }

    /// Reads an element count, where each element takes at least `min_bytes` bytes.
    fn len(&mut self, min_bytes: usize) -> Result<usize> {
        let len = usize::try_from(self.i32()?).map_err(|_| Error::Malformed)?;
        if len > self.rest.len() / min_bytes { Err(Error::Truncated) } else { Ok(len) }
    }

    /// A value's minimum size in bytes. A list takes a type byte and a four-byte count, and a map one more type byte.
    fn min_bytes(kind: FieldType) -> usize {
        match kind {
            FieldType::Bool | FieldType::Byte | FieldType::Struct => 1,
            FieldType::I16 => 2,
            FieldType::I32 | FieldType::Bytes => 4,
            FieldType::I64 | FieldType::Double => 8,
            FieldType::List => 5,
            FieldType::Map => 6,
            FieldType::Uuid => 16,
        }
    }
}

impl<'a> Protocol<'a> for Binary<'a> {
    fn new(bytes: &'a [u8]) -> Self {
        Binary { rest: bytes }
    }

    fn rest(&self) -> &'a [u8] {
        self.rest
    }

    fn call(&mut self) -> Result<Call<'a>> {
        let first = self.i32()?.cast_unsigned();
        // A call header has two forms. The strict form begins with a version, which has the high bit set. The old form
        // begins with the length of the method's name.
        if first & STRICT_BIT != 0 {
            if first & VERSION_MASK != VERSION_1 {
                return Err(Error::Malformed);
            }
            let name = self.bytes()?;
            return Ok(Call { name, kind: (first & KIND_MASK) as u8, sequence: self.i32()? });
        }
        let name = take(&mut self.rest, first as usize)?;
        Ok(Call { name, kind: self.u8()?, sequence: self.i32()? })
    }

    #[inline]
    fn field(&mut self, _: &mut i16) -> Result<Option<(i16, FieldType)>> {
        let code = self.u8()?;
        // The code 0 ends the struct.
        if code == 0 {
            return Ok(None);
        }
        Ok(Some((self.i16()?, Binary::kind(code)?)))
    }

    #[inline]
    fn list(&mut self) -> Result<(FieldType, usize)> {
        let code = self.u8()?;
        // Some writers name no type for an empty list. `Byte` is then a placeholder, since no element is read.
        if code == 0 {
            return if self.i32()? == 0 { Ok((FieldType::Byte, 0)) } else { Err(Error::Malformed) };
        }
        let kind = Binary::kind(code)?;
        Ok((kind, self.len(Binary::min_bytes(kind))?))
    }

    fn map(&mut self) -> Result<(FieldType, FieldType, usize)> {
        let key = self.u8()?;
        let value = self.u8()?;
        // An empty map may name no types. `Byte` is then a placeholder, as for an empty list.
        if key == 0 || value == 0 {
            return if self.i32()? == 0 { Ok((FieldType::Byte, FieldType::Byte, 0)) } else { Err(Error::Malformed) };
        }
        let key = Binary::kind(key)?;
        let value = Binary::kind(value)?;
        Ok((key, value, self.len(Binary::min_bytes(key) + Binary::min_bytes(value))?))
    }

    #[inline]
    fn bool(&mut self) -> Result<bool> {
        Ok(self.u8()? != 0)
    }

    #[inline]
    fn bool_element(&mut self) -> Result<bool> {
        self.bool()
    }

    #[inline]
    fn byte(&mut self) -> Result<i8> {
        Ok(self.u8()?.cast_signed())
    }

    #[inline]
    fn double(&mut self) -> Result<f64> {
        array(&mut self.rest).map(f64::from_be_bytes)
    }

    #[inline]
    fn i16(&mut self) -> Result<i16> {
        array(&mut self.rest).map(i16::from_be_bytes)
    }

    #[inline]
    fn i32(&mut self) -> Result<i32> {
        array(&mut self.rest).map(i32::from_be_bytes)
    }

    #[inline]
    fn i64(&mut self) -> Result<i64> {
        array(&mut self.rest).map(i64::from_be_bytes)
    }

    #[inline]
    fn bytes(&mut self) -> Result<&'a [u8]> {
        let len = usize::try_from(self.i32()?).map_err(|_| Error::Malformed)?;
        take(&mut self.rest, len)
    }

    fn take(&mut self, bytes: usize) -> Result<&'a [u8]> {
        take(&mut self.rest, bytes)
    }
}
