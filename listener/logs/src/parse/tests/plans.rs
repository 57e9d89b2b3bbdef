//! Tests a file's plan: where the time and level are, the order of day and month, and the scale of numeric levels. Also
//! tests JSON after a header, and lines with several messages.
//!
//! In `fixtures/plans.txt`, `==` starts a file. Each line is preceded by its expected severity, or by `+` if it
//! continues the previous line. All lines have the time [`TIME`], which is also when their file was last written.
use super::*;
use chrono::DateTime;
use metlog_model::time::{DAY, HOUR, SECOND};
use rand::prelude::*;

/// The messages of a file, the parser's remarks about them, and the description of the file's plan.
struct Outcome {
    records: Vec<Record>,
    remarks: String,
    description: String,
}

/// Parses a file that was last written at `written_at`, and checks that its plan can be stored and read back.
fn read_file(text: &str, written_at: i64, keys: Keys) -> Outcome {
    let mut parser = Parser::new(Options { format: Format::Auto, ..Options::default() });
    parser.set_keys(keys);
    parser.times.written_at = Some(written_at);
    let mut planner = Planner::new(Joiner::new(Path::new("app.log")));
    planner.activate(&parser, 0, &Plan::default(), &Progress::default());
    let mut records = Vec::new();
    let mut each = |parsed: Parsed<'_>| {
        let Parsed::Text(record) = parsed else { panic!("{parsed:?}") };
        records.push(record.clone());
    };
    let mut previous = Previous::default();
    let mut output = parser.output(&mut previous, NOW, &mut each);
    for (line, end) in text.lines().zip(1..) {
        planner.push_str(line, (), end, &mut output);
    }
    planner.flush(Settled::ALL, &mut output);
    let plan = planner.plan();
    assert_eq!(serde_json::from_str::<Plan>(&serde_json::to_string(plan).unwrap()).unwrap(), *plan);
    let remarks = String::from_iter(parser.remarks().iter().map(|remark| format!("{remark}\n")));
    Outcome { records, remarks, description: plan.description.join("\n") }
}

/// Like [`read_file`], for a file that was last written at [`TIME`], and without keys that the user has named.
fn read_planned(text: &str) -> Outcome {
    read_file(text, TIME, Keys::default())
}

