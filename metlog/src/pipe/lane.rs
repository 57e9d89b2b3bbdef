//! A *lane*: a pool of datagrams of one kind, either messages or statsd lines. Each datagram cycles through the lane:
//!
//! ```text
//! free  ->  current (callers fill it)  ->  full (it waits for the sender thread)  ->  free
//! ```
//!
//! The pool is allocated at the start, so memory is bounded and ordinary calls do not allocate. A message that is too
//! long for a pooled datagram gets a datagram of its own. To keep memory bounded, that datagram *displaces* free ones
//! of the same total size, which are deallocated until it has been sent: 5,000 bytes displace four datagrams of 1,432.
use crate::outcome::Outcome;
use metlog_wire::v1::{DoesNotFit, Encoder};
use std::collections::VecDeque;

/// A datagram that callers fill and the sender thread sends.
pub(crate) trait Datagram: Clone {
    /// The size of the datagram's buffer.
    fn buffer_bytes(&self) -> usize;
    /// A copy with no more memory than its contents need.
    fn to_fitted(&self) -> Self;
    fn is_empty(&self) -> bool;
    /// Empties the datagram, keeping its buffer.
    fn clear(&mut self);
    /// Returns the bytes to send, with the sequence number and drop count filled in if the format has them.
    fn seal(&mut self, sequence: u64, dropped: u64) -> &[u8];
    /// How many values must be counted as dropped if sending this datagram fails. This is 0 for a format with sequence
    /// numbers, in which the listener sees the loss by itself.
    fn unnumbered(&self) -> u64;
    /// Starts loading the datagram's buffer into the cache.
    fn prefetch(&self) {}
}

/// An `Encoder` is a datagram of messages in the wire format, which has sequence numbers.
impl Datagram for Encoder {
    fn buffer_bytes(&self) -> usize {
        Encoder::buffer_bytes(self)
    }

    fn to_fitted(&self) -> Encoder {
        Encoder::to_fitted(self)
    }

    fn is_empty(&self) -> bool {
        Encoder::is_empty(self)
    }

    fn clear(&mut self) {
        Encoder::clear(self);
    }

    fn seal(&mut self, sequence: u64, dropped: u64) -> &[u8] {
        self.finish(sequence, dropped)
    }

    fn unnumbered(&self) -> u64 {
        0
    }

    /// Prefetches the buffer for writing. The sender thread's core last read these cache lines, so writing a message to
    /// them would stall, and unlocking the queue's mutex has to wait for those writes.
    #[cfg(target_arch = "x86_64")]
    #[inline]
    fn prefetch(&self) {
        // 24 cache lines cover a datagram of the default size; in larger ones the hardware prefetcher takes over.
        for line in self.unused().chunks(64).take(24) {
            // SAFETY: a prefetch is only a hint, and changes no memory, register or flag. Processors since 2006 that
            // lack `prefetchw` run it as a no-op. Assembly is used because the intrinsic would emit a read prefetch,
            // unless a target feature is enabled.
            #[allow(unsafe_code, reason = "every test that fills a datagram runs this")]
            unsafe {
                std::arch::asm!("prefetchw [{}]", in(reg) line.as_ptr(), options(nostack, preserves_flags, readonly));
            }
        }
    }
}

/// A datagram of statsd lines.
#[derive(Debug, Clone)]
pub(crate) struct Lines {
    bytes: Vec<u8>,
    capacity: usize,
    /// The number of statsd values in the datagram. A negative gauge is one value in two lines.
    values: u64,
}

impl Lines {
    pub(crate) fn new(capacity: usize) -> Lines {
        Lines { bytes: Vec::with_capacity(capacity), capacity, values: 0 }
    }

    /// Appends the concatenation of `parts`, which is one value's lines. If that does not fit, nothing is added.
    pub(crate) fn push(&mut self, parts: &[&str]) -> Result<(), DoesNotFit> {
        let needs_newline = !self.bytes.is_empty();
        let length: usize = parts.iter().map(|part| part.len()).sum();
        if self.bytes.len() + usize::from(needs_newline) + length > self.capacity {
            return Err(DoesNotFit { never: length > self.capacity });
        }
        if needs_newline {
            self.bytes.push(b'\n');
        }
        for part in parts {
            self.bytes.extend_from_slice(part.as_bytes());
        }
        self.values += 1;
        Ok(())
    }
}

impl Datagram for Lines {
    fn buffer_bytes(&self) -> usize {
        self.capacity
    }

    fn to_fitted(&self) -> Lines {
        Lines { capacity: self.bytes.len(), ..self.clone() }
    }

    fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    fn clear(&mut self) {
        self.bytes.clear();
        self.values = 0;
    }

    fn seal(&mut self, _: u64, _: u64) -> &[u8] {
        &self.bytes
    }

    fn unnumbered(&self) -> u64 {
        self.values
    }
}

/// A pool of datagrams: the one that callers are filling, the full ones that wait to be sent, and the free ones.
#[derive(Debug)]
pub(crate) struct Lane<D> {
    pub current: D,
    pub full: VecDeque<D>,
    pub free: Vec<D>,
    /// Scratch space for a message too long for a pooled datagram; `None` if such messages are dropped.
    pub long: Option<D>,
    /// How many datagrams are free when nothing is queued.
    free_max: usize,
}

impl<D: Datagram> Lane<D> {
    /// Creates `datagrams` datagrams with `make`. Returns the lane, and the one datagram that is the sender thread's
    /// spare.
    pub(super) fn new(datagrams: usize, make: impl Fn() -> D) -> (Lane<D>, D) {
        // Two of the datagrams are not free: the current one and the spare.
        let free_count = datagrams.saturating_sub(2).max(1);
        let free = (0..free_count).map(|_| make()).collect();
        let full = VecDeque::with_capacity(free_count);
        (Lane { current: make(), full, free, long: None, free_max: free_count }, make())
    }

