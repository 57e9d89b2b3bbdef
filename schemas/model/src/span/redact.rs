//! Privacy rules for spans of every format. Rules see a span as a message of type `span`, with its service as the
//! logger, and its attributes and free-form texts as fields.
//!
//! The rules check the attributes of spans, resources, scopes, events and links. A nested value is checked as the JSON
//! that SQL shows, and an attribute that a rule changes becomes a string.
//!
//! Free-form text means the span name, the status message, event names and trace states. The texts and the attributes
//! of a span, its events and its links are checked together, because libraries repeat values in them: the status
//! message of a failed span is usually its `exception.message`, and a span name may contain an ID.
//!
//! A span is redacted in two passes. `SpanRules::begin` shows all of the span's parts to the rules, and remembers the
//! results. The caller then walks the span, and calls `value` or `field` for each attribute and `text` for each
//! free-form text. `SpanRules::span` does both passes for a span in OTLP.
use super::proto::{AnyValue, KeyValue, Resource, TracesData, any_value};
use super::{Value, probability_of_trace_state, text};
use crate::privacy::{Found, Redactor, TEXT_KEY, UNREADABLE};
use crate::wire::Message;
use prost::Message as _;
use std::borrow::Cow;
use std::collections::HashMap;

/// The message type under which rules see a span.
pub const TYPE: &str = "span";

/// What to do with an attribute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Keep the attribute unchanged.
    Keep,
    /// Replace the attribute's value with this string.
    Replace(String),
    /// Remove the attribute.
    Drop,
}

/// The fields that the rules have changed, by key and original value, each with its redacted value or `None` if the rules
/// remove the field.
type RedactedValues = HashMap<String, HashMap<String, Option<String>>>;

/// Applies the rules to all fields of a message at once. Returns each original field in order, with its redacted value,
/// or `None` if the field was removed. The covered values are added to `found`.
///
/// # Errors
/// Why the whole message must be refused.
pub fn redact_fields(
    rules: &dyn Redactor,
    mut message: Message,
    stored_type: &str,
    found: &mut Vec<Found>,
) -> Result<impl Iterator<Item = ((String, String), Option<String>)> + use<>, &'static str> {
    let original = message.fields.clone();
    found.extend(rules.stand_in(&mut message, stored_type)?);
    // Rules keep the order of fields, and remove either all fields with a given key or none.
    let mut redacted = message.fields.into_iter().peekable();
    Ok(original.into_iter().map(move |field| {
        let (original_key, _) = &field;
        let value = redacted.next_if(|(key, _)| key == original_key).map(|(_, value)| value);
        (field, value)
    }))
}

/// Whether rules spare a member of a trace state. Counts of spans depend on the member with the sampling probability,
/// and its threshold may look like a card's number.
fn is_spared(member: &str) -> bool {
    member.is_empty() || probability_of_trace_state(member).is_some()
}

/// The members of a trace state that the rules see.
pub fn trace_state_members(state: &str) -> impl Iterator<Item = &str> {
    state.split(',').filter(|member| !is_spared(member))
}

/// Applies `redact` to each of the [`trace_state_members`].
///
/// # Errors
/// The first error of `redact`.
pub fn redact_trace_state(
    state: &str,
    mut redact: impl FnMut(&str) -> Result<String, &'static str>,
) -> Result<String, &'static str> {
    let mut members = Vec::new();
    for member in state.split(',') {
        members.push(if is_spared(member) { member.to_owned() } else { redact(member)? });
    }
    Ok(members.join(","))
}

/// Applies privacy rules to the spans of one service.
pub struct SpanRules<'r> {
    rules: &'r dyn Redactor,
    /// The template of the messages that the rules see, with only the type and the logger set.
    message: Message,
    /// The changes to the current span's attributes and texts.
    redacted: RedactedValues,
    /// The attributes of the current resource and scope that the rules have changed, as they were sent. A span may have
    /// copies of their values.
    covered_shared: Vec<(String, String)>,
    /// The values that the rules have found so far. The resource and the scope may have copies of them.
    found: Vec<Found>,
}

