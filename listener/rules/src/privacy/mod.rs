//! Privacy rules: drop, hash or mask parts of a message before it is journaled, so that they never reach the disk.
//!
//! A rule *covers* the data that its target matches, in every form (`pattern` lists the keys that a field may have),
//! even inside values that are JSON text. A message nested too deeply to inspect is refused as a whole. Host names,
//! loggers, types, metric names and set members are not fields, so no rule changes them.
//!
//! The submodules apply the rules to other places where covered data can appear: `copies` to the copies of a parsed
//! line, `members` to broken JSON, `unpacked` to the parts of a line, and `written` to the fields that intake rules
//! write. `values` applies a pattern to every value, `scan` applies the rules to log files that a query reads, and
//! `selection` says which messages a rule is for.
//!
//! A message's payload, fields and tokens can all hold JSON, which `nested::rewritten` walks: a visitor
//! (`nested::Taken`) says which values are covered and what to put in their place, and the result is `None` if the text
//! is not a JSON object or array.
//!
//! An error of the type `&'static str` is the reason under which a refused message is counted.
mod copies;
mod members;
mod pattern;
mod scan;
mod selection;
mod unpacked;
mod values;
mod written;

pub(crate) use copies::LINE_TYPE;
pub(crate) use written::{Former, Scope, Written};

use copies::{CoveredValues, Within};
use hmac::{Hmac, KeyInit, Mac};
use metlog_formats::metlog_json::nested;
use metlog_formats::{DROPPED, Redactor, UNREADABLE};
use metlog_model::wire::Message;
use metlog_model::wire::limits::NAME_BYTES_MAX;
use pattern::{FullMatch, Key};
use regex::Regex;
use selection::{Origin, Reach};
use sha2::Sha256;
use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::sync::OnceLock;
use values::IsNamed;

/// How many times JSON may be wrapped in a string of other JSON, and still be searched.
const JSON_IN_STRINGS_MAX: usize = 8;
/// How many bytes of an HMAC are kept as the hash of a value.
const HASH_BYTES: usize = 16;
/// The number of hex digits in a hash.
const HASH_DIGITS: usize = 2 * HASH_BYTES;
/// The labels that hold a metric's name, a bucket's bound or a host's address, and so deserve no warning.
const PLAIN_LABELS: [&str; 4] = ["__name__", "le", "quantile", "instance"];
/// What a warning says of a label that a rule would cover in a message.
const LABEL_IN_CLEAR: &str = "of OTLP's or Prometheus's series is stored in clear, since a mask could merge series: \
    remove it at the sender. A rule without `service` and `logger` whose `fields` names it in full also covers it, but \
    then OTLP's data points with it are rejected, and Prometheus's series stay apart only with `action = \"hash\"`";
/// What a warning says of a tag that a rule masks or drops without naming it.
const MERGING_TAG: &str = "of statsd's series is changed by a pattern or a shorter key, so series that differ only in \
    it are merged, and their gauges are wrong: give that rule `action = \"hash\"`, which keeps them apart, or spare \
    the tag with a narrower pattern or an exact key (`^user` leaves `db.user` alone)";

/// One privacy rule, for the messages whose type and logger match. `None` matches all.
#[derive(Debug, Clone)]
pub struct Rule {
    /// Only messages of this type.
    pub r#type: Option<String>,
    /// Only messages from this logger. The part that the rule covers is also masked or hashed in the rows of the
    /// service with this name, and in the files that are named like rotations of the logger's log.
    pub logger: Option<String>,
    /// Only the rows of this service, and those of the logger with the same name. With it, `logger` is ignored.
    pub service: Option<String>,
    /// The part of a message that the rule covers.
    pub target: Target,
    /// What the rule does to the covered part.
    pub action: Action,
}

/// What a rule applies to.
#[derive(Debug, Clone)]
pub enum Target {
    /// Each token that matches in full, or is a JSON object or array with a key or value that matches in full.
    Tokens(Regex),
    /// The value of each field (for statsd lines, each tag) whose key matches in full, including anything nested in it.
    /// The key may be at any depth and in any case, unless the pattern begins with `^`.
    Fields(Regex),
    /// Each part that matches of the payload, of a token, or of the value of a field or tag.
    Payload(Regex),
    /// The message as a whole; only [`Action::Drop`] makes sense for it.
    Message,
}

