//! Tests that a [`Shipper`] delivers each line once through rotations and restarts, and reads older state files. Also
//! has the [`Harness`] that the randomised test in `model.rs` shares.
use super::*;
use crate::lines::tests::gzip;
use crate::parse::{self, Format};
use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::time::Duration;

/// A directory of logs, a shipper that can be killed, and a server that accepts each sequence number once.
pub(super) struct Harness {
    directory: tempfile::TempDir,
    /// The paths and patterns that the next shipper is started with.
    pub paths: Vec<PathBuf>,
    pub follow: bool,
    pub format: Format,
    /// Setting this to `None` kills the shipper. The next step starts a new shipper from the state file.
    pub shipper: Option<Shipper>,
    /// The server's batches, by sequence number.
    received: BTreeMap<u64, Batch>,
    pub notices: Vec<String>,
    now: Now,
}

impl Harness {
    pub(super) fn new(follow: bool) -> Harness {
        let directory = tempfile::tempdir().unwrap();
        let paths = vec![directory.path().join("app.log")];
        let now = Now { wall: 1, monotonic: Instant::now() };
        Harness {
            directory,
            paths,
            follow,
            format: Format::default(),
            shipper: None,
            received: BTreeMap::new(),
            notices: Vec::new(),
            now,
        }
    }

    /// A harness whose shipper exits after each [`Harness::ship`].
    fn single_run() -> Harness {
        Harness::new(false)
    }

    /// A harness whose shipper keeps running, and waits for more lines.
    fn following() -> Harness {
        Harness::new(true)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(super) fn append(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::File::options().append(true).create(true).open(self.path(name)).unwrap().write_all(bytes.as_ref()).unwrap();
    }

    pub(super) fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).unwrap();
    }

    fn compress(&self, name: &str) {
        self.append(&format!("{name}.gz"), gzip(&fs::read(self.path(name)).unwrap()));
        fs::remove_file(self.path(name)).unwrap();
    }

    fn open(&self) -> Result<Shipper, Error> {
        let parse = parse::Options { format: self.format, ..Default::default() };
        let inputs = vec![files::Input { paths: self.paths.clone(), parse, ..Default::default() }];
        let files = files::Options { inputs, follow: self.follow, open_max: 100, ..Default::default() };
        Shipper::open(Some(&self.path("app.log.state")), files, Origin { sender: 7, ..Origin::default() })
    }

    /// Lets 400 ms pass, and sends the next window. Returns false if there is none. `arrives` decides whether a
    /// datagram gets through: it is called for each batch and then, if the server has them all, for the confirmation.
    pub(super) fn step(&mut self, mut arrives: impl FnMut() -> bool) -> bool {
        let mut shipper = self.shipper.take().unwrap_or_else(|| self.open().unwrap());
        self.now.monotonic += Duration::from_millis(400);
        let window = shipper.next_window(self.now).unwrap().cloned();
        if let Some(window) = &window {
            let numbered = || (window.sequence..).zip(&window.batches);
            for (sequence, batch) in numbered() {
                if arrives() {
                    self.received.entry(sequence).or_insert_with(|| batch.clone());
                }
            }
            if numbered().all(|(sequence, _)| self.received.contains_key(&sequence)) && arrives() {
                shipper.confirm();
            }
        }
        self.notices.extend(shipper.follower.take_notices());
        self.shipper = Some(shipper);
        window.is_some()
    }

    /// Ships everything, and returns all lines that the server has. Unless `follow` is set, the shipper then exits.
    pub(super) fn ship(&mut self) -> Vec<String> {
        // If lines are joined, a message waits a second for its next line, so more rounds must let that time pass.
        let rounds = if self.format == Format::Lines { 1 } else { 8 };
        for _ in 0..rounds {
            while self.step(|| true) {}
        }
        if !self.follow {
            self.shipper = None;
        }
        self.received.values().flatten().map(|record| record.payload.clone()).collect()
    }
}

