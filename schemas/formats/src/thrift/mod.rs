//! Thrift's binary and compact protocols, read in place: strings are borrowed, nothing is allocated.
//!
//! Every claimed size is checked against the available bytes: a string's length must fit in the remaining input, and so
//! must a list, counting at least one byte per element. Nesting is bounded, even in skipped fields. One trait,
//! [`Protocol`], covers both protocols, so each format is written once.
mod binary;
mod compact;
pub mod write;

pub use binary::Binary;
pub use compact::Compact;

use std::borrow::Cow;

/// The maximum nesting depth of structs, lists and maps. Jaeger's, Zipkin's and Scribe's messages need 5 levels.
pub const DEPTH_MAX: u32 = 32;

/// Why input is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Error {
    /// The input ends early, or claims more than it holds.
    Truncated,
    /// Not Thrift, or an unknown version.
    Malformed,
    /// More than [`DEPTH_MAX`] levels.
    TooDeep,
    /// A string that should be UTF-8 is not.
    NotUtf8,
}

impl Error {
    /// The reason under which the listener counts the refusal.
    pub fn reason(self) -> &'static str {
        match self {
            Error::Truncated => "thrift_truncated",
            Error::Malformed => "thrift_malformed",
            Error::TooDeep => "thrift_too_deep",
            Error::NotUtf8 => "thrift_not_utf8",
        }
    }
}

/// Result of reading.
pub type Result<T> = std::result::Result<T, Error>;

/// The type of a field or element.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldType {
    /// `bool`
    Bool,
    /// `byte`
    Byte,
    /// `double`
    Double,
    /// `i16`
    I16,
    /// `i32`, and enumerations
    I32,
    /// `i64`
    I64,
    /// `string` and `binary`
    Bytes,
    /// A struct, union or exception
    Struct,
    /// `map`
    Map,
    /// `set` and `list`
    List,
    /// 16 bytes
    Uuid,
}

/// A call header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Call<'a> {
    /// The name of the method.
    pub name: &'a [u8],
    /// 1 call, 2 reply, 3 exception, 4 one-way.
    pub kind: u8,
    /// The sequence number, which pairs a reply with its call.
    pub sequence: i32,
}

/// A cursor into Thrift input. Each method consumes what it reads, and a clone continues from the same position.
pub trait Protocol<'a>: Clone {
    /// Reads from the beginning of these bytes.
    fn new(bytes: &'a [u8]) -> Self;

    /// The unread bytes.
    fn rest(&self) -> &'a [u8];

    /// Reads a call header.
    ///
    /// # Errors
    /// If the input is truncated or invalid.
    fn call(&mut self) -> Result<Call<'a>>;

    /// Reads the id and type of a struct's next field; `None` at the end of the struct. `last` holds the previous
    /// field's id, which the compact protocol needs, and must be 0 at the start of the struct.
    ///
    /// # Errors
    /// If the input is truncated or invalid.
    fn field(&mut self, last: &mut i16) -> Result<Option<(i16, FieldType)>>;

    /// Reads a list's element type and count. The count is checked against the remaining input.
    ///
    /// # Errors
    /// If the input is truncated or invalid.
    fn list(&mut self) -> Result<(FieldType, usize)>;

    /// Reads a map's key type, value type and entry count. The count is checked against the remaining input.
    ///
    /// # Errors
    /// If the input is truncated or invalid.
    fn map(&mut self) -> Result<(FieldType, FieldType, usize)>;

    /// Reads the value of a field of [`FieldType::Bool`].
    ///
    /// # Errors
    /// If the input is truncated or invalid.
    fn bool(&mut self) -> Result<bool>;

    /// Reads an element of a list or map of [`FieldType::Bool`].
    ///
    /// # Errors
    /// If the input is truncated or invalid.
    fn bool_element(&mut self) -> Result<bool>;

    /// Reads a value of [`FieldType::Byte`].
    ///
    /// # Errors
    /// If the input is truncated or invalid.
    fn byte(&mut self) -> Result<i8>;

    /// Reads a value of [`FieldType::Double`].
    ///
    /// # Errors
    /// If the input is truncated or invalid.
    fn double(&mut self) -> Result<f64>;

    /// Reads a value of [`FieldType::I16`].
    ///
    /// # Errors
    /// If the input is truncated or invalid.
    fn i16(&mut self) -> Result<i16>;

    /// Reads a value of [`FieldType::I32`].
    ///
    /// # Errors
    /// If the input is truncated or invalid.
    fn i32(&mut self) -> Result<i32>;

    /// Reads a value of [`FieldType::I64`].
    ///
    /// # Errors
    /// If the input is truncated or invalid.
    fn i64(&mut self) -> Result<i64>;

    /// Reads a value of [`FieldType::Bytes`].
    ///
    /// # Errors
    /// If the input is truncated or invalid.
    fn bytes(&mut self) -> Result<&'a [u8]>;

    /// Takes the given number of bytes.
    ///
    /// # Errors
    /// [`Error::Truncated`], if too few bytes are left.
    fn take(&mut self, bytes: usize) -> Result<&'a [u8]>;

    /// Reads a value of [`FieldType::Bytes`] that must be UTF-8.
    ///
    /// # Errors
    /// If the input is truncated or invalid.
    fn string(&mut self) -> Result<&'a str> {
        metlog_wire::short::utf8(self.bytes()?).map_err(|_| Error::NotUtf8)
    }

    /// Skips a field's value.
    ///
    /// # Errors
    /// If the input is truncated or invalid.
    fn skip(&mut self, kind: FieldType) -> Result<()> {
        skip(self, kind, false, DEPTH_MAX, &mut 0)
    }

    /// Skips a list or map element.
    ///
    /// # Errors
    /// If the input is truncated or invalid.
    fn skip_element(&mut self, kind: FieldType) -> Result<()> {
        skip(self, kind, true, DEPTH_MAX, &mut 0)
    }
}

