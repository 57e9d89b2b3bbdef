//! Tests a statsd timer's statistics and sketch, against known results and against plain lists of samples.
use super::*;
use crate::aggregate::{State, Windows};
use crate::config::WindowConfig;
use crate::journal::state_file::{self, StateAt};
use metlog_formats::statsd::{Annotation, Lines, Reason, Sample, parse};
use metlog_model::sent::sketch::{Bins, weighted_sum};
use metlog_model::window::MetricData;
use proptest::prelude::*;
use std::time::Duration;

/// A timer with these values, each at the rate 1.
fn samples(values: &[f64]) -> Samples {
    let mut samples = Samples::default();
    for value in values {
        samples.add(*value, 1.0);
    }
    samples
}

/// True if two numbers are equal but for rounding.
fn near(a: f64, b: f64) -> bool {
    (a - b).abs() <= 1e-9 * a.abs().max(b.abs()).max(1.0)
}

/// Golden test: the results Etsy's statsd gives for its own well-known example.
#[test]
fn statistics_equal_those_of_etsys_statsd() {
    let timer = samples(&[450., 120., 553., 994., 334., 844., 675., 496.])
        .statistics(&[90.0, -25.0], Revision::default())
        .unwrap();
    assert_eq!((timer.count, timer.sum, timer.sum_squares), (8.0, 4466.0, 3_036_278.0));
    assert_eq!((timer.lower, timer.upper, timer.mean, timer.median), (120.0, 994.0, 558.25, 524.5));
    assert!(near(timer.std, 260.560_333_704_115_46));
    let lowest_90 = &timer.percentiles[0];
    assert_eq!(
        (lowest_90.count, lowest_90.mean, lowest_90.bound, lowest_90.sum, lowest_90.sum_squares),
        (7, 496., 844., 3472., 2_048_242.)
    );
    let highest_25 = &timer.percentiles[1];
    assert_eq!((highest_25.count, highest_25.bound, highest_25.sum), (2, 844.0, 1838.0));
}

proptest! {
    /// Compares with the naive approach: sort the list, slice it, sum it.
    #[test]
    fn statistics_equal_those_of_a_sorted_list(
        values in prop::collection::vec(-50i32..50, 1..3_000),
        percent in prop::sample::select(vec![0.01, 50.0, 90.0, 99.9, 100.0, -10.0, -100.0]),
    ) {
        let mut list: Vec<f64> = values.iter().map(|v| f64::from(*v) / 2.0).collect();
        let timer = samples(&list).statistics(&[percent], Revision::default()).unwrap();
        list.sort_by(f64::total_cmp);
        let n = list.len();
        prop_assert!(near(timer.sum, list.iter().sum()));
        prop_assert_eq!(timer.upper, list[n - 1]);
        prop_assert_eq!(timer.median, if n % 2 == 1 { list[n / 2] } else { (list[n / 2 - 1] + list[n / 2]) / 2.0 });
        // The number of samples within the percentile. A negative percentile takes the highest samples.
        let count = if n == 1 { 1 } else { ((percent.abs() / 100.0 * n as f64) + 0.5).floor() as usize };
        match timer.percentiles.first() {
            None => prop_assert_eq!(count, 0),
            Some(found) => {
                let part = if percent > 0.0 { &list[..count] } else { &list[n - count..] };
                prop_assert_eq!(found.count, count as u64);
                prop_assert_eq!(found.bound, if percent > 0.0 { part[count - 1] } else { part[0] });
                prop_assert!(near(found.sum, part.iter().sum()));
                prop_assert!(near(found.sum_squares, part.iter().map(|v| v * v).sum()));
            }
        }
    }
}

#[test]
fn a_sketch_weighs_samples_by_their_rate() {
    let mut samples = Samples::default();
    samples.add(10.0, 0.1);
    samples.add(20.0, 0.1);
    let timer = samples.statistics(&[], Revision::default()).unwrap();
    assert_eq!(timer.count, 20.0);
    let sketch = DDSketch::from_java_bytes(&timer.sketch).unwrap();
    assert_eq!(sketch.count(), 20);
    assert!((sketch.quantile(0.99).unwrap().unwrap() / 20.0 - 1.0).abs() < 0.02);
}

