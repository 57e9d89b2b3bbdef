//! A lock-free, insert-only hash table.
//!
//! The table has no lock, because a forked child could inherit a lock that one of the parent's other threads holds, and
//! that would never be released.
use crate::slot::Slot;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

/// Slots probed per lookup.
const PROBES_MAX: usize = 32;

/// A hash table with a fixed number of slots, of which collisions may leave some unused.
#[derive(Debug)]
pub(super) struct Table<T> {
    /// The slots. Their number is a power of two.
    slots: Box<[Slot<T>]>,
}

/// The hash of a string key, for [`Table::get_or_insert`].
pub(super) fn hash(text: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(text)
}

impl<T> Table<T> {
    pub(super) fn new(slots: usize) -> Table<T> {
        Table { slots: (0..slots.next_power_of_two()).map(|_| Slot::empty()).collect() }
    }

    /// Returns the value with this hash for which `is_match` returns true, or inserts the result of `make`. If there is
    /// no room, returns the new value as `Err`.
    pub(super) fn get_or_insert(
        &self,
        hash: u64,
        is_match: impl Fn(&T) -> bool,
        make: impl Fn() -> T,
    ) -> Result<&T, T> {
        // Linear probing. The number of slots is a power of two, so the mask wraps an index around.
        let mask = self.slots.len() - 1;
        // The new value is kept for the next empty slot if another thread wins the race for this one.
        let mut created: Option<Arc<T>> = None;
        for probe in 0..PROBES_MAX.min(self.slots.len()) {
            #[allow(clippy::cast_possible_truncation, reason = "any bits of a hash will do")]
            let slot = &self.slots[(hash as usize).wrapping_add(probe) & mask];
            if slot.get().is_none() {
                let new = created.get_or_insert_with(|| Arc::new(make()));
                slot.replace(None, Some(new.clone())); // fails if another thread filled the slot first
            }
            if let Some(value) = slot.get().filter(|value| is_match(value)) {
                return Ok(value);
            }
        }
        // No slot took the new value, if one was created, so the `Arc` is not shared.
        let unplaced = created.and_then(Arc::into_inner);
        Err(unplaced.unwrap_or_else(make))
    }
}

impl<T> Drop for Table<T> {
    fn drop(&mut self) {
        for slot in &mut self.slots {
            drop(slot.take());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_is_there_once_and_the_table_is_bounded() {
        let table = Table::new(8);
        for round in 0..2 {
            for value in 0..8_u64 {
                let found = table.get_or_insert(3, |known| *known == value, || value);
                assert_eq!(found, Ok(&value), "{round}");
            }
            assert_eq!(table.get_or_insert(3, |known| *known == 8, || 8), Err(8));
        }
    }

    #[test]
    fn many_threads_agree() {
        let table = &Table::new(1_024);
        let all = |_| {
            (0..500_u64).map(|n| table.get_or_insert(n * 7, |known| *known == n, || n).unwrap() as *const u64 as usize)
        };
        let found: Vec<Vec<usize>> = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..4).map(|n| scope.spawn(move || all(n).collect())).collect();
            threads.into_iter().map(|thread| thread.join().unwrap()).collect()
        });
        assert!(found.iter().all(|slots| *slots == found[0]));
    }

    #[test]
    fn what_is_in_it_is_dropped_with_it() {
        let value = Arc::new(());
        let table = Table::new(4);
        assert!(table.get_or_insert(0, |_| false, || value.clone()).is_err(), "it never is what was looked for");
        drop(table);
        assert_eq!(Arc::strong_count(&value), 1);
    }
}
