//! Applies privacy rules in a scan of log files, which returns only some parts of each message: the *wanted* parts.
//!
//! Rewriting a message costs several times as much as parsing its line. So a [`Screen`] first checks whether the rules
//! could change a wanted part, or refuse the message. With a rule that masks `client`, a count by `status` then needs
//! no rewriting, unless a status contains the client's address.
//!
//! A record is a parsed line, and its *texts* are its payload and the values of its fields. A rule changes the texts
//! that it covers, and may also change a copy of a covered value in another text. A text is *plain* if it holds no
//! JSON, whole or broken.
//!
//! **Invariant.** The screen *passes* a record only if the rules leave its wanted parts as they are. The screen
//! predicts only how the rules treat plain texts, and leaves every other record to the rules themselves.
use super::finder::forms;
use super::pairs::{has_separator, pairs_in, without_framing};
use super::selection::Origin;
use super::{Action, CompiledRule, KeepAll, Matcher, Rules, entries, members};
use metlog_formats::metlog_json::nested;
use metlog_logs::files::{Redact, Redaction, WantedParts};
use metlog_logs::parse::unpacked::{LIST_FIELD, ORIGINAL_FIELD, fields_within};
use metlog_logs::record::Record;
use metlog_model::privacy::may_change_message;
use std::cell::Cell;

/// A set of a record's texts: one bit for each field by its index, and [`PAYLOAD`]. For example, `0b101` is the first
/// and the third field.
type TextSet = u64;
/// A set has bits for this many fields. The last bit stands for the payload.
const FIELDS_MAX: usize = 63;
const PAYLOAD: TextSet = 1 << FIELDS_MAX;
/// The most values that one rule may cover in a record that passes. The screen searches for each value separately.
const VALUES_MAX: usize = 3;
/// Under a longer key, the path into a nested value could exceed its limit.
const KEY_BYTES_MAX: usize = 1_024;
/// How many sequences of keys a screen remembers.
const SHAPES_MAX: usize = 32;

impl Rules {
    /// False if the rules leave the message of this record as it is.
    pub fn may_change_record(&self, record: &Record) -> bool {
        let tokens = record.tokens.iter().map(String::as_str);
        may_change_message(
            self,
            [&record.r#type, &record.logger, &record.payload].map(String::as_str),
            tokens,
            record.fields.iter(),
        )
    }
}

impl Redaction for Rules {
    fn start<'r>(&'r self, wanted: &'r WantedParts) -> Redact<'r> {
        let mut screen = Screen::new(self, wanted);
        Box::new(move |record| {
            if screen.passes(record) || !self.may_change_record(record) {
                return Ok(None);
            }
            let mut message = record.to_message();
            self.apply_to_unpacked(&mut message, None, None)?;
            Ok(Some(message))
        })
    }
}

/// A sequence of field keys, and what follows from those keys alone. The lines of a log mostly share a few shapes.
struct Shape {
    keys: Vec<String>,
    /// The texts that the scan returns.
    wanted: TextSet,
    /// For each rule, the fields that it names.
    covered: Vec<TextSet>,
    /// Whether such a record always needs the rules themselves.
    needs_rules: bool,
}

impl Shape {
    fn new(record: &Record, rules: &Rules, wanted: &WantedParts) -> Shape {
        let keys = Vec::from_iter(record.fields.iter().map(|(key, _)| key.to_owned()));
        // The set of the fields whose keys pass a test.
        let fields_where = |test: &dyn Fn(&String) -> bool| {
            keys.iter().enumerate().map(|(at, key)| TextSet::from(test(key)) << at).sum::<TextSet>()
        };
        let covered = Vec::from_iter(rules.rules.iter().map(|compiled| match &compiled.matcher {
            Matcher::Fields(pattern) => fields_where(&|key| pattern.matches(key)),
            _ => 0,
        }));
        let wanted_fields = fields_where(&|key| is_wanted(key, wanted));
        // The screen cannot predict the rules for an item of a list (`LIST_FIELD`), or for a message that keeps the
        // line from which its payload was taken (`ORIGINAL_FIELD`), or for a key that is a field's value.
        let needs_rules = keys.iter().any(|key| {
            key == LIST_FIELD
                || key == ORIGINAL_FIELD
                || key.len() > KEY_BYTES_MAX
                || entries::item_named_by(key).is_some()
        });
        Shape { wanted: wanted_fields | payload_if(wanted.payload), covered, needs_rules, keys }
    }

