//! A map of bounded weight, which evicts the least recently used entries.
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;

/// A cache whose entries each have a weight, such as their size in bytes.
#[derive(Debug)]
pub struct Lru<K, V> {
    entries: HashMap<K, Entry<V>>,
    by_use: BTreeMap<u64, K>,
    uses: u64,
    weight: u64,
    weight_max: u64,
}

#[derive(Debug)]
struct Entry<V> {
    value: V,
    weight: u64,
    last_use: u64,
}

impl<K: Hash + Eq + Clone, V: Clone> Lru<K, V> {
    /// Creates an empty cache that holds entries up to a total weight of `weight_max`.
    pub fn new(weight_max: u64) -> Lru<K, V> {
        Lru { entries: HashMap::new(), by_use: BTreeMap::new(), uses: 0, weight: 0, weight_max }
    }

    /// Returns the value of a key, and marks the entry as the most recently used.
    pub fn get(&mut self, key: &K) -> Option<V> {
        let entry = self.entries.get_mut(key)?;
        let key = self.by_use.remove(&entry.last_use)?;
        self.uses += 1;
        entry.last_use = self.uses;
        self.by_use.insert(self.uses, key);
        Some(entry.value.clone())
    }

    /// Adds or replaces an entry. The new entry is kept even if it is heavier than the limit.
    pub fn insert(&mut self, key: K, value: V, weight: u64) {
        self.remove(&key);
        self.make_room(weight);
        self.uses += 1;
        self.weight += weight;
        self.by_use.insert(self.uses, key.clone());
        self.entries.insert(key, Entry { value, weight, last_use: self.uses });
    }

    /// Like [`Lru::insert`], but an entry that is heavier than the limit only removes the key's earlier entry.
    pub fn insert_if_fits(&mut self, key: K, value: V, weight: u64) {
        if weight <= self.weight_max {
            self.insert(key, value, weight);
        } else {
            self.remove(&key);
        }
    }

    /// The total weight of the entries.
    pub fn weight(&self) -> u64 {
        self.weight
    }

    /// The number of entries.
    pub fn count(&self) -> usize {
        self.entries.len()
    }

    /// Forgets the entry of a key.
    pub fn remove(&mut self, key: &K) {
        if let Some(entry) = self.entries.remove(key) {
            self.by_use.remove(&entry.last_use);
            self.weight -= entry.weight;
        }
    }

    /// Evicts entries until a new entry of this weight would fit, or the cache is empty.
    pub(crate) fn make_room(&mut self, weight: u64) {
        while self.weight + weight > self.weight_max
            && let Some((_, key)) = self.by_use.pop_first()
        {
            self.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_was_used_longest_ago_makes_room() {
        let mut cache = Lru::new(6);
        for key in ['a', 'b', 'b', 'c'] {
            cache.insert(key, key, 2);
        }
        assert_eq!(cache.get(&'a'), Some('a'));
        cache.insert('d', 'd', 1);
        assert_eq!("abcde".chars().filter_map(|key| cache.get(&key)).collect::<String>(), "acd");
        cache.insert_if_fits('c', 'c', 7);
        assert_eq!((cache.get(&'c'), cache.count(), cache.weight()), (None, 2, 3));
        cache.insert('e', 'e', 7);
        assert_eq!("abcde".chars().filter_map(|key| cache.get(&key)).collect::<String>(), "e");
    }
}
