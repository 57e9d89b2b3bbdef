//! Tests that a line from a log shipper gives the same message as in a file, and what the shipper's metadata adds.
//!
//! A shipper sends either a line with a time and labels, as for Loki, or a JSON document, as for Elasticsearch.
//! Severities are syslog's numbers: 3 is error, 4 warning and 6 info.
use super::*;
use crate::lines::Encoding;
use crate::parse::Parser;
use crate::stream::Stream;
use serde_json::json;
use std::io::Cursor;
use std::path::Path;

/// 2025-03-04T05:06:07Z.
const TIME: i64 = 1_741_064_767_000_000;
/// The time of receipt, a year after [`TIME`].
const NOW: i64 = TIME + 365 * 24 * HOUR_MICROSECONDS;

fn to_record(parsed: Parsed<'_>) -> Record {
    let (Parsed::Text(record) | Parsed::Json(record, _)) = parsed else { panic!("{parsed:?}") };
    record.clone()
}

/// The message of a line that a shipper sends with these labels, and with [`TIME`] as the shipper's time.
fn relay_line(line: &str, labels: &[(&str, &str)]) -> Record {
    to_record(Relay::default().line(line, TIME, labels.iter().copied()))
}

fn fields(record: &Record) -> Vec<(&str, &str)> {
    record.fields.iter().collect()
}

/// The message of a line that is the whole content of a file named `shop`.
fn read_from_file(line: &str) -> Record {
    let mut parser = Parser::new(Relay::default().options);
    let mut stream = Stream::open(Cursor::new(format!("{line}\n")), Path::new("shop"), Encoding::Utf8).unwrap();
    let mut records = Vec::new();
    while stream.step(&mut parser, NOW, &mut |parsed| records.push(to_record(parsed))).unwrap() {}
    assert_eq!(records.len(), 1, "{line}");
    records.remove(0)
}

#[test]
fn shipped_line_gives_the_same_message_as_in_a_file_however_it_is_wrapped() {
    let mut relay = Relay::default();
    for line in [
        "no layout at all",
        "2025-03-04 05:06:07,120 ERROR [main] failed\njava.io.IOException: closed\n\tat a.B.c(B.java:1)",
        r#"{"level":40,"time":1741064767123,"pid":7,"hostname":"web-1","msg":"slow","a":{"b":[1]}}"#,
        r#"{"message":"ERROR is only a word here","traceId":"0123456789ABCDEF"}"#,
        r#"{"no":"message"}"#,
        r#"{"type":"login","logger":"shop","payload":"in","severity":5,"fields":{"user":25},"env_version":"0.8"}"#,
        r#"ts=2025-03-04T05:06:07Z level=warn msg="a b" user=ann"#,
        "<11>1 2025-03-04T05:06:07Z web-1 shop 7 - - refused",
        r#"192.0.2.1 - - [04/Mar/2025:05:06:07 +0000] "GET / HTTP/1.1" 200 5 "-" "curl""#,
        "2025-03-04T05:06:07.5Z stderr F WARN: low",
    ] {
        let expected = read_from_file(line);
        let labels = [("job", "shop")].into_iter();
        let wrapped = json!({"log": line}).to_string();
        assert_eq!(to_record(relay.line(&format!("\u{feff}{line}\r\n"), NOW, labels.clone())), expected);
        assert_eq!(to_record(relay.line(&wrapped, NOW, labels)), expected);
        assert_eq!(to_record(relay.document(&wrapped, "shop", NOW).unwrap()), expected);
        // Only a JSON object is a document by itself.
        let as_document = if line.starts_with('{') { Some(expected.clone()) } else { None };
        assert_eq!(relay.document(line, "shop", NOW).map(to_record), as_document);

        let logstash = json!({"message": line, "@version": "1", "event": {"original": line}}).to_string();
        let mut expected = expected;
        expected.fields.push("@version", "1");
        assert_eq!(to_record(relay.document(&logstash, "shop", NOW).unwrap()), expected);
    }
}

