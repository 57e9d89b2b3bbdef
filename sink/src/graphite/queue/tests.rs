//! Tests the files and limits of the Graphite queue, through its `Spool`. `tests/pipeline/test_sink_faults.py` tests
//! the whole sink under random faults.
//!
//! A *count* is a counter's value that has its own timestamp. Windows and counts come from a segment, which is replayed
//! after a crash.
//!
//! Times are in seconds. Opening a directory a second time stands for a restart of the listener.
use super::label::Times;
use super::notes::Note;
use super::spool::Spool;
use crate::graphite::merge::Point;
use crate::graphite::points::{Series, Share, WindowPoints, from_plaintext};
use crate::graphite::receiver::Receiver;
use crate::graphite::sender::Close;
use crate::graphite::totals::Totals;
use metlog_model::time::SECOND;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// Each of the small parcels here takes one block of the disk.
const BLOCK: u64 = 4096;
const INTERVAL: i64 = 10 * SECOND;
/// A size limit that no queue reaches.
const UNLIMITED: u64 = u64::MAX;

// The two values of `receiver_sums`. Carbon keeps the last point of a path and time. A summing receiver, such as
// carbon-aggregator, adds the points up, and so must get no point twice.
const CARBON: bool = false;
const SUMMING: bool = true;

/// A time at which no point of these tests is too old.
const EARLY: i64 = 0;
/// The ID of the counter `a`, the only metric in these tests.
const COUNTER_ID: u64 = 0;

fn open(directory: &Path, bytes_max: u64, receiver_sums: bool) -> Spool {
    Spool::open(directory.to_owned(), bytes_max, Receiver { sums: receiver_sums, ..Receiver::default() }).unwrap()
}

fn noted(spool: &Spool, note: Note) -> Option<Times> {
    spool.summary().notes.get(note)
}

/// Adds a window that ends at `at`, with this count of `a` or without any counter.
fn add_window(spool: &mut Spool, segment: u64, at: i64, count: Option<f64>) {
    let points = Vec::from_iter(count.map(|value| Point { path: "a".into(), value, at }));
    let window = WindowPoints { counters: vec![COUNTER_ID; points.len()], points, at };
    spool.add(segment, 1, move |totals: &mut Totals| totals.add_window(segment, window)).unwrap();
}

/// A count of `a` with the timestamp `at`.
fn share(at: i64, value: f64) -> Share {
    Share { point: Point { path: "a".into(), value, at }, time: at * SECOND, series: Series::Counter(COUNTER_ID) }
}

/// Adds a count of `a` that has its own timestamp.
fn add_count(spool: &mut Spool, segment: u64, at: i64, value: f64) {
    let shares = vec![share(at, value)];
    spool.add(segment, 1, move |totals: &mut Totals| totals.add_values(segment, shares, INTERVAL)).unwrap();
}

/// Queues the counts that still wait for a window, at the time `now`.
fn release(spool: &mut Spool, now: i64) {
    spool.release(now * SECOND).unwrap();
}

/// Adds a window with a count of 1 for each time, all from the same segment.
fn add_windows(spool: &mut Spool, times: &[i64]) {
    let segment = 7;
    for at in times {
        add_window(spool, segment, *at, Some(1.0));
    }
}

/// Puts all waiting parcels into a batch, and returns the time and value of each point.
fn batch(spool: &mut Spool) -> Vec<(i64, f64)> {
    batch_at(spool, EARLY)
}

/// Like [`batch`], at the time `now`.
fn batch_at(spool: &mut Spool, now: i64) -> Vec<(i64, f64)> {
    let parcels = std::iter::from_fn(|| spool.next_lines(u64::MAX, now * SECOND).unwrap());
    parcels.flat_map(|lines| from_plaintext(&lines)).map(|point| (point.at, point.value)).collect()
}

fn times(first: i64, last: i64) -> Option<Times> {
    Some(Times { first, last })
}

