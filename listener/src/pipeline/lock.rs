//! Locks with a fixed order, which rules out deadlocks. Each lock has a *rank*, and taking one out of order panics if
//! debug assertions are enabled, as in every test.
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::cell::Cell;
use std::ops::{Deref, DerefMut};

/// All pipeline locks, in acquisition order: a thread that holds one lock may take only later ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// Held while building the rows of closed windows and segment states.
    Background,
    /// Held while receipts are written, which takes as long as the disk does.
    Acknowledging,
    /// The gate, a read-write lock. Held shared from before an append until the record is fully applied, and
    /// exclusively while closing a window or sealing a segment.
    Gate,
    /// Segments and receipts.
    Segments,
    /// The next segment's file.
    Spare,
    /// A worker's slot: its buffers and decoded rows. No worker locks another slot while it holds its own.
    Slot,
    /// The journal.
    Journal,
    /// Senders and the open window.
    Ordered,
    /// The counts of all input.
    Totals,
    /// Counts not yet journaled.
    Unjournaled,
    /// The background work queue.
    Work,
}

thread_local! {
    /// A bit for each rank that this thread holds.
    static HELD: Cell<u32> = const { Cell::new(0) };
}

/// Marks a rank as held.
#[derive(Debug)]
pub(super) struct Held(Rank);

impl Held {
    #[track_caller]
    fn take(rank: Rank) -> Held {
        if cfg!(debug_assertions) {
            let held = HELD.get();
            // The shift leaves the bits of this rank and of all later ranks.
            assert!(held >> rank as u32 == 0, "{rank:?} is taken while a later lock is held: {held:#b}");
            HELD.set(held | 1 << rank as u32);
        }
        Held(rank)
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if cfg!(debug_assertions) {
            HELD.set(HELD.get() & !(1 << self.0 as u32));
        }
    }
}

/// A ranked mutex. It stays usable after a panic, because every change under the lock is either complete or
/// counted.
#[derive(Debug)]
pub(super) struct Ranked<T> {
    rank: Rank,
    inner: Mutex<T>,
}

/// A lock guard.
#[derive(Debug)]
pub(super) struct Guard<'l, T> {
    inner: MutexGuard<'l, T>,
    _held: Held,
}

impl<T> Ranked<T> {
    /// Wraps a value.
    pub(super) const fn new(rank: Rank, value: T) -> Ranked<T> {
        Ranked { rank, inner: Mutex::new(value) }
    }

    /// Takes the lock if it is free. This never waits, so it is safe in any order.
    pub(super) fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        self.inner.try_lock()
    }

    /// Blocks until the lock is acquired.
    #[track_caller]
    pub(super) fn lock(&self) -> Guard<'_, T> {
        let held = Held::take(self.rank);
        Guard { inner: self.inner.lock(), _held: held }
    }
}

impl<T> Deref for Guard<'_, T> {
    type Target = T;
    fn deref(&self) -> &T {
        &self.inner
    }
}

impl<T> DerefMut for Guard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.inner
    }
}

/// The read-write lock that separates appends from closing a window or sealing a segment; see [`Rank::Gate`].
#[derive(Debug, Default)]
pub(super) struct Gate(RwLock<()>);

impl Gate {
    /// Takes the gate shared, to append and apply a batch.
    #[track_caller]
    pub(super) fn shared(&self) -> (Held, RwLockReadGuard<'_, ()>) {
        let held = Held::take(Rank::Gate);
        (held, self.0.read())
    }

    /// Takes the gate exclusively. While it is held, every appended record has been applied.
    #[track_caller]
    pub(crate) fn exclusive(&self) -> (Held, RwLockWriteGuard<'_, ()>) {
        let held = Held::take(Rank::Gate);
        (held, self.0.write())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locks_are_taken_in_their_order() {
        let journal = Ranked::new(Rank::Journal, 1);
        let ordered = Ranked::new(Rank::Ordered, 2);
        let first = journal.lock();
        assert_eq!(*first + *ordered.lock(), 3);
        drop(first);
        drop((journal.lock(), 0));
    }

    #[test]
    fn a_lock_whose_holder_panicked_is_free() {
        let journal = Ranked::new(Rank::Journal, ());
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let _held = journal.lock();
            panic!("on purpose");
        }));
        let held = journal.try_lock();
        assert!(outcome.is_err() && held.is_some());
        assert!(journal.try_lock().is_none());
    }

    #[test]
    #[should_panic(expected = "Journal is taken while a later lock is held")]
    fn a_wrong_order_is_seen() {
        let journal = Ranked::new(Rank::Journal, ());
        let ordered = Ranked::new(Rank::Ordered, ());
        let _second = ordered.lock();
        let _first = journal.lock();
    }
}
