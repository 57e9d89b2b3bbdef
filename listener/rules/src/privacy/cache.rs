//! A cache of whether rules cover a key or a series, so that each meets a regular expression only once.
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use twox_hash::XxHash64;

/// Remembers the result of a check for byte strings. It has a fixed size, and all threads share it without a lock: a slot
/// holds the hash of the last string that fell into the slot, with the result in place of its lowest bit. The hash has a
/// random seed, and another string is taken for that one less than once in 10^14 lookups.
pub(super) struct Cache {
    slots: Box<[AtomicU64]>,
    seed: u64,
}

impl Cache {
    /// `slots` must be a power of two.
    pub(super) fn new(slots: usize) -> Cache {
        Cache { slots: (0..slots).map(|_| AtomicU64::new(0)).collect(), seed: RandomState::new().hash_one(slots) }
    }

    /// The result of `check` for these bytes. Equal bytes of another `kind` are another entry.
    #[inline]
    pub(super) fn check(&self, kind: u8, bytes: &[u8], check: impl FnOnce() -> bool) -> bool {
        let hash = XxHash64::oneshot(self.seed.wrapping_mul(2 * u64::from(kind) + 1), bytes);
        let slot = &self.slots[hash as usize & (self.slots.len() - 1)];
        let entry = slot.load(Ordering::Relaxed);
        if entry >> 1 == hash >> 1 {
            return entry & 1 == 1;
        }

        let is_true = check();
        slot.store((hash & !1) | u64::from(is_true), Ordering::Relaxed);
        is_true
    }
}

impl std::fmt::Debug for Cache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cache").finish_non_exhaustive()
    }
}
