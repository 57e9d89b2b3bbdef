//! Tests patterns, held records and the descriptor limit, with positions stored as a journal stores them.
mod plans;
mod starts;
mod tables;
mod times;
mod ways;

use super::queue::ABANDONED_AFTER;
use super::*;
use crate::parse::{self, Format, Parsed};
use crate::record::Record;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::fs;
use std::io::Write;

/// A directory of logs, and a follower whose positions are stored as a listener's journal stores them.
struct Journal {
    directory: tempfile::TempDir,
    positions: BTreeMap<u64, String>,
    payloads: Vec<String>,
    records: Vec<Record>,
    /// The follower. Setting this to `None` kills it, and the next run resumes from `positions`.
    running: Option<(Follower, Changes)>,
    now: Instant,
    start: Start,
}

impl Journal {
    fn new() -> Journal {
        Journal {
            directory: tempfile::tempdir().unwrap(),
            positions: BTreeMap::new(),
            payloads: Vec::new(),
            records: Vec::new(),
            running: None,
            now: Instant::now(),
            start: Start::Beginning,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn append(&self, name: &str, text: impl AsRef<[u8]>) {
        let mut file = fs::File::options().append(true).create(true).open(self.path(name)).unwrap();
        file.write_all(text.as_ref()).unwrap();
    }

    /// Lets time pass, scans, and takes at most this many steps.
    fn run(&mut self, seconds: u64, steps: usize) -> &mut Follower {
        let paths = vec![self.path("*.log")];
        let exclude = vec![Pattern::new("own*").unwrap()];
        let (follower, _) = self.running.get_or_insert_with(|| {
            let parse = parse::Options { format: Format::Auto, ..Default::default() };
            let inputs = vec![Input { paths, exclude, parse, ..Input::default() }];
            let (changes, tracked, _) = Changes::restore(self.positions.iter().map(|(key, value)| (*key, &**value)));
            let mut follower =
                Follower::new(Options { inputs, follow: true, open_max: 3, ..Options::default() }, tracked);
            follower.set_starts([self.start], parse::tests::NOW);
            (follower, changes)
        });
        self.now += Duration::from_secs(seconds);
        follower.scan(self.now).unwrap();
        self.read(steps)
    }

    /// Applies a `change` to the files in the middle of a scan's last attempt, and then reads everything. Takes the
    /// payloads so far, sorted.
    fn disturb(&mut self, change: impl FnOnce(&Journal)) -> Vec<String> {
        let before = self.run(0, 0).find_files().unwrap();
        change(self);
        let now = self.now;
        assert!(!self.read(0).identify_and_enqueue(&before, false, now).unwrap());
        assert!(self.read(0).identify_and_enqueue(&before, true, now).unwrap());
        self.read(usize::MAX);
        self.payloads.sort();
        std::mem::take(&mut self.payloads)
    }

    /// Takes at most this many steps without a scan, and stores the positions after each step.
    fn read(&mut self, steps: usize) -> &mut Follower {
        let (follower, changes) = self.running.as_mut().unwrap();
        for _ in 0..steps {
            let has_more = follower.step(parse::tests::NOW, &mut |parsed| {
                let Parsed::Text(record) = parsed else { panic!("{parsed:?}") };
                self.payloads.push(record.payload.clone());
                self.records.push(record.clone());
            });
            self.positions.extend(changes.take(follower));
            self.positions.retain(|_, value| !value.is_empty());
            if !has_more {
                break;
            }
        }
        follower
    }

    /// Reads everything, and takes the payloads so far, sorted.
    fn drain(&mut self) -> Vec<String> {
        self.run(0, usize::MAX);
        self.run(1, usize::MAX);
        self.payloads.sort();
        std::mem::take(&mut self.payloads)
    }
}

#[test]
fn kill_at_any_line_of_interleaved_stack_traces_loses_and_repeats_nothing() {
    let lines =
        ["stderr F a", "stdout P b", "stderr F \tat 1", "stdout F b", "stdout F c", "stderr F \tat 2", "stderr F d"];
    let lines = lines.map(|line| format!("2025-03-04T05:06:07Z {line}\n"));
    for (written, steps) in (1..=lines.len()).flat_map(|written| (1..=written + 1).map(move |steps| (written, steps))) {
        let mut journal = Journal::new();
        journal.append("app.log", lines[..written].concat());
        journal.run(0, steps);
        journal.running = None;
        journal.append("app.log", lines[written..].concat());
        assert_eq!(journal.drain(), ["a\n\tat 1\n\tat 2", "bb", "c", "d"], "{written} lines, {steps} steps");
        journal.running = None;
        assert!(journal.drain().is_empty());
    }
}

#[test]
fn patterns_find_later_files_with_their_rotations() {
    let mut journal = Journal::new();
    for name in ["a.log", "a.log.1", "own.log", ".hidden.log"] {
        journal.append(name, format!("{name}\n"));
    }
    assert_eq!(journal.drain(), ["a.log"]);
    journal.running = None;
    journal.append("a.log", "renamed and not recreated\n");
    fs::rename(journal.path("a.log"), journal.path("a.log.2")).unwrap();
    journal.append("b.log.1", "b1\n");
    journal.append("b.log", "b2\n");
    assert_eq!(journal.drain(), ["b1", "b2", "renamed and not recreated"]);
}

#[test]
fn keeps_few_files_open_and_forgets_deleted_ones() {
    let mut journal = Journal::new();
    let names = Vec::from_iter((10..50).map(|n| format!("app-{n}.log")));
    for name in &names {
        journal.append(name, format!("{name}\n"));
    }
    assert!(journal.run(0, 1).lags().iter().all(|lag| lag.lag_bytes == 11));
    assert_eq!(journal.drain(), names);
    let follower = journal.run(0, 1);
    assert_eq!(follower.tracked.files.iter().filter(|entry| entry.file.is_some()).count(), 3);
    assert_eq!(Vec::from_iter(follower.lags().iter().map(|lag| lag.lag_bytes)), [0; 40]);
    for name in &names[1..] {
        fs::remove_file(journal.path(name)).unwrap();
    }
    for seconds in [0, 10, 10, FORGET_AFTER.as_secs()] {
        assert!(journal.run(seconds, 1).take_notices().is_empty());
    }
    assert_eq!(journal.positions.len(), 2, "one file, and the pattern");
}

#[test]
fn notices_a_change_to_a_file_that_was_idle() {
    let mut journal = Journal::new();
    journal.append("app.log", "one\n");
    fs::File::open(journal.path("app.log")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    assert_eq!(journal.drain(), ["one"]);
    assert!(journal.run(0, 1).tracked.files[0].verified.is_some());
    fs::write(journal.path("app.log"), "two\n").unwrap();
    assert_eq!(journal.drain(), ["two"]);
}

/// A line that is complete at once, because no stack trace can follow JSON.
fn json(message: &str) -> String {
    format!("{{\"msg\":\"{message}\"}}\n")
}

#[test]
fn files_that_move_during_a_scan_hold_up_no_others() {
    let mut journal = Journal::new();
    for (name, message) in [("busy.log", "a1"), ("job-1.log", "b1"), ("job-2.log", "c1")] {
        journal.append(name, json(message));
    }
    assert_eq!(journal.drain(), ["a1", "b1", "c1"]);
    for (name, message) in [("busy.log", "a2"), ("job-2.log", "c2"), ("job-3.log", "d1")] {
        journal.append(name, json(message));
    }
    let read = journal.disturb(|journal| {
        fs::rename(journal.path("busy.log"), journal.path("busy.log.1")).unwrap();
        journal.append("busy.log", json("a3"));
        fs::remove_file(journal.path("job-1.log")).unwrap();
    });
    assert_eq!(read, ["c2", "d1"]);
    let follower = journal.read(0);
    assert!(follower.problems().len() == 1 && !follower.has_more(), "{:?}", follower.problems());
    journal.running = None;
    assert_eq!(journal.drain(), ["a2", "a3"]);
    assert!(journal.read(0).problems().is_empty());
}

#[test]
fn copy_that_a_scan_missed_is_neither_lost_nor_repeated() {
    let mut journal = Journal::new();
    journal.append("app.log", json("a1"));
    assert_eq!(journal.drain(), ["a1"]);
    journal.append("app.log", json("a2"));
    journal.append("other.log", json("b1"));
    let read = journal.disturb(|journal| {
        fs::copy(journal.path("app.log"), journal.path("app.log.1")).unwrap();
        fs::write(journal.path("app.log"), json("a3")).unwrap();
    });
    assert_eq!(read, ["b1"]);
    assert_eq!(journal.drain(), ["a2", "a3"]);
    assert!(journal.read(0).take_notices().is_empty());
}

/// The lines as containerd writes them.
fn cri(lines: &[&str]) -> String {
    lines.iter().map(|line| format!("2025-03-04T05:06:07Z {line}\n")).collect()
}

#[test]
fn any_split_of_a_file_with_any_restarts_gives_the_same_rows() {
    let samples = parse::tests::layouts::messages().into_iter().map(|message| message.text + "\n");
    let text = String::from_iter(samples);
    let mut in_container = String::new();
    for line in text.lines() {
        let (left, right) = line.split_at(line.floor_char_boundary(line.len() / 2));
        in_container += &cri(&[&format!("stdout P {left}"), &format!("stdout F {right}")]);
    }
    for (seed, text) in (0..6).zip([&text, &in_container].into_iter().cycle()) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut journal = Journal::new();
        let mut rest = text.as_bytes();
        while !rest.is_empty() {
            let piece = rest.split_off(..random.random_range(1..300).min(rest.len())).unwrap();
            journal.append("app.log", piece);
            journal.run(0, random.random_range(1..20));
            if random.random() {
                journal.running = None;
            }
        }
        journal.running = None;
        journal.drain();
        let path = journal.path("app.log").canonicalize().unwrap();
        let mut stream =
            crate::stream::Stream::open(fs::File::open(&path).unwrap(), &path, Default::default()).unwrap();
        stream.add_path(&path);
        let mut parser = Parser::new(parse::Options { format: Format::Auto, ..Default::default() });
        let mut whole = Vec::new();
        let mut each = |parsed: Parsed<'_>| {
            let Parsed::Text(record) = parsed else { panic!("{parsed:?}") };
            whole.push(record.clone());
        };
        while stream.step(&mut parser, parse::tests::NOW, &mut each).unwrap() {}
        assert!(whole.len() > 50 && whole.iter().all(|record| record.fields.get("log.file.path") == path.to_str()));
        assert_eq!(journal.records, whole, "seed {seed}");
    }
}

#[test]
fn last_words_of_a_container_arrive_once_even_if_its_other_stream_goes_on() {
    let mut journal = Journal::new();
    journal.append("app.log", cri(&["stderr P fatal"]));
    assert!(journal.drain().is_empty(), "the rest of the line may still come");
    for _ in 0..ABANDONED_AFTER.as_secs() {
        journal.append("app.log", cri(&["stdout F {}"]));
        journal.run(1, usize::MAX);
    }
    journal.running = None;
    assert_eq!(journal.drain(), ["fatal", "{}", "{}", "{}", "{}", "{}"]);
    assert_eq!(journal.run(60, usize::MAX).lags()[0].lag_bytes, 0);
    assert!(journal.drain().is_empty());
}

impl Journal {
    /// Like [`Journal::drain`], for as long as a last line waits for its newline.
    fn drain_quiet(&mut self) -> Vec<String> {
        self.run(0, usize::MAX);
        self.run(1, usize::MAX);
        self.run(ABANDONED_AFTER.as_secs(), usize::MAX);
        self.drain()
    }