    /// Whether the record has exactly this shape's keys, in the same order.
    fn fits(&self, record: &Record) -> bool {
        self.keys.len() == record.fields.len()
            && self.keys.iter().zip(record.fields.iter()).all(|(own, (key, _))| own == key)
    }
}

/// Finds the records whose wanted parts the rules cannot change.
struct Screen<'r> {
    rules: &'r Rules,
    wanted: &'r WantedParts,
    shapes: Vec<Shape>,
    /// Whether a mask could turn a plain text into JSON, or make a pair.
    mask_has_syntax: bool,
}

impl<'r> Screen<'r> {
    fn new(rules: &'r Rules, wanted: &'r WantedParts) -> Screen<'r> {
        let mask_has_syntax = rules.rules.iter().any(|compiled| match &compiled.rule.action {
            Action::Mask(mask) => has_json_chars(without_brackets(mask)) || has_separator(mask),
            Action::Drop | Action::Hash(_) => false,
        });
        Screen { rules, wanted, shapes: Vec::new(), mask_has_syntax }
    }

    /// The index of the record's shape, which is added if it is new.
    fn find_shape(&mut self, record: &Record) -> usize {
        if let Some(at) = self.shapes.iter().position(|shape| shape.fits(record)) {
            return at;
        }
        self.shapes.truncate(SHAPES_MAX - 1);
        self.shapes.push(Shape::new(record, self.rules, self.wanted));
        self.shapes.len() - 1
    }

    /// True if the rules cannot change the record's wanted parts, so that the record needs no rewriting.
    fn passes(&mut self, record: &Record) -> bool {
        if self.mask_has_syntax || record.fields.len() > FIELDS_MAX {
            return false;
        }
        let at = self.find_shape(record);
        let shape = &self.shapes[at];
        if shape.needs_rules {
            return false;
        }
        // Pair each rule that may apply with the fields that it names.
        let rules = self.rules.rules.iter().zip(&shape.covered);
        let mut rules_in_reverse = rules.rev().filter(|(compiled, _)| may_apply(compiled, record)).peekable();
        if rules_in_reverse.peek().is_none() {
            return true;
        }
        // Give up unless all texts with quotes or brackets are plain. Even then, a change could turn one into JSON.
        let Some(with_json_chars) = texts_with_json_chars(record) else { return false };
        // A rule sees what the earlier rules have left, so the texts that it takes values from must stay unchanged too.
        // The rules are checked from the last to the first, and each adds such texts for the rules before it.
        let mut must_not_change = shape.wanted;
        // The payload may be the source that fields were parsed from. Those fields change with the payload.
        let wants_fields = shape.wanted & !PAYLOAD != 0;
        let may_be_source = wants_fields && (with_json_chars & PAYLOAD != 0 || ends_with_pair(&record.payload));
        let source = payload_if(may_be_source);
        let mut changes_source = false;
        while let Some((compiled, &covered)) = rules_in_reverse.next() {
            let Some(changed) = changed_texts(compiled, covered, record, must_not_change | source) else {
                return false;
            };
            if changed & must_not_change != 0 {
                return false;
            }
            changes_source |= changed & source != 0;
            // The prediction for this rule holds only if the earlier rules leave alone the texts that this rule takes
            // values from, and the texts that could become JSON or get a pair.
            must_not_change |= with_json_chars | covered | payload_if(matches!(compiled.matcher, Matcher::Payload(_)));
            if matches!(compiled.matcher, Matcher::Fields(_)) && rules_in_reverse.peek().is_some() {
                let with_separators = texts_in(record, all_texts(record)).filter(|(_, text)| has_separator(text));
                must_not_change |= with_separators.map(|(bit, _)| bit).sum::<TextSet>();
            }
        }
        // A change of the source matters only if a wanted field was parsed from the source.
        !(changes_source && self.has_wanted_field(&record.payload))
    }

    /// Whether a wanted field may have been parsed from this payload.
    fn has_wanted_field(&self, payload: &str) -> bool {
        payload.contains(['"', '=']) && fields_within(payload).iter().any(|(key, _)| is_wanted(key, self.wanted))
    }
}

fn all_texts(record: &Record) -> TextSet {
    ((1 << record.fields.len()) - 1) | PAYLOAD
}

/// The set that has only the payload if `condition` holds, and otherwise the empty set.
fn payload_if(condition: bool) -> TextSet {
    if condition { PAYLOAD } else { 0 }
}

/// Turns a mask such as `[redacted]` into `redacted`.
fn without_brackets(mask: &str) -> &str {
    mask.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(mask)
}

/// Whether the scan returns the field with this key. Without a list of keys, the scan returns all fields.
fn is_wanted(key: &String, wanted: &WantedParts) -> bool {
    wanted.keys.as_ref().is_none_or(|keys| keys.contains(key))
}

