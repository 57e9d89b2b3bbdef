//! Tests that a file belongs to the log under whose path it was seen, or whose name it extends, and to no other.
use super::*;
use crate::lines::tests::gzip;

impl Harness {
    fn from_patterns(patterns: &'static [&'static str]) -> Harness {
        let harness = Harness { patterns, ..Harness::new() };
        fs::create_dir(harness.path("old")).unwrap();
        harness
    }

    fn write(&self, name: &str, messages: &str) {
        self.append(name, String::from_iter(messages.split(' ').map(json)));
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).unwrap();
    }

    fn compress(&self, from: &str, to: &str) {
        self.append(to, gzip(&fs::read(self.path(from)).unwrap()));
        fs::remove_file(self.path(from)).unwrap();
    }

    /// Writes a file that was last changed this many hours ago, and compresses it if its name says so.
    fn write_old(&self, name: &str, message: &str, hours: u64) {
        let line = json(message);
        self.append(name, if name.ends_with(".gz") { gzip(line.as_bytes()) } else { line.into_bytes() });
        let modified = std::time::SystemTime::now() - Duration::from_secs(hours * 3_600);
        fs::File::open(self.path(name)).unwrap().set_modified(modified).unwrap();
    }

    /// Reads everything, and takes the messages since the last call as sorted `payload:logger`.
    fn rows(&mut self) -> String {
        self.drain();
        let mut rows = Vec::from_iter(self.records.drain(..).map(|row| format!("{}:{}", row.payload, row.logger)));
        rows.sort();
        rows.join(" ")
    }
}

#[test]
fn live_logs_with_similar_names_stay_apart_even_if_they_begin_alike() {
    let mut harness = Harness::from_patterns(&["*"]);
    harness.write("worker.log", "hello");
    assert_eq!(harness.rows(), "hello:worker.log");
    harness.write("worker-1.log", "hello");
    assert_eq!(harness.rows(), "", "so far, the file may be a copy");
    harness.write("worker-1.log", "a");
    assert_eq!(harness.rows(), "a:worker-1.log hello:worker-1.log");
    harness.kill();
    for (log, message) in [("worker.log", "b"), ("worker-1.log", "c")] {
        harness.rename(log, &format!("{log}.2"));
        harness.write(&format!("{log}.1"), message);
        harness.append(log, "");
    }
    harness.write("worker-2.log", "d");
    assert_eq!(harness.rows(), "b:worker.log c:worker-1.log d:worker-2.log");
}

#[test]
fn a_similar_log_that_no_path_matches_is_not_read() {
    let mut harness = Harness::from_patterns(&["worker.log"]);
    assert_eq!(harness.rows(), "");
    harness.write("worker.log", "a");
    harness.write("worker-1.log", "b");
    assert_eq!(harness.rows(), "a:worker.log");
    assert!(harness.follower().take_notices().concat().contains("worker-1.log: not read"));
    harness.rename("worker.log", "worker.log.1");
    harness.write("worker.log", "c");
    harness.write("worker-2.log", "d");
    assert_eq!(harness.rows(), "c:worker.log");
}

#[test]
fn files_that_were_rotated_during_a_stop_are_read_for_their_log() {
    let cases: [(&'static [&'static str], [&str; 4]); 7] = [
        (&["app.log.0"], ["app.log.0", "app.log.1", "app.log.2", "app.log.3"]),
        (&["app.log.*"], ["app.log.0", "app.log.1", "app.log.2", "app.log.3"]),
        (&["app0.log"], ["app0.log", "app1.log", "app2.log", "app3.log"]),
        (&["app.log"], ["app.log", "app.1.log", "app.2.log", "app.3.log"]),
        (&["app.log*"], ["app.log", "app.log.1", "app.log.2", "app.log.3"]),
        (&["**/app.log*"], ["app.log", "old/app.log.1", "old/app.log.2", "old/app.log.3"]),
        (&["app.log", "old/*"], ["app.log", "old/app.1.log", "old/app.2.log", "old/app.3.log"]),
    ];
    for (patterns, names) in cases {
        let log = names[0];
        let mut harness = Harness::from_patterns(patterns);
        harness.write(names[1], "old");
        harness.write(log, "a");
        harness.rows();
        harness.kill();
        for (last, first) in [("b", "c"), ("d", "e")] {
            harness.write(log, last);
            for pair in names.windows(2).rev().filter(|pair| harness.path(pair[0]).exists()) {
                harness.rename(pair[0], pair[1]);
            }
            harness.write(log, first);
        }
        assert_eq!(harness.rows(), format!("b:{log} c:{log} d:{log} e:{log}"), "{patterns:?}");
        assert_eq!(harness.rows(), "", "{patterns:?}");
    }
}

