//! Tests that a [`Follower`] yields each message once, through kills, rotations and half-written lines. Also has the
//! [`Harness`] that the submodules share.
//!
//! A step reads one line. Severities are syslog's numbers: 3 is error, 4 warning and 6 info.
mod identity;
mod plans;
mod starts;
mod tables;
mod times;
mod ways;

use super::queue::ABANDONED_AFTER;
use super::*;
use crate::parse::{self, Format, Parsed};
use crate::record::Record;
use std::fs;
use std::io::Write;

/// 2025-03-04T05:06:07Z in µs, the time that most test lines state.
const TIME: i64 = 1_741_064_767_000_000;
/// How many files the harness's follower keeps open between scans.
const OPEN_FILES_MAX: usize = 3;

/// A directory of logs, and a follower of its files `*.log`, except `own*`. The follower's positions are stored as a
/// listener's journal stores them, so they survive a kill.
struct Harness {
    directory: tempfile::TempDir,
    /// The stored positions, with the keys and values of [`Changes`].
    positions: BTreeMap<u64, String>,
    /// The payloads that were yielded since the last drain.
    payloads: Vec<String>,
    /// The yielded messages in their order, which a drain leaves in place.
    records: Vec<Record>,
    /// The follower, or `None` before the first scan and after a kill.
    running: Option<(Follower, Changes)>,
    now: Instant,
    start: Start,
    /// The paths and patterns that the follower is started with.
    patterns: &'static [&'static str],
}