/// What a rule does to its target.
#[derive(Clone)]
pub enum Action {
    /// Removes the target.
    Drop,
    /// Replaces the target with a hex-encoded keyed hash (HMAC-SHA256, first 16 bytes), so equal values stay equal.
    Hash(Vec<u8>),
    /// Replaces the target with this string.
    Mask(String),
}

/// Omits the key of a hash.
impl std::fmt::Debug for Action {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Action::Drop => f.write_str("Drop"),
            Action::Hash(_) => f.write_str("Hash"),
            Action::Mask(mask) => f.debug_tuple("Mask").field(mask).finish(),
        }
    }
}

/// The rules, ready to be applied.
#[derive(Debug)]
pub struct Rules {
    rules: Vec<CompiledRule>,
    /// The warning about the first label that was given to [`Redactor::note_label`] with something that a rule would
    /// cover elsewhere.
    label_in_clear: OnceLock<String>,
    /// The warning about the first tag of a series that a rule has masked or dropped without naming it.
    merging_tag: OnceLock<String>,
}

/// A rule together with the matcher that was built for its target.
#[derive(Debug)]
struct CompiledRule {
    rule: Rule,
    matcher: Matcher,
    reach: Reach,
}

/// Finds a rule's [`Target`]. Patterns for tokens and keys are rebuilt to match whole strings, so nothing slips by.
#[derive(Debug)]
enum Matcher {
    Tokens(FullMatch),
    Fields(Key),
    Payload(Regex),
    Message,
}

impl Rules {
    /// Compiles the rules, which are applied in the given order.
    pub fn new(rules: Vec<Rule>) -> Rules {
        Rules { rules: selection::compile(&rules), label_in_clear: OnceLock::new(), merging_tag: OnceLock::new() }
    }

    /// True if there are no rules.
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// True if a rule covers a part of the messages of just this logger.
    pub fn protects(&self, logger: &str) -> bool {
        let mut rules = self.rules.iter().map(|compiled| &compiled.rule);
        rules.any(|rule| rule.owner() == Some(logger) && !matches!(rule.target, Target::Message))
    }

    /// True if any rule can change a series' labels.
    pub fn has_tag_rules(&self) -> bool {
        self.tag_rules().any(|compiled| matches!(compiled.matcher, Matcher::Fields(_)))
    }

    /// The rules for metric tags: those that specify neither type nor logger.
    fn tag_rules(&self) -> impl Iterator<Item = &CompiledRule> {
        self.rules.iter().filter(|compiled| compiled.rule.r#type.is_none() && compiled.rule.owner().is_none())
    }

    /// The warnings about series that the rules have left in clear, or may have merged.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        [&self.label_in_clear, &self.merging_tag].into_iter().filter_map(OnceLock::get).cloned()
    }

    /// Applies the rules to tags or constant fields. `on_unnamed` is told of each key whose value is masked or dropped
    /// by a pattern, or by a key that matches only loosely.
    pub(crate) fn apply_to_tags(&self, tags: &mut Vec<(String, String)>, on_unnamed: impl Fn(&str)) {
        let is_named = |name: &str| {
            self.tag_rules().any(|it| matches!(&it.matcher, Matcher::Fields(key) if key.matches_tag(name)))
        };
        for CompiledRule { rule, matcher, .. } in self.tag_rules() {
            let merges = !matches!(rule.action, Action::Hash(_));
            match matcher {
                Matcher::Fields(key) => {
                    let is_covered = |name: &str| {
                        let is_covered = key.matches_tag(name);
                        if is_covered && merges && !key.names_tag(name) {
                            on_unnamed(name);
                        }
                        is_covered
                    };
                    rewrite(tags, is_covered, &rule.action);
                }
                Matcher::Payload(pattern) => {
                    for (key, value) in tags.iter_mut() {
                        if values::redact_field(key, value, pattern, &rule.action, &is_named) && merges {
                            on_unnamed(key);
                        }
                    }
                }
                Matcher::Tokens(_) | Matcher::Message => (),
            }
        }
    }

    /// The rules for an input whose constant fields give this service to the messages that name none.
    pub fn for_input<'r>(&'r self, constant_service: Option<&'r str>) -> impl Redactor + 'r {
        InputRules { rules: self, constant_service }
    }
}

