//! Tests what a file's last change says about the times of its lines: their date, and their zone.
use super::*;
use crate::lines::tests::gzip;
use chrono::{DateTime, FixedOffset};
use metlog_model::time::SECOND;
use rand::prelude::*;
use std::time::UNIX_EPOCH;

/// 2025-03-04T05:06:07Z, in seconds.
const TIME: i64 = 1_741_064_767;

/// Appends a line that is written at the time `seconds`. `format` is in strftime syntax, and the line's zone is
/// `east_minutes` east of UTC.
fn write(journal: &Journal, format: &str, seconds: i64, east_minutes: i32) {
    let zone = FixedOffset::east_opt(60 * east_minutes).unwrap();
    let time = DateTime::from_timestamp(seconds, 0).unwrap().with_timezone(&zone);
    journal.append("app.log", format!("{}\n", time.format(format)));
    touch(&journal.path("app.log"), seconds);
}

fn touch(path: &Path, seconds: i64) {
    fs::File::open(path).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(seconds as u64)).unwrap();
}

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
    for (seed, (format, east_minutes, options)) in (0..).zip([
        ("%T%.3f [main] INFO  shop.Cart - saved", 0, auto.clone()),
        ("[%T%.3f] INFO (12): saved", 0, auto.clone()),
        ("%-I:%M:%S %p [vite] saved", 0, auto.clone()),
        ("%T%:z saved", 330, auto.clone()),
        (r#"{"time":"%T","msg":"saved"}"#, 0, auto.clone()),
        ("%T saved", 540, parse::Options { zone: "Asia/Tokyo".parse().unwrap(), ..auto.clone() }),
        ("%T%.3f saved", 0, with_format("%H:%M:%S%.3f")),
        ("%Hh%Mm%S saved", 0, with_format("%Hh%Mm%S")),
        ("at %T saved", 0, parse::Options { pattern, ..auto.clone() }),
    ]) {
        let mut random = StdRng::seed_from_u64(seed);
        let journal = Journal::new();
        let mut times = vec![TIME];
        for _ in 0..40 {
            // Threads may write slightly out of order.
            times.push(times[times.len() - 1] + [-2, 1, 3_600, 20 * 3_600].choose(&mut random).unwrap());
        }
        for time in &times {
            write(&journal, format, *time, east_minutes);
        }
        assert_eq!(read_times(journal.path("app.log"), options.clone()), times, "{format}");
        journal.append("old.gz", gzip(&fs::read(journal.path("app.log")).unwrap()));
        touch(&journal.path("old.gz"), times[40] + 3_600);
        assert_eq!(read_times(journal.path("old.gz"), options), times, "{format}, compressed");
    }
}

#[test]
fn a_line_from_before_midnight_may_follow_one_from_after_it() {
    let journal = Journal::new();
    let midnight = TIME / 86_400 * 86_400;
    let times = [-2, 0, -1, 1].map(|seconds| midnight + seconds);
    for time in times {
        write(&journal, "%T INFO saved", time, 0);
    }
    assert_eq!(
        read_times(journal.path("app.log"), parse::Options { format: Format::Auto, ..Default::default() }),
        times
    );
}

#[test]
fn a_followed_log_with_times_of_day_may_be_silent_for_days() {
    let mut journal = Journal::new();
    let times = [TIME, TIME + 3 * 86_400 + 60, TIME + 5 * 86_400];
    for time in times {
        write(&journal, "%T INFO saved", time, 0);
        journal.drain();
    }
    assert_eq!(Vec::from_iter(journal.records.iter().map(|record| record.timestamp / SECOND)), times);
}

#[test]
fn times_of_day_may_be_rare_or_nightly_or_give_way_to_dates() {
    let nights = [0, 600, 86_400, 87_000].map(|seconds| TIME + seconds);
    let journal = Journal::new();
    for time in nights {
        write(&journal, &format!("[%T] INFO     a{}", "\n           ERROR    b".repeat(20)), time, 0);
    }
    write(&journal, "%F %T INFO restarted", TIME + 90_000, 0);
    touch(&journal.path("app.log"), TIME + 5 * 86_400);
    let mut times = read_times(journal.path("app.log"), parse::Options { format: Format::Auto, ..Default::default() });
    times.dedup();
    assert_eq!(times, [&nights[..], &[TIME + 90_000]].concat());
}

#[test]
fn a_duration_in_a_dated_log_is_no_time_of_day() {
    let mut journal = Journal::new();
    journal.append("app.log", "2025-03-04 05:06:07 INFO a\n2025-03-04 05:06:07 INFO b\n00:00:05 INFO elapsed\n");
    journal.drain();
    assert_eq!(Vec::from_iter(journal.records.iter().map(|record| record.timestamp / SECOND)), [TIME; 3]);
}

#[test]
fn a_log_in_local_time_is_reported_with_its_offset_until_its_times_are_right() {
    for (format, east_minutes, offset) in [
        ("%F %T ERROR refused", -300, "-05:00"),
        (r#"{"time":"%FT%T","msg":"refused"}"#, 345, "+05:45"),
        ("%b %e %T web1 shop[12]: refused", 60, "+01:00"),
        ("%T ERROR refused", 540, "+09:00"),
        ("%T ERROR refused", -480, "-08:00"),
    ] {
        let mut journal = Journal::new();
        write(&journal, format, TIME, east_minutes);
        journal.drain();
        let advice = format!("set time_zone (--time-zone) to that zone's name, or to \"{offset}\"");
        assert!(journal.lag_and_problems().1.ends_with(&advice), "{format}: {:?}", journal.lag_and_problems());
        fs::rename(journal.path("app.log"), journal.path("app.log.1")).unwrap();
        journal.append("app.log", "");
        journal.drain();
        assert!(journal.lag_and_problems().1.ends_with(&advice), "{format}: a rotation changes nothing");
        write(&journal, format, TIME + 60, 0);
        journal.drain();
        assert_eq!(journal.lag_and_problems().1, "", "{format}");
    }
}

#[test]
fn old_lines_and_stated_zones_are_no_sign_of_local_time() {
    let mut journal = Journal::new();
    for hours in 0..3 {
        write(&journal, "%F %T INFO an hourly job", TIME + hours * 3_600, 0);
    }
    assert!(journal.run(0, usize::MAX).problems().is_empty(), "the last line is still held");
    write(&journal, "%F %T%z INFO saved", TIME + 3 * 3_600, -300);
    journal.drain();
    write(&journal, "%F %T INFO copied later", TIME + 4 * 3_600, 0);
    touch(&journal.path("app.log"), TIME + 6 * 3_600 + 400);
    journal.drain();
    assert_eq!(journal.lag_and_problems().1, "");
}
