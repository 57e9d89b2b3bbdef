//! Columns that grow row by row, can roll back the current row, and convert to Arrow arrays.
//!
//! Values of varying length are stored as in Arrow: all bytes in one vector, and the *end offset* of each value in
//! another. A column of lists or maps has a second level of end offsets, which count items instead of bytes:
//!
//! ```text
//! rows        ["a", "bc"], [], ["d"]
//! items       bytes "abcd", ends [1, 3, 4]
//! row ends    [2, 2, 3]
//! ```
//!
//! To *drain* a column is to move its values into an Arrow array, which leaves the column empty for the next batch.
use arrow::array::{ArrayRef, BinaryArray, ListArray, MapArray, StringArray, StructArray};
use arrow::buffer::{Buffer, OffsetBuffer};
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use hashbrown::{DefaultHashBuilder, HashTable};
use metlog_wire::short::{append, equal, repeat_tail, utf8};
use std::hash::BuildHasher;
use std::ops::Range;
use std::sync::Arc;

/// The largest capacity, in bytes, that a column reserves for the next batch.
const RESERVED_BYTES_MAX: usize = 4 << 20;

/// A column of strings or byte strings, stored contiguously. The values `a`, `bc` and `d` are the bytes `abcd` with the
/// end offsets `[1, 3, 4]`.
#[derive(Debug, Default, Clone)]
pub(crate) struct Packed {
    pub bytes: Vec<u8>,
    pub ends: Vec<i32>,
}

impl Packed {
    #[inline(always)]
    pub(crate) fn push(&mut self, bytes: impl AsRef<[u8]>) {
        append(&mut self.bytes, bytes.as_ref());
        self.end();
    }

    /// Ends a value whose bytes were appended to `bytes`.
    #[inline(always)]
    pub(crate) fn end(&mut self) {
        // The offset wraps if the column exceeds 2 GiB. `offsets` detects that and returns an error.
        self.ends.push(self.bytes.len() as i32);
    }

    /// Sets the value at an index, which must be the last or the next one; the last write wins.
    #[inline(always)]
    pub(crate) fn set(&mut self, at: usize, bytes: &[u8]) {
        if self.len() > at {
            self.truncate(at);
        }
        self.push(bytes);
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    /// The memory that the column has reserved.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes.capacity() + self.ends.capacity() * size_of::<i32>()
    }

    /// The value at an index below [`Packed::len`].
    #[inline]
    pub(crate) fn get(&self, at: usize) -> &[u8] {
        self.bytes.get(last_end(&self.ends[..at])..self.ends[at] as usize).unwrap_or_default()
    }

    /// The string at an index, if any.
    #[inline]
    pub(crate) fn text(&self, at: usize) -> Option<&str> {
        if at < self.len() { utf8(self.get(at)).ok() } else { None }
    }

    /// The first index in `range` that holds `value`.
    pub(crate) fn find(&self, mut range: Range<usize>, value: &[u8]) -> Option<usize> {
        range.find(|at| equal(self.get(*at), value))
    }

    #[inline]
    pub(crate) fn truncate(&mut self, len: usize) {
        self.ends.truncate(len);
        self.bytes.truncate(last_end(&self.ends));
    }

    /// Appends all values of `other`, repeated `times` times.
    pub(crate) fn repeat(&mut self, other: &Packed, times: usize) {
        repeat_ends(&mut self.ends, &other.ends, times);
        repeat_bytes(&mut self.bytes, &other.bytes, times);
    }

    /// Appends the strings in `range` of an Arrow array.
    #[inline]
    pub(crate) fn extend(&mut self, texts: &StringArray, range: Range<usize>) {
        let offsets = &texts.value_offsets()[range.start..=range.end];
        // The shift turns an offset in the array's bytes into an offset in this column's bytes.
        let shift = (self.bytes.len() as i32).wrapping_sub(offsets[0]);
        self.ends.extend(offsets[1..].iter().map(|end| end.wrapping_add(shift)));
        append(&mut self.bytes, &texts.value_data()[offsets[0] as usize..offsets[range.len()] as usize]);
    }

    /// Appends `value` until there are `len` values.
    pub(crate) fn fill(&mut self, len: usize, value: &str) {
        let times = len - self.len();
        repeat_ends(&mut self.ends, &[value.len() as i32], times);
        repeat_bytes(&mut self.bytes, value.as_bytes(), times);
    }

    /// Drains the values into a string array. Fails unless the values are UTF-8.
    #[allow(unsafe_code, reason = "Arrow would check every offset for a character boundary; see `strings_are_valid`")]
    pub(crate) fn texts(&mut self) -> Result<StringArray, ArrowError> {
        let (offsets, bytes, nulls) = self.binary()?.into_parts();
        if !bytes.is_ascii() {
            return StringArray::try_new(offsets, bytes, nulls);
        }
        // SAFETY: the offsets and bytes come from a valid binary array, and any slice of ASCII is valid UTF-8.
        Ok(unsafe { StringArray::new_unchecked(offsets, bytes, nulls) })
    }

