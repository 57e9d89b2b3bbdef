//! Tests each [`Format`] of lines, and the joining of stack traces and of a container's partial lines into messages.
use super::*;

const TRACE_ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

/// Parses a text as the file `app.log` in the given format. Returns the messages and the parser's counts.
fn read_as(format: Format, text: impl Into<Vec<u8>>) -> (Vec<Record>, Counts) {
    let (records, parser) = read(Options { format, ..Options::default() }, "app.log", text);
    (records, parser.counts)
}

fn payloads(records: &[Record]) -> Vec<&str> {
    records.iter().map(|record| record.payload.as_str()).collect()
}

#[test]
fn structured_loggers_get_their_columns() {
    // Each case is `LINE -> LOGGER FIELDS`, and each line is the warning "disk low" at `TIME`. `ID` stands for a trace
    // ID, which is in upper case in the line and must be in lower case in the fields.
    let cases = r#"
{"level":40,"time":1741064767000,"pid":2,"hostname":"vm","name":"jo","trace_id":"ID","msg":"disk low"} -> app.log name=jo trace_id=ID
{"name":"shop","hostname":"vm","pid":2,"level":40,"user":7,"msg":"disk low","time":"2025-03-04T05:06:07.000Z","v":0} -> shop user=7 v=0
{"level":"warn","ts":1741064767.0000001,"logger":"shop","msg":"disk low","time":"12ms","traceID":"ID"} -> shop time=12ms trace_id=ID
{"level":"warn","list":[1,{"a":null,"b":"null"}],"time":"2025-03-04T07:06:07+02:00","message":"disk low"} -> app.log list[0]=1 list[1].b=null
{"time":"2025-03-04T05:06:07Z","level":"WARN+2","msg":"disk low","type":"t","payload":{"a":"b"}} -> app.log type=t payload.a=b
{"event":"login","level":"warning","msg":"disk low","time":"2025-03-04T05:06:07Z"} -> app.log event=login
{"user": 7, "event": "disk low", "level": "warning", "timestamp": 1741064767.0} -> app.log user=7
{"@t":"2025-03-04T05:06:07.0000000Z","@mt":"disk {@State:l}","@l":"Warning","@tr":"ID","State":"low"} -> app.log @mt=disk {@State:l} State=low trace_id=ID
{"Timestamp":"2025-03-04T06:06:07+01:00","Level":"Warning","MessageTemplate":"disk {S}","Properties":{"S":"low"}} -> app.log MessageTemplate=disk {S} Properties.S=low
{"@timestamp":"2025-03-04T05:06:07Z","log":{"level":"warn","logger":"a.B"},"message":"disk low","service.name":"shop","trace":{"id":"ID"}} -> shop log.logger=a.B trace_id=ID
{"L":"WARN","T":"2025-03-04T06:06:07.000+0100","N":"shop","C":"a.go:1","M":"disk low"} -> shop C=a.go:1
{"event":"disk low","log_level":"warning","timestamp":1.741064767e9,"T":"x"} -> app.log T=x
{"date":1741064767.0,"log":"disk low","level":"warn"} -> app.log
time="2025-03-04T05:06:07Z" level=warning msg="disk low" q="a \"b\"\x41\u00e9" empty= -> app.log q=a "b"Aé empty=
<12>1 2025-03-04T05:06:07Z vm shop 2 - [a b="c"] disk low -> shop facility=user a.b=c"#;
    for case in cases.replace("\"ID\"", &format!("\"{}\"", TRACE_ID.to_uppercase())).trim().lines() {
        let (line, expected) = case.split_once(" -> ").unwrap();
        let (records, counts) = read_as(Format::Auto, line);
        let record = &records[0];
        assert_eq!((record.timestamp, record.severity, record.payload.as_str()), (TIME, WARNING, "disk low"), "{line}");
        let found = format!("{} {}", record.logger, fields_text(record)).replace(TRACE_ID, "ID");
        assert_eq!((found.trim_end(), counts.remarks()), (expected, vec![]));
        let host_and_pid = if line.contains("vm") { Some(("vm", 2)) } else { None };
        assert_eq!(record.origin(""), host_and_pid);
    }
}

