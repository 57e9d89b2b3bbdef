//! Tests the parser on the logs of known programs.
//!
//! In `fixtures/layouts.txt`, `== NAME` starts a file. A line `@@ SEVERITY TIME LAYOUT` says what is expected of the
//! message below it, in which `␛` stands for the escape character. `LAYOUT` is empty if none matches. `TIME` is one of:
//! - `0`: [`TIME`].
//! - `now`: the time of reading, [`NOW`].
//! - `clock`: the time of day of [`TIME`], on the day before [`NOW`]. The message states no date.
use super::*;
use crate::parse::layout::LAYOUTS;
use metlog_model::time::DAY;

/// One message of the fixture, and what is expected of it.
pub(crate) struct Sample {
    file: &'static str,
    pub text: String,
    severity: u8,
    timestamp: i64,
    layout: &'static str,
}

/// Parses the fixture.
pub(crate) fn messages() -> Vec<Sample> {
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

/// Parses a text as the file `app.log`, with each line's format detected.
fn read_auto_with_parser(text: impl Into<Vec<u8>>) -> (Vec<Record>, Parser) {
    read(Options { format: Format::Auto, ..Options::default() }, "app.log", text)
}

#[test]
fn each_layout_reads_its_samples() {
    let samples = messages();
    let times = TimeReader::new(None, Zone::default());
    let mut wrong = Vec::new();
    for sample in &samples {
        let found = Head::from_layouts(&sample.text, &times).map_or("", |head| head.layout.name);
        if found != sample.layout {
            wrong.push((found, sample.text.as_str()));
        }
    }
    assert_eq!(wrong, []);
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
        // As a plain file, with either kind of line ending, each message must be as the fixture says.
        for (records, parser) in
            [read_auto_with_parser(text.as_str()), read_auto_with_parser(text.replace('\n', "\r\n"))]
        {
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
        // In a container's log, each error must stay whole, and have the time `TIME`.
        let in_container = text.lines().map(|line| format!("2025-03-04T05:06:07Z stderr F {line}\n"));
        let records = read_auto("app.log", String::from_iter(in_container));
        let is_whole = |sample: &&Sample| {
            records.iter().any(|record| record.payload == without_colours(&sample.text) && record.timestamp == TIME)
        };
        let torn = file.iter().filter(|sample| sample.severity <= ERROR && !is_whole(sample));
        wrong.extend(torn.map(|sample| format!("in a container: {}", sample.text)));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_wrong_guess_joins_a_bounded_number_of_lines() {
    let (records, parser) =
        read_auto_with_parser(format!("2025-03-04 05:06:07 ERROR failed\n{}", "some output\n".repeat(150)));
    // The error takes 100 lines. Each of the other 50 is a message of its own, which inherits the time.
    assert_eq!((records.len(), parser.more.inherited), (51, 50));
}

#[test]
fn a_level_aligned_with_that_of_the_line_before_starts_a_message() {
    let left_aligned = [
        "[03/14/25 05:06:07] INFO     saved",
        "                    WARNING  slow, and",
        "                             ERROR is only a word here",
        "                    ERROR    refused",
        "                    DEBUG    retrying",
    ];
    let right_aligned =
        ["2025-03-14 05:06:07 [é]    INFO saved", "                    [é] WARNING slow", "  ERROR quoted"];
    for (lines, expected) in
        [(&left_aligned[..], &[INFO, WARNING, ERROR, DEBUG][..]), (&right_aligned, &[INFO, WARNING])]
    {
        let records = read_auto("app.log", lines.join("\n"));
        assert_eq!(Vec::from_iter(records.iter().map(|record| record.severity)), expected);
        assert!(records.iter().all(|record| record.timestamp == TIME + 10 * DAY));
    }
}

#[test]
fn a_line_with_a_blank_time_starts_a_message_if_it_has_a_level() {
    const CAPITALS: [&str; 3] = ["INFO", "WARNING", "ERROR"];
    const LOWER_CASE: [&str; 3] = ["info", "warning", "error"];
    // In each layout, `@` stands for the time, `!` for the level and `~` for a logger. `<…>` is blank with the time.
    let layouts = [
        ("<@> ~ ! order", CAPITALS),
        ("<@,120> - ~ - ! - order", CAPITALS),
        ("<@> [main] ~ ! order", CAPITALS),
        ("<@> | ~ | ! | order", CAPITALS),
        ("<@>\t!\t~\torder", LOWER_CASE),
        ("<@> ! order", LOWER_CASE),
        ("<@> ~ [!] order", LOWER_CASE),
        ("<@> 4711 ! order", CAPITALS),
        ("<@> ! order", ["I", "W", "E"]),
        ("<[@]> ~.!: order", CAPITALS),
        ("[<@>] ~ ! order", CAPITALS),
        ("web1 <@> ! order", CAPITALS),
        ("<@> \x1b[1m~\x1b[0m \x1b[31m!\x1b[0m order", CAPITALS),
    ];
    for (layout, levels) in layouts {
        let mut text = String::new();
        for number in 0..40 {
            let logger = ["shop.cart", "shop.payments"][number % 2];
            let line = layout.replace('@', "2025-03-04 05:06:07").replace('~', logger).replace('!', levels[number % 3]);
            let [before, time, after] = Vec::from_iter(line.split(['<', '>']))[..] else { panic!("{layout}") };
            let time = if number % 4 == 0 { time.to_owned() } else { " ".repeat(time.len()) };
            text += &format!("{before}{time}{after}\n{:60}ERROR is only a word here\n", "");
        }
        let records = read_auto("app.log", text);
        let expected = Vec::from_iter([INFO, WARNING, ERROR].into_iter().cycle().take(40));
        assert_eq!(Vec::from_iter(records.iter().map(|record| record.severity)), expected, "{layout}");
        assert!(records.iter().all(|record| record.timestamp == records[0].timestamp), "{layout}");
    }
    let prose =
        "2025-03-04 05:06:07 INFO totals\n                    error count is 3\n                    no ERROR today";
    assert_eq!(read_auto("app.log", prose.to_owned()).len(), 1);
}

#[test]
fn a_line_with_a_blank_time_needs_no_level_in_the_same_column() {
    const TIME: &str = "2025-03-04 05:06:07";
    // The dated line's time and text, what the next line keeps of that time, its text, and whether it is an error.
    for (time, dated, kept, next, is_error) in [
        ("Mar  4 05:06:07", "web1 app[1]: INFO order", "", "web1 app[1]: ERROR order", true),
        (TIME, "shop INFO order", "2025-03-04", "shop ERROR order", true),
        (TIME, "shop starting", "", "shop ERROR failed", true),
        (TIME, "shop starting", "", "shop.cart ERROR failed", true),
        (TIME, "starting", "", "ERROR failed", true),
        (TIME, "main INFO order", "", "pool 1 worker ERROR order", true),
        (TIME, "main INFO order", "", "Signal Dispatcher ERROR order", true),
        (TIME, "main INFO totals", "", "There was no ERROR today", false),
        (TIME, "totals", "", "no ERROR today", false),
        (TIME, "running a query", "", "where level = 'ERROR'", false),
        (TIME, "shop INFO totals", "  row 3", "shop ERROR 5", false),
    ] {
        let width = time.len();
        let records = read_auto("app.log", format!("{time} {dated}\n{kept:width$} {next}\n").repeat(10));
        let expected = if is_error { [INFO, ERROR].repeat(10) } else { [INFO].repeat(10) };
        assert_eq!(Vec::from_iter(records.iter().map(|record| record.severity)), expected, "{next}");
        assert!(records.iter().all(|record| record.timestamp == records[0].timestamp), "{next}");
    }
}

#[test]
fn details_of_postgresql_are_joined_wherever_the_prefix_counts_lines() {
    // Prefixes of PostgreSQL's lines. `#` stands for the line's number in its session.
    for prefix in ["[811]: [#-1] user=shop,db=shop ", "[#] [811] ", "67c68a3f.32b #: ", "[811-#] "] {
        let lines = [(9, "ERROR:  duplicate key"), (10, "DETAIL:  Key (id)=(1) exists."), (11, "STATEMENT:  insert")];
        let line = |(number, text): (u8, &str)| {
            format!("2025-03-04 05:06:07 UTC {}{text}\n", prefix.replace('#', &number.to_string()))
        };
        let records = read_auto("app.log", lines.map(line).concat());
        assert_eq!(Vec::from_iter(records.iter().map(|record| record.severity)), [ERROR], "{prefix}");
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
        assert_eq!(
            read_auto("app.log", format!("2025-03-04 05:06:07 ERROR a\njava.io.IOException\n\tat a\n{other}")).len(),
            2
        );
    }
}

#[test]
fn a_file_whose_first_line_is_clearly_syslog_is_read_as_syslog_from_then_on() {
    let precise = "2025-03-04T06:06:07.000000+01:00";
    for first in [
        format!("{precise} Nas sshd[7]: a"),
        format!("{precise} nas kernel: a"),
        format!("{precise} nas-1 shop: a"),
        "2025-03-04T05:06:07Z Nas sshd[7]: a".to_owned(),
        "Mar  4 05:06:07 nas nginx: 10.0.0.1 - - [04/Mar/2025:05:06:09 +0000] \"GET / HTTP/1.1\" 200 1".to_owned(),
    ] {
        let records = read_auto("app.log", format!("{first}\n{precise} nas -- MARK --\n{precise} nas backup: done"));
        assert!(records[0].hostname.is_some() && records[0].timestamp == TIME, "{first}");
        assert_eq!([records[2].logger.as_str(), &records[2].payload], ["backup", "done"], "{first}");
    }
}

#[test]
fn one_doubtful_line_does_not_make_a_file_syslog() {
    // The first line may or may not be syslog. Only a second line from the same host confirms the format.
    let loggers = |second: &str| {
        let text = format!("Mar  4 05:06:07 nas backup: a\nMar  4 05:06:07 {second}\nMar  4 05:06:07 vm mail: c");
        Vec::from_iter(read_auto("app.log", text).into_iter().map(|record| record.logger))
    };
    assert_eq!(loggers("nas backup: b"), ["backup", "backup", "mail"]);
    assert_eq!(loggers("Connection refused: db"), ["backup", "app.log", "app.log"]);
}

#[test]
fn access_logs_may_start_with_a_virtual_host_and_forwarded_addresses() {
    // The part of a line before the time, and the fields that it gives.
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
        let record = read_auto("app.log", format!(r#"{start} [04/Mar/2025:05:06:07 +0000] "-" 408 -"#)).remove(0);
        assert_eq!((fields_text(&record), record.timestamp), (format!("{expected} status=408"), TIME));
    }
    let flask =
        read_auto("app.log", "::1 - - [04/Mar/2025 05:06:07] \"\x1b[33mGET /x HTTP/1.1\x1b[0m\" 404 -").remove(0);
    assert_eq!((flask.timestamp, flask.fields.get("method")), (TIME, Some("GET")));
    let prose = r#"the proxy said - - [04/Mar/2025:05:06:07 +0000] "-" 408 -"#;
    assert_eq!(read_auto("app.log", prose)[0].payload, prose);
}

#[test]
fn json_of_known_programs_gets_its_columns() {
    // Each case is `LINE -> SEVERITY PAYLOAD`, where 3 is error, 4 warning, 6 info and 7 debug.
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
        let (records, parser) = read_auto_with_parser(line);
        let found = format!("{} {}", records[0].severity, records[0].payload);
        assert_eq!((found.as_str(), records[0].timestamp, parser.remarks()), (expected, TIME, vec![]), "{line}");
    }
    let log4j = read_auto("app.log", r#"{"instant":{"epochSecond":1741064767,"nanoOfSecond":5000}}"#);
    assert_eq!(log4j[0].timestamp, TIME + 5);
}

#[test]
fn lines_with_an_unknown_time_format_get_advice_that_solves_the_problem() {
    let text = "2025#063 05:06:07 ERROR failed\n\tat a.B.c\n[2025#063 05:06:07] slow";
    let (_, parser) = read_auto_with_parser(text);
    assert!(parser.undated() == 2 && parser.advice().contains("--time-format"));
    assert!(parser.remarks()[0].to_string().starts_with("2 lines have no date and time"));
    let time_format = Some("%Y#%j %H:%M:%S".to_owned());
    let (records, parser) = read(Options { format: Format::Auto, time_format, ..Options::default() }, "app", text);
    let found = Vec::from_iter(records.iter().map(|record| (record.timestamp, record.severity)));
    assert_eq!((found, parser.undated()), (vec![(TIME, ERROR), (TIME, INFO)], 0));
}
