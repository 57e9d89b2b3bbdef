//! Applies the rules for metrics and samples to a series. The formats find the series in a datagram, and write what
//! remains.
use super::actions::is_within;
use super::rewriter::{Rewriter, Rewritten};
use super::{Rule, Rules};
use metlog_filter::series::{self, SeriesFilter};
use metlog_formats::series::{Edited, Editor, Fate, Origin, Series, SeriesRules};
use std::sync::Once;

/// A rule for series, ready to be applied.
#[derive(Debug)]
pub(super) struct SeriesRule {
    filter: SeriesFilter,
    rule: Rule,
    /// Lets the rule say once that it has met a series whose tags it cannot remove.
    warning: Once,
}

impl SeriesRule {
    /// Returns `None` unless the rule [can select series](Rule::can_select_series).
    pub(super) fn new(rule: Rule) -> Option<SeriesRule> {
        Some(SeriesRule { filter: SeriesFilter::new(&rule.filter)?, rule, warning: Once::new() })
    }
}

impl Rules {
    /// True if a rule drops the series of Prometheus with these labels, on the input with this key in `[listener]`.
    pub fn drops_labels(&self, input: Option<&str>, labels: &[(&str, &str)]) -> bool {
        !self.series_rules.is_empty()
            && matches!(self.editor(&self.constants(input, &[])).judge_labels(labels), Fate::Drop(_))
    }

    fn editor<'e>(&'e self, constants: &'e [(String, String)]) -> Editor<'e> {
        Editor { rules: self, constants, json_tags: &self.json_tags }
    }
}

impl SeriesRules for Rules {
    fn may_select(&self, name: &str) -> bool {
        self.series_rules.iter().any(|rule| rule.filter.may_match(name))
    }

    fn judge(&self, Series { name, origin, mut tags }: Series<'_>) -> Fate {
        let kind = match origin {
            Origin::Values(kind) | Origin::Otlp(kind) => Some(kind.name()),
            Origin::Prometheus => None,
        };

        let mut removed = Vec::new();
        for (index, SeriesRule { filter, rule, warning }) in self.series_rules.iter().enumerate() {
            if !filter.matches(series::Series { name, kind, tags: &tags }) {
                continue;
            }
            if rule.drops {
                return Fate::Drop(index);
            }

            let is_named = |key: &str| rule.remove.iter().any(|outer| is_within(key, outer));
            if matches!(origin, Origin::Values(_)) {
                removed.extend(tags.extract_if(.., |(key, _)| is_named(key)).map(|(key, _)| key.to_owned()));
            } else if tags.iter().any(|(key, _)| is_named(key)) {
                warning.call_once(|| {
                    tracing::warn!(
                        "the rule `{}` removes no tag from {name:?}, because the totals of OTLP and Prometheus cannot be \
                         merged: remove the tag in the sender, or drop the series",
                        rule.name
                    );
                });
            }
        }
        if removed.is_empty() { Fate::Keep } else { Fate::Remove(removed) }
    }
}

impl Rewriter<'_> {
    /// Applies the rules for series to a datagram; `None` if the datagram stays as it is.
    pub(super) fn rewrite_series(&mut self, code: u8, datagram: &[u8]) -> Option<Rewritten> {
        let rules = self.rules;
        if rules.series_rules.is_empty() {
            return None;
        }

        let Edited { rest, dropped } = rules.editor(self.constants).edit(code, datagram)?;
        for (index, values) in dropped {
            self.count_dropped(&rules.series_rules[index].rule, values);
        }
        Some(rest.into())
    }
}
