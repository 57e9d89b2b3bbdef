//! Tests which parts of a line become a message's time, severity and payload, and which stay fields.
use super::*;
use metlog_model::time::HOUR;

fn columns(record: &Record) -> (i64, u8, &str) {
    (record.timestamp, record.severity, &record.payload)
}

#[test]
fn time_and_severity_are_found_in_many_spellings() {
    // Each line is an error at `TIME`.
    for line in [
        r#"2025-03-04 12:06:07.000 +07,"jo","shop",498,"[local]",67c6.1f2,3,"SELECT",2025-03-04 12:06:01 +07,9/0,0,ERROR,42P01,"no""#,
        "2025-03-04 02:06:07 -03 ERROR no",
        "[2025-03-04 12:06:07 +07] ERROR no",
        "[2025-03-03 9:06:07 pm -0800] ERROR no",
        "2025/03/04 5:06:07 a.m. ERROR no",
        "1.741064767e+09\terror\tno",
        r#"{"eventTime":"2025-03-04T05:06:07Z","severity_text":"ERROR","body":"no"}"#,
        r#"{"timeUnixNano":"1741064767000000000","severityNumber":17,"body":{"stringValue":"no"}}"#,
        r#"{"created":1741064767.0,"levelno":40,"message":"no"}"#,
        r#"{"EdgeStartTimestamp":1741064767000000000,"status":"error"}"#,
        r#"{"ts":1741064767000.0,"caller":"a.go:1","msg":"no","err":"closed"}"#,
        r#"{"level":"info","ts":1741064767,"msg":"record","record":{"error_severity":"ERROR","message":"no"}}"#,
        r#"{"date":"2025-03-04","time":"05:06:07","level":"error"}"#,
        r#"{"version":"1.1","host":"a","short_message":"no","timestamp":1741064767,"level":3}"#,
        "timestamp=2025-03-04T05:06:07Z level=error event=no retried",
    ] {
        let record = read_auto("app.log", line).remove(0);
        assert_eq!((record.timestamp, record.severity), (TIME, ERROR), "{line}");
        let is_json_with_text = line.starts_with('{') && line.contains("\"no\"");
        if is_json_with_text {
            assert_eq!(record.payload, "no", "{line}");
        }
    }
    // A `status` is the severity only if it is the name of a level, and the line has no other level.
    for line in [r#"{"status":"failed","err":"x"}"#, r#"{"status":3}"#, r#"{"level":"info","status":"error"}"#] {
        assert_eq!(read_auto("app.log", line)[0].severity, INFO, "{line}");
    }
}

/// The JavaScript client's transport for pino is tested with the same examples.
#[test]
fn lines_of_pino_are_read_as_its_transport_reads_them() {
    let vectors = std::fs::read_to_string("../../schemas/examples/client.records.json").unwrap();
    let vectors: serde_json::Value = serde_json::from_str(&vectors).unwrap();
    for vector in vectors["pino"].as_array().unwrap() {
        let record = read_auto("app.log", vector["line"].as_str().unwrap()).remove(0);
        let time = vector["timestamp"].as_i64().unwrap_or(NOW);
        let severity = u8::try_from(vector["severity"].as_u64().unwrap()).unwrap();
        assert_eq!(columns(&record), (time, severity, vector["payload"].as_str().unwrap()), "{}", vector["case"]);
    }
}

#[test]
fn an_applications_own_level_time_and_message_in_a_pino_line_stay_fields() {
    let line = r#"{"level":50,"time":1741064767000,"@l":"INFO","@t":"2001-01-01T00:00:00Z","msg":"a","msg":"no"}"#;
    let record = read_auto("app.log", line).remove(0);
    assert_eq!(columns(&record), (TIME, ERROR, "no"));
    assert_eq!(Vec::from_iter(record.fields.iter()), [("@l", "INFO"), ("@t", "2001-01-01T00:00:00Z"), ("msg", "a")]);
}

/// Parses a text for a user who has named the keys of the time (`at.utc`), severity (`how`) and message (`what`).
fn read_with_named_keys(text: &str) -> (Vec<Record>, Parser) {
    let mut parser = Parser::new(Options { format: Format::Auto, ..Options::default() });
    let key = |name: &str| Some(name.to_owned());
    parser.set_keys(Keys { time: key("at.utc"), severity: key("how"), message: key("what"), ..Keys::default() });
    read_with(parser, "app.log", text)
}

