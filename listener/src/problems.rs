//! The current problems of inputs such as journald, Kubernetes and scraping, which are logged and shown in the status.
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};

/// How bad a problem is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    /// An input does not work now.
    Failure,
    /// An input works, but has lost or ignored something.
    Warning,
}

/// The level of a problem, and the part of an input that it is about.
pub(crate) type Subject = (Level, &'static str);

/// The current problems of each subject, and of each of its numbered items, such as scrape targets.
#[derive(Debug, Default)]
pub(crate) struct Problems(Mutex<BTreeMap<(Subject, u64), Vec<String>>>);

impl Problems {
    /// Replaces a subject's problems, and logs those that are new.
    pub(crate) fn set(&self, subject: Subject, problems: impl IntoIterator<Item = String>) {
        self.set_of_item(subject, 0, problems);
    }

    /// Does the same for one item of a subject, in a time that does not depend on the problems of the others.
    pub(crate) fn set_of_item(&self, subject: Subject, item: u64, problems: impl IntoIterator<Item = String>) {
        let problems = Vec::from_iter(problems);
        let mut all = self.0.lock();
        let known = BTreeSet::from_iter(all.remove(&(subject, item)).into_iter().flatten());
        for problem in problems.iter().filter(|problem| !known.contains(*problem)) {
            tracing::warn!("{problem}");
        }
        if !problems.is_empty() {
            all.insert((subject, item), problems);
        }
    }

    /// The current problems of all subjects with this level.
    pub(crate) fn at_level(&self, level: Level) -> Vec<String> {
        let all = self.0.lock();
        let at_level = all.iter().filter(|(((subject_level, _), _), _)| *subject_level == level);
        at_level.flat_map(|(_, problems)| problems).cloned().collect()
    }
}
