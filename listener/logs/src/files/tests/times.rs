//! Tests the two uses of a file's modification time: it supplies the date for lines that have only a time of day, and
//! it reveals a log whose times are in another zone than the configured one.
use super::*;
use crate::lines::tests::gzip;
use chrono::{DateTime, FixedOffset};
use metlog_model::time::SECOND;
use rand::prelude::*;
use std::time::UNIX_EPOCH;

/// 2025-03-04T05:06:07Z, in seconds.
const TIME_SECONDS: i64 = 1_741_064_767;
const HOUR_SECONDS: i64 = 3_600;
const DAY_SECONDS: i64 = 24 * HOUR_SECONDS;
/// The offset of UTC, for [`write_line`].
const UTC: i32 = 0;

/// Appends a line to `app.log`, and makes `seconds` the time of both the line and the file's last change. `format` is
/// the line in strftime syntax, and the line's zone is `east_minutes` east of UTC.
fn write_line(harness: &Harness, format: &str, seconds: i64, east_minutes: i32) {
    let zone = FixedOffset::east_opt(60 * east_minutes).unwrap();
    let time = DateTime::from_timestamp(seconds, 0).unwrap().with_timezone(&zone);
    harness.append("app.log", format!("{}\n", time.format(format)));
    set_modified(&harness.path("app.log"), seconds);
}

fn set_modified(path: &Path, seconds: i64) {
    fs::File::open(path).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(seconds as u64)).unwrap();
}

/// Reads a file once, and returns the times of its messages in seconds.
fn read_times(path: PathBuf, parse: parse::Options) -> Vec<i64> {
    let inputs = vec![Input { paths: vec![path], parse, ..Input::default() }];
    let mut follower = Follower::new(Options { inputs, ..Options::default() }, Tracked::default());
    follower.scan(Instant::now()).unwrap();
    let mut times = Vec::new();
    let mut each = |parsed: Parsed<'_>| {
        let Parsed::Text(record) = parsed else { panic!("{parsed:?}") };
        times.push(record.timestamp / SECOND);
    };
    while follower.step(parse::tests::NOW, &mut each) {}
    times
}