impl std::fmt::Debug for SpanRules<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SpanRules").field("service", &self.message.logger).finish_non_exhaustive()
    }
}

impl<'r> SpanRules<'r> {
    /// Creates the rules for a service's spans.
    pub fn new(rules: &'r dyn Redactor, service: &str) -> SpanRules<'r> {
        let message = Message { r#type: TYPE.to_owned(), logger: service.to_owned(), ..Message::default() };
        SpanRules { rules, message, redacted: RedactedValues::new(), covered_shared: Vec::new(), found: Vec::new() }
    }

    /// Starts a span. `texts` are its free-form texts, and `attributes` are the span's own attributes, together with
    /// those of its events and links.
    ///
    /// # Errors
    /// Why the whole span must be refused.
    pub fn begin<'t, 'a>(
        &mut self,
        texts: impl Iterator<Item = &'t str>,
        attributes: impl Iterator<Item = (&'a str, Value<'a>)>,
    ) -> Result<(), &'static str> {
        let fields = attributes.map(|(key, value)| Ok((key.to_owned(), text_of(value)?)));
        self.begin_with(texts, fields.collect::<Result<_, &'static str>>()?)
    }

    /// Applies the rules to all of a span's texts and attributes, and remembers the changes.
    fn begin_with<'t>(
        &mut self,
        texts: impl Iterator<Item = &'t str>,
        mut fields: Vec<(String, String)>,
    ) -> Result<(), &'static str> {
        fields.extend(texts.map(|text| (TEXT_KEY.to_owned(), text.to_owned())));
        fields.extend_from_slice(&self.covered_shared);
        let message = Message { fields, ..self.message.clone() };
        self.redacted.clear();
        for ((key, sent), redacted) in redact_fields(self.rules, message, TYPE, &mut self.found)? {
            if redacted.as_ref() != Some(&sent) {
                self.redacted.entry(key).or_default().insert(sent, redacted);
            }
        }
        Ok(())
    }

    /// Redacts the attributes of a resource or a scope in place, and remembers those that the rules change.
    fn shared_attributes(&mut self, attributes: &mut Vec<KeyValue>) -> Result<(), &'static str> {
        let fields = attributes.iter().map(|pair| Ok((pair.key.clone(), text_of_pair(pair)?.into_owned())));
        let begun =
            fields.collect::<Result<_, &'static str>>().and_then(|fields| self.begin_with(std::iter::empty(), fields));
        if begun.is_err() {
            attributes.clear();
            return begun;
        }

