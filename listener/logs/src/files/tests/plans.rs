//! Tests that a log gets a plan as it grows, and keeps the plan through restarts and rotations.
//!
//! The follower learns the plan from samples of up to 256 lines: one at the start of a file, and one wherever a new
//! format seems to begin. So a test that writes 300 lines has filled the first sample.
use super::*;

const ERROR: u8 = 3;
const WARNING: u8 = 4;
const INFO: u8 = 6;

#[test]
fn a_file_that_begins_empty_gets_a_plan_and_keeps_it_across_a_restart() {
    let line = |level: u8| format!("{{\"log_timestamp\":\"2025-03-04T05:06:07Z\",\"msg\":\"a\",\"level\":{level}}}\n");
    let mut harness = Harness::new();
    for text in [String::new(), line(20), line(20).repeat(140) + &line(30).repeat(120)] {
        harness.append("app.log", text);
        harness.drain();
    }
    // The first sample has more lines of level 20 than of 30, which suggests Python's scale, where 40 is an error. A
    // new sample after the restart would suggest pino's scale, where 40 is a warning.
    harness.kill();
    harness.append("app.log", line(30).repeat(100) + &line(40));
    let summary = harness.wait_seconds(60).scan_and_read_all().summaries().remove(0);
    assert!(summary.plan[1].contains("python"), "{summary:?}");
    let last = harness.records.last().unwrap();
    assert_eq!((last.timestamp, last.severity), (TIME, ERROR));
}

/// One line for each letter, with that letter as its level. Only a plan can find such a level.
fn lines_with_levels(letters: &str) -> String {
    String::from_iter(letters.chars().map(|letter| format!("2025-03-04 05:06:07 {letter} step\n")))
}

/// Reads everything, and takes the severities of the messages since the last call.
fn drain_severities(harness: &mut Harness) -> Vec<u8> {
    harness.drain();
    Vec::from_iter(harness.records.drain(..).map(|record| record.severity))
}

#[test]
fn a_plan_outlasts_the_files_that_it_was_made_from() {
    let mut harness = Harness::new();
    harness.append("app.log", lines_with_levels("IIWE"));
    assert_eq!(drain_severities(&mut harness), [INFO, INFO, WARNING, ERROR]);
    for _ in 0..2 {
        harness.kill();
        fs::remove_file(harness.path("app.log")).unwrap();
        harness.append("app.log", "");
        harness.drain();
        assert!(harness.follower().plans()[0].plan[0].contains("level in column 1 after the time"));
    }
    harness.append("app.log", lines_with_levels("E"));
    harness.append("other.log", lines_with_levels("E"));
    assert_eq!(drain_severities(&mut harness), [ERROR, INFO], "one line alone does not show where the level is");
}

#[test]
fn a_new_file_inherits_a_plan_from_lines_that_are_read_after_the_rotation() {
    for is_deleted in [false, true] {
        let mut harness = Harness::new();
        harness.append("app.log", "2025-03-04 05:06:07 saved\n".repeat(300));
        assert_eq!(drain_severities(&mut harness).len(), 300);
        harness.append("app.log", lines_with_levels("IIIWE"));
        let rotation = harness.path("app.log.1");
        fs::rename(harness.path("app.log"), &rotation).unwrap();
        // A compressor may give its copy a time that is rounded down.
        fs::File::open(&rotation).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        harness.append("app.log", "");
        assert_eq!(drain_severities(&mut harness), [INFO, INFO, INFO, WARNING, ERROR]);
        harness.kill();
        if is_deleted {
            fs::remove_file(rotation).unwrap();
        }
        harness.append("app.log", lines_with_levels("E"));
        assert_eq!(drain_severities(&mut harness), [ERROR], "rotation deleted: {is_deleted}");
    }
}

