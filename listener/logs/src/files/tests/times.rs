//! Tests the two uses of a file's modification time: it supplies the date for lines that have only a time of day, and
//! it shows the zone of times that name none.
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

/// The options of a host in this zone.
fn on_host(zone: &str) -> parse::Options {
    parse::Options { format: Format::Auto, zone: zone.parse().unwrap(), ..Default::default() }
}

fn stored_times(harness: &Harness) -> Vec<i64> {
    harness.records.iter().map(|record| record.timestamp / SECOND).collect()
}

#[test]
fn a_random_log_is_read_in_the_zone_that_it_shows() {
    let formats = [
        "%F %T,000 ERROR refused\n  at a.B.c(B.java:1)",
        r#"{"time":"%FT%T","msg":"refused"}"#,
        r#"{"logged":"%FT%T","msg":"refused"}"#,
        "%b %e %T web1 shop[12]: refused",
        "web1 cart %F %T W refused",
        "%T ERROR refused",
    ];
    let hosts = ["utc", "America/New_York", "Europe/Berlin", "Asia/Kathmandu"];
    for seed in 0..24 {
        let mut random = StdRng::seed_from_u64(seed);
        let format = formats[seed as usize % formats.len()];
        let host = on_host(hosts.choose(&mut random).unwrap());
        let east_minutes = *[UTC, -300, 60, 345, 540, -480].choose(&mut random).unwrap();
        let lines = *[5, 5, 150, 1_500].choose(&mut random).unwrap();
        let times = Vec::from_iter((1..=lines).map(|nth| TIME_SECONDS + 7 * (nth - lines)));
        let zone = FixedOffset::east_opt(60 * east_minutes).unwrap();
        let line = |time: &i64| {
            format!("{}\n", DateTime::from_timestamp(*time, 0).unwrap().with_timezone(&zone).format(format))
        };
        let text = String::from_iter(times.iter().map(line));

        let harness = Harness::new();
        harness.append("app.log", &text);
        set_modified(&harness.path("app.log"), TIME_SECONDS + 2);
        assert!(read_times(harness.path("app.log"), host.clone()) == times, "seed {seed}");
        // A file may be compressed hours after its last line, so it does not show just any offset.
        if east_minutes == UTC {
            harness.append("old.gz", gzip(text.as_bytes()));
            set_modified(&harness.path("old.gz"), TIME_SECONDS + 2);
            assert!(read_times(harness.path("old.gz"), host) == times, "seed {seed}, compressed");
        }
    }
}

#[test]
fn a_file_that_shows_no_zone_is_in_the_hosts() {
    let harness = Harness::new();
    harness.append("app.log", "2025-01-04 00:06:07 INFO winter\n2025-07-04 01:06:07 INFO summer\n");
    let times = read_times(harness.path("app.log"), on_host("America/New_York"));
    assert_eq!(times, [TIME_SECONDS - 59 * DAY_SECONDS, TIME_SECONDS + 122 * DAY_SECONDS]);
}

#[test]
fn a_copy_is_in_the_hosts_zone_unless_its_lines_would_be_in_the_future() {
    // The host, the lines' zone in minutes east of UTC, and how long after the last line the copy was made.
    for (host, east_minutes, age) in [("Asia/Tokyo", 540, 2 * HOUR_SECONDS), ("-08:00", UTC, 2 * HOUR_SECONDS)] {
        let harness = Harness::new();
        let now = std::time::SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() as i64;
        // Only a file system that knows when a file was created can tell a copy.
        if harness.directory.path().metadata().unwrap().created().is_err() {
            return;
        }
        let copied_at = now + HOUR_SECONDS;
        let times = [copied_at - age - DAY_SECONDS, copied_at - age];
        for time in times {
            write_line(&harness, "%F %T INFO saved", time, east_minutes);
        }
        set_modified(&harness.path("app.log"), copied_at);
        assert_eq!(read_times(harness.path("app.log"), on_host(host)), times, "{host}");
    }
}

#[test]
fn a_rotation_that_shows_no_zone_has_that_of_the_live_file() {
    let mut harness = Harness::new();
    harness.patterns = &["app.log*"];
    write_line(&harness, "%F %T INFO old", TIME_SECONDS, -300);
    fs::rename(harness.path("app.log"), harness.path("app.log.1")).unwrap();
    set_modified(&harness.path("app.log.1"), TIME_SECONDS + 400);
    write_line(&harness, "%F %T INFO new", TIME_SECONDS + 500, -300);
    harness.drain();
    assert_eq!(stored_times(&harness), [TIME_SECONDS, TIME_SECONDS + 500]);
}

#[test]
fn a_followed_log_keeps_its_zone_through_a_kill_until_it_shows_another() {
    let mut harness = Harness::new();
    // Each line's zone in minutes east of UTC, and how late it is written. A late line shows no zone.
    let lines = [(-300, 0), (-300, 400), (-240, 0), (UTC, 0), (UTC, 2 * HOUR_SECONDS), (60, 0)];
    let times = Vec::from_iter((0..lines.len() as i64).map(|day| TIME_SECONDS + day * DAY_SECONDS));
    for ((east_minutes, delay), time) in lines.into_iter().zip(&times) {
        write_line(&harness, "%F %T INFO saved", *time, east_minutes);
        set_modified(&harness.path("app.log"), time + delay);
        harness.drain();
        assert_eq!(harness.problems(), "");
        harness.kill();
    }
    assert_eq!(stored_times(&harness), times);
}

#[test]
fn an_undated_line_after_a_dated_one_shows_no_zone() {
    let mut harness = Harness::new();
    write_line(&harness, "%F %T INFO an hourly job", TIME_SECONDS, UTC);
    set_modified(&harness.path("app.log"), TIME_SECONDS + 400);
    harness.drain();
    write_line(&harness, "killed", TIME_SECONDS + HOUR_SECONDS, UTC);
    harness.drain();
    assert_eq!(harness.follower().tracked.files[0].zone, None);
}

#[test]
fn a_named_zone_applies_and_is_reported_if_the_log_shows_another() {
    let harness = Harness::new();
    write_line(&harness, "%F %T INFO saved", TIME_SECONDS, -300);
    let parse = parse::Options { is_zone_given: true, ..on_host("utc") };
    assert_eq!(read_times(harness.path("app.log"), parse.clone()), [TIME_SECONDS - 5 * HOUR_SECONDS]);

    let inputs = vec![Input { paths: vec![harness.path("app.log")], parse, ..Input::default() }];
    let mut follower = Follower::new(Options { inputs, follow: true, ..Options::default() }, Tracked::default());
    let mut problems = || {
        follower.scan(Instant::now()).unwrap();
        while follower.step(parse::tests::NOW, &mut |_| ()) {}
        follower.scan(Instant::now()).unwrap();
        String::from_iter(follower.problems().iter().cloned())
    };
    assert!(problems().contains("are read in UTC, but the file's last change shows that they are in -05:00"));
    write_line(&harness, "%F %T INFO saved", TIME_SECONDS + 60, UTC);
    assert_eq!(problems(), "");
}
