//! A failure that lasts until the same operation succeeds: logged once, and shown in `/health` meanwhile.
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};

/// One kind of failure.
#[derive(Debug)]
pub(super) struct Failure {
    is_failing: AtomicBool,
    problem: &'static str,
}

impl Failure {
    /// `problem` is the description that `/health` shows while the failure lasts.
    pub(super) fn new(problem: &'static str) -> Failure {
        Failure { is_failing: AtomicBool::new(false), problem }
    }

    /// Marks the operation as failing. Logs `what`, unless the operation was failing already.
    pub(super) fn began(&self, what: impl Display) {
        let was_failing = self.is_failing.swap(true, Ordering::Relaxed);
        if !was_failing {
            tracing::error!("{what}");
        }
    }

    /// Marks the operation as working again.
    pub(super) fn ended(&self) {
        self.is_failing.store(false, Ordering::Relaxed);
    }

    /// True while the operation is failing.
    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    /// The description of the problem, while the failure lasts.
    pub(super) fn problem(&self) -> Option<String> {
        self.is_failing().then(|| self.problem.to_owned())
    }
}