    /// Drains the values into a binary array.
    pub(crate) fn binary(&mut self) -> Result<BinaryArray, ArrowError> {
        let bytes = Buffer::from_vec(take_values(&mut self.bytes));
        BinaryArray::try_new(offsets(&mut self.ends)?, bytes, None)
    }
}

/// Detects duplicate keys in the row being built. The set does not own the keys: the row's keys are the last values of
/// a [`Packed`] column, starting at the index `first` that each method takes.
#[derive(Debug, Default)]
pub(crate) struct KeySet {
    /// A Bloom filter of the row's keys: each key sets one bit, so a key whose bit is clear is new, and needs no
    /// comparison.
    filter: u64,
    /// A hash index, built once the row has too many keys for a linear scan.
    index: Option<Box<KeyIndex>>,
}

/// A hash table of the positions of a row's keys, relative to the row's first key.
#[derive(Debug)]
struct KeyIndex {
    positions: HashTable<u32>,
    hasher: DefaultHashBuilder,
}

impl KeyIndex {
    /// Records the position of a key, unless the key is already in the index. Returns true if the key is new.
    fn insert(&mut self, keys: &Packed, first: usize, key: &[u8], position: usize) -> bool {
        let key_at = |position: &u32| keys.get(first + *position as usize);
        let hash = self.hasher.hash_one(key);
        let is_new = self.positions.find(hash, |position| key_at(position) == key).is_none();
        if is_new {
            self.positions.insert_unique(hash, position as u32, |position| self.hasher.hash_one(key_at(position)));
        }
        is_new
    }

    fn remove(&mut self, key: &[u8], position: usize) {
        if let Ok(entry) = self.positions.find_entry(self.hasher.hash_one(key), |found| *found as usize == position) {
            entry.remove();
        }
    }
}

impl KeySet {
    /// Up to this many keys, a linear scan is the cheapest lookup.
    pub(crate) const FEW: usize = 32;

    /// Appends `key` to `keys`, unless the row already has that key. Returns true if the key is new.
    #[inline(always)]
    pub(crate) fn insert(&mut self, keys: &mut Packed, first: usize, key: &[u8]) -> bool {
        // A cheap hash of the key's length and last byte picks one of the filter's 64 bits.
        let bit = 1 << ((key.len() * 11 + key.last().map_or(0, |byte| usize::from(*byte))) % 64);
        let is_new = if keys.len() - first < Self::FEW {
            self.filter & bit == 0 || keys.find(first..keys.len(), key).is_none()
        } else {
            self.insert_indexed(keys, first, key)
        };
        self.filter |= bit;
        if is_new {
            keys.push(key);
        }
        is_new
    }

    /// Records `key` in the hash index as the row's next key, and returns true if the key is new. The first call builds
    /// the index from the row's keys so far. The caller appends the key to `keys`.
    #[cold]
    fn insert_indexed(&mut self, keys: &Packed, first: usize, key: &[u8]) -> bool {
        let count = keys.len() - first;
        let index = self.index.get_or_insert_with(|| {
            let positions = HashTable::with_capacity(8 * Self::FEW);
            let mut index = Box::new(KeyIndex { positions, hasher: DefaultHashBuilder::default() });
            for position in 0..count {
                index.insert(keys, first, keys.get(first + position), position);
            }
            index
        });
        index.insert(keys, first, key, count)
    }

    /// Keeps only the row's first `count` keys.
    pub(crate) fn truncate(&mut self, keys: &mut Packed, first: usize, count: usize) {
        match &mut self.index {
            Some(index) if count >= Self::FEW => {
                for at in first + count..keys.len() {
                    index.remove(keys.get(at), at - first);
                }
            }
            // So few keys are found by a linear scan, which needs no index.
            index => *index = None,
        }
        keys.truncate(first + count);
    }
}

/// The last end offset, or 0 if there is none.
#[inline]
pub(crate) fn last_end(ends: &[i32]) -> usize {
    ends.last().map_or(0, |end| *end as usize)
}

/// Appends the end offsets `other` to `ends`, `times` times, shifting each copy to follow the previous one. Appending
/// `[1, 3]` twice to `[5]` gives `[5, 6, 8, 9, 11]`.
pub(crate) fn repeat_ends(ends: &mut Vec<i32>, other: &[i32], times: usize) {
    let start = last_end(ends) as i32;
    let step = last_end(other) as i32;
    // The offset at which each copy begins.
    let bases = (0..times as i32).map(|nth| start.wrapping_add(step.wrapping_mul(nth)));
    match other {
        [] => (),
        // A single value is the common case, and needs no inner loop.
        [_] => ends.extend(bases.map(|base| base.wrapping_add(step))),
        _ => {
            for base in bases {
                ends.extend(other.iter().map(|end| base.wrapping_add(*end)));
            }
        }
    }
}

