//! The current problems of inputs such as journald, Kubernetes and scraping, which are logged and shown in the status.
use parking_lot::Mutex;
use std::collections::BTreeMap;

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

/// The current problems of each subject.
#[derive(Debug, Default)]
pub(crate) struct Problems(Mutex<BTreeMap<Subject, Vec<String>>>);

impl Problems {
    /// Replaces a subject's problems, and logs those that are new.
    pub(crate) fn set(&self, subject: Subject, problems: impl IntoIterator<Item = String>) {
        let problems = Vec::from_iter(problems);
        let mut all = self.0.lock();
        let known = all.entry(subject).or_default();
        if *known != problems {
            for problem in problems.iter().filter(|problem| !known.contains(problem)) {
                tracing::warn!("{problem}");
            }
            *known = problems;
        }
    }

    /// The current problems of all subjects with this level.
    pub(crate) fn at_level(&self, level: Level) -> Vec<String> {
        let all = self.0.lock();
        let at_level = all.iter().filter(|((subject_level, _), _)| *subject_level == level);
        at_level.flat_map(|(_, problems)| problems).cloned().collect()
    }
}