    fn lag_and_problems(&mut self) -> (u64, String) {
        let follower = self.run(0, usize::MAX);
        (follower.lags().iter().map(|lag| lag.lag_bytes).sum(), follower.problems().iter().cloned().collect())
    }
}

#[test]
fn last_words_without_a_newline_arrive_once_and_so_does_what_follows_them() {
    let mut journal = Journal::new();
    let trace = "Traceback (most recent call last):\n  File \"a.py\", line 1, in <module>\nKeyError: 'total'";
    journal.append("app.log", trace);
    assert!(journal.drain().is_empty(), "the rest of the line may still come");
    assert_eq!(journal.drain_quiet(), [trace]);
    journal.running = None;
    journal.append("app.log", "\n");
    assert!(journal.drain_quiet().is_empty());
    assert_eq!(journal.lag_and_problems(), (0, String::new()));
    journal.append("app.log", "one\nfatal");
    assert_eq!(journal.drain(), ["one"]);
    assert_eq!(journal.drain_quiet(), ["fatal"]);
    assert!(journal.read(0).take_notices().is_empty());
    journal.running = None;
    journal.append("app.log", "restarted\n");
    fs::rename(journal.path("app.log"), journal.path("app.log.1")).unwrap();
    assert_eq!(journal.drain_quiet(), ["restarted"]);
    assert!(journal.read(0).take_notices().concat().ends_with("is a message of its own"));
}

#[test]
fn line_that_is_still_being_written_is_reported_and_not_torn() {
    let mut journal = Journal::new();
    let mut writer = fs::File::create(journal.path("open.log")).unwrap();
    writer.write_all(b"half").unwrap();
    journal.append("buffered.log", json("first"));
    assert_eq!(journal.drain(), ["first"]);
    let buffer = "x".repeat(8_192);
    journal.append("buffered.log", &buffer);
    assert!(journal.drain_quiet().is_empty());
    let (_, problems) = journal.lag_and_problems();
    assert!(problems.contains("still has the file open") && problems.contains("buffer"), "{problems}");
    assert!(journal.read(0).failures().is_empty());
    journal.running = None;
    assert!(journal.drain_quiet().is_empty());
    writer.write_all(b" and whole\n").unwrap();
    journal.append("buffered.log", "y\n");
    assert_eq!(journal.drain(), ["half and whole".to_owned(), buffer + "y"]);
}

#[test]
fn carriage_returns_and_arrays_give_the_same_rows_however_they_are_written() {
    let objects = [r#"{"msg":"a}"}"#, r#"{"msg":"b","in":[{"c":1}]}"#, r#"{"msg":"é"}"#];
    let pretty = format!("[\r\n{}\r\n]\r\n", objects.join(",\r\n").replace("\"msg", "\r\n  \"msg"));
    for text in [objects.join("\r") + "\r", format!("[{}]", objects.join(",")), pretty] {
        let utf16 = Vec::from_iter(format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes));
        for (bytes, size) in
            [text.as_bytes(), &utf16].into_iter().flat_map(|bytes| [1, 7, 999].map(|size| (bytes, size)))
        {
            let mut journal = Journal::new();
            for piece in bytes.chunks(size) {
                journal.append("app.log", piece);
                journal.run(0, 2);
                journal.running = None;
            }
            assert_eq!(journal.drain(), ["a}", "b", "é"], "{text:?} in pieces of {size}");
            assert_eq!(journal.lag_and_problems(), (0, String::new()), "{text:?} in pieces of {size}");
        }
    }
}

#[test]
fn array_that_is_rewritten_with_more_objects_repeats_none() {
    let mut journal = Journal::new();
    fs::write(journal.path("app.log"), "[{\"msg\":\"a\"}]\n").unwrap();
    assert_eq!(journal.drain_quiet(), ["a"]);
    fs::write(journal.path("app.log"), r#"[{"msg":"a"}, {"msg":"#).unwrap();
    assert!(journal.drain_quiet().is_empty());
    assert!(journal.lag_and_problems().1.ends_with("it is cut off"));
    journal.append("app.log", r#""b"}, {"msg":"c"}]"#);
    assert_eq!(journal.drain_quiet(), ["b", "c"]);
}

#[test]
fn unreadable_file_stays_a_failure_and_a_missing_one_is_none() {
    let mut journal = Journal::new();
    let follower = journal.run(0, usize::MAX);
    assert_eq!((follower.problems().len(), follower.failures().len()), (1, 0));
    journal.append("cut.log", &crate::lines::tests::gzip(&[b'x'; 100_000])[..200]);
    for _ in 0..3 {
        assert_eq!(journal.run(1, usize::MAX).failures().len(), 1);
    }
}

#[test]
fn line_across_a_rotation_arrives_whole_and_once_whenever_the_reader_is_killed() {
    let after = ["stderr F other", "stdout P b", "stdout F c", "stdout F next"];
    for (written, steps) in (0..=after.len()).flat_map(|written| (1..10).map(move |steps| (written, steps))) {
        let mut journal = Journal::new();
        journal.append("app.log", cri(&["stdout F first", "stdout P a"]));
        journal.run(0, usize::MAX);
        fs::rename(journal.path("app.log"), journal.path("app.log.20250304-050607")).unwrap();
        journal.append("app.log", cri(&after[..written]));
        journal.run(0, steps);
        journal.run(2, steps);
        journal.running = None;
        journal.append("app.log", cri(&after[written..]));
        assert_eq!(journal.drain(), ["abc", "first", "next", "other"], "{written} lines, {steps} steps");
        journal.running = None;
        assert!(journal.drain().is_empty());
    }
}

#[test]
fn counts_the_lines_without_a_time_for_each_log() {
    let mut journal = Journal::new();
    journal.append("a.log", "one\ntwo\n\tat a.B.c\n");
    journal.append("b.log", "2025-03-04 05:06:07 dated\n");
    journal.append("c.log", cri(&["stdout F the runtime has dated it"]));
    journal.drain();
    fs::rename(journal.path("a.log"), journal.path("a.log.1")).unwrap();
    journal.append("a.log", json("three"));
    journal.drain();
    let undated = journal.read(0).undated();
    assert!(matches!(undated[..], [(path, 3, _)] if path.ends_with("a.log")), "{undated:?}");
}

#[test]
fn containers_get_their_fields_and_format_or_are_excluded() {
    let directory = tempfile::tempdir().unwrap();
    let lines = [r#"level=warn msg="a b" cached"#, r#"{"level":"error","msg":"c"}"#];
    for container in ["auto", "excluded", "lines", "logfmt", "unknown"] {
        let path = directory.path().join(format!("pods/shop_web-1_u7/{container}/0.log"));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, lines.map(|line| format!("2025-03-04T05:06:07Z stdout F {line}\n")).concat()).unwrap();
    }
    let parse = parse::Options { format: Format::Auto, ..Default::default() };
    let inputs = vec![Input { paths: vec![directory.path().join("pods/*/*/*.log")], parse, ..Input::default() }];
    let mut follower = Follower::new(Options { inputs, ..Options::default() }, Tracked::default());
    follower.set_containers(|ContainerName { namespace, pod, uid, container }| {
        assert_eq!((namespace, pod, uid), ("shop", "web-1", Some("u7")));
        let fields = vec![("node".to_owned(), "n1".to_owned())].into();
        let is_excluded = container == "excluded";
        let format = container.parse().ok();
        (container != "unknown").then_some(Container { fields, is_excluded, format, ..Container::default() })
    });
    follower.scan(Instant::now()).unwrap();
    let mut rows = Vec::new();
    while follower.step(1, &mut |parsed| {
        let Parsed::Text(Record { timestamp, logger, severity, payload, fields, .. }) = parsed else { panic!() };
        assert_eq!(
            (*timestamp, fields.get("pod"), fields.get("stream")),
            (1_741_064_767_000_000, Some("web-1"), Some("stdout"))
        );
        rows.push(format!("{logger} {} {severity} {payload}", fields.get("node").unwrap_or("-")));
    }) {}
    rows.sort();
    let [flagged, json] = lines;
    let expected = [
        "auto n1 3 c".to_owned(),
        format!("auto n1 6 {flagged}"),
        format!("lines n1 6 {flagged}"),
        format!("lines n1 6 {json}"),
        "logfmt n1 4 a b".to_owned(),
        format!("logfmt n1 6 {json}"),
        "unknown - 3 c".to_owned(),
        format!("unknown - 6 {flagged}"),
    ];
    assert_eq!(rows, expected);
    assert!(follower.lags().iter().all(|lag| lag.lag_bytes == 0));
}
