//! Tests the conversion of cumulative totals into increases, with examples and against a model of many processes.
//!
//! A *baseline* is a writer's first total if that total counts as no increase. A total is *rebuildable* if a query gets
//! the exact total by adding the increase to the previous row's total. [`Totals::advance`] has the current rules, and
//! [`Totals::increase`] has those of the journal's second revision.
use super::*;
use metlog_formats::otlp::proto::put_bytes;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;

/// The time of receipt, in tests in which no writer is evicted.
const RECEIVED_AT: i64 = 0;
/// A limit on the number of writers that the examples do not reach.
const WRITERS_MAX: usize = 10;
/// The hash of the constant fields, for a row that has none.
const NO_CONSTANTS: u64 = 0;
/// The index in [`Total::numbers`] of a sum's value.
const VALUE: usize = 0;
/// The index in [`Total::numbers`] of a histogram's count.
const COUNT: usize = 0;
/// The index in [`Total::numbers`] of a histogram's sum.
const SUM: usize = 2;

/// A series' identity. In the first revision, the series was identified by the first byte alone.
fn id(bytes: &[u8]) -> SeriesId<'_> {
    SeriesId { bytes, first_revision: &bytes[..1] }
}

/// A point of a cumulative sum, from a writer that started at `start`.
fn sum(start: u64, time: u64, value: f64) -> Total {
    Total { start, time, growing: 1, numbers: vec![value], ..Total::default() }
}

/// A point of an exponential histogram. `buckets` has the index and count of each bucket; all are for positive values.
fn histogram(start: u64, time: u64, sum: f64, scale: i32, buckets: &[(i32, u64)]) -> Total {
    let numbers = vec![buckets.iter().map(|(_, count)| *count as f64).sum(), 0.0, sum];
    let buckets = buckets.iter().map(|(index, count)| ((false, *index), *count)).collect();
    Total { start, time, growing: 2, numbers, scale, buckets }
}

/// The parts of a sum's [`Delta`] that the examples compare.
#[derive(Debug, PartialEq)]
struct Increase {
    since: u64,
    by: f64,
    is_whole: bool,
}

#[test]
fn counts_each_writers_increase_once() {
    let mut totals = Totals::default();
    let mut add = |total| {
        let delta = totals.increase(id(b"s"), total, RECEIVED_AT, WRITERS_MAX);
        delta.map(|delta| Increase { since: delta.since, by: delta.by.numbers[VALUE], is_whole: delta.is_whole })
    };
    assert_eq!(add(sum(5, 10, 3.0)), Ok(Increase { since: 5, by: 3.0, is_whole: true }));
    assert_eq!(add(sum(5, 20, 7.0)), Ok(Increase { since: 10, by: 4.0, is_whole: false }));
    assert_eq!(add(sum(5, 20, 7.0)), Err(NOT_NEWER));
    assert_eq!(add(sum(5, 15, 5.0)), Err(NOT_NEWER));
    // A higher total may have the same time, because the writer's clock may be coarse.
    assert_eq!(add(sum(5, 20, 8.0)), Ok(Increase { since: 20, by: 1.0, is_whole: false }));
    // A second writer starts, and the first writer's last report arrives afterwards.
    assert_eq!(add(sum(31, 40, 2.0)), Ok(Increase { since: 31, by: 2.0, is_whole: true }));
    assert_eq!(add(sum(5, 35, 9.0)), Ok(Increase { since: 20, by: 1.0, is_whole: false }));
    // The second writer's total falls, which is a reset.
    assert_eq!(add(sum(31, 50, 1.0)), Ok(Increase { since: 31, by: 1.0, is_whole: true }));
    // A first total that starts at its own time is a baseline.
    assert_eq!(add(sum(60, 60, 5e6)), Ok(Increase { since: 60, by: 0.0, is_whole: false }));
    assert_eq!(add(sum(60, 70, 5e6 + 7.0)), Ok(Increase { since: 60, by: 7.0, is_whole: false }));
}

/// The scope of a receiver of the Collector.
const RECEIVER: (&str, &str) =
    ("otel.scope.name", "github.com/open-telemetry/opentelemetry-collector-contrib/receiver/redisreceiver");

/// The increase that each point of a relayed sum is counted as. A point is `(start, time, total)`, with times in
/// seconds.
fn increases(points: &[(u64, u64, f64)]) -> Vec<f64> {
    increases_with_tags(&[RECEIVER], points)
}

