//! Field-level protobuf: a non-allocating cursor over a message's bytes, and a writer.
use metlog_wire::varint;
pub(crate) use metlog_wire::varint::put as put_varint;
use std::borrow::Cow;

/// A field starts with a tag, a varint. The tag's low bits are the wire type, and the other bits the field's number.
pub(super) const WIRE_TYPE_BITS: u32 = 3;
const WIRE_TYPE_MASK: u64 = (1 << WIRE_TYPE_BITS) - 1;

/// The wire types, which say how a field's value is encoded.
pub(super) mod wire_type {
    pub(crate) const VARINT: u64 = 0;
    pub(crate) const FIXED64: u64 = 1;
    pub(crate) const BYTES: u64 = 2;
    pub(crate) const FIXED32: u64 = 5;
}

/// The bytes are not a protobuf message, or not the expected one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Malformed;

/// The reason under which malformed items in a request are counted.
impl From<Malformed> for &'static str {
    fn from(_: Malformed) -> &'static str {
        "otlp_malformed"
    }
}

/// The value of a field.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Value<'a> {
    /// A varint: integers, bools and enums.
    Varint(u64),
    /// Eight bytes.
    Fixed64(u64),
    /// Text, bytes, a message, or packed numbers.
    Bytes(&'a [u8]),
    /// Four bytes.
    Fixed32(u32),
}

impl<'a> Value<'a> {
    /// The value as a string.
    ///
    /// # Errors
    /// If the value is a number, or is not UTF-8.
    #[inline(always)]
    pub fn text(self) -> Result<&'a str, Malformed> {
        metlog_wire::short::utf8(self.bytes()?).map_err(|_| Malformed)
    }

    /// The value as a string, in which what is not UTF-8 is replaced.
    pub(crate) fn lossy_text(self) -> Result<Cow<'a, str>, Malformed> {
        self.bytes().map(String::from_utf8_lossy)
    }

    /// The value as an id of up to `N` bytes, padded with leading zeros. A longer id is malformed.
    pub(crate) fn padded_id<const N: usize>(self) -> Result<[u8; N], Malformed> {
        let bytes = self.bytes()?;
        let mut id = [0; N];
        let start = N.checked_sub(bytes.len()).ok_or(Malformed)?;
        id[start..].copy_from_slice(bytes);
        Ok(id)
    }

    /// The value as bytes, or as an encoded message.
    ///
    /// # Errors
    /// If the value is a number.
    pub fn bytes(self) -> Result<&'a [u8], Malformed> {
        if let Value::Bytes(bytes) = self { Ok(bytes) } else { Err(Malformed) }
    }

    /// The value as a varint.
    ///
    /// # Errors
    /// If the value has another wire type.
    pub fn varint(self) -> Result<u64, Malformed> {
        if let Value::Varint(value) = self { Ok(value) } else { Err(Malformed) }
    }

    /// The value as a `fixed64`.
    ///
    /// # Errors
    /// If the value has another wire type.
    pub fn fixed64(self) -> Result<u64, Malformed> {
        if let Value::Fixed64(value) = self { Ok(value) } else { Err(Malformed) }
    }

    /// The value as a `fixed32`.
    ///
    /// # Errors
    /// If the value has another wire type.
    pub(crate) fn fixed32(self) -> Result<u32, Malformed> {
        if let Value::Fixed32(value) = self { Ok(value) } else { Err(Malformed) }
    }

    /// The value as a `double`.
    ///
    /// # Errors
    /// If the value has another wire type.
    pub fn double(self) -> Result<f64, Malformed> {
        self.fixed64().map(f64::from_bits)
    }

    /// Appends the eight-byte numbers of a repeated field, packed or not, to `to`.
    ///
    /// # Errors
    /// If the value is neither an eight-byte number nor a packed list of such numbers.
    pub(crate) fn fixed64s(self, to: &mut Vec<u64>) -> Result<(), Malformed> {
        match self {
            Value::Fixed64(value) => to.push(value),
            Value::Bytes(packed) => {
                let (numbers, rest) = packed.as_chunks::<8>();
                if !rest.is_empty() {
                    return Err(Malformed);
                }
                to.extend(numbers.iter().map(|bytes| u64::from_le_bytes(*bytes)));
            }
            _ => return Err(Malformed),
        }
        Ok(())
    }

    /// Appends the varints of a repeated field, packed or not, to `to`.
    ///
    /// # Errors
    /// If the value is neither a varint nor a packed list of varints.
    pub(crate) fn varints(self, to: &mut Vec<u64>) -> Result<(), Malformed> {
        self.each_varint(|value| to.push(value))
    }

    /// Visits the varints of a repeated field, packed or not.
    pub(crate) fn each_varint(self, mut visit: impl FnMut(u64)) -> Result<(), Malformed> {
        match self {
            Value::Varint(value) => visit(value),
            Value::Bytes(packed) => {
                let mut cursor = Cursor::new(packed);
                while !cursor.is_empty() {
                    visit(cursor.varint()?);
                }
            }
            _ => return Err(Malformed),
        }
        Ok(())
    }
}