#[test]
fn ships_only_rotations_made_after_the_first_run() {
    let mut harness = Harness::single_run();
    harness.append("app.log.1", "old\n");
    harness.append("app.log", "1\n");
    assert_eq!(harness.ship(), ["1"]);
    harness.append("app-2.log", "another worker\n");
    assert_eq!(harness.ship(), ["1"]);
    harness.rename("app.log.1", "app.log.2");
    harness.compress("app.log.2");
    harness.append("app.log_ssl", "another log\n");
    harness.append("app.log", "2\n");
    harness.rename("app.log", "renamed-at-will");
    harness.append("app.log", "3\n");
    assert_eq!(harness.ship(), ["1", "2", "3"]);
    harness.paths.extend(["app.log.2.gz", "app.log.state", "app.log.state.lock"].map(|name| harness.path(name)));
    assert_eq!(harness.ship(), ["1", "2", "3", "old"], "an old rotation is shipped when it is named");
}

#[test]
fn single_run_takes_a_last_line_unless_its_writer_is_still_there() {
    let mut harness = Harness::single_run();
    let mut writer = fs::File::create(harness.path("app.log")).unwrap();
    writer.write_all(b"1\nunfini").unwrap();
    assert_eq!(harness.ship(), ["1"]);
    assert!(matches!(&harness.notices[..], [notice] if notice.ends_with("still has the file open")));
    writer.write_all(b"shed\nlast").unwrap();
    drop(writer);
    assert_eq!(harness.ship(), ["1", "unfinished", "last"]);
}

#[test]
fn identical_files_are_different_logs() {
    let mut harness = Harness::single_run();
    harness.append("app.log", "ok\n");
    harness.append("other.log", "ok\n");
    assert_eq!(harness.ship().len(), 1);
    harness.paths = vec![harness.path("other.log")];
    assert_eq!(harness.ship().len(), 2);
    harness.rename("other.log", "other.log.1");
    harness.append("other.log", "ok\n");
    assert_eq!(harness.ship().len(), 3);
}

#[test]
fn follows_a_link_that_is_redirected() {
    let mut harness = Harness::single_run();
    // `app.log` links to `a/0.log`, and then to `b/0.log`. The first target gets a line after each run.
    for (target, line) in [("a", "1\n"), ("b", "3\n")] {
        fs::create_dir(harness.path(target)).unwrap();
        harness.append(&format!("{target}/0.log"), line);
        std::os::unix::fs::symlink(format!("{target}/0.log"), harness.path("link")).unwrap();
        harness.rename("link", "app.log");
        harness.ship();
        harness.append("a/0.log", "2\n");
    }
    assert_eq!(harness.ship(), ["1", "2", "3", "2"]);
}

#[test]
fn reads_a_deleted_file_to_its_end_while_following() {
    let mut harness = Harness::following();
    harness.append("app.log", "1\nunfini");
    assert_eq!(harness.ship(), ["1"]);
    harness.append("app.log", "shed\nlast");
    fs::remove_file(harness.path("app.log")).unwrap();
    harness.append("app.log", "2\n");
    // Let 8 seconds pass, after which the deleted file's last line no longer waits for its newline.
    let mut lines = Vec::new();
    for _ in 0..20 {
        lines = harness.ship();
    }
    assert_eq!(lines, ["1", "unfinished", "2", "last"]);
    assert!(harness.notices.is_empty(), "{:?}", harness.notices);
}

#[test]
fn reports_lost_missing_and_unsupported_files() {
    let mut harness = Harness::following();
    harness.paths.extend(["gone/app.log", "*.txt", "packed"].map(|name| harness.path(name)));
    // The signature of an xz file.
    harness.append("packed", b"\xfd7zXZ\0\0\x04");
    harness.append("app.log", "first\n");
    harness.ship();
    fs::write(harness.path("app.log"), "second\n").unwrap();
    assert_eq!(harness.ship(), ["first", "second"]);
    assert!(harness.notices.concat().ends_with("any data after byte 6 is lost"), "{:?}", harness.notices);
    let problems = format!("{:?}", harness.shipper.unwrap().follower.problems());
    for expected in ["its directory does not exist", "*.txt: no such file matches", "packed: xz is not supported"] {
        assert!(problems.contains(expected), "{problems}");
    }
}

