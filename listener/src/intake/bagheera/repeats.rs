//! Recently accepted ids, so that a retry after a lost response is not stored twice.
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

/// Maximum number of documents remembered.
pub(crate) const REMEMBERED_MAX: usize = 65_536;

/// Accepted documents, keyed by a hash of logger, id and body that outsiders cannot predict.
#[derive(Debug, Clone, Default)]
pub(crate) struct Repeats {
    hasher: RandomState,
    known: Arc<Mutex<Documents>>,
}

#[derive(Debug, Default)]
struct Documents {
    states: HashMap<u64, State>,
    /// Completed documents, oldest first.
    done: VecDeque<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    UnderWay,
    Done,
}

/// What is known about an incoming document.
#[derive(Debug)]
pub(crate) enum Begun {
    /// The document is new, and is now marked as in flight.
    New(UnderWay),
    /// The document is already on disk.
    Repeated,
    /// An identical document is in flight, and may still fail.
    UnderWay,
}

/// A document in flight. It is forgotten if dropped without [`UnderWay::done`].
#[derive(Debug)]
pub(crate) struct UnderWay {
    key: u64,
    known: Arc<Mutex<Documents>>,
}

impl Repeats {
    /// Looks up a document, and marks it as in flight if it is new.
    pub(crate) fn begin(&self, logger: &str, id: &str, body: &[u8]) -> Begun {
        let key = self.hasher.hash_one((logger, id, body));
        let mut known = self.known.lock();
        match known.states.get(&key) {
            Some(State::Done) => Begun::Repeated,
            Some(State::UnderWay) => Begun::UnderWay,
            None => {
                known.states.insert(key, State::UnderWay);
                Begun::New(UnderWay { key, known: Arc::clone(&self.known) })
            }
        }
    }
}

impl UnderWay {
    /// Marks the document as being on disk.
    pub(crate) fn done(self) {
        let mut known = self.known.lock();
        known.states.insert(self.key, State::Done);
        known.done.push_back(self.key);
        if known.done.len() > REMEMBERED_MAX
            && let Some(oldest) = known.done.pop_front()
        {
            known.states.remove(&oldest);
        }
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        let mut known = self.known.lock();
        if known.states.get(&self.key) == Some(&State::UnderWay) {
            known.states.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_done_is_repeated_and_what_failed_is_new_again() {
        let repeats = Repeats::default();
        let Begun::New(first) = repeats.begin("a", "1", b"x") else { panic!("it is new") };
        assert!(matches!(repeats.begin("a", "1", b"x"), Begun::UnderWay));
        assert!(matches!(repeats.begin("b", "1", b"x"), Begun::New(_)));
        assert!(matches!(repeats.begin("a", "1", b"y"), Begun::New(_)));
        drop(first);
        let Begun::New(second) = repeats.begin("a", "1", b"x") else { panic!("the first one failed") };
        second.done();
        assert!(matches!(repeats.begin("a", "1", b"x"), Begun::Repeated));
        for n in 0..REMEMBERED_MAX {
            let Begun::New(one) = repeats.begin("a", &n.to_string(), b"z") else { panic!("it is new") };
            one.done();
        }
        assert!(matches!(repeats.begin("a", "1", b"x"), Begun::New(_)), "the oldest is forgotten");
        assert_eq!(repeats.known.lock().states.len(), REMEMBERED_MAX);
    }
}
