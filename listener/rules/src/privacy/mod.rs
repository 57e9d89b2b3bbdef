//! Privacy rules: drop, hash or mask parts of a message before it is journaled, so that they never reach the disk.
//!
//! A rule *covers* the data that its target matches, in every form (`pattern` lists the keys that a field may have),
//! even inside values that are JSON text. A message nested too deeply to inspect is refused as a whole. Host names,
//! loggers, types and metric names are not fields, so no rule changes them.
//!
//! The submodules apply the rules to other places where covered data can appear: `copies` to the copies of a value,
//! which `finder` searches for, `pairs`, `markup` and `escaped` to keys in free text, `members` to broken JSON,
//! `entries` to JSON of names and values, `unpacked` to the parts of a line, `series` to tags, and `written` to the
//! fields that intake rules write. `values` applies a pattern to every value, `scan` applies the rules to log files
//! that a query reads, and `selection` says which messages a rule is for. `precheck` finds the rows that need none of
//! this, with the help of `prefilter` and `cache`.
//!
//! A message's payload, fields and tokens can all hold JSON, which `nested::rewritten` walks: a visitor
//! (`nested::Taken`) says which values are covered and what to put in their place, and the result is `None` if the text
//! is not a JSON object or array.
//!
//! An error of the type `&'static str` is the reason under which a refused message is counted.
mod cache;
mod copies;
mod entries;
mod escaped;
mod finder;
mod markup;
mod members;
mod pairs;
mod pattern;
mod precheck;
mod prefilter;
mod repeated;
mod scan;
mod selection;
mod series;
mod unpacked;
mod values;
mod written;

pub(crate) use copies::LINE_TYPE;
pub(crate) use written::{Former, Scope, Written};

use copies::{CoveredValues, Within};
use hmac::{Hmac, KeyInit, Mac};
use metlog_formats::metlog_json::nested;
use metlog_formats::{DROPPED, Redactor, SeriesInfo, UNREADABLE};
use metlog_model::privacy::{Found, may_change_message};
use metlog_model::wire::Message;
use pattern::{FullMatch, Key, KeyTest};
use precheck::Precheck;
use regex::Regex;
use selection::Reach;
use sha2::Sha256;
use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::HashSet;
use std::sync::OnceLock;
use values::Pattern;

/// How many times JSON may be wrapped in a string of other JSON, and still be searched.
const JSON_IN_STRINGS_MAX: usize = 8;
/// How many bytes of an HMAC are kept as the hash of a value.
const HASH_BYTES: usize = 16;
/// The number of hex digits in a hash.
const HASH_DIGITS: usize = 2 * HASH_BYTES;

/// One privacy rule, for the messages whose type and logger match. `None` matches all.
#[derive(Debug, Clone)]
pub struct Rule {
    /// Only messages of this type.
    pub r#type: Option<String>,
    /// Only the rows of this logger, and of the service with the same name. The part that the rule covers is also masked
    /// or hashed in the files that are named like rotations of the logger's log.
    pub logger: Option<String>,
    /// The same as `logger`, which is ignored if both are set.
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
    /// The value of each field (for a series, each tag) whose key matches in full, including anything nested in it.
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
pub struct Rules {
    rules: Vec<CompiledRule>,
    precheck: Precheck,
    /// See [`Rules::set_series_key`].
    series_key: OnceLock<Vec<u8>>,
}

/// Omits the key for series.
impl std::fmt::Debug for Rules {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Rules").field("rules", &self.rules).finish_non_exhaustive()
    }
}

/// A rule together with the matcher that was built for its target.
#[derive(Debug)]
struct CompiledRule {
    /// The rule's place among the compiled rules.
    index: usize,
    rule: Rule,
    matcher: Matcher,
    reach: Reach,
    /// See [`Rules::repeating`].
    is_repeated: bool,
}

/// Finds a rule's [`Target`]. Patterns for tokens and keys are rebuilt to match whole strings, so nothing slips by.
#[derive(Debug)]
enum Matcher {
    Tokens(FullMatch),
    Fields(Key),
    Payload(Pattern),
    Message,
}

impl Rules {
    /// Compiles the rules, which are applied in the given order.
    pub fn new(rules: Vec<Rule>) -> Rules {
        Rules { rules: selection::compile(&rules), precheck: Precheck::new(&rules), series_key: OnceLock::new() }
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

    /// The rules for an input whose constant fields give this service to the messages that name none.
    /// `series_key` replaces the key from [`Rules::set_series_key`].
    pub fn for_input<'r>(
        &'r self,
        constant_service: Option<&'r str>,
        series_key: Option<&'r [u8]>,
    ) -> impl Redactor + 'r {
        InputRules { rules: self, constant_service, series_key }
    }
}

