//! Tests that a log gets its plan as it grows, and keeps it.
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

/// One line for each letter, with that letter as its level.
fn lettered(letters: &str) -> String {
    String::from_iter(letters.chars().map(|letter| format!("2025-03-04 05:06:07 {letter} step\n")))
}

/// Reads everything, and takes the severities so far.
fn severities(journal: &mut Journal) -> Vec<u8> {
    journal.drain();
    Vec::from_iter(journal.records.drain(..).map(|record| record.severity))
}

#[test]
fn a_plan_outlasts_the_files_that_it_was_made_from() {
    let mut journal = Journal::new();
    journal.append("app.log", lettered("IIWE"));
    assert_eq!(severities(&mut journal), [6, 6, 4, 3]);
    for _ in 0..2 {
        journal.running = None;
        fs::remove_file(journal.path("app.log")).unwrap();
        journal.append("app.log", "");
        journal.drain();
        assert!(journal.read(0).plans()[0].plan[0].contains("level in column 1 after the time"));
    }
    journal.append("app.log", lettered("E"));
    journal.append("other.log", lettered("E"));
    assert_eq!(severities(&mut journal), [3, 6], "one line alone does not show where the level is");
}

#[test]
fn a_new_file_gets_what_its_predecessor_shows_after_the_rotation() {
    for is_deleted in [false, true] {
        let mut journal = Journal::new();
        journal.append("app.log", "2025-03-04 05:06:07 saved\n".repeat(300));
        assert_eq!(severities(&mut journal).len(), 300);
        journal.append("app.log", lettered("IIIWE"));
        let rotation = journal.path("app.log.1");
        fs::rename(journal.path("app.log"), &rotation).unwrap();
        // A compressor may give its copy a time that is rounded down.
        fs::File::open(&rotation).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        journal.append("app.log", "");
        assert_eq!(severities(&mut journal), [6, 6, 6, 4, 3]);
        journal.running = None;
        if is_deleted {
            fs::remove_file(rotation).unwrap();
        }
        journal.append("app.log", lettered("E"));
        assert_eq!(severities(&mut journal), [3], "{is_deleted}");
    }
}

#[test]
fn files_that_differ_only_in_their_date_share_a_plan_but_not_a_name() {
    let mut journal = Journal::new();
    journal.append("app-2025-03-04.log", lettered("IIWE"));
    fs::File::open(journal.path("app-2025-03-04.log")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    journal.drain();
    journal.append("app-2025-03-05.log", lettered("E"));
    journal.drain();
    let last = journal.records.last().unwrap();
    assert_eq!((last.severity, last.logger.as_str()), (3, "app-2025-03-05.log"));
}

#[test]
fn stray_lines_do_not_keep_a_later_format_from_being_found() {
    let mut journal = Journal::new();
    let prose = "2025-03-04 05:06:07 saved\n".repeat(300);
    journal.append("app.log", [&*prose, &lettered("E"), &prose, &lettered("IIIWE")].concat());
    assert_eq!(severities(&mut journal)[600..], [6, 6, 6, 6, 4, 3]);
    let plan = journal.read(0).plans().remove(0).plan;
    assert!(plan[0].contains("level not found") && plan[1].starts_with("later: time at the start; level in column 1"));
}

#[test]
fn a_long_run_of_a_new_format_is_found_after_a_short_one() {
    let mut journal = Journal::new();
    let prose = "2025-03-04 05:06:07 saved\n".repeat(300);
    journal.append("app.log", [&*prose, &lettered("EE"), &prose, &lettered(&"E".repeat(10))].concat());
    assert_eq!(severities(&mut journal)[605..], [3; 7]);
}

#[test]
fn times_that_a_message_quotes_do_not_become_a_format() {
    let mut journal = Journal::new();
    let dated = "2025-03-04 05:06:07 INFO saved\n".repeat(300);
    journal.append("app.log", [&*dated, &"| 7 | 2021-01-01 10:00:00 | ann |\n".repeat(60), &dated].concat());
    journal.drain();
    let times = BTreeSet::from_iter(journal.records.iter().map(|record| record.timestamp));
    assert_eq!((journal.records.len(), Vec::from_iter(times)), (660, vec![1_741_064_767_000_000]));
}

#[test]
fn a_later_date_corrects_a_guessed_order() {
    let mut journal = Journal::new();
    let lines = ["03/04/2025 23:00:00", "04/04/2025 11:00:00", "05/04/2025 01:00:00"];
    journal.append("app.log", String::from_iter(lines.map(|time| format!("{time} INFO saved\n").repeat(300))));
    journal.drain();
    let date = chrono::DateTime::from_timestamp_micros(journal.records[600].timestamp).unwrap().date_naive();
    assert_eq!(date.to_string(), "2025-04-05");
}

#[test]
fn lines_without_a_level_are_counted_for_a_log_where_others_have_one() {
    let mut journal = Journal::new();
    journal.append("app.log", "2025-03-04 05:06:07 INFO saved\n");
    journal.append("plain.log", "2025-03-04 05:06:07 saved\n2025-03-04 05:06:07 failed\n\tat a.B.c(B.java:1)\n");
    journal.drain();
    assert!(journal.read(0).missing_levels().is_empty());
    fs::rename(journal.path("app.log"), journal.path("app.log.1")).unwrap();
    journal.append("app.log", "2025-03-04 05:06:07 FEHLER Auftrag\n".repeat(2));
    journal.drain();
    let follower = journal.read(0);
    let counted = follower.missing_levels();
    assert!(matches!(counted[..], [(path, remark)] if path.ends_with("app.log") && remark.lines == 2), "{counted:?}");
    assert_eq!(follower.summaries()[0].remarks, [counted[0].1]);
}

/// The plans are those that the release dcd93f3e stored for such lines.
#[test]
fn stored_plans_with_one_key_or_place_for_the_level_are_still_followed() {
    let place = r#""level":{"is_before_time":false,"column":0,"is_letter":true}"#;
    let undated = r#""level":{"is_before_time":false,"column":1,"is_letter":true},"is_undated":true"#;
    for (members, plain, error) in [
        (r#""severity_key":"kind""#.to_owned(), r#"{"msg":"a"}"#, r#"{"msg":"b","kind":"error"}"#),
        (format!(r#""places":{{{place}}}"#), "2025-03-04 05:06:07 saved", "2025-03-04 05:06:07 E b"),
        (format!(r#""places":{{{undated}}}"#), "all is saved", "12 E b"),
    ] {
        let mut journal = Journal::new();
        journal.append("app.log", format!("{plain}\n").repeat(300));
        assert_eq!(severities(&mut journal).len(), 300);
        journal.running = None;
        let stored = journal.positions.get_mut(&1).unwrap();
        let mut entry: serde_json::Map<String, serde_json::Value> = serde_json::from_str(stored).unwrap();
        let plan = format!(r#"{{{members},"settled_with":{}}}"#, entry["plan"]["settings"]);
        entry["plan"] = serde_json::from_str(&plan).unwrap();
        entry.remove("progress").unwrap();
        *stored = serde_json::to_string(&entry).unwrap();
        assert!(severities(&mut journal).is_empty());
        assert!(journal.read(0).plans()[0].plan[0].starts_with("plan: "), "an idle log is described too");
        journal.append("app.log", format!("{error}\n"));
        assert_eq!(severities(&mut journal), [3], "{members}");
    }
}