/// The weighted sum that PromQL reads from the row of these values and rates.
fn sum_from_row(sent: &[(f64, f64)]) -> f64 {
    let mut samples = Samples::default();
    for (value, rate) in sent {
        samples.add(*value, *rate);
    }
    let timer = samples.statistics(&[], Revision::default()).unwrap();
    weighted_sum(timer.sum, timer.count, timer.samples as f64, Some(&timer.sketch))
}

#[test]
fn a_sum_follows_each_sample_rate() {
    // Ten samples at the rate 0.01 stand for 1,000 events.
    let sent = [vec![(5.0, 0.01); 10], vec![(900.0, 1.0); 20]].concat();
    assert!(near(sum_from_row(&sent), 1_000.0 * 5.0 + 20.0 * 900.0));
}

proptest! {
    #[test]
    fn a_sum_with_one_rate_is_exact(values in prop::collection::vec(-50i32..900, 1..40), percent in 1u8..=100) {
        let rate = f64::from(percent) / 100.0;
        let sent: Vec<(f64, f64)> = values.iter().map(|value| (f64::from(*value), rate)).collect();
        prop_assert!(near(sum_from_row(&sent), f64::from(values.iter().sum::<i32>()) / rate));
    }
}

fn new_windows(state: State) -> Windows {
    let config = WindowConfig {
        flush_interval: Duration::from_secs(10),
        percentiles: vec![90.0],
        idle_after: Duration::from_secs(60),
        series_max: 10,
        tags_max: 4,
        memory_bytes: None,
    };
    Windows::new(config, "host".into(), state, 0)
}

/// Passes parsed lines to the aggregator, and panics if a line is invalid or refused.
struct Intake<'a>(&'a mut Windows);

impl Lines for Intake<'_> {
    fn sample(&mut self, sample: Sample<'_>) {
        self.0.aggregator.add(&sample).unwrap();
    }

    fn message(&mut self, _: &Annotation<'_>) {}

    fn bad(&mut self, line: &[u8], reason: Reason) {
        panic!("{reason:?}: {}", String::from_utf8_lossy(line));
    }
}

fn add_lines(windows: &mut Windows, lines: &str) {
    parse(lines.as_bytes(), &mut Intake(windows));
}

/// Closes the first window, and returns its single timer.
fn only_timer(mut windows: Windows) -> Timer {
    match windows.close(10_000_000).unwrap().rows.remove(0).data {
        MetricData::Timer(Some(timer)) => *timer,
        other => panic!("{other:?}"),
    }
}

fn timer_from_lines(lines: &str) -> Timer {
    let mut windows = new_windows(State::default());
    add_lines(&mut windows, lines);
    only_timer(windows)
}

/// The value and count of each of a sketch's bins, ascending.
fn bins(timer: &Timer) -> Vec<(f64, f64)> {
    let mut bins = Bins::default();
    bins.read(&timer.sketch).unwrap();
    bins.bins
}

/// The count of each of a sketch's bins, in ascending order of value.
fn counts(timer: &Timer) -> Vec<f64> {
    bins(timer).iter().map(|(_, count)| *count).collect()
}

#[test]
fn sampled_quick_calls_outweigh_unsampled_slow_ones() {
    let quick = "query:5|ms|@0.01\n".repeat(10);
    let slow = "query:900|ms\n".repeat(20);
    for lines in [format!("{quick}{slow}"), format!("{slow}{quick}")] {
        let timer = timer_from_lines(&lines);
        assert_eq!(counts(&timer), [1_000.0, 20.0]);
        let median = DDSketch::from_java_bytes(&timer.sketch).unwrap().quantile(0.5).unwrap().unwrap();
        assert!((median / 5.0 - 1.0).abs() < 0.02, "{median}");
        assert_eq!((timer.count, timer.samples, timer.median), (1_020.0, 30, 5.0));
        assert_eq!(timer.percentiles[0].bound, 5.0);
        assert!(near(timer.mean, 23_000.0 / 1_020.0) && near(timer.sum / 30.0, timer.mean));
    }
}

#[test]
fn an_earlier_journal_gives_the_unweighted_statistics_that_it_gave() {
    let mut windows = new_windows(State::default());
    windows.closer.revision = Revision::Fifth;
    add_lines(&mut windows, "t:5|ms|@0.01\nt:900|ms\nt:901|ms");
    let timer = only_timer(windows);
    assert_eq!((timer.count, timer.sum, timer.mean, timer.median), (102.0, 1_806.0, 602.0, 900.0));
}

