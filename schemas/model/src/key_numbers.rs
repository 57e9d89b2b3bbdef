//! Assigns consecutive numbers to byte strings, such as the labels of a sender's series. Lookups are fastest if the
//! strings recur in the same order, as they do in a sender's requests.
use crate::packed::Packed;
use hashbrown::{DefaultHashBuilder, HashTable};
use metlog_wire::short::equal;
use std::hash::BuildHasher;

/// Gives keys the numbers from 0 up, in the order in which they are added.
/// The keys must take less than 2 GiB together.
#[derive(Debug, Default)]
pub struct KeyNumbers {
    keys: Packed,
    /// The keys' numbers, hashed by the keys' bytes.
    by_key: HashTable<u32>,
    hasher: DefaultHashBuilder,
    /// The number after the one that was found last. Its key is compared first, which mostly saves the hashing.
    expected: u32,
}

impl KeyNumbers {
    /// Looks up the number of a key, and expects the following key next. An empty key is never found.
    #[inline]
    pub fn find(&mut self, key: &[u8]) -> Option<u32> {
        if key.is_empty() {
            return None;
        }
        let has_key = |number: &u32| equal(self.keys.get(*number as usize), key);
        let is_expected = (self.expected as usize) < self.keys.len() && has_key(&self.expected);
        let number = if is_expected { self.expected } else { *self.by_key.find(self.hasher.hash_one(key), has_key)? };
        self.expected = number + 1;
        Some(number)
    }

    /// Gives the next number to a key that [`KeyNumbers::find`] did not find.
    pub fn add(&mut self, key: &[u8]) -> u32 {
        let KeyNumbers { keys, by_key, hasher, .. } = self;
        let number = keys.len() as u32;
        keys.push(key);
        if !key.is_empty() {
            by_key.insert_unique(hasher.hash_one(key), number, |number| hasher.hash_one(keys.get(*number as usize)));
        }
        number
    }

    /// The memory that the keys and their hash table take.
    pub fn memory_bytes(&self) -> usize {
        self.keys.memory_bytes() + self.by_key.allocation_size()
    }
}