#[test]
fn truncation_in_the_middle_of_a_backlog_skips_nothing() {
    let mut harness = Harness::following();
    // Each line has 500 bytes, so one window takes only a part of the first 600 lines.
    let lines: Vec<String> = (0..1_200).map(|n| format!("{n:0500}")).collect();
    harness.append("app.log", lines[..600].join("\n") + "\n");
    harness.step(|| true);
    fs::copy(harness.path("app.log"), harness.path("app.log.1")).unwrap();
    fs::write(harness.path("app.log"), lines[600..].join("\n") + "\n").unwrap();
    assert!(harness.ship() == lines);
}

#[test]
fn resumes_utf16_at_the_right_byte() {
    let mut harness = Harness::following();
    // `Ċ` is U+010A, so one of its bytes looks like a newline.
    let bytes: Vec<u8> = "\u{feff}one\r\nĊ two\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for byte in bytes {
        harness.append("app.log", [byte]);
        harness.ship();
        harness.shipper = None;
    }
    assert_eq!(harness.ship(), ["one", "Ċ two"]);
}

/// A release with version 1 of the state file wrote the fixture. That release had shipped 10 lines, and was killed with
/// 90 more unconfirmed.
#[test]
fn resumes_from_a_state_file_of_version_1() {
    let line = |n: u32| format!("line {n} of a log that a release shipped");
    let text = |range: std::ops::Range<u32>| range.map(|n| line(n) + "\n").collect::<String>();
    for is_rotated in [false, true] {
        let mut harness = Harness::single_run();
        let path = serde_json::to_string(&harness.path("app.log")).unwrap();
        // The fixture names its log `app.log`, which must become the path in this directory.
        harness.append("app.log.state", include_str!("../../fixtures/state-v1.json").replace("\"app.log\"", &path));
        harness.append("app.log.9", "older\n");
        fs::File::open(harness.path("app.log.9")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        harness.append("app.log", text(0..110));
        if is_rotated {
            harness.rename("app.log", "app.log.2");
            harness.compress("app.log.2");
        }
        harness.append(if is_rotated { "app.log.1" } else { "app.log" }, text(110..120));
        harness.append("app.log", text(120..130));
        // The server already has the window's second datagram, which has the sequence number 2 and lines 33 to 55.
        let record = |n| Record { payload: line(n), ..Record::default() };
        harness.received.insert(2, (33..56).map(record).collect());
        assert_eq!(harness.ship(), (10..130).map(line).collect::<Vec<_>>());
        assert_eq!(harness.ship().len(), 120);
        assert_eq!(harness.open().unwrap().origin.sender, 0x3172_5c99_539d_4a8f, "the fixture's sender ID is kept");
    }
}

/// The fixture is from a release that did not yet store the layout of a file's lines. That release had shipped the
/// first two lines.
#[test]
fn resumes_from_a_state_file_without_layouts() {
    let mut harness = Harness::single_run();
    harness.format = Format::Auto;
    let path = serde_json::to_string(&Path::canonicalize(&harness.path("")).unwrap().join("app.log")).unwrap();
    harness.append("app.log.state", include_str!("../../fixtures/state-v2.json").replace("\"app.log\"", &path));
    harness.append("app.log", "2025-03-04 05:06:07 INFO one\n2025-03-04 05:06:08 ERROR two\n\tat late.Frame\n");
    assert_eq!(harness.ship(), ["\tat late.Frame"]);
    // The stack frame inherits the time and severity of the second line, which the state file has kept.
    let record = &harness.received[&1][0];
    assert_eq!((record.timestamp, record.severity), (1_741_064_768_000_000, 3));
}

#[test]
fn state_file_is_exclusive_and_never_overwritten_when_invalid() {
    let harness = Harness::single_run();
    let first = harness.open().unwrap();
    assert!(harness.open().err().unwrap().to_string().ends_with("in use by another process"));
    drop(first);
    for text in ["", "{}", r#"{"version":3}"#] {
        fs::write(harness.path("app.log.state"), text).unwrap();
        assert!(harness.open().is_err(), "{text}");
        assert_eq!(fs::read_to_string(harness.path("app.log.state")).unwrap(), text);
    }
}