#[test]
fn times_and_levels_are_found_where_no_layout_has_them() {
    let mut wrong = Vec::new();
    for file in include_str!("../../../fixtures/plans.txt").split("\n== ") {
        let lines = file.lines().skip(1).map(|line| line.split_once(' ').unwrap());
        // A line with `+` has no severity to parse, and adds no message.
        let expected = Vec::from_iter(lines.clone().filter_map(|(level, _)| Some((TIME, level.parse::<u8>().ok()?))));
        let outcome = read_planned(&String::from_iter(lines.map(|(_, line)| format!("{line}\n"))));
        let found = Vec::from_iter(outcome.records.iter().map(|record| (record.timestamp, record.severity)));
        let is_expected =
            |remark: &str| remark.ends_with("the first in the file was used") || remark.contains("no level");
        if found != expected || !outcome.remarks.lines().all(is_expected) {
            wrong.push(format!("{file}{found:?}\n{}", outcome.remarks));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_time_that_a_line_only_mentions_is_not_taken() {
    for line in [
        "booked room 7 for 2025-03-01 10:00:00",
        "token expires 2025-03-01 10:00:00",
        "Last login: Sat Mar  1 10:00:00 2025",
        "reminder 2025-09-01 10:00:00",
        "order 1741000000 saved",
        "booked room=7 checkin=2025-03-01T10:00:00Z",
        r#"{"msg":"saved","order":1741000000,"expires_at":"2025-03-01T10:00:00Z"}"#,
        r#"{"msg":"saved","checkin":"2025-09-01T10:00:00Z"}"#,
    ] {
        let outcome = read_planned(&format!("{line}\n").repeat(3));
        assert_eq!(Vec::from_iter(outcome.records.iter().map(|record| record.timestamp)), [NOW; 3], "{line}");
    }
    // A time of day at the start wins over a full time in the text.
    assert_eq!(read_planned("05:06:07 INFO imported 2025-03-01 10:00:00").records[0].timestamp, TIME);
    // Times that jump back and forth between years are data, and not the times of the lines.
    let jumping = (0..40).map(|at| format!("{{\"joined\":\"20{}-01-01T00:00:00Z\"}}\n", 10 + at * 7 % 13));
    assert_eq!(read_planned(&String::from_iter(jumping)).records[0].timestamp, NOW);
    // Two keys are plausible, so the choice is a guess and gets a remark.
    let outcome = read_planned(r#"{"flowStart":"2025-03-04T05:06:07Z","flowEnd":"2025-03-04T05:09:00Z"}"#);
    assert!(outcome.records[0].timestamp == TIME && outcome.remarks.contains("--time-key"));
    assert_eq!(read_planned(r#"{"id":{"time":"2025-03-04T05:06:07Z"}}"#).records[0].timestamp, TIME);
    // Every other line lacks the key `rt`, and inherits its time.
    let some_have_none = "CEF:0|Shop|Gate|1|7|up|1|rt=1741064767000\nCEF:0|Shop|Gate|1|7|up|1|src=a\n".repeat(2);
    assert_eq!(Vec::from_iter(read_planned(&some_have_none).records.iter().map(|record| record.timestamp)), [TIME; 4]);
}

#[test]
fn a_log_without_times_has_levels_and_is_not_dated_by_its_banner() {
    let outcome = read_planned("Shop 1.2 (2024-01-01 10:00:00)\n12 [main] INFO up\n340 [pool 1] ERROR failed");
    let found = outcome.records.iter().map(|record| (record.timestamp, record.severity));
    assert_eq!(Vec::from_iter(found), [(NOW, INFO), (NOW, INFO), (NOW, ERROR)]);
}

#[test]
fn dates_in_any_order_are_right_or_reported() {
    let dates = ["%d/%m/%Y", "%m/%d/%Y", "%d.%m.%Y", "%d/%m/%y", "%m/%d/%y", "%y/%m/%d", "%d-%m-%y", "%-m/%-d/%Y"];
    // `@` stands for the date and time.
    let lines = ["@ saved", "[7] [@] INFO saved", r#"{"time":"@"}"#, r#"{"log_date":"@"}"#];
    let mut random = StdRng::seed_from_u64(1);
    let mut without_remarks = 0;
    for _ in 0..500 {
        let format = format!("{} {}", dates.choose(&mut random).unwrap(), ["%T", "%r"].choose(&mut random).unwrap());
        let line = lines.choose(&mut random).unwrap();
        let start = TIME - random.random_range(0..100_000_000) * SECOND;
        let step = [SECOND, 7 * HOUR, DAY, 31 * DAY].choose(&mut random).unwrap();
        let times = Vec::from_iter((0..random.random_range(1..6)).map(|at| start + at * step));
        let written = |time: &i64| DateTime::from_timestamp_micros(*time).unwrap().format(&format).to_string();
        let text = String::from_iter(times.iter().map(|time| line.replace('@', &written(time)) + "\n"));
        // A copy's modification time says nothing about the dates of its lines.
        let is_copy = random.random();
        let outcome = read_file(&text, if is_copy { NOW } else { times[times.len() - 1] }, Keys::default());
        let is_right = outcome.records.iter().map(|record| record.timestamp).eq(times);
        assert!(is_right || outcome.remarks.contains("guessed: see --time-format"), "{text}");
        if outcome.remarks.is_empty() {
            without_remarks += 1;
        }
    }
    assert!(without_remarks > 300, "only {without_remarks} of 500 files were read without a guess");
}

/// Parses a file with these numeric levels. Returns the severities, and whether the scale is reported as a guess.
fn read_levels(levels: [i32; 3], severity_scale: Option<Scale>) -> (Vec<u8>, bool) {
    let lines = levels.map(|level| format!("{{\"ts\":1741064767,\"message\":\"a\",\"level\":{level}}}\n"));
    let outcome = read_file(&lines.concat(), TIME, Keys { severity_scale, ..Keys::default() });
    let is_guess = outcome.remarks.contains("--severity-scale");
    (Vec::from_iter(outcome.records.iter().map(|record| record.severity)), is_guess)
}

#[test]
fn numeric_levels_are_read_on_the_scale_that_their_file_shows() {
    // The scales of syslog, slog, OpenTelemetry, zap, Python, pino and Monolog.
    for (info, error, is_guess) in
        [(6, 3, false), (0, 8, false), (9, 17, false), (0, 2, true), (20, 40, true), (30, 50, true), (200, 400, true)]
    {
        assert_eq!(read_levels([info, info, error], None), (vec![INFO, INFO, ERROR], is_guess), "{info}");
    }
    let (severities, is_guess) = read_levels([30, 40, 50], Some(Scale::Python));
    assert_eq!(severities, [WARNING, ERROR, CRITICAL]);
    assert!(!is_guess, "the user has named the scale");
}

#[test]
fn the_plan_is_described_with_its_assumptions() {
    let outcome = read_planned(r#"{"logged":{"time":"04/03 05:06:07"},"level":20,"text":"saved"}"#);
    let expected = r#"plan: time in "logged.time"; level in "level"; text perhaps in "text" (--message-key)
assumed: times without a zone are in UTC (--time-zone)
assumed: dates without a year are in the year up to the file's last change, on 2025-03-04
found: dates are day/month/year (--time-format)
guessed: levels are on the scale of python, where 20 is info and 40 an error (--severity-scale)"#;
    assert_eq!(outcome.description, expected);
    let fields = Vec::from_iter(outcome.records[0].fields.iter());
    assert_eq!(fields, [("logged.time", "04/03 05:06:07"), ("text", "saved")]);
    let expected = "plan: time after column 1; level not found, so info (--line-regex); text is the line";
    assert_eq!(read_planned("shop 2025-03-04T05:06:07Z saved").description, expected);
}

#[test]
fn json_after_any_header_gives_its_level_text_and_fields() {
    let json = r#"{"level":"error","msg":"refused","user":"u1","time":"2001-01-01T00:00:00Z"}"#;
    let pattern = Regex::new(r"^x (?<time>\S+) (?<payload>.*)").ok();
    for (text, pattern) in [
        (format!("Mar  4 05:06:07 web1 shop[12]: {json}"), None),
        (format!("2025-03-04T05:06:07Z {json}"), None),
        (format!("[2025-03-04 05:06:07] {json}"), None),
        (format!("time,message\n1741064767,\"{}\"", json.replace('"', "\"\"")), None),
        (format!("x 1741064767 {json}"), pattern),
    ] {
        let record =
            read_records(Options { format: Format::Auto, pattern, ..Options::default() }, "a", &*text).remove(0);
        let found = (record.timestamp, record.severity, &*record.payload, record.fields.get("user"));
        assert_eq!(found, (TIME, ERROR, "refused", Some("u1")), "{text}");
    }
}

#[test]
fn each_record_of_otlp_and_each_event_of_a_list_is_a_row() {
    let record = concat!(
        r#"{"timeUnixNano":"1741064767000000000","severityNumber":17,"body":{"stringValue":"refused"},"#,
        r#""attributes":[{"key":"n","value":{"intValue":"7"}}]}"#
    );
    let resource = r#"{"attributes":[{"key":"service.name","value":{"stringValue":"shop"}}]}"#;
    // One line of OTLP's JSON with `count` records.
    let request = |count: usize| {
        let scope = format!(r#"{{"logRecords":[{}]}}"#, vec![record; count].join(","));
        format!("{{\"resourceLogs\":[{{\"resource\":{resource},\"scopeLogs\":[{scope}]}}]}}\n")
    };
    let event = r#"{"time":1741064767,"level":"error","msg":"refused","logger":"shop","n":7}"#;
    for (text, count) in [(request(2) + &request(16_000), 16_002), (format!(r#"{{"events":[{event},{event}]}}"#), 2)] {
        let records = read_auto("app.json", text);
        let found = records.iter().map(|record| {
            (record.timestamp, record.severity, &*record.logger, &*record.payload, record.fields.get("n"))
        });
        assert_eq!(Vec::from_iter(found), vec![(TIME, ERROR, "shop", "refused", Some("7")); count]);
    }
    // If lines are kept verbatim, a request is an ordinary line, and is truncated like one.
    let (records, parser) = read(Options::default(), "app.json", request(60_000));
    assert_eq!((records[0].payload.len(), parser.counts.truncated), (LINE_BYTES_MAX, 1));
    // A request with an invalid integer stays one message.
    let broken = request(2).replacen(r#""7""#, r#""seven""#, 1);
    let outcome = read_planned(&broken);
    assert!(outcome.records[0].payload == broken.trim() && outcome.remarks.contains("1 line is not valid OTLP"));
}

#[test]
fn damaged_lines_are_all_kept() {
    let fixtures = [include_str!("../../../fixtures/plans.txt"), include_str!("../../../fixtures/layouts.txt")];
    let lines = Vec::from_iter(fixtures.iter().flat_map(|fixture| fixture.lines()).filter(|line| line.contains(":06")));
    let mut random = StdRng::seed_from_u64(1);
    // Take a line that has a time, cut off both ends, and replace one character.
    for _ in 0..2_000 {
        let mut line = Vec::from_iter(lines.choose(&mut random).unwrap().chars().skip(random.random_range(0..3)));
        line.truncate(random.random_range(8..90));
        let at = random.random_range(0..line.len());
        line[at] = *['é', '€', '[', ']', ' ', '9', ':', '/', '%', '-'].choose(&mut random).unwrap();
        let line = String::from_iter(line);
        assert!(!read_planned(&format!("{line}\n{line}")).records.is_empty(), "{line}");
    }
}
