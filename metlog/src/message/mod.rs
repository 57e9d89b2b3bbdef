//! The message builder, which borrows its contents until it is sent.
mod emit;
#[cfg(any(feature = "log", feature = "tracing"))]
mod record;

use crate::emitter::Emitter;
use crate::origin;
use crate::outcome::Outcome;
use crate::value::Value;
use metlog_wire::Severity;
use metlog_wire::v1::Draft;
use std::time::SystemTime;

/// How many fields a builder holds on the stack. Further fields go on the heap.
const FIELDS_INLINE: usize = 8;

/// Builds one message; unset properties take the configured defaults. It allocates only for more than eight fields,
/// owned strings, and numbers longer than 40 characters.
#[derive(Debug, Clone)]
#[must_use = "a message leaves with `.send()`"]
pub struct MessageBuilder<'a, S = &'a str> {
    /// The client's settings and queue; `None` if there is no client, so that nothing is sent.
    emitter: Option<&'a Emitter>,
    r#type: Option<&'a str>,
    logger: Option<&'a str>,
    severity: Option<Severity>,
    /// In µs since 1970; `None` stands for the time of sending.
    timestamp: Option<i64>,
    tokens: &'a [S],
    fields: Fields<'a>,
    payload: &'a str,
}

impl<'a> MessageBuilder<'a> {
    pub(crate) fn new(emitter: Option<&'a Emitter>, payload: &'a str) -> MessageBuilder<'a> {
        MessageBuilder {
            emitter,
            r#type: None,
            logger: None,
            severity: None,
            timestamp: None,
            tokens: &[],
            fields: Fields::default(),
            payload,
        }
    }
}

impl<'a, S: AsRef<str>> MessageBuilder<'a, S> {
    /// Sets the type; at most 255 bytes.
    pub fn of_type(mut self, r#type: &'a str) -> Self {
        self.r#type = Some(r#type);
        self
    }

    /// Sets the logger, the name of the service or component; at most 255 bytes.
    pub fn logger(mut self, logger: &'a str) -> Self {
        self.logger = Some(logger);
        self
    }

    /// Sets the severity.
    pub fn severity(mut self, severity: Severity) -> Self {
        self.severity = Some(severity);
        self
    }

    /// Sets the timestamp. Default: now.
    pub fn timestamp(mut self, at: SystemTime) -> Self {
        self.timestamp = Some(origin::micros(at));
        self
    }

    /// Replaces the tokens, the strings that classify the message.
    pub fn tokens<O: AsRef<str>>(self, tokens: &'a (impl AsRef<[O]> + ?Sized)) -> MessageBuilder<'a, O> {
        MessageBuilder {
            emitter: self.emitter,
            r#type: self.r#type,
            logger: self.logger,
            severity: self.severity,
            timestamp: self.timestamp,
            tokens: tokens.as_ref(),
            fields: self.fields,
            payload: self.payload,
        }
    }

    /// Adds a field. Use dotted keys for nesting. `None` adds nothing.
    pub fn field(mut self, name: &'a str, value: impl Into<Value<'a>>) -> Self {
        let value = value.into();
        if !value.is_absent() {
            self.fields.push(name, value);
        }
        self
    }

    /// Queues the message.
    pub fn send(&self) -> Outcome {
        let Some(emitter) = self.emitter else { return Outcome::Off };
        let settings = &emitter.settings;
        let draft = Draft {
            severity: self.severity.unwrap_or(settings.severity),
            r#type: self.r#type.unwrap_or(&settings.r#type),
            // The datagram's header has the client's logger, so only a different logger is written.
            logger: self.logger.filter(|&logger| logger != settings.logger),
            payload: self.payload,
            ..Draft::default()
        };
        // These are closures, because the message is encoded again if the current datagram turns out to be full.
        let tokens = || self.tokens.iter().map(S::as_ref);
        let fields = || (0..self.fields.len()).map(|i| self.fields.get(i));
        emitter.emit(self.timestamp, draft, tokens, fields)
    }
}

/// A message's fields: the first [`FIELDS_INLINE`] on the stack, and the others on the heap.
#[derive(Debug, Clone, Default)]
struct Fields<'a> {
    inline: [(&'a str, Value<'a>); FIELDS_INLINE],
    inline_count: usize,
    spilled: Vec<(&'a str, Value<'a>)>,
}

impl<'a> Fields<'a> {
    fn push(&mut self, name: &'a str, value: Value<'a>) {
        match self.inline.get_mut(self.inline_count) {
            Some(slot) => {
                *slot = (name, value);
                self.inline_count += 1;
            }
            None => self.spilled.push((name, value)),
        }
    }

    fn len(&self) -> usize {
        self.inline_count + self.spilled.len()
    }

    /// The field at index `i`, which must be less than [`Fields::len`].
    fn get(&self, i: usize) -> (&str, &str) {
        let (name, value) = if i < self.inline_count { &self.inline[i] } else { &self.spilled[i - self.inline_count] };
        (name, value.as_str())
    }
}
