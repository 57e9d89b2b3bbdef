//! Tests that a file gets its plan as it grows, and keeps it.
use super::*;

#[test]
fn a_file_that_begins_empty_gets_a_plan_and_keeps_it_across_a_restart() {
    let line = |level: u8| format!("{{\"log_timestamp\":\"2025-03-04T05:06:07Z\",\"msg\":\"a\",\"level\":{level}}}\n");
    let mut journal = Journal::new();
    for text in [String::new(), line(20), line(20).repeat(140) + &line(30).repeat(120)] {
        journal.append("app.log", text);
        journal.drain();
    }
    // A new sample would have more of 30 than of 20, which suggests pino's scale.
    journal.running = None;
    journal.append("app.log", line(30).repeat(100) + &line(40));
    let summary = journal.run(60, usize::MAX).summaries().remove(0);
    assert!(summary.plan[1].contains("python"), "{summary:?}");
    let last = journal.records.last().unwrap();
    assert_eq!((last.timestamp, last.severity), (1_741_064_767_000_000, 3));
}
