//! Applies privacy rules to the tags of a series, as to the fields of a message that has no type.
//!
//! A mask or a drop can make the tags of two series equal. Counters and timers of statsd are then added up. Gauges and
//! running totals cannot be added as they arrive, so such a series gets [`SERIES_TAG`], a keyed hash of what the rules
//! removed:
//!
//! ```text
//! logins{user="ann"}   becomes   logins{user="***", privacy_series="5d41…"}
//! logins{user="bob"}   becomes   logins{user="***", privacy_series="7b52…"}
//! ```
use super::pattern::NAMES;
use super::selection::MASK;
use super::unpacked::Selected;
use super::{Action, CompiledRule, Matcher, Rules, keyed_hash};
use metlog_filter::service;
use metlog_formats::SERIES_TAG;
use metlog_model::privacy::{SeriesInfo, TEXT_KEY};
use metlog_model::wire::Message;
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

/// Is put before a covered tag's key while the rules run, since a rule may name the tag with `tag.`. Rules ignore the
/// control character, which tells this prefix from the sender's own.
const TAG_PREFIX: &str = "tag.\0";
/// The tags that say whose a series is, besides [`NAMES`]. They decide who may read the series, so they do not count as
/// copies: masking `user="postgres"` leaves `job="postgres"`.
const OWNER_TAGS: [&str; 3] = ["job", "logger", "service"];

type Tags = Vec<(String, String)>;

impl Rules {
    /// Sets the key for the tag that keeps series apart, which must be secret, and the same after a restart. It is used
    /// only if no rule hashes. Later calls are ignored.
    pub fn set_series_key(&self, key: Vec<u8>) {
        self.series_key.get_or_init(|| key);
    }

    /// The key of the first rule that hashes, so that listeners with the same rules give a series the same tag.
    fn series_key<'k>(&'k self, of_input: Option<&'k [u8]>) -> &'k [u8] {
        let configured = self.rules.iter().find_map(|compiled| match &compiled.rule.action {
            Action::Hash(key) => Some(key.as_slice()),
            Action::Drop | Action::Mask(_) => None,
        });
        let random = || (0..4_u8).flat_map(|part| RandomState::new().hash_one(part).to_le_bytes()).collect();
        configured.or(of_input).unwrap_or_else(|| self.series_key.get_or_init(random).as_slice())
    }

    /// See [`metlog_formats::Redactor::tags`]. `constant_service` is the service that the listener will add as a tag,
    /// and `key` is the input's own key for series.
    pub(super) fn apply_to_series(
        &self,
        series: SeriesInfo<'_>,
        constant_service: Option<&str>,
        key: Option<&[u8]>,
        tags: &mut Tags,
    ) {
        if !tags.iter().any(|(key, value)| self.precheck_field(key, value)) {
            return;
        }
        let mut rules = self.rules_for_series(series, constant_service, tags);
        let sent = std::mem::take(tags);
        *tags = self.rewritten_tags(&rules, &sent);
        if series.is_additive || *tags == sent {
            return;
        }

        // Hashes keep series apart by themselves.
        rules.retain(|compiled| matches!(compiled.rule.action, Action::Hash(_)));
        if !rules.is_empty() && *tags == self.rewritten_tags(&rules, &sent) {
            return;
        }

        // A series that has passed another listener may have the tag already, which then goes into the new one.
        tags.retain(|(key, _)| key != SERIES_TAG);
        let kept: HashSet<_> = tags.iter().collect();
        let mut removed = Vec::from_iter(sent.iter().filter(|tag| !kept.contains(tag)));
        removed.sort_unstable();
        removed.dedup();
        let mut text = String::new();
        for part in removed.into_iter().flat_map(|(key, value)| [key, value]) {
            text.extend(["\0", &part.len().to_string(), ":", part]);
        }
        tags.push((SERIES_TAG.to_owned(), keyed_hash(self.series_key(key), &text).unwrap_or_default()));
    }

    /// The rules for a part of a row that are limited to no type, and to no service but one of this series. Without
    /// a name and a service, the tags may be those of any service.
    fn rules_for_series(
        &self,
        series: SeriesInfo<'_>,
        constant_service: Option<&str>,
        tags: &Tags,
    ) -> Vec<&CompiledRule> {
        let pairs = tags.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let mut services = Vec::from_iter(service::rules().of_series(series.name, pairs));
        services.extend(series.service);
        services.extend(constant_service);
        let is_of_any_service = series.name.is_empty() && series.service.is_none();

        let applies = |compiled: &&CompiledRule| {
            compiled.is_for_own_rows()
                && compiled.rule.r#type.is_none()
                && matches!(compiled.matcher, Matcher::Fields(_) | Matcher::Payload(_))
                && compiled.rule.owner().is_none_or(|owner| is_of_any_service || services.contains(&owner))
        };
        self.rules.iter().filter(applies).collect()
    }

    fn rewritten_tags(&self, rules: &[&CompiledRule], tags: &Tags) -> Tags {
        let as_field = |(key, value): &(String, String)| {
            let is_prefixed = key != TEXT_KEY && !NAMES.contains(&key.as_str()) && self.may_cover_key(key);
            (if is_prefixed { format!("{TAG_PREFIX}{key}") } else { key.clone() }, value.clone())
        };
        let is_spared =
            |(key, value): &(String, String)| OWNER_TAGS.contains(&key.as_str()) && !self.precheck_field(key, value);
        let fields = tags.iter().filter(|&tag| !is_spared(tag)).map(as_field).collect();
        let mut message = Message { fields, ..Message::default() };
        if Selected::new(self, rules, &message).apply_to_line(&mut message).is_err() {
            // A value that cannot be searched is masked whole, since a series is never refused for its tags.
            let masked = |(key, value): &(String, String)| {
                (key.clone(), if self.precheck_field(key, value) { MASK.to_owned() } else { value.clone() })
            };
            return tags.iter().map(masked).collect();
        }

        for (key, _) in message.fields.iter_mut().filter(|(key, _)| key.starts_with(TAG_PREFIX)) {
            key.drain(..TAG_PREFIX.len());
        }

        // Tags that are unchanged must come out in their order.
        let mut others = message.fields.into_iter();
        tags.iter().filter_map(|tag| if is_spared(tag) { Some(tag.clone()) } else { others.next() }).collect()
    }
}