impl Harness {
    fn new() -> Harness {
        Harness {
            directory: tempfile::tempdir().unwrap(),
            positions: BTreeMap::new(),
            payloads: Vec::new(),
            records: Vec::new(),
            running: None,
            now: Instant::now(),
            start: Start::Beginning,
            patterns: &["*.log"],
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn append(&self, name: &str, text: impl AsRef<[u8]>) {
        let mut file = fs::File::options().append(true).create(true).open(self.path(name)).unwrap();
        file.write_all(text.as_ref()).unwrap();
    }

    /// Drops the follower. The next scan starts a new follower from the stored positions.
    fn kill(&mut self) {
        self.running = None;
    }

    /// Advances the simulated clock.
    fn wait_seconds(&mut self, seconds: u64) -> &mut Harness {
        self.now += Duration::from_secs(seconds);
        self
    }

    fn follower(&mut self) -> &mut Follower {
        let (follower, _) = self.running.as_mut().unwrap();
        follower
    }

    /// Starts a follower if none is running, scans, and takes at most this many steps.
    fn scan_and_step(&mut self, steps: usize) -> &mut Follower {
        let paths = Vec::from_iter(self.patterns.iter().map(|pattern| self.path(pattern)));
        let exclude = vec![Pattern::new("own*").unwrap()];
        let (follower, _) = self.running.get_or_insert_with(|| {
            let parse = parse::Options { format: Format::Auto, ..Default::default() };
            let inputs = vec![Input { paths, exclude, parse, ..Input::default() }];
            let (changes, tracked, _) = Changes::restore(self.positions.iter().map(|(key, value)| (*key, &**value)));
            let mut follower = Follower::new(
                Options { inputs, follow: true, open_max: OPEN_FILES_MAX, ..Options::default() },
                tracked,
            );
            follower.set_starts([self.start], parse::tests::NOW);
            (follower, changes)
        });
        follower.scan(self.now).unwrap();
        self.step(steps)
    }

    fn scan_and_read_all(&mut self) -> &mut Follower {
        self.scan_and_step(usize::MAX)
    }

    /// Applies a `change` to the files in the middle of a scan's last attempt, and then reads everything. Takes the
    /// payloads so far, sorted.
    fn change_during_scan(&mut self, change: impl FnOnce(&Harness)) -> Vec<String> {
        let before = self.scan_and_step(0).find_files().unwrap();
        change(self);
        let now = self.now;
        for attempt in [2, SCAN_ATTEMPTS] {
            let is_done = self.follower().identify_and_enqueue(&before, attempt, now).unwrap();
            assert_eq!(
                is_done,
                attempt == SCAN_ATTEMPTS,
                "only a scan's last attempt goes on although files have moved"
            );
        }
        self.step(usize::MAX);
        self.payloads.sort();
        std::mem::take(&mut self.payloads)
    }

    /// Takes at most this many steps without a scan, and stores the positions after each step.
    fn step(&mut self, steps: usize) -> &mut Follower {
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

    /// Reads everything, waits the second after which held messages are yielded, and takes the payloads, sorted.
    fn drain(&mut self) -> Vec<String> {
        self.scan_and_read_all();
        self.wait_seconds(1).scan_and_read_all();
        self.payloads.sort();
        std::mem::take(&mut self.payloads)
    }

    /// Like [`Harness::drain`], but first waits until a last line without a newline counts as complete.
    fn drain_after_silence(&mut self) -> Vec<String> {
        self.scan_and_read_all();
        self.wait_seconds(1).scan_and_read_all();
        self.wait_seconds(ABANDONED_AFTER.as_secs()).scan_and_read_all();
        self.drain()
    }

    /// Reads everything. Returns the number of bytes that remain unread, and the follower's problems as one text.
    fn lag_and_problems(&mut self) -> (u64, String) {
        let follower = self.scan_and_read_all();
        (follower.lags().iter().map(|lag| lag.lag_bytes).sum(), follower.problems().iter().cloned().collect())
    }

    /// Reads everything, and returns the follower's problems as one text.
    fn problems(&mut self) -> String {
        let (_, problems) = self.lag_and_problems();
        problems
    }
}

/// Kills a follower after each number of written lines and of steps. Its successor must yield the rest of the
/// `expected` payloads, and a third follower nothing.
fn assert_survives_every_kill(lines: &[String], expected: &[&str]) {
    for written in 1..=lines.len() {
        for steps in 1..=written + 1 {
            let mut harness = Harness::new();
            harness.append("app.log", lines[..written].concat());
            harness.scan_and_step(steps);
            harness.kill();
            harness.append("app.log", lines[written..].concat());
            assert_eq!(harness.drain(), expected, "{written} lines, {steps} steps");
            harness.kill();
            assert!(harness.drain().is_empty());
        }
    }
}

/// A JSON line, which is never held, because no stack trace can follow JSON.
fn json(message: &str) -> String {
    format!("{{\"msg\":\"{message}\"}}\n")
}

/// Lines as containerd writes them. Each is given as its stream, `P` for a partial or `F` for a final part, and a text.
fn cri(lines: &[&str]) -> String {
    lines.iter().map(|line| format!("2025-03-04T05:06:07Z {line}\n")).collect()
}

#[test]
fn kill_at_any_line_of_interleaved_stack_traces_loses_and_repeats_nothing() {
    let lines =
        ["stderr F a", "stdout P b", "stderr F \tat 1", "stdout F b", "stdout F c", "stderr F \tat 2", "stderr F d"];
    let lines = lines.map(|line| format!("2025-03-04T05:06:07Z {line}\n"));
    assert_survives_every_kill(&lines, &["a\n\tat 1\n\tat 2", "bb", "c", "d"]);
}

#[test]
fn patterns_find_later_files_with_their_rotations() {
    let mut harness = Harness::new();
    for name in ["a.log", "a.log.1", "own.log", ".hidden.log"] {
        harness.append(name, format!("{name}\n"));
    }
    assert_eq!(harness.drain(), ["a.log"]);
    harness.kill();
    harness.append("a.log", "renamed and not recreated\n");
    fs::rename(harness.path("a.log"), harness.path("a.log.2")).unwrap();
    harness.append("b.log.1", "b1\n");
    harness.append("b.log", "b2\n");
    assert_eq!(harness.drain(), ["b1", "b2", "renamed and not recreated"]);
}

#[test]
fn keeps_few_files_open_and_forgets_deleted_ones() {
    let mut harness = Harness::new();
    let names = Vec::from_iter((10..50).map(|n| format!("app-{n}.log")));
    for name in &names {
        harness.append(name, format!("{name}\n"));
    }
    let file_bytes = "app-10.log\n".len() as u64;
    assert!(harness.scan_and_step(1).lags().iter().all(|lag| lag.lag_bytes == file_bytes));
    assert_eq!(harness.drain(), names);
    let follower = harness.scan_and_step(1);
    assert_eq!(follower.tracked.files.iter().filter(|entry| entry.file.is_some()).count(), OPEN_FILES_MAX);
    assert_eq!(Vec::from_iter(follower.lags().iter().map(|lag| lag.lag_bytes)), [0; 40]);
    for name in &names[1..] {
        fs::remove_file(harness.path(name)).unwrap();
    }
    for seconds in [0, 10, 10, FORGET_AFTER.as_secs()] {
        assert!(harness.wait_seconds(seconds).scan_and_step(1).take_notices().is_empty());
    }
    assert_eq!(harness.positions.len(), 2, "only the remaining file and the scanned pattern are stored");
}

#[test]
fn notices_a_change_to_a_file_that_was_idle() {
    let mut harness = Harness::new();
    harness.append("app.log", "one\n");
    fs::File::open(harness.path("app.log")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    assert_eq!(harness.drain(), ["one"]);
    assert!(harness.scan_and_step(1).tracked.files[0].verified.is_some());
    // The new content has the same size as the old.
    fs::write(harness.path("app.log"), "two\n").unwrap();
    assert_eq!(harness.drain(), ["two"]);
}

#[test]
fn files_that_move_during_a_scan_hold_up_no_others() {
    let mut harness = Harness::new();
    for (name, message) in [("busy.log", "a1"), ("job-1.log", "b1"), ("job-2.log", "c1")] {
        harness.append(name, json(message));
    }
    assert_eq!(harness.drain(), ["a1", "b1", "c1"]);
    for (name, message) in [("busy.log", "a2"), ("job-2.log", "c2"), ("job-3.log", "d1")] {
        harness.append(name, json(message));
    }
    let read = harness.change_during_scan(|harness| {
        fs::rename(harness.path("busy.log"), harness.path("busy.log.1")).unwrap();
        harness.append("busy.log", json("a3"));
        fs::remove_file(harness.path("job-1.log")).unwrap();
    });
    assert_eq!(read, ["c2", "d1"], "only the rotated log waits for the next scan");
    let follower = harness.follower();
    assert!(follower.problems().len() == 1 && !follower.has_more(), "{:?}", follower.problems());
    harness.kill();
    assert_eq!(harness.drain(), ["a2", "a3"]);
    assert!(harness.follower().problems().is_empty());
}

#[test]
fn copy_that_a_scan_missed_is_neither_lost_nor_repeated() {
    let mut harness = Harness::new();
    harness.append("app.log", json("a1"));
    assert_eq!(harness.drain(), ["a1"]);
    harness.append("app.log", json("a2"));
    harness.append("other.log", json("b1"));
    let read = harness.change_during_scan(|harness| {
        fs::copy(harness.path("app.log"), harness.path("app.log.1")).unwrap();
        fs::write(harness.path("app.log"), json("a3")).unwrap();
    });
    assert_eq!(read, ["b1"]);
    assert_eq!(harness.drain(), ["a2", "a3"]);
    assert!(harness.follower().take_notices().is_empty());
}

#[test]
fn abandoned_partial_line_of_a_container_arrives_once_even_if_the_other_stream_goes_on() {
    let mut harness = Harness::new();
    harness.append("app.log", cri(&["stderr P fatal"]));
    assert!(harness.drain().is_empty(), "the rest of the line may still come");
    for _ in 0..ABANDONED_AFTER.as_secs() {
        harness.append("app.log", cri(&["stdout F {}"]));
        harness.wait_seconds(1).scan_and_read_all();
    }
    harness.kill();
    assert_eq!(harness.drain(), ["fatal", "{}", "{}", "{}", "{}", "{}"]);
    assert_eq!(harness.wait_seconds(60).scan_and_read_all().lags()[0].lag_bytes, 0);
    assert!(harness.drain().is_empty());
}

#[test]
fn last_line_without_a_newline_arrives_once_and_so_do_later_lines() {
    let mut harness = Harness::new();
    let trace = "Traceback (most recent call last):\n  File \"a.py\", line 1, in <module>\nKeyError: 'total'";
    harness.append("app.log", trace);
    assert!(harness.drain().is_empty(), "the rest of the line may still come");
    assert_eq!(harness.drain_after_silence(), [trace]);
    harness.kill();
    harness.append("app.log", "\n");
    assert!(harness.drain_after_silence().is_empty());
    assert_eq!(harness.lag_and_problems(), (0, String::new()));
    harness.append("app.log", "one\nfatal");
    assert_eq!(harness.drain(), ["one"]);
    assert_eq!(harness.drain_after_silence(), ["fatal"]);
    assert!(harness.follower().take_notices().is_empty());
    harness.kill();
    harness.append("app.log", "restarted\n");
    fs::rename(harness.path("app.log"), harness.path("app.log.1")).unwrap();
    assert_eq!(harness.drain_after_silence(), ["restarted"]);
    assert!(harness.follower().take_notices().concat().ends_with("is a message of its own"));
}

#[test]
fn line_that_is_still_being_written_is_reported_and_not_torn() {
    let mut harness = Harness::new();
    let mut writer = fs::File::create(harness.path("open.log")).unwrap();
    writer.write_all(b"half").unwrap();
    harness.append("buffered.log", json("first"));
    assert_eq!(harness.drain(), ["first"]);
    // The file grows by a usual buffer size, which suggests that a program has yet to flush the rest of the line.
    let buffer = "x".repeat(8_192);
    harness.append("buffered.log", &buffer);
    assert!(harness.drain_after_silence().is_empty());
    let problems = harness.problems();
    assert!(problems.contains("still has the file open") && problems.contains("buffer"), "{problems}");
    assert!(harness.follower().failures().is_empty());
    harness.kill();
    assert!(harness.drain_after_silence().is_empty());
    writer.write_all(b" and whole\n").unwrap();
    harness.append("buffered.log", "y\n");
    assert_eq!(harness.drain(), ["half and whole".to_owned(), buffer + "y"]);
}

#[test]
fn carriage_returns_and_arrays_give_the_same_rows_however_they_are_written() {
    let objects = [r#"{"msg":"a}"}"#, r#"{"msg":"b","in":[{"c":1}]}"#, r#"{"msg":"é"}"#];
    let pretty = format!("[\r\n{}\r\n]\r\n", objects.join(",\r\n").replace("\"msg", "\r\n  \"msg"));
    for text in [objects.join("\r") + "\r", format!("[{}]", objects.join(",")), pretty] {
        let utf16 = Vec::from_iter(format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes));
        for bytes in [text.as_bytes(), &utf16] {
            for size in [1, 7, 999] {
                let mut harness = Harness::new();
                for piece in bytes.chunks(size) {
                    harness.append("app.log", piece);
                    harness.scan_and_step(2);
                    harness.kill();
                }
                assert_eq!(harness.drain(), ["a}", "b", "é"], "{text:?} in pieces of {size}");
                assert_eq!(harness.lag_and_problems(), (0, String::new()), "{text:?} in pieces of {size}");
            }
        }
    }
}

#[test]
fn array_that_is_rewritten_with_more_objects_repeats_none() {
    let mut harness = Harness::new();
    fs::write(harness.path("app.log"), "[{\"msg\":\"a\"}]\n").unwrap();
    assert_eq!(harness.drain_after_silence(), ["a"]);
    fs::write(harness.path("app.log"), r#"[{"msg":"a"}, {"msg":"#).unwrap();
    assert!(harness.drain_after_silence().is_empty());
    assert!(harness.problems().ends_with("it is cut off"));
    harness.append("app.log", r#""b"}, {"msg":"c"}]"#);
    assert_eq!(harness.drain_after_silence(), ["b", "c"]);
}

#[test]
fn unreadable_file_stays_a_failure_but_a_missing_file_is_only_a_problem() {
    let mut harness = Harness::new();
    let follower = harness.scan_and_read_all();
    assert_eq!((follower.problems().len(), follower.failures().len()), (1, 0));
    harness.append("cut.log", &crate::lines::tests::gzip(&[b'x'; 100_000])[..200]);
    for _ in 0..3 {
        assert_eq!(harness.wait_seconds(1).scan_and_read_all().failures().len(), 1);
    }
}

#[test]
fn line_across_a_rotation_arrives_whole_and_once_whenever_the_reader_is_killed() {
    let after = ["stderr F other", "stdout P b", "stdout F c", "stdout F next"];
    for written in 0..=after.len() {
        for steps in 1..10 {
            let mut harness = Harness::new();
            harness.append("app.log", cri(&["stdout F first", "stdout P a"]));
            harness.scan_and_read_all();
            fs::rename(harness.path("app.log"), harness.path("app.log.20250304-050607")).unwrap();
            harness.append("app.log", cri(&after[..written]));
            harness.scan_and_step(steps);
            harness.wait_seconds(2).scan_and_step(steps);
            harness.kill();
            harness.append("app.log", cri(&after[written..]));
            assert_eq!(harness.drain(), ["abc", "first", "next", "other"], "{written} lines, {steps} steps");
            harness.kill();
            assert!(harness.drain().is_empty());
        }
    }
}

#[test]
fn counts_the_lines_without_a_time_for_each_log() {
    let mut harness = Harness::new();
    harness.append("a.log", "one\ntwo\n\tat a.B.c\n");
    harness.append("b.log", "2025-03-04 05:06:07 dated\n");
    harness.append("c.log", cri(&["stdout F the runtime has dated it"]));
    harness.drain();
    fs::rename(harness.path("a.log"), harness.path("a.log.1")).unwrap();
    harness.append("a.log", json("three"));
    harness.drain();
    let undated = harness.follower().undated();
    assert!(matches!(undated[..], [(path, 3, _)] if path.ends_with("a.log")), "{undated:?}");
}

/// Stands in for Kubernetes. A container's name says whether it is unknown, deleted or excluded, or else names its format.
fn describe_container(ContainerName { namespace, pod, uid, container }: ContainerName<'_>) -> Option<Container> {
    assert_eq!((namespace, pod, uid), ("shop", "web-1", Some("u7")));
    let fields = vec![("node".to_owned(), "n1".to_owned())].into();
    let is_excluded = container == "excluded";
    let is_given_up = container == "deleted";
    let format = container.parse().ok();
    (container != "unknown").then_some(Container { fields, is_excluded, is_given_up, format, ..Container::default() })
}

#[test]
fn containers_get_their_fields_and_format_or_are_excluded() {
    let directory = tempfile::tempdir().unwrap();
    let lines = [r#"level=warn msg="a b" cached"#, r#"{"level":"error","msg":"c"}"#];
    for container in ["auto", "deleted", "excluded", "lines", "logfmt", "unknown"] {
        let path = directory.path().join(format!("pods/shop_web-1_u7/{container}/0.log"));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, lines.map(|line| format!("2025-03-04T05:06:07Z stdout F {line}\n")).concat()).unwrap();
    }
    let parse = parse::Options { format: Format::Auto, ..Default::default() };
    let inputs = vec![Input { paths: vec![directory.path().join("pods/*/*/*.log")], parse, ..Input::default() }];
    let mut follower = Follower::new(Options { inputs, ..Options::default() }, Tracked::default());
    follower.set_containers(describe_container);
    follower.scan(Instant::now()).unwrap();
    let mut rows = Vec::new();
    let mut each = |parsed: Parsed<'_>| {
        let Parsed::Text(Record { timestamp, logger, severity, payload, fields, .. }) = parsed else { panic!() };
        assert_eq!((*timestamp, fields.get("pod"), fields.get("stream")), (TIME, Some("web-1"), Some("stdout")));
        rows.push(format!("{logger} {} {severity} {payload}", fields.get("node").unwrap_or("-")));
    };
    let now = 1;
    while follower.step(now, &mut each) {}
    rows.sort();
    // Each row is the container, its node, the severity and the payload. The word `cached` has no value, so the first
    // line is read as logfmt only where that format is chosen.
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
    assert_eq!([follower.take_given_up(), follower.take_given_up()], [2, 0]);
    assert!(follower.lags().iter().all(|lag| lag.lag_bytes == 0));
}
