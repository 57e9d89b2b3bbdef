//! Tests that an explosion costs only its own metric, keeps its total, and gives the same rows after a restart.
use crate::aggregate::{Aggregator, State, Windows};
use crate::config::WindowConfig;
use crate::journal::state_file::{self, StateAt};
use metlog_formats::Revision;
use metlog_formats::statsd::{Annotation, Lines, Reason, Sample, parse};
use metlog_model::sent::TimerTypes;
use metlog_model::window::{MetricData, Window};
use metlog_test_libraries::random_cases;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::time::Duration;

const SERIES_MAX: usize = 64;

fn new_windows(state: State, now: i64) -> Windows {
    windows_for(SERIES_MAX, state, now)
}

fn windows_for(series_max: usize, state: State, now: i64) -> Windows {
    let config = WindowConfig {
        flush_interval: Duration::from_secs(10),
        percentiles: vec![90.0],
        idle_after: Duration::from_secs(20),
        series_max,
        tags_max: 4,
        memory_bytes: Some(1 << 30),
    };
    Windows::new(config, "host".into(), state, now)
}

struct Intake<'a> {
    aggregator: &'a mut Aggregator,
    revision: Revision,
    refused: usize,
}

impl Lines for Intake<'_> {
    fn sample(&mut self, sample: Sample<'_>) {
        self.refused += usize::from(self.aggregator.add_in(self.revision, &sample, TimerTypes::UNKNOWN).is_err());
    }

    fn message(&mut self, _: &Annotation<'_>) {}

    fn bad(&mut self, line: &[u8], reason: Reason) {
        panic!("{reason:?}: {}", String::from_utf8_lossy(line));
    }
}

/// Sends `line` with each number in place of `%`, and returns how many values were refused.
fn send_in(revision: Revision, windows: &mut Windows, line: &str, numbers: impl Iterator<Item = usize>) -> usize {
    let mut intake = Intake { aggregator: &mut windows.aggregator, revision, refused: 0 };
    for number in numbers {
        parse(line.replace('%', &number.to_string()).as_bytes(), &mut intake);
    }
    intake.refused
}

fn send(windows: &mut Windows, line: &str, numbers: impl Iterator<Item = usize>) -> usize {
    send_in(Revision::default(), windows, line, numbers)
}

fn close(windows: &mut Windows) -> Option<Window> {
    windows.close(windows.aggregator.window_end())
}

/// The counts of a window's counters and timers, by their names and tags.
fn counts(window: Option<Window>) -> BTreeMap<String, f64> {
    let mut counts = BTreeMap::new();
    for row in window.into_iter().flat_map(|window| window.rows) {
        let tags: String = row.tags.iter().map(|(key, value)| format!(";{key}={value}")).collect();
        *counts.entry(format!("{}{tags}", row.name)).or_default() += match row.data {
            MetricData::Counter { count } => count,
            MetricData::Timer(Some(timer)) => timer.count,
            _ => 0.0,
        };
    }
    counts
}

#[test]
fn an_explosion_goes_to_one_series_and_spares_old_and_new_metrics() {
    for (line, overflow) in [
        ("app.views:1|c|#user:u-%", "app.views;overflow=true"),
        ("app.views:7|ms|#env:prod,user:%", "app.views;env=prod;overflow=true"),
        ("app.user.%.clicks:1|c", "app.user.overflow.clicks"),
        ("app.%.http.ok:1|c", "app.overflow.http.ok"),
        ("app.job%:1|c|#env:prod", "app.joboverflow;env=prod"),
        ("größe.%.ü:1|c", "größe.overflow.ü"),
        ("%.hits:1|c", "overflow.hits"),
    ] {
        let mut windows = new_windows(State::default(), 0);
        let mut refused = send(&mut windows, "app.logins:1|c", 0..1);
        refused += send(&mut windows, line, 0..1_000);
        refused += send(&mut windows, "app.logins:1|c\napp.jobs:1|c", 0..1);
        refused += send(&mut windows, "pay.failed:1|c|#code:%", 0..25);
        assert_eq!(refused, 0, "{line}");
        assert!(windows.aggregator.series() <= SERIES_MAX);

        let counts = counts(close(&mut windows));
        assert_eq!(counts.values().sum::<f64>(), 1_028.0, "{line}");
        assert_eq!(Vec::from_iter(counts.keys().filter(|it| it.contains("overflow"))), [overflow]);
        assert_eq!([counts["app.logins"], counts["app.jobs"]], [2.0, 1.0], "{line}");
        assert_eq!(counts.keys().filter(|it| it.starts_with("pay.failed;code=")).count(), 25, "{line}");
    }
}

