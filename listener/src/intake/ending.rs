//! What a stop and the threads that read sockets tell each other.
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Lets a stop wait until all that has reached the sockets is in the journal, without closing them. Each reader holds
/// the flag until it has caught up.
#[derive(Debug, Default)]
pub struct Barrier(Arc<AtomicBool>);

impl Barrier {
    /// The part of a reader that runs until `end` is set.
    pub fn add_reader(&self, end: Arc<AtomicBool>) -> Ending {
        Ending { end, barrier: Some(Arc::clone(&self.0)) }
    }

    /// Asks the readers to catch up.
    pub fn raise(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub fn is_raised(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// True once each reader has caught up, or has ended.
    pub fn is_passed(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}

/// One reader's part in a stop. A clone is another reader, which is waited for unless this one has caught up.
#[derive(Debug, Clone)]
pub struct Ending {
    end: Arc<AtomicBool>,
    barrier: Option<Arc<AtomicBool>>,
}

impl Ending {
    /// True if it is to read what is left, and close its socket.
    pub fn is_due(&self) -> bool {
        self.end.load(Ordering::Relaxed)
    }

    /// True if a stop waits for it to catch up.
    pub fn is_awaited(&self) -> bool {
        self.barrier.as_ref().is_some_and(|is_raised| is_raised.load(Ordering::Relaxed))
    }

    /// Says that a read which began while it was awaited has found the socket empty.
    pub fn caught_up(&mut self) {
        self.barrier = None;
    }
}
