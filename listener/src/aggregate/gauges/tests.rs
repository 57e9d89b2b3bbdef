//! Tests that a statsd gauge keeps its value across idle periods, restarts and changes of the constant fields.
//!
//! Time passes only when a test closes a window. A *change* is a relative value, such as `pool:-1|g`.
use crate::aggregate::{State, Windows};
use crate::config::WindowConfig;
use crate::journal::state_file::{self, StateAt};
use arrow::array::AsArray;
use arrow::datatypes::Float64Type;
use metlog_formats::Revision;
use metlog_formats::statsd::{MetricKind, Sample, Value};
use metlog_model::sent::TimerTypes;
use metlog_model::window::MetricData;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::time::Duration;

/// The length of a window, in µs.
const WINDOW: i64 = 10_000_000;
/// A series gets a row in this many windows, counted from its last value, and then expires.
const IDLE_WINDOWS: i64 = 3;
const INPUT: u16 = 1;
const OTHER_INPUT: u16 = 2;

/// An aggregator with its settings, so that it can be restarted.
struct Fixture {
    windows: Windows,
    config: WindowConfig,
    revision: Revision,
}

impl Fixture {
    fn new(series_max: usize, repeats: bool) -> Fixture {
        let flush_interval = Duration::from_micros(WINDOW as u64);
        let config = WindowConfig {
            flush_interval,
            percentiles: Vec::new(),
            idle_after: flush_interval * IDLE_WINDOWS as u32,
            series_max,
            tags_max: 4,
            memory_bytes: Some(1 << 30),
        };
        let mut state = State::default();
        state.gauges.repeats = repeats;
        Fixture {
            windows: Windows::new(config.clone(), "host".into(), state, 100 * WINDOW),
            config,
            revision: Revision::default(),
        }
    }

    /// An aggregator in which idle gauges expire.
    fn expiring(series_max: usize) -> Fixture {
        Fixture::new(series_max, false)
    }

    /// An aggregator in which idle gauges are repeated.
    fn repeating(series_max: usize) -> Fixture {
        Fixture::new(series_max, true)
    }

    /// Sends a gauge's value through an input. Unless `release` is empty, the input has the constant field `release`.
    fn send_as(&mut self, input: u16, release: &str, name: &str, value: Value<'_>) {
        let aggregator = &mut self.windows.aggregator;
        let constants = if release.is_empty() { Vec::new() } else { vec![("release", release)] };
        aggregator.set_constants(&constants);
        aggregator.set_input(input);
        let name = name.as_bytes();
        let sample = Sample { name, tags: b"", kind: MetricKind::Gauge, value, rate: 1.0, is_dogstatsd: false };
        aggregator.add_in(self.revision, &sample, TimerTypes::UNKNOWN).unwrap();
    }

    /// Sends a relative change through an input without constant fields.
    fn change(&mut self, name: &str, by: f64) {
        self.send_as(INPUT, "", name, Value::Delta(by));
    }

    /// Closes the open window. Returns each gauge's value by name and release, such as `pool` or `queue r42`.
    fn close(&mut self) -> BTreeMap<String, f64> {
        self.close_and_skip(0)
    }

    /// Closes the open window as [`Fixture::close`] does, and lets `skipped` windows pass before the next one opens.
    fn close_and_skip(&mut self, skipped: i64) -> BTreeMap<String, f64> {
        let window = self.windows.close(self.windows.aggregator.window_end() + skipped * WINDOW);
        let rows = window.iter().flat_map(|window| &window.rows).map(|row| {
            let MetricData::Gauge { value } = row.data else { panic!("{row:?} is no gauge") };
            (row.tags.iter().fold(row.name.to_string(), |name, (_, value)| format!("{name} {value}")), value)
        });
        rows.collect()
    }

    /// Closes the open window, and returns the values of its rows in the table `metrics`.
    fn close_for_table(&mut self) -> Vec<Option<f64>> {
        let Windows { aggregator, closer } = &mut self.windows;
        let closing = aggregator.close(aggregator.window_end());
        let rows = closer.close_with_ends(closing, &[]).unwrap().rows().unwrap();
        Vec::from_iter(rows.column_by_name("value").unwrap().as_primitive::<Float64Type>())
    }

