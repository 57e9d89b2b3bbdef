//! Tracks what one query could not read, and decides when the query stops making requests to a failing store.
//!
//! A *gap* is something that could not be read, such as an object, or the rows that a listener has not stored yet. A
//! gap fails a *strict* query. Any other query continues, and returns a partial result with a reason.
use super::sides::FailedSides;
use crate::error::ErrorKind;
use datafusion::error::DataFusionError;
use metlog_model::fleet::announcement_key;
use metlog_store::ErrorClass;
use object_store::Error;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The most listeners that the reason for a partial result names. Further listeners are only counted.
const NAMES_MAX: usize = 10;

/// The gaps in one query's result. Clones share the same state.
#[derive(Debug, Clone)]
pub(crate) struct Gaps {
    /// True if gaps fail the query.
    is_strict: bool,
    state: Arc<Mutex<State>>,
    /// The side objects that could not be read. These are not gaps, because the query can start again and read the
    /// original rows.
    pub(crate) sides: FailedSides,
}

#[derive(Debug, Default)]
struct State {
    /// The store's first error message.
    failure: Option<String>,
    /// What is missing from the result.
    missing: Option<String>,
    /// True once a listing has failed. A query that is not strict then attempts no more listings.
    cannot_list: bool,
    /// True once requests have kept failing for a while. A query that is not strict then attempts no more reads.
    cannot_read: bool,
    /// The first failure since the store last answered.
    failing_since: Option<Instant>,
    has_skipped_objects: bool,
    has_old_listing: bool,
    /// The listeners whose unstored rows are missing, and why.
    listeners: BTreeMap<String, String>,
    /// Why the search for other listeners failed. If set, the rows of unknown listeners may be missing too.
    discovery_error: Option<String>,
    /// Describes input that is waiting for this server's listener to read it, and that the result therefore lacks.
    backlog: Option<String>,
    /// The whole reason for a partial result, as an evaluator reported it.
    of_evaluator: Option<String>,
}

impl State {
    fn fail(&mut self, error: &dyn Display) {
        self.failure.get_or_insert_with(|| line(error));
    }

    fn missing_listeners(&self) -> Option<String> {
        let Some((first, why)) = self.listeners.first_key_value() else {
            return self.discovery_error.as_ref().map(|why| line(why));
        };
        let names: Vec<&str> = self.listeners.keys().take(NAMES_MAX).map(String::as_str).collect();
        let missing = match self.listeners.len() {
            1 => format!("unstored rows of the listener {first} are missing: {}", line(why)),
            count => {
                let names = names.join(", ");
                let more = if count > NAMES_MAX { ", ..." } else { "" };
                format!("unstored rows of {count} listeners are missing ({names}{more}); {first}: {}", line(why))
            }
        };
        Some(format!("{missing}. If its host is retired, delete `{}` from the warehouse", announcement_key(first)))
    }
}

/// Shortens an error to one line, because the reason is sent in an HTTP header.
fn line(error: &dyn Display) -> String {
    error.to_string().lines().next().unwrap_or_default().chars().take(200).collect()
}

/// A store operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    List,
    Read,
}

impl Gaps {
    pub(crate) fn new(is_strict: bool) -> Gaps {
        Gaps { is_strict, state: Arc::default(), sides: FailedSides::default() }
    }

    pub(crate) fn is_strict(&self) -> bool {
        self.is_strict
    }

    /// Returns true once a scan has skipped some rows of an object.
    pub(crate) fn has_skipped_objects(&self) -> bool {
        self.state.lock().has_skipped_objects
    }

    /// Records that the query uses an earlier query's listing, because listing the store failed.
    pub(crate) fn note_old_listing(&self) {
        self.state.lock().has_old_listing = true;
    }

    /// Returns false if the query uses an earlier query's listing after a failure. That listing may name outdated
    /// versions of objects. The cached bytes of such a version may contain rows that have since been erased.
    pub(crate) fn trusts_caches(&self) -> bool {
        !self.state.lock().has_old_listing
    }

    /// Records what is missing from the result. Only the first description is kept.
    pub(crate) fn leave_out(&self, what: &str) {
        self.state.lock().missing.get_or_insert_with(|| what.to_owned());
    }

    /// Records why an evaluator's result is partial.
    pub(crate) fn adopt(&self, reason: &str) {
        self.state.lock().of_evaluator = Some(reason.to_owned());
    }

    /// Records why something is missing. Only the first cause is kept.
    pub(crate) fn note_cause(&self, cause: &dyn Display) {
        self.state.lock().fail(cause);
    }

    /// Records that a scan continues without an object.
    pub(crate) fn skip_object(&self, cause: &dyn Display) {
        self.leave_out("some stored rows could not be read");
        self.note_cause(cause);
        self.state.lock().has_skipped_objects = true;
    }

    /// Records the listeners whose unstored rows are missing, each with a cause. `discovery_error` says why further,
    /// unknown listeners may be missing.
    ///
    /// # Errors
    /// If anything is missing and the query is strict.
    pub(crate) fn miss_listeners(
        &self,
        listeners: impl IntoIterator<Item = (String, String)>,
        discovery_error: Option<String>,
    ) -> Result<(), DataFusionError> {
        let mut state = self.state.lock();
        state.listeners.extend(listeners);
        state.discovery_error = state.discovery_error.take().or(discovery_error);
        let Some(reason) = state.missing_listeners().filter(|_| self.is_strict) else { return Ok(()) };
        Err(DataFusionError::External(Box::new(crate::error::Error::new(ErrorKind::Storage, reason))))
    }

    /// Records that the result lacks rows which the listener has yet to read.
    ///
    /// # Errors
    /// If the query is strict.
    pub(crate) fn miss_backlog(&self, backlog: &str) -> Result<(), DataFusionError> {
        if self.is_strict {
            return Err(crate::error::Error::new(ErrorKind::Storage, backlog.to_owned()).into());
        }
        self.state.lock().backlog = Some(backlog.to_owned());
        Ok(())
    }

    /// Returns why the result is partial, or `None` if the result is complete.
    pub(crate) fn reason(&self) -> Option<String> {
        let state = self.state.lock();
        let cause = state.failure.as_deref().unwrap_or("the store failed");
        let stored = state.missing.as_ref().map(|missing| format!("{missing}: {cause}"));
        let stored = stored.or_else(|| state.of_evaluator.clone());
        let reasons = stored.into_iter().chain(state.missing_listeners()).chain(state.backlog.clone());
        reasons.reduce(|earlier, next| format!("{earlier}; {next}"))
    }

    /// Returns true if `verb` is no longer attempted, because the store is down and a partial result is acceptable.
    pub(super) fn gives_up(&self, verb: Verb) -> bool {
        let state = self.state.lock();
        let has_failed = if verb == Verb::List { state.cannot_list } else { state.cannot_read };
        has_failed && !self.is_strict
    }

    /// Records how a request ended. One failing object says nothing about other objects, so reads stop only after every
    /// request has failed for `timeout`.
    pub(super) fn note(&self, verb: Verb, error: Option<&Error>, timeout: Duration) {
        let mut state = self.state.lock();
        let Some(error) = error.filter(|error| ErrorClass::from(*error) != ErrorClass::Gone) else {
            return state.failing_since = None;
        };
        state.fail(error);
        state.cannot_list |= verb == Verb::List;
        if ErrorClass::from(error) == ErrorClass::Failing {
            let failing_for = state.failing_since.get_or_insert_with(Instant::now).elapsed();
            state.cannot_read |= verb == Verb::Read && failing_for >= timeout;
        }
    }
}