impl Redactor for Rules {
    fn message(&self, message: &mut Message) -> Result<(), &'static str> {
        // This also handles messages that were never unpacked from a line, and calls `CompiledRule::apply`.
        self.apply_to_unpacked(message, None, None)
    }

    fn stand_in(&self, message: &mut Message, stored_type: &str) -> Result<(), &'static str> {
        self.apply_to_unpacked(message, None, Some(stored_type))
    }

    fn tags(&self, tags: &mut Vec<(String, String)>) {
        self.apply_to_tags(tags, |name| warn_once(&self.merging_tag, name, MERGING_TAG));
    }

    fn covers_tag(&self, name: &str) -> bool {
        self.tag_rules().any(|compiled| matches!(&compiled.matcher, Matcher::Fields(key) if key.names_tag(name)))
    }

    fn note_label(&self, name: &str, value: &str) {
        let would_cover = |compiled: &CompiledRule| match &compiled.matcher {
            Matcher::Fields(key) => key.matches(name),
            Matcher::Payload(pattern) => values::is_searched(name, value) && pattern.is_match(value),
            Matcher::Tokens(_) | Matcher::Message => false,
        };
        // A series has no type, but it may be of the service that a rule is limited to.
        let mut rules = self.rules.iter().filter(|compiled| compiled.rule.r#type.is_none());
        if self.label_in_clear.get().is_none() && !PLAIN_LABELS.contains(&name) && rules.any(would_cover) {
            warn_once(&self.label_in_clear, name, LABEL_IN_CLEAR);
        }
    }

    fn is_by_field(&self) -> bool {
        true
    }

    /// The field for the service matters if a rule names that service. A file's path matters only if the file may be a
    /// rotation, and a rule names that rotation or its log.
    fn selects_by(&self, fields: &[(String, String)]) -> bool {
        let Origin { file, service, .. } =
            Origin::from_fields(fields.iter().map(|(key, value)| (key.as_str(), value.as_str())));
        let mut owners = self.rules.iter().filter_map(|compiled| compiled.rule.owner());
        owners.any(|owner| service == Some(owner) || file.is_some_and(|file| file.matters_to(owner)))
    }
}

/// Logs a warning about the tag with this key and keeps it in `slot`, unless that has one already.
fn warn_once(slot: &OnceLock<String>, key: &str, text: &str) {
    slot.get_or_init(|| {
        let key: String = key.chars().take(NAME_BYTES_MAX).collect();
        let warning = format!("privacy.rules: the tag {key:?} {text}");
        tracing::warn!("{warning}");
        warning
    });
}

/// See [`Rules::for_input`].
struct InputRules<'r> {
    rules: &'r Rules,
    constant_service: Option<&'r str>,
}

impl Redactor for InputRules<'_> {
    fn message(&self, message: &mut Message) -> Result<(), &'static str> {
        self.rules.apply_to_unpacked(message, self.constant_service, None)
    }

    fn stand_in(&self, message: &mut Message, stored_type: &str) -> Result<(), &'static str> {
        self.rules.apply_to_unpacked(message, self.constant_service, Some(stored_type))
    }

    fn tags(&self, tags: &mut Vec<(String, String)>) {
        self.rules.tags(tags);
    }

    fn covers_tag(&self, name: &str) -> bool {
        self.rules.covers_tag(name)
    }

    fn note_label(&self, name: &str, value: &str) {
        self.rules.note_label(name, value);
    }

    fn is_by_field(&self) -> bool {
        self.rules.is_by_field()
    }

    fn selects_by(&self, fields: &[(String, String)]) -> bool {
        self.rules.selects_by(fields)
    }
}

impl CompiledRule {
    fn new(rule: Rule, reach: Reach) -> CompiledRule {
        let matcher = match &rule.target {
            Target::Tokens(pattern) => Matcher::Tokens(FullMatch::new(pattern)),
            Target::Fields(pattern) => Matcher::Fields(Key::new(pattern)),
            Target::Payload(pattern) => Matcher::Payload(pattern.clone()),
            Target::Message => Matcher::Message,
        };
        CompiledRule { rule, matcher, reach }
    }