/// Whether the last word of the first line has a `=`. Without that, a text that has no quotes is not logfmt.
fn ends_with_pair(text: &str) -> bool {
    let first_line = text.lines().next().unwrap_or_default().trim_ascii_end();
    first_line.bytes().rev().take_while(|byte| !matches!(byte, b' ' | b'\t')).any(|byte| byte == b'=')
}

/// False if the rule is for other messages. Broken JSON may have been meant as any message.
fn may_apply(compiled: &CompiledRule, record: &Record) -> bool {
    let origin =
        if compiled.rule.owner().is_some() { Origin::from_fields(record.fields.iter()) } else { Origin::default() };
    compiled.applies_to(&record.r#type, &record.logger, origin) || record.payload.contains('{')
}

/// Whether a text has a quote or an opening bracket, without which it holds no JSON, whole or broken.
#[inline]
fn has_json_chars(text: &str) -> bool {
    // Branch-free, so that the compiler vectorises the loop.
    text.bytes().fold(false, |found, byte| found | (byte == b'"') | (byte == b'\'') | (byte == b'{') | (byte == b'['))
}

/// The record's texts for which [`has_json_chars`] holds. Returns `None` if one of them holds JSON.
fn texts_with_json_chars(record: &Record) -> Option<TextSet> {
    let mut with_json_chars = 0;
    for (at, (_, value)) in record.fields.iter().enumerate() {
        with_json_chars |= TextSet::from(has_json_chars(value)) << at;
    }
    with_json_chars |= payload_if(has_json_chars(&record.payload));
    texts_in(record, with_json_chars).all(|(_, text)| is_plain(text)).then_some(with_json_chars)
}

/// Whether a text is no JSON, and has no member of broken JSON either.
fn is_plain(text: &str) -> bool {
    let has_member = Cell::new(false);
    // `find` calls the closure for each member. No value is wanted, so the closure only notes the call.
    let searched = members::find(text, |_| {
        has_member.set(true);
        false
    });
    searched.is_ok() && !has_member.get() && nested::rewritten("", text, &KeepAll) == Ok(None)
}

/// Each of the texts in a set, with its bit.
fn texts_in(record: &Record, mut set: TextSet) -> impl Iterator<Item = (TextSet, &str)> {
    std::iter::from_fn(move || {
        if set == 0 {
            return None;
        }
        let at = set.trailing_zeros() as usize;
        // Clear the lowest bit.
        set &= set - 1;
        let text = if at == FIELDS_MAX { record.payload.as_str() } else { record.fields.iter().nth(at)?.1 };
        Some((1 << at, text))
    })
}

/// Predicts which texts a rule may change, in a record of plain texts. `covered` are the fields that the rule names.
/// Copies of the covered values are looked for only in the `examined` texts. Returns `None` if the rule may do more,
/// such as refuse the message.
fn changed_texts(compiled: &CompiledRule, covered: TextSet, record: &Record, examined: TextSet) -> Option<TextSet> {
    // The set of the examined texts that contain a value.
    let with_copies = |value: &str| -> TextSet {
        let has_copy = |text: &str| text.len() >= value.len() && forms(value).any(|form| text.contains(&*form));
        texts_in(record, examined).filter(|(_, text)| !value.is_empty() && has_copy(text)).map(|(bit, _)| bit).sum()
    };
    let with_copies = |value: &str| {
        let bare = without_framing(value);
        with_copies(value) | if bare.len() < value.len() { with_copies(bare) } else { 0 }
    };
    let mut changed = covered;
    match &compiled.matcher {
        Matcher::Message if matches!(compiled.rule.action, Action::Drop) => return None,
        Matcher::Tokens(_) | Matcher::Fields(_) | Matcher::Payload(_) if !record.tokens.is_empty() => return None,
        Matcher::Message | Matcher::Tokens(_) => (),
        Matcher::Fields(_) if covered.count_ones() as usize > VALUES_MAX => return None,
        Matcher::Fields(key) => {
            for (_, value) in texts_in(record, covered) {
                changed |= with_copies(value);
            }
            // The value of a pair with a covered key may have copies too.
            let mut texts = record.fields.iter().map(|(_, value)| value).chain([record.payload.as_str()]);
            if texts.any(|text| !pairs_in(text, &|name| key.matches(name)).is_empty()) {
                return None;
            }
        }
        Matcher::Payload(pattern) => {
            for (bit, text) in texts_in(record, examined & !PAYLOAD) {
                if pattern.is_match(text) {
                    changed |= bit;
                }
            }
            for (at, found) in pattern.find_iter(&record.payload).enumerate() {
                if at == VALUES_MAX {
                    return None;
                }
                changed |= PAYLOAD | with_copies(found.as_str());
            }
        }
    }
    Some(changed)
}