/// The rules for an input without a constant service.
impl Redactor for Rules {
    fn message(&self, message: &mut Message) -> Result<(), &'static str> {
        self.for_input(None, None).message(message)
    }

    fn stand_in(&self, message: &mut Message, stored_type: &str) -> Result<Vec<Found>, &'static str> {
        self.for_input(None, None).stand_in(message, stored_type)
    }

    fn copies(&self, found: &[Found], shared: &mut Vec<(String, String)>) -> Result<(), &'static str> {
        self.cover_shared(found, shared).map_err(|_| UNREADABLE)
    }

    fn tags(&self, series: SeriesInfo<'_>, tags: &mut Vec<(String, String)>) {
        self.apply_to_series(series, None, None, tags);
    }

    fn may_drop(&self, r#type: &str, logger: &str) -> bool {
        self.precheck.may_drop(r#type, logger)
    }

    fn may_change_field(&self, key: &str, value: &str) -> bool {
        self.precheck_field(key, value)
    }

    fn may_change_token(&self, token: &str) -> bool {
        self.precheck_token(token)
    }

    fn may_change_series(&self, code: u8, encoded: &[u8], check: &mut dyn FnMut() -> bool) -> bool {
        self.precheck.series_verdicts.check(code, encoded, check)
    }
}

/// See [`Rules::for_input`].
struct InputRules<'r> {
    rules: &'r Rules,
    constant_service: Option<&'r str>,
    series_key: Option<&'r [u8]>,
}

impl InputRules<'_> {
    fn apply(&self, message: &mut Message, stored_type: Option<&str>) -> Result<Vec<Found>, &'static str> {
        let texts = [&message.r#type, &message.logger, &message.payload].map(String::as_str);
        let fields = message.fields.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        if !may_change_message(self, texts, message.tokens.iter().map(String::as_str), fields) {
            return Ok(Vec::new());
        }
        // This also handles messages that were never unpacked from a line, and calls `CompiledRule::apply`.
        self.rules.apply_to_unpacked(message, self.constant_service, stored_type)
    }
}

impl Redactor for InputRules<'_> {
    fn message(&self, message: &mut Message) -> Result<(), &'static str> {
        self.apply(message, None).map(drop)
    }

    fn stand_in(&self, message: &mut Message, stored_type: &str) -> Result<Vec<Found>, &'static str> {
        self.apply(message, Some(stored_type))
    }

    fn copies(&self, found: &[Found], shared: &mut Vec<(String, String)>) -> Result<(), &'static str> {
        self.rules.copies(found, shared)
    }

    fn tags(&self, series: SeriesInfo<'_>, tags: &mut Vec<(String, String)>) {
        self.rules.apply_to_series(series, self.constant_service, self.series_key, tags);
    }

    fn may_drop(&self, r#type: &str, logger: &str) -> bool {
        self.rules.may_drop(r#type, logger) || self.constant_service.is_some_and(|it| self.rules.may_drop(r#type, it))
    }

    fn may_change_field(&self, key: &str, value: &str) -> bool {
        self.rules.may_change_field(key, value)
    }

    fn may_change_token(&self, token: &str) -> bool {
        self.rules.may_change_token(token)
    }

    fn may_change_series(&self, code: u8, encoded: &[u8], check: &mut dyn FnMut() -> bool) -> bool {
        self.rules.may_change_series(code, encoded, check)
    }
}

/// The hashes that rules have put into one message.
type Hashes = RefCell<HashSet<String>>;

/// A rule's action within one message.
#[derive(Clone, Copy)]
struct Replacer<'r> {
    action: &'r Action,
    hashes: &'r Hashes,
    /// Whether a field rule replaces the whole value of the field with this key. Other rules leave such a value to that
    /// rule, whose hash would otherwise be the hash of their mask.
    is_named: KeyTest<'r>,
    /// Whether another listener has applied the rule already, so that the message has its hashes.
    is_repeated: bool,
}

impl<'r> Replacer<'r> {
    /// The action for a message in which no field is left to another rule.
    fn new(action: &'r Action, hashes: &'r Hashes) -> Replacer<'r> {
        Replacer { action, hashes, is_named: &|_| false, is_repeated: false }
    }

    /// The replacement for a covered string; `None` if the string is removed. A hash is not hashed again, so that a
    /// value has the same hash however many rules cover it, as those for `email` and `user.email` both do.
    fn replacement(self, text: &str) -> Option<String> {
        if !matches!(self.action, Action::Hash(_)) {
            return self.action.replacement(text);
        }
        if self.is_repeated && repeated::is_hash(text) {
            self.hashes.borrow_mut().insert(text.to_owned());
        }
        if self.hashes.borrow().contains(text) {
            return Some(text.to_owned());
        }
        let hash = self.action.replacement(text)?;
        self.hashes.borrow_mut().insert(hash.clone());
        Some(hash)
    }
}

impl CompiledRule {
    fn new(index: usize, rule: Rule, reach: Reach) -> CompiledRule {
        let matcher = match &rule.target {
            Target::Tokens(pattern) => Matcher::Tokens(FullMatch::new(pattern)),
            Target::Fields(pattern) => Matcher::Fields(Key::new(pattern)),
            Target::Payload(pattern) => Matcher::Payload(Pattern::new(pattern)),
            Target::Message => Matcher::Message,
        };
        CompiledRule { index, rule, matcher, reach, is_repeated: false }
    }

