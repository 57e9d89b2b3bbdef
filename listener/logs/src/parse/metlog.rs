//! Tells Metlog JSON from the JSON of other loggers, and reads it as a listener would.
use super::columns;
use crate::record::Record;
use jiter::{Jiter, JiterError, Peek};
use memchr::memmem::Finder;
use metlog_formats::metlog_json::{Decoder, statistic};
use metlog_model::rows::MessageRows;
use metlog_model::wire::limits::{DATAGRAM_BYTES_MAX, NAME_BYTES_MAX};
use metlog_model::wire::message::ENV_VERSION_WIRE;

/// What a line of Metlog JSON is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Message,
    /// A counter or timer.
    Statistic,
    /// A listener would reject it.
    Invalid,
}

/// Reads Metlog JSON, reusing its buffers.
#[derive(Debug)]
pub struct Reader {
    decoder: Decoder,
    rows: MessageRows,
    r#type: Finder<'static>,
    ours: [Finder<'static>; 3],
    theirs: [Finder<'static>; 3],
}

impl Reader {
    pub fn new() -> Reader {
        Reader {
            decoder: Decoder::default(),
            rows: MessageRows::default(),
            r#type: Finder::new(r#""type""#),
            ours: [r#""payload""#, r#""fields""#, r#""env_version""#].map(Finder::new),
            theirs: [r#""msg""#, r#""message""#, r#""level""#].map(Finder::new),
        }
    }

    /// `None` unless it is an object with a string `type` and one of `payload`, `fields` and `env_version`. If
    /// `expects_others`, it must not have the keys of other loggers either. A message replaces the record.
    pub fn read(&mut self, text: &str, expects_others: bool, now: i64, record: &mut Record) -> Option<Kind> {
        let has_any = |keys: &[Finder<'_>]| keys.iter().any(|key| key.find(text.as_bytes()).is_some());
        if !text.starts_with('{') || self.r#type.find(text.as_bytes()).is_none() || !has_any(&self.ours) {
            return None;
        }
        // Looking for the keys anywhere usually saves parsing the line twice.
        let is_clear = expects_others && has_any(&self.ours[2..]) && !has_any(&self.theirs);
        if !is_clear && !has_envelope(text, expects_others) {
            return None;
        }
        let kind = self.decode(text, now, record);
        kind.or_else(|| (!is_clear || has_envelope(text, true)).then_some(Kind::Invalid))
    }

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
        message.fields.iter().for_each(|(key, value)| fields.push(key, value));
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

fn has_envelope(text: &str, expects_others: bool) -> bool {
    let mut json = Jiter::new(text.as_bytes());
    let [mut has_type, mut has_ours, mut has_version, mut is_other] = [false; 4];
    let mut read = || -> Result<(), JiterError> {
        let mut next = json.next_object()?;
        while let Some(key) = next {
            let is_type = key == "type";
            let is_version = key == "env_version";
            let is_ours = matches!(key, "payload" | "fields");
            let is_foreign = columns::is_foreign(key);
            let value = json.peek()?;
            has_type |= is_type && value == Peek::String;
            if value != Peek::Null {
                has_ours |= is_ours;
                has_version |= is_version;
                is_other |= is_foreign;
            }
            json.known_skip(value)?;
            next = json.next_key()?;
        }
        json.finish()
    };
    read().is_ok() && has_type && (has_version || (has_ours && !(expects_others && is_other)))
}
