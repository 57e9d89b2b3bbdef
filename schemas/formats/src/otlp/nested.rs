//! Flattens an attribute's maps and lists into fields, with the same keys as for a JSON log line: `a.b`, `list[0]`.
use super::fields::{any_field, list_field};
use super::proto::Malformed;
use super::{each, value};
use crate::metlog_json::PATH_BYTES_MAX;
use metlog_model::span::Value;

/// The flattened keys and values of one attribute may total this many times the attribute's size, plus
/// [`EXPANSION_BYTES`]. Values beyond the limit are only in the attribute's JSON text.
const EXPANSION_FACTOR: usize = 4;
const EXPANSION_BYTES: usize = 256;

/// The most bytes of keys and values that an attribute of this size is flattened into.
pub(crate) fn flattened_bytes_max(attribute_bytes: usize) -> usize {
    EXPANSION_FACTOR * attribute_bytes + EXPANSION_BYTES
}

/// Calls `add` with the key and text of each scalar nested in `any`, which is the `AnyValue` of the attribute `key`.
pub(crate) fn flatten(key: &str, any: &[u8], add: &mut dyn FnMut(&str, &str)) -> Result<(), Malformed> {
    let bytes_left = flattened_bytes_max(key.len() + any.len());
    Flattener { path: key.to_owned(), bytes_left, add }.members(any)
}

struct Flattener<'a> {
    /// The key of the current value, such as `user.roles[0]`.
    path: String,
    /// How many more bytes of keys and values may be added.
    bytes_left: usize,
    add: &'a mut dyn FnMut(&str, &str),
}

impl Flattener<'_> {
    /// Flattens the members of a map or list. The limit on the path's length also bounds the recursion.
    fn members(&mut self, any: &[u8]) -> Result<(), Malformed> {
        if self.path.len() > PATH_BYTES_MAX {
            return Ok(());
        }
        each(any, any_field::MAP, |map| self.map_entries(map))?;
        let mut next_index = 0;
        each(any, any_field::LIST, |list| self.list_items(list, &mut next_index))
    }

    /// Flattens the entries of a `KeyValueList`, under the keys `path.key`.
    fn map_entries(&mut self, map: &[u8]) -> Result<(), Malformed> {
        each(map, list_field::VALUES, |pair| {
            let (key, value) = value::attribute(pair)?;
            self.member([".", key, ""], value)
        })
    }

    /// Flattens the items of an `ArrayValue`, under the keys `path[index]`, counting from `next_index`.
    fn list_items(&mut self, list: &[u8], next_index: &mut usize) -> Result<(), Malformed> {
        each(list, list_field::VALUES, |item| {
            let index = next_index.to_string();
            *next_index += 1;
            self.member(["[", &index, "]"], value::value(item)?)
        })
    }

    /// Flattens one member, whose key is the current path followed by `suffix`.
    fn member(&mut self, suffix: [&str; 3], value: Value<'_>) -> Result<(), Malformed> {
        let length = self.path.len();
        self.path.extend(suffix);
        if let Value::Nested(any) = value {
            self.members(any)?;
        } else {
            let text = text(value)?;
            if let Some(remaining) = self.bytes_left.checked_sub(self.path.len() + text.len()) {
                self.bytes_left = remaining;
                (self.add)(&self.path, &text);
            }
        }
        self.path.truncate(length);
        Ok(())
    }
}

/// A value as text, which for a map or a list is JSON.
pub(crate) fn text(value: Value<'_>) -> Result<String, Malformed> {
    let mut bytes = Vec::new();
    value.write(&mut bytes).ok_or(Malformed)?;
    String::from_utf8(bytes).map_err(|_| Malformed)
}