    /// Applies the rule to a message. Returns the values that a field rule has found, or the reason why the message is
    /// rejected.
    fn apply(&self, message: &mut Message, replacer: Replacer<'_>) -> Result<Vec<String>, &'static str> {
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
                        tokens.extend(replacer.replacement(&token));
                        values.push(token);
                    } else {
                        tokens.push(token);
                    }
                }
                message.tokens = tokens;
                values.extend(tokens_in_damaged(&message.payload, pattern)?);
                let found = CoveredValues { values, within: Within::Tokens, replacer };
                copies::redact(message, found).map_err(|_| UNREADABLE)?;
            }
            Matcher::Fields(key) => return redact_fields(message, key, replacer),
            Matcher::Payload(pattern) => values::redact(message, pattern, replacer)?,
        }
        Ok(Vec::new())
    }
}

/// Applies a field rule in three steps: to the fields whose keys match, to matching members of JSON inside any text,
/// and to the pairs and the copies of all covered values. Returns the values that it has searched for.
fn redact_fields(message: &mut Message, key: &Key, replacer: Replacer<'_>) -> Result<Vec<String>, &'static str> {
    let inside = Inside::new(key, replacer);
    let of_entries = entries::covered_fields(&message.fields, &|name| key.matches(name));
    inside.values.replace(rewrite(
        &mut message.fields,
        |name| key.matches(name) || of_entries.contains(name),
        replacer,
    ));

    let fields = message.fields.iter_mut().map(|(name, value)| (name.as_str(), value));
    let without_key = message.tokens.iter_mut().chain([&mut message.payload]).map(|text| ("", text));
    for (name, text) in fields.chain(without_key) {
        if let Some(rewritten) = inside.search(name, text, 0).map_err(|_| UNREADABLE)? {
            *text = rewritten;
        }
    }

    let found = CoveredValues { values: inside.values.take(), within: Within::Fields(key), replacer };
    copies::redact(message, found).map_err(|_| UNREADABLE)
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

/// A field rule applied inside a text.
struct Inside<'r> {
    key: &'r Key,
    replacer: Replacer<'r>,
    /// The covered values so far.
    values: RefCell<Vec<String>>,
}

impl<'r> Inside<'r> {
    fn new(key: &'r Key, replacer: Replacer<'r>) -> Inside<'r> {
        Inside { key, replacer, values: RefCell::default() }
    }

    /// Notes the values with a covered key in the text of a field, at any depth. Returns the rewritten text if it is
    /// JSON with such members. Any other value is replaced later with its copies, so that none is hashed twice. `depth`
    /// counts the JSON strings around the text.
    fn search(&self, field: &str, text: &str, depth: usize) -> Result<Option<String>, nested::Unreadable> {
        let Some(json) = nested::rewritten(field, text, self)? else {
            let places = copies::keyed_in(field, text, self.key)?;
            // An empty value has no copies, and still shows that the key must be searched for.
            let values =
                places.into_iter().map(|(at, value)| if pairs::is_prose(text, at) { "".into() } else { value });
            self.values.borrow_mut().extend(values.map(Cow::into_owned));
            return Ok(None);
        };
        if depth == JSON_IN_STRINGS_MAX {
            return Err(nested::Unreadable);
        }

        let entries = entries::covered(text, &|name| self.key.matches(name));
        self.values.borrow_mut().extend(entries.into_iter().map(|(_, value)| value.into_owned()));
        for (_, string) in copies::strings_in(&json.text) {
            self.search("", &string, depth + 1)?;
        }
        Ok(json.is_changed.then_some(json.text))
    }
}

impl nested::Taken for Inside<'_> {
    /// For the field `body` with the text `{"user": {"email": 1}}`, `path` is `body.user.email`, `within` is
    /// `user.email`, and `name` is `email`. The bare name also counts, because within a string, fields cannot be
    /// distinguished from nested members.
    fn covers(&self, path: &str, within: &str, name: &str) -> bool {
        self.key.matches(path) || self.key.matches(within) || (!name.is_empty() && self.key.matches(name))
    }

    fn put(&self, value: &str) -> Option<String> {
        self.values.borrow_mut().push(value.to_owned());
        self.replacer.replacement(value)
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
            Action::Hash(key) => keyed_hash(key, text),
        }
    }
}

/// The first [`HASH_BYTES`] of a text's HMAC-SHA256, in hex digits.
fn keyed_hash(key: &[u8], text: &str) -> Option<String> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).ok()?;
    mac.update(text.as_bytes());
    Some(hex::encode(&mac.finalize().into_bytes()[..HASH_BYTES]))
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
fn rewrite(pairs: &mut Vec<(String, String)>, matches: impl Fn(&str) -> bool, replacer: Replacer<'_>) -> Vec<String> {
    let mut former = Vec::new();
    pairs.retain_mut(|(key, value)| {
        if !matches(key) {
            return true;
        }
        let replacement = replacer.replacement(value);
        former.push(std::mem::take(value));
        let Some(replacement) = replacement else { return false };
        *value = replacement;
        true
    });
    former
}

#[cfg(test)]
mod tests;
