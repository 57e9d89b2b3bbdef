//! Tests that a scan of a [`FileTable`] gives the same rows and summaries as a [`Follower`] that reads line by line.
//!
//! A scan cuts a file into blocks, and a follower can read a run of several lines at once. Neither size may affect the
//! result.
use super::*;
use crate::lines::tests::gzip;
use crate::parse::{self, Format, Parsed};
use arrow::array::AsArray;
use arrow::compute::concat_batches;
use metlog_model::rows::MessageRows;
use metlog_model::table::Table;
use rand::prelude::*;
use std::fs;
use std::path::Path;

const NOW: i64 = 1_750_000_000_000_000;
/// Indexes of columns in the table `messages`.
const TIMESTAMP: usize = 0;
const RECEIVED_AT: usize = 1;
const FIELDS: usize = 9;

/// For each kind of file, its first line and the events that may follow. `@` stands for a number of seconds, and `~`
/// for a byte that is invalid in UTF-8.
const KINDS: [(&str, &[&str]); 6] = [
    // Text in mixed layouts, with stack traces.
    (
        "starting up\n",
        &[
            "2025-03-04 05:06:@ INFO saved é\r\n",
            "2025-03-04 05:06:@ ERROR failed\njava.lang.Error: no\n\tat shop.Cart.save(Cart.java:7)\n",
            "Traceback (most recent call last):\n  File \"a.py\", line 1, in <module>\nKeyError: @\n",
            "\0\0\u{feff}no time\n\n",
            "Mar  4 05:06:@ web1 shop[12]: invalid ~\n",
            "10.0.0.1 - - [04/Mar/2025:05:06:@ +0000] \"GET / HTTP/1.1\" 200 12\n",
        ],
    ),
    // CSV.
    (
        "time,level,message\n",
        &[
            "2025-03-04T05:06:@Z,error,refused\n",
            "2025-03-04T05:06:@Z,info,\"one\ntwo\nthree\"\n",
            "time,level,message,user\n",
        ],
    ),
    // A container's log from containerd.
    (
        "",
        &[
            "2025-03-04T05:06:@Z stdout F ERROR failed\n",
            "2025-03-04T05:06:@Z stdout P a part \n",
            "2025-03-04T05:06:@Z stderr F \tat shop.Cart.save(Cart.java:7)\n",
            "2025-03-04T05:06:@Z stderr F panic: no\n",
        ],
    ),
    // JSON objects.
    (
        "",
        &[
            "{\"time\":\"2025-03-04T05:06:@Z\",\"msg\":\"a\",\"k\":1,\"k\":2}\n",
            "{\n  \"level\": \"warn\",\n  \"msg\": \"@\"\n}\n",
            "{\"type\":\"t\",\"payload\":\"@\",\"logger\":\"l\",\"tokens\":[\"a\"]}\n",
        ],
    ),
    // A JSON array.
    ("[\n", &["{\"time\":\"2025-03-04T05:06:@Z\",\n\"msg\":\"a\"},"]),
    // The output of `docker compose logs`.
    ("", &["web-1  | no time @\n", "db-1   | ready\n", "web-1  |   indented\n"]),
];

fn input(path: &Path) -> Input {
    let parse = parse::Options { format: Format::Auto, ..parse::Options::default() };
    Input { paths: vec![path.to_owned()], parse, ..Input::default() }
}

fn table(path: &Path, block_bytes: usize) -> FileTable {
    FileTable { block_bytes, ..FileTable::new(input(path), Keys::default(), "", NOW).unwrap() }
}

fn scan_rows(table: &FileTable, columns: &[usize], keys: Option<&BTreeSet<String>>) -> RecordBatch {
    let batches = Vec::from_iter(table.scan(columns, keys).map(Result::unwrap));
    concat_batches(batches[0].schema_ref(), &batches).unwrap()
}

/// Whether a follower goes back to its stored position while it reads.
#[derive(Clone, Copy, PartialEq)]
enum Restarts {
    Never,
    /// After the steps 1, 2, 4, 8 and so on.
    Sometimes,
}

/// The size of runs that makes a follower read one line at a time.
const LINE_BY_LINE: usize = 0;

/// The rows and summaries of a follower that reads runs of `run_bytes`.
fn follow(path: &Path, run_bytes: usize, restarts: Restarts) -> (RecordBatch, Vec<Summary>) {
    let started_at = table(path, 1).files.started_at;
    let mut follower = Follower::new(Options { inputs: vec![input(path)], ..Options::default() }, Tracked::default());
    follower.scan(Instant::now()).unwrap();
    let mut rows = MessageRows::default();
    let mut push = |parsed: Parsed<'_>| {
        let (Parsed::Text(record) | Parsed::Json(record, _)) = parsed else { panic!("{parsed:?}") };
        rows.push_message(&record.to_message(), started_at + rows.len() as i64);
    };
    let mut now = started_at;
    let mut steps = 0_u32;
    while follower.step_over(run_bytes, &mut now, &mut push) {
        steps += 1;
        if restarts == Restarts::Sometimes && steps.is_power_of_two() {
            follower.scan(Instant::now()).unwrap();
        }
    }
    (rows.finish().unwrap(), follower.summaries())
}

