//! A group of threads that are told to end together.
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

#[derive(Debug, Default)]
pub(crate) struct Threads {
    end: Arc<AtomicBool>,
    running: Mutex<Vec<JoinHandle<()>>>,
}

impl Threads {
    /// The flag that tells the threads to end. Each thread must check it regularly.
    pub(crate) fn end_flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.end)
    }

    pub(crate) fn add(&self, thread: JoinHandle<()>) {
        self.running.lock().push(thread);
    }

    /// Tells the threads to end, without waiting for them.
    pub(crate) fn end(&self) {
        self.end.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_ending(&self) -> bool {
        self.end.load(Ordering::Relaxed)
    }

    pub(crate) fn have_ended(&self) -> bool {
        self.running.lock().iter().all(JoinHandle::is_finished)
    }

    /// True if a thread has ended without being told to.
    pub(crate) fn has_lost_one(&self) -> bool {
        !self.is_ending() && self.running.lock().iter().any(JoinHandle::is_finished)
    }

    /// Blocks until all threads have ended.
    pub(crate) fn join(&self) {
        let threads = std::mem::take(&mut *self.running.lock());
        for thread in threads {
            let _ = thread.join();
        }
    }
}