#[test]
fn a_copy_in_another_directory_stays_with_its_log() {
    for (name, is_stopped) in [("old/app.log.1", true), ("old/app-1.log", false)] {
        let mut harness = Harness::from_patterns(&["**/*"]);
        harness.write("app.log", "a b");
        assert_eq!(harness.rows(), "a:app.log b:app.log");
        if is_stopped {
            harness.kill();
        }
        harness.write("app.log", "c");
        fs::copy(harness.path("app.log"), harness.path(name)).unwrap();
        fs::write(harness.path("app.log"), json("d")).unwrap();
        assert_eq!(harness.rows(), "c:app.log d:app.log", "{name}");
        harness.write("app.log", "e");
        harness.compress("app.log", "old/backup.gz");
        harness.write("app.log", "f");
        assert_eq!(harness.rows(), "e:app.log f:app.log", "{name}");
        assert!(harness.follower().take_notices().is_empty(), "{name}");
    }
}

#[test]
fn a_copy_in_another_directory_is_not_read_before_the_truncation() {
    let mut harness = Harness::from_patterns(&["**/app.log*"]);
    harness.write("app.log", "a");
    assert_eq!(harness.rows(), "a:app.log");
    harness.write("app.log", "b");
    fs::copy(harness.path("app.log"), harness.path("old/app.log.1")).unwrap();
    assert_eq!(harness.rows(), "b:app.log");
    assert_eq!(harness.rows(), "");
    fs::write(harness.path("app.log"), json("c")).unwrap();
    assert_eq!(harness.rows(), "c:app.log");
}

#[test]
fn the_next_job_with_the_same_lines_and_a_renamed_file_have_their_own_names() {
    let mut harness = Harness::from_patterns(&["*.log"]);
    harness.write("job-1.log", "a b");
    harness.write("draft.log", "c");
    harness.rows();
    harness.kill();
    fs::remove_file(harness.path("job-1.log")).unwrap();
    harness.write("job-2.log", "a b");
    harness.rename("draft.log", "final.log");
    harness.write("final.log", "d");
    assert_eq!(harness.rows(), "a:job-2.log b:job-2.log d:final.log");
}

#[test]
fn start_at_the_end_follows_a_file_that_is_rotated_before_its_first_line_is_read() {
    for way in ["truncated", "copied", "compressed"] {
        let mut harness = Harness { start: Start::End, ..Harness::new() };
        harness.write("app.log", "old1 old2");
        harness.scan_and_step(0);
        let (follower, changes) = harness.running.as_mut().unwrap();
        harness.positions.extend(changes.take(follower));
        harness.kill();
        let mut expected = "b:app.log";
        if way != "truncated" {
            harness.write("app.log", "a");
            expected = "a:app.log b:app.log c:app.log d:app.log";
        }
        match way {
            "copied" => drop(fs::copy(harness.path("app.log"), harness.path("app.log.1")).unwrap()),
            "compressed" => harness.compress("app.log", "app.log.1.gz"),
            _ => (),
        }
        fs::write(harness.path("app.log"), "").unwrap();
        harness.write("app.log", if way == "truncated" { "b" } else { "b c d" });
        assert_eq!(harness.rows(), expected, "{way}");
    }
}

#[test]
fn a_new_log_stays_apart_although_it_has_the_shape_of_a_known_rotation() {
    for (rotation, live) in [
        ("worker-20270103.log", "worker-2.log"),
        ("worker-1.log", "worker-2.log"),
        ("worker.log.1", "worker.log.4711"),
        ("worker-2027-01-03.log", "worker-10-0-1.log"),
    ] {
        for is_same_scan in [false, true] {
            let mut harness = Harness::from_patterns(&["*"]);
            harness.write("worker.log", "a");
            harness.rows();
            harness.rename("worker.log", rotation);
            harness.append("worker.log", "");
            if !is_same_scan {
                harness.rows();
            }
            harness.write(live, "b");
            assert_eq!(harness.rows(), format!("b:{live}"), "{rotation}");
        }
    }
}

