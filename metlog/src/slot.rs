//! A pointer to a shared value that can be replaced, and is read without a lock. For example, each call of `init` puts
//! a new client into the global slot, while other threads may still be sending through the old one.
//!
//! The slot has no lock, because a forked child could inherit a lock that one of the parent's other threads holds, and
//! that would never be released. A replaced value is leaked on purpose: another thread may still be reading the value,
//! and after a fork the value may be half written.
use std::marker::PhantomData;
use std::ptr;
use std::sync::Arc;
use std::sync::atomic::{AtomicPtr, Ordering};

/// An optional `Arc<T>` that can be read and replaced atomically.
///
/// Invariant: the pointer is null or came from [`Arc::into_raw`], and that reference count is never released while the
/// slot is shared. `PhantomData` makes the slot `Send` and `Sync` only if `Arc<T>` is.
#[derive(Debug)]
pub(crate) struct Slot<T> {
    pointer: AtomicPtr<T>,
    owns: PhantomData<Arc<T>>,
}

impl<T> Slot<T> {
    pub(crate) const fn empty() -> Slot<T> {
        Slot { pointer: AtomicPtr::new(ptr::null_mut()), owns: PhantomData }
    }

    /// The newest value.
    #[inline]
    pub(crate) fn get(&self) -> Option<&T> {
        // SAFETY: by the invariant the value lives at least as long as the slot, which is borrowed; values are
        // only ever reached through shared references. Acquire pairs with the release in `replace`.
        #[allow(unsafe_code)]
        unsafe {
            self.pointer.load(Ordering::Acquire).as_ref()
        }
    }

    /// Stores `new` if the slot still holds `current`, which is then leaked. Otherwise changes nothing and returns
    /// false.
    pub(crate) fn replace(&self, current: Option<&T>, new: Option<Arc<T>>) -> bool {
        let expected = current.map_or(ptr::null_mut(), |current| ptr::from_ref(current).cast_mut());
        let offered = new.map_or(ptr::null_mut(), |new| Arc::into_raw(new).cast_mut());
        if self.pointer.compare_exchange(expected, offered, Ordering::AcqRel, Ordering::Acquire).is_ok() {
            return true;
        }
        if !offered.is_null() {
            // SAFETY: `offered` came from `Arc::into_raw` above, and the slot did not store it, so its reference count
            // is released exactly once.
            #[allow(unsafe_code)]
            drop(unsafe { Arc::from_raw(offered) });
        }
        false
    }

    /// Removes the newest value, so that it can be freed. The exclusive borrow proves that nobody is reading the value.
    pub(crate) fn take(&mut self) -> Option<Arc<T>> {
        let pointer = std::mem::replace(self.pointer.get_mut(), ptr::null_mut());
        // SAFETY: by the invariant, the pointer came from `into_raw`, and the slot still owns its reference count.
        #[allow(unsafe_code)]
        (!pointer.is_null()).then(|| unsafe { Arc::from_raw(pointer) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_who_saw_the_newest_may_replace_it() {
        let slot = Slot::empty();
        let one = Arc::new(1);
        let two = Arc::new(2);
        assert!(slot.replace(None, Some(one.clone())));
        let current = slot.get();
        assert_eq!(current, Some(&1));
        assert!(!slot.replace(None, Some(two.clone())), "it is no longer empty");
        assert_eq!(Arc::strong_count(&two), 1, "what was not taken is freed");
        assert!(slot.replace(current, Some(two.clone())));
        assert!(!slot.replace(current, None), "it is no longer the first");
        assert_eq!((current, slot.get()), (Some(&1), Some(&2)), "a replaced value can still be read");
        assert_eq!((Arc::strong_count(&one), Arc::strong_count(&two)), (2, 2));
    }

    #[test]
    fn taking_empties_it_and_leaks_nothing() {
        let mut slot = Slot::empty();
        let value = Arc::new("x");
        assert!(slot.replace(None, Some(value.clone())));
        drop(slot.take());
        assert_eq!(slot.get(), None);
        assert_eq!((slot.take(), Arc::strong_count(&value)), (None, 1));
    }

    #[test]
    fn many_threads_replace_and_read() {
        let slot = &Slot::<Vec<u64>>::empty();
        let add = |number: u64| {
            loop {
                let current = slot.get();
                let mut next = current.cloned().unwrap_or_default();
                next.push(number);
                if slot.replace(current, Some(Arc::new(next))) {
                    return;
                }
            }
        };
        std::thread::scope(|scope| {
            for thread in 0..4 {
                scope.spawn(move || (0..100).for_each(|i| add(thread * 100 + i)));
            }
        });
        let mut all = slot.get().cloned().unwrap_or_default();
        all.sort_unstable();
        assert!(all.into_iter().eq(0..400));
    }
}
