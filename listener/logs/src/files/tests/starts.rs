//! Tests [`Start`], which skips all messages, or the old ones, in the files that the first scan finds.
use super::*;

const DAY: Duration = Duration::from_secs(86_400);

#[test]
fn start_at_the_end_skips_only_what_the_first_scan_found() {
    for steps in 1..5 {
        let mut harness = Harness { start: Start::End, ..Harness::new() };
        harness.append("a.log", "old\n\tat 1\nhalf");
        harness.append("b.log", crate::lines::tests::gzip(b"old\n"));
        harness.scan_and_step(steps);
        harness.kill();
        harness.append("a.log", " a line\n{\"msg\":\"next\"}\n");
        harness.append("c.log", "later\n");
        assert_eq!(harness.drain(), ["half a line", "later", "next"], "{steps} steps");
    }
}

#[test]
fn start_at_the_end_does_not_read_all_of_a_long_file() {
    let mut harness = Harness { start: Start::End, ..Harness::new() };
    // The file has 400 lines, so the 100 steps below reach its end only by jumping.
    harness.append("a.log", format!("{}\n", "x".repeat(9_999)).repeat(400));
    harness.scan_and_step(50);
    harness.append("a.log", "{\"msg\":\"new\"}\n");
    let follower = harness.scan_and_step(50);
    assert!(follower.take_notices().is_empty());
    let (_, undated_lines, _) = follower.undated()[0];
    assert_eq!(undated_lines, 1, "skipped lines are not counted");
    assert_eq!(harness.payloads, ["new"]);
}

#[test]
fn start_at_an_age_skips_older_lines_and_files() {
    // The follower starts early on 2026-01-02.
    let mut harness = Harness { start: Start::Age(DAY), ..Harness::new() };
    let line = |day: &str| format!("{{\"time\":\"{day}T12:00:00Z\",\"msg\":\"{day}\"}}\n");
    harness.append("a.log", line("2025-12-31") + &line("2026-01-01"));
    harness.append("b.log", "no time\n");
    fs::File::open(harness.path("b.log")).unwrap().set_modified(std::time::UNIX_EPOCH + DAY).unwrap();
    assert_eq!(harness.drain(), ["2026-01-01"]);
    harness.append("a.log", line("2020-01-01"));
    assert_eq!(harness.drain(), ["2020-01-01"], "a line that is written after the first scan is never skipped");
}
