//! Tests that a CSV or W3C log (a *table*) keeps its header wherever reading resumes, and what a file's summary counts.
use super::*;
use metlog_model::time::SECOND;

#[test]
fn kill_at_any_line_of_a_table_loses_and_repeats_nothing() {
    // A CSV table whose one row spans two lines, and then a W3C table.
    let lines =
        ["sep=;", "time;message", "2025-03-04T05:06:07Z;\"a", "b\"", "#Fields: message time", "c 2025-03-04T05:06:07Z"];
    let lines = lines.map(|line| format!("{line}\n"));
    assert_survives_every_kill(&lines, &["a\nb", "c"]);
}

#[test]
fn a_table_that_is_read_from_its_end_has_its_header() {
    let mut harness = Harness { start: Start::End, ..Harness::new() };
    harness.append("app.log", "time,message\n2025-03-04T05:06:07Z,old\n");
    assert!(harness.drain().is_empty());
    harness.append("app.log", "2025-03-04T05:06:07Z,new\n");
    assert_eq!(harness.drain(), ["new"]);
}

#[test]
fn summary_counts_a_line_once_even_if_it_was_held() {
    let mut harness = Harness::new();
    harness.append("app.log", "{\"time\":1741064767}\n2025-03-04 05:06:08 ERROR failed\n\tat a.B.c\n");
    harness.drain();
    let summary = harness.scan_and_step(1).summaries().remove(0);
    assert_eq!((summary.lines, summary.formats), (3, vec![("json", 1), ("text", 1)]));
    assert_eq!(summary.times, Some(TIME..=TIME + SECOND));
}