fn increases_with_tags(tags: &[(&str, &str)], points: &[(u64, u64, f64)]) -> Vec<f64> {
    // An identity has the keys and values of its tags in the protobuf fields 4 and 5.
    let mut identity = Vec::new();
    for (key, value) in tags {
        put_bytes(4, key.as_bytes(), &mut identity);
        put_bytes(5, value.as_bytes(), &mut identity);
    }
    let mut totals = Totals::default();
    let mut increases = Vec::new();
    for &(start, time, value) in points {
        let total = sum(start * 1_000_000_000, time * 1_000_000_000, value);
        let (delta, _) = totals.advance(id(&identity), total, RECEIVED_AT, WRITERS_MAX, NO_CONSTANTS).unwrap();
        increases.push(delta.by.numbers[VALUE]);
    }
    increases
}

/// A collector reports another process's lifetime total, but with its own start time, or with none.
#[test]
fn a_collector_that_restarts_goes_on_with_the_lifetime_total() {
    let two_restarts = [(59, 60, 5e6), (59, 120, 5e6 + 60.0), (179, 180, 5e6 + 120.0), (900, 960, 5e6 + 900.0)];
    assert_eq!(increases(&two_restarts), [5e6, 60.0, 60.0, 780.0]);
    let count_of_rare_event = [(59, 60, 8.0), (59, 120, 8.0), (179, 180, 8.0)];
    assert_eq!(increases(&count_of_rare_event), [8.0, 0.0, 0.0]);
    let no_start_time = [(0, 60, 9e6), (0, 120, 9e6 + 5.0), (0, 180, 3.0)];
    assert_eq!(increases(&no_start_time), [0.0, 5.0, 3.0]);
}

#[test]
fn only_a_series_that_may_be_relayed_goes_on_after_a_new_start_time() {
    let job_that_counts_early = [(1, 61, 500.0), (1, 121, 500.0), (3_601, 3_661, 510.0)];
    let sdk = ("telemetry.sdk.name", "opentelemetry");
    let instance = ("service.instance.id", "db:6379");
    let own_scope = ("otel.scope.name", "mail.receiver");
    for (tags, last_increase) in [
        (&[own_scope][..], 510.0),
        (&[own_scope, sdk], 510.0),
        (&[own_scope, instance, sdk], 510.0),
        (&[("note", "service.instance.id")], 510.0),
        (&[own_scope, instance], 10.0),
        (&[RECEIVER, instance, sdk], 10.0),
        (&[("otel.scope.name", "otelcol/hostmetricsreceiver/cpu")], 10.0),
    ] {
        assert_eq!(increases_with_tags(tags, &job_that_counts_early), [500.0, 0.0, last_increase], "{tags:?}");
    }
}

#[test]
fn a_new_process_counts_in_full_even_if_its_total_is_not_below_the_previous_one() {
    let restart_at_similar_rate = [(1, 61, 60.0), (1, 121, 120.0), (130, 190, 130.0)];
    assert_eq!(increases(&restart_at_similar_rate), [60.0, 60.0, 130.0]);
    let much_busier_after_restart = [(1, 61, 5.0), (1, 121, 10.0), (130, 190, 9e3)];
    assert_eq!(increases(&much_busier_after_restart), [5.0, 5.0, 9e3]);
    let hourly_job = [(1, 3, 5.0), (3_601, 3_603, 7.0), (7_201, 7_203, 7.0)];
    assert_eq!(increases(&hourly_job), [5.0, 7.0, 7.0]);
    let count_of_process_starts = [(1, 61, 1.0), (1, 121, 1.0), (130, 190, 1.0)];
    assert_eq!(increases(&count_of_process_starts), [1.0, 0.0, 1.0]);
    let concurrent_workers = [(1, 61, 5e6), (2, 62, 5e6), (3, 62, 6e6)];
    assert_eq!(increases(&concurrent_workers), [5e6, 5e6, 6e6]);
    let worker_beside_idle_worker = [(1, 61, 1e3), (1, 121, 1e3), (2, 122, 1_001.0)];
    assert_eq!(increases(&worker_beside_idle_worker), [1e3, 0.0, 1_001.0]);
    let job_with_steady_input = [(1, 3, 1e4), (3_601, 3_603, 10_005.0)];
    assert_eq!(increases(&job_with_steady_input), [1e4, 10_005.0]);
    let job_with_one_short_run = [(1, 61, 1.0), (3_601, 3_604, 1.0), (7_201, 7_261, 1.0)];
    assert_eq!(increases(&job_with_one_short_run), [1.0; 3]);
}