    /// Calls `write` to add an item to the current datagram, or to the next one if the current one is full. Returns the
    /// outcome, and whether the sender thread should be woken early. For a dropped item, that is true if sending would
    /// make room for the item.
    ///
    /// The second argument of `write` is true if no larger datagram is available. The attempts form a loop, so that
    /// `write` has a single call site and is inlined. The loop ends because an empty datagram either takes the item or
    /// reports that the item will `never` fit.
    #[inline]
    pub(super) fn push(&mut self, mut write: impl FnMut(&mut D, bool) -> Result<(), DoesNotFit>) -> (Outcome, bool) {
        let mut urgent = false;
        let mut is_long = false;
        loop {
            // An item that has proved too long for a pooled datagram is written to the scratch space. In a lane
            // without scratch space, the current datagram is already the largest.
            let (datagram, is_largest) = match &mut self.long {
                Some(long) if is_long => (long, true),
                long => (&mut self.current, long.is_none()),
            };
            match write(datagram, is_largest) {
                Ok(()) if is_long => return self.queue_long(),
                Ok(()) => return (Outcome::Queued, urgent),
                // `never` means that the item would not fit even if the datagram were empty.
                Err(DoesNotFit { never: true }) if is_largest => return (Outcome::Oversize, urgent),
                Err(DoesNotFit { never: true }) => is_long = true,
                Err(DoesNotFit { never: false }) => {
                    let has_rotated = self.rotate();
                    if !has_rotated {
                        return (Outcome::Dropped, true);
                    }
                    urgent = self.is_urgent();
                }
            }
        }
    }

    /// Queues the long message in `self.long` as a datagram of its own, after all earlier messages. Removes free
    /// datagrams of the same total size from the pool, or drops the message if there are too few.
    #[cold]
    fn queue_long(&mut self) -> (Outcome, bool) {
        let Some(scratch) = &mut self.long else { return (Outcome::Oversize, false) };
        let datagram = scratch.to_fitted();
        scratch.clear();
        let displaced = datagram.buffer_bytes().div_ceil(self.current.buffer_bytes());
        // A partly filled datagram must be queued first, which takes one more free datagram.
        let needed = if self.current.is_empty() { displaced } else { displaced + 1 };
        if self.free.len() < needed {
            return (Outcome::Dropped, displaced <= self.free_max);
        }
        if !self.current.is_empty() {
            self.rotate();
        }
        self.free.truncate(self.free.len() - displaced);
        self.full.push_back(datagram);
        // A few long messages would fill the queue, so the sender thread is woken at once.
        (Outcome::Queued, true)
    }

    /// Queues the current datagram and begins a free one. Returns false if none is free.
    pub(super) fn rotate(&mut self) -> bool {
        let Some(next) = self.free.pop() else { return false };
        self.full.push_back(std::mem::replace(&mut self.current, next));
        if let Some(following) = self.free.last() {
            following.prefetch();
        }
        true
    }

    /// True if more than half of the pool is full, so that the sender thread should be woken before its next round.
    pub(super) fn is_urgent(&self) -> bool {
        self.full.len() > self.free.len()
    }

    /// The share of the pool that is full.
    pub(super) fn share(&self) -> f64 {
        self.full.len() as f64 / (self.full.len() + self.free.len()).max(1) as f64
    }

    /// True if nothing waits to be sent.
    pub(super) fn is_empty(&self) -> bool {
        self.full.is_empty() && self.current.is_empty()
    }
}

/// Restores the pool's size after sending. Each long datagram in `sent` is replaced by as many empty copies of `pooled`
/// as the long datagram displaced.
pub(super) fn restore_pool<D: Datagram>(sent: &mut Vec<D>, pooled: &D) {
    let size = pooled.buffer_bytes();
    // A pooled datagram counts as one, and a long datagram as the number that it displaced.
    let pooled_count: usize = sent.iter().map(|datagram| datagram.buffer_bytes().div_ceil(size)).sum();
    sent.retain(|datagram| datagram.buffer_bytes() == size);
    sent.resize_with(pooled_count, || {
        let mut datagram = pooled.clone();
        datagram.clear();
        datagram
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_joined_until_the_datagram_is_full() {
        let mut lines = Lines::new(11);
        assert_eq!(lines.push(&["a:12345678|c"]), Err(DoesNotFit { never: true }));
        assert_eq!(lines.push(&["a:1|c"]), Ok(()));
        assert_eq!(lines.push(&["b:22|c"]), Err(DoesNotFit { never: false }));
        assert_eq!(lines.push(&["b:2|c"]), Ok(()));
        assert_eq!(lines.seal(0, 0), b"a:1|c\nb:2|c");
        lines.clear();
        assert!(lines.is_empty());
    }

    #[test]
    fn a_lane_never_holds_more_than_it_was_made_with() {
        let (mut lane, _spare) = Lane::new(6, || Lines::new(5));
        let mut entered = 0;
        while lane.current.push(&["a:1|c"]).is_ok() {
            entered += 1;
            assert_eq!(lane.is_urgent(), lane.full.len() > 2, "{} of 4 wait", lane.full.len());
            assert_eq!(lane.share(), lane.full.len() as f64 / 4.0);
            if !lane.rotate() {
                break;
            }
        }
        assert_eq!((entered, lane.full.len(), lane.free.len()), (5, 4, 0), "with the spare: six");
    }
}