#[test]
fn files_of_format_version_1_are_read_in_every_stage() {
    // In the interval from 90, the path `a` has the total 5 at the time 91. `count` holds the bits of the float 5.0.
    let totals = r#"{"intervals":{"90":{"a":{"at":91,"first_segment":41,"last_segment":41,
        "count":4617315517961601024,"gauges":[]}}},"segment":41,"forgotten":null}"#;
    for receiver_sums in [CARBON, SUMMING] {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, content: &[u8]| fs::write(directory.path().join(name), content).unwrap();
        let compressed = |text: &str| zstd::encode_all(text.as_bytes(), 1).unwrap();
        // A parcel's name has its stage, ID, segment, first and last time, bytes, and number of statsd values. The
        // stages `repeat` and `written` both mean that the parcel was sent but not confirmed.
        for (stage, at) in [("read", 50), ("repeat", 60), ("written", 70), ("waiting", 80)] {
            write(&format!("{stage}_{at}_42_{at}_{at}_7_3.v1.zst"), &compressed(&format!("a 1 {at}\n")));
        }
        write("totals.v1.json.zst", &compressed(totals));
        write("given_up.json", br#"{"first":10,"last":20}"#);
        let mut spool = open(directory.path(), UNLIMITED, receiver_sums);
        assert_eq!(noted(&spool, Note::GivenUp), times(10, 20));
        assert_eq!(spool.summary().written.or(noted(&spool, Note::InDoubt)), times(60, 70));
        // A confirmation queues the unconfirmed parcels again, unless the receiver sums.
        spool.finish_batch(Close::Prompt, EARLY);
        // The journal replays segment 42, whose windows must not be queued a second time.
        for at in [50, 60, 70, 80] {
            add_window(&mut spool, 42, at, Some(1.0));
        }
        add_count(&mut spool, 42, 93, 2.0);
        // The count joins the next window, because the replayed windows have its counter.
        add_window(&mut spool, 43, 90, Some(1.0));
        // The point at 90 has the window's 1 and the count's 2. For carbon, it also has the saved total of 5.
        if receiver_sums {
            assert_eq!(batch(&mut spool), [(80, 1.0), (90, 3.0)]);
            assert_eq!(noted(&spool, Note::InDoubt), times(60, 70));
        } else {
            assert_eq!(batch(&mut spool), [(60, 1.0), (70, 1.0), (80, 1.0), (90, 8.0)]);
        }
    }
}

#[test]
fn a_full_queue_gives_up_the_oldest_windows_and_reports_them_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let mut spool = open(directory.path(), 3 * BLOCK, CARBON);
    add_windows(&mut spool, &[10]);
    batch(&mut spool);
    assert_eq!(spool.finish_batch(Close::Prompt, EARLY), Some(1), "one statsd value is delivered");
    add_windows(&mut spool, &[20, 30, 40]);
    assert_eq!(noted(&spool, Note::GivenUp), None, "the confirmed window is removed first, which loses nothing");
    add_windows(&mut spool, &[50, 60]);
    assert_eq!(open(directory.path(), 3 * BLOCK, CARBON).summary().waiting, times(40, 60));
    assert_eq!(noted(&spool, Note::GivenUp), times(20, 30));
}

/// `excess` takes the disk's free bytes, and returns the IDs of the parcels that must be removed. While carbon fails,
/// the queue may take only half of the sum of the free space and its own size.
#[test]
fn a_dead_carbon_leaves_half_of_a_small_disk_to_the_journal() {
    let directory = tempfile::tempdir().unwrap();
    let mut spool = open(directory.path(), UNLIMITED, CARBON);
    add_windows(&mut spool, &[10, 20, 30, 40]);
    assert!(spool.excess(0).is_empty(), "while carbon works, waiting parcels are kept even on a full disk");
    spool.state.is_failing = true;
    assert!(spool.excess(4 * BLOCK).is_empty());
    assert_eq!(spool.excess(0), [0, 1], "the two oldest of the four parcels are removed");
}

#[test]
fn a_batch_interrupted_by_a_crash_is_sent_again_unless_the_receiver_sums() {
    for receiver_sums in [CARBON, SUMMING] {
        let directory = tempfile::tempdir().unwrap();
        let mut spool = open(directory.path(), UNLIMITED, receiver_sums);
        add_windows(&mut spool, &[10]);
        batch(&mut spool);
        open(directory.path(), UNLIMITED, receiver_sums);
        // A second restart shows that the notes last.
        let spool = open(directory.path(), UNLIMITED, receiver_sums);
        let found = [spool.summary().waiting, noted(&spool, Note::Repeated), noted(&spool, Note::InDoubt)];
        let window = times(10, 10);
        assert_eq!(found, if receiver_sums { [None, None, window] } else { [window, window, None] });
    }
}

