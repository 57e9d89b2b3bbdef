//! Distinguishes Metlog JSON from the JSON of other loggers, and decodes it by the same rules as a listener.
use super::columns;
use crate::record::Record;
use jiter::{Jiter, JiterError, Peek};
use memchr::memmem::Finder;
use metlog_formats::metlog_json::{Decoder, statistic};
use metlog_model::rows::MessageRows;
use metlog_model::wire::limits::{DATAGRAM_BYTES_MAX, NAME_BYTES_MAX};
use metlog_model::wire::message::ENV_VERSION_WIRE;

/// The result of decoding a line of Metlog JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Message,
    /// A counter or timer.
    Statistic,
    /// A line that a listener would reject.
    Invalid,
}

/// Reads Metlog JSON, reusing its buffers.
#[derive(Debug)]
pub(super) struct Reader {
    decoder: Decoder,
    rows: MessageRows,
    type_key: Finder<'static>,
    version_key: Finder<'static>,
    /// `payload` and `fields`.
    content_keys: [Finder<'static>; 2],
    /// Keys that are typical of other loggers.
    foreign_keys: [Finder<'static>; 3],
}

impl Reader {
    pub(super) fn new() -> Reader {
        Reader {
            decoder: Decoder::default(),
            rows: MessageRows::default(),
            type_key: Finder::new(r#""type""#),
            version_key: Finder::new(r#""env_version""#),
            content_keys: [r#""payload""#, r#""fields""#].map(Finder::new),
            foreign_keys: [r#""msg""#, r#""message""#, r#""level""#].map(Finder::new),
        }
    }

    /// Decodes the text if it is Metlog JSON, and returns `None` otherwise. For [`Kind::Message`], the message replaces
    /// `record`. `now` is the time of a message that states none.
    ///
    /// Metlog JSON is an object with a string `type` and one of `payload`, `fields` and `env_version`. `expects_others`
    /// says that the log may also hold the JSON of other loggers. An object without `env_version` must then lack those
    /// loggers' keys, such as `msg`.
    pub(super) fn read(&mut self, text: &str, expects_others: bool, now: i64, record: &mut Record) -> Option<Kind> {
        let has = |key: &Finder<'_>| key.find(text.as_bytes()).is_some();
        if !text.starts_with('{') || !has(&self.type_key) {
            return None;
        }
        if !self.content_keys.iter().any(has) && !has(&self.version_key) {
            return None;
        }
        // A substring search for the keys usually saves parsing the line twice.
        let is_likely_metlog = expects_others && has(&self.version_key) && !self.foreign_keys.iter().any(has);
        if !is_likely_metlog && !has_envelope(text, expects_others) {
            return None;
        }
        let kind = self.decode(text, now, record);
        if kind.is_some() {
            return kind;
        }
        // The substring search may have matched nested keys, so check the top level before reporting an invalid line.
        if is_likely_metlog && !has_envelope(text, true) { None } else { Some(Kind::Invalid) }
    }

    /// Decodes a line, and stores a message in `record`. Returns `None` if a listener would reject the line.
    fn decode(&mut self, text: &str, now: i64, record: &mut Record) -> Option<Kind> {
        let row = self.decoder.decode(text.as_bytes(), &mut self.rows).ok()?;
        if let Some(statistic) = statistic(&row) {
            return (statistic.is_ok() && text.len() <= DATAGRAM_BYTES_MAX).then_some(Kind::Statistic);
        }
        let message = row.to_message(now);
        let names = [&message.r#type, &message.logger, &message.hostname, &message.env_version];
        if names.iter().any(|name| name.len() > NAME_BYTES_MAX) {
            return None;
        }
        let mut fields = std::mem::take(&mut record.fields);
        fields.clear();
        for (key, value) in message.fields.iter() {
            fields.push(key, value);
        }
        *record = Record {
            timestamp: message.timestamp,
            r#type: message.r#type,
            logger: message.logger,
            severity: message.severity.number(),
            hostname: Some(message.hostname),
            pid: Some(message.pid),
            env_version: Some(message.env_version).filter(|version| version != ENV_VERSION_WIRE),
            tokens: message.tokens,
            payload: message.payload,
            fields,
        };
        Some(Kind::Message)
    }
}

/// Parses the top level of an object, and checks that it has the keys that [`Reader::read`] requires.
fn has_envelope(text: &str, expects_others: bool) -> bool {
    let Ok(keys) = top_level_keys(text) else { return false };
    keys.has_type && (keys.has_version || (keys.has_content && !(expects_others && keys.has_foreign_key)))
}

/// Which kinds of key an object has at its top level. A key whose value is null does not count.
#[derive(Default)]
struct TopLevelKeys {
    has_type: bool,
    has_content: bool,
    has_version: bool,
    has_foreign_key: bool,
}

fn top_level_keys(text: &str) -> Result<TopLevelKeys, JiterError> {
    let mut json = Jiter::new(text.as_bytes());
    let mut keys = TopLevelKeys::default();
    let mut next = json.next_object()?;
    while let Some(key) = next {
        let is_type = key == "type";
        let is_version = key == "env_version";
        let is_content = matches!(key, "payload" | "fields");
        let is_foreign = columns::is_foreign(key);
        let value = json.peek()?;
        keys.has_type |= is_type && value == Peek::String;
        if value != Peek::Null {
            keys.has_content |= is_content;
            keys.has_version |= is_version;
            keys.has_foreign_key |= is_foreign;
        }
        json.known_skip(value)?;
        next = json.next_key()?;
    }
    json.finish()?;
    Ok(keys)
}
