//! Stores sets of span attributes in columns: a map from keys to strings, plus the data needed to restore types,
//! repeated keys and nested values.
//!
//! A set's types are a string with one letter per attribute, in order, or empty if all values are plain strings. Nearly
//! all spans of an operation have the same string, so the column compresses to almost nothing. A capital letter marks a
//! duplicate key that was given a suffix:
//!
//! ```text
//! sent   route="/a", retries=2, retries=3
//! map    {"route": "/a", "retries": "2", "retries#2": "3"}
//! types  "siI"
//! ```
//!
//! `AnyValue` is the protobuf message in which OTLP sends an attribute's value. A *nested* value is one that its text
//! cannot restore, such as a list or a map, so its encoded `AnyValue` is kept as well.
use super::{Value, text};
use crate::column::list_of;
use crate::packed::{KeySet, Packed, last_end, list, map, repeat_ends};
use crate::streams::{ListColumn, StreamColumn};
use crate::wire::short::append;
use arrow::array::ArrayRef;
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use std::sync::Arc;

/// The protobuf tag of a double in an `AnyValue`: field 4, with the wire type 1 for eight bytes.
const DOUBLE_TAG: u8 = 4 << 3 | 1;
/// The number in the suffix of the first duplicate of a key, as in `key#2`.
const FIRST_SUFFIX: usize = 2;

/// `list<binary>`: values that cannot be restored from their text.
pub(crate) fn nested_type() -> DataType {
    list_of(DataType::Binary)
}

/// The letters that stand for value types.
pub(super) mod letter {
    pub(crate) const STR: u8 = b's';
    pub(crate) const INT: u8 = b'i';
    pub(crate) const DOUBLE: u8 = b'd';
    pub(crate) const BOOL: u8 = b'b';
    pub(crate) const BYTES: u8 = b'x';
    /// A value whose `AnyValue` is stored in the column of nested values.
    pub(crate) const NESTED: u8 = b'j';
    /// An empty `AnyValue`.
    pub(crate) const EMPTY: u8 = b'e';
    /// No value at all.
    pub(crate) const MISSING: u8 = b'n';
}

/// Attribute sets, stored contiguously. Attributes are added to the open set, until [`Attributes::close`] ends that
/// set.
#[derive(Debug, Default)]
pub(super) struct Attributes {
    /// The keys of all sets, one set after the other.
    keys: Packed,
    /// Each key's value, as text.
    values: Packed,
    /// For each closed set, the index in `keys` and `values` after its last attribute.
    ends: Vec<i32>,
    /// For each closed set, its string of type letters.
    types: Packed,
    /// The encoded `AnyValue` of each attribute with the letter [`letter::NESTED`].
    nested: Packed,
    /// For each closed set, the index in `nested` after its last value.
    nested_ends: Vec<i32>,
    open: Open,
}

/// The state of the set being written.
#[derive(Debug, Default)]
struct Open {
    /// The type letter of each attribute so far.
    types: Vec<u8>,
    /// True while all attributes are strings with unique keys, so that no types need to be stored.
    is_plain: bool,
    /// Detects repeated keys.
    keys: KeySet,
    /// A number above every `#` suffix that a duplicate key of the set has been given.
    next_suffix: usize,
}

impl Open {
    fn clear(&mut self) {
        self.types.clear();
        self.is_plain = true;
        self.keys = KeySet::default();
        self.next_suffix = FIRST_SUFFIX;
    }
}

/// A nested value was not an `AnyValue`, or was too deep.
#[derive(Debug)]
pub(super) struct BadValue;

impl Attributes {
    /// The number of closed sets.
    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    /// The number of attributes in the open set.
    #[inline]
    pub(super) fn open_len(&self) -> usize {
        self.keys.len() - last_end(&self.ends)
    }

    /// Bytes of all keys and values.
    pub(super) fn text_bytes(&self) -> usize {
        self.keys.bytes.len() + self.values.bytes.len() + self.nested.bytes.len()
    }

    /// Adds an attribute to the open set.
    #[inline(always)]
    pub(super) fn push(&mut self, key: &str, value: Value<'_>) -> Result<(), BadValue> {
        if self.open_len() == 0 {
            self.open.clear();
        }
        // Strings and integers are the common cases, so they are written without the general `write_value`.
        let letter = match value {
            Value::Str(text) => {
                append(&mut self.values.bytes, text.as_bytes());
                letter::STR
            }
            Value::Int(number) => {
                text::write_int(number, &mut self.values.bytes);
                letter::INT
            }
            _ => self.write_value(value)?,
        };
        self.values.end();
        let is_new_key = self.insert_key(key);
        let letter = if is_new_key {
            letter
        } else {
            self.insert_duplicate(key);
            letter.to_ascii_uppercase()
        };
        self.open.is_plain &= letter == letter::STR;
        self.open.types.push(letter);
        Ok(())
    }

