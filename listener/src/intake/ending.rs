//! The signals between a stopping listener and the threads that read sockets.
//!
//! A stop has two stages. First the listener raises the `Barrier`, and waits until each reader has found its socket
//! empty. Later it sets the `end` flag, and each reader reads what is left and closes its socket.
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Lets a stop wait until all input that has reached the sockets is in the journal, without closing the sockets.
///
/// Each reader holds a reference to the flag until it has caught up, so the reference count shows when all have.
#[derive(Debug, Default)]
pub(crate) struct Barrier(Arc<AtomicBool>);

impl Barrier {
    /// Registers a reader that runs until `end` is set, and returns the reader's handle.
    pub(crate) fn add_reader(&self, end: Arc<AtomicBool>) -> Ending {
        Ending { end, barrier: Some(Arc::clone(&self.0)) }
    }

    /// Asks the readers to catch up.
    pub(crate) fn raise(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_raised(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// True once each reader has caught up, or has ended.
    pub(crate) fn is_passed(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}

/// One reader's handle for a stop. A clone represents another reader, which the stop also waits for, unless the
/// original had already caught up.
#[derive(Debug, Clone)]
pub(crate) struct Ending {
    end: Arc<AtomicBool>,
    barrier: Option<Arc<AtomicBool>>,
}

impl Ending {
    /// True if the reader must read the remaining input, and close its socket.
    pub(crate) fn is_due(&self) -> bool {
        self.end.load(Ordering::Relaxed)
    }

    /// True if a stop is waiting for this reader to catch up.
    pub(crate) fn is_awaited(&self) -> bool {
        self.barrier.as_ref().is_some_and(|is_raised| is_raised.load(Ordering::Relaxed))
    }

    /// Reports that the reader has caught up: a read that began after the barrier was raised found the socket empty.
    pub(crate) fn caught_up(&mut self) {
        self.barrier = None;
    }
}