/// Appends `other` to `bytes`, `times` times.
fn repeat_bytes(bytes: &mut Vec<u8>, other: &[u8], times: usize) {
    let start = bytes.len();
    append(bytes, other);
    repeat_tail(bytes, start, times);
}

/// Takes the values out of a column, and reserves capacity for a next batch of about the same size.
///
/// A batch stays in memory until it is stored, so a vector with much spare capacity is copied into a smaller one. With
/// steady traffic, nothing is copied.
pub(crate) fn take_values<T: Copy>(column: &mut Vec<T>) -> Vec<T> {
    let len = column.len();
    // The next batch gets an eighth more room. A vector with more than a quarter to spare is cloned, which shrinks it.
    let next_capacity = (len + len / 8).min(RESERVED_BYTES_MAX / size_of::<T>());
    let content = std::mem::replace(column, Vec::with_capacity(next_capacity));
    if content.capacity() <= len + len / 4 { content } else { content.clone() }
}

/// Drains end offsets into an Arrow buffer. Decreasing offsets are an error: they mean that the column exceeds 2 GiB,
/// which the code that adds rows must prevent.
#[allow(unsafe_code, reason = "Arrow would check the order again, without SIMD; see `strings_are_valid`")]
pub(crate) fn offsets(ends: &mut Vec<i32>) -> Result<OffsetBuffer<i32>, ArrowError> {
    let offsets = [&[0], ends.as_slice()].concat();
    // Unlike `all`, a fold has no early exit, so the compiler can vectorise the check.
    let is_sorted = offsets.iter().zip(&*ends).fold(true, |is_sorted, (start, end)| is_sorted & (start <= end));
    ends.clear();
    // The buffer is kept for the next batch, but with room for at most four times as many values as this batch had.
    ends.shrink_to((4 * offsets.len()).min(RESERVED_BYTES_MAX / size_of::<i32>()));
    if !is_sorted {
        return Err(ArrowError::OffsetOverflowError(offsets.len()));
    }
    // SAFETY: the offsets start with 0, and the check above showed that they never decrease.
    Ok(unsafe { OffsetBuffer::new_unchecked(offsets.into()) })
}

/// Builds a list array from items, draining their end offsets.
pub(crate) fn list(list_type: &DataType, ends: &mut Vec<i32>, items: ArrayRef) -> Result<ArrayRef, ArrowError> {
    let DataType::List(item) = list_type else {
        return Err(ArrowError::SchemaError(format!("{list_type} is not a list")));
    };
    Ok(Arc::new(ListArray::try_new(item.clone(), offsets(ends)?, items, None)?))
}

/// Builds a map of strings, draining its end offsets, keys and values.
pub(crate) fn map(ends: &mut Vec<i32>, keys: &mut Packed, values: &mut Packed) -> Result<ArrayRef, ArrowError> {
    if let DataType::Map(entry, is_sorted) = crate::column::map_type()
        && let DataType::Struct(parts) = entry.data_type()
    {
        let entries =
            StructArray::try_new(parts.clone(), vec![Arc::new(keys.texts()?), Arc::new(values.texts()?)], None)?;
        return Ok(Arc::new(MapArray::try_new(entry, offsets(ends)?, entries, None, is_sorted)?));
    }
    Err(ArrowError::SchemaError("the map type is not a map".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::Array;

    #[test]
    fn strings_are_valid() {
        let texts = |text: &str, ends: &[i32]| Packed { bytes: text.into(), ends: ends.to_vec() }.texts();
        for (text, ends) in [("", &[][..]), ("abc", &[0, 1, 3]), ("äb", &[2, 3])] {
            texts(text, ends).unwrap().to_data().validate_full().unwrap();
        }
        for (text, ends) in [("abc", &[4][..]), ("abc", &[2, 1]), ("abc", &[-1, 3]), ("äb", &[1, 3])] {
            assert!(texts(text, ends).is_err(), "{text} at {ends:?}");
        }
    }

    #[test]
    fn keys_are_unique_within_a_row_of_any_size() {
        for kept in [0, KeySet::FEW - 1, KeySet::FEW, KeySet::FEW + 1, 100] {
            let mut set = KeySet::default();
            let mut keys = Packed::default();
            keys.push("0");
            for known in [0, kept] {
                for nth in 0..100 {
                    let twice = [(); 2].map(|()| set.insert(&mut keys, 1, nth.to_string().as_bytes()));
                    assert_eq!(twice, [nth >= known, false], "key {nth} with {known} known");
                }
                assert_eq!(keys.len(), 101);
                set.truncate(&mut keys, 1, kept);
            }
        }
    }

    #[test]
    fn values_are_repeated() {
        let mut column = Packed::default();
        column.fill(2, "x");
        column.repeat(&Packed { bytes: b"abc".to_vec(), ends: vec![1, 3] }, 2);
        column.fill(7, "");
        assert_eq!(column.texts().unwrap(), StringArray::from(vec!["x", "x", "a", "bc", "a", "bc", ""]));
    }
}
