//! Tests that a log gives the same rows by every way of reading it, while it grows, is rotated and compressed, and
//! changes its format. The rows are compared with the events that the lines were made from.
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

/// An event's number, its time in µs, its severity and its logger.
type Row = (usize, i64, u8, String);

fn row(payload: &str, timestamp: i64, severity: u8, logger: &str) -> Row {
    let number = payload.split_once("event ").and_then(|(_, rest)| rest.lines().next()?.parse().ok());
    (number.unwrap_or(usize::MAX), timestamp, severity, logger.to_owned())
}

fn row_of(record: &Record) -> Row {
    row(&record.payload, record.timestamp, record.severity, &record.logger)
}

/// Returns the pieces in which a log is appended, and its events.
fn generate(random: &mut StdRng) -> (Vec<String>, Vec<Row>) {
    let mut pieces = Vec::new();
    let mut events = Vec::new();
    for (line, words) in FORMATS.sample(random, 3) {
        let mut piece = String::new();
        for at in 0..random.random_range(270..900) {
            let number = events.len();
            let seconds = FIRST_TIME + number as i64;
            let level = if at == 1 { 0 } else { *[0, 0, 1, 2].choose(random).unwrap() };
            let time = DateTime::from_timestamp(seconds, 0).unwrap().format("%F %T").to_string();
            piece += &line.replace('@', &time).replace('#', &number.to_string()).replace('!', words[level]);
            piece.push('\n');
            let severity = if words[level].is_empty() { 6 } else { [6, 4, 3][level] };
            events.push((number, seconds * SECOND, severity, "app.log".to_owned()));
            if at >= EVIDENCE_LINES && random.random_ratio(1, if at < 12 { 2 } else { 150 }) {
                pieces.push(std::mem::take(&mut piece));
            }
        }
        pieces.push(piece);
    }
    (pieces, events)
}

/// Rotates the log in one of the ways of logrotate. A lower `number` is a newer file.
fn rotate(journal: &Journal, number: u64, random: &mut StdRng) {
    let live = journal.path("app.log");
    let content = fs::read(&live).unwrap();
    let is_compressed = random.random();
    let rotation = journal.path(&format!("app.log.{number}{}", if is_compressed { ".gz" } else { "" }));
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

fn scanned(pattern: PathBuf, block_bytes: usize) -> Vec<Row> {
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

fn read_once(pattern: PathBuf) -> Vec<Row> {
    let mut follower =
        Follower::new(Options { inputs: vec![input(pattern)], ..Options::default() }, Tracked::default());
    follower.scan(Instant::now()).unwrap();
    let mut rows = Vec::new();
    let mut now = parse::tests::NOW;
    let mut each = |parsed: Parsed<'_>| {
        let Parsed::Text(record) = parsed else { panic!("{parsed:?}") };
        rows.push(row_of(record));
    };
    while follower.step_over(4_096, &mut now, &mut each) {}
    rows
}

fn streamed(text: String) -> Vec<Row> {
    let mut parser = Parser::new(parse::Options { format: Format::Auto, ..Default::default() });
    let mut stream = Stream::open(io::Cursor::new(text), Path::new("app.log"), Default::default()).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    // With the path of a regular file, the stream waits for whole samples, unlike that of a pipe.
    stream.add_path(file.path());
    let mut rows = Vec::new();
    let mut each = |parsed: Parsed<'_>| {
        let Parsed::Text(record) = parsed else { panic!("{parsed:?}") };
        rows.push(row_of(record));
    };
    while stream.step(&mut parser, parse::tests::NOW, &mut each).unwrap() {}
    rows
}

fn assert_same(found: &[Row], events: &[Row], way: &str) {
    let difference = found.iter().zip(events).find(|(found, event)| found != event);
    assert_eq!((difference, found.len()), (None, events.len()), "{way}");
}

#[test]
fn random_logs_give_their_events_by_every_way() {
    for seed in 0..metlog_test_libraries::random_cases(8_u64, 300) {
        let mut random = StdRng::seed_from_u64(seed);
        let (pieces, events) = generate(&mut random);
        let mut journal = Journal::new();
        for (at, piece) in pieces.iter().enumerate() {
            journal.append("app.log", piece);
            journal.run(0, random.random_range(1..400));
            if random.random_ratio(1, 3) {
                journal.running = None;
            }
            if random.random_ratio(1, 5) {
                rotate(&journal, (pieces.len() - at) as u64, &mut random);
            }
        }
        journal.drain_quiet();
        let mut followed = Vec::from_iter(journal.records.iter().map(row_of));
        followed.sort();
        assert_same(&followed, &events, &format!("seed {seed}, followed"));
        let all = journal.path("app.log*");
        assert_same(&read_once(all.clone()), &events, &format!("seed {seed}, read once"));
        for bytes in [random.random_range(100..5_000), 1 << 20] {
            assert_same(&scanned(all.clone(), bytes), &events, &format!("seed {seed}, in blocks of {bytes}"));
        }
        assert_same(&streamed(pieces.concat()), &events, &format!("seed {seed}, streamed"));
    }
}

#[test]
fn a_plan_does_not_depend_on_how_the_lines_were_appended() {
    for seed in 0..3 {
        let mut random = StdRng::seed_from_u64(seed);
        let text = generate(&mut random).0.concat();
        let mut at_once = Journal::new();
        at_once.append("app.log", &text);
        at_once.drain();
        let mut growing = Journal::new();
        let mut rest = text.as_bytes();
        while !rest.is_empty() {
            let bytes = *[30, 100, 5_000].choose(&mut random).unwrap();
            growing.append("app.log", rest.split_off(..bytes.min(rest.len())).unwrap());
            growing.run(0, usize::MAX);
            if random.random() {
                growing.running = None;
            }
        }
        growing.drain();
        assert_eq!(growing.read(0).tracked.files[0].plan, at_once.read(0).tracked.files[0].plan, "seed {seed}");
    }
}