/// Begins a list of structs, and returns their number. A list of any other type is skipped, and counts as empty.
#[inline]
pub(crate) fn struct_list<'a>(reader: &mut impl Protocol<'a>) -> Result<usize> {
    let (kind, len) = reader.list()?;
    if kind == FieldType::Struct {
        return Ok(len);
    }
    for _ in 0..len {
        reader.skip_element(kind)?;
    }
    Ok(0)
}

/// Begins a list of structs, and returns their number. A list of any other type is malformed, unless it is empty.
pub(crate) fn strict_struct_list<'a>(reader: &mut impl Protocol<'a>) -> Result<usize> {
    let (kind, len) = reader.list()?;
    if kind == FieldType::Struct || len == 0 { Ok(len) } else { Err(Error::Malformed) }
}

/// Reads a value of [`FieldType::Bytes`] as text, replacing what is not UTF-8.
pub(crate) fn text<'a>(reader: &mut impl Protocol<'a>) -> Result<Cow<'a, str>> {
    reader.bytes().map(String::from_utf8_lossy)
}

/// Skips a struct, and adds the number of elements in all its lists and maps to `elements`.
pub(crate) fn count_elements<'a>(reader: &mut impl Protocol<'a>, elements: &mut usize) -> Result<()> {
    skip(reader, FieldType::Struct, true, DEPTH_MAX, elements)
}

/// Skips a value that may be nested at most `depth` levels. `is_element` is true inside a list or map, where the
/// compact protocol encodes a `bool` differently. `elements` counts the elements of lists and maps.
fn skip<'a, P: Protocol<'a>>(
    reader: &mut P,
    kind: FieldType,
    is_element: bool,
    depth: u32,
    elements: &mut usize,
) -> Result<()> {
    let Some(depth_left) = depth.checked_sub(1) else { return Err(Error::TooDeep) };
    match kind {
        FieldType::Bool if is_element => drop(reader.bool_element()?),
        FieldType::Bool => drop(reader.bool()?),
        FieldType::Byte => drop(reader.byte()?),
        FieldType::Double => drop(reader.double()?),
        FieldType::I16 => drop(reader.i16()?),
        FieldType::I32 => drop(reader.i32()?),
        FieldType::I64 => drop(reader.i64()?),
        FieldType::Bytes => drop(reader.bytes()?),
        FieldType::Uuid => drop(reader.take(16)?),
        FieldType::Struct => {
            let mut last = 0;
            while let Some((_, kind)) = reader.field(&mut last)? {
                skip(reader, kind, false, depth_left, elements)?;
            }
        }
        FieldType::List => {
            let (kind, len) = reader.list()?;
            *elements += len;
            for _ in 0..len {
                skip(reader, kind, true, depth_left, elements)?;
            }
        }
        FieldType::Map => {
            let (key, value, len) = reader.map()?;
            *elements += len;
            for _ in 0..len {
                skip(reader, key, true, depth_left, elements)?;
                skip(reader, value, true, depth_left, elements)?;
            }
        }
    }
    Ok(())
}

/// Takes bytes off the front.
fn take<'a>(rest: &mut &'a [u8], len: usize) -> Result<&'a [u8]> {
    rest.split_off(..len).ok_or(Error::Truncated)
}

/// Takes a fixed number of bytes off the front.
fn array<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N]> {
    let (taken, after) = rest.split_first_chunk().ok_or(Error::Truncated)?;
    *rest = after;
    Ok(*taken)
}

#[cfg(test)]
mod tests;