#[test]
fn a_total_is_not_rebuildable_from_a_row_with_other_constant_fields() {
    const OTHER_CONSTANTS: u64 = 77;
    let mut totals = Totals::default();
    for (time, constants, expected_increase, expected_rebuildable) in [
        (2, NO_CONSTANTS, 8.0, false),
        (3, NO_CONSTANTS, 0.0, true),
        (4, OTHER_CONSTANTS, 0.0, false),
        (5, OTHER_CONSTANTS, 0.0, true),
        (6, NO_CONSTANTS, 0.0, false),
    ] {
        let total = sum(1, time, 8.0);
        let (delta, is_rebuildable) = totals.advance(id(b"s"), total, RECEIVED_AT, WRITERS_MAX, constants).unwrap();
        assert_eq!(delta.by.numbers[VALUE], expected_increase, "time {time}");
        assert_eq!(is_rebuildable, expected_rebuildable, "time {time}");
    }
}

#[test]
fn a_total_is_rebuildable_only_if_the_previous_row_and_the_increase_give_it_exactly() {
    let mut totals = Totals::default();
    let point = |time: u64, sum: f64| histogram(1, time, sum, 0, &[]);
    totals.increase(id(b"h"), point(2, 0.1), RECEIVED_AT, WRITERS_MAX).unwrap();
    let mut is_rebuildable = |total: Total| {
        let (_, is_rebuildable) = totals.advance(id(b"h"), total, RECEIVED_AT, WRITERS_MAX, NO_CONSTANTS).unwrap();
        is_rebuildable
    };
    assert!(!is_rebuildable(point(3, 0.2)), "the previous row was written under the second revision's rules");
    assert!(is_rebuildable(point(4, 1e18)));
    assert!(!is_rebuildable(point(5, 0.3)), "0.3 is lost to rounding when 1e18 is subtracted");
    assert!(is_rebuildable(point(6, f64::NAN)), "a missing sum needs no rebuilding");
    assert!(is_rebuildable(point(7, f64::NAN)));
    assert!(!is_rebuildable(point(8, 0.5)), "the previous row has no sum");
    assert!(is_rebuildable(point(9, 0.75)));
}

#[test]
fn compares_buckets_across_scales() {
    let mut totals = Totals::default();
    let mut add = |time, scale, buckets| {
        totals.increase(id(b"h"), histogram(0, time, 1.0, scale, buckets), RECEIVED_AT, WRITERS_MAX).unwrap()
    };
    add(1, 0, &[]);
    let first = add(2, 2, &[(-4, 2), (-3, 1), (5, 4)]);
    assert_eq!((first.is_whole, first.by.scale), (false, 2), "the scale of an empty histogram means nothing");
    // At the scale 1, the previous buckets are `(-2, 3)` and `(2, 4)`.
    let coarser = add(3, 1, &[(-2, 5), (2, 4), (9, 1)]).by;
    assert_eq!((coarser.numbers[COUNT], coarser.buckets), (3.0, vec![((false, -2), 2), ((false, 9), 1)]));
    assert!(add(4, 1, &[(9, 11)]).is_whole, "a bucket's count fell, which is a reset");
}

#[test]
fn evicts_idle_writers_only_at_the_limit() {
    let writers_max = 2;
    let mut totals = Totals::default();
    // The total of a new writer counts as a whole, and that of a known writer does not.
    let mut is_new_writer = |series: &[u8], time, received_at| {
        totals.increase(id(series), sum(0, time, 1.0), received_at, writers_max).map(|delta| delta.is_whole)
    };
    assert_eq!(is_new_writer(b"a", 1, 0), Ok(true));
    assert_eq!(is_new_writer(b"b", 1, IDLE_MICROS), Ok(true));
    assert_eq!(is_new_writer(b"c", 1, IDLE_MICROS - 1), Err("too_many_series"));
    assert_eq!(is_new_writer(b"c", 1, IDLE_MICROS), Ok(true), "the idle writer `a` is evicted");
    assert_eq!(is_new_writer(b"b", 2, 9 * IDLE_MICROS), Ok(false), "`b` is kept, because no room is needed");
}

#[test]
fn continues_a_total_of_the_first_revision() {
    let mut totals = Totals::default();
    totals.first_revision_increase(b"s", sum(5, 10, 100.0), RECEIVED_AT, WRITERS_MAX).unwrap();
    assert_eq!(totals.first_revision_increase(b"s", sum(4, 10, 1.0), RECEIVED_AT, WRITERS_MAX), Err(NOT_NEWER));
    let mut add = |total| totals.increase(id(b"s with scope"), total, RECEIVED_AT, WRITERS_MAX).unwrap();
    assert_eq!(add(sum(6, 20, 3.0)).by.numbers[VALUE], 3.0, "a writer with another start time counts in full");
    assert_eq!(add(sum(5, 20, 110.0)).by.numbers[VALUE], 10.0, "the writer with the same start time continues");
    assert_eq!(add(sum(5, 30, 115.0)).by.numbers[VALUE], 5.0);
}