    /// Replaces the aggregator with one that is restored from its state file, within the open window.
    fn restart(&mut self) {
        let now = self.windows.aggregator.window_end() - 1;
        let file = state_file::encode(&StateAt { aggregate: self.windows.state(), ..StateAt::default() }).unwrap();
        let state = state_file::decode(&file).unwrap().aggregate;
        self.windows = Windows::new(self.config.clone(), "host".into(), state, now);
    }
}

#[test]
fn a_change_after_a_pause_applies_to_the_last_value() {
    let mut fixture = Fixture::expiring(10);
    fixture.change("pool", 5.0);
    let mut windows_with_rows = 0;
    for _ in 0..36 {
        if !fixture.close().is_empty() {
            windows_with_rows += 1;
        }
    }
    assert_eq!(windows_with_rows, IDLE_WINDOWS);
    assert_eq!(fixture.windows.aggregator.series(), 0, "the series has expired");
    fixture.restart();
    fixture.change("pool", -1.0);
    assert_eq!(fixture.close()["pool"], 4.0);
}

#[test]
fn a_minus_lowers_only_a_gauge_that_has_had_a_plus() {
    let mut fixture = Fixture::expiring(10);
    fixture.change("open", 2.0);
    fixture.send_as(INPUT, "", "open", Value::Number(0.0));
    fixture.send_as(INPUT, "", "temperature", Value::Number(20.0));

    // Each gauge stays what it is across an expiry, a restart and new constant fields.
    for (release, open) in [("", -3.0), ("r42", -6.0)] {
        fixture.close_and_skip(10);
        fixture.restart();
        for name in ["open", "temperature", "open", "temperature"] {
            fixture.send_as(INPUT, release, name, Value::Negative(-1.5));
        }
        assert_eq!(Vec::from_iter(fixture.close().into_values()), [open, -1.5], "{release}");
    }
    assert_eq!(fixture.windows.aggregator.gauges.relative.len(), 1);
}