    /// Like [`CompiledRule::apply`], but leaves the `hashes` that other rules have made, so that a value has the same
    /// hash however many rules cover it.
    fn apply_sparing(
        &self,
        message: &mut Message,
        hashes: &BTreeSet<String>,
        is_named: IsNamed<'_>,
    ) -> Result<(), &'static str> {
        self.apply(message, is_named)?;
        if hashes.is_empty() || !matches!(self.rule.action, Action::Hash(_)) {
            return Ok(());
        }
        let twice = |hash| Some((self.rule.action.replacement(hash)?, hash));
        let originals: HashMap<String, &str> = hashes.iter().map(String::as_str).filter_map(twice).collect();
        for text in message.fields.iter_mut().map(|(_, value)| value).chain([&mut message.payload]) {
            let restore = |word: &str| {
                let start = word.as_ptr().addr() - text.as_ptr().addr();
                Some((start..start + word.len(), (*originals.get(word)?).to_owned()))
            };
            if let Some(restored) = copies::replaced(text, hash_words(text).filter_map(restore)) {
                *text = restored;
            }
        }
        Ok(())
    }

    /// Applies the rule to a message. An error is the reason why the message is rejected.
    fn apply(&self, message: &mut Message, is_named: IsNamed<'_>) -> Result<(), &'static str> {
        let CompiledRule { rule, matcher, .. } = self;
        match matcher {
            Matcher::Message => {
                if matches!(rule.action, Action::Drop) {
                    return Err(DROPPED);
                }
            }
            Matcher::Tokens(pattern) => {
                // `tokens` becomes the new list. `values` collects the covered tokens, whose copies are removed
                // afterwards.
                let mut tokens = Vec::with_capacity(message.tokens.len());
                let mut values = Vec::new();
                for mut token in std::mem::take(&mut message.tokens) {
                    unescape(&mut token)?;
                    if matches_within(pattern, &token, 0).map_err(|_| UNREADABLE)? {
                        tokens.extend(rule.action.replacement(&token));
                        values.push(token);
                    } else {
                        tokens.push(token);
                    }
                }
                message.tokens = tokens;
                values.extend(tokens_in_damaged(&message.payload, pattern)?);
                let found = CoveredValues { values, within: Within::Tokens, action: &rule.action };
                copies::redact(message, found).map_err(|_| UNREADABLE)?;
            }
            Matcher::Fields(key) => redact_fields(message, key, &rule.action)?,
            Matcher::Payload(pattern) => values::redact(message, pattern, &rule.action, is_named)?,
        }
        Ok(())
    }
}

/// Applies a field rule in three steps: to the fields whose keys match, to matching members of JSON inside any field or
/// the payload, and to the copies of the covered values in other texts.
fn redact_fields(message: &mut Message, key: &Key, action: &Action) -> Result<(), &'static str> {
    let mut values = rewrite(&mut message.fields, |name| key.matches(name), action);
    // Search the payload too: a line of JSON that has no message key becomes the payload as a whole.
    let fields = message.fields.iter_mut().map(|(name, value)| (name.as_str(), value));
    for (name, value) in fields.chain([("", &mut message.payload)]) {
        match nested::rewritten(name, value, &Inside { key, action }).map_err(|_| UNREADABLE)? {
            Some(rewritten) if rewritten.is_changed => *value = rewritten.text,
            Some(_) => (),
            // The text is not valid JSON. Its members are rewritten below with their copies, so that none is hashed
            // twice.
            None => {
                let members = members::covered(name, value, key).map_err(|_| UNREADABLE)?;
                values.extend(members.into_iter().map(|(_, value)| value.into_owned()));
            }
        }
    }
    copies::redact(message, CoveredValues { values, within: Within::Fields(key), action }).map_err(|_| UNREADABLE)
}

/// The tokens that match, if the payload is a broken message in Metlog's JSON format, with a list `tokens` of its own.
fn tokens_in_damaged(payload: &str, pattern: &FullMatch) -> Result<Vec<String>, &'static str> {
    if !payload.contains("\"tokens\"") || is_json(payload) {
        return Ok(Vec::new());
    }
    let lists =
        members::find(payload, |path| path.last().is_some_and(|key| key == "tokens")).map_err(|_| UNREADABLE)?;
    let strings = lists.iter().flat_map(|(_, list)| list.split('"'));
    Ok(strings.filter(|token| pattern.matches(token)).map(str::to_owned).collect())
}

