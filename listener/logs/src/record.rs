//! [`Record`] is a message made from a log line, and [`Fields`] holds its keys and values. A parser reuses one record,
//! so that most lines need no allocation.
use metlog_model::colours::without_colours;
use metlog_model::wire::message::ENV_VERSION_WIRE;
use metlog_model::wire::{Message, Severity, short};
use serde::{Deserialize, Serialize, Serializer};
use std::fmt::{Display, Write};
use std::ops::Range;
use std::sync::Arc;

/// The largest size of a record on the wire. A record can outgrow its line through decoding, and through a pattern's
/// groups that repeat the line.
pub(crate) const RECORD_BYTES_MAX: usize = 7 << 20;
/// The room that a record must leave for the fields that are added later, such as its file's path.
pub(crate) const SOURCE_FIELDS_BYTES: usize = 64 << 10;
/// The most bytes on the wire for a message's length, flags, timestamp and two counts.
const FIXED_BYTES: usize = 23;
/// The most bytes on the wire for a message's own pid and the length of its host name.
const ORIGIN_BYTES: usize = 11;
/// The byte with which a colour code begins.
pub(crate) const ESCAPE: u8 = 0x1b;

/// A message to send.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// µs since 1970 UTC.
    pub timestamp: i64,
    /// The message's type.
    pub r#type: String,
    /// The name of the logger.
    pub logger: String,
    /// The syslog severity, from 0 to 7.
    pub severity: u8,
    /// The host name. `None` stands for the sender's host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// The process ID. `None` stands for the sender's process or, if `hostname` is set, for 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pid: Option<i64>,
    /// The envelope's version. `None` stands for the version of the wire format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub env_version: Option<String>,
    /// The message's tokens.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tokens: Vec<String>,
    /// The message's text.
    pub payload: String,
    /// The message's keys and values.
    #[serde(skip_serializing_if = "Fields::is_empty")]
    pub fields: Fields,
}

impl Record {
    /// The host name and pid, unless both are the sender's.
    pub fn origin<'r>(&'r self, own_hostname: &'r str) -> Option<(&'r str, i64)> {
        (self.hostname.is_some() || self.pid.is_some())
            .then(|| (self.hostname.as_deref().unwrap_or(own_hostname), self.pid.unwrap_or(0)))
    }

    /// Sets the logger and the host of the program that wrote the line. A different logger or host that the line itself
    /// named is kept as a field.
    pub(crate) fn assign(&mut self, logger: &str, hostname: Option<&str>) {
        if self.logger != logger {
            if !self.logger.is_empty() {
                self.fields.push("logger", &self.logger);
            }
            logger.clone_into(&mut self.logger);
        }
        let stated = self.hostname.take();
        self.hostname = hostname.map(str::to_owned);
        if let Some(stated) = stated
            && !stated.is_empty()
            && Some(stated.as_str()) != hostname
        {
            self.fields.push("hostname", &stated);
        }
    }

    /// Makes this record equal to another, in its own buffers.
    pub(crate) fn copy_from(&mut self, other: &Record) {
        let Record { timestamp, r#type, logger, severity, hostname, pid, env_version, tokens, payload, fields } = other;
        self.timestamp = *timestamp;
        self.r#type.clone_from(r#type);
        self.logger.clone_from(logger);
        self.severity = *severity;
        self.hostname.clone_from(hostname);
        self.pid = *pid;
        self.env_version.clone_from(env_version);
        self.tokens.clone_from(tokens);
        self.payload.clone_from(payload);
        self.fields.text.clone_from(&fields.text);
        self.fields.spans.clone_from(&fields.spans);
        self.fields.shared.clone_from(&fields.shared);
    }

    /// The bytes that the payload and the fields have allocated.
    pub(crate) fn capacity(&self) -> usize {
        self.payload.capacity() + self.fields.text.capacity() + self.fields.spans.capacity() * size_of::<Span>()
    }

    /// Converts the record to a message. A missing host name becomes empty, and a missing pid becomes 0.
    pub fn to_message(&self) -> Message {
        Message {
            timestamp: self.timestamp,
            r#type: self.r#type.clone(),
            logger: self.logger.clone(),
            severity: Severity::new(self.severity).unwrap_or_default(),
            hostname: self.hostname.clone().unwrap_or_default(),
            pid: self.pid.unwrap_or(0),
            tokens: self.tokens.clone(),
            payload: self.payload.clone(),
            fields: self.fields.clone().into(),
            env_version: self.env_version.as_deref().unwrap_or(ENV_VERSION_WIRE).to_owned(),
        }
    }

    /// An upper bound of the record's size on the wire, regardless of when it is sent. `own_hostname_bytes` is the
    /// length of the sender's host name, which a record with a pid but no host name must carry.
    pub(crate) fn bytes(&self, own_hostname_bytes: usize) -> usize {
        let hostname_bytes = self.hostname.as_ref().map_or(own_hostname_bytes, String::len);
        let origin = if self.origin("").is_some() { ORIGIN_BYTES + hostname_bytes } else { 0 };
        let texts =
            [&self.r#type, &self.logger, &self.payload].into_iter().chain(&self.env_version).chain(&self.tokens);
        FIXED_BYTES + origin + texts.map(|text| text_bytes(text.len())).sum::<usize>() + self.fields.bytes()
    }
}

/// Keys and values, in one buffer. A key may occur more than once.
///
/// A record's *own* fields may be followed by *shared* fields, such as its file's path, which many records refer to
/// without copying them.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(from = "Vec<(String, String)>")]
pub struct Fields {
    /// The text that contains the own keys and values, at the ranges in `spans`.
    text: String,
    spans: Vec<Span>,
    /// Trailing fields that are shared with other records. Shared fields have no `shared` part of their own.
    shared: Option<Arc<Fields>>,
}

/// Where a field is in the text of its [`Fields`].
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Span {
    pub key: Range<usize>,
    pub value: Range<usize>,
}

/// An iterator over the fields at a range of indexes. Unlike `map` with a closure, it is inlined into the hot loops.
#[derive(Clone)]
struct Pairs<'f> {
    fields: &'f Fields,
    indexes: Range<usize>,
}

