//! Tests the parser with a user's pattern and on verbatim lines, and has the helpers that the submodules share.
//!
//! A *remark* tells the user how many lines had some problem.
mod access;
mod allocations;
mod columns;
mod containers;
mod formats;
mod joiner;
pub(crate) mod layouts;
mod plans;
mod tables;

use super::*;
use crate::lines::{Encoding, LINE_BYTES_MAX};
use crate::stream::Stream;

/// 2025-03-04T05:06:07Z, the time that most test lines state.
const TIME: i64 = 1_741_064_767_000_000;
/// 2026-01-02T03:04:05Z, the time of reading. A message gets this time if the parser finds no other.
pub(crate) const NOW: i64 = 1_767_323_045_000_000;

// Severities, which are syslog's numbers. A message without a level gets `INFO`.
const CRITICAL: u8 = 2;
const ERROR: u8 = 3;
const WARNING: u8 = 4;
const NOTICE: u8 = 5;
const INFO: u8 = 6;
const DEBUG: u8 = 7;

/// Parses `bytes` as the content of a file at `path`. Also returns the parser, which has the counts.
pub(crate) fn read(options: Options, path: &str, bytes: impl Into<Vec<u8>>) -> (Vec<Record>, Parser) {
    read_with(Parser::new(Options { r#type: "line".into(), ..options }), path, bytes)
}

fn read_with(mut parser: Parser, path: &str, bytes: impl Into<Vec<u8>>) -> (Vec<Record>, Parser) {
    let mut records = Vec::new();
    let mut stream = Stream::open(std::io::Cursor::new(bytes.into()), Path::new(path), Encoding::Utf8).unwrap();
    let mut each = |parsed: Parsed<'_>| {
        if let Parsed::Text(record) | Parsed::Json(record, _) = parsed {
            records.push(record.clone());
        }
    };
    while stream.step(&mut parser, NOW, &mut each).unwrap() {}
    (records, parser)
}

/// Like [`read`], but returns only the messages.
fn read_records(options: Options, path: &str, bytes: impl Into<Vec<u8>>) -> Vec<Record> {
    let (records, _) = read(options, path, bytes);
    records
}

/// Like [`read_records`], with each line's format detected.
pub(crate) fn read_auto(path: &str, bytes: impl Into<Vec<u8>>) -> Vec<Record> {
    read_records(Options { format: Format::Auto, ..Options::default() }, path, bytes)
}

/// Parses a text with a user's pattern or, without one, as verbatim lines.
fn read_with_pattern(pattern: Option<&str>, text: &str) -> (Vec<Record>, Counts) {
    let pattern = pattern.map(|pattern| Regex::new(pattern).unwrap());
    let (records, parser) = read(Options { pattern, ..Options::default() }, "app", text);
    (records, parser.counts)
}

/// A record's fields as `key=value`, separated by spaces.
fn fields_text(record: &Record) -> String {
    Vec::from_iter(record.fields.iter().map(|(key, value)| format!("{key}={value}"))).join(" ")
}

#[test]
fn groups_become_columns_and_fields() {
    let pattern = r"^(?<time>\d{6} \d{6}) (?<pid>\d+) (?<severity>\w+) (?<logger>[^:]+): (?<payload>(?<verb>\w+).*?(?<block>blk_\S+)?)$";
    let (records, _) = read_with_pattern(Some(pattern), "081109 203615 148 WARN dfs.DataNode: lost a block");
    let expected = Record {
        timestamp: 1_226_262_975_000_000,
        r#type: "line".into(),
        logger: "dfs.DataNode".into(),
        severity: WARNING,
        pid: Some(148),
        payload: "lost a block".into(),
        fields: vec![("verb".into(), "lost".into())].into(),
        ..Record::default()
    };
    assert_eq!(records, [expected]);
}

#[test]
fn lines_with_unreadable_groups_or_no_match_are_kept_and_counted() {
    let (records, counts) =
        read_with_pattern(Some(r"^(?<time>\S+) (?<severity>\S+) (?<type>\S+)"), "noon loud login\nshort");
    assert_eq!(counts, Counts { texts: 2, without_time: 1, without_severity: 1, unmatched: 1, ..Counts::default() });
    let found: Vec<_> =
        records.iter().map(|record| (record.timestamp, record.r#type.as_str(), record.payload.as_str())).collect();
    assert_eq!(found, [(NOW, "login", "noon loud login"), (NOW, "line", "short")]);
}

#[test]
fn a_stack_trace_makes_a_line_without_a_level_an_error() {
    let go = "goroutine 6 [running]:\nmain.pay()\n\t/app/main.go:12 +0x1d\n";
    let java = "java.lang.IllegalStateException: boom\n\tat shop.Cart.pay(Cart.java:17)\n";
    for (text, severity) in [
        (format!("2025/03/04 05:06:07 http: panic serving 127.0.0.1:4: boom\n{go}"), ERROR),
        (format!("2025-03-04 05:06:07 cannot pay\n{java}"), ERROR),
        (format!("2025-03-04 05:06:07 WARN cannot pay\n{java}"), WARNING),
        ("2025-03-04 05:06:07 will pay\n  at noon\n".to_owned(), INFO),
    ] {
        let records = read_auto("app.log", text.clone());
        assert_eq!(Vec::from_iter(records.iter().map(|record| record.severity)), [severity], "{text}");
    }
}

#[test]
fn reads_severities_of_common_loggers() {
    let (records, counts) =
        read_with_pattern(Some(r"\[(?<severity>.*)\]"), "[WARN ]\n[ info]\n[WRN]\n[FTL]\n[50]\n[20]\n[3]");
    assert_eq!(records.iter().map(|record| record.severity).collect::<Vec<_>>(), [4, 6, 4, 2, 3, 7, 3]);
    assert_eq!(counts.without_severity, 0);
}

#[test]
fn stack_traces_inherit_time_and_severity() {
    let text = "1741064767 ERROR failed\njava.io.IOException: closed\n\tat Cart.pay\n1741064768 ERROR again\nbanner";
    let (records, _) = read_with_pattern(Some(r"^(?<time>\d+) (?<severity>\w+)"), text);
    let seconds_after_time = |record: &Record| record.timestamp / 1_000_000 - TIME / 1_000_000;
    let found = Vec::from_iter(records.iter().map(|record| (seconds_after_time(record), record.severity)));
    assert_eq!(found, [(0, ERROR), (0, ERROR), (0, ERROR), (1, ERROR), (1, INFO)]);
}

#[test]
fn json_that_a_listener_would_reject_is_kept_as_text() {
    let long_name = format!(r#"{{"type":"{}","payload":"x"}}"#, "t".repeat(300));
    for line in [
        r#"{"type":"order","severity":"INFO","payload":"x"}"#,
        r#"{"type":"order","timestamp":1741064767,"payload":"x"}"#,
        r#"{"type":"counter","payload":"many","fields":{"name":"hits"}}"#,
        &long_name,
    ] {
        let (records, counts) = read_with_pattern(None, line);
        assert_eq!((records[0].payload.as_str(), counts.invalid_json), (line, 1));
    }
    // An object as the payload and an escape in the type are valid. The last line is not Metlog JSON at all.
    let (records, _) = read_with_pattern(None, r#"{"type":"order","payload":{"id":1}}"#);
    assert_eq!(records[0].payload, r#"{"id":1}"#);
    let (records, counts) =
        read_with_pattern(None, "{\"type\":\"es\\u0063aped\",\"payload\":\"p\"}\n{\"type\":\"x\",\"msg\":1}");
    assert_eq!((records[0].r#type.as_str(), records[1].r#type.as_str()), ("escaped", "line"));
    assert_eq!(counts, Counts { json: 1, texts: 1, ..Counts::default() });
}

#[test]
fn long_lines_stay_whole_even_if_groups_repeat_them() {
    let mut packer = crate::pack::Packer::new(&crate::pack::Origin::default());
    let line = "€".repeat(LINE_BYTES_MAX / 3);
    for pattern in [None, Some("(?<a>(?<b>(?<c>(?<d>.*))))")] {
        let (records, counts) = read_with_pattern(pattern, &line);
        assert!(records.len() == 1 && records[0].payload == line && counts.truncated == 0);
        let sequence = 0;
        let fragments = packer.encode(&records, sequence, NOW).unwrap();
        assert_eq!(fragments.len(), 43, "one copy of the line's 2 MiB, in fragments of 48 KiB");
    }
}

#[test]
fn suggests_a_format_without_applying_it() {
    for (line, expected) in [
        (r#"{"level":"error","msg":"x"}"#, Some(Format::Json)),
        ("2025-03-04T05:06:07Z stdout F x", Some(Format::Cri)),
        ("level=error msg=x", Some(Format::Logfmt)),
        ("a=b is mere text", None),
    ] {
        let (records, parser) = read(Options::default(), "app", line);
        let verbatim = (records[0].payload.as_str(), records[0].severity, records[0].fields.len());
        assert_eq!((parser.suggestion, verbatim), (expected, (line, INFO, 0)));
    }
}

#[test]
fn does_not_take_ordinary_lines_for_another_format() {
    let first = |format, line: &str| read_records(Options { format, ..Options::default() }, "app", line).remove(0);
    let prose = first(Format::Auto, "2025-03-04T05:06:07Z Starting server: listening on 80");
    assert!(prose.hostname.is_none() && prose.payload.contains("Starting server: listening"), "{prose:?}");
    assert_eq!(first(Format::Logfmt, "Connection to db failed retry=3").payload, "Connection to db failed retry=3");
    let serilog = r#"{"@t":"2025-03-04T05:06:07Z","@mt":"Paid","@l":"Error","type":"card","req":{"payload":"x"}}"#;
    let serilog = first(Format::Auto, serilog);
    assert_eq!((serilog.timestamp, serilog.severity, serilog.payload.as_str()), (TIME, ERROR, "Paid"));
    assert_eq!(first(Format::Auto, "2025-03-04 05:06:07 PM started").timestamp, TIME + 12 * metlog_model::time::HOUR);
}

#[test]
fn a_trace_or_span_id_has_only_hexadecimal_digits() {
    for last in (0..=127).map(char::from) {
        let expected = last.is_ascii_hexdigit().then(|| format!("0123456789abcde{}", last.to_ascii_lowercase()));
        assert_eq!(crate::parse::columns::id(&format!("0123456789ABcde{last}")), expected);
    }
    assert_eq!(crate::parse::columns::id("0123456789abcdé"), None);
}