#[test]
fn one_tag_on_many_names_leaves_each_its_total_and_spares_their_neighbours() {
    let word = |nth: u8| format!("{}{}op", char::from(b'a' + nth / 26), char::from(b'a' + nth % 26));
    for (count, users, form) in [(100, 30, "@"), (20, 300, "shop.@"), (200, 60, "shop.@"), (100, 60, "shop.op#.ok")] {
        let names = Vec::from_iter((0..count).map(|nth| form.replace('@', &word(nth)).replace('#', &nth.to_string())));
        let lines: String = names.iter().map(|name| format!("{name}:1|c|#user:%\n")).collect();
        let mut running = windows_for(2_000, State::default(), 0);
        let mut restarted = windows_for(2_000, State::default(), 0);
        for first in (0..users).step_by(10) {
            assert_eq!(send(&mut running, &lines, first..first + 10), 0, "{form}");
            send(&mut restarted, &lines, first..first + 10);
            let file = state_file::encode(&StateAt { aggregate: restarted.state(), ..StateAt::default() }).unwrap();
            restarted = windows_for(2_000, state_file::decode(&file).unwrap().aggregate, 0);
        }
        for windows in [&mut running, &mut restarted] {
            assert_eq!(send(windows, "fresh.x:7|c\nshop.payments:7|c\nshop.queue:3|g", 0..1), 0, "{form}");
        }
        // Each search ends a portion, and must have freed an eighth of the room.
        let searches = running.aggregator.earlier_portions.len();
        assert!(searches <= names.len() * users / 250, "{searches} searches for {form}");

        let window = close(&mut running);
        assert_eq!(close(&mut restarted), window);
        let mut totals = BTreeMap::<String, f64>::new();
        for (series, count) in counts(window) {
            *totals.entry(series.split(';').next().unwrap().to_owned()).or_default() += count;
        }
        let others = [("fresh.x", 7.0), ("shop.payments", 7.0), ("shop.queue", 0.0)];
        let expected = names.iter().map(|name| (name.as_str(), users as f64)).chain(others);
        assert_eq!(totals, expected.map(|(name, total)| (name.to_owned(), total)).collect(), "{form}");
    }
}

#[test]
fn an_id_in_a_name_is_found_although_each_name_has_several_series() {
    for (series_max, regions) in [(SERIES_MAX, 2), (6_000, 5)] {
        let mut windows = windows_for(series_max, State::default(), 0);
        let lines: String = (0..regions).map(|region| format!("user.%.clicks:1|c|#region:{region}\n")).collect();
        assert_eq!(send(&mut windows, &lines, 0..series_max / regions + 10), 0);
        let counts = counts(close(&mut windows));
        assert_eq!(Vec::from_iter(counts.keys().filter(|it| it.contains("overflow"))), ["user.overflow.clicks"]);
    }
}

#[test]
fn the_metrics_of_one_id_keep_their_own_totals() {
    let mut windows = new_windows(State::default(), 0);
    assert_eq!(send(&mut windows, "session.%.hits:1|c\nsession.%.bytes:10|c", 0..500), 0);
    let counts = counts(close(&mut windows));
    let total = |suffix| counts.iter().filter(|(name, _)| name.ends_with(suffix)).map(|(_, n)| n).sum::<f64>();
    assert_eq!([total(".hits"), total(".bytes")], [500.0, 5_000.0]);
}

