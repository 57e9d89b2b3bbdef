//! Fork detection.
//!
//! A forked child has none of its parent's threads, and may have inherited a mutex that one of them holds.
//! So each fork increments a counter in the child, the *generation*. State that was made in generation 0, such as a
//! client's queue, is recognised as inherited in generation 1, and is replaced instead of used.
use std::sync::atomic::{AtomicU64, Ordering};

static GENERATION: AtomicU64 = AtomicU64::new(0);

/// How many forks lie between this process and the ancestor that first called [`watch`].
#[inline]
pub(crate) fn generation() -> u64 {
    GENERATION.load(Ordering::Relaxed)
}

/// Runs in the child, before `fork` returns there. An atomic addition is all that is safe here.
#[cfg(unix)]
extern "C" fn in_child() {
    GENERATION.fetch_add(1, Ordering::Relaxed);
}

/// Counts forks from now on. A `clone` system call that bypasses the C library is not seen.
#[cfg(unix)]
pub(crate) fn watch() {
    static WATCHING: std::sync::atomic::AtomicBool = std::sync::atomic::AtomicBool::new(false);
    let was_watching = WATCHING.swap(true, Ordering::Relaxed);
    if was_watching {
        return;
    }
    // SAFETY: `in_child` is a plain function that lives as long as the program. It only does an atomic addition, which
    // is safe in the forked child of a multi-threaded process.
    #[allow(unsafe_code)]
    let status = unsafe { libc::pthread_atfork(None, None, Some(in_child)) };
    if status != 0 {
        WATCHING.store(false, Ordering::Relaxed); // out of memory: the next client tries again
    }
}

/// Does nothing, because other platforms cannot fork.
#[cfg(not(unix))]
pub(crate) fn watch() {}