        let changed = self.redacted.iter().flat_map(|(key, values)| values.keys().map(move |sent| (key, sent)));
        self.covered_shared = changed.map(|(key, sent)| (key.clone(), sent.clone())).collect();
        self.attributes(attributes)
    }

    /// Redacts the attributes of a resource or a scope once more, for copies of the values that the rules have found
    /// since the first `known` ones. If that fails, the attributes are removed.
    fn shared_copies(&self, attributes: &mut Vec<KeyValue>, known: usize) {
        let found = &self.found[known..];
        if found.is_empty() {
            return;
        }
        let mut rewrite = || -> Result<(), &'static str> {
            let fields = attributes.iter().map(|pair| Ok((pair.key.clone(), text_of_pair(pair)?.into_owned())));
            let before = fields.collect::<Result<Vec<_>, &'static str>>()?;
            let mut after = before.clone();
            self.rules.copies(found, &mut after)?;

            for ((pair, before), after) in attributes.iter_mut().zip(before).zip(after) {
                if after != before {
                    pair.value = Some(AnyValue { value: Some(any_value::Value::StringValue(after.1)) });
                }
            }
            Ok(())
        };
        if rewrite().is_err() {
            attributes.clear();
        }
    }

    /// Decides what to do with an attribute, given its value as text.
    ///
    /// # Errors
    /// Why the whole span must be refused.
    pub fn field(&mut self, key: &str, value: &str) -> Result<Change, &'static str> {
        let redacted = match self.redacted.get(key).and_then(|values| values.get(value)) {
            Some(redacted) => redacted.clone(),
            None if !self.rules.may_change_field(key, value) => return Ok(Change::Keep),
            // This may be an attribute that `begin` has not seen, such as an extra, so it is shown to the rules alone.
            None => {
                let mut message = Message { fields: vec![(key.to_owned(), value.to_owned())], ..self.message.clone() };
                self.rules.stand_in(&mut message, TYPE)?;
                message.fields.pop().map(|(_, text)| text)
            }
        };
        Ok(match redacted {
            None => Change::Drop,
            Some(text) if text == value => Change::Keep,
            Some(text) => Change::Replace(text),
        })
    }

    /// Decides what to do with an attribute.
    ///
    /// # Errors
    /// Why the whole span must be refused.
    pub fn value(&mut self, key: &str, value: Value<'_>) -> Result<Change, &'static str> {
        self.field(key, &text_of(value)?)
    }

    /// Returns a redacted copy of free-form text.
    ///
    /// # Errors
    /// Why the whole span must be refused.
    pub fn text(&mut self, text: &str) -> Result<String, &'static str> {
        Ok(match self.field(TEXT_KEY, text)? {
            Change::Keep => text.to_owned(),
            Change::Replace(redacted) => redacted,
            Change::Drop => String::new(),
        })
    }

    /// Redacts attributes in place. An attribute on which the rules fail is removed, and the rest are still redacted.
    ///
    /// # Errors
    /// Why the whole span must be refused.
    pub fn attributes(&mut self, attributes: &mut Vec<KeyValue>) -> Result<(), &'static str> {
        let mut refusal = None;
        attributes.retain_mut(|pair| match self.redact_pair(pair) {
            Ok(is_kept) => is_kept,
            Err(reason) => {
                refusal = Some(reason);
                false
            }
        });
        refusal.map_or(Ok(()), Err)
    }

    /// Redacts one attribute in place. Returns false if the attribute must be removed.
    fn redact_pair(&mut self, pair: &mut KeyValue) -> Result<bool, &'static str> {
        match self.field(&pair.key, &text_of_pair(pair)?)? {
            Change::Keep => Ok(true),
            Change::Drop => Ok(false),
            Change::Replace(text) => {
                pair.value = Some(AnyValue { value: Some(any_value::Value::StringValue(text)) });
                Ok(true)
            }
        }
    }
}

