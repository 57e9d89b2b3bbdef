//! Filters a message, adds the shared fields, the service's version and the current span's IDs, and queues it.
use crate::emitter::{Emitter, VERSION};
use crate::outcome::Outcome;
use crate::scope::{self, SharedFields};
use crate::trace;
use metlog_wire::v1::Draft;

impl Emitter {
    #[inline]
    pub(crate) fn send<S: AsRef<str>>(&self, tokens: &[S], payload: &str) -> Outcome {
        let severity = self.settings.severity;
        let r#type = self.settings.r#type.as_str();
        let draft = Draft { severity, r#type, payload, ..Draft::default() };
        self.emit(None, draft, || tokens.iter().map(S::as_ref), std::iter::empty)
    }

    /// Filters and queues a message. Without a `timestamp`, the message gets the current time. `tokens` and `fields`
    /// are functions that return iterators, because a message is encoded again if the current datagram is full.
    #[inline]
    pub(crate) fn emit<'t, T, F>(
        &self,
        timestamp: Option<i64>,
        draft: Draft<'_>,
        tokens: impl Fn() -> T,
        fields: impl Fn() -> F,
    ) -> Outcome
    where
        T: ExactSizeIterator<Item = &'t str> + Clone,
        F: ExactSizeIterator<Item = (&'t str, &'t str)> + Clone,
    {
        let pipe = self.pipes.current();
        if !self.unfiltered && !self.settings.filters.passes(draft.r#type, draft.severity) {
            pipe.count_filtered();
            return Outcome::Filtered;
        }
        let version = self.settings.service_version.as_str();
        if version.is_empty() && self.settings.fields.is_empty() && !scope::is_used() && !trace::has_entered_span() {
            return pipe.push(timestamp, draft, tokens, fields);
        }
        let lacks = |name: &str| !fields().any(|(key, _)| key == name);
        let mut ids = if trace::has_entered_span() { trace::ids_of_current() } else { None };
        // A message's own `trace_id` takes precedence over the current span's IDs.
        if ids.is_some() && !lacks("trace_id") {
            ids = None;
        }
        let [trace_id, span_id] = ids.as_ref().map(|ids| ids.fields()).unwrap_or_default();
        // The version comes first and the IDs last, so any combination is a slice of this array, without allocating.
        let added = [(VERSION, version), trace_id, span_id];
        let adds_version = !version.is_empty() && lacks(VERSION);
        let start = if adds_version { 0 } else { 1 };
        let end = if ids.is_some() { added.len() } else { 1 };
        let mut added = &added[start..end];

        let of_scope = scope::current();
        let with_shared;
        if of_scope.is_some() || !self.settings.fields.is_empty() {
            with_shared = self.with_shared(of_scope.as_deref(), added, &lacks);
            added = &with_shared;
        }
        pipe.push(timestamp, draft, tokens, || WithAdded { fields: fields(), added: added.iter() })
    }

    /// The fields that a message lacks: those of its scope, then those of the process, then `added`. The first wins.
    fn with_shared<'a>(
        &'a self,
        of_scope: Option<&'a SharedFields>,
        added: &[(&'a str, &'a str)],
        lacks: &dyn Fn(&str) -> bool,
    ) -> Vec<(&'a str, &'a str)> {
        let shared = of_scope.into_iter().chain([&self.settings.fields]).flat_map(SharedFields::iter);
        let mut all: Vec<(&str, &str)> = Vec::new();
        for (name, value) in shared.chain(added.iter().copied()) {
            if lacks(name) && all.iter().all(|&(known, _)| known != name) {
                all.push((name, value));
            }
        }
        all
    }
}

/// A message's fields, followed by those that the client adds.
#[derive(Clone)]
struct WithAdded<'i, F> {
    fields: F,
    added: std::slice::Iter<'i, (&'i str, &'i str)>,
}

impl<'i, 'f: 'i, F: ExactSizeIterator<Item = (&'f str, &'f str)>> Iterator for WithAdded<'i, F> {
    type Item = (&'i str, &'i str);

    fn next(&mut self) -> Option<Self::Item> {
        self.fields.next().or_else(|| self.added.next().copied())
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let remaining = self.fields.len() + self.added.len();
        (remaining, Some(remaining))
    }
}

impl<'i, 'f: 'i, F: ExactSizeIterator<Item = (&'f str, &'f str)>> ExactSizeIterator for WithAdded<'i, F> {}