#[test]
fn a_batch_that_is_closed_late_is_in_doubt_and_never_sent_again() {
    for receiver_sums in [CARBON, SUMMING] {
        let directory = tempfile::tempdir().unwrap();
        let mut spool = open(directory.path(), UNLIMITED, receiver_sums);
        for (at, close) in [(10, Close::Prompt), (20, Close::Late), (30, Close::Late), (40, Close::Prompt)] {
            add_windows(&mut spool, &[at]);
            assert_eq!(batch(&mut spool), [(at, 1.0)]);
            assert_eq!(spool.finish_batch(close, EARLY), Some(1));
        }
        let mut spool = open(directory.path(), UNLIMITED, receiver_sums);
        // The journal replays the segment.
        add_windows(&mut spool, &[10, 20, 30, 40]);
        assert!(batch(&mut spool).is_empty());
        assert_eq!(noted(&spool, Note::InDoubt), times(20, 30));
        assert_eq!(noted(&spool, Note::Repeated), None);
    }
}

#[test]
fn a_summing_receiver_gets_no_point_that_it_is_about_to_forget() {
    let directory = tempfile::tempdir().unwrap();
    let mut spool = open(directory.path(), UNLIMITED, SUMMING);
    // The counts share a parcel. At the time 146, the interval from 100 is too old, and so is its count at 109.
    let shares = vec![share(109, 1.0), share(110, 2.0)];
    spool.add(1, 2, move |totals: &mut Totals| totals.add_values(1, shares, INTERVAL)).unwrap();
    add_windows(&mut spool, &[80, 90, 120, 140]);
    assert_eq!(batch_at(&mut spool, 146), [(110, 2.0), (120, 1.0), (140, 1.0)]);
    assert_eq!(noted(&spool, Note::GivenUp), times(80, 109));
}

#[test]
fn a_window_that_was_forgotten_before_the_close_is_in_doubt() {
    for (closed_at, in_doubt) in [(155, None), (156, times(100, 100))] {
        let directory = tempfile::tempdir().unwrap();
        let mut spool = open(directory.path(), UNLIMITED, SUMMING);
        add_windows(&mut spool, &[100]);
        assert_eq!(batch_at(&mut spool, 145), [(100, 1.0)]);
        spool.finish_batch(Close::Prompt, closed_at * SECOND);
        assert_eq!(noted(&spool, Note::InDoubt), in_doubt);
    }
}

#[test]
fn windows_beyond_the_finest_retention_are_named_and_not_repeated() {
    const HOUR: i64 = 3_600;
    let directory = tempfile::tempdir().unwrap();
    let mut spool = open(directory.path(), UNLIMITED, CARBON);
    add_windows(&mut spool, &[10, 2 * HOUR]);
    batch(&mut spool);
    spool.finish_batch(Close::Never, 2 * HOUR * SECOND);
    // Five hours later, the receiver confirms a test.
    let now = 7 * HOUR;
    spool.finish_batch(Close::Prompt, now * SECOND);
    assert_eq!(batch_at(&mut spool, now), [(2 * HOUR, 1.0)]);
    spool.finish_batch(Close::Prompt, now * SECOND);
    assert_eq!([Note::InDoubt, Note::RolledUp].map(|note| noted(&spool, note)), [times(10, 10), None]);
    // A window that has waited for so long is sent, because carbon has nothing else for its time.
    add_windows(&mut spool, &[20]);
    assert_eq!(batch_at(&mut spool, now), [(20, 1.0)]);
    spool.finish_batch(Close::Prompt, now * SECOND);
    assert_eq!(noted(&spool, Note::RolledUp), times(20, 20));
}

