//! Tests the table of layouts, and the joining of lines, on what known programs write.
//!
//! In the fixture, `==` starts a file, and `@@` a message: its severity, its time (`0` for that of all samples, `now`
//! for the time of reading, `clock` for the samples' time of day on the day before), and the name of its layout.
use super::*;
use crate::parse::layout::LAYOUTS;
use metlog_model::time::DAY;

/// One message of the fixture, and what is expected of it.
pub struct Sample {
    file: &'static str,
    pub text: String,
    severity: u8,
    timestamp: i64,
    layout: &'static str,
}

/// Parses the fixture.
pub fn messages() -> Vec<Sample> {
    let mut file = "";
    let mut samples = Vec::<Sample>::new();
    for line in include_str!("../../../fixtures/layouts.txt").lines() {
        if let Some(name) = line.strip_prefix("== ") {
            file = name;
        } else if let Some(expected) = line.strip_prefix("@@ ") {
            let mut words = expected.splitn(3, ' ');
            let severity = words.next().unwrap().parse().unwrap();
            let timestamp = match words.next() {
                Some("now") => NOW,
                Some("clock") => (NOW / DAY - 1) * DAY + TIME % DAY,
                _ => TIME,
            };
            samples.push(Sample { file, text: String::new(), severity, timestamp, layout: words.next().unwrap_or("") });
        } else {
            let text = &mut samples.last_mut().unwrap().text;
            let separator = if text.is_empty() { "" } else { "\n" };
            text.extend([separator, &line.replace('␛', "\x1b")]);
        }
    }
    samples
}

fn auto(text: impl Into<Vec<u8>>) -> (Vec<Record>, Parser) {
    read(Options { format: Format::Auto, ..Options::default() }, "app.log", text)
}

fn fields(record: &Record) -> String {
    Vec::from_iter(record.fields.iter().map(|(key, value)| format!("{key}={value}"))).join(" ")
}

#[test]
fn each_layout_reads_its_samples() {
    let samples = messages();
    let times = TimeReader::new(None, Zone::default());
    let layout = |sample: &Sample| Head::from_layouts(&sample.text, &times).map_or("", |head| head.layout.name);
    let wrong = samples
        .iter()
        .filter(|sample| layout(sample) != sample.layout)
        .map(|sample| (layout(sample), sample.text.as_str()));
    assert_eq!(Vec::from_iter(wrong), []);
    for layout in &LAYOUTS {
        assert!(samples.iter().any(|sample| sample.layout == layout.name), "{} has no sample", layout.name);
    }
}