proptest! {
    /// A sample at the rate 1/n counts like n samples that were all sent.
    #[test]
    fn mixed_rates_give_the_statistics_of_all_calls(
        sent in prop::collection::vec((-50..900_i32, prop::sample::select(vec![1_usize, 2, 10, 100])), 0..40),
        percent in prop::sample::select(vec![1.0, 50.0, 90.0, 99.9, 100.0, -10.0]),
    ) {
        let mut sampled = Samples::default();
        let mut all = Vec::new();
        for (value, calls) in [(3, 1), (40, 100)].into_iter().chain(sent) {
            sampled.add(f64::from(value), 1.0 / calls as f64);
            all.extend(vec![f64::from(value); calls]);
        }
        let found = sampled.statistics(&[percent], Revision::default()).unwrap();
        let expected = samples(&all).statistics(&[percent], Revision::default()).unwrap();
        let statistics = |timer: &Timer| {
            let part = &timer.percentiles[0];
            let squares = timer.sum_squares / timer.samples as f64;
            [timer.count, timer.mean, timer.median, timer.std, squares, part.bound, part.mean, part.sum / part.count as f64]
        };
        for (found, expected) in statistics(&found).into_iter().zip(statistics(&expected)) {
            prop_assert!(near(found, expected), "{found}, expected {expected}");
        }
    }

    #[test]
    fn one_rate_changes_only_the_count_and_the_sketch(
        portions in prop::collection::vec((any_portion(), any::<bool>()), 1..4),
        rate in 0.001..1.0,
    ) {
        let timer = timer_from_portions(&portions, |value, _| format!("t:{value}|h|@{rate}"));
        let unsampled = timer_from_portions(&portions, |value, _| format!("t:{value}|h"));
        prop_assert_eq!(Timer { count: unsampled.count, sketch: unsampled.sketch.clone(), ..timer }, unsampled);
    }
}

#[test]
fn extreme_rates_neither_overflow_nor_lose_a_sample() {
    // A sample's weight is at least 1, and at most 1e9.
    let timer = timer_from_lines("t:1|ms|@1e-320\nt:1|ms|@1e-300\nt:10|ms|@4\nt:100|ms");
    assert_eq!(counts(&timer), [2e9, 1.0, 1.0]);
    assert_eq!(counts(&timer_from_lines("t:1|ms|@4\nt:10|ms|@4")), [1.0, 1.0]);
    // 0 and -0 share a bin.
    assert_eq!(counts(&timer_from_lines("t:0|h\nt:-0|h|@0.1\nt:0|h|@0.5")), [13.0]);
}

/// The memory that 3,000 distinct samples take, if they alternate between two rates.
fn bytes_with_rates(rates: [f64; 2]) -> usize {
    let mut samples = Samples::default();
    let mut bytes = 0;
    for n in 0..3_000_usize {
        bytes += samples.add(n as f64, rates[n % 2]);
    }
    bytes
}

#[test]
fn only_mixed_rates_take_more_memory() {
    assert!(size_of::<Samples>() <= 64);
    assert_eq!(bytes_with_rates([0.1, 0.1]), bytes_with_rates([1.0, 1.0]));
    assert!(bytes_with_rates([0.1, 1.0]) > bytes_with_rates([1.0, 1.0]));
}

/// Scenario: a state file of a release that saved only the total weight of a timer.
/// Guarantees: the samples in the file share that weight equally, and later samples have their own.
#[test]
fn a_state_without_weights_keeps_its_total() {
    // The saved fields of `Samples`: the pending sample 5, a run of two samples of 7, and the total weight.
    let released = postcard::to_vec(&(vec![5.0_f64], vec![(7.0_f64, 2_u64)], 30.0_f64)).unwrap();
    let timer = postcard::from_bytes::<Samples>(&released).unwrap().statistics(&[], Revision::default()).unwrap();
    assert_eq!((timer.count, timer.samples, timer.sum), (30.0, 3, 19.0));

    let mut before = new_windows(State::default());
    add_lines(&mut before, "t:1|ms|@0.1\nt:10|ms|@0.5");
    let mut state = before.state();
    state.set_timer_weights(Default::default());
    let file = state_file::encode(&StateAt { aggregate: state, ..StateAt::default() }).unwrap();
    let mut after = new_windows(state_file::decode(&file).unwrap().aggregate);
    add_lines(&mut after, "t:100|ms\nt:1|ms|@0.01");
    // The two saved samples share the weight 10 + 2. The bins are those of the values 1, 10 and 100.
    assert_eq!(counts(&only_timer(after)), [106.0, 6.0, 1.0]);
}