#[test]
fn only_the_note_of_windows_that_were_given_up_outlasts_a_day() {
    let directory = tempfile::tempdir().unwrap();
    let spool = open(directory.path(), UNLIMITED, CARBON);
    for (note, expected) in [(Note::GivenUp, times(10, 20)), (Note::InDoubt, None)] {
        fs::write(directory.path().join(note.file_name()), r#"{"first":10,"last":20,"noted_at":30}"#).unwrap();
        assert_eq!(noted(&spool, note), expected);
    }
}

#[test]
fn the_first_count_after_a_restart_does_not_replace_the_last_window() {
    let directory = tempfile::tempdir().unwrap();
    let mut spool = open(directory.path(), UNLIMITED, CARBON);
    add_window(&mut spool, 1, 100, Some(100.0));
    add_window(&mut spool, 1, 110, Some(100.0));
    let mut spool = open(directory.path(), UNLIMITED, CARBON);
    // Sent at once, this count would overwrite carbon's point at 110. The count must join the next window instead.
    add_count(&mut spool, 2, 112, 1.0);
    add_window(&mut spool, 3, 120, Some(100.0));
    assert_eq!(batch(&mut spool), [(100, 100.0), (110, 100.0), (120, 101.0)]);
}

#[test]
fn a_release_that_a_crash_interrupts_counts_once() {
    for (receiver_sums, is_window_next) in [(CARBON, false), (CARBON, true), (SUMMING, false), (SUMMING, true)] {
        let directory = tempfile::tempdir().unwrap();
        let mut spool = open(directory.path(), UNLIMITED, receiver_sums);
        add_window(&mut spool, 1, 100, Some(100.0));
        add_count(&mut spool, 1, 95, 1.0);
        add_count(&mut spool, 2, 96, 2.0);
        // A directory in the place of the release's parcel stops the save there, before the totals are written again.
        let parcel = directory.path().join("waiting_1_1_130_130_8_2.v1.zst");
        fs::create_dir(&parcel).unwrap();
        release(&mut spool, 132);
        // The crash comes just after the parcel is written.
        fs::remove_dir(&parcel).unwrap();
        fs::write(&parcel, zstd::encode_all(&b"a 3 130\n"[..], 1).unwrap()).unwrap();
        let mut spool = open(directory.path(), UNLIMITED, receiver_sums);
        if is_window_next {
            add_window(&mut spool, 3, 150, None);
        } else {
            release(&mut spool, 152);
        }
        // A second restart must cancel nothing.
        let mut spool = open(directory.path(), UNLIMITED, receiver_sums);
        release(&mut spool, 162);
        assert_eq!(batch(&mut spool), [(100, 100.0), (150, 3.0)]);
    }
}

#[test]
fn a_restart_cancels_nothing_after_a_finished_release() {
    let directory = tempfile::tempdir().unwrap();
    let mut spool = open(directory.path(), UNLIMITED, CARBON);
    add_window(&mut spool, 1, 100, Some(100.0));
    add_count(&mut spool, 1, 95, 1.0);
    release(&mut spool, 112);
    add_window(&mut spool, 2, 140, Some(100.0));
    add_count(&mut spool, 2, 135, 2.0);
    let mut spool = open(directory.path(), UNLIMITED, CARBON);
    release(&mut spool, 152);
    assert_eq!(batch(&mut spool), [(100, 100.0), (110, 1.0), (140, 100.0), (150, 2.0)]);
}

#[test]
fn a_release_after_a_restart_is_not_taken_for_a_replay() {
    let directory = tempfile::tempdir().unwrap();
    let mut spool = open(directory.path(), UNLIMITED, CARBON);
    add_window(&mut spool, 1, 100, Some(100.0));
    // The count of another counter is queued at once, in a parcel with the segment and time that the release will have.
    let point = Point { path: "b".into(), value: 2.0, at: 130 };
    let shares = vec![share(95, 1.0), Share { point, time: 130 * SECOND, series: Series::Counter(COUNTER_ID + 1) }];
    spool.add(1, 2, move |totals: &mut Totals| totals.add_values(1, shares, INTERVAL)).unwrap();
    let mut spool = open(directory.path(), UNLIMITED, CARBON);
    release(&mut spool, 132);
    assert_eq!(batch(&mut spool), [(100, 100.0), (130, 2.0), (130, 1.0)]);
}

#[test]
fn a_damaged_file_is_given_up_and_later_windows_are_sent() {
    let directory = tempfile::tempdir().unwrap();
    let mut spool = open(directory.path(), UNLIMITED, CARBON);
    add_windows(&mut spool, &[10]);
    let mut files = fs::read_dir(directory.path()).unwrap().map(|entry| entry.unwrap().path());
    let file = files.find(|path| path.to_string_lossy().contains("waiting_")).unwrap();
    let mut content = fs::read(&file).unwrap();
    // Flip a bit in the compressed lines, behind zstd's header.
    content[12] ^= 1;
    fs::write(file, content).unwrap();
    add_windows(&mut spool, &[20]);
    assert_eq!(batch(&mut spool), [(20, 1.0)]);
    assert_eq!(noted(&spool, Note::GivenUp), times(10, 10));
}

#[test]
fn a_value_whose_total_was_forgotten_is_in_doubt() {
    let mut totals = Totals::default();
    // With intervals of one second, each time has its own total. `Totals` remembers 100,000 totals, so the total at the
    // time 0, which changed least recently, is forgotten.
    totals.add_values(1, vec![share(0, 1.0)], SECOND);
    totals.add_values(2, (1..=100_000).map(|at| share(at, 1.0)).collect(), SECOND);
    totals.shrink(CARBON);
    // The total at the time 0 starts afresh, and the total at the time 1 grows.
    let added = totals.add_values(3, vec![share(0, 1.0), share(1, 1.0)], SECOND);
    assert_eq!(Vec::from_iter(added.points.iter().map(|point| point.value)), [1.0, 2.0]);
    assert_eq!(Vec::from_iter(added.doubtful), [0]);
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(48))]

    /// Scenario: each segment has a window, with or without the counter, and then a count with a past or future
    /// timestamp. After a kill, the segment is replayed.
    /// Guarantees: the configured kind of receiver ends up with the right total. If every window has the counter, the
    /// other kind would too.
    #[test]
    fn counts_add_up_across_kills(
        segments in proptest::collection::vec(proptest::prelude::any::<(bool, u8, bool)>(), 1..8),
        is_always_in_windows: bool,
        receiver_sums: bool,
    ) {
        let directory = tempfile::tempdir().unwrap();
        let mut spool = open(directory.path(), UNLIMITED, receiver_sums);
        let mut received = Vec::new();
        let mut total = 0.0;
        for (segment, (has_counter, offset, is_killed)) in (1..).zip(segments) {
            let at = 100 + 10 * segment as i64;
            let count = (has_counter || is_always_in_windows).then_some(100.0);
            total += count.unwrap_or(0.0) + 1.0;
            // From 32 seconds before the window's end to 31 seconds after.
            let count_at = at - 32 + i64::from(offset / 4);
            let runs = if is_killed { 2 } else { 1 };
            for run in 0..runs {
                if run > 0 {
                    spool = open(directory.path(), UNLIMITED, receiver_sums);
                }
                add_window(&mut spool, segment, at, count);
                add_count(&mut spool, segment, count_at, 1.0);
                received.extend(batch(&mut spool));
                spool.finish_batch(Close::Prompt, EARLY);
            }
        }
        // Release any counts that still wait for a next window.
        release(&mut spool, EARLY);
        received.extend(batch(&mut spool));
        // Carbon keeps only the last point of each ten-second interval.
        let kept: BTreeMap<i64, f64> = received.iter().map(|(at, value)| (at / 10, *value)).collect();
        if is_always_in_windows || !receiver_sums {
            assert_eq!(kept.values().sum::<f64>(), total, "{received:?}");
        }
        if is_always_in_windows || receiver_sums {
            assert_eq!(received.iter().map(|(_, value)| value).sum::<f64>(), total, "{received:?}");
        }
    }
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(128))]

    /// Scenario: a listener with little traffic. Each segment has a window, and its count leaves the journal up to a
    /// minute later. The next window comes on time or after idle intervals, and before or after the count is released.
    /// Guarantees: the receiver ends up with the right total, and no point is too old for a summing receiver.
    #[test]
    fn counts_add_up_on_an_idle_listener(
        segments in proptest::collection::vec(
            (proptest::prelude::any::<(bool, bool)>(), 0..3_i64, 0..60_i64, -30..10_i64),
            1..8,
        ),
        receiver_sums: bool,
    ) {
        let directory = tempfile::tempdir().unwrap();
        let mut spool = open(directory.path(), UNLIMITED, receiver_sums);
        let mut received = Vec::new();
        let mut deliver = |spool: &mut Spool, now: i64| {
            received.extend(batch_at(spool, now));
            spool.finish_batch(Close::Prompt, now * SECOND);
        };
        let end_of_interval = |at: i64| at - at % 10 + 10;
        // Counts are released when their window is this many seconds overdue.
        let overdue = 2;
        let mut now = 100;
        let mut total = 0.0;
        for (segment, ((has_counter, is_released), idle_intervals, roll_delay, count_offset)) in (1..).zip(segments) {
            let window_end = end_of_interval(now) + 10 * idle_intervals;
            if is_released {
                now = end_of_interval(now) + overdue;
                release(&mut spool, now);
                deliver(&mut spool, now);
            }
            now = now.max(window_end);
            let count = has_counter.then_some(100.0);
            add_window(&mut spool, segment, window_end, count);
            deliver(&mut spool, now);
            now += roll_delay;
            add_count(&mut spool, segment, now + count_offset, 1.0);
            deliver(&mut spool, now);
            total += count.unwrap_or(0.0) + 1.0;
        }
        now = end_of_interval(now) + overdue;
        release(&mut spool, now);
        deliver(&mut spool, now);
        assert_eq!([Note::GivenUp, Note::InDoubt].map(|note| noted(&spool, note)), [None, None], "{received:?}");
        let kept: BTreeMap<i64, f64> = received.iter().map(|(at, value)| (at / 10, *value)).collect();
        let found: f64 = if receiver_sums { received.iter().map(|(_, value)| value).sum() } else { kept.values().sum() };
        assert_eq!(found, total, "{received:?}");
    }
}
