//! Tests tables: CSV, TSV and W3C files, in which a header names the columns of the rows below it.
//!
//! Expected rows are written as `SECONDS SEVERITY PAYLOAD FIELDS`. So `1 4 slow user=ann` is a warning one second after
//! [`TIME`], with the payload `slow` and one field. The severity 3 is an error, and 6 is info.
use super::*;

const CSV: &str = "timestamp,level,message,user\n\
                   2025-03-04T05:06:07Z,ERROR,\"paid, \"\"at last\"\"\nsecond line\",ann\n\
                   2025-03-04T05:06:08Z,warn,slow,\n";

/// Describes each record as its seconds after [`TIME`], its severity, its payload and its fields.
fn rows(records: &[Record]) -> Vec<String> {
    let row = |record: &Record| {
        let fields = String::from_iter(record.fields.iter().map(|(key, value)| format!(" {key}={value}")));
        format!("{} {} {}{fields}", (record.timestamp - TIME) / 1_000_000, record.severity, record.payload)
    };
    records.iter().map(row).collect()
}

/// Parses a file. Returns its [`rows`], and the parser's remarks with one on each line.
fn rows_and_remarks(path: &str, text: &str) -> (Vec<String>, String) {
    let (records, parser) = read(Options { format: Format::Auto, ..Options::default() }, path, text);
    (rows(&records), String::from_iter(parser.remarks().iter().map(|remark| format!("{remark}\n"))))
}

#[test]
fn a_table_gives_the_same_rows_however_it_is_saved() {
    let expected = vec!["0 3 paid, \"at last\"\nsecond line user=ann".to_owned(), "1 4 slow".to_owned()];
    // `CSV` with another separator. The comma inside the quoted message stays.
    let separated = |separator: &str| CSV.replace(',', separator).replace(&format!("paid{separator}"), "paid,");
    for text in [
        CSV.to_owned(),
        separated(";"),
        separated("\t"),
        separated(" | "),
        separated(", "),
        format!("\u{feff}{}", CSV.replace('\n', "\r\n")),
        format!("sep=;\n{}", separated(";")),
        format!("\n{CSV},,,\n\ntimestamp,level,message,user\n"),
        CSV.replace("timestamp,level,message,user", "\"Event Time\",\"LOG LEVEL\", Message ,\"user\","),
        CSV.replace("slow,", "slow"),
    ] {
        for path in ["export.csv", "app.log"] {
            assert_eq!(rows_and_remarks(path, &text), (expected.clone(), String::new()), "{text}");
        }
    }
    let titled =
        rows_and_remarks("export.CSV", &format!("Errors of March,,,\nExported,2025-03-05 10:00:00\n,,,\n{CSV}"));
    assert_eq!(titled, (expected, "2 lines are above the header: left out\n".to_owned()));
}

#[test]
fn lines_that_do_not_fit_are_kept_and_counted() {
    let text =
        "time,user,action\n2025-03-04T05:06:07Z,\"ann,in\n2025-03-04T05:06:08Z,bob,out\n2 rows\n13/14/2025 05:06,cy,in";
    let (rows, remarks) = rows_and_remarks("a.csv", text);
    let expected = [
        r#"0 6 {"user":"\"ann","action":"in"} user="ann action=in"#,
        r#"1 6 {"user":"bob","action":"out"} user=bob action=out"#,
        "1 6 2 rows",
        r#"1 6 {"time":"13/14/2025 05:06","user":"cy","action":"in"} time=13/14/2025 05:06 user=cy action=in"#,
    ];
    assert_eq!(rows, expected);
    assert!(remarks.contains("1 line does not fit the columns") && remarks.contains("1 line has an invalid time"));
}

#[test]
fn lines_that_only_resemble_a_header_stay_messages() {
    for (path, text) in [
        ("app.log", "time, and again\nHello,world,again\n# a comment"),
        ("app.log", "2025-03-04 05:06:07 INFO started\n{}\ntime,level,message"),
        ("app.csv", "one\n1,2,3\nann,bob,cy"),
    ] {
        let payloads = Vec::from_iter(read_auto(path, text).into_iter().map(|record| record.payload));
        assert_eq!(payloads.join("\n"), text);
    }
    let records = read_auto("users.csv", "user,action,Date\nann,in,\nbob,time,out");
    assert_eq!(Vec::from_iter(records.iter().map(|record| record.fields.get("user"))), [Some("ann"), Some("bob")]);
}

#[test]
fn w3c_logs_are_in_utc_and_may_change_their_columns() {
    let text = "#Software: IIS\n#Date: 2025-03-04 05:00:00\n#Fields: date time cs-method cs-uri-stem cs-uri-query sc-status time-taken\n\
                2025-03-04 05:06:07 GET /a b=1 500 15\n\
                #Version: 1.0\n#Fields: date time time-taken sc-status cs-method cs-uri-stem cs(Referer)\n\
                2025-03-04\t05:06:07\t0.002\t200\tPUT\t/c\t-\n";
    let options = Options { format: Format::Auto, zone: "Asia/Tokyo".parse().unwrap(), ..Options::default() };
    let (records, parser) = read(options, "u_ex250304.log", text);
    let found = records.iter().map(|record| {
        (record.timestamp, &*record.payload, ["status", "duration_ms"].map(|key| record.fields.get(key)))
    });
    let expected = [(TIME, "GET /a?b=1", [Some("500"), Some("15")]), (TIME, "PUT /c", [Some("200"), Some("2")])];
    assert_eq!((Vec::from_iter(found), parser.remarks()), (expected.to_vec(), vec![]));
}