/// Decodes a `sint32`, whose zigzag encoding writes 0, -1, 1, -2, … as 0, 1, 2, 3, ….
pub(crate) fn zigzag(value: u64) -> i32 {
    let value = value as u32;
    (value >> 1).cast_signed() ^ -((value & 1).cast_signed())
}

/// Reads the fields of a message, first to last.
#[derive(Debug, Clone, Copy)]
pub struct Cursor<'a> {
    rest: &'a [u8],
}

impl<'a> Cursor<'a> {
    /// Starts at the first field.
    #[inline]
    pub fn new(message: &'a [u8]) -> Cursor<'a> {
        Cursor { rest: message }
    }

    /// True if no bytes are left.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// The number of bytes that are left.
    #[inline]
    pub(crate) fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// The next field's number and value; `None` at the end. Groups, which OTLP does not use, count as malformed.
    ///
    /// # Errors
    /// If the field is incomplete.
    #[inline(always)]
    #[expect(
        clippy::should_implement_trait,
        reason = "an iterator of results is slower and is used wrongly more easily"
    )]
    pub fn next(&mut self) -> Result<Option<(u32, Value<'a>)>, Malformed> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let tag = self.varint()?;
        let number = u32::try_from(tag >> WIRE_TYPE_BITS).map_err(|_| Malformed)?;
        if number == 0 {
            return Err(Malformed);
        }
        let value = match tag & WIRE_TYPE_MASK {
            wire_type::VARINT => Value::Varint(self.varint()?),
            wire_type::FIXED64 => Value::Fixed64(u64::from_le_bytes(self.array()?)),
            wire_type::BYTES => {
                let length = usize::try_from(self.varint()?).map_err(|_| Malformed)?;
                let (bytes, rest) = self.rest.split_at_checked(length).ok_or(Malformed)?;
                self.rest = rest;
                Value::Bytes(bytes)
            }
            wire_type::FIXED32 => Value::Fixed32(u32::from_le_bytes(self.array()?)),
            _ => return Err(Malformed),
        };
        Ok(Some((number, value)))
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (bytes, rest) = self.rest.split_first_chunk::<N>().ok_or(Malformed)?;
        self.rest = rest;
        Ok(*bytes)
    }

    /// Reads a varint that has no field tag.
    ///
    /// # Errors
    /// If the varint does not end within ten bytes.
    #[inline]
    pub fn varint(&mut self) -> Result<u64, Malformed> {
        varint::take(&mut self.rest).ok_or(Malformed)
    }
}

/// The length-delimited fields of a message, up to the first error.
#[inline(always)]
pub(crate) fn fields(message: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    let mut cursor = Cursor::new(message);
    std::iter::from_fn(
        #[inline(always)]
        move || loop {
            if let (number, Value::Bytes(bytes)) = cursor.next().ok()?? {
                return Some((number, bytes));
            }
        },
    )
}

/// The values of one length-delimited field of a message, up to the first error.
#[inline(always)]
pub(crate) fn values(message: &[u8], field: u32) -> impl Iterator<Item = &[u8]> {
    fields(message).filter_map(move |(number, bytes)| (number == field).then_some(bytes))
}

/// True if all top-level fields of a message are complete.
pub(crate) fn is_complete(message: &[u8]) -> bool {
    let mut cursor = Cursor::new(message);
    loop {
        match cursor.next() {
            Ok(Some(_)) => (),
            Ok(None) => return true,
            Err(Malformed) => return false,
        }
    }
}

/// The tag of the field with this number.
#[inline(always)]
fn tag(field: u32, wire_type: u64) -> u64 {
    u64::from(field) << WIRE_TYPE_BITS | wire_type
}

/// Appends a varint field.
pub fn put_number(field: u32, value: u64, to: &mut Vec<u8>) {
    put_varint(tag(field, wire_type::VARINT), to);
    put_varint(value, to);
}

