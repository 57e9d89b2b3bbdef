//! Lets the clock thread, which does the pipeline's periodic work, sleep while little or no input arrives. Waking every
//! few ms would then cost more than the work itself.
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::Thread;
use std::time::Duration;

/// Tracks whether input has arrived since the clock thread last rested.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    has_input: AtomicBool,
    /// Input that ends before this journal position is *light*: it does not wake the clock thread.
    light_until: AtomicU64,
    /// The clock thread, once it has called [`Activity::rest`].
    sleeper: OnceLock<Thread>,
}

impl Activity {
    /// Notes that input has arrived: wakes the clock thread, or prevents its next rest.
    pub(crate) fn note(&self) {
        if !self.has_input.load(Ordering::Relaxed) {
            self.has_input.store(true, Ordering::SeqCst);
            if let Some(sleeper) = self.sleeper.get() {
                sleeper.unpark();
            }
        }
    }

    /// Sets the journal position up to which input is light, and so does not wake the clock thread.
    pub(crate) fn set_light_until(&self, position: u64) {
        self.light_until.store(position, Ordering::Relaxed);
    }

    /// True if input that ends at this position need not wake the clock thread, provided that no live subscriber is
    /// waiting for rows.
    pub(crate) fn is_light(&self, position: u64) -> bool {
        position < self.light_until.load(Ordering::Relaxed)
    }

    /// Sleeps until input arrives or for the time that `at_most` returns. Returns at once if input has arrived since
    /// the last call. Only one thread may call this.
    pub(crate) fn rest(&self, at_most: impl FnOnce() -> Duration) {
        self.sleeper.get_or_init(std::thread::current);
        let had_input = self.has_input.swap(false, Ordering::SeqCst);
        if !had_input {
            let at_most = at_most();
            // Check again, because `at_most` may have parked the thread and so consumed the wake-up.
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