#[test]
fn a_row_of_words_does_not_replace_the_header() {
    for line in [",INFO,timestamp", ",INFO,time", "slow,time", "time,out", "note,time,message", "a, time, message"] {
        let text = format!("time,level,message\n2025-03-04 05:06:07,ERROR,a\n{line}\n2025-03-04 05:06:08,ERROR,b");
        let (rows, remarks) = rows_and_remarks("a.csv", &text);
        assert_eq!((rows.len(), rows[2].as_str()), (3, "1 3 b"), "{line}");
        assert!(remarks.contains("1 line"), "{line}");
    }
    assert_eq!(read_auto("users.csv", "user,action,note\nann,in,\nbob,time,out").len(), 2);
}

#[test]
fn the_header_of_another_table_replaces_the_header() {
    // A second table that follows the first in one file, and its row.
    for (table, expected) in [
        ("time,message\n2025-03-04 05:06:08,b", "1 6 b"),
        ("msg;severity;ts\nb;warn;2025-03-04 05:06:08", "1 4 b"),
        ("time,user,action\n2025-03-04 05:06:08,,b", r#"1 6 {"action":"b"} action=b"#),
    ] {
        let text = format!("time,level,message\n2025-03-04 05:06:07,ERROR,a\n{table}");
        let (rows, remarks) = rows_and_remarks("a.csv", &text);
        assert_eq!(rows, ["0 3 a", expected]);
        let has_level = table.contains("warn");
        let expected_starts = if has_level { &[][..] } else { &["1 line has no level"] };
        assert_eq!(Vec::from_iter(remarks.lines().filter_map(|remark| remark.split(',').next())), expected_starts);
    }
    // A title with separators gives way to the real header below it.
    let (rows, _) = rows_and_remarks("a.csv", "Saved | 2025-03-05 10:00:00\ntime | message\n1741064767 | a");
    assert_eq!(rows, ["0 6 a"]);
    let titled = rows_and_remarks("a.csv", "Errors,March,Ann\ntime,message\n2025-03-04 05:06:07,a");
    assert_eq!(titled, (vec!["0 6 a".to_owned()], "1 line is above the header: left out\n".to_owned()));
}

#[test]
fn a_date_that_could_be_misread_is_reported() {
    let guessed = "1 line has a date whose order";
    let invalid = "1 line has an invalid time";
    for (time, remark) in [
        ("03/04/25 05:06:07", guessed),
        ("3/4/25 5:06:07 PM", guessed),
        ("202503040506", invalid),
        ("2025030405", invalid),
    ] {
        for text in [format!("time,message\n{time},a"), format!(r#"{{"time":"{time}","msg":"a"}}"#)] {
            let (_, remarks) = rows_and_remarks("app.log", &text);
            assert!(remarks.starts_with(remark), "{text}");
        }
    }
    let pattern = Regex::new(r"^(?<time>\S+ \S+)").ok();
    let text = "25/03/04 05:06:07 WARN TaskSetManager: lost";
    let (records, parser) = read(Options { pattern, ..Options::default() }, "app.log", text);
    assert_eq!((records[0].timestamp, parser.more.doubtful_orders), (TIME, 1));
}

#[test]
fn a_status_or_type_is_the_severity_only_if_it_names_one() {
    for (name, value, severity) in [
        ("Status", "error", ERROR),
        ("Type", "Error", ERROR),
        ("Entry Type", "Warning", WARNING),
        ("Status", "3", INFO),
        ("Status", "Fine", INFO),
        ("Type", "login", INFO),
        ("Topic", "error", INFO),
    ] {
        let found = rows_and_remarks("a.csv", &format!("time,{name},message\n2025-03-04 05:06:07,{value},a"));
        assert_eq!(found, (vec![format!("0 {severity} a {name}={value}")], String::new()));
    }
    assert_eq!(read_auto("a.csv", "time,level,Type\n2025-03-04 05:06:07,info,Error")[0].severity, INFO);
}

#[test]
fn a_pattern_adds_to_the_fields_of_a_row() {
    let with_pattern = |pattern: &str, text: &str| {
        let options = Options { format: Format::Auto, pattern: Regex::new(pattern).ok(), ..Options::default() };
        let (records, parser) = read(options, "a.csv", text);
        assert_eq!(parser.remarks(), []);
        rows(&records)
    };
    let expected = ["0 3 paid, \"at last\"\nsecond line user=ann nth=second", "1 4 slow"];
    assert_eq!(with_pattern(r"(?<nth>\w+) line", CSV), expected);
    assert_eq!(with_pattern(r",(?<payload>\w+)$", "time,action\n2025-03-04 05:06:07,in"), ["0 6 in action=in"]);
}

#[test]
fn the_unnamed_last_column_of_windows_event_viewer_is_the_payload() {
    let text = "Level,Date and Time,Source,Event ID,Task Category\nError,2025-03-04 05:06:07,App,1000,None,\"a,\nb\"";
    let expected = "0 3 a,\nb Source=App Event ID=1000 Task Category=None".to_owned();
    assert_eq!(rows_and_remarks("events.csv", text), (vec![expected], String::new()));
}
