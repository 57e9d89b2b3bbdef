//! Translates logstash's events to Metlog JSON. Logstash and its libraries, such as python-logstash and
//! logstash-logback-encoder, send them to the same ports that once led to logstash itself.
//!
//! An object is an *event* if it has `@timestamp` or `@version`. But Metlog JSON that has passed through logstash keeps
//! its meaning: it has `env_version`, or a `payload` and no `message`. Each column takes the first of its keys that has
//! a usable value, and all other members become fields.
//!
//! ```text
//! {"@timestamp": "2026-03-04T05:06:07Z", "message": "refused", "level": "ERROR", "card": 7}
//! {"timestamp": "2026-03-04T05:06:07Z", "payload": "refused", "severity": 3, "type": "log", "fields": {"card": 7}}
//! ```
use jiter::Jiter;
use memchr::memchr_iter;
use metlog_wire::Severity;
use serde_json::Value;

/// A member of an object: its key, and the JSON text of its value.
type Member<'t> = (String, &'t str);

/// A key of Metlog JSON, and how an event gives its value.
struct Column {
    name: &'static str,
    /// A key with a dot also matches a nested value. That one stays a field too.
    keys: &'static [&'static str],
    /// Converts the JSON text of an event's value; `None` if the column cannot have it.
    convert: fn(&str) -> Option<String>,
}

/// The keys with `@`, other than `@timestamp`, are those of the events' version 0.
const COLUMNS: [Column; 8] = [
    Column { name: "timestamp", keys: &["@timestamp"], convert: any },
    Column { name: "payload", keys: &["message", "@message"], convert: any },
    Column { name: "severity", keys: &["level", "log.level", "levelname", "severity"], convert: severity },
    Column { name: "type", keys: &["type", "@type"], convert: string },
    Column { name: "logger", keys: &["logger", "logger_name", "log.logger"], convert: string },
    Column {
        name: "hostname",
        keys: &["hostname", "metlog_hostname", "host", "host.name", "host.hostname", "HOSTNAME", "@source_host"],
        convert: string,
    },
    Column { name: "pid", keys: &["pid", "metlog_pid", "process.pid"], convert: integer },
    Column { name: "tokens", keys: &["tokens"], convert: any },
];

/// The Metlog JSON of an event; `None` if the text is anything else.
#[inline]
pub(super) fn to_metlog(text: &str) -> Option<String> {
    let is_key = |at: usize| {
        text[..at].ends_with('"') && ["@timestamp\"", "@version\""].iter().any(|key| text[at..].starts_with(key))
    };
    if memchr_iter(b'@', text.as_bytes()).any(is_key) { translate(text) } else { None }
}

#[cold]
fn translate(text: &str) -> Option<String> {
    let mut members = members(text)?;
    let has_any = |keys: &[&str]| members.iter().any(|(key, _)| keys.contains(&key.as_str()));
    let is_metlog = has_any(&["env_version"]) || (has_any(&["payload"]) && !has_any(&["message", "@message"]));
    if !has_any(&["@timestamp", "@version"]) || is_metlog {
        return None;
    }
    members.retain(|(key, value)| key != "@version" || !matches!(*value, "1" | "\"1\""));

    // Of a repeated key the decoder takes the last, so the event's own type replaces this one.
    let mut json = String::from(r#"{"type":"log","#);
    // Version 0 has the level and the logger in `@fields`, whereas `fields` has only the application's own.
    unnest("@fields", &mut members);
    for column in &COLUMNS {
        if let Some(value) = column.keys.iter().find_map(|key| take(key, column.convert, &mut members)) {
            json += &format!("\"{}\":{value},", column.name);
        }
    }
    unnest("fields", &mut members);

    let fields: Vec<String> = members.into_iter().map(|(key, value)| format!("{}:{value}", Value::from(key))).collect();
    Some(format!("{json}\"fields\":{{{}}}}}", fields.join(",")))
}

/// The members of an object; `None` if the text is no object.
fn members(text: &str) -> Option<Vec<Member<'_>>> {
    let mut json = Jiter::new(text.as_bytes()).with_allow_inf_nan();
    let mut members = Vec::new();
    let mut next = json.next_object().ok()?.map(str::to_owned);
    while let Some(key) = next {
        let peek = json.peek().ok()?;
        let start = json.current_index();
        json.known_skip(peek).ok()?;
        members.push((key, text.get(start..json.current_index())?));
        next = json.next_key().ok()?.map(str::to_owned);
    }
    json.finish().ok()?;
    Some(members)
}

/// Replaces the object with this key by its members, which go last.
fn unnest(key: &str, outer: &mut Vec<Member<'_>>) {
    let Some(at) = outer.iter().position(|(known, _)| known == key) else { return };
    if let Some(inner) = members(outer[at].1) {
        outer.remove(at);
        outer.extend(inner);
    }
}

/// Converts the value of a key, and removes its member if that succeeds.
fn take(key: &str, convert: fn(&str) -> Option<String>, outer: &mut Vec<Member<'_>>) -> Option<String> {
    let position = |key: &str, members: &[Member<'_>]| members.iter().position(|(known, _)| known == key);
    if let Some(at) = position(key, outer) {
        return convert(outer[at].1).inspect(|_| drop(outer.remove(at)));
    }

    let (object, inner_key) = key.split_once('.')?;
    let inner = members(outer[position(object, outer)?].1)?;
    convert(inner[position(inner_key, &inner)?].1)
}

fn any(value: &str) -> Option<String> {
    (value != "null").then(|| value.to_owned())
}

fn string(value: &str) -> Option<String> {
    value.starts_with('"').then(|| value.to_owned())
}

fn integer(value: &str) -> Option<String> {
    value.trim_matches('"').parse::<i32>().ok().map(|number| number.to_string())
}

fn severity(value: &str) -> Option<String> {
    Severity::find(value.trim_matches('"')).map(|severity| severity.number().to_string())
}
