//! Tests [`TimeReader`]: the formats that it knows, a user's format and zone, and times that are ambiguous.
//!
//! The *repeated hour* is the one that occurs twice when clocks are set back. In Berlin on 2025-10-26, 02:30 is first
//! 00:30 UTC, and then 01:30 UTC.
use super::*;

/// 2026-01-02T03:04:05Z, the time of reading.
const NOW: i64 = 1_767_323_045_000_000;

fn micros(text: &str) -> i64 {
    DateTime::parse_from_rfc3339(text).unwrap().timestamp_micros()
}

/// Reads `text` with the user's strftime `format`, if any, and default `zone`. `expected` is the time in RFC 3339, or
/// `None` if the text must be rejected.
#[track_caller]
fn check(format: Option<&str>, zone: &str, text: &str, expected: Option<&str>) {
    let found = TimeReader::new(format, zone.parse().unwrap()).read(text, NOW, None);
    assert_eq!(found.map(|time| time.micros), expected.map(micros), "{text}");
}

#[test]
fn reads_the_usual_formats() {
    for (text, expected) in [
        ("2025-03-04T05:06:07.25Z", "2025-03-04T05:06:07.25Z"),
        ("2025-03-04T05:06:07+02:00", "2025-03-04T03:06:07Z"),
        ("2025-03-04T05:06:07.123+0200", "2025-03-04T03:06:07.123Z"),
        ("2025-03-04 05:06:07,125", "2025-03-04T05:06:07.125Z"),
        ("2025-03-04 05:06:07.008 UTC", "2025-03-04T05:06:07.008Z"),
        ("2025-03-04 05:06:07-05", "2025-03-04T10:06:07Z"),
        ("2025-03-04 05:06:07.5 +0100 CET", "2025-03-04T04:06:07.5Z"),
        ("05/Mar/2025:06:07:08 -0700", "2025-03-05T13:07:08Z"),
        ("Sun Dec 04 04:47:44 2005", "2005-12-04T04:47:44Z"),
        ("Fri Jul  4 05:06:07 PDT 2025", "2025-07-04T12:06:07Z"),
        ("2025-03-04 05:06:07 PM", "2025-03-04T17:06:07Z"),
        ("2025/03/04 12:06:07.5am +0100", "2025-03-03T23:06:07.5Z"),
        ("04.03.2025 12:06 p.m.", "2025-03-04T12:06:00Z"),
        ("2025-03-04 05:06:07:123 +0200", "2025-03-04T03:06:07.123Z"),
        ("Mar  4 05:06:07 2023", "2023-03-04T05:06:07Z"),
        ("31/Dec/2024:23:59:59 +0530", "2024-12-31T18:29:59Z"),
        ("2025.03.04 05:06:07", "2025-03-04T05:06:07Z"),
        ("03/24/2025 05:06:07", "2025-03-24T05:06:07Z"),
        ("20250304T050607Z", "2025-03-04T05:06:07Z"),
        ("2025-03-04-06.06.07.000000+060", "2025-03-04T05:06:07Z"),
        ("04-MAR-25 05.06.07.5000 PM", "2025-03-04T17:06:07.5Z"),
        ("Tuesday, March 4th, 2025 at 5:06 PM", "2025-03-04T17:06:00Z"),
        ("Mar 4, 2025 @ 05:06:07.000", "2025-03-04T05:06:07Z"),
        ("2025 Mar  4 05:06:07 +02", "2025-03-04T03:06:07Z"),
        ("2025-03-04T06:06:07+01:00[Europe/Berlin]", "2025-03-04T05:06:07Z"),
        ("20250304050607", "2025-03-04T05:06:07Z"),
        ("081109 203615", "2008-11-09T20:36:15Z"),
        ("1741064767", "2025-03-04T05:06:07Z"),
        ("1.7410647671234e+09", "2025-03-04T05:06:07.1234Z"),
        ("Tue, 04 Mar 2025 05:06:07 GMT", "2025-03-04T05:06:07Z"),
        ("1741064767.5", "2025-03-04T05:06:07.5Z"),
        ("1741064767123.5", "2025-03-04T05:06:07.1235Z"),
        ("1741064767123456", "2025-03-04T05:06:07.123456Z"),
        ("1741064767123456789", "2025-03-04T05:06:07.123456Z"),
    ] {
        check(None, "utc", text, Some(expected));
    }
    for text in ["", "yesterday", "2025-13-01 00:00:00", "12:00:00", "1899-01-01 00:00:00", "2025-03-04 17:06:07 PM"] {
        check(None, "utc", text, None);
    }
    check(None, "utc", "30/Feb/2025:06:07:08 -0700", None);
}

#[test]
fn a_short_date_needs_a_format() {
    check(None, "utc", "17/06/09 20:10:40", None);
    check(Some("%y/%m/%d %T"), "utc", "17/06/09 20:10:40", Some("2017-06-09T20:10:40Z"));
}