#[test]
fn a_new_log_with_the_banner_of_a_replaced_log_stays_apart() {
    for twin in ["old/other.log", "old/app.log"] {
        let mut harness = Harness::from_patterns(&["**/*.log"]);
        harness.write("app.log", "hello world");
        harness.rows();
        harness.kill();
        harness.write(twin, "hello world b");
        fs::remove_file(harness.path("app.log")).unwrap();
        harness.write("app.log", "a");
        let name = twin.trim_start_matches("old/");
        assert_eq!(harness.rows(), format!("a:app.log b:{name} hello:{name} world:{name}"));
        assert!(harness.follower().take_notices().concat().contains("no copy was found"), "{twin}");
    }
}

#[test]
fn the_first_rotation_of_an_empty_log_belongs_to_it_whether_or_not_a_pattern_matches() {
    for patterns in [&["app.log"], &["app.log*"]] {
        for rotation in ["app.log.1", "app.log-20270103"] {
            let mut harness = Harness::from_patterns(patterns);
            harness.append("app.log", "");
            harness.rows();
            harness.kill();
            harness.write("app.log", "a");
            fs::copy(harness.path("app.log"), harness.path(rotation)).unwrap();
            fs::write(harness.path("app.log"), "").unwrap();
            assert_eq!(harness.rows(), "a:app.log", "{patterns:?} {rotation}");
        }
    }
}

