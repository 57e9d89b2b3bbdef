//! Lets the listener's rules drop series of metrics, or remove some of their tags, in each format that has metrics.
//!
//! Only the values that the listener aggregates can lose a tag: they are stored as if their sender had left the tag out.
//! OTLP and Prometheus send running totals, and two totals under one name would be read as one that keeps being reset.
use crate::metlog_json::{self, MetlogJson};
use crate::otlp::Signal;
use crate::prometheus::messages::NAME;
use crate::statsd::{self, Statsd, canonical};
use crate::wire::Wire;
use crate::{Format, Redacted, oslo_metrics, otlp_metrics, prometheus, remote_write, streams};
use metlog_model::window::MetricKind;
use metlog_runtime::exposition::underscored;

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
    /// Edits a datagram whose journal record has this `code`. `None` if the datagram stays as it is.
    pub fn edit(self, code: u8, datagram: &[u8]) -> Option<Edited> {
        const OTLP: u8 = Signal::Metrics.code();
        match code {
            Statsd::CODE => statsd::edit_series(datagram, self),
            Wire::CODE | streams::CODE if MetlogJson::recognises(datagram) => metlog_json::edit_series(datagram, self),
            oslo_metrics::CODE => oslo_metrics::edit_series(datagram, self),
            OTLP => otlp_metrics::edit_series(datagram, self),
            prometheus::CODE => remote_write::edit_series(datagram, self),
            _ => None,
        }
    }

    /// Judges a series of Prometheus by all its labels.
    pub fn judge_labels(self, labels: &[(&str, &str)]) -> Fate {
        let name = labels.iter().find(|(label, _)| *label == NAME).map_or("", |(_, name)| *name);
        if !self.rules.may_select(name) {
            return Fate::Keep;
        }

        let constants = Vec::from_iter(self.constants.iter().map(|(key, value)| (underscored(key), value.clone())));
        let tags = labels.iter().copied().filter(|(label, _)| *label != NAME).collect();
        self.rules.judge(Series { name, origin: Origin::Prometheus, tags: with_constants(tags, &constants) })
    }

    /// Judges a series whose name and tags are in their stored form.
    pub(crate) fn judge(self, name: &str, origin: Origin, tags: &[(String, String)]) -> Fate {
        let tags = tags.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        self.rules.judge(Series { name, origin, tags: with_constants(tags, self.constants) })
    }

    /// Judges a value whose name and tags are in statsd's syntax. The decoder refuses it later if they are invalid.
    pub(crate) fn judge_value(self, name: &[u8], kind: MetricKind, tags: &[u8]) -> Fate {
        canonical(name, tags).map_or(Fate::Keep, |(name, tags)| self.judge(&name, Origin::Values(kind), &tags))
    }
}

fn with_constants<'a>(mut tags: Vec<(&'a str, &'a str)>, constants: &'a [(String, String)]) -> Vec<(&'a str, &'a str)> {
    for (key, value) in constants {
        if tags.iter().all(|(known, _)| known != key) {
            tags.push((key, value));
        }
    }
    tags
}