#[test]
fn files_that_differ_only_in_their_date_share_a_plan_but_not_a_name() {
    let mut harness = Harness::new();
    harness.append("app-2025-03-04.log", lines_with_levels("IIWE"));
    fs::File::open(harness.path("app-2025-03-04.log")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    harness.drain();
    harness.append("app-2025-03-05.log", lines_with_levels("E"));
    harness.drain();
    let last = harness.records.last().unwrap();
    assert_eq!((last.severity, last.logger.as_str()), (ERROR, "app-2025-03-05.log"));
}

#[test]
fn stray_lines_do_not_keep_a_later_format_from_being_found() {
    let mut harness = Harness::new();
    let prose = "2025-03-04 05:06:07 saved\n".repeat(300);
    harness.append("app.log", [&*prose, &lines_with_levels("E"), &prose, &lines_with_levels("IIIWE")].concat());
    // From message 600 on: the last line of prose, and the five lines with levels.
    assert_eq!(drain_severities(&mut harness)[600..], [INFO, INFO, INFO, INFO, WARNING, ERROR]);
    let plan = harness.follower().plans().remove(0).plan;
    assert!(plan[0].contains("level not found") && plan[1].starts_with("later: time at the start; level in column 1"));
}

#[test]
fn a_long_run_of_a_new_format_is_found_after_a_short_one() {
    let mut harness = Harness::new();
    let prose = "2025-03-04 05:06:07 saved\n".repeat(300);
    harness
        .append("app.log", [&*prose, &lines_with_levels("EE"), &prose, &lines_with_levels(&"E".repeat(10))].concat());
    // The long run is messages 602 to 611. Its first three lines may be read before the format is found.
    assert_eq!(drain_severities(&mut harness)[605..], [ERROR; 7]);
}

#[test]
fn times_that_a_message_quotes_do_not_become_a_format() {
    let mut harness = Harness::new();
    let dated = "2025-03-04 05:06:07 INFO saved\n".repeat(300);
    harness.append("app.log", [&*dated, &"| 7 | 2021-01-01 10:00:00 | ann |\n".repeat(60), &dated].concat());
    harness.drain();
    let times = BTreeSet::from_iter(harness.records.iter().map(|record| record.timestamp));
    assert_eq!((harness.records.len(), Vec::from_iter(times)), (300 + 60 + 300, vec![TIME]));
}

#[test]
fn a_later_date_corrects_the_guessed_order_of_day_and_month() {
    let mut harness = Harness::new();
    let lines = ["03/04/2025 23:00:00", "04/04/2025 11:00:00", "05/04/2025 01:00:00"];
    harness.append("app.log", String::from_iter(lines.map(|time| format!("{time} INFO saved\n").repeat(300))));
    harness.drain();
    // Message 600 is the first of the third day.
    let date = chrono::DateTime::from_timestamp_micros(harness.records[600].timestamp).unwrap().date_naive();
    assert_eq!(date.to_string(), "2025-04-05");
}

#[test]
fn lines_without_a_level_are_counted_for_a_log_where_others_have_one() {
    let mut harness = Harness::new();
    harness.append("app.log", "2025-03-04 05:06:07 INFO saved\n");
    harness.append("plain.log", "2025-03-04 05:06:07 saved\n2025-03-04 05:06:07 failed\n\tat a.B.c(B.java:1)\n");
    harness.drain();
    assert!(harness.follower().missing_levels().is_empty());
    fs::rename(harness.path("app.log"), harness.path("app.log.1")).unwrap();
    harness.append("app.log", "2025-03-04 05:06:07 FEHLER Auftrag\n".repeat(2));
    harness.drain();
    let follower = harness.follower();
    let counted = follower.missing_levels();
    assert!(matches!(counted[..], [(path, remark)] if path.ends_with("app.log") && remark.lines == 2), "{counted:?}");
    let (_, remark) = counted[0];
    assert_eq!(follower.summaries()[0].remarks, [remark]);
}

/// The release dcd93f3e stored these plans. Its format has a single key or place for the level, and no `progress`.
#[test]
fn stored_plans_with_one_key_or_place_for_the_level_are_still_followed() {
    let place = r#""level":{"is_before_time":false,"column":0,"is_letter":true}"#;
    let undated = r#""level":{"is_before_time":false,"column":1,"is_letter":true},"is_undated":true"#;
    // The JSON members of the stored plan, a line without a level, and an error that only the plan can recognise.
    for (members, plain, error) in [
        (r#""severity_key":"kind""#.to_owned(), r#"{"msg":"a"}"#, r#"{"msg":"b","kind":"error"}"#),
        (format!(r#""places":{{{place}}}"#), "2025-03-04 05:06:07 saved", "2025-03-04 05:06:07 E b"),
        (format!(r#""places":{{{undated}}}"#), "all is saved", "12 E b"),
    ] {
        let mut harness = Harness::new();
        harness.append("app.log", format!("{plain}\n").repeat(300));
        assert_eq!(drain_severities(&mut harness).len(), 300);
        harness.kill();
        // Rewrite the file's stored entry, which has the key 1, in the old format.
        let stored = harness.positions.get_mut(&1).unwrap();
        let mut entry: serde_json::Map<String, serde_json::Value> = serde_json::from_str(stored).unwrap();
        let plan = format!(r#"{{{members},"settled_with":{}}}"#, entry["plan"]["settings"]);
        entry["plan"] = serde_json::from_str(&plan).unwrap();
        entry.remove("progress").unwrap();
        *stored = serde_json::to_string(&entry).unwrap();
        assert!(drain_severities(&mut harness).is_empty());
        assert!(harness.follower().plans()[0].plan[0].starts_with("plan: "), "an idle log is described too");
        harness.append("app.log", format!("{error}\n"));
        assert_eq!(drain_severities(&mut harness), [ERROR], "{members}");
    }
}
