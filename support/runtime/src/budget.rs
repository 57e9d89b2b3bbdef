//! The one memory budget, shared by everything that grows with outside input.
//!
//! Memory for work that can still be refused is **reserved** before use, for as long as the [`Reservation`] lives.
//! Memory for data that is already accepted is **measured** or **charged**, which cannot fail but leaves less to
//! reserve. Each use that clients can increase is limited to a [share](Budget::share), so that no use starves the
//! others.
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// What memory is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Use {
    /// Buffers of TCP and Unix stream connections.
    Intake,
    /// Request bodies and data derived from them.
    Requests,
    /// Rows of the segment being written.
    Rows,
    /// Rows of sealed journal segments that are waiting to be stored.
    Waiting,
    /// Series, and values of the open window.
    Series,
    /// The listener's record of each process that sends datagrams.
    Senders,
    /// Rows that live readers have not consumed yet.
    Live,
    /// Query processes, and results in flight to their readers.
    Queries,
    /// Segments that sinks are writing.
    Sinks,
}

impl Use {
    /// All uses.
    pub const ALL: [Use; 9] = [
        Use::Intake,
        Use::Requests,
        Use::Rows,
        Use::Waiting,
        Use::Series,
        Use::Senders,
        Use::Live,
        Use::Queries,
        Use::Sinks,
    ];

    /// The label for this use in the listener's own metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Use::Intake => "intake",
            Use::Requests => "requests",
            Use::Rows => "rows",
            Use::Waiting => "waiting",
            Use::Series => "series",
            Use::Senders => "senders",
            Use::Live => "live",
            Use::Queries => "queries",
            Use::Sinks => "sinks",
        }
    }
}

#[derive(Debug)]
struct Inner {
    bytes_max: u64,
    /// Reserved and measured bytes, indexed by [`Use`].
    used: [AtomicU64; Use::ALL.len()],
    /// The number of refusals, indexed by [`Use`].
    refused: [AtomicU64; Use::ALL.len()],
    /// Serialises reservations so that two cannot claim the same bytes.
    reserving: Mutex<()>,
}

/// The budget. Clones share the same state.
#[derive(Debug, Clone)]
pub struct Budget(Arc<Inner>);

impl Default for Budget {
    /// An unlimited budget.
    fn default() -> Budget {
        Budget::new(u64::MAX)
    }
}

impl Budget {
    /// A budget of `bytes_max` bytes.
    pub fn new(bytes_max: u64) -> Budget {
        let used = Default::default();
        let refused = Default::default();
        let reserving = Mutex::default();
        Budget(Arc::new(Inner { bytes_max, used, refused, reserving }))
    }

    /// Reserves bytes for the use `purpose`, until the reservation is dropped. If too few bytes are left, counts a
    /// refusal and returns `None`.
    pub fn reserve(&self, purpose: Use, bytes: u64) -> Option<Reservation> {
        let mut reservation = Reservation { budget: self.clone(), purpose, bytes: 0 };
        let is_granted = reservation.grow(bytes);
        if is_granted { Some(reservation) } else { None }
    }

    /// Reserves bytes even if that exceeds the budget. This is for work that must not be refused, because finishing the
    /// work frees memory.
    pub fn charge(&self, purpose: Use, bytes: u64) -> Reservation {
        self.0.used[purpose as usize].fetch_add(bytes, Ordering::Relaxed);
        Reservation { budget: self.clone(), purpose, bytes }
    }

    /// The most that one use may have, in bytes: a fixed fraction of the budget, or for some uses the whole budget.
    pub fn share(&self, purpose: Use) -> u64 {
        let divisor = match purpose {
            Use::Series => 4,
            Use::Intake | Use::Live => 8,
            Use::Rows => 16,
            Use::Requests | Use::Waiting | Use::Senders | Use::Queries | Use::Sinks => 1,
        };
        self.0.bytes_max / divisor
    }

    /// The bytes in use, not counting [`Use::Waiting`]: rows that wait for the store are evicted as soon as their
    /// memory is needed.
    pub fn committed(&self) -> u64 {
        Use::ALL
            .iter()
            .filter(|purpose| **purpose != Use::Waiting)
            .map(|purpose| self.used_by(*purpose))
            .fold(0, u64::saturating_add)
    }