#[test]
fn labels_fill_the_columns_that_the_line_leaves_empty_and_otherwise_become_fields() {
    let id = "0123456789abcdef";
    let labels = [("job", "all"), ("app", "cart"), ("host", "web-1"), ("level", "warn"), ("traceID", id), ("msg", "m")];
    let text = relay_line("error: only a word", &labels);
    assert_eq!((text.logger.as_str(), text.hostname.as_deref(), text.severity), ("cart", Some("web-1"), 4));
    assert_eq!(fields(&text), [("trace_id", id), ("job", "all"), ("msg", "m")]);

    let labels = [("service_name", "cart"), ("level", "warn"), ("user", "ann"), ("zone", "b")];
    let json = relay_line(r#"{"msg":"m","level":"error","logger":"db","user":"ann","zone":"a"}"#, &labels);
    assert_eq!((json.logger.as_str(), json.severity), ("db", 3));
    assert_eq!(
        fields(&json),
        [("user", "ann"), ("zone", "a"), ("service.name", "cart"), ("level", "warn"), ("zone", "b")]
    );

    let container = relay_line("ERROR: failed", &[("container", "web"), ("level", "unknown")]);
    assert_eq!((container.logger.as_str(), container.severity), ("web", 3));
    assert_eq!(fields(&container), [("container", "web"), ("level", "unknown")]);
}

#[test]
fn shippers_time_replaces_only_a_local_time_that_differs_by_a_zones_offset() {
    // A line, and how many hours its message is after the shipper's time. With 0, the shipper's time has been used.
    for (line, hours) in [
        ("2025-03-04 07:06:07 INFO two zones east", 0),
        (r#"{"time":"2025-03-03 21:06:07","msg":"eight zones west"}"#, 0),
        ("Mar  4 07:06:07 web-1 sshd[7]: two zones east", 0),
        (r#"{"date":"2025-03-04T01:06:07Z","time":"2025-03-04 07:06:07","ts":"soon"}"#, 0),
        ("2025-03-04T03:06:07Z INFO late", -2),
        ("2025-03-04 04:06:07 +0100 INFO late", -2),
        ("2025-03-04T03:06:07.000000+00:00 web-1 sshd[7]: late", -2),
        (r#"{"date":"2025-03-04 03:06:07","time":"2025-03-04T03:06:07Z"}"#, -2),
        ("2025-03-02 05:06:07 INFO from an old file", -48),
    ] {
        assert_eq!(relay_line(line, &[]).timestamp, TIME + hours * HOUR_MICROSECONDS, "{line}");
    }
    // A line inherits nothing from the one before it.
    let mut relay = Relay::default();
    relay.line("2025-03-04 07:06:07 INFO local", TIME, [].into_iter());
    let late = r#"{"type":"a","payload":"b","timestamp":"2025-03-04T03:06:07Z"}"#;
    assert_eq!(to_record(relay.line(late, TIME, [].into_iter())).timestamp, TIME - 2 * HOUR_MICROSECONDS);
    // A wrapper without a time has only the time of receipt, which does not replace a local time.
    let undated = r#"{"log":"2025-03-04 03:06:07 INFO no shipper's time"}"#;
    assert_eq!(
        to_record(Relay::default().document(undated, "", TIME).unwrap()).timestamp,
        TIME - 2 * HOUR_MICROSECONDS
    );
}

#[test]
fn doubtful_time_in_a_line_stays_a_field() {
    // Keys that applications also use for times other than that of the line.
    for (key, value) in [
        ("date", "2025-03-01T00:00:00Z"),
        ("datetime", "2025-03-01 00:00:00"),
        ("t", "1740787200"),
        ("timeMillis", "1740787200000"),
        // A usual key with an implausible time: that of a future booking, and a duration in nanoseconds.
        ("time", "2025-08-01T00:00:00Z"),
        ("time", "123456789"),
    ] {
        for line in [json!({"msg": "booked", key: value}).to_string(), format!("msg=booked {key}=\"{value}\"")] {
            let document = json!({"@timestamp": "2025-03-04T05:06:07Z", "log": line}).to_string();
            let docker = json!({"log": format!("{line}\n"), "stream": "stdout", "time": "2025-03-04T05:06:07Z"});
            let entry = Record { payload: line.clone(), timestamp: TIME, ..Record::default() };
            // The line comes with the time `TIME` from a shipper, a wrapper, an outer record, containerd and Docker.
            for found in [
                relay_line(&line, &[]),
                to_record(Relay::default().document(&document, "hotel", NOW).unwrap()),
                to_record(Relay::for_payloads(Format::Auto).inside(&entry)),
                read_from_file(&format!("2025-03-04T05:06:07Z stdout F {line}")),
                read_from_file(&docker.to_string()),
            ] {
                assert_eq!((found.timestamp, found.fields.get(key)), (TIME, Some(value)), "{line}");
            }
        }
    }
    // Without a shipper's time, the doubtful time is the best there is.
    let undated = r#"{"log":"{\"date\":\"2025-03-04T05:06:07Z\"}"}"#;
    assert_eq!(to_record(Relay::default().document(undated, "", NOW).unwrap()).timestamp, TIME);
    // Monolog and log4j2 are known to write the line's own time under such keys.
    for line in [
        r#"{"message":"Monolog","level_name":"INFO","datetime":"2025-03-04T05:06:06+00:00"}"#,
        r#"{"message":"log4j2","loggerName":"a.B","timeMillis":1741064766000}"#,
    ] {
        assert_eq!(relay_line(line, &[]).timestamp, TIME - 1_000_000, "{line}");
    }
}

#[test]
fn documents_of_syslog_messages_keep_their_time_severity_and_host() {
    let time = "2025-03-04T06:06:07+01:00";
    let later = "2025-03-04T05:06:09Z";
    for document in [
        // rsyslog: its default, `jsonmesg`, and the template in its manual.
        json!({"message": "no", "fromhost": "web-1", "facility": "user", "priority": "err", "timegenerated": later,
            "timereported": time}),
        json!({"msg": "no", "timereported": time, "hostname": "web-1", "fromhost": "relay", "pri": "11",
            "syslogseverity": "3"}),
        json!({"@timestamp": time, "host": "web-1", "severity": "err", "facility": "local3", "message": "no"}),
        // syslog-ng.
        json!({"PRIORITY": "err", "MESSAGE": "no", "ISODATE": time, "HOST": "web-1", "DATE": "Mar  4 06:06:07"}),
        // Filebeat, logstash without ECS, and Fluent Bit.
        json!({"@timestamp": time, "message": "no", "host": {"hostname": "relay"},
            "log": {"syslog": {"hostname": "web-1", "severity": {"code": 3}}}}),
        json!({"@timestamp": time, "message": "no", "host": "web-1", "priority": 27, "facility_label": "system"}),
        json!({"@timestamp": time, "pri": "163", "host": "web-1", "ident": "shop", "message": "no"}),
    ] {
        let found = to_record(Relay::default().document(&document.to_string(), "syslog", NOW).unwrap());
        let columns = (found.timestamp, found.severity, found.hostname.as_deref(), found.payload.as_str());
        assert_eq!(columns, (TIME, 3, Some("web-1"), "no"), "{document}");
    }
    // An application's own keys that only resemble those of syslog stay fields.
    let ticket = relay_line(r#"{"msg":"opened","priority":1,"facility":"Leeds","host":"db","HOST":"::"}"#, &[]);
    assert_eq!((ticket.severity, ticket.hostname, ticket.fields.len()), (6, None, 4));
}

#[test]
fn wrapper_adds_its_columns_and_fields() {
    let line = r#"{"msg":"m","logger":"db"}"#;
    let beat = json!({"@timestamp": "2025-03-04T05:06:07Z", "message": line, "host": {"name": "web-1"},
        "service": {"name": "cart"}, "log": {"offset": 5}});
    let found = to_record(Relay::default().document(&beat.to_string(), "filebeat", NOW).unwrap());
    assert_eq!((found.timestamp, found.logger.as_str(), found.hostname.as_deref()), (TIME, "db", Some("web-1")));
    assert_eq!(fields(&found), [("log.offset", "5"), ("service.name", "cart"), ("_index", "filebeat")]);
}

#[test]
fn counters_stay_as_they_are_and_long_lines_are_cut() {
    let mut relay = Relay::default();
    let counter = r#"{"type":"counter","payload":"1","fields":{"name":"hits"}}"#;
    assert_eq!(relay.line(counter, TIME, [("job", "a")].into_iter()), Parsed::Statistic(counter));
    assert_eq!(relay.document(&json!({"log": counter}).to_string(), "a", TIME), Some(Parsed::Statistic(counter)));
    // `€` has three bytes, and the line is cut between two characters.
    let long = to_record(relay.line(&"€".repeat(LINE_BYTES_MAX / 2), TIME, std::iter::empty()));
    assert_eq!((long.payload.len(), relay.truncated()), (LINE_BYTES_MAX / 3 * 3, 1));
    assert_eq!(relay.document(r#"{"message":"cut"#, "a", TIME), None);
}

#[test]
fn local_time_gives_way_to_the_shippers_whatever_other_times_the_line_has() {
    let line = r#"{"time":"2025-03-04 07:06:07","@timestamp":"2099-01-01T00:00:00Z","msg":"booked"}"#;
    assert_eq!(relay_line(line, &[]).timestamp, TIME);
}

#[test]
fn logger_and_host_from_a_containers_labels_win_over_those_in_the_line() {
    let labels = [("container", "web"), ("host", "node-1")];
    let stream_labels = [("service_name", "web"), labels[0], labels[1]].map(|(key, value)| (key.into(), value.into()));
    let mut stream = StreamLabels::new(&Fields::from(stream_labels.to_vec()));
    for line in [
        r#"{"type":"user.created","logger":"x","hostname":"4f2a","payload":"a"}"#,
        r#"{"logger":"x","hostname":"4f2a","msg":"a"}"#,
    ] {
        let in_stream = to_record(Relay::default().line_of_stream(line, TIME, [].into_iter(), &mut stream));
        for found in [relay_line(line, &labels), in_stream] {
            assert_eq!((found.logger.as_str(), found.hostname.as_deref()), ("web", Some("node-1")), "{line}");
            assert_eq!(fields(&found), [("logger", "x"), ("hostname", "4f2a"), ("container", "web")], "{line}");
        }
    }
}
