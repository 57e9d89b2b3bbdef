//! Formats a message of the tail as one line, such as `03:04:05.678 info    accounts login signed in user=25`.
//!
//! A tail may show all of a listener's traffic, so a message is read into buffers that the next one reuses.
use console::Style;
use jiter::{Jiter, JiterError, Peek};
use metlog_model::wire::Severity;
use metlog_read::{exception, push_escaped, service};
use metlog_reports::telling;
use std::fmt::Write;
use std::io;
use std::ops::Range;

/// The most characters of a payload or an exception that are shown without `--all-fields`.
const TEXT_CHARACTERS_MAX: usize = 200;
/// The width of the longest name of a severity.
const SEVERITY_CHARACTERS: usize = 7;

/// A message, whose texts are ranges of `text`. A null is an empty text.
#[derive(Debug, Default)]
struct Message {
    text: String,
    timestamp: Range<usize>,
    r#type: Range<usize>,
    logger: Range<usize>,
    hostname: Range<usize>,
    payload: Range<usize>,
    severity: Severity,
    tokens: Vec<Range<usize>>,
    /// The keys and values.
    fields: Vec<[Range<usize>; 2]>,
}

impl Message {
    /// Replaces this message with the one in a line of JSON.
    fn read(&mut self, line: &str) -> Result<(), JiterError> {
        self.text.clear();
        self.tokens.clear();
        self.fields.clear();
        self.severity = Severity::default();
        for range in [&mut self.timestamp, &mut self.r#type, &mut self.logger, &mut self.hostname, &mut self.payload] {
            *range = 0..0;
        }

        let mut json = Jiter::new(line.as_bytes());
        let mut next_key = json.next_object_bytes()?;
        while let Some(key) = next_key {
            match key {
                b"timestamp" => self.timestamp = self.read_text(&mut json)?,
                b"type" => self.r#type = self.read_text(&mut json)?,
                b"logger" => self.logger = self.read_text(&mut json)?,
                b"hostname" => self.hostname = self.read_text(&mut json)?,
                b"payload" => self.payload = self.read_text(&mut json)?,
                b"severity" => self.severity = read_severity(&mut json)?.unwrap_or_default(),
                b"tokens" => self.read_tokens(&mut json)?,
                b"fields" => self.read_fields(&mut json)?,
                _ => json.next_skip()?,
            }
            next_key = json.next_key_bytes()?;
        }
        Ok(())
    }

    fn keep(&mut self, text: &str) -> Range<usize> {
        let start = self.text.len();
        self.text.push_str(text);
        start..self.text.len()
    }

    fn read_text(&mut self, json: &mut Jiter<'_>) -> Result<Range<usize>, JiterError> {
        match json.peek()? {
            Peek::String => Ok(self.keep(json.known_str()?)),
            other => json.known_skip(other).map(|()| 0..0),
        }
    }

    fn read_tokens(&mut self, json: &mut Jiter<'_>) -> Result<(), JiterError> {
        if json.peek()? != Peek::Array {
            return json.next_skip();
        }
        let mut next = json.known_array()?;
        while next.is_some() {
            let token = self.read_text(json)?;
            self.tokens.push(token);
            next = json.array_step()?;
        }
        Ok(())
    }

    fn read_fields(&mut self, json: &mut Jiter<'_>) -> Result<(), JiterError> {
        if json.peek()? != Peek::Object {
            return json.next_skip();
        }
        let mut next_key = json.known_object()?;
        while let Some(key) = next_key {
            let field = [self.keep(key), self.read_text(json)?];
            self.fields.push(field);
            next_key = json.next_key()?;
        }
        Ok(())
    }

    fn get(&self, range: &Range<usize>) -> &str {
        &self.text[range.clone()]
    }
}

fn read_severity(json: &mut Jiter<'_>) -> Result<Option<Severity>, JiterError> {
    let peek = json.peek()?;
    if !peek.is_num() {
        return json.known_skip(peek).map(|()| None);
    }
    let number = json.next_number_bytes()?;
    Ok(std::str::from_utf8(number).ok().and_then(Severity::find))
}

