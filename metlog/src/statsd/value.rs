//! Sends values for the `metrics` recorder. Each of the recorder's series formats its name and tags once, and this file
//! copies those strings straight into the datagram.
use super::Statsd;
use super::number::{Quantity, is_finite, is_negative};
use crate::outcome::Outcome;
use crate::text::InlineText;
use std::fmt::Write;

/// Enough bytes for every number but an extreme float.
const NUMBER_BYTES_INLINE: usize = 40;

/// The statsd type of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Count,
    /// A gauge's new value.
    Gauge,
    /// A change of a gauge.
    Delta,
    Millis,
    Histogram,
}

impl Form {
    fn suffix(self) -> &'static str {
        match self {
            Form::Count => "|c",
            Form::Gauge | Form::Delta => "|g",
            Form::Millis => "|ms",
            Form::Histogram => "|h",
        }
    }
}

impl Statsd {
    /// Sends one value. `head` is a sanitized name and its colon; `tags` is empty or begins with `|#`.
    pub(crate) fn send(&self, form: Form, head: &str, value: Quantity, tags: &str) -> Outcome {
        let pipe = self.pipes.current();
        if !is_finite(&value) {
            return pipe.count_dropped();
        }
        self.with_parts(form, head, value, tags, |parts| pipe.push_statsd(parts))
    }

    /// Sets a gauge that several threads change. `read` must return a finite value. It is called under the queue's
    /// lock, so that an older value is never queued after a newer one.
    pub(crate) fn send_latest(&self, head: &str, read: impl Fn() -> f64, tags: &str) -> Outcome {
        self.pipes.current().push_statsd_with(|lines| {
            self.with_parts(Form::Gauge, head, Quantity::Float(read()), tags, |parts| lines.push(parts))
        })
    }

    /// Calls `push` with the parts of a value's text.
    fn with_parts<R>(&self, form: Form, head: &str, value: Quantity, tags: &str, push: impl FnOnce(&[&str]) -> R) -> R {
        let mut number = InlineText::<NUMBER_BYTES_INLINE>::default();
        let _ = write!(number, "{value}"); // an `InlineText` never fails
        let prefix = self.prefix.as_str();
        let number = number.as_str();
        let suffix = form.suffix();
        match (form, is_negative(&value)) {
            (Form::Delta, false) => push(&[prefix, head, "+", number, suffix, tags]),
            // A negative gauge is set to 0 first, because a sign alone means a change.
            (Form::Gauge, true) => push(&[prefix, head, "0|g", tags, "\n", prefix, head, number, suffix, tags]),
            _ => push(&[prefix, head, number, suffix, tags]),
        }
    }
}

/// Replaces each character of `special`, and each control character, with `_`.
pub(crate) fn clean(text: &str, special: &str) -> String {
    text.replace(|c: char| special.contains(c) || c.is_ascii_control(), "_")
}
