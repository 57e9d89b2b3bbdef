//! Lets the listener's rules drop series of metrics, or remove some of their tags, in each format that has metrics.
//!
//! Only the values that the listener aggregates can lose a tag: they are stored as if their sender had left the tag out.
//! OTLP and Prometheus send running totals, and two totals under one name would be read as one that keeps being reset.
use crate::Redacted;
use metlog_model::window::MetricKind;

/// A series as rules see it.
#[derive(Debug)]
pub struct Series<'a> {
    /// The name, as it will be stored.
    pub name: &'a str,
    /// How the series arrives.
    pub origin: Origin,
    /// The tags or labels, with the constant fields.
    pub tags: Vec<(&'a str, &'a str)>,
}

/// How a series arrives, and its kind if it has one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// As single values, which the listener aggregates.
    Values(MetricKind),
    /// As points of OTLP.
    Otlp(MetricKind),
    /// As samples of Prometheus.
    Prometheus,
}

/// What the rules make of a series.
#[derive(Debug, PartialEq, Eq)]
pub enum Fate {
    /// It stays as it is.
    Keep,
    /// The rule with this index drops it.
    Drop(usize),
    /// It loses the tags with these keys. Only for [`Origin::Values`].
    Remove(Vec<String>),
}

/// The rules for series.
pub trait SeriesRules {
    /// False if no rule selects a series with this name, whose tags then need not be parsed.
    fn may_select(&self, name: &str) -> bool;
    /// Takes a series through the rules.
    fn judge(&self, series: Series<'_>) -> Fate;
}

/// A datagram that rules have changed.
#[derive(Debug, Default)]
pub struct Edited {
    /// What remains to be journaled, and what was refused.
    pub rest: Redacted,
    /// The index of each rule that has dropped values, with their number.
    pub dropped: Vec<(usize, u64)>,
}

impl Edited {
    pub(crate) fn count_dropped(&mut self, rule: usize, values: u64) {
        match self.dropped.iter_mut().find(|(known, _)| *known == rule) {
            Some((_, count)) => *count += values,
            None => self.dropped.push((rule, values)),
        }
    }

    /// Sets what remains of the datagram, which may be nothing.
    pub(crate) fn leaving(mut self, rest: Vec<u8>) -> Edited {
        self.rest.datagram = (!rest.is_empty()).then_some(rest);
        self
    }
}

/// Applies rules to the series of one input.
#[derive(Clone, Copy)]
pub struct Editor<'e> {
    /// The rules.
    pub rules: &'e dyn SeriesRules,
    /// The input's constant fields.
    pub constants: &'e [(String, String)],
    /// See [`crate::Options::json_tags`].
    pub json_tags: &'e [String],
}

impl Editor<'_> {
    /// Judges a series whose name and tags are in their stored form.
    pub(crate) fn judge(self, name: &str, origin: Origin, tags: &[(String, String)]) -> Fate {
        let tags = tags.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        self.rules.judge(Series { name, origin, tags: with_constants(tags, self.constants) })
    }
}

pub(crate) fn with_constants<'a>(
    mut tags: Vec<(&'a str, &'a str)>,
    constants: &'a [(String, String)],
) -> Vec<(&'a str, &'a str)> {
    for (key, value) in constants {
        if tags.iter().all(|(known, _)| known != key) {
            tags.push((key, value));
        }
    }
    tags
}
