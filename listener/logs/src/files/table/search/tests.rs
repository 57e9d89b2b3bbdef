//! Tests that a search, which skips lines, gives the same rows as a full scan that is filtered afterwards.
//!
//! A search parses a file's head, the first quarter of a block, in full. After the head, the search can skip only lone
//! lines.
use crate::files::{FileTable, Input};
use crate::lines::tests::gzip;
use crate::parse::tests::NOW;
use crate::parse::{self, Format, Keys};
use arrow::array::{AsArray, BooleanArray, RecordBatch};
use arrow::compute::{concat_batches, filter_record_batch};
use arrow::error::ArrowError;
use metlog_model::table::Table;
use rand::prelude::*;
use regex::Regex;
use std::fs;
use std::path::Path;

/// Lone lines. `%` stands for a word, `TIME` for a time, and `~` for a byte that is invalid in UTF-8. Some lines hide
/// `needle` behind an escape, a template, a list of bytes or a colour code.
const LONE: [&str; 13] = [
    r#"{"time":"TIME","level":"warn","msg":"a % b"}"#,
    r#"{"time":"TIME","msg":"%","user":"needle"}"#,
    r#"{"time":"TIME","level":"info","what":"%"}"#,
    r#"{"time":"TIME","level":"info","msg":"ne\u0065dle\n%"}"#,
    r#"{"@t":"TIME","@mt":"nee{Rest} %","Rest":"dle"}"#,
    r#"{"time":"TIME","MESSAGE":[110,101,101,100,108,101]}"#,
    r#"{"type":"counter","payload":"1","fields":{"name":"%"}}"#,
    r#"{"type":"t","payload":"%","tokens":["a"]}"#,
    "10.0.0.1 - - [04/Mar/2025:05:06:07 +0000] \"GET /% HTTP/1.1\" 200 12\r",
    "10.0.0.1 - - [04/Mar/2025:05:06:08 +0000] \"GET /nee\x1b[1mdle HTTP/1.1\" 200 12",
    r#"10.0.0.1 - - [04/Mar/2025:05:06:09 +0000] "GET /ne\x65dle HTTP/1.1" 200 12"#,
    "10.0.0.1 - - [04/Mar/2025:05:06:10 +0000] \"GET /%~ HTTP/1.1\" 200 12",
    "",
];

