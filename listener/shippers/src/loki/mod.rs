//! Loki's push API: streams of entries, in JSON or protobuf. An invalid entry is rejected, and the others are accepted.
mod json;
mod protobuf;
mod selector;
#[cfg(test)]
mod tests;

pub use json::read as read_json;
pub use protobuf::read as read_protobuf;

use crate::{Batch, Error, Rejection};
use metlog_logs::parse::since_1970;
use metlog_logs::record::Fields;

/// The most labels of a stream, and the most structured metadata of an entry.
const LABELS_MAX: usize = 256;
const BAD_TIMESTAMP: &str = "bad_timestamp";
const BAD_LABELS: &str = "loki_bad_labels";

/// Describes the rejected entries for the sender. Returns `None` if no entry was rejected.
pub fn describe(rejected: &[Rejection]) -> Option<String> {
    let reasons = Vec::from_iter(rejected.iter().map(describe_rejection)).join("; ");
    (!rejected.is_empty()).then(|| format!("some entries were rejected, and any others accepted: {reasons}"))
}

fn describe_rejection(&Rejection { reason, count, .. }: &Rejection) -> String {
    if reason == BAD_TIMESTAMP {
        format!("{count} whose timestamp is not a time from 1973 to 2286, in nanoseconds since 1970")
    } else {
        format!("{count} whose labels are not {{name=\"value\", …}}, or more than {LABELS_MAX}")
    }
}

/// The labels of a stream, or the structured metadata of an entry.
#[derive(Debug, Default)]
struct Labels {
    fields: Fields,
    /// Whether the labels are malformed, or more than [`LABELS_MAX`].
    is_invalid: bool,
    /// Whether the labels have changed since they were last given to the batch.
    has_changed: bool,
    /// Scratch space for a name.
    name: String,
}

impl Labels {
    fn clear(&mut self) {
        self.fields.clear();
        self.is_invalid = false;
        self.has_changed = true;
    }

    /// Adds a label. A label with an empty value is the same as no label.
    fn push(&mut self, name: &str, value: &str) {
        if !value.is_empty() {
            self.is_invalid |= self.fields.len() == LABELS_MAX;
            if !self.is_invalid {
                self.fields.push(name, value);
                self.has_changed = true;
            }
        }
    }
}

/// The time of an entry.
#[derive(Debug, Clone, Copy)]
enum Time {
    /// µs since 1970 UTC.
    At(i64),
    Missing,
    Invalid,
}

impl Time {
    /// Reads a timestamp in the unit that its number of digits suggests. Senders often use the wrong unit: read as
    /// nanoseconds, their times would be in 1970, and retention would delete the rows.
    fn in_any_unit(number: &str) -> Time {
        since_1970(number).map_or(Time::Invalid, Time::At)
    }
}

/// A push request that is being decoded, from JSON or from protobuf.
struct Push<'b, 'r> {
    batch: &'b mut Batch<'r>,
    labels: Labels,
    metadata: Labels,
}

impl<'b, 'r> Push<'b, 'r> {
    fn new(batch: &'b mut Batch<'r>) -> Push<'b, 'r> {
        Push { batch, labels: Labels::default(), metadata: Labels::default() }
    }

    /// Adds an entry with the current labels and metadata.
    fn entry(&mut self, time: Time, line: &str) -> Result<(), Error> {
        if self.labels.has_changed {
            self.labels.has_changed = false;
            self.batch.begin_stream(&self.labels.fields);
        }
        let metadata = &self.metadata.fields;
        match time {
            _ if self.labels.is_invalid || self.metadata.is_invalid => self.batch.reject(BAD_LABELS, line),
            Time::Invalid => self.batch.reject(BAD_TIMESTAMP, line),
            Time::Missing => self.batch.line(line, None, metadata),
            Time::At(time) => self.batch.line(line, Some(time), metadata),
        }
    }
}