    /// Appends a value's text, and its encoded `AnyValue` if the text cannot restore the value. Returns the type
    /// letter.
    fn write_value(&mut self, value: Value<'_>) -> Result<u8, BadValue> {
        text::write_value(value, &mut self.values.bytes).ok_or(BadValue)?;
        Ok(match value {
            Value::Str(_) => letter::STR,
            Value::Int(_) => letter::INT,
            Value::Bool(_) => letter::BOOL,
            Value::Double(number) if text::is_exact(number) => letter::DOUBLE,
            Value::Double(number) => {
                // The text `NaN` would lose the bits of this NaN, so the number is also stored as an `AnyValue`.
                self.nested.bytes.push(DOUBLE_TAG);
                self.nested.push(number.to_le_bytes());
                letter::NESTED
            }
            Value::Bytes(_) => letter::BYTES,
            Value::Nested(value) => {
                self.nested.push(value);
                letter::NESTED
            }
            Value::Empty => letter::EMPTY,
            Value::Missing => letter::MISSING,
        })
    }

    /// Appends a key to the open set, unless the set has that key. Returns true if the key is new.
    #[inline(always)]
    fn insert_key(&mut self, key: &str) -> bool {
        self.open.keys.insert(&mut self.keys, last_end(&self.ends), key.as_bytes())
    }

    /// Inserts a duplicate key with the next unused suffix, such as `key#2`.
    #[cold]
    fn insert_duplicate(&mut self, key: &str) {
        // A small set searches from `#2` each time, as message fields do. A large set continues from the last suffix,
        // so that many duplicates do not take quadratic time.
        let mut number = if self.open_len() > KeySet::FEW { self.open.next_suffix } else { FIRST_SUFFIX };
        while !self.insert_key(&format!("{key}#{number}")) {
            number += 1;
        }
        self.open.next_suffix = self.open.next_suffix.max(number + 1);
    }

    /// The text of an attribute in the open set.
    pub(super) fn open_value(&self, key: &str) -> Option<&str> {
        self.values.text(self.keys.find(last_end(&self.ends)..self.keys.len(), key.as_bytes())?)
    }

    /// The text of an attribute in the first set.
    pub(super) fn first_value(&self, key: &str) -> Option<&str> {
        self.values.text(self.keys.find(0..*self.ends.first()? as usize, key.as_bytes())?)
    }

    /// Closes the open set.
    #[inline]
    pub(super) fn close(&mut self) {
        if self.open_len() > 0 && !self.open.is_plain {
            self.types.bytes.extend_from_slice(&self.open.types);
        }
        self.types.end();
        self.ends.push(self.keys.len() as i32);
        self.nested_ends.push(self.nested.len() as i32);
    }

    /// Appends the closed sets of `other`, repeated `times` times.
    pub(super) fn repeat(&mut self, other: &Attributes, times: usize) {
        debug_assert!(self.open_len() == 0 && other.open_len() == 0);
        repeat_ends(&mut self.ends, &other.ends, times);
        repeat_ends(&mut self.nested_ends, &other.nested_ends, times);
        self.keys.repeat(&other.keys, times);
        self.values.repeat(&other.values, times);
        self.types.repeat(&other.types, times);
        self.nested.repeat(&other.nested, times);
    }

    /// Appends the one closed set of `other` `times` times, but stores its keys and values only once, in `streams`, and
    /// its nested values in `nested`. The maps and lists in `self` stay empty, and only the types are repeated here.
    pub(super) fn share(
        &mut self,
        other: &Attributes,
        times: usize,
        streams: &mut StreamColumn,
        nested: &mut ListColumn,
    ) {
        debug_assert!(self.keys.ends.is_empty() && other.len() == 1 && other.open_len() == 0);
        let rows = self.len()..self.len() + times;
        self.ends.resize(rows.end, 0);
        self.nested_ends.resize(rows.end, 0);
        self.types.repeat(&other.types, times);
        streams.share_all((0..other.keys.len()).map(|at| (other.keys.get(at), other.values.get(at))), rows);
        nested.push(&other.nested, times);
    }

    /// Keeps the first `sets` sets and discards the open one.
    pub(super) fn truncate(&mut self, sets: usize) {
        self.ends.truncate(sets);
        self.nested_ends.truncate(sets);
        self.types.truncate(sets);
        let keys = last_end(&self.ends);
        let nested = last_end(&self.nested_ends);
        self.keys.truncate(keys);
        self.values.truncate(keys);
        self.nested.truncate(nested);
    }

    /// Drains the sets into three arrays: the map, the types and the nested values.
    pub(super) fn finish(&mut self) -> Result<[ArrayRef; 3], ArrowError> {
        let map = map(&mut self.ends, &mut self.keys, &mut self.values)?;
        let nested = Arc::new(self.nested.binary()?);
        let nested = list(&nested_type(), &mut self.nested_ends, nested)?;
        Ok([map, Arc::new(self.types.texts()?), nested])
    }
}