#[test]
fn named_keys_win_in_json_logfmt_and_tables() {
    for text in [
        r#"{"time":1,"at":{"utc":1741064767},"level":"info","how":"error","msg":"other","what":"no"}"#,
        r#"{"type":"a","payload":"b","at.utc":1741064767,"how":"error","what":"no"}"#,
        r#"{"level":30,"pid":7,"hostname":"a","at.utc":1741064767,"how":"error","what":"no","msg":"other"}"#,
        "at.utc=1741064767 how=error what=no",
        "what;how;at.utc\nno;error;1741064767",
    ] {
        let (records, parser) = read_with_named_keys(text);
        assert_eq!((columns(&records[0]), parser.remarks()), ((TIME, ERROR, "no"), vec![]), "{text}");
    }
    // A line without the named keys is read by the usual keys, with a warning.
    let (records, parser) = read_with_named_keys(r#"{"time":1741064767,"level":"error","msg":"no"}"#);
    assert_eq!(columns(&records[0]), (TIME, ERROR, "no"));
    assert!(parser.warnings()[0].to_string().starts_with("1 line does not have a key that is named"));
}

#[test]
fn a_pattern_adds_to_the_fields_of_json() {
    let pattern = Regex::new(r#""at":"(?<time>[^"]+)".*order (?<order>\d+)"#).ok();
    let line = r#"{"at":"2025-03-04T05:06:07Z","level":"error","msg":"order 7 failed","user":"ann"}"#;
    let record =
        read_records(Options { format: Format::Json, pattern, ..Options::default() }, "app.log", line).remove(0);
    assert_eq!(columns(&record), (TIME, ERROR, "order 7 failed"));
    assert_eq!(["user", "order"].map(|key| record.fields.get(key)), [Some("ann"), Some("7")]);
}

#[test]
fn a_line_without_a_time_inherits_the_previous_time_unless_it_is_read_much_later() {
    let text = "{\"time\":1741064767}\n{\"msg\":\"a\"}\n{\"time\":\"noon\"}\n{\"msg\":\"later\"}\n";
    let mut parser = Parser::new(Options { format: Format::Auto, ..Options::default() });
    let mut stream = Stream::open(text.as_bytes(), Path::new("app.log"), Encoding::Utf8).unwrap();
    let later = NOW + HOUR;
    let mut times = Vec::new();
    for now in [NOW, NOW, NOW, later] {
        let mut each = |parsed: Parsed<'_>| {
            let Parsed::Text(record) = parsed else { panic!("{parsed:?}") };
            times.push(record.timestamp);
        };
        stream.step(&mut parser, now, &mut each).unwrap();
    }
    assert_eq!(times, [TIME, TIME, TIME, later]);
    // There is one remark each for the inherited time, the invalid time, and the time of reading.
    assert_eq!(Vec::from_iter(parser.remarks().iter().map(|remark| remark.lines)), [1, 1, 1]);
}

#[test]
fn each_event_of_cloudtrail_is_a_row() {
    let event = r#"{"eventTime": "2025-03-04T05:06:07Z","list": [{"a": "]}"}]}"#;
    let compact = format!(r#"{{"Records":[{event},{event}]}}"#);
    let indented = format!("{{\n  \"Records\": [\n    {event},\n    {event}\n  ]\n}}\n");
    for (text, count) in [(compact.clone(), 2), (indented, 2), (format!("{{\"Records\":[]}}\n{compact}{compact}"), 4)] {
        let records = read_auto("trail.json", text);
        assert_eq!(Vec::from_iter(records.iter().map(columns)), vec![(TIME, INFO, event); count]);
    }
    // An application's own list of records is not split.
    assert_eq!(read_auto("app.log", "{\"records\":[{\"id\":1}],\"msg\":\"saved\"}\n")[0].payload, "saved");
}

#[test]
fn colours_are_removed_from_text_unless_lines_are_kept_as_they_are() {
    let line = "\x1b[2mshop::cart\x1b[0m\x1b[2m:\x1b[0m refused\x1b[2J";
    assert_eq!(read_auto("app.log", line)[0].payload, "shop::cart: refused\x1b[2J");
    assert_eq!(read_auto("app.log", serde_json::json!({ "msg": line }).to_string())[0].payload, line);
    assert_eq!(read_records(Options::default(), "app.log", line)[0].payload, line);
}

#[test]
fn the_time_of_an_access_log_is_read_from_a_key_and_from_a_group() {
    assert_eq!(read_auto("app.log", r#"{"time_local":"04/Mar/2025:06:06:07 +0100","msg":"a"}"#)[0].timestamp, TIME);
    let (records, _) = read_with_pattern(Some("^at (?<time>.*)"), "at 04/Mar/2025:06:06:07 +0100");
    assert_eq!(records[0].timestamp, TIME);
}

/// Parses a line that has [`TIME`] as a clock at +07:00 shows it, and then `rest`. `zone` is the configured zone.
/// Returns how many hours too late the message is dated, and the parser's warnings.
fn hours_late_and_warnings(zone: &str, rest: &str) -> (i64, String) {
    let options = Options { format: Format::Auto, zone: zone.parse().unwrap(), ..Options::default() };
    let (records, parser) = read(options, "app.log", format!("2025-03-04 12:06:07 {rest}"));
    let hours_late = (records[0].timestamp - TIME) / HOUR;
    (hours_late, String::from_iter(parser.warnings().iter().map(Remark::to_string)))
}

#[test]
fn a_number_that_may_be_an_offset_is_reported_unless_the_zone_agrees() {
    let warning = "1 line has a number like +07 after the time, not taken for its zone: see --time-zone";
    assert_eq!(hours_late_and_warnings("utc", "+07 app started"), (7, warning.to_owned()));
    assert_eq!(hours_late_and_warnings("+07:00", "+07 app started"), (0, String::new()));
    for rest in ["+70 rows", "+07% load", "+00 app started"] {
        assert_eq!(hours_late_and_warnings("utc", rest), (7, String::new()), "{rest}");
    }
}

#[test]
fn a_line_is_read_alike_whatever_keys_the_line_before_had() {
    // The parser caches the meaning of the previous line's keys. The lines of each pair look alike, but differ in a
    // value or key that changes that meaning.
    let lines = [
        r#"{"time":1741064767,"name":"shop","v":0}"#,
        r#"{"time":1741064767,"name":"shop","v":1}"#,
        r#"{"time":1741064767,"host":"web1","facility":"cron"}"#,
        r#"{"time":1741064767,"host":"web1","facility":"gym"}"#,
        r#"{"time":1741064767,"msg":"record","record":{"message":"a"}}"#,
        r#"{"time":1741064767,"msg":"other","record":{"message":"a"}}"#,
        r#"{"time":1741064767,"status":200,"request_time":0.1}"#,
        r#"{"time":1741064767,"status":200,"request_size":0.1}"#,
    ];
    assert_eq!(read_auto("a", lines.join("\n")), lines.map(|line| read_auto("a", line)).concat());
}