#[test]
fn the_first_plus_turns_each_minus_since_the_last_unsigned_value_into_a_change() {
    let (minus, plus) = (Value::Negative(-1.0), Value::Delta(1.0));
    let cases: [&[(Value<'_>, f64)]; 3] = [
        &[(minus, -1.0), (minus, -1.0), (plus, -1.0), (Value::Delta(6.0), 5.0)],
        &[(Value::Number(10.0), 10.0), (minus, -1.0), (plus, 10.0), (minus, 9.0)],
        &[(minus, -1.0), (minus, -1.0), (Value::Number(3.0), 3.0), (plus, 4.0)],
    ];
    for steps in cases {
        // The gauge stays alive, or expires between its values, or also gets new constant fields.
        for (skipped, releases) in [(0, [""; 4]), (10, [""; 4]), (10, ["r1", "r2", "r3", "r4"])] {
            let mut fixture = Fixture::expiring(10);
            for ((value, expected), release) in steps.iter().zip(releases) {
                fixture.send_as(INPUT, release, "open", *value);
                assert_eq!(Vec::from_iter(fixture.close_and_skip(skipped).into_values()), [*expected], "{steps:?}");
                fixture.restart();
            }
            assert!(fixture.windows.aggregator.gauges.ambiguous.is_empty());
        }
    }
}

#[test]
fn the_readings_of_a_gauge_go_with_its_value() {
    let mut fixture = Fixture::expiring(2);
    for (name, last) in [("a", 1.0), ("b", 1.0), ("c", 1.0), ("d", 0.0)] {
        fixture.send_as(INPUT, "", name, Value::Negative(-1.0));
        fixture.send_as(INPUT, "", name, Value::Number(last));
        fixture.close_and_skip(10);
    }
    assert_eq!(fixture.windows.aggregator.gauges.ambiguous.len(), 2);
}

#[test]
fn the_oldest_values_are_forgotten_and_counted_once() {
    let mut fixture = Fixture::expiring(2);
    for name in ["a", "b", "c"] {
        fixture.change(name, 5.0);
        fixture.close_and_skip(10);
        fixture.restart();
    }
    // Only two values can be saved, so `a` starts again from zero.
    assert_eq!(fixture.windows.aggregator.forgotten_gauges(), 1);
    assert_eq!(fixture.windows.aggregator.gauges.relative.len(), 2);
    fixture.change("a", 1.0);
    fixture.change("b", 1.0);
    assert_eq!(fixture.close(), [("a".to_owned(), 1.0), ("b".to_owned(), 6.0)].into());
}

#[test]
fn idle_gauges_are_repeated_until_new_series_need_their_room() {
    let mut fixture = Fixture::repeating(10);
    fixture.change("pool", 5.0);
    for window in 0..20 {
        let skipped = if window == 9 { 100 } else { 0 };
        assert_eq!(fixture.close_and_skip(skipped)["pool"], 5.0, "window {window}");
        assert!(!fixture.windows.aggregator.has_open_data(), "a repeated gauge must not delay a shutdown");
    }
    // Nine more gauges reach the limit of ten series, so gauges are no longer repeated.
    for nth in 0..9 {
        fixture.change(&format!("other{nth}"), 1.0);
    }
    fixture.close_and_skip(10);
    assert_eq!(fixture.windows.aggregator.series(), 0);
    fixture.change("pool", 1.0);
    assert_eq!(fixture.close()["pool"], 6.0);
}

#[test]
fn a_gauge_moves_to_a_new_series_when_the_constant_fields_change() {
    let mut fixture = Fixture::expiring(10);
    fixture.send_as(INPUT, "r41", "queue", Value::Number(100.0));
    fixture.send_as(OTHER_INPUT, "other", "queue", Value::Delta(7.0));
    fixture.send_as(INPUT, "r42", "queue", Value::Delta(1.0));
    // The rows are those of the releases `other`, `r42` and `r41`. A row without a value ends its series.
    assert_eq!(fixture.close_for_table(), [Some(7.0), Some(101.0), None]);
    assert_eq!(fixture.close(), [("queue other".to_owned(), 7.0), ("queue r42".to_owned(), 101.0)].into());
}

#[test]
fn an_expired_gauge_ends_when_the_constant_fields_change_except_in_old_journals() {
    for (revision, rows) in [(Revision::Fifth, vec![Some(101.0), None]), (Revision::Fourth, vec![Some(101.0)])] {
        let mut fixture = Fixture { revision, ..Fixture::expiring(10) };
        fixture.change("queue", 100.0);
        for _ in 0..2 * IDLE_WINDOWS {
            fixture.close();
        }
        assert_eq!(fixture.windows.aggregator.series(), 0, "the series has expired");
        fixture.send_as(INPUT, "r42", "queue", Value::Delta(1.0));
        fixture.restart();
        assert_eq!(fixture.close_for_table(), rows, "{revision:?}");
        assert_eq!(fixture.close(), [("queue r42".to_owned(), 101.0)].into());
    }
}

proptest! {
    /// A step is `(kind, choice, by)`. `kind` selects the action. `choice` selects the number of skipped windows, the
    /// release or the gauge, and `by` is the size of a change.
    #[test]
    fn a_gauge_is_the_sum_of_its_changes_in_one_series(
        steps in prop::collection::vec((0..8, 0..3usize, -3..4i8), 1..60),
        repeats: bool,
    ) {
        let mut fixture = Fixture::new(100, repeats);
        let mut release = "";
        let mut sums = BTreeMap::<&str, f64>::new();
        let final_close = (0, 0, 0);
        for (kind, choice, by) in steps.into_iter().chain([final_close]) {
            match kind {
                0 | 1 => {
                    let sent = fixture.close_and_skip([0, 0, IDLE_WINDOWS][choice]);
                    for (name, sum) in &sums {
                        let rows = sent.iter().filter(|(series, _)| series.starts_with(name));
                        let values = Vec::from_iter(rows.map(|(_, value)| *value));
                        // A gauge has exactly one row, whatever its releases were, unless the gauge has expired.
                        prop_assert!(values == [*sum] || (values.is_empty() && !repeats), "{name}: {sent:?}");
                    }
                }
                2 => fixture.restart(),
                3 => release = ["", "r1", "r2"][choice],
                _ => {
                    let name = ["a", "b", "c"][choice];
                    fixture.send_as(INPUT, release, name, Value::Delta(by.into()));
                    *sums.entry(name).or_default() += f64::from(by);
                }
            }
        }
    }
}
