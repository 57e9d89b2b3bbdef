//! What is wrong with the sources of logs other than files, for the log and the status.
use crate::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;

/// The current problem of each subject.
#[derive(Debug, Default)]
pub struct Problems(Mutex<BTreeMap<&'static str, String>>);

impl Problems {
    /// Replaces a subject's problem, and logs it if it is new.
    pub fn set(&self, subject: &'static str, problem: Option<String>) {
        let mut all = lock(&self.0);
        match problem {
            None => drop(all.remove(subject)),
            Some(problem) if all.get(subject) == Some(&problem) => (),
            Some(problem) => {
                tracing::warn!("{problem}");
                all.insert(subject, problem);
            }
        }
    }

    pub fn all(&self) -> Vec<String> {
        lock(&self.0).values().cloned().collect()
    }
}
