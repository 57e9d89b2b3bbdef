//! Access logs. Whatever the layout, each request gets the field `status`, and `duration_ms` if the line has a
//! duration.
//!
//! `combined` reads the format of Apache and nginx, and `patterns` reads other text formats. This file handles
//! structured access logs (JSON, logfmt and W3C), which it recognises by their keys.
pub(super) mod combined;
pub(super) mod patterns;

use crate::record::Fields;
use metlog_model::wire::short;

const STATUS: &str = "status";
const DURATION: &str = "duration_ms";

/// The unit of a duration that is logged as a bare number.
#[derive(Debug, Clone, Copy)]
enum Unit {
    Seconds,
    Milliseconds,
    Nanoseconds,
    /// Seconds if the number has a fraction, as in W3C's standard. Otherwise milliseconds, which IIS writes.
    W3c,
}

/// The keys under which one kind of structured access log has the duration and the status.
struct Keyed {
    duration: &'static str,
    unit: Unit,
    status: &'static str,
    /// Another key that must be present, to distinguish this kind of log from others with the same duration key.
    mark: Option<&'static str>,
}

#[rustfmt::skip]
const KEYED: [Keyed; 8] = [
    // nginx, with the names of its variables.
    Keyed { duration: "request_time",        unit: Unit::Seconds,      status: "status",             mark: None },
    // Caddy.
    Keyed { duration: "duration",            unit: Unit::Seconds,      status: "status",             mark: Some("request.uri") },
    // Envoy.
    Keyed { duration: "duration",            unit: Unit::Milliseconds, status: "response_code",      mark: Some("response_flags") },
    // Traefik.
    Keyed { duration: "Duration",            unit: Unit::Nanoseconds,  status: "DownstreamStatus",   mark: None },
    // pino-http and Fastify.
    Keyed { duration: "responseTime",        unit: Unit::Milliseconds, status: "res.statusCode",     mark: None },
    // Google Cloud.
    Keyed { duration: "httpRequest.latency", unit: Unit::Seconds,      status: "httpRequest.status", mark: None },
    // Elastic Common Schema.
    Keyed { duration: "event.duration",      unit: Unit::Nanoseconds,  status: "http.response.status_code", mark: None },
    // IIS and CloudFront.
    Keyed { duration: "time-taken",          unit: Unit::W3c,          status: "sc-status",          mark: None },
];

/// Whether some access log has the duration under this key. [`complete`] does nothing for a line without such a key.
pub(crate) fn is_key_of_duration(key: &str) -> bool {
    KEYED.iter().any(|log| log.duration == key)
}

/// Adds `status` and `duration_ms` to the fields of a structured line, if the line is from a known access log and does
/// not have them yet.
pub(super) fn complete(fields: &mut Fields) {
    let found = fields.iter().find_map(|(key, value)| status_and_duration(key, value, fields));
    let Some((status, duration)) = found else { return };
    if fields.get(STATUS).is_none() {
        fields.push_displayed(STATUS, status);
    }
    if fields.get(DURATION).is_none() {
        add_duration(duration, fields);
    }
}

/// The status and the duration in ms of a request, if `key` holds the duration in one of the [`KEYED`] logs.
#[inline]
fn status_and_duration(key: &str, value: &str, fields: &Fields) -> Option<(u16, Option<f64>)> {
    let log = KEYED.iter().find(|log| log.duration == key && log.mark.is_none_or(|mark| fields.get(mark).is_some()))?;
    Some((fields.get(log.status)?.parse().ok()?, milliseconds(value, log.unit)))
}

/// Adds `method`, `path` and `status` to the fields of a W3C log, and returns the request in `scratch`.
pub(crate) fn complete_w3c<'s>(fields: &mut Fields, scratch: &'s mut String) -> Option<&'s str> {
    for (own, usual) in [("cs-method", "method"), ("cs-uri-stem", "path"), ("sc-status", STATUS)] {
        if let Some(value) = fields.get(own)
            && fields.get(usual).is_none()
        {
            value.clone_into(scratch);
            fields.push(usual, scratch);
        }
    }
    scratch.clear();
    scratch.extend([fields.get("cs-method")?, " ", fields.get("cs-uri-stem")?]);
    if let Some(query) = fields.get("cs-uri-query") {
        scratch.extend(["?", query]);
    }
    Some(scratch)
}

/// Converts a duration to milliseconds. The text is a bare number in `unit`, or has its own unit, as in `250ms`. A
/// negative duration marks a request that did not finish, and gives `None`.
fn milliseconds(text: &str, unit: Unit) -> Option<f64> {
    let (number, suffix) = text.split_at(text.trim_end_matches(char::is_alphabetic).len());
    let factor = match (suffix, unit) {
        ("", Unit::W3c) if number.contains('.') => 1e3,
        ("s" | "secs", _) | ("", Unit::Seconds) => 1e3,
        ("ms" | "msecs", _) | ("", Unit::Milliseconds | Unit::W3c) => 1.0,
        ("µs" | "us" | "micros", _) => 1e-3,
        ("ns", _) | ("", Unit::Nanoseconds) => 1e-6,
        _ => return None,
    };
    let number: f64 = number.trim_end().parse().ok()?;
    (number.is_finite() && number >= 0.0).then_some(number * factor)
}

fn add_duration(milliseconds: Option<f64>, fields: &mut Fields) {
    if let Some(milliseconds) = milliseconds {
        // Round to nanoseconds, to remove floating-point noise.
        let rounded = (milliseconds * 1e6).round() / 1e6;
        // Most durations are whole milliseconds, and an integer is much quicker to format than a float.
        if f64::from(rounded as u32) == rounded {
            fields.push_displayed(DURATION, rounded as u32);
        } else {
            fields.push_displayed(DURATION, rounded);
        }
    }
}

/// The method, path and protocol of `GET / HTTP/1.1`, as fields.
fn parts_of(request: &str) -> Option<[(&'static str, &str); 3]> {
    let (start, protocol) = split_last_word(request).filter(|(_, protocol)| protocol.starts_with("HTTP/"))?;
    let (method, target) = split_at(start, b' ')?;
    Some([("method", method), ("path", without_query(target)), ("protocol", protocol)])
}

/// A request's target up to its `?`, so that all requests for a page have one `path`. The payload keeps the query.
#[inline]
fn without_query(target: &str) -> &str {
    split_at(target, b'?').map_or(target, |(path, _)| path)
}

/// The text before and the text after the first `byte`, which must be ASCII. Quicker than `split_once` for short words.
#[inline]
fn split_at(text: &str, byte: u8) -> Option<(&str, &str)> {
    short::find(text.as_bytes(), |word| short::is_byte(word, byte)).map(|at| (&text[..at], &text[at + 1..]))
}

#[inline]
fn split_last_word(text: &str) -> Option<(&str, &str)> {
    text.bytes().rposition(|byte| byte == b' ').map(|at| (&text[..at], &text[at + 1..]))
}
