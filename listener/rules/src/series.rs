//! Applies the rules for metrics and samples to a series. The formats find the series in a datagram, and write what
//! remains.
//!
//! A series of OTLP or Prometheus cannot lose a tag: running totals would coincide, and a total under other tags would be
//! counted again from its start. A rule that would remove one of its tags therefore rejects the series.
use super::actions::is_within;
use super::rewriter::{Rewriter, Rewritten};
use super::{Rule, Rules};
use metlog_filter::series::{self, SeriesFilter};
use metlog_formats::series::{Edited, Editor, Fate, Origin, Series, SeriesRules};
use std::sync::Once;

/// The reason for rejecting a series that has a tag which it must lose, but cannot.
const TAG_NOT_REMOVABLE: &str = "tag_not_removable";

/// A rule for series, ready to be applied.
#[derive(Debug)]
pub(super) struct SeriesRule {
    filter: SeriesFilter,
    rule: Rule,
    /// Lets the rule say once that it rejects series.
    warning: Once,
}

impl SeriesRule {
    /// Returns `None` unless the rule [can select series](Rule::can_select_series).
    pub(super) fn new(rule: Rule) -> Option<SeriesRule> {
        Some(SeriesRule { filter: SeriesFilter::new(&rule.filter)?, rule, warning: Once::new() })
    }
}

impl Rules {
    /// True if a rule drops or rejects the series of Prometheus with these labels, on the input with this key in
    /// `[listener]`.
    pub fn drops_labels(&self, input: Option<&str>, labels: &[(&str, &str)]) -> bool {
        if self.series_rules.is_empty() {
            return false;
        }
        let constants = self.constants(input, &[]);
        let rules = InputRules { rules: self, constants: &constants };
        matches!(rules.editor().judge_labels(labels), Fate::Drop(_))
    }
}

/// The rules for the series of one input.
struct InputRules<'r> {
    rules: &'r Rules,
    constants: &'r [(String, String)],
}

impl InputRules<'_> {
    fn editor(&self) -> Editor<'_> {
        Editor { rules: self, constants: self.constants, json_tags: &self.rules.json_tags }
    }

    /// True for a tag that the listener adds after the rules. As a label, its key has underscores.
    fn is_constant(&self, key: &str, value: &str) -> bool {
        let is_key = |known: &str| known == key || known.replace(|c: char| !c.is_ascii_alphanumeric(), "_") == key;
        self.constants.iter().any(|(known, constant)| constant.as_str() == value && is_key(known))
    }
}

impl SeriesRules for InputRules<'_> {
    fn may_select(&self, name: &str) -> bool {
        self.rules.series_rules.iter().any(|rule| rule.filter.may_match(name))
    }

    fn judge(&self, Series { name, origin, mut tags }: Series<'_>) -> Fate {
        let kind = match origin {
            Origin::Values(kind) | Origin::Otlp(kind) => Some(kind.name()),
            Origin::Prometheus => None,
        };

        let mut removed = Vec::new();
        for (index, SeriesRule { filter, rule, warning }) in self.rules.series_rules.iter().enumerate() {
            if !filter.matches(series::Series { name, kind, tags: &tags }) {
                continue;
            }
            if rule.drops {
                return Fate::Drop(index);
            }

            let is_named = |key: &str| rule.remove.iter().any(|outer| is_within(key, outer));
            if matches!(origin, Origin::Values(_)) {
                removed.extend(tags.extract_if(.., |(key, _)| is_named(key)).map(|(key, _)| key.to_owned()));
            } else if tags.iter().any(|(key, value)| is_named(key) && !self.is_constant(key, value)) {
                warning.call_once(|| {
                    tracing::warn!(
                        "the rule `{}` rejects {name:?}, because a series of OTLP or Prometheus cannot lose a tag: remove \
                         the tag in the sender, or narrow the rule",
                        rule.name
                    );
                });
                return Fate::Drop(index);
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

        let of_input = InputRules { rules, constants: self.constants };
        let Edited { mut rest, dropped } = of_input.editor().edit(code, datagram)?;
        for (index, values) in dropped {
            let rule = &rules.series_rules[index].rule;
            if rule.drops {
                self.count_dropped(rule, values);
            } else {
                rest.rejected.push((TAG_NOT_REMOVABLE, values));
            }
        }
        Some(rest.into())
    }
}