#[test]
fn exploding_gauges_are_refused_and_an_evicted_one_keeps_its_value() {
    let mut windows = new_windows(State::default(), 0);
    assert_eq!(send(&mut windows, "queue:5|g|#job:%", 0..SERIES_MAX + 1), 1);
    assert_eq!(send(&mut windows, "pay.failed:1|c\ndepth:1|g", 0..1), 0);
    for _ in 0..4 {
        close(&mut windows);
    }
    assert_eq!(windows.aggregator.explosion_warnings(), [""; 0]);
    assert_eq!(send(&mut windows, "queue:+1|g|#job:%", 0..1), 0);
    assert_eq!(close(&mut windows).unwrap().rows[0].data, MetricData::Gauge { value: 6.0 });
}

#[test]
fn a_series_that_comes_back_within_its_window_has_one_row() {
    let mut windows = new_windows(State::default(), 0);
    send(&mut windows, "b.%.x:1|c", 0..37);
    send(&mut windows, "a:1|c|#id:%", 0..34);
    send(&mut windows, "b.%.x:1|c", 0..1);
    send(&mut windows, "d:1|g|#id:%", 0..29);
    send(&mut windows, "a:1|c|#id:%", 0..1);
    let window = close(&mut windows).unwrap();
    assert_eq!(window.rows.len(), counts(Some(window.clone())).len());
}

#[test]
fn a_mended_metric_gets_its_own_series_once_there_is_room() {
    let mut windows = new_windows(State::default(), 0);
    send(&mut windows, "views:1|c|#user:%", 0..100);
    assert!(windows.aggregator.explosion_warnings()[0].starts_with("`views` has too many series"));
    for _ in 0..6 {
        send(&mut windows, "views:1|c", 0..1);
        close(&mut windows);
    }
    send(&mut windows, "views:1|c", 0..1);
    assert_eq!(counts(close(&mut windows)), [("views".to_owned(), 1.0)].into());
    assert_eq!(windows.aggregator.explosion_warnings(), [""; 0]);
}

#[test]
fn an_earlier_journal_refuses_the_same_values_as_when_it_was_written() {
    let mut windows = new_windows(State::default(), 0);
    assert_eq!(send_in(Revision::Fifth, &mut windows, "views:1|c|#user:%", 0..100), 100 - SERIES_MAX);
    assert_eq!(send_in(Revision::Fifth, &mut windows, "pay.failed:1|c", 0..1), 1);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: random_cases(40, 1_000), ..ProptestConfig::default() })]

    /// Each step sends a run of series, and may then close the window. One aggregator restarts after every step.
    #[test]
    fn random_explosions_keep_their_totals_and_restart_alike(
        steps in prop::collection::vec((0..5_usize, 0..60_usize, 1..50_usize, prop::bool::weighted(0.3)), 1..25),
    ) {
        let lines = ["a:1|c|#id:%", "b.%.x:1|c", "c.d%:3|ms|#env:e", "d:+1|g|#id:%", "e:1|c"];
        let mut running = new_windows(State::default(), 0);
        let mut restarted = new_windows(State::default(), 0);
        let mut missing = BTreeMap::<u8, f64>::new();
        for (nth, first, length, closes) in steps.into_iter().chain([(4, 0, 1, true)]) {
            let line = lines[nth];
            let refused = send(&mut running, line, first..first + length);
            prop_assert_eq!(send(&mut restarted, line, first..first + length), refused);
            prop_assert!(running.aggregator.series() <= SERIES_MAX);
            if !line.contains("|g") {
                prop_assert_eq!(refused, 0);
                *missing.entry(line.as_bytes()[0]).or_default() += length as f64;
            }
            if closes {
                let window = close(&mut running);
                prop_assert_eq!(&close(&mut restarted), &window);
                for (name, count) in counts(window) {
                    *missing.entry(name.as_bytes()[0]).or_default() -= count;
                }
            }
            let file = state_file::encode(&StateAt { aggregate: restarted.state(), ..StateAt::default() }).unwrap();
            restarted = new_windows(state_file::decode(&file).unwrap().aggregate, running.aggregator.window_end() - 1);
        }
        prop_assert!(missing.values().all(|count| *count == 0.0), "{missing:?}");
    }
}
