//! Tests that a log gives the same rows however it is read: by a follower that is killed at random, in a single run, as
//! a [`FileTable`], or as a [`Stream`]. The log grows, is rotated and compressed, and changes its format.
//!
//! An *event* is the row that a generated line must give.
use super::*;
use crate::lines::tests::gzip;
use crate::stream::Stream;
use arrow::array::AsArray;
use arrow::datatypes::TimestampMicrosecondType;
use chrono::DateTime;
use metlog_model::table::Table;
use metlog_model::time::SECOND;
use rand::prelude::*;
use std::time::SystemTime;

/// 2025-03-04T05:06:07Z, in seconds.
const FIRST_TIME: i64 = 1_741_064_767;
/// How many lines it takes to show a new format. A follower that gets fewer at first cannot know how to read them.
const EVIDENCE_LINES: usize = 8;

/// Each format as a line, and its words for info, warning and error. In the line, `@` stands for the time, `#` for the
/// event's number and `!` for the level.
const FORMATS: [(&str, [&str; 3]); 9] = [
    (r##"{"time":"@","msg":"event #"}"##, [""; 3]),
    (r##"{"time":"@","sev":"!","msg":"event #"}"##, ["info", "warn", "error"]),
    (r##"{"log_timestamp":"@","kind":"!","msg":"event #"}"##, ["info", "warning", "error"]),
    ("@ plain event #", [""; 3]),
    ("@ ! event #", ["I", "W", "E"]),
    ("@ eu shop cart main ! event #", ["Info", "Warning", "Error"]),
    ("update-alternatives @: event #", [""; 3]),
    ("[7]{1}[2/3] @ [!] event #", ["info", "warn", "error"]),
    ("@ [main] ! shop.Cart - event #\n    indented", ["INFO", "WARN", "ERROR"]),
];

const INFO: u8 = 6;
/// The severities of a format's three words.
const SEVERITIES: [u8; 3] = [INFO, 4, 3];

/// An event's number, its time in µs, its severity and its logger.
type Row = (usize, i64, u8, String);

/// Makes a row. The event's number is taken from the payload, and is `usize::MAX` if the payload has none.
fn row(payload: &str, timestamp: i64, severity: u8, logger: &str) -> Row {
    let number = payload.split_once("event ").and_then(|(_, rest)| rest.lines().next()?.parse().ok());
    (number.unwrap_or(usize::MAX), timestamp, severity, logger.to_owned())
}

fn record_to_row(record: &Record) -> Row {
    row(&record.payload, record.timestamp, record.severity, &record.logger)
}

/// Generates a log that has three formats in turn. Returns the pieces in which the log is appended, and its events.
fn generate(random: &mut StdRng) -> (Vec<String>, Vec<Row>) {
    let mut pieces = Vec::new();
    let mut events = Vec::new();
    for (line, words) in FORMATS.sample(random, 3) {
        let mut piece = String::new();
        for at in 0..random.random_range(270..900) {
            let number = events.len();
            let seconds = FIRST_TIME + number as i64;
            // An index into `words`. Half of the lines are info, and a format's second line always is.
            let level = if at == 1 { 0 } else { *[0, 0, 1, 2].choose(random).unwrap() };
            let time = DateTime::from_timestamp(seconds, 0).unwrap().format("%F %T").to_string();
            piece += &line.replace('@', &time).replace('#', &number.to_string()).replace('!', words[level]);
            piece.push('\n');
            let severity = if words[level].is_empty() { INFO } else { SEVERITIES[level] };
            events.push((number, seconds * SECOND, severity, "app.log".to_owned()));
            // End a piece often just after the evidence for a new format, and rarely later on.
            if at >= EVIDENCE_LINES && random.random_ratio(1, if at < 12 { 2 } else { 150 }) {
                pieces.push(std::mem::take(&mut piece));
            }
        }
        pieces.push(piece);
    }
    (pieces, events)
}

/// Rotates the log as logrotate may: by compressing, renaming, or copying and truncating. A lower `number` is newer.
fn rotate(harness: &Harness, number: u64, random: &mut StdRng) {
    let live = harness.path("app.log");
    let content = fs::read(&live).unwrap();
    let is_compressed = random.random();
    let rotation = harness.path(&format!("app.log.{number}{}", if is_compressed { ".gz" } else { "" }));
    if is_compressed {
        fs::write(&rotation, gzip(&content)).unwrap();
        fs::remove_file(&live).unwrap();
    } else if random.random() {
        fs::rename(&live, &rotation).unwrap();
    } else {
        fs::write(&rotation, content).unwrap();
    }
    let modified = SystemTime::now() - Duration::from_secs(60 * number);
    fs::File::open(rotation).unwrap().set_modified(modified).unwrap();
    fs::write(live, "").unwrap();
}

fn input(pattern: PathBuf) -> Input {
    let parse = parse::Options { format: Format::Auto, ..Default::default() };
    Input { paths: vec![pattern], parse, ..Input::default() }
}

fn read_as_table(pattern: PathBuf, block_bytes: usize) -> Vec<Row> {
    let schema = Table::Messages.schema();
    let columns = ["payload", "timestamp", "severity", "logger"].map(|name| schema.index_of(name).unwrap());
    let mut table = FileTable::new(input(pattern), Keys::default(), "", parse::tests::NOW).unwrap();
    table.block_bytes = block_bytes;
    let mut rows = Vec::new();
    for batch in table.scan(&columns, None).map(Result::unwrap) {
        let text = |column: usize, at: usize| arrow::util::display::array_value_to_string(batch.column(column), at);
        for (at, time) in batch.column(1).as_primitive::<TimestampMicrosecondType>().values().iter().enumerate() {
            let severity = text(2, at).unwrap().parse().unwrap();
            rows.push(row(&text(0, at).unwrap(), *time, severity, &text(3, at).unwrap()));
        }
    }
    rows
}

fn read_without_following(pattern: PathBuf) -> Vec<Row> {
    let mut follower =
        Follower::new(Options { inputs: vec![input(pattern)], ..Options::default() }, Tracked::default());
    follower.scan(Instant::now()).unwrap();
    let mut rows = Vec::new();
    let mut now = parse::tests::NOW;
    let mut each = |parsed: Parsed<'_>| {
        let Parsed::Text(record) = parsed else { panic!("{parsed:?}") };
        rows.push(record_to_row(record));
    };
    while follower.step_over(4_096, &mut now, &mut each) {}
    rows
}

fn read_as_stream(text: String) -> Vec<Row> {
    let mut parser = Parser::new(parse::Options { format: Format::Auto, ..Default::default() });
    let mut stream = Stream::open(io::Cursor::new(text), Path::new("app.log"), Default::default()).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    // With the path of a regular file, the stream waits for whole samples, unlike that of a pipe.
    stream.add_path(file.path());
    let mut rows = Vec::new();
    let mut each = |parsed: Parsed<'_>| {
        let Parsed::Text(record) = parsed else { panic!("{parsed:?}") };
        rows.push(record_to_row(record));
    };
    while stream.step(&mut parser, parse::tests::NOW, &mut each).unwrap() {}
    rows
}

/// Compares the rows with the events. A failure shows only the first pair that differs.
fn assert_same(found: &[Row], events: &[Row], way: &str) {
    // A rotation that was not seen at the log's path has its own name as its logger.
    let is_same = |found: &Row, event: &Row| {
        let has_logger = if way.ends_with("followed") { found.3 == event.3 } else { found.3.starts_with(&event.3) };
        has_logger && (found.0, found.1, found.2) == (event.0, event.1, event.2)
    };
    let difference = found.iter().zip(events).find(|(found, event)| !is_same(found, event));
    assert_eq!((difference, found.len()), (None, events.len()), "{way}");
}

#[test]
fn random_logs_give_their_events_by_every_way() {
    for seed in 0..metlog_test_libraries::random_cases(8_u64, 300) {
        let mut random = StdRng::seed_from_u64(seed);
        let (pieces, events) = generate(&mut random);
        let mut harness = Harness::new();
        for (at, piece) in pieces.iter().enumerate() {
            harness.append("app.log", piece);
            harness.scan_and_step(random.random_range(1..400));
            if random.random_ratio(1, 3) {
                harness.kill();
            }
            if random.random_ratio(1, 5) {
                rotate(&harness, (pieces.len() - at) as u64, &mut random);
            }
        }
        harness.drain_after_silence();
        let mut followed = Vec::from_iter(harness.records.iter().map(record_to_row));
        followed.sort();
        assert_same(&followed, &events, &format!("seed {seed}, followed"));
        let all = harness.path("app.log*");
        assert_same(&read_without_following(all.clone()), &events, &format!("seed {seed}, read once"));
        for bytes in [random.random_range(100..5_000), 1 << 20] {
            assert_same(&read_as_table(all.clone(), bytes), &events, &format!("seed {seed}, in blocks of {bytes}"));
        }
        assert_same(&read_as_stream(pieces.concat()), &events, &format!("seed {seed}, streamed"));
    }
}

#[test]
fn a_plan_does_not_depend_on_how_the_lines_were_appended() {
    for seed in 0..3 {
        let mut random = StdRng::seed_from_u64(seed);
        let (pieces, _) = generate(&mut random);
        let text = pieces.concat();
        let mut at_once = Harness::new();
        at_once.append("app.log", &text);
        at_once.drain();
        let mut growing = Harness::new();
        let mut rest = text.as_bytes();
        while !rest.is_empty() {
            let bytes = *[30, 100, 5_000].choose(&mut random).unwrap();
            growing.append("app.log", rest.split_off(..bytes.min(rest.len())).unwrap());
            growing.scan_and_read_all();
            if random.random() {
                growing.kill();
            }
        }
        growing.drain();
        assert_eq!(growing.follower().tracked.files[0].plan, at_once.follower().tracked.files[0].plan, "seed {seed}");
    }
}

#[test]
fn any_split_of_a_file_with_any_restarts_gives_the_same_rows() {
    let samples = parse::tests::layouts::messages().into_iter().map(|message| message.text + "\n");
    let text = String::from_iter(samples);
    // The same text as a container's log, with each line split into two parts.
    let mut in_container = String::new();
    for line in text.lines() {
        let (left, right) = line.split_at(line.floor_char_boundary(line.len() / 2));
        in_container += &cri(&[&format!("stdout P {left}"), &format!("stdout F {right}")]);
    }
    for (seed, text) in (0..6).zip([&text, &in_container].into_iter().cycle()) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut harness = Harness::new();
        let mut rest = text.as_bytes();
        while !rest.is_empty() {
            let piece = rest.split_off(..random.random_range(1..300).min(rest.len())).unwrap();
            harness.append("app.log", piece);
            harness.scan_and_step(random.random_range(1..20));
            if random.random() {
                harness.kill();
            }
        }
        harness.kill();
        harness.drain();
        // Read the finished file in one go, for comparison.
        let path = harness.path("app.log").canonicalize().unwrap();
        let mut stream = Stream::open(fs::File::open(&path).unwrap(), &path, Default::default()).unwrap();
        stream.add_path(&path);
        let mut parser = Parser::new(parse::Options { format: Format::Auto, ..Default::default() });
        let mut whole = Vec::new();
        let mut each = |parsed: Parsed<'_>| {
            let Parsed::Text(record) = parsed else { panic!("{parsed:?}") };
            whole.push(record.clone());
        };
        while stream.step(&mut parser, parse::tests::NOW, &mut each).unwrap() {}
        assert!(whole.len() > 50 && whole.iter().all(|record| record.fields.get("log.file.path") == path.to_str()));
        assert_eq!(harness.records, whole, "seed {seed}");
    }
}