    /// Records the current size of a measured use. A use that is measured must have no reservations.
    pub fn measured(&self, purpose: Use, bytes: u64) {
        self.0.used[purpose as usize].store(bytes, Ordering::Relaxed);
    }

    /// Counts an out-of-memory refusal that involved no reservation.
    pub fn refuse(&self, purpose: Use) {
        self.0.refused[purpose as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// The budget's size in bytes.
    pub fn bytes_max(&self) -> u64 {
        self.0.bytes_max
    }

    /// Bytes taken by one use.
    pub fn used_by(&self, purpose: Use) -> u64 {
        self.0.used[purpose as usize].load(Ordering::Relaxed)
    }

    /// Total bytes in use; measured uses can exceed the budget.
    pub fn used(&self) -> u64 {
        Use::ALL.iter().map(|purpose| self.used_by(*purpose)).fold(0, u64::saturating_add)
    }

    /// The number of refusals for a use.
    pub fn refused(&self, purpose: Use) -> u64 {
        self.0.refused[purpose as usize].load(Ordering::Relaxed)
    }
}

/// Bytes reserved until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    budget: Budget,
    purpose: Use,
    bytes: u64,
}

impl Reservation {
    /// The number of bytes reserved.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Grows the reservation to `bytes` in total. If too few bytes are left, leaves the reservation unchanged, counts a
    /// refusal and returns false.
    pub fn grow(&mut self, bytes: u64) -> bool {
        let added = bytes.saturating_sub(self.bytes);
        let inner = &self.budget.0;
        let _guard = inner.reserving.lock();
        let available = inner.bytes_max.saturating_sub(self.budget.committed());
        let left_in_share = self.budget.share(self.purpose).saturating_sub(self.budget.used_by(self.purpose));
        if added > available.min(left_in_share) {
            self.budget.refuse(self.purpose);
            return false;
        }
        inner.used[self.purpose as usize].fetch_add(added, Ordering::Relaxed);
        self.bytes += added;
        true
    }

    /// Releases everything above `bytes`.
    pub fn shrink(&mut self, bytes: u64) {
        let freed = self.bytes.saturating_sub(bytes);
        self.budget.0.used[self.purpose as usize].fetch_sub(freed, Ordering::Relaxed);
        self.bytes -= freed;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_reserved_comes_back_and_what_is_measured_leaves_less() {
        let budget = Budget::new(100);
        let mut first = budget.reserve(Use::Requests, 40).unwrap();
        budget.measured(Use::Rows, 30);
        assert!(budget.reserve(Use::Queries, 31).is_none());
        assert!(!first.grow(71) && first.grow(70) && first.bytes() == 70);
        assert_eq!((budget.used(), budget.used_by(Use::Requests)), (100, 70));
        assert_eq!((budget.refused(Use::Queries), budget.refused(Use::Requests)), (1, 1));
        first.shrink(10);
        let second = budget.reserve(Use::Queries, 60).unwrap();
        budget.measured(Use::Rows, 1_000);
        assert!(budget.reserve(Use::Live, 1).is_none(), "more is measured than there is");
        drop((first, second));
        budget.measured(Use::Rows, 0);
        assert_eq!(budget.used(), 0);
        assert!(Budget::default().reserve(Use::Queries, u64::MAX / 2).is_some());
    }

    #[test]
    fn neither_connections_nor_waiting_rows_starve_queries() {
        let budget = Budget::new(800);
        let connections: Vec<_> = std::iter::from_fn(|| budget.reserve(Use::Intake, 10)).collect();
        assert_eq!(connections.len(), 10);
        budget.measured(Use::Waiting, 700);
        let _query = budget.reserve(Use::Queries, 700).unwrap();
        let sink = budget.charge(Use::Sinks, 50);
        assert_eq!(budget.committed(), 850);
        drop(sink);
        assert_eq!(budget.committed(), 800);
    }

    #[test]
    fn two_never_take_the_same_bytes() {
        let budget = Budget::new(1_000);
        let taken = std::thread::scope(|scope| {
            let workers: Vec<_> = (0..4)
                .map(|_| scope.spawn(|| (0..1_000).filter_map(|_| budget.reserve(Use::Queries, 7)).collect::<Vec<_>>()))
                .collect();
            workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect::<Vec<_>>()
        });
        assert_eq!((taken.len(), budget.used()), (142, 994));
        drop(taken);
        assert_eq!(budget.used(), 0);
    }
}
