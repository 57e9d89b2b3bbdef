//! Tests that access logs of any layout give their status and duration.
//!
//! In `fixtures/patterns.txt`, `== NAME` starts the samples of a pattern. Each sample is a line `@@ key=value …` with
//! some expected fields, followed by the message. An empty value means that the field is absent or empty.
use super::*;
use crate::parse::access::patterns::PATTERNS;

/// The fixture's samples for a pattern, each as its expected fields and its text.
fn samples_for(pattern_name: &str) -> Vec<(&'static str, &'static str)> {
    let fixture = include_str!("../../../fixtures/patterns.txt");
    let (_, rest) = fixture.split_once(&format!("== {pattern_name}\n")).expect(pattern_name);
    let section = rest.split("\n== ").next().unwrap();
    Vec::from_iter(section.split("@@ ").skip(1).map(|sample| sample.trim_end().split_once('\n').unwrap()))
}

#[test]
fn each_pattern_reads_its_samples() {
    for pattern in &PATTERNS {
        let samples = samples_for(pattern.name);
        let text = String::from_iter(samples.iter().map(|(_, text)| format!("{text}\n")));
        let (records, parser) = read(Options { format: Format::Auto, ..Options::default() }, "app.log", text);
        assert_eq!(parser.seen.formats, [(pattern.name, samples.len() as u64)]);
        for (record, (fields, text)) in records.iter().zip(samples) {
            assert_eq!((record.timestamp, record.payload.as_str()), (TIME, text));
            for (key, value) in fields.split(' ').map(|field| field.split_once('=').unwrap()) {
                assert_eq!(record.fields.get(key).unwrap_or_default(), value, "{key} of {text}");
            }
        }
    }
}

#[test]
fn the_duration_is_found_among_the_words_that_a_server_adds() {
    // The words after a line in the combined format, and the duration in milliseconds.
    for (extra, expected) in [
        (r#""-" 0.120"#, Some("120")),
        (r#"uct="0.001" rt=1.005 urt="0.900""#, Some("1005")),
        ("85 0.004 [shop-web-80] [] 10.0.0.7:80 612 0.003 200 8f2a", Some("4")),
        (r#"42 "web@docker" "http://10.0.0.7:80" 13ms"#, Some("13")),
        ("1234", None),
        ("2.75 10.0.0.7 1741064767.123", None),
    ] {
        let line = format!(r#"::1 - - [04/Mar/2025:05:06:07 +0000] "GET / HTTP/1.1" 200 1 "-" "curl/8.500" {extra}"#);
        assert_eq!(read_auto("access.log", line)[0].fields.get("duration_ms"), expected, "{extra}");
    }
}

#[test]
fn access_logs_in_json_and_syslog_get_the_same_fields() {
    for line in [
        r#"{"time_iso8601":"2025-03-04T05:06:07+00:00","status":"502","request_time":"0.012"}"#,
        r#"{"ts":1741064767.0,"request":{"uri":"/"},"duration":0.012,"status":502}"#,
        r#"{"start_time":"2025-03-04T05:06:07Z","duration":12,"response_code":502,"response_flags":"UF"}"#,
        r#"{"time":"2025-03-04T05:06:07Z","DownstreamStatus":502,"Duration":12000000,"msg":""}"#,
        r#"{"time":1741064767000,"res":{"statusCode":502},"responseTime":12}"#,
        r#"{"timestamp":"2025-03-04T05:06:07Z","httpRequest":{"status":502,"latency":"0.012s"}}"#,
        r#"Mar  4 05:06:07 lb haproxy[7]: ::1:5 [04/Mar/2025:05:06:07.000] in web/a 0/0/1/2/12 502 9 - - ---- 1/1/1/1/0 0/0 "GET / HTTP/1.1""#,
    ] {
        let record = read_auto("access.log", line).remove(0);
        let found = ["status", "duration_ms"].map(|key| record.fields.get(key));
        assert_eq!((record.timestamp, found), (TIME, [Some("502"), Some("12")]), "{line}");
        assert!(!record.payload.is_empty(), "{line}");
    }
    // A duration and a status alone do not make an access log.
    assert_eq!(read_auto("jobs.log", r#"{"duration":12,"status":200}"#)[0].fields.get("duration_ms"), None);
}

#[test]
fn times_of_an_aws_network_load_balancer_are_utc_whatever_the_configured_zone() {
    let line = "tls 2.0 2025-03-04T05:06:07 net/shop/c6e77e g3d4b5 192.0.2.39:51341 10.0.0.1:443 5 2 98 246";
    let options = Options { format: Format::Auto, zone: "Asia/Tokyo".parse().unwrap(), ..Options::default() };
    assert_eq!(read_records(options, "app.log", line)[0].timestamp, TIME);
}
