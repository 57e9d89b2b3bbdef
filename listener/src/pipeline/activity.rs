//! Lets the clock thread rest while little or nothing arrives. A wake-up costs more than the work that it then finds.
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::Thread;
use std::time::Duration;

/// Whether input has arrived lately.
#[derive(Debug, Default)]
pub struct Activity {
    has_input: AtomicBool,
    /// Input that ends before this position in the journal waits for the end of the rest.
    light_until: AtomicU64,
    sleeper: OnceLock<Thread>,
}

impl Activity {
    /// Ends a rest, or prevents the next.
    pub fn note(&self) {
        if !self.has_input.load(Ordering::Relaxed) {
            self.has_input.store(true, Ordering::SeqCst);
            self.sleeper.get().into_iter().for_each(Thread::unpark);
        }
    }

    /// From now on, input is light unless it reaches this position in the journal.
    pub fn set_light_until(&self, position: u64) {
        self.light_until.store(position, Ordering::Relaxed);
    }

    /// True if input that ends at this position need not be noted, provided that nobody waits for it.
    pub fn is_light(&self, position: u64) -> bool {
        position < self.light_until.load(Ordering::Relaxed)
    }

    /// Waits for input, unless there has been some since the last call. Only one thread may call it.
    pub fn rest(&self, at_most: impl FnOnce() -> Duration) {
        self.sleeper.get_or_init(std::thread::current);
        if !self.has_input.swap(false, Ordering::SeqCst) {
            let at_most = at_most();
            // Whatever that has called may have used up a wake-up.
            if !self.has_input.load(Ordering::SeqCst) {
                std::thread::park_timeout(at_most);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_prevents_a_rest_or_ends_it() {
        let activity = Activity::default();
        activity.note();
        activity.rest(|| panic!("it rests after input"));
        let mut has_rested = false;
        activity.rest(|| {
            std::thread::scope(|scope| drop(scope.spawn(|| activity.note())));
            has_rested = true;
            Duration::from_secs(86_400)
        });
        assert!(has_rested);
    }
}