#[test]
fn messages_of_known_programs_stay_whole_with_their_time_and_severity() {
    let samples = messages();
    let mut wrong = Vec::new();
    for file in samples.chunk_by(|a, b| a.file == b.file) {
        let text = String::from_iter(file.iter().map(|sample| format!("{}\n", sample.text)));
        let plain = Vec::from_iter(file.iter().map(|sample| without_colours(&sample.text)));
        let expected =
            Vec::from_iter(file.iter().zip(&plain).map(|(sample, text)| (sample.severity, sample.timestamp, &**text)));
        let undated = file.iter().filter(|sample| sample.timestamp == NOW).count() as u64;
        let in_container = text.lines().map(|line| format!("2025-03-04T05:06:07Z stderr F {line}\n"));
        for (records, parser) in [auto(text.as_str()), auto(text.replace('\n', "\r\n"))] {
            let found = Vec::from_iter(
                records.iter().map(|record| (record.severity, record.timestamp, record.payload.as_str())),
            );
            if found != expected
                || parser.undated() != undated
                || records.iter().any(|record| record.logger != "app.log")
            {
                wrong.push(format!("{}: {found:#?}", file[0].file));
                break;
            }
        }
        let records = auto(String::from_iter(in_container)).0;
        let is_whole = |sample: &&Sample| {
            records.iter().any(|record| record.payload == without_colours(&sample.text) && record.timestamp == TIME)
        };
        let torn = file.iter().filter(|sample| sample.severity <= 3 && !is_whole(sample));
        wrong.extend(torn.map(|sample| format!("in a container: {}", sample.text)));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_wrong_guess_joins_a_bounded_number_of_lines() {
    let (records, parser) = auto(format!("2025-03-04 05:06:07 ERROR failed\n{}", "some output\n".repeat(150)));
    assert_eq!((records.len(), parser.more.inherited), (51, 50));
}

#[test]
fn a_level_below_that_of_the_line_before_starts_a_message() {
    let left = [
        "[03/14/25 05:06:07] INFO     saved",
        "                    WARNING  slow, and",
        "                             ERROR is only a word here",
        "                    ERROR    refused",
        "                    DEBUG    retrying",
    ];
    let right = ["2025-03-14 05:06:07 [é]    INFO saved", "                    [é] WARNING slow", "  ERROR quoted"];
    for (lines, expected) in [(&left[..], &[6, 4, 3, 7][..]), (&right, &[6, 4])] {
        let records = auto(lines.join("\n")).0;
        assert_eq!(Vec::from_iter(records.iter().map(|record| record.severity)), expected);
        assert!(records.iter().all(|record| record.timestamp == 1_741_928_767_000_000));
    }
}

#[test]
fn details_of_postgresql_are_joined_wherever_the_prefix_counts_lines() {
    for prefix in ["[811]: [#-1] user=shop,db=shop ", "[#] [811] ", "67c68a3f.32b #: ", "[811-#] "] {
        let lines = [(9, "ERROR:  duplicate key"), (10, "DETAIL:  Key (id)=(1) exists."), (11, "STATEMENT:  insert")];
        let line = |(number, text): (u8, &str)| {
            format!("2025-03-04 05:06:07 UTC {}{text}\n", prefix.replace('#', &number.to_string()))
        };
        let records = auto(lines.map(line).concat()).0;
        assert_eq!(Vec::from_iter(records.iter().map(|record| record.severity)), [3], "{prefix}");
    }
}

#[test]
fn other_formats_are_not_joined_with_an_error() {
    let others = [
        r#"{"msg":"a"}"#,
        "level=info msg=a",
        "<14>shop: a",
        r#"web - - [04/Mar/2025:05:06:07 +0000] "GET / HTTP/1.1" 200 1"#,
    ];
    for other in others {
        assert_eq!(auto(format!("2025-03-04 05:06:07 ERROR a\njava.io.IOException\n\tat a\n{other}")).0.len(), 2);
    }
}

#[test]
fn a_file_that_has_shown_syslog_keeps_it() {
    let precise = "2025-03-04T06:06:07.000000+01:00";
    for first in [
        format!("{precise} Nas sshd[7]: a"),
        format!("{precise} nas kernel: a"),
        format!("{precise} nas-1 shop: a"),
        "2025-03-04T05:06:07Z Nas sshd[7]: a".to_owned(),
        "Mar  4 05:06:07 nas nginx: 10.0.0.1 - - [04/Mar/2025:05:06:09 +0000] \"GET / HTTP/1.1\" 200 1".to_owned(),
    ] {
        let records = auto(format!("{first}\n{precise} nas -- MARK --\n{precise} nas backup: done")).0;
        assert!(records[0].hostname.is_some() && records[0].timestamp == TIME, "{first}");
        assert_eq!([records[2].logger.as_str(), &records[2].payload], ["backup", "done"], "{first}");
    }
}

#[test]
fn one_doubtful_line_does_not_make_a_file_syslog() {
    let loggers = |second: &str| {
        let text = format!("Mar  4 05:06:07 nas backup: a\nMar  4 05:06:07 {second}\nMar  4 05:06:07 vm mail: c");
        Vec::from_iter(auto(text).0.into_iter().map(|record| record.logger))
    };
    assert_eq!(loggers("nas backup: b"), ["backup", "backup", "mail"]);
    assert_eq!(loggers("Connection refused: db"), ["backup", "app.log", "app.log"]);
}

#[test]
fn access_logs_may_start_with_a_virtual_host_and_forwarded_addresses() {
    for (start, expected) in [
        ("10.0.0.1, 10.0.0.2 - -", "client=10.0.0.1 forwarded_for=10.0.0.1, 10.0.0.2"),
        ("10.0.0.1,::1 - jo", "client=10.0.0.1 forwarded_for=10.0.0.1,::1 user=jo"),
        ("shop.example 10.0.0.1 - -", "vhost=shop.example client=10.0.0.1"),
        ("shop:443 10.0.0.1, unknown - jo", "vhost=shop:443 client=10.0.0.1 forwarded_for=10.0.0.1, unknown user=jo"),
        ("10.0.0.1 (10.0.0.2) - -", "addresses=10.0.0.1 (10.0.0.2)"),
        ("- 10.0.0.1 - -", "client=10.0.0.1"),
        ("10.0.0.1 - Jo Doe", "client=10.0.0.1 user=Jo Doe"),
        ("10.0.0.1 shop.example -", "client=10.0.0.1 vhost=shop.example"),
        ("web id jo", "client=web ident=id user=jo"),
    ] {
        let record = auto(format!(r#"{start} [04/Mar/2025:05:06:07 +0000] "-" 408 -"#)).0.remove(0);
        assert_eq!((fields(&record), record.timestamp), (format!("{expected} status=408"), TIME));
    }
    let flask = auto("::1 - - [04/Mar/2025 05:06:07] \"\x1b[33mGET /x HTTP/1.1\x1b[0m\" 404 -").0.remove(0);
    assert_eq!((flask.timestamp, flask.fields.get("method")), (TIME, Some("GET")));
    let prose = r#"the proxy said - - [04/Mar/2025:05:06:07 +0000] "-" 408 -"#;
    assert_eq!(auto(prose).0[0].payload, prose);
}

#[test]
fn json_of_known_programs_gets_its_columns() {
    // Each line, then its severity and payload.
    let cases = r#"
{"@t":"2025-03-04T05:06:07Z","@l":"Error","@m":"a","type":"order","payload":"x"} -> 3 a
{"@timestamp":"2025-03-04T05:06:07Z","log.level":"warn","@message":"a","type":"order","fields":{}} -> 4 a
{"asctime":"2025-03-04 05:06:07,000","levelname":"ERROR","event":"a","type":"order","fields":[1]} -> 3 a
{"type":"order","payload":"x","Timestamp":"2025-03-04T05:06:07Z","LogLevel":"Error","Message":"a"} -> 3 a
{"type":"order","payload":"x","date":"2025-03-04T05:06:07Z","lvl":"warn","log":"a"} -> 4 a
{"type":"order","payload":"x","timestamp":"2025-03-04T05:06:07Z","log_level":"warn","event":"a"} -> 4 a
{"level":50,"time":1741064767000,"msg":"a \ud83d \udce9"} -> 3 a � �
{"log":"ERROR \ud83d\n","stream":"stdout","time":"2025-03-04T05:06:07Z"} -> 3 ERROR �
{"timestamp":"2025-03-04 05:06:07.000 UTC","error_severity":"LOG","message":"a"} -> 6 a
{"timestamp":"2025-03-04 05:06:07.000 UTC","error_severity":"DEBUG2","message":"a"} -> 7 a
{"t":{"$date":"2025-03-04T05:06:07.000+00:00"},"s":"E","c":"NETWORK","msg":"a"} -> 3 a
{"instant":{"epochSecond":1741064767,"nanoOfSecond":0},"level":"WARN","message":"a"} -> 4 a
{"@level":"error","@message":"a","@timestamp":"2025-03-04T05:06:07Z"} -> 3 a
{"reqId":"x","level":1,"time":"2025-03-04T05:06:07+00:00","app":"core","message":"a"} -> 6 a
{"__REALTIME_TIMESTAMP":"1741064767000000","PRIORITY":"3","MESSAGE":[97,9,195,169]} -> 3 a	é
{"@t":"2025-03-04T05:06:07Z","@mt":"{@User} has {Ids}","User":{"Id":7,"Name":"jo"},"Ids":[1,2],"UserId":1} -> 6 {Id: 7, Name: jo} has [1, 2]
2025-03-04T05:06:07Z stdout F {"levelname":"ERROR","message":"a","asctime":"2025-03-04 00:06:07,600"} -> 3 a
2025-03-04T05:06:07Z stdout F time="2025-03-04 00:06:07" level=warn msg=a -> 4 a
2025-03-04T05:06:09Z stdout F time="2025-03-04 00:06:07 -0500" level=warn msg=a -> 4 a"#;
    for case in cases.trim().lines() {
        let (line, expected) = case.split_once(" -> ").unwrap();
        let (records, parser) = auto(line);
        let found = format!("{} {}", records[0].severity, records[0].payload);
        assert_eq!((found.as_str(), records[0].timestamp, parser.remarks()), (expected, TIME, vec![]), "{line}");
    }
    let log4j = auto(r#"{"instant":{"epochSecond":1741064767,"nanoOfSecond":5000}}"#).0;
    assert_eq!(log4j[0].timestamp, TIME + 5);
}

#[test]
fn the_advice_for_lines_without_a_time_helps() {
    let text = "2025#063 05:06:07 ERROR failed\n\tat a.B.c\n[2025#063 05:06:07] slow";
    let parser = auto(text).1;
    assert!(parser.undated() == 2 && parser.advice().contains("--time-format"));
    assert!(parser.remarks()[0].to_string().starts_with("2 lines have no date and time"));
    let time_format = Some("%Y#%j %H:%M:%S".to_owned());
    let (records, parser) = read(Options { format: Format::Auto, time_format, ..Options::default() }, "app", text);
    let found = Vec::from_iter(records.iter().map(|record| (record.timestamp, record.severity)));
    assert_eq!((found, parser.undated()), (vec![(TIME, 3), (TIME, 6)], 0));
}