#[test]
fn digits_of_a_calendar_date_are_not_taken_for_a_number() {
    for text in ["202503040506", "2025030405", "201003040506", "250304050607", "2503040506"] {
        check(None, "utc", text, None);
    }
    check(Some("%Y%m%d%H%M"), "utc", "202503040506", Some("2025-03-04T05:06:00Z"));
    // Digits are seconds since 1970 if that gives a plausible time, or if they cannot be a date.
    check(None, "utc", "1703040506", Some("2023-12-20T02:48:26Z"));
    check(None, "utc", "2025999999", Some("2034-03-15T01:46:39Z"));
    // Digits that were rejected above are plausible as seconds when they are read in 2034.
    let in_2034 = 2_025_030_405 * SECOND;
    let found = TimeReader::new(None, Zone::default()).read("2025030405", in_2034, None);
    assert_eq!(found.map(|time| time.micros), Some(in_2034));
}

#[test]
fn missing_year_is_the_latest_not_in_the_future() {
    check(None, "utc", "Jan  2 03:04:05", Some("2026-01-02T03:04:05Z"));
    // A time may be up to a day ahead, to allow for any zone.
    check(None, "utc", "Jan 3 03:00:00", Some("2026-01-03T03:00:00Z"));
    check(None, "utc", "Dec 10 06:55:46", Some("2025-12-10T06:55:46Z"));
    check(None, "utc", "Feb 29 00:00:00", Some("2024-02-29T00:00:00Z"));
}

#[test]
fn applies_the_given_format_and_zone() {
    check(Some("%d-%m-%Y %H:%M"), "+02:00", "04-03-2025 05:06", Some("2025-03-04T03:06:00Z"));
    check(Some("%s"), "+02:00", "1741064767", Some("2025-03-04T05:06:07Z"));
    check(Some("%d/%b/%Y:%T %z"), "+02:00", "04/Mar/2025:05:06:07 +0000", Some("2025-03-04T05:06:07Z"));
    check(Some("%FT%T%z"), "+02:00", "2025-03-04T05:06:07Z", Some("2025-03-04T05:06:07Z"));
    check(Some("%F %T.%f"), "-05:00", "2025-03-04 05:06:07.987654", Some("2025-03-04T10:06:07.987654Z"));
    check(Some("%F %T,%f"), "utc", "2025-03-04 05:06:07,12", Some("2025-03-04T05:06:07.12Z"));
    check(Some("%F %T,%3f"), "utc", "2025-03-04 05:06:07,120", Some("2025-03-04T05:06:07.12Z"));
    check(Some("%Y"), "utc", "2025-03-04T05:06:07Z", None);
}

#[test]
fn zone_names_are_applied_or_rejected() {
    check(Some("%F %T %Z"), "utc", "2025-07-04 05:06:07 PDT", Some("2025-07-04T12:06:07Z"));
    // Several zones are called CST, so the name counts only if the configured zone uses it.
    check(Some("%F %T %Z"), "utc", "2025-07-04 05:06:07 CST", None);
    check(Some("%F %T %Z"), "Asia/Shanghai", "2025-07-04 08:06:07 CST", Some("2025-07-04T00:06:07Z"));
    check(None, "Europe/Berlin", "2025-01-04 05:06:07", Some("2025-01-04T04:06:07Z"));
    check(None, "Europe/Berlin", "2025-07-04 05:06:07", Some("2025-07-04T03:06:07Z"));
}

#[test]
fn first_syslog_line_is_in_the_second_pass_of_the_repeated_hour_only_if_it_is_read_then() {
    let time = syslog::parse("Oct 26 02:30:00 vm app: text").time.unwrap();
    let berlin = TimeReader::new(None, "Europe/Berlin".parse().unwrap());
    let read_at = |now: &str| berlin.read_syslog(time, micros(now), None).map(|time| time.micros);
    assert_eq!(read_at("2025-10-26T00:30:01Z"), Some(micros("2025-10-26T00:30:00Z")));
    assert_eq!(read_at("2025-10-26T01:30:01Z"), Some(micros("2025-10-26T01:30:00Z")));
    assert_eq!(read_at("2026-10-20T00:00:00Z"), Some(micros("2025-10-26T00:30:00Z")));
}

#[test]
fn previous_line_decides_in_the_repeated_hour() {
    let reader = TimeReader::new(None, "Europe/Berlin".parse().unwrap());
    let after = |previous| reader.read("2025-10-26 02:01:00", NOW, Some(micros(previous))).map(|time| time.micros);
    assert_eq!(after("2025-10-26T00:00:59Z"), Some(micros("2025-10-26T00:01:00Z")));
    assert_eq!(after("2025-10-26T00:59:59Z"), Some(micros("2025-10-26T01:01:00Z")));
}