#[test]
fn times_of_day_get_their_dates_over_several_days() {
    let auto = parse::Options { format: Format::Auto, ..Default::default() };
    let with_format = |format: &str| parse::Options { time_format: Some(format.to_owned()), ..auto.clone() };
    let pattern = regex::Regex::new(r"^at (?<time>\S+)").ok();
    // The line in strftime syntax, its zone in minutes east of UTC, and the parser's options.
    let cases = [
        ("%T%.3f [main] INFO  shop.Cart - saved", 0, auto.clone()),
        ("[%T%.3f] INFO (12): saved", 0, auto.clone()),
        ("%-I:%M:%S %p [vite] saved", 0, auto.clone()),
        ("%T%:z saved", 330, auto.clone()),
        (r#"{"time":"%T","msg":"saved"}"#, 0, auto.clone()),
        ("%T saved", 540, parse::Options { zone: "Asia/Tokyo".parse().unwrap(), ..auto.clone() }),
        ("%T%.3f saved", 0, with_format("%H:%M:%S%.3f")),
        ("%Hh%Mm%S saved", 0, with_format("%Hh%Mm%S")),
        ("at %T saved", 0, parse::Options { pattern, ..auto.clone() }),
    ];
    for (seed, (format, east_minutes, options)) in (0..).zip(cases) {
        let mut random = StdRng::seed_from_u64(seed);
        let harness = Harness::new();
        let mut times = vec![TIME_SECONDS];
        for _ in 0..40 {
            // Threads may write slightly out of order.
            times.push(times[times.len() - 1] + [-2, 1, HOUR_SECONDS, 20 * HOUR_SECONDS].choose(&mut random).unwrap());
        }
        for time in &times {
            write_line(&harness, format, *time, east_minutes);
        }
        assert_eq!(read_times(harness.path("app.log"), options.clone()), times, "{format}");
        harness.append("old.gz", gzip(&fs::read(harness.path("app.log")).unwrap()));
        set_modified(&harness.path("old.gz"), times[40] + HOUR_SECONDS);
        assert_eq!(read_times(harness.path("old.gz"), options), times, "{format}, compressed");
    }
}

#[test]
fn lines_that_are_out_of_order_around_midnight_get_their_own_dates() {
    let harness = Harness::new();
    let midnight = TIME_SECONDS / DAY_SECONDS * DAY_SECONDS;
    let times = [-2, 0, -1, 1].map(|seconds| midnight + seconds);
    for time in times {
        write_line(&harness, "%T INFO saved", time, UTC);
    }
    assert_eq!(
        read_times(harness.path("app.log"), parse::Options { format: Format::Auto, ..Default::default() }),
        times
    );
}

#[test]
fn a_followed_log_with_times_of_day_may_be_silent_for_days() {
    let mut harness = Harness::new();
    let times = [TIME_SECONDS, TIME_SECONDS + 3 * DAY_SECONDS + 60, TIME_SECONDS + 5 * DAY_SECONDS];
    for time in times {
        write_line(&harness, "%T INFO saved", time, UTC);
        harness.drain();
    }
    assert_eq!(Vec::from_iter(harness.records.iter().map(|record| record.timestamp / SECOND)), times);
}

#[test]
fn sparse_times_of_day_get_their_dates_from_a_later_line_with_a_date() {
    // Two runs in each of two nights. Only the first of each run's 21 lines has a time.
    let nights = [0, 600, DAY_SECONDS, DAY_SECONDS + 600].map(|seconds| TIME_SECONDS + seconds);
    let harness = Harness::new();
    for time in nights {
        write_line(&harness, &format!("[%T] INFO     a{}", "\n           ERROR    b".repeat(20)), time, UTC);
    }
    let restarted_at = TIME_SECONDS + DAY_SECONDS + HOUR_SECONDS;
    write_line(&harness, "%F %T INFO restarted", restarted_at, UTC);
    // The file's last change is days later, and would give wrong dates.
    set_modified(&harness.path("app.log"), TIME_SECONDS + 5 * DAY_SECONDS);
    let mut times = read_times(harness.path("app.log"), parse::Options { format: Format::Auto, ..Default::default() });
    times.dedup();
    assert_eq!(times, [&nights[..], &[restarted_at]].concat());
}

#[test]
fn a_duration_in_a_dated_log_is_no_time_of_day() {
    let mut harness = Harness::new();
    harness.append("app.log", "2025-03-04 05:06:07 INFO a\n2025-03-04 05:06:07 INFO b\n00:00:05 INFO elapsed\n");
    harness.drain();
    assert_eq!(Vec::from_iter(harness.records.iter().map(|record| record.timestamp / SECOND)), [TIME_SECONDS; 3]);
}

#[test]
fn a_log_in_local_time_is_reported_with_its_offset_until_its_times_are_right() {
    // The line in strftime syntax, its zone in minutes east of UTC, and the offset that the warning suggests.
    for (format, east_minutes, offset) in [
        ("%F %T ERROR refused", -300, "-05:00"),
        (r#"{"time":"%FT%T","msg":"refused"}"#, 345, "+05:45"),
        ("%b %e %T web1 shop[12]: refused", 60, "+01:00"),
        ("%T ERROR refused", 540, "+09:00"),
        ("%T ERROR refused", -480, "-08:00"),
    ] {
        let mut harness = Harness::new();
        write_line(&harness, format, TIME_SECONDS, east_minutes);
        harness.drain();
        let advice = format!("set time_zone (--time-zone) to that zone's name, or to \"{offset}\"");
        assert!(harness.problems().ends_with(&advice), "{format}: {:?}", harness.lag_and_problems());
        fs::rename(harness.path("app.log"), harness.path("app.log.1")).unwrap();
        harness.append("app.log", "");
        harness.drain();
        assert!(harness.problems().ends_with(&advice), "{format}: a rotation changes nothing");
        write_line(&harness, format, TIME_SECONDS + 60, UTC);
        harness.drain();
        assert_eq!(harness.problems(), "", "{format}");
    }
}

#[test]
fn old_lines_and_stated_zones_are_no_sign_of_local_time() {
    let mut harness = Harness::new();
    for hours in 0..3 {
        write_line(&harness, "%F %T INFO an hourly job", TIME_SECONDS + hours * HOUR_SECONDS, UTC);
    }
    assert!(harness.scan_and_read_all().problems().is_empty(), "the last line is still held");
    write_line(&harness, "%F %T%z INFO saved", TIME_SECONDS + 3 * HOUR_SECONDS, -300);
    harness.drain();
    // This line is older than the file's last change by 2 hours and 400 seconds, which is no zone's offset.
    write_line(&harness, "%F %T INFO copied later", TIME_SECONDS + 4 * HOUR_SECONDS, UTC);
    set_modified(&harness.path("app.log"), TIME_SECONDS + 6 * HOUR_SECONDS + 400);
    harness.drain();
    assert_eq!(harness.problems(), "");
}
