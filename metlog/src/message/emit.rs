//! Filters a message, adds the current span's IDs, and queues it.
use crate::emitter::Emitter;
use crate::outcome::Outcome;
use crate::trace;
use metlog_wire::v1::Draft;

impl Emitter {
    #[inline]
    pub fn send<S: AsRef<str>>(&self, tokens: &[S], payload: &str) -> Outcome {
        let severity = self.settings.severity;
        let r#type = self.settings.r#type.as_str();
        let draft = Draft { severity, r#type, payload, ..Draft::default() };
        self.emit(None, draft, || tokens.iter().map(S::as_ref), std::iter::empty)
    }

    /// `timestamp`: `None` for now.
    #[inline]
    pub fn emit<'t, T, F>(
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
        if trace::is_in_use()
            && let Some(ids) = trace::ids_of_current()
            && !fields().any(|(key, _)| key == "trace_id")
        {
            return pipe.push(timestamp, draft, tokens, || WithIds { fields: fields(), ids: ids.fields(), next: 0 });
        }
        pipe.push(timestamp, draft, tokens, fields)
    }
}

/// A message's fields, followed by the current span's IDs.
#[derive(Clone)]
struct WithIds<'i, F> {
    fields: F,
    ids: [(&'i str, &'i str); 2],
    next: usize,
}

impl<'i, 'f: 'i, F: ExactSizeIterator<Item = (&'f str, &'f str)>> Iterator for WithIds<'i, F> {
    type Item = (&'i str, &'i str);

    fn next(&mut self) -> Option<Self::Item> {
        self.fields.next().or_else(|| {
            let id = self.ids.get(self.next).copied();
            self.next += 1;
            id
        })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let left = self.fields.len() + self.ids.len().saturating_sub(self.next);
        (left, Some(left))
    }
}

impl<'i, 'f: 'i, F: ExactSizeIterator<Item = (&'f str, &'f str)>> ExactSizeIterator for WithIds<'i, F> {}