#[test]
fn unreadable_values_and_lines_are_kept_and_counted() {
    let text = "{\"time\":\"noon\",\"level\":\"loud\",\"msg\":\"a\"}\n{\"msg\":\"cut\n{\"n\":1}";
    let (records, counts) = read_as(Format::Json, text);
    assert_eq!(payloads(&records), ["a", "{\"msg\":\"cut", "{\"n\":1}"]);
    assert_eq!((records[0].timestamp, fields_text(&records[0]).as_str()), (NOW, "time=noon level=loud"));
    assert_eq!(counts, Counts { texts: 3, without_time: 1, without_severity: 1, unparsed: 1, ..Counts::default() });
}

#[test]
fn wide_json_keeps_nested_values_as_text() {
    let list = format!("[{}0]", "0,".repeat(10_000));
    let records = read_auto("app.log", format!(r#"{{"list":{list},"msg":"a"}}"#));
    assert!(payloads(&records) == ["a"] && fields_text(&records[0]) == format!("list={list}"));
}

#[test]
fn metlog_json_keeps_its_meaning_among_other_json() {
    let records =
        read_auto("app.log", "{\"type\":\"a\",\"payload\":\"p\"}\n{\"type\":\"b\",\"fields\":{\"message\":\"m\"}}");
    assert_eq!(
        Vec::from_iter(records.iter().map(|record| (record.r#type.as_str(), fields_text(record)))),
        [("a", "".into()), ("b", "message=m".into())]
    );
}

#[test]
fn reads_access_logs() {
    let text = r#"10.0.0.1 - jo [04/Mar/2025:06:06:07 +0100] "GET /a?b=1 HTTP/1.1" 200 12 "-" "Bot \"1\"" "-"
shop:443 ::1 - - [04/Mar/2025:05:06:07 +0000] "-" 408 -"#;
    for format in [Format::Auto, Format::Combined] {
        let (records, _) = read_as(format, text);
        assert_eq!((payloads(&records), records[0].timestamp), (vec!["GET /a?b=1 HTTP/1.1", "-"], TIME));
        let first =
            r#"client=10.0.0.1 user=jo method=GET path=/a protocol=HTTP/1.1 status=200 bytes=12 user_agent=Bot "1""#;
        assert_eq!(
            [fields_text(&records[0]), fields_text(&records[1])],
            [first, "vhost=shop:443 client=::1 status=408"]
        );
    }
}

#[test]
fn reads_syslog_files_in_the_given_zone() {
    let options = Options { format: Format::Auto, zone: "Europe/Berlin".parse().unwrap(), ..Options::default() };
    let record = read_records(options, "syslog", "Mar  4 06:06:07 vm sshd[2]: hello").remove(0);
    assert_eq!((record.timestamp, record.origin("")), (TIME, Some(("vm", 2))));
    assert_eq!([record.logger, record.payload], ["sshd", "hello"]);
}

#[test]
fn syslog_files_keep_their_order_in_the_repeated_hour() {
    let options = Options { format: Format::Syslog, zone: "Europe/Berlin".parse().unwrap(), ..Options::default() };
    // On this day Berlin's clocks go back from 03:00 (UTC+2) to 02:00 (UTC+1).
    let text = ["02:10", "02:50", "02:10", "02:50", "03:10"].map(|time| format!("Oct 26 {time}:00 vm app: text\n"));
    let records = read_records(options, "syslog", text.concat());
    let utc_minutes_of_day = Vec::from_iter(records.iter().map(|record| record.timestamp / 60_000_000 % 1_440));
    assert_eq!(utc_minutes_of_day, [10, 50, 70, 110, 130]);
}

#[test]
fn zones_in_text_are_applied_or_counted() {
    for time in [
        "2025-03-03 19:06:07 HST",
        "2025-03-03 20:06:07 AKST",
        "2025-03-04 18:06:07 NZDT",
        "2025-03-04 15:36:07 ACDT",
        "2025-03-04 07:06:07 UTC+2",
        "2025-03-04 10:36:07 GMT+05:30",
        "2025-03-03 09:06:07 PM PST",
        "Tue Mar  4 06:06:07 CET 2025",
        // A word that is no zone.
        "2025-03-04 05:06:07 POST",
    ] {
        let (records, counts) = read_as(Format::Auto, format!("{time} WARN slow"));
        assert_eq!((records[0].timestamp, records[0].severity, counts.without_time), (TIME, WARNING, 0), "{time}");
    }
    // Several zones are called AST, so this time counts as invalid.
    let (records, counts) = read_as(Format::Auto, "2025-03-04 05:06:07 AST slow");
    assert_eq!((records[0].timestamp, counts.without_time), (NOW, 1));
}

#[test]
fn no_part_of_a_time_in_text_is_dropped() {
    // The start of a line, and the time that it stands for.
    for (start, expected) in [
        ("2025-03-04 05:06:07 +07 app", "2025-03-03T22:06:07Z"),
        ("2025-03-04 05:06:07 +70 app.rows", "2025-03-04T05:06:07Z"),
        ("2025-03-04 05:06:07:123 +0200", "2025-03-04T03:06:07.123Z"),
        ("Sat Mar  4 05:06:07 PM UTC 2023", "2023-03-04T17:06:07Z"),
        ("Sat Mar 4 05:06:07 +07 2023", "2023-03-03T22:06:07Z"),
        ("Sat Mar  4 05:06:07 2023 +0200", "2023-03-04T03:06:07Z"),
        ("Sat, 04 Mar 2023 05:06:07 +0200", "2023-03-04T03:06:07Z"),
        ("Sat 04 Mar 2023 05:06:07 PM UTC", "2023-03-04T17:06:07Z"),
        ("Sat Mar 04 2023 05:06:07 GMT+0200 (EET)", "2023-03-04T03:06:07Z"),
        ("Mar  4 05:06:07 2023", "2023-03-04T05:06:07Z"),
        ("Mar  4 05:06:07 CET 2023", "2023-03-04T04:06:07Z"),
        ("Mar 04 2023 05:06:07", "2023-03-04T05:06:07Z"),
        // These numbers are not years.
        ("Mar  4 05:06:07 2048", "2025-03-04T05:06:07Z"),
        ("Mar  4 05:06:07 2023-q1.csv", "2025-03-04T05:06:07Z"),
    ] {
        let record = read_auto("app.log", format!("{start} ERROR x")).remove(0);
        let expected = chrono::DateTime::parse_from_rfc3339(expected).unwrap().timestamp_micros();
        assert_eq!((record.timestamp, record.severity), (expected, ERROR), "{start}");
    }
    let (_, counts) = read_as(Format::Auto, "Tue Mar  4 05:06:07 XYZT 2025 x");
    assert_eq!(counts.without_time, 1);
}

#[test]
fn fields_lose_their_colours_except_in_json() {
    let line = r#"{"level":"\u001b[31merror\u001b[39m","msg":"no","user":"\u001b[1mann\u001b[0m"}"#;
    let record = read_auto("app.log", line).remove(0);
    assert_eq!((record.severity, fields_text(&record).as_str()), (ERROR, "user=\x1b[1mann\x1b[0m"));
    let record =
        read_auto("app.log", "level=error msg=\"\x1b[1mno\x1b[0m\" user=\x1b[1mann\x1b[0m\n  at \x1b[1mpay\x1b[0m")
            .remove(0);
    assert_eq!((record.payload.as_str(), fields_text(&record).as_str()), ("no\n  at pay", "user=ann"));
    let options = Options { pattern: Regex::new("by (?<user>.*)").ok(), ..Options::default() };
    assert_eq!(fields_text(&read_records(options, "app", "by \x1b[1mann\x1b[0m")[0]), "user=ann");
}

#[test]
fn kubernetes_fields_come_before_those_of_the_line() {
    // The line has its own `pod` and `stream`. Both values of each key are kept, and Kubernetes' value is the first.
    let line = r#"2025-03-04T05:06:07Z stdout F {"msg":"a","pod":"other","stream":"video","logger":"own"}"#;
    let options = Options { format: Format::Auto, ..Options::default() };
    let record = read_records(options, "/var/log/pods/shop_web-1_0a-1b/app/0.log", line).remove(0);
    let expected = "pod=web-1 stream=stdout logger=own stream=video namespace=shop pod=other container=app";
    assert_eq!((record.logger.as_str(), fields_text(&record).as_str()), ("app", expected));
}

#[test]
fn text_stays_whole_and_gets_the_time_and_severity_at_its_start() {
    for (line, time, severity) in [
        ("2025-03-04 05:06:07,000 [main] ERROR a.B - no INFO", TIME, ERROR),
        ("2025-03-04T05:06:07Z WARN shop: slow", TIME, WARNING),
        ("2025/03/04 05:06:07 [error] 1#1: open() failed", TIME, ERROR),
        ("[Tue Mar 04 05:06:07 2025] [core:notice] up", TIME, NOTICE),
        ("2025-03-04 06:06:07.000 +01:00 [WRN] slow", TIME, WARNING),
        ("E0304 05:06:07.000000    1 main.go:1] failed", TIME, ERROR),
        ("2025-03-04 05:06:07 an error is only a word", TIME, INFO),
        ("250304 050607 148 WARN dfs.DataNode: slow", TIME, WARNING),
        ("2025-03-04 05:06:07 [warning  ] slow", TIME, WARNING),
        ("2025-03-04T05:06:07Z\terror\tfailed", TIME, ERROR),
        ("2025-03-04 08:06:07.000 +03 [12] ERROR:  failed", TIME, ERROR),
        ("2025-03-04 05:06:07 +03 degrees", TIME, INFO),
        ("ERROR 2025-03-04 05:06:07,000 failed", TIME, ERROR),
        ("[WARN ] 2025-03-04 05:06:07 slow", TIME, WARNING),
        ("\x1b[2m2025-03-04T05:06:07Z\x1b[0m \x1b[1;31mERROR\x1b[0m failed", TIME, ERROR),
        ("\x1b[31mERROR\x1b[0m[2025-03-04T05:06:07Z] failed", TIME, ERROR),
        ("WARNING:root:slow", NOW, WARNING),
        ("a=1 b=2", NOW, INFO),
    ] {
        let record = read_auto("app.log", line).remove(0);
        assert_eq!(
            (record.payload.as_str(), record.timestamp, record.severity),
            (&*without_colours(line), time, severity)
        );
    }
}

#[test]
fn joins_partial_lines_of_each_stream_and_parses_the_result() {
    let line = r#"{"level":"error","msg":"café"}"#.as_bytes();
    let cri = |head: &str, text: &[u8]| [b"2025-03-04T05:06:07Z ", head.as_bytes(), text, b"\n"].concat();
    // `P` marks a partial line, and `F` its final part. Byte 28 is in the middle of `é`.
    let parts = [cri("stdout P ", &line[..28]), cri("stderr F ", b"{}"), cri("stdout F ", &line[28..])].concat();
    let options = Options { format: Format::Auto, ..Options::default() };
    let (records, parser) = read(options, "/var/log/pods/shop_web-1_0a-1b/app/0.log", parts);
    assert_eq!((payloads(&records), parser.counts.lossy), (vec!["{}", "café"], 0));
    assert_eq!((records[1].timestamp, records[1].severity, records[1].logger.as_str()), (TIME, ERROR, "app"));
    assert_eq!(fields_text(&records[1]), "stream=stdout namespace=shop pod=web-1 container=app");

    let docker =
        |log| format!(r#"{{"log":"{log}","stream":"stderr","attrs":{{"tag":"t"}},"time":"2025-03-04T05:06:07Z"}}"#);
    let text = [docker("level=warn "), docker("msg=slow\\r\\n"), docker("cut")].join("\n");
    let options = Options { format: Format::Docker, ..Options::default() };
    let records = read_records(options, &format!("web-1_shop_my-app-{}.log", "0".repeat(64)), text);
    assert_eq!((payloads(&records), records[0].severity, records[1].timestamp), (vec!["slow", "cut"], WARNING, TIME));
    assert_eq!(fields_text(&records[0]), "stream=stderr attrs.tag=t namespace=shop pod=web-1 container=my-app");
}

/// Messages with stack traces: of Java, Python, a Go panic, a Rust panic, Java without a logger, and Go's zap.
const STACK_TRACES: [&str; 6] = [
    "ERROR failed\njava.io.IOException: closed\nby peer\n\tat a.B.c(B.java:1)\nCaused by: a.Oops\n\t... 3 more",
    "failed\nTraceback (most recent call last):\n  File \"a.py\", line 1\nKeyError: 'a'\n\nDuring handling of the above exception, \
     another exception occurred:\n\nTraceback (most recent call last):\n  File \"a.py\", line 3\nshop.Gone",
    "panic: nil map\n[signal SIGSEGV]\n\ngoroutine 1 [running]:\nmain.(*Cart).pay(0x1, {0x2})\n\t/a.go:1 +0x1\ncreated by main.main\n\t/a.go:2\nexit status 2",
    "thread 'main' panicked at src/main.rs:2:5:\nno cart\nstack backtrace:\n   0: shop::main\n             at ./src/main.rs:2:5\nnote: Some details are omitted",
    "Exception in thread \"main\" java.lang.Error\n\tat a.B.c(B.java:1)",
    "2025-03-04T05:06:07Z\tWARN\tslow\nmain.main\n\t/a.go:7",
];

#[test]
fn joins_stack_traces_with_their_message_and_nothing_else() {
    for trace in STACK_TRACES {
        let expected = ["before", trace, " INFO after", "Error: on its own", "{}", "last"];
        assert_eq!(payloads(&read_auto("app.log", expected.join("\n"))), expected);
        // In a container, a line on stdout follows each line of the trace on stderr.
        let in_container = |line| format!("2025-03-04T05:06:07Z stderr F {line}\n2025-03-04T05:06:07Z stdout F {{}}\n");
        let records = read_auto("app.log", String::from_iter(trace.lines().map(in_container)));
        assert_eq!(payloads(&records).last(), Some(&trace));
    }
}

#[test]
fn trailing_spaces_neither_split_a_stack_trace_nor_add_lines() {
    let trace = "2025-03-04 05:06:07 WARN slow \nmain.main \n\t/a.go:7 ";
    assert_eq!(payloads(&read_auto("app.log", format!("{trace}\n  \n\nnext one"))), [trace, "next one"]);
}

#[test]
fn blank_lines_around_json_add_no_rows() {
    assert_eq!(payloads(&read_auto("app.log", "\n{\"msg\":\"a\"}\n\n  \n{\"msg\":\"b\"}\n\n")), ["a", "b"]);
}

#[test]
fn start_pattern_decides_what_is_joined() {
    let multiline = Regex::new("^#").ok().map(Multiline::Start);
    let pattern = Regex::new("^#(?<n>.) (?<payload>.*)$").ok();
    let records = read_records(Options { multiline, pattern, ..Options::default() }, "app", "#1 a\nb\n\nc\n#2 d\n");
    assert_eq!((payloads(&records), fields_text(&records[0]).as_str()), (vec!["a\nb\n\nc", "d"], "n=1"));
}

#[test]
fn lines_that_are_not_joined_inherit_time_and_severity() {
    let text =
        "2025-03-04 05:06:07 ERROR a\nTraceback (most recent call last):\n  File\nKeyError\n2025-03-04 05:06:08 b\nc";
    let options = Options { format: Format::Auto, multiline: Some(Multiline::Off), ..Options::default() };
    let found =
        Vec::from_iter(read_records(options, "app", text).iter().map(|record| (record.timestamp, record.severity)));
    assert_eq!(
        found,
        [
            (TIME, ERROR),
            (TIME, ERROR),
            (TIME, ERROR),
            (TIME, ERROR),
            (TIME + 1_000_000, INFO),
            (TIME + 1_000_000, INFO)
        ]
    );
}