/// The scale at which a simulated histogram begins. A simulated sample is the index of its bucket at this scale.
const FINEST_SCALE: i32 = 3;

/// The samples of three histogram series.
#[derive(Debug, Default, PartialEq)]
struct Recorded {
    /// The number of samples, by series and by the index of the bucket at scale 0.
    buckets: BTreeMap<(u8, i32), u64>,
    /// The number of samples, by series.
    counts: [f64; 3],
    /// The sum of the samples, by series.
    sums: [f64; 3],
}

/// The total that a process reports for all its `samples` so far.
fn report(start: u64, time: u64, sum: f64, scale: i32, samples: &[i32]) -> Total {
    let mut buckets = BTreeMap::<i32, u64>::new();
    for sample in samples {
        *buckets.entry(sample >> (FINEST_SCALE - scale)).or_default() += 1;
    }
    histogram(start, time, sum, scale, &buckets.into_iter().collect::<Vec<_>>())
}

/// Simulates a process, and adds its samples to `model`. Returns the process's baseline, if any, and its other reports.
fn simulate_writer(rng: &mut StdRng, series: u8, start: u64, model: &mut Recorded) -> (Option<Total>, Vec<Total>) {
    let mut samples = Vec::new();
    let mut scale = FINEST_SCALE;
    let mut sum = 0.0;
    let mut baseline = None;
    if rng.random_bool(0.3) {
        // A baseline's samples must not be counted, so the model does not get them.
        samples = vec![7; 50];
        sum = 350.0;
        baseline = Some(report(start, start, sum, scale, &samples));
    }
    let mut reports = Vec::new();
    let last = rng.random_range(1..8);
    for nth in 1..=last {
        for _ in 0..rng.random_range(0..5) {
            let sample = rng.random_range(-40..40);
            samples.push(sample);
            sum += f64::from(sample);
            *model.buckets.entry((series, sample >> FINEST_SCALE)).or_default() += 1;
            model.counts[usize::from(series)] += 1.0;
            model.sums[usize::from(series)] += f64::from(sample);
        }
        if scale > 0 && rng.random_bool(0.3) {
            scale -= 1;
        }
        // Any report but the last may lack its sum or be lost, and any may be sent twice.
        let reported_sum = if nth < last && rng.random_bool(0.2) { f64::NAN } else { sum };
        let copies_min: usize = if nth == last { 1 } else { 0 };
        let copies = rng.random_range(copies_min..3);
        reports.extend(std::iter::repeat_n(report(start, start + 10 * nth, reported_sum, scale, &samples), copies));
    }
    (baseline, reports)
}

#[test]
fn increases_add_up_to_what_all_writers_recorded() {
    let writers_max = 100;
    for seed in 0..300 {
        let is_in_time_order = seed % 2 == 0;
        let is_second_revision = seed % 4 < 2;
        let mut rng = StdRng::seed_from_u64(seed);
        let mut model = Recorded::default();
        let mut baselines = Vec::new();
        let mut reports = Vec::new();
        // The start times are close, so that the writers of a series overlap. All series have the same start times.
        for series in 0..3 {
            for start in [7, 14, 21, 28, 35] {
                let (baseline, writer_reports) = simulate_writer(&mut rng, series, start, &mut model);
                baselines.extend(baseline.map(|total| (series, total)));
                reports.extend(writer_reports.into_iter().map(|total| (series, total)));
            }
        }
        reports.shuffle(&mut rng);
        if is_in_time_order {
            reports.sort_by_key(|(_, total)| total.time);
        }
        let mut totals = Totals::default();
        let mut counted = Recorded::default();
        for (series, total) in baselines.into_iter().chain(reports) {
            // Now and then the totals are saved and restored.
            if rng.random_bool(0.05) {
                totals = postcard::from_bytes(&postcard::to_vec(&totals).unwrap()).unwrap();
            }
            let outcome = if is_second_revision {
                totals.increase(id(&[series]), total, RECEIVED_AT, writers_max)
            } else {
                totals.advance(id(&[series]), total, RECEIVED_AT, writers_max, NO_CONSTANTS).map(|(delta, _)| delta)
            };
            let increase = match outcome {
                Ok(delta) => delta.by,
                Err(reason) => {
                    assert_eq!(reason, NOT_NEWER, "seed {seed}");
                    continue;
                }
            };
            counted.counts[usize::from(series)] += increase.numbers[COUNT];
            if !increase.numbers[SUM].is_nan() {
                counted.sums[usize::from(series)] += increase.numbers[SUM];
            }
            for ((_, index), count) in increase.buckets {
                *counted.buckets.entry((series, index >> increase.scale)).or_default() += count;
            }
        }
        assert_eq!(counted, model, "seed {seed}");
    }
}