/// A value as the text that the rules see. Fails if a nested value is invalid.
fn text_of(value: Value<'_>) -> Result<String, &'static str> {
    let mut text = Vec::new();
    text::write_value(value, &mut text).ok_or(UNREADABLE)?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// An OTLP attribute's value as the text that the rules see; empty if there is no value.
fn text_of_pair(pair: &KeyValue) -> Result<Cow<'_, str>, &'static str> {
    use any_value::Value as Any;
    let Some(value) = &pair.value else { return Ok(Cow::Borrowed("")) };
    let text = match &value.value {
        None => return Ok(Cow::Borrowed("")),
        Some(Any::StringValue(text)) => return Ok(Cow::Borrowed(text)),
        Some(Any::BoolValue(value)) => text_of(Value::Bool(*value)),
        Some(Any::IntValue(number)) => text_of(Value::Int(*number)),
        Some(Any::DoubleValue(number)) => text_of(Value::Double(*number)),
        Some(Any::BytesValue(bytes)) => text_of(Value::Bytes(bytes)),
        Some(Any::ArrayValue(_) | Any::KvlistValue(_)) => text_of(Value::Nested(&value.encode_to_vec())),
    };
    text.map(Cow::Owned)
}

/// A resource's first `service.name` that is a string.
fn service_name(resource: &Resource) -> Option<&str> {
    resource.attributes.iter().filter(|pair| pair.key == "service.name").find_map(|pair| match &pair.value {
        Some(AnyValue { value: Some(any_value::Value::StringValue(text)) }) => Some(text.as_str()),
        _ => None,
    })
}

/// Applies the rules to traces. Refused spans are removed, and each is returned as its reason with the count 1.
pub fn traces(rules: &dyn Redactor, data: &mut TracesData) -> Vec<(&'static str, u64)> {
    let mut rejected = Vec::new();
    for resource_spans in &mut data.resource_spans {
        let service = resource_spans.resource.as_ref().and_then(service_name);
        let mut span_rules = SpanRules::new(rules, service.unwrap_or_default());
        let resource_result = match &mut resource_spans.resource {
            Some(resource) => span_rules.shared_attributes(&mut resource.attributes),
            None => Ok(()),
        };
        let covered_in_resource = span_rules.covered_shared.clone();
        let found_in_resource = span_rules.found.len();
        for scope_spans in &mut resource_spans.scope_spans {
            let found_before = span_rules.found.len();
            span_rules.covered_shared.clone_from(&covered_in_resource);
            let scope_result = match &mut scope_spans.scope {
                Some(scope) if !scope.attributes.is_empty() => span_rules.shared_attributes(&mut scope.attributes),
                _ => Ok(()),
            };
            // If the rules failed on the resource or the scope, all of its spans are refused.
            let shared_result = resource_result.and(scope_result);
            scope_spans.spans.retain_mut(|span| match shared_result.and_then(|()| span_rules.span(span)) {
                Ok(()) => true,
                Err(reason) => {
                    rejected.push((reason, 1));
                    false
                }
            });
            if let Some(scope) = &mut scope_spans.scope {
                span_rules.shared_copies(&mut scope.attributes, found_before);
            }
        }
        if let Some(resource) = &mut resource_spans.resource {
            span_rules.shared_copies(&mut resource.attributes, found_in_resource);
        }
        // If the rules failed on the resource, it may still hold sensitive values, so the whole resource is removed.
        if resource_result.is_err() {
            resource_spans.resource = None;
        }
    }
    rejected
}

impl SpanRules<'_> {
    /// Redacts an OTLP span in place.
    ///
    /// # Errors
    /// Why the span must be refused.
    pub fn span(&mut self, span: &mut super::proto::Span) -> Result<(), &'static str> {
        let in_events = span.events.iter().flat_map(|event| &event.attributes);
        let all_attributes =
            span.attributes.iter().chain(in_events).chain(span.links.iter().flat_map(|link| &link.attributes));
        let fields = all_attributes.map(|pair| Ok((pair.key.clone(), text_of_pair(pair)?.into_owned())));
        let names = span.events.iter().map(|event| &event.name).chain([&span.name]);
        let texts = names.chain(span.status.iter().map(|status| &status.message)).map(String::as_str);
        let states = span.links.iter().map(|link| link.trace_state.as_str()).chain([span.trace_state.as_str()]);
        let texts = texts.chain(states.flat_map(trace_state_members));
        self.begin_with(texts, fields.collect::<Result<_, &'static str>>()?)?;

        span.name = self.text(&span.name)?;
        span.trace_state = redact_trace_state(&span.trace_state, |member| self.text(member))?;
        self.attributes(&mut span.attributes)?;
        for event in &mut span.events {
            event.name = self.text(&event.name)?;
            self.attributes(&mut event.attributes)?;
        }
        for link in &mut span.links {
            link.trace_state = redact_trace_state(&link.trace_state, |member| self.text(member))?;
            self.attributes(&mut link.attributes)?;
        }
        if let Some(status) = &mut span.status {
            status.message = self.text(&status.message)?;
        }
        Ok(())
    }
}