/// A key of a message's fields, with what follows from the key alone.
#[derive(Debug)]
struct Key {
    text: String,
    /// The field's index in the message.
    index: usize,
    /// See [`telling::rank`].
    rank: Option<usize>,
}

/// Formats messages.
#[derive(Debug)]
pub(super) struct Words {
    /// Whether a line also has the date, the host, the logger, the tokens, the whole payload and all fields.
    has_all: bool,
    message: Message,
    /// The sorted keys of the last message. The next one often has the same.
    keys: Vec<Key>,
    line: Line,
}

impl Words {
    pub(super) fn new(has_all: bool, has_colour: bool) -> Words {
        let line = Line { text: String::new(), has_colour, part: String::new() };
        Words { has_all, message: Message::default(), keys: Vec::new(), line }
    }

    /// Formats the message in a line of JSON.
    ///
    /// # Errors
    /// If the line is not a JSON object.
    pub(super) fn format(&mut self, json: &str) -> io::Result<&str> {
        self.message.read(json).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))?;
        self.sort_keys();
        let Words { has_all, message, keys, line } = self;
        let fields = keys.iter().map(|key| (key.text.as_str(), message.get(&message.fields[key.index][1])));
        let payload = message.get(&message.payload);
        line.text.clear();

        let time = message.get(&message.timestamp);
        let time_of_day = time.split_once('T').map_or(time, |(_, rest)| rest.trim_end_matches('Z'));
        line.add(Style::dim, &[if *has_all { time } else { time_of_day.get(..12).unwrap_or(time_of_day) }]);
        let colour: Colour = match message.severity.number() {
            0..=3 => |style| style.red().bold(),
            4 => Style::yellow,
            5 | 6 => Style::green,
            _ => Style::dim,
        };
        let severity = message.severity.name();
        line.add(colour, &[severity, &"       "[..SEVERITY_CHARACTERS.saturating_sub(severity.len())]]);

        let shown: Vec<(&str, &str)> = if *has_all {
            line.add(PLAIN, &[message.get(&message.hostname)]);
            line.add(Style::cyan, &[message.get(&message.logger)]);
            line.add(PLAIN, &[message.get(&message.r#type)]);
            if !message.tokens.is_empty() {
                let tokens: Vec<&str> = message.tokens.iter().map(|token| message.get(token)).collect();
                line.add(PLAIN, &["[", &tokens.join(", "), "]"]);
            }
            line.add(PLAIN, &[payload]);
            fields.collect()
        } else {
            let named = fields.clone().find(|(key, _)| *key == service::FIELD).map(|(_, value)| value);
            line.add(Style::cyan, &[service::rules().of_message(message.get(&message.logger), named)]);
            line.add(PLAIN, &[telling::kind(message.get(&message.r#type)).unwrap_or_default()]);
            let start = shortened(payload);
            line.add(PLAIN, &start);
            let thrown =
                exception::read(payload, fields.clone(), |thrown| match start.concat().contains(thrown.message) {
                    true => thrown.name(),
                    false => format!("{}: {}", thrown.name(), thrown.message),
                });
            if let Some(thrown) = thrown {
                line.add(Style::red, &shortened(&thrown));
            }
            telling::pick(payload, keys.iter().zip(fields).filter_map(|(key, field)| Some((key.rank?, field))))
        };
        for (key, value) in shown {
            let is_failure = line.has_colour && value.starts_with('5') && telling::is_status(key, value);
            line.add(if is_failure { Style::red } else { Style::dim }, &[key, "=", value]);
        }
        Ok(&line.text)
    }

    /// Makes `keys` those of `message`.
    fn sort_keys(&mut self) {
        let message = &self.message;
        let key_at = |index: usize| message.get(&message.fields[index][0]);
        if self.keys.len() == message.fields.len() && self.keys.iter().all(|key| key.text == key_at(key.index)) {
            return;
        }
        let key = |index| Key { text: key_at(index).to_owned(), index, rank: telling::rank(key_at(index)) };
        self.keys.clear();
        self.keys.extend((0..message.fields.len()).map(key));
        self.keys.sort_by(|one, other| one.text.cmp(&other.text));
    }
}

/// Changes the plain style into that of a part of a line.
type Colour = fn(Style) -> Style;
const PLAIN: Colour = std::convert::identity;

/// A line whose parts are separated by spaces.
#[derive(Debug)]
struct Line {
    text: String,
    has_colour: bool,
    /// A reusable buffer for a part that gets a colour.
    part: String,
}

impl Line {
    /// Appends the escaped pieces as one part, unless they are all empty.
    fn add(&mut self, colour: Colour, pieces: &[&str]) {
        if pieces.iter().all(|piece| piece.is_empty()) {
            return;
        }
        if !self.text.is_empty() {
            self.text.push(' ');
        }
        self.part.clear();
        let to = if self.has_colour { &mut self.part } else { &mut self.text };
        for piece in pieces.iter().filter(|piece| !piece.is_empty()) {
            push_escaped(piece, to);
        }
        if self.has_colour {
            // Writing to a string cannot fail.
            let _ = write!(self.text, "{}", colour(Style::new().force_styling(true)).apply_to(&self.part));
        }
    }
}

/// Returns the first line of a text, cut to `TEXT_CHARACTERS_MAX`, and an ellipsis if anything is left out.
fn shortened(text: &str) -> [&str; 2] {
    let text = text.trim();
    let mut start = text.lines().next().unwrap_or_default();
    if start.len() > TEXT_CHARACTERS_MAX {
        start = start.char_indices().nth(TEXT_CHARACTERS_MAX).map_or(start, |(end, _)| &start[..end]);
    }
    [start, if start.len() < text.len() { " …" } else { "" }]
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn in_words(message: &Value, has_all: bool, has_colour: bool) -> String {
        Words::new(has_all, has_colour).format(&message.to_string()).unwrap().to_owned()
    }

    #[test]
    fn a_message_is_one_harmless_line() {
        let message = json!({"timestamp": "2026-01-02T03:04:05.678901Z", "type": "login", "logger": "accounts",
            "severity": 6, "hostname": "", "tokens": ["a", "b"], "payload": "signed\n\u{1b}[2Jin é", "fields": {"user": "25"}});
        assert_eq!(
            in_words(&message, true, false),
            "2026-01-02T03:04:05.678901Z info    accounts login [a, b] signed\\n\\u{1b}[2Jin é user=25"
        );
        assert_eq!(in_words(&message, false, false), "03:04:05.678 info    accounts login signed … user=25");
    }

    #[test]
    fn a_short_line_has_the_exception_and_no_resource() {
        let fields =
            json!({"resource.os.type": "linux", "res.statusCode": "500", "stack": "Error: no\n  at f (/a.js:1:2)"});
        let message = json!({"timestamp": "2026-01-02T03:04:05.678901Z", "type": "log", "logger": "shop",
            "severity": 3, "payload": "failed", "fields": fields});
        assert_eq!(
            in_words(&message, false, false),
            "03:04:05.678 error   shop failed Error at a.js:1: no res.statusCode=500"
        );
        assert!(in_words(&message, false, true).contains("\u{1b}[31mres.statusCode=500\u{1b}[0m"));
    }

    #[test]
    fn a_message_shows_nothing_of_the_one_before() {
        let mut words = Words::new(false, false);
        let long = format!(r#"{{"payload":"{}"}}"#, "é".repeat(201));
        for (json, expected) in [
            (r#"{"logger":"a","severity":4,"fields":{"z":"1","env":"x","b":"2"}}"#, "warning a b=2 z=1".to_owned()),
            (r#"{"type":"t","fields":{"z":"3","env":"x","b":"4"}}"#, "info    t b=4 z=3".to_owned()),
            (r#"{"fields":{"z":"5","ms":"6","b":null}}"#, "info    ms=6 z=5".to_owned()),
            (r#"{"severity":null,"tokens":null,"fields":null,"more":[{}]}"#, "info   ".to_owned()),
            (&long, format!("info    {} …", "é".repeat(200))),
        ] {
            assert_eq!(words.format(json).unwrap(), expected);
        }
        assert!(words.format("{\"payload\":").is_err());
    }
}
