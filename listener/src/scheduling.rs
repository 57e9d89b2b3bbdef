//! Hints to the kernel's scheduler, so that intake gets a core at once when all are busy. They need no privilege, and
//! failures are ignored.
use nix::libc;

/// The time slice of threads that intake waits for, in ns: about the work that they do per wake-up.
const URGENT_SLICE_NANOS: u64 = 500_000;
/// Five steps of niceness give a third of the scheduling weight: a busy host slows the thread, but cannot starve it.
const BACKGROUND_NICENESS: i32 = 5;
/// Merging gets a tenth of the weight, and the longest possible time slice, so that every intake thread preempts it.
const BULK_NICENESS: i32 = 10;
const BULK_SLICE_NANOS: u64 = 100_000_000;

/// Gives intake priority over the calling thread, and over the threads that the calling thread starts later.
pub fn yield_to_intake() {
    Urgency::Bulk.apply();
}

/// How soon a thread needs a core.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    /// The thread preempts others when it wakes, from Linux 6.12 on. Its share of the CPU stays the same.
    Urgent,
    /// The thread keeps the scheduling that it inherited.
    Normal,
    /// The thread gets a smaller share of the CPU.
    Background,
    /// The thread yields to others at once, and never preempts them.
    Bulk,
}

impl Urgency {
    /// Sets the urgency of the calling thread, unless the operator chose another scheduling policy.
    #[allow(unsafe_code, reason = "neither std nor nix wraps these calls; see `only_the_calling_thread_changes`")]
    pub(crate) fn apply(self) {
        let Some(mut attributes) = current() else { return };
        if attributes.sched_policy != libc::SCHED_OTHER as u32 {
            return;
        }
        match self {
            Urgency::Urgent => attributes.sched_runtime = URGENT_SLICE_NANOS,
            Urgency::Normal => return,
            Urgency::Background => attributes.sched_nice += BACKGROUND_NICENESS,
            Urgency::Bulk => {
                attributes.sched_policy = libc::SCHED_BATCH as u32;
                attributes.sched_runtime = BULK_SLICE_NANOS;
                attributes.sched_nice += BULK_NICENESS;
            }
        }
        // SAFETY: the kernel reads `attributes.size` bytes, which it has set to at most the size of the struct.
        unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) };
    }
}

/// The scheduling attributes of the calling thread.
#[allow(unsafe_code, reason = "as above")]
fn current() -> Option<libc::sched_attr> {
    // SAFETY: the struct holds only integers, and the kernel writes no more than its size.
    unsafe {
        let mut attributes: libc::sched_attr = std::mem::zeroed();
        let outcome = libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, size_of::<libc::sched_attr>(), 0);
        (outcome == 0).then_some(attributes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_calling_thread_changes() {
        let niceness = || current().unwrap().sched_nice;
        let before = niceness();
        for (urgency, more) in [(Urgency::Urgent, 0), (Urgency::Background, 5), (Urgency::Bulk, 10)] {
            let thread = std::thread::spawn(move || {
                urgency.apply();
                niceness()
            });
            assert_eq!((thread.join().unwrap(), niceness()), ((before + more).min(19), before));
        }
    }
}