/// Appends an eight-byte field.
pub fn put_fixed64(field: u32, value: u64, to: &mut Vec<u8>) {
    put_varint(tag(field, wire_type::FIXED64), to);
    to.extend_from_slice(&value.to_le_bytes());
}

/// Appends a four-byte field.
pub(crate) fn put_fixed32(field: u32, value: u32, to: &mut Vec<u8>) {
    put_varint(tag(field, wire_type::FIXED32), to);
    to.extend_from_slice(&value.to_le_bytes());
}

/// Appends a string, bytes or message field.
pub fn put_bytes(field: u32, bytes: &[u8], to: &mut Vec<u8>) {
    put_varint(tag(field, wire_type::BYTES), to);
    put_varint(bytes.len() as u64, to);
    to.extend_from_slice(bytes);
}

/// Appends a field with a message that `content` writes.
///
/// # Errors
/// Any error from `content`; the appended bytes must then be discarded.
pub fn put_message<E>(
    field: u32,
    to: &mut Vec<u8>,
    content: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
) -> Result<(), E> {
    put_varint(tag(field, wire_type::BYTES), to);
    let at = to.len();
    // The length precedes the content, but is not known yet. Most messages are under 128 bytes, so one byte is reserved
    // for the length, and the content is shifted if the length needs more.
    to.push(0);
    content(to)?;
    let length = to.len() - at - 1;
    if length < 0x80 {
        to[at] = length as u8;
    } else {
        let mut varint = Vec::with_capacity(5);
        put_varint(length as u64, &mut varint);
        to.splice(at..=at, varint);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read() {
        let mut bytes = Vec::new();
        for value in [0, 127, 128, u64::MAX] {
            put_number(1, value, &mut bytes);
        }
        put_fixed64(2, 7, &mut bytes);
        put_fixed32(3, 9, &mut bytes);
        put_bytes(4, b"text", &mut bytes);
        for length in [1, 127, 128, 70_000] {
            let content = |to: &mut Vec<u8>| {
                to.extend(std::iter::repeat_n(1, length));
                Ok::<(), ()>(())
            };
            put_message(536_870_911, &mut bytes, content).unwrap();
        }
        let mut cursor = Cursor::new(&bytes);
        for value in [0, 127, 128, u64::MAX] {
            assert_eq!(cursor.next(), Ok(Some((1, Value::Varint(value)))));
        }
        assert_eq!(cursor.next(), Ok(Some((2, Value::Fixed64(7)))));
        assert_eq!(cursor.next(), Ok(Some((3, Value::Fixed32(9)))));
        assert_eq!(cursor.next().unwrap().unwrap().1.text(), Ok("text"));
        for length in [1, 127, 128, 70_000] {
            let Ok(Some((536_870_911, Value::Bytes(content)))) = cursor.next() else { panic!("{length}") };
            assert_eq!(content, vec![1; length]);
        }
        assert_eq!(cursor.next(), Ok(None));
    }

    #[test]
    fn what_is_no_protobuf_is_malformed() {
        for bad in [&b"\x08"[..], b"\x09\x01", b"\x0a\x02x", b"\x0b", b"\x0c", b"\x0d\x01", b"\x00\x00", b"\xff"] {
            assert_eq!(Cursor::new(bad).next(), Err(Malformed), "{bad:x?}");
        }
        let long = [&[0x0a][..], &[0xff; 9], &[0x01]].concat();
        assert_eq!(Cursor::new(&long).next(), Err(Malformed), "a length of 2^64 - 1");
        assert_eq!(Cursor::new(&[0xff; 11]).varint(), Err(Malformed));
    }

    #[test]
    fn packed_numbers_are_read_like_single_ones() {
        let mut fixed = Vec::new();
        let mut varints = Vec::new();
        Value::Bytes(&[1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0]).fixed64s(&mut fixed).unwrap();
        Value::Fixed64(3).fixed64s(&mut fixed).unwrap();
        Value::Bytes(&[1, 0x80, 1]).varints(&mut varints).unwrap();
        Value::Varint(5).varints(&mut varints).unwrap();
        assert_eq!((fixed, varints), (vec![1, 2, 3], vec![1, 128, 5]));
        assert_eq!(Value::Bytes(&[1]).fixed64s(&mut Vec::new()), Err(Malformed));
        assert_eq!(Value::Bytes(&[0x80]).varints(&mut Vec::new()), Err(Malformed));
        assert_eq!([0, 1, 2, 3, 4_294_967_295].map(zigzag), [0, -1, 1, -2, i32::MIN]);
    }
}