#[test]
fn a_file_that_is_written_after_an_empty_log_is_no_rotation_of_it() {
    let mut harness = Harness::from_patterns(&["app.log*"]);
    fs::File::create(harness.path("app.log")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    harness.rows();
    harness.write("app.log.1", "a");
    assert_eq!(harness.rows(), "a:app.log.1");
    assert!(harness.follower().take_notices().concat().contains("app.log.1: read as a log of its own"));
}

#[test]
fn an_old_rotation_belongs_to_the_live_log_whenever_it_is_found() {
    let files = [
        ("app.log.1", "app.log"),
        ("app.log.2.gz", "app.log"),
        ("app.log-20260303.gz", "app.log"),
        ("app-1.log.1", "app-1.log"),
        ("app-1.log.gz", "app-1.log"),
        ("app-2.log", "app-2.log"),
        ("app.log.4711", "app.log.4711"),
        ("gc.log.0", "gc.log.0"),
        ("old/app.log.3", "app.log.3"),
    ];
    for (name, logger) in files {
        for when in ["at the first scan", "by a new pattern", "later"] {
            let mut harness = Harness::from_patterns(if when == "by a new pattern" { &["app.log"] } else { &["**/*"] });
            harness.write("app.log", "live");
            harness.write("app-1.log", "other");
            if when == "later" {
                harness.rows();
            }
            harness.write_old(name, "old", 1);
            if when == "by a new pattern" {
                harness.rows();
                harness.kill();
                harness.patterns = &["**/*"];
            }
            harness.drain();
            let old = Vec::from_iter(harness.records.iter().filter(|record| record.payload == "old"));
            let found =
                Vec::from_iter(old.iter().map(|record| (&*record.logger, record.fields.get(parse::PATH_FIELD))));
            assert_eq!(found, [(logger, resolved(&harness.path(name)).to_str())], "{name} {when}");
        }
    }
}

#[test]
fn a_known_file_keeps_its_logger() {
    let mut harness = Harness::from_patterns(&["*"]);
    harness.write_old("app.log.1", "a", 2);
    harness.write_old("web.log.1", "b", 2);
    harness.write_old("web.log", "c", 1);
    assert_eq!(harness.rows(), "a:app.log.1 b:web.log c:web.log");
    harness.kill();
    harness.write("app.log.1", "d");
    harness.write("web.log.1", "e");
    harness.write("app.log", "f");
    assert_eq!(harness.rows(), "d:app.log.1 e:web.log f:app.log");
}

#[test]
fn a_file_that_is_begun_and_compressed_during_a_stop_is_read_once_and_older_ones_never() {
    for names in [
        ["app-2026-03-04.0.log", "app-2026-03-04.1.log", "app-2026-03-04.2.log", "app-2026-03-04.3.log"],
        ["old/a.log", "b.log", "old/c.log", "d.log"],
    ] {
        for is_upgrade in [false, true] {
            let mut harness = Harness::from_patterns(&["**/*.log"]);
            harness.write(names[1], "a");
            if is_upgrade {
                // A state that has no entry for the old file, and does not say that such files were looked for.
                harness.rows();
                harness.kill();
                let scanned = harness.positions.values_mut().find(|value| value.contains("archived logs")).unwrap();
                *scanned = scanned.replace("archived logs", "other");
            }
            harness.write_old(&format!("{}.gz", names[0]), "old", 1);
            assert_eq!(harness.rows(), if is_upgrade { String::new() } else { format!("a:{}", names[1]) });
            harness.kill();
            for (name, message) in [(names[1], "b"), (names[2], "c")] {
                harness.write(name, message);
                harness.compress(name, &format!("{name}.gz"));
            }
            harness.write(names[3], "d");
            harness.write_old("own.log.gz", "excluded", 0);
            let [_, first, second, third] = names.map(|name| name.trim_start_matches("old/"));
            assert_eq!(harness.rows(), format!("b:{first} c:{second} d:{third}"));
            harness.kill();
            assert_eq!(harness.rows(), "");
        }
    }
}

#[test]
fn a_compressed_file_with_known_content_is_not_read_as_a_new_log() {
    let mut harness = Harness::from_patterns(&["**/*.log"]);
    harness.write_old("first.log.gz", "old", 1);
    harness.write("app.log", "a");
    harness.write("web.log", "b");
    assert_eq!(harness.rows(), "a:app.log b:web.log");
    harness.kill();
    harness.compress("app.log", "old/app-2026-03-04.log.gz");
    harness.append("backup.log.gz", gzip(&fs::read(harness.path("web.log")).unwrap()));
    harness.rename("first.log.gz", "old/moved.log.gz");
    assert_eq!(harness.rows(), "");
}

#[test]
fn an_old_numbered_rotation_that_the_next_one_replaces_is_no_loss() {
    let mut harness = Harness::new();
    harness.write_old("app-1.log", "old", 1);
    harness.write("app.log", "a");
    harness.rows();
    harness.rename("app.log", "app-1.log");
    harness.write("app.log", "b");
    harness.kill();
    assert_eq!(harness.rows(), "b:app.log");
    assert_eq!(harness.follower().take_notices(), [""; 0]);
}

#[test]
fn start_at_the_end_skips_all_of_an_archive_whose_content_cannot_be_seen_at_first() {
    let mut harness = Harness { start: Start::End, patterns: &["app.log*"], ..Harness::new() };
    let archive = gzip(json("old").repeat(500).as_bytes());
    harness.write("app.log", "old");
    harness.append("app.log.2.gz", &archive[..1]);
    harness.scan_and_step(0);
    harness.append("app.log.2.gz", &archive[1..]);
    harness.write("app.log", "new");
    assert_eq!(harness.rows(), "new:app.log");
}

#[test]
fn start_at_the_end_reports_a_file_that_changed_before_it_was_read() {
    for is_changed in [false, true] {
        let mut harness = Harness { start: Start::End, ..Harness::new() };
        harness.write("app.log", "old");
        harness.scan_and_step(0);
        let (follower, changes) = harness.running.as_mut().unwrap();
        harness.positions.extend(changes.take(follower));
        harness.kill();
        if is_changed {
            fs::write(harness.path("app.log"), json("one") + &json("two")).unwrap();
        }
        harness.rows();
        let notices = harness.follower().take_notices().concat();
        assert_eq!(notices.matches("changed before it could be read").count(), usize::from(is_changed), "{notices}");
    }
}

#[test]
fn a_line_with_a_blank_time_has_its_level_after_a_pause_and_a_restart() {
    let mut harness = Harness::new();
    for line in
        ["2025-03-04 05:06:07 shop.cart INFO a", "                    db ERROR b", "                    x.y WARN c"]
    {
        harness.append("app.log", format!("{line}\n"));
        harness.drain();
        harness.kill();
    }
    let rows = Vec::from_iter(harness.records.iter().map(|record| (record.timestamp, record.severity)));
    assert_eq!(rows, [(TIME, 6), (TIME, 3), (TIME, 4)]);
}