/// A field rule applied inside a string that contains JSON.
struct Inside<'r> {
    key: &'r Key,
    action: &'r Action,
}

impl nested::Taken for Inside<'_> {
    /// For the field `body` with the text `{"user": {"email": 1}}`, `path` is `body.user.email`, `within` is
    /// `user.email`, and `name` is `email`. The bare name also counts, because within a string, fields cannot be
    /// distinguished from nested members.
    fn covers(&self, path: &str, within: &str, name: &str) -> bool {
        self.key.matches(path) || self.key.matches(within) || (!name.is_empty() && self.key.matches(name))
    }

    fn put(&self, value: &str) -> Option<String> {
        self.action.replacement(value)
    }
}

/// True if the text matches, or is JSON with a key or value that matches. `depth` counts the JSON strings around the
/// text.
fn matches_within(pattern: &FullMatch, text: &str, depth: usize) -> Result<bool, nested::Unreadable> {
    /// Collects the texts, so that the JSON reader's recursion is over before they are searched.
    struct Texts(RefCell<Vec<String>>);
    impl nested::Taken for Texts {
        fn covers(&self, _: &str, _: &str, _: &str) -> bool {
            false
        }
        fn put(&self, _: &str) -> Option<String> {
            None
        }
        fn inspect(&self, text: &str) {
            self.0.borrow_mut().push(text.to_owned());
        }
    }
    if pattern.matches(text) {
        return Ok(true);
    }
    let texts = Texts(RefCell::default());
    if nested::rewritten("", text, &texts)?.is_none() {
        return Ok(false);
    }
    if depth == JSON_IN_STRINGS_MAX {
        return Err(nested::Unreadable);
    }
    for inner in texts.0.take() {
        if matches_within(pattern, &inner, depth + 1)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A visitor that reads JSON without removing anything.
struct KeepAll;

impl nested::Taken for KeepAll {
    fn covers(&self, _: &str, _: &str, _: &str) -> bool {
        false
    }

    fn put(&self, _: &str) -> Option<String> {
        None
    }
}

/// True for a valid JSON object or array. The second parser is slower, but also accepts `NaN`.
fn is_json(text: &str) -> bool {
    nested::may_nest(text)
        && (serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
            || matches!(nested::rewritten("", text, &KeepAll), Ok(Some(_))))
}

/// Normalises the escape sequences in a JSON object or array. Such text is stored verbatim, so an escape sequence could
/// otherwise hide a match from a rule.
fn unescape(text: &mut String) -> Result<(), &'static str> {
    if text.contains('\\')
        && let Some(rewritten) = nested::rewritten("", text, &KeepAll).map_err(|_| UNREADABLE)?
    {
        *text = rewritten.text;
    }
    Ok(())
}

impl Action {
    /// The replacement for a covered string; `None` if the string is removed.
    fn replacement(&self, text: &str) -> Option<String> {
        match self {
            Action::Drop => None,
            Action::Mask(mask) => Some(mask.clone()),
            Action::Hash(key) => {
                let mut mac = Hmac::<Sha256>::new_from_slice(key).ok()?;
                mac.update(text.as_bytes());
                Some(hex::encode(&mac.finalize().into_bytes()[..HASH_BYTES]))
            }
        }
    }
}

/// The words of a text that may be hashes.
fn hash_words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_hexdigit()).filter(|word| word.len() == HASH_DIGITS)
}

/// The values of a message's fields, and its payload.
fn texts_of(message: &Message) -> impl Iterator<Item = &str> {
    message.fields.iter().map(|(_, value)| value.as_str()).chain([message.payload.as_str()])
}

/// Applies an action to the value of each matching key, and removes the pair if the action drops the value. Returns the
/// original values.
fn rewrite(pairs: &mut Vec<(String, String)>, matches: impl Fn(&str) -> bool, action: &Action) -> Vec<String> {
    let mut former = Vec::new();
    pairs.retain_mut(|(key, value)| {
        if !matches(key) {
            return true;
        }
        let replacement = action.replacement(value);
        former.push(std::mem::take(value));
        let Some(replacement) = replacement else { return false };
        *value = replacement;
        true
    });
    former
}

#[cfg(test)]
mod tests;