impl<'f> Iterator for Pairs<'f> {
    type Item = (&'f str, &'f str);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        Some(self.fields.at(self.indexes.next()?))
    }

    #[inline]
    fn nth(&mut self, skipped: usize) -> Option<Self::Item> {
        Some(self.fields.at(self.indexes.nth(skipped)?))
    }

    #[inline]
    fn size_hint(&self) -> (usize, Option<usize>) {
        self.indexes.size_hint()
    }
}

impl ExactSizeIterator for Pairs<'_> {}

impl Fields {
    /// Adds a field.
    #[inline]
    pub fn push(&mut self, key: &str, value: &str) {
        if self.shared.is_some() {
            self.copy_shared();
        }
        let start = self.text.len();
        append(&mut self.text, key);
        append(&mut self.text, value);
        self.end_field(start..start + key.len());
    }

    /// Finishes a field whose value is all the text after `key`.
    #[inline(always)]
    fn end_field(&mut self, key: Range<usize>) {
        self.spans.push(Span { value: key.end..self.text.len(), key });
    }

    /// Replaces the fields with slices of `line`, whose spans `find` adds to an empty list. If `find` fails, no fields
    /// remain. One copy of the whole line is cheaper than a copy of each key and value.
    #[inline]
    pub(crate) fn slice(&mut self, line: &str, find: impl FnOnce(&mut Vec<Span>) -> Option<()>) -> Option<()> {
        self.clear();
        let found = find(&mut self.spans);
        match found {
            Some(()) => self.text.push_str(line),
            None => self.spans.clear(),
        }
        found
    }

    /// Adds a field, formatting its value directly into the buffer.
    pub(crate) fn push_displayed(&mut self, key: &str, value: impl Display) {
        self.copy_shared();
        let start = self.text.len();
        self.text.push_str(key);
        // Writing to a string cannot fail.
        let _ = write!(self.text, "{value}");
        self.end_field(start..start + key.len());
    }

    /// Appends shared fields without copying them.
    pub(crate) fn share(&mut self, shared: &Arc<Fields>) {
        debug_assert!(shared.shared.is_none());
        self.copy_shared();
        self.shared = (!shared.is_empty()).then(|| Arc::clone(shared));
    }

    /// Replaces the shared fields with own copies, so that more fields can follow them.
    fn copy_shared(&mut self) {
        if let Some(shared) = self.shared.take() {
            for (key, value) in shared.own() {
                self.push(key, value);
            }
        }
    }

    /// The trailing fields that [`Fields::share`] added.
    pub(crate) fn shared(&self) -> Option<&Arc<Fields>> {
        self.shared.as_ref()
    }

    /// The fields that are not shared.
    #[inline]
    pub(crate) fn own(&self) -> impl ExactSizeIterator<Item = (&str, &str)> + Clone {
        Pairs { fields: self, indexes: 0..self.spans.len() }
    }

    #[inline(always)]
    fn pair(&self, span: &Span) -> (&str, &str) {
        (&self.text[span.key.clone()], &self.text[span.value.clone()])
    }

    /// A field's key as bytes. Every line is searched for several keys, and slicing a `str` would check both
    /// boundaries.
    #[inline(always)]
    fn key_bytes(&self, span: &Span) -> &[u8] {
        &self.text.as_bytes()[span.key.clone()]
    }

    /// Adds a field that takes precedence over an earlier field with the same key, by swapping places with that field.
    pub(crate) fn push_preferred(&mut self, key: &str, value: &str) {
        let same = self.iter().position(|(found, _)| found == key);
        let last = self.len();
        self.push(key, value);
        if let Some(same) = same {
            self.spans.swap(same, last);
        }
    }