/// Cases in which skipping could give wrong rows. Each has an earlier line without the searched text, which may be
/// empty, and later lines that cannot be parsed one by one.
const DEPENDENT: [(&str, &str); 14] = [
    // The later line inherits its time.
    (r#"{"time":"TIME","msg":"dated"}"#, r#"{"level":"warn","msg":"needle"}"#),
    // The key of the level, or of the time, is learnt from a sample of lines.
    (r#"{"time":"TIME","sev":"info","msg":"a"}"#, r#"{"time":"TIME","sev":"error","msg":"needle"}"#),
    (r#"{"log_timestamp":"TIME","msg":"a"}"#, r#"{"log_timestamp":"TIME","msg":"needle"}"#),
    // The earlier line shows the order of day and month.
    (r#"{"time":"25/04/2025 05:06:07","msg":"a"}"#, r#"{"time":"03/04/2025 05:06:07","msg":"needle"}"#),
    // The later line is in the hour that repeats when Berlin's clocks are set back.
    (r#"{"time":"2024-10-27 02:50:00","msg":"a"}"#, r#"{"time":"2024-10-27 02:10:00","msg":"needle"}"#),
    // The earlier line shows the scale of numeric levels.
    (r#"{"time":"TIME","level":9,"msg":"a"}"#, r#"{"time":"TIME","level":17,"msg":"needle"}"#),
    // The text is another program's whole line.
    (r#"{"time":"TIME","msg":"TIME INFO a"}"#, r#"{"time":"TIME","msg":"TIME ERROR needle"}"#),
    // One message spans several lines.
    ("", "10.0.0.1 - - [04/Mar/2025:05:06:07 +0000] \"GET /needle HTTP/1.1\" 500 12\n\n\tat shop.Cart(Cart.java:7)"),
    ("TIME I started", "TIME E failed\n  with a needle"),
    ("", "TIME stdout P nee\nTIME stdout F dle"),
    (
        "",
        "{\"log\":\"nee\",\"stream\":\"stdout\",\"time\":\"TIME\"}\n{\"log\":\"dle\",\"stream\":\"stdout\",\"time\":\"TIME\"}",
    ),
    // The start of a stack trace, a table with its header, and a line with two messages.
    ("", "thread 'main' panicked at src/needle.rs:2:5:"),
    ("", "#Fields: date time cs-method cs-uri-stem\n2025-03-04 05:06:07 GET /needle"),
    (
        "",
        r#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[{"body":{"stringValue":"a"}},{"body":{"stringValue":"b"}}]}]}]}"#,
    ),
];

/// Writes a file of lone lines that is plain, compressed or in UTF-16. The `dependent` lines go at the start, at the
/// end or in between, and the earlier line comes once or 40 times.
fn write_log(path: &Path, dependent: Option<(&str, &str)>, random: &mut StdRng) {
    let kinds = Vec::from_iter(LONE.sample(random, 4).chain(&LONE[..1]).copied());
    let mut lines = Vec::from_iter((0..random.random_range(20..450)).map(|_| *kinds.choose(random).unwrap()));
    if let Some((earlier, later)) = dependent {
        let at = *[0, random.random_range(0..lines.len()), lines.len()].choose(random).unwrap();
        lines.splice(at..at, std::iter::repeat_n(earlier, *[1, 40].choose(random).unwrap()).chain([later]));
    }
    let mut text = String::new();
    for line in lines {
        let word = if random.random_ratio(1, 20) { ["needle", "NEEDLE", "é"].choose(random).unwrap() } else { &"hay" };
        text += &line.replace('%', word).replace("TIME", "2025-03-04T05:06:07Z");
        text.push('\n');
    }
    let bytes = Vec::from_iter(text.bytes().map(|byte| if byte == b'~' { 0xff } else { byte }));
    let bytes = match random.random_range(0..6) {
        0 => gzip(&bytes),
        1 => format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        _ => bytes,
    };
    fs::write(path, bytes).unwrap();
}

fn table(pattern: &Path, block_bytes: usize) -> FileTable {
    let zone = "Europe/Berlin".parse().unwrap();
    let parse = parse::Options { format: Format::Auto, zone, ..parse::Options::default() };
    let input = Input { paths: vec![pattern.to_owned()], parse, ..Input::default() };
    let mut table = FileTable::new(input, Keys::default(), "", NOW).unwrap();
    table.block_bytes = block_bytes;
    table
}

fn all_columns() -> Vec<usize> {
    Vec::from_iter(0..Table::Messages.schema().fields().len())
}

fn concatenate(batches: impl Iterator<Item = Result<RecordBatch, ArrowError>>) -> RecordBatch {
    let batches = Vec::from_iter(batches.map(Result::unwrap));
    concat_batches(batches[0].schema_ref(), &batches).unwrap()
}

/// The rows of a full scan whose payload matches `texts`.
fn scan_and_filter(table: &FileTable, texts: &Regex) -> RecordBatch {
    let rows = concatenate(table.scan(&all_columns(), None));
    let payloads = rows["payload"].as_string::<i32>();
    filter_record_batch(&rows, &BooleanArray::from_unary(payloads, |payload| texts.is_match(payload))).unwrap()
}

#[test]
fn random_searches_give_the_rows_of_a_scan() {
    let searches = ["needle", "(?i:needle)", "needle|é"].map(|texts| Regex::new(texts).unwrap());
    for seed in 0..metlog_test_libraries::random_cases(42, 210) {
        let mut random = StdRng::seed_from_u64(seed as u64);
        let directory = tempfile::tempdir().unwrap();
        // A third of the seeds are beyond the list, and give only lone lines.
        let dependent = DEPENDENT.get(seed % (DEPENDENT.len() * 3 / 2)).copied();
        if random.random_ratio(1, 3) {
            // Split the pair over two files, because a log's current file inherits what was learnt from its rotation.
            write_log(&directory.path().join("app.log.1"), dependent.map(|(earlier, _)| (earlier, "")), &mut random);
            write_log(&directory.path().join("app.log"), dependent.map(|(_, later)| ("", later)), &mut random);
        } else {
            write_log(&directory.path().join("app.log"), dependent, &mut random);
        }
        let pattern = directory.path().join("app.log*");
        let texts = searches.choose(&mut random).unwrap();
        let expected = scan_and_filter(&table(&pattern, 1 << 20), texts);
        let large_block_bytes = 80_000;
        for bytes in [random.random_range(1..4_000), large_block_bytes] {
            let table = table(&pattern, bytes);
            assert_eq!(concatenate(table.search(&all_columns(), None, texts)), expected, "seed {seed}, {bytes}");
            let must_skip = dependent.is_none() && bytes == large_block_bytes;
            assert!(table.findings().has_skipped || !must_skip, "seed {seed}");
        }
    }
}

#[test]
fn a_search_parses_only_the_head_of_a_file_with_a_banner() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let line = |word: &str| LONE[0].replace("TIME", "2025-03-04T05:06:07Z").replace('%', word) + "\n";
    // The first line is a program's banner, which is not a lone line.
    fs::write(&file, format!("> needle 1.0\n{}{}", line("hay").repeat(2_000), line("needle"))).unwrap();
    let texts = Regex::new("needle").unwrap();
    let table = table(file.path(), 160_000);
    let found = concatenate(table.search(&all_columns(), None, &texts));
    let findings = table.findings();
    assert!(findings.has_skipped && findings.summaries[0].lines < 1_000, "{findings:?}");
    assert_eq!((found.num_rows(), &found), (2, &scan_and_filter(&table, &texts)));
}

#[test]
fn an_empty_object_is_found_however_it_is_written() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let line = |text: &str| format!("{{\"time\":\"2025-03-04T05:06:07Z\",\"level\":\"info\",\"msg\":{text}}}\n");
    // The last line has `{ }`, but its payload is `{}`.
    fs::write(&file, line("7").repeat(20) + &line("{ }")).unwrap();
    let texts = Regex::new(r"\{\}").unwrap();
    let found = concatenate(table(file.path(), 400).search(&all_columns(), None, &texts));
    assert!(found["payload"].as_string::<i32>().iter().any(|payload| payload == Some("{}")));
}
