//! Finds the rows that no privacy rule can change, without allocating for them. Most rows are such, and formats copy
//! their bytes.
//!
//! The check shows each part of a row to all rules at once: a key gets one cached verdict, and a text gets one pass for
//! all patterns. It ignores which rows a rule is limited to, unless the rule drops whole rows.
//!
//! **Invariant.** If the check passes each part of a row, the rules leave the row as it is.
use super::cache::Cache;
use super::pairs::{has_separator, pairs_in};
use super::prefilter::Prefilter;
use super::{Action, Matcher, Rule, Rules, Target, entries, is_json, members};
use metlog_filter::service;
use metlog_formats::metlog_json::nested;
use metlog_logs::parse::unpacked::LIST_FIELD;
use metlog_model::privacy::TEXT_KEY;
use metlog_model::rotation::PATH_FIELD;
use regex::{Regex, RegexSet};
use std::cell::Cell;

/// The number of slots in the caches of keys and of series. A slot takes 8 bytes.
const KEY_SLOTS: usize = 1 << 12;
const SERIES_SLOTS: usize = 1 << 15;

/// What the check derives from the rules.
#[derive(Debug)]
pub(super) struct Precheck {
    /// The patterns of all payload rules; `None` if they are too large to be combined.
    patterns: Option<RegexSet>,
    prefilter: Prefilter,
    /// The rules that drop whole rows.
    dropping: Vec<Rule>,
    has_field_rules: bool,
    has_token_rules: bool,
    key_verdicts: Cache,
    pub series_verdicts: Cache,
}

impl Precheck {
    pub(super) fn new(rules: &[Rule]) -> Precheck {
        let patterns = rules.iter().filter_map(|rule| match &rule.target {
            Target::Payload(pattern) => Some(pattern),
            _ => None,
        });
        let drops = |rule: &&Rule| matches!((&rule.target, &rule.action), (Target::Message, Action::Drop));
        let cache = |slots| Cache::new(if rules.is_empty() { 1 } else { slots });
        Precheck {
            patterns: RegexSet::new(patterns.clone().map(Regex::as_str)).ok(),
            prefilter: Prefilter::new(patterns),
            dropping: rules.iter().filter(drops).cloned().collect(),
            has_field_rules: rules.iter().any(|rule| matches!(rule.target, Target::Fields(_))),
            has_token_rules: rules.iter().any(|rule| matches!(rule.target, Target::Tokens(_))),
            key_verdicts: cache(KEY_SLOTS),
            series_verdicts: cache(SERIES_SLOTS),
        }
    }

    /// See [`metlog_formats::Redactor::may_drop`].
    #[inline]
    pub(super) fn may_drop(&self, r#type: &str, logger: &str) -> bool {
        self.dropping.iter().any(|rule| {
            rule.r#type.as_deref().is_none_or(|expected| expected == r#type)
                && rule.owner().is_none_or(|it| it == logger || it == service::rules().of_message(logger, None))
        })
    }

    /// True if a field may bring rules to its message that the message's type, logger and other parts do not show.
    #[inline]
    fn selects_rules(&self, key: &str, value: &str) -> bool {
        let names_owner = |rule: &Rule| {
            (key == service::FIELD || key.starts_with(PATH_FIELD)) && rule.owner().is_some_and(|it| value.ends_with(it))
        };
        key == LIST_FIELD || self.dropping.iter().any(names_owner)
    }
}

impl Rules {
    /// False if no rule covers a field or tag with this key.
    #[inline]
    pub(super) fn may_cover_key(&self, key: &str) -> bool {
        let is_covered =
            || self.rules.iter().any(|it| matches!(&it.matcher, Matcher::Fields(pattern) if pattern.matches_tag(key)));
        self.precheck.has_field_rules && self.precheck.key_verdicts.check(0, key.as_bytes(), is_covered)
    }

    /// See [`metlog_formats::Redactor::may_change_field`].
    #[inline]
    pub(super) fn precheck_field(&self, key: &str, value: &str) -> bool {
        (key != TEXT_KEY && (self.may_cover_key(key) || self.precheck.selects_rules(key, value)))
            || (entries::item_named_by(key).is_some() && self.may_cover_key(value))
            || self.precheck_text(key, value)
    }

    /// See [`metlog_formats::Redactor::may_change_token`].
    pub(super) fn precheck_token(&self, token: &str) -> bool {
        let is_covered = |matcher: &Matcher| match matcher {
            Matcher::Tokens(pattern) => nested::may_nest(token) || pattern.matches(token),
            _ => false,
        };
        (self.precheck.has_token_rules && self.rules.iter().any(|it| is_covered(&it.matcher)))
            || self.precheck_text(TEXT_KEY, token)
    }

    /// False if no rule finds anything in the text of the field `key`.
    fn precheck_text(&self, key: &str, text: &str) -> bool {
        let Precheck { patterns, prefilter, dropping, has_token_rules, .. } = &self.precheck;
        if prefilter.may_match(text) && patterns.as_ref().is_none_or(|patterns| patterns.is_match(text)) {
            return true;
        }

        if nested::may_nest(text) {
            let visitor = Visitor { rules: self, has_key: Cell::new(false) };
            match nested::rewritten(key, text, &visitor) {
                Err(nested::Unreadable) => return true,
                // An escape sequence may hide a match.
                Ok(Some(_)) => return visitor.has_key.get() || text.contains('\\') || self.has_entry(text),
                // Broken JSON may have been meant as a message that a rule drops.
                Ok(None) if !dropping.is_empty() && text.starts_with('{') && !is_json(text) => return true,
                Ok(None) => (),
            }
        }
        self.may_have_key(key, text) || (*has_token_rules && text.contains("\"tokens\""))
    }

    /// True if valid JSON has an entry with a covered key.
    fn has_entry(&self, json: &str) -> bool {
        self.precheck.has_field_rules && !entries::covered(json, &|key| self.may_cover_key(key)).is_empty()
    }

    /// False if a text that is not valid JSON has no pair and no member with a covered key.
    #[inline]
    fn may_have_key(&self, field: &str, text: &str) -> bool {
        let is_covered = |key: &str| self.may_cover_key(key);
        self.precheck.has_field_rules
            && has_separator(text)
            && !(pairs_in(text, &is_covered).is_empty()
                && members::covered(field, text, &is_covered).is_ok_and(|places| places.is_empty()))
    }
}

/// Looks for a covered key in JSON, and in its strings.
struct Visitor<'r> {
    rules: &'r Rules,
    has_key: Cell<bool>,
}

impl nested::Taken for Visitor<'_> {
    fn covers(&self, path: &str, within: &str, name: &str) -> bool {
        self.has_key.set(self.has_key.get() || [name, within, path].into_iter().any(|it| self.rules.may_cover_key(it)));
        false
    }

    fn put(&self, _: &str) -> Option<String> {
        None
    }

    fn inspect(&self, text: &str) {
        self.has_key.set(self.has_key.get() || self.rules.may_have_key("", text));
    }
}
