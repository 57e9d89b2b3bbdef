//! Prints messages and statsd values as lines of Metlog JSON, for the destination `stderr`.
//!
//! The JSON is written by hand, because a library for it would be compiled into every application.
use crate::origin;
use metlog_wire::Message;
use metlog_wire::v1::Datagram;
use std::fmt::{self, Display, Write as _};
use std::io::Write as _;

/// Prints a datagram's messages, but not its spans. Returns false if stderr refused a line.
pub(crate) fn print_messages(bytes: &[u8]) -> bool {
    let Ok(datagram) = Datagram::decode(bytes) else { return false };
    datagram.messages().flatten().all(|message| print(message_json(&message.to_message())))
}

/// Prints a datagram of statsd lines. Returns false if stderr refused a line.
pub(crate) fn print_lines(bytes: &[u8]) -> bool {
    let now = origin::now();
    String::from_utf8_lossy(bytes).lines().all(|line| print(statsd_json(line, now)))
}

/// One write for each line, so that those of several processes do not mix.
fn print(json: String) -> bool {
    std::io::stderr().write_all((json + "\n").as_bytes()).is_ok()
}

fn message_json(message: &Message) -> String {
    let tokens = Vec::from_iter(message.tokens.iter().map(|token| Quoted(token).to_string()));
    format!(
        concat!(
            r#"{{"timestamp":"{}","type":{},"logger":{},"severity":{},"tokens":[{}],"payload":{},"fields":{},"#,
            r#""hostname":{},"pid":{},"env_version":"1"}}"#,
        ),
        rfc_3339(message.timestamp),
        Quoted(&message.r#type),
        Quoted(&message.logger),
        message.severity.number(),
        tokens.join(","),
        Quoted(&message.payload),
        object(&message.fields),
        Quoted(&message.hostname),
        message.pid,
    )
}

/// It names no logger, which would be put before the metric's name.
fn statsd_json(line: &str, now: i64) -> String {
    let mut sections = line.split('|');
    let (name, value) = sections.next().and_then(|head| head.split_once(':')).unwrap_or_default();
    let r#type = match sections.next() {
        Some("c") => "counter",
        Some("g") => "gauge",
        Some("s") => "set",
        Some("ms" | "h" | "d") => "timer",
        _ => "statsd",
    };

    let mut fields = vec![("name".to_owned(), name.to_owned())];
    for section in sections {
        if let Some(rate) = section.strip_prefix('@') {
            fields.push(("rate".to_owned(), rate.to_owned()));
        } else if let Some(tags) = section.strip_prefix('#') {
            let tags = tags.split(',').map(|tag| tag.split_once(':').unwrap_or((tag, "")));
            fields.extend(tags.map(|(key, value)| (format!("tags.{key}"), value.to_owned())));
        }
    }

    format!(
        r#"{{"timestamp":"{}","type":"{}","payload":{},"fields":{},"env_version":"1"}}"#,
        rfc_3339(now),
        r#type,
        Quoted(if r#type == "statsd" { line } else { value }),
        object(&fields),
    )
}

fn object(fields: &[(String, String)]) -> String {
    let members = Vec::from_iter(fields.iter().map(|(key, value)| format!("{}:{}", Quoted(key), Quoted(value))));
    format!("{{{}}}", members.join(","))
}

/// A text as a string of JSON.
struct Quoted<'t>(&'t str);

impl Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('"')?;
        for character in self.0.chars() {
            match character {
                '"' | '\\' => write!(f, "\\{character}")?,
                '\n' => f.write_str("\\n")?,
                '\0'..' ' => write!(f, "\\u{:04x}", u32::from(character))?,
                _ => f.write_char(character)?,
            }
        }
        f.write_char('"')
    }
}

/// Formats µs since 1970 in UTC.
fn rfc_3339(micros: i64) -> String {
    const DAYS_IN_400_YEARS: i64 = 146_097;
    let seconds = micros.div_euclid(1_000_000);
    let days = seconds.div_euclid(86_400);
    let of_day = seconds.rem_euclid(86_400);

    // The calendar repeats every 400 years, so at most that many are counted off.
    let mut year = 1970 + 400 * days.div_euclid(DAYS_IN_400_YEARS);
    let mut day = days.rem_euclid(DAYS_IN_400_YEARS);
    let leap_days = |year: i64| i64::from(year % 4 == 0 && (year % 100 != 0 || year % 400 == 0));
    while day >= 365 + leap_days(year) {
        day -= 365 + leap_days(year);
        year += 1;
    }
    let mut month = 1;
    for length in [31, 28 + leap_days(year), 31, 30, 31, 30, 31, 31, 30, 31, 30] {
        if day < length {
            break;
        }
        day -= length;
        month += 1;
    }

    let time = format!("{:02}:{:02}:{:02}", of_day / 3_600, of_day / 60 % 60, of_day % 60);
    format!("{year:04}-{month:02}-{:02}T{time}.{:06}Z", day + 1, micros.rem_euclid(1_000_000))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value as Json, json};

    #[test]
    fn times_are_written_in_utc() {
        for (micros, expected) in [
            (0, "1970-01-01T00:00:00.000000Z"),
            (-1, "1969-12-31T23:59:59.999999Z"),
            (951_782_400_000_007, "2000-02-29T00:00:00.000007Z"),
            (1_358_509_787_000_000, "2013-01-18T11:49:47.000000Z"),
            (1_735_689_599_500_000, "2024-12-31T23:59:59.500000Z"),
            (4_107_542_400_000_000, "2100-03-01T00:00:00.000000Z"),
        ] {
            assert_eq!(rfc_3339(micros), expected);
        }
    }

    #[test]
    fn any_text_stays_one_line_of_json() {
        let text: String = ('\0'..='\u{ff}').chain(['\u{2028}', '🛒']).collect();
        let fields = vec![(text.clone(), text.clone())];
        let message = Message { tokens: vec![text.clone(); 2], payload: text.clone(), fields, ..Message::default() };
        let line = message_json(&message);
        let found: Json = serde_json::from_str(&line).unwrap();
        assert!(!line.contains(['\n', '\r']));
        assert_eq!(found["tokens"], json!([text, text]));
        assert_eq!((&found["payload"], &found["fields"][&text]), (&json!(text), &json!(text)));
    }

    #[test]
    fn statsd_lines_are_printed_as_in_the_shared_vectors() {
        let vectors = std::fs::read("../schemas/examples/client.stderr.json").unwrap();
        for (line, mut expected) in serde_json::from_slice::<serde_json::Map<String, Json>>(&vectors).unwrap() {
            expected["timestamp"] = json!(rfc_3339(0));
            expected["env_version"] = json!("1");
            assert_eq!(serde_json::from_str::<Json>(&statsd_json(&line, 0)).unwrap(), expected);
        }
    }
}