/// A line's value and rate. The values are 0 and signed powers of 1.1, so that each has its own bin.
fn any_sample() -> impl Strategy<Value = (f64, f64)> {
    let value = (-40..40_i32).prop_map(|n| f64::from(n.signum()) * 1.1_f64.powi(n.abs()));
    (value, prop_oneof![prop::sample::select(vec![1.0, 0.7, 0.4, 0.1, 0.003]), 0.001..1.0])
}

/// The samples of one portion of a window. Some portions have a single rate, and some are long enough to be sorted
/// early.
fn any_portion() -> impl Strategy<Value = Vec<(f64, f64)>> {
    let samples =
        prop_oneof![9 => prop::collection::vec(any_sample(), 1..30), 1 => prop::collection::vec(any_sample(), 1_100)];
    let common_rate = prop::option::of(prop::sample::select(vec![1.0, 0.4, 0.1]));
    (samples, common_rate).prop_map(|(samples, common_rate)| {
        samples.into_iter().map(|(value, rate)| (value, common_rate.unwrap_or(rate))).collect()
    })
}

/// Sends the portions of one window, and returns the window's timer. The window is cut after each portion. If the
/// portion's flag is set, the aggregator then restarts from a state file. `line` formats a value and a rate as a statsd
/// line.
fn timer_from_portions(portions: &[(Vec<(f64, f64)>, bool)], line: impl Fn(f64, f64) -> String) -> Timer {
    let mut open = new_windows(State::default());
    for (samples, restarts) in portions {
        for (value, rate) in samples {
            add_lines(&mut open, &line(*value, *rate));
        }
        let state = StateAt { aggregate: open.state(), ..StateAt::default() };
        if *restarts {
            open = new_windows(state_file::decode(&state_file::encode(&state).unwrap()).unwrap().aggregate);
        }
    }
    only_timer(open)
}

proptest! {
    #[test]
    fn a_sketch_equals_a_weighted_list_across_cuts_and_restarts(
        portions in prop::collection::vec((any_portion(), any::<bool>()), 1..5),
        (kind, suffix) in prop::sample::select(vec![("ms", ""), ("h", ""), ("d", "|#a:b"), ("ms", "|T1700000000")]),
    ) {
        // The type `ms` allows no negative values.
        let sent = |value: f64| if kind == "ms" { value.abs() } else { value };
        let timer = timer_from_portions(&portions, |value, rate| format!("t:{}|{kind}|@{rate}{suffix}", sent(value)));
        let all = portions.iter().flat_map(|(samples, _)| samples);
        // Each value with its weight, sorted. A run is the samples that have the same value.
        let mut list: Vec<(f64, f64)> = all.map(|(value, rate)| (sent(*value), 1.0 / rate)).collect();
        list.sort_by(|a, b| a.0.total_cmp(&b.0));
        let runs: Vec<_> = list.chunk_by(|a, b| a.0 == b.0).collect();
        let bins = bins(&timer);
        prop_assert_eq!(bins.len(), runs.len());
        // The sketch counts in whole numbers, so the weight up to each bin may be off by a half.
        let mut expected = 0.0;
        let mut found = 0.0;
        for (run, (value, count)) in runs.iter().zip(bins) {
            let (exact, _) = run[0];
            prop_assert!((value - exact).abs() <= 0.0101 * exact.abs(), "{value} for {exact}");
            expected += run.iter().map(|(_, weight)| weight).sum::<f64>();
            found += count;
            prop_assert!((found - expected).abs() <= 0.500_001, "{found} up to {value}, expected {expected}");
        }
        prop_assert!(near(timer.count, expected));
        let weighted: f64 = list.iter().map(|(value, weight)| value * weight).sum();
        prop_assert!(near(timer.mean, weighted / expected));
    }
}