#[test]
fn rows_do_not_depend_on_the_size_of_blocks_or_runs() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("app.log");
    let all = Vec::from_iter(0..Table::Messages.schema().fields().len());
    // Each kind of file is written in three ways: plain, compressed without its last newline, and in UTF-16.
    for seed in 0..3 * KINDS.len() {
        let mut random = StdRng::seed_from_u64(seed as u64);
        let (start, events) = KINDS[seed % KINDS.len()];
        let mut text = start.to_owned();
        for _ in 0..100 {
            text += &events.choose(&mut random).unwrap().replace('@', &random.random_range(10..60).to_string());
        }
        let bytes = Vec::from_iter(text.bytes().map(|byte| if byte == b'~' { 0xff } else { byte }));
        let bytes = match seed / KINDS.len() {
            0 => bytes,
            1 => gzip(bytes.trim_ascii_end()),
            _ => format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        };
        fs::write(&path, bytes).unwrap();
        let expected = follow(&path, LINE_BY_LINE, Restarts::Never);
        let (expected_rows, _) = &expected;
        assert!(expected_rows.num_rows() > 20, "seed {seed}");
        for bytes in [1, random.random_range(50..200), random.random_range(200..1_500), BLOCK_BYTES] {
            let table = table(&path, bytes);
            assert_eq!((scan_rows(&table, &all, None), table.findings().summaries), expected, "seed {seed}, {bytes}");
            assert_eq!(follow(&path, bytes, Restarts::Never), expected, "seed {seed}, runs of {bytes}");
        }
        // The first column, `timestamp`, is left out: an undated line that is read again gets a later time of reading.
        let (restarted_rows, _) = follow(&path, 300, Restarts::Sometimes);
        assert_eq!(restarted_rows.columns()[1..], expected_rows.columns()[1..], "seed {seed}");
    }
}

#[test]
fn the_guessed_state_at_the_start_of_a_block_is_right_in_ordinary_files() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for (start, events) in KINDS {
        let first_events = events[..events.len().min(2)].concat().replace('@', "10");
        fs::write(&file, start.to_owned() + &first_events.repeat(1_000)).unwrap();
        let files = table(file.path(), 1).files;
        let selection = Selection::new(&[], None, "");
        let (mut cutter, initial_state) = cutter::Cutter::open(&files, 0).unwrap();
        let mut now = NOW;
        // The first block is long enough for the parser to learn the file's format.
        let [one, two, three, four] = [20_000, 1_000, 1_000, 1_000].map(|bytes| cutter.cut(&files, bytes, &mut now));
        let state_after =
            |block: block::Block, state| block.parse(state, &files, &selection, &mut MessageRows::default()).end;
        let after_one = state_after(one, initial_state);
        let guessed = four.guess_start(after_one.clone(), &files);
        let after_three = state_after(three, state_after(two, after_one));
        assert!(guessed == after_three, "{events:?}");
    }
}

#[test]
fn a_scan_builds_only_the_requested_fields() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "msg=a k=1 other=2 k=3\n").unwrap();
    let values = |key: &str| {
        let rows = scan_rows(&table(file.path(), 1), &[FIELDS], Some(&BTreeSet::from([key.to_owned()])));
        Vec::from_iter(rows.column(0).as_map().values().as_string::<i32>().iter().flatten().map(str::to_owned))
    };
    assert_eq!(values("k"), ["1"]);
    // `k#2` names the second `k`. Its number depends on the other fields, so all fields are built.
    assert_eq!(values("k#2")[..3], ["1", "2", "3"]);
}

#[test]
fn later_scans_see_the_same_rows_or_fail() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("app.log");
    let rotated = directory.path().join("app.log.1");
    fs::write(&path, "msg=a\nmsg=b\n").unwrap();
    let table = table(&path, BLOCK_BYTES);
    let first = scan_rows(&table, &[TIMESTAMP, RECEIVED_AT], None);
    fs::rename(&path, &rotated).unwrap();
    fs::write(&rotated, "msg=a\nmsg=b\nmsg=c\n").unwrap();
    assert_eq!((scan_rows(&table, &[TIMESTAMP, RECEIVED_AT], None), table.findings().failures), (first, Vec::new()));
    fs::write(&rotated, "msg=a\n").unwrap();
    scan_rows(&table, &[TIMESTAMP], None);
    assert!(table.findings().failures[0].ends_with("the file changed while it was read"));
}