    /// The keys and values, in the order in which they were added, except as `push_preferred` changed it.
    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> + Clone {
        Pairs { fields: self, indexes: 0..self.len() }
    }

    /// The field at an index below [`Fields::len`].
    #[inline(always)]
    pub(crate) fn at(&self, at: usize) -> (&str, &str) {
        match &self.shared {
            Some(shared) if at >= self.spans.len() => shared.pair(&shared.spans[at - self.spans.len()]),
            _ => self.pair(&self.spans[at]),
        }
    }

    /// The first value with this key.
    #[inline]
    pub fn get(&self, key: &str) -> Option<&str> {
        self.get_own(key).or_else(|| self.shared.as_ref()?.get_own(key))
    }

    #[inline]
    fn get_own(&self, key: &str) -> Option<&str> {
        let has_key = |span: &&Span| {
            span.key.end - span.key.start == key.len() && short::equal(self.key_bytes(span), key.as_bytes())
        };
        self.spans.iter().find(has_key).map(|span| &self.text[span.value.clone()])
    }

    /// Whether both have the same keys in the same order, and neither has shared fields.
    pub(crate) fn has_same_keys(&self, other: &Fields) -> bool {
        let is_same = |(own, theirs): (&Span, &Span)| short::equal(self.key_bytes(own), other.key_bytes(theirs));
        self.shared.is_none()
            && other.shared.is_none()
            && self.spans.len() == other.spans.len()
            && self.spans.iter().zip(&other.spans).all(is_same)
    }

    /// Whether any key of `other` is also in these fields.
    pub(crate) fn has_a_key_of(&self, other: &Fields) -> bool {
        other.iter().any(|(key, _)| self.get(key).is_some())
    }

    /// The number of fields.
    #[inline]
    pub fn len(&self) -> usize {
        self.spans.len() + self.shared.as_ref().map_or(0, |shared| shared.spans.len())
    }

    /// Whether there are no fields.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// An upper bound of the fields' size on the wire.
    pub(crate) fn bytes(&self) -> usize {
        let own: usize = self.spans.iter().map(|span| text_bytes(span.key.len()) + text_bytes(span.value.len())).sum();
        own + self.shared.as_ref().map_or(0, |shared| shared.bytes())
    }

    /// Removes the fields whose indexes are among `indexes`.
    #[inline]
    pub(crate) fn remove(&mut self, indexes: &[usize]) {
        // Mark the spans first, because removing one would shift the later indexes. The text stays in the buffer.
        const REMOVED: usize = usize::MAX;
        self.copy_shared();
        for &at in indexes {
            if let Some(span) = self.spans.get_mut(at) {
                span.key.start = REMOVED;
            }
        }
        self.spans.retain(|span| span.key.start != REMOVED);
    }

    /// Removes a terminal's colour codes from the values that are not shared.
    pub(crate) fn remove_colours(&mut self) {
        if memchr::memchr(ESCAPE, self.text.as_bytes()).is_some() {
            let mut plain = Fields::default();
            for (key, value) in self.own() {
                plain.push(key, &without_colours(value));
            }
            *self = Fields { shared: self.shared.take(), ..plain };
        }
    }

    /// Removes all fields, and keeps the buffer.
    #[inline]
    pub fn clear(&mut self) {
        self.text.clear();
        self.spans.clear();
        self.shared = None;
    }
}

/// Appends `text` to a string. For the few bytes of a key or a value, this avoids the call of `memcpy` in `push_str`.
#[inline(always)]
#[allow(unsafe_code, reason = "a `String` has no safe access to its buffer")]
pub(crate) fn append(to: &mut String, text: &str) {
    // SAFETY: valid UTF-8 stays valid when a whole `str` is appended to it.
    short::append(unsafe { to.as_mut_vec() }, text.as_bytes());
}

/// An upper bound of a text's size on the wire, where a varint of its length precedes the text.
fn text_bytes(length: usize) -> usize {
    length + if length < 128 { 1 } else { 4 }
}

impl PartialEq for Fields {
    fn eq(&self, other: &Fields) -> bool {
        // Avoid comparing empty strings, which is slow on some CPUs because their address is not mapped. Empty fields
        // are the usual case here.
        if self.is_empty() || other.is_empty() {
            return self.len() == other.len();
        }
        let is_copy = self.text == other.text && self.spans == other.spans && self.shared == other.shared;
        is_copy || self.iter().eq(other.iter())
    }
}

impl Serialize for Fields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}

impl From<Vec<(String, String)>> for Fields {
    fn from(pairs: Vec<(String, String)>) -> Fields {
        let mut fields = Fields::default();
        for (key, value) in &pairs {
            fields.push(key, value);
        }
        fields
    }
}

impl From<Fields> for Vec<(String, String)> {
    fn from(fields: Fields) -> Vec<(String, String)> {
        fields.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }
}
