//! Tests the statsd lines that `Recorder` sends for the counters, gauges and histograms of the `metrics` crate.
//!
//! A line is `name:value|kind`, and then `|#key:value,…` if the metric has labels. The kind is `c` for a counter, `g`
//! for a gauge, `ms` for a timer, and `h` for any other histogram.
use super::*;
use crate::{Captured, Config, Destination};
use metrics::{Label, counter, describe_histogram, gauge, histogram, with_local_recorder};
use std::collections::BTreeMap;
use std::time::Duration;

fn capturing_client(change: impl FnOnce(Config) -> Config) -> (Client, Captured) {
    let (destination, captured) = Destination::capture();
    let config = Config::for_tests().destination(destination.clone()).statsd_destination(destination);
    (Client::new(change(config)).unwrap(), captured)
}

/// The lines that a default recorder sends for the calls in `run`. Each name has the prefix `app.`.
fn lines(run: impl FnOnce()) -> Vec<String> {
    lines_with(|recorder| recorder, run)
}

/// Like [`lines`], with a recorder that `change` has configured.
fn lines_with(change: impl FnOnce(Recorder) -> Recorder, run: impl FnOnce()) -> Vec<String> {
    let (client, captured) = capturing_client(|config| config.statsd_prefix("app"));
    with_local_recorder(&change(Recorder::with_client(client.clone())), run);
    assert!(client.flush());
    captured.statsd_lines()
}

#[test]
fn counters_send_increments_and_the_growth_of_absolute_values() {
    let found = lines(|| {
        counter!("logins").increment(1);
        counter!("logins", "region" => "eu", "zone" => "a").increment(u64::MAX);
        counter!("seen").increment(3);
        counter!("seen").absolute(10);
        counter!("seen").absolute(4);
        counter!("seen").absolute(12);
    });
    let labelled = format!("app.logins:{}|c|#region:eu,zone:a", u64::MAX);
    assert_eq!(found, ["app.logins:1|c", &labelled, "app.seen:3|c", "app.seen:7|c", "app.seen:2|c"]);
}

/// Guarantees: only deltas have a sign. So setting a negative value takes two lines: `0`, and then a negative delta.
#[test]
fn gauges_send_values_and_signed_deltas() {
    let found = lines(|| {
        let gauge = gauge!("g");
        gauge.set(2.5);
        gauge.set(-3);
        gauge.increment(4.0);
        gauge.increment(-4.5);
        gauge.decrement(1);
        gauge.decrement(-1.25);
        gauge.set(0);
    });
    let expected = ["2.5|g", "0|g", "-3|g", "+4|g", "-4.5|g", "-1|g", "+1.25|g", "0|g"];
    assert_eq!(found, expected.map(|value| format!("app.g:{value}")));
}

/// Aggregates lines as a listener does by default. Maps `name tags` to a counter's or gauge's value, or a histogram's
/// sum. A gauge's number with a sign is a delta only if the line has no tags.
fn aggregate(lines: &[String]) -> BTreeMap<String, f64> {
    let mut series = BTreeMap::new();
    for line in lines {
        let (line, tags) = line.split_once("|#").unwrap_or((line, ""));
        let (name, rest) = line.split_once(':').unwrap();
        let (number, kind) = rest.split_once('|').unwrap();
        let value = series.entry(format!("{name} {tags}")).or_insert(0.0);
        let is_added = kind != "g" || (tags.is_empty() && number.starts_with(['+', '-']));
        let number: f64 = number.parse().unwrap();
        if is_added {
            *value += number;
        } else {
            *value = number;
        }
    }
    series
}

/// Makes one of six calls, with up to two labels, as chosen by the bytes of `random`. Applies the same call to `model`,
/// which holds the values that [`aggregate`] must find.
fn random_call(random: u64, model: &mut BTreeMap<String, f64>) {
    let [call, labels, amount, ..] = random.to_be_bytes();
    let labels = &[("pool", "db"), ("url", "http://[::1]:80")][..usize::from(labels % 3)];
    let tags: Vec<String> = labels.iter().map(|(key, value)| format!("{key}:{value}")).collect();
    let labels: Vec<Label> = labels.iter().map(|&(key, value)| Label::new(key, value)).collect();
    let whole = u32::from(amount) + 1;
    // Quarters from -32 to 31.75, whose sums are exact.
    let signed = f64::from(amount) / 4.0 - 32.0;
    // The counter, gauge or histogram that each arm below calls.
    let name = ["c", "c", "g", "g", "g", "h"][usize::from(call % 6)];
    let value = model.entry(format!("{name} {}", tags.join(","))).or_insert(0.0);
    match call % 6 {
        0 => {
            counter!(name, labels).increment(whole.into());
            *value += f64::from(whole);
        }
        1 => {
            counter!(name, labels).absolute((whole * 20).into());
            *value = value.max(f64::from(whole * 20));
        }
        2 => {
            gauge!(name, labels).set(signed);
            *value = signed;
        }
        3 => {
            gauge!(name, labels).increment(signed);
            *value += signed;
        }
        4 => {
            gauge!(name, labels).decrement(signed);
            *value -= signed;
        }
        _ => {
            histogram!(name, labels).record(signed);
            *value += signed * 1_000.0; // seconds are sent as milliseconds
        }
    }
}

#[test]
fn every_kind_equals_a_plain_model_with_and_without_labels() {
    let (client, captured) = capturing_client(|config| config);
    let mut model = BTreeMap::new();
    with_local_recorder(&Recorder::with_client(client.clone()), || {
        for step in 0..500 {
            random_call(table::hash(&step.to_string()), &mut model);
            assert!(client.flush());
            assert_eq!(aggregate(&captured.statsd_lines()), model, "step {step}");
        }
    });
    assert_eq!(model.len(), 9, "each of the three names was used with each of the three sets of labels");
}

#[test]
fn a_labelled_gauge_never_decreases_while_threads_increment_it() {
    let run = || {
        let gauge = gauge!("g", "k" => "v");
        // An invalid delta must not spoil the value that the recorder keeps.
        gauge.increment(f64::NAN);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for _ in 0..2_000 {
                        gauge.increment(1);
                    }
                });
            }
        });
    };
    let found = lines(run);
    let values: Vec<u32> = found.iter().map(|line| line.split([':', '|']).nth(1).unwrap().parse().unwrap()).collect();
    assert!(values.is_sorted());
    assert_eq!(values.last(), Some(&8_000));
}

#[test]
fn deltas_of_an_uncached_labelled_gauge_are_dropped_and_counted() {
    let (client, captured) = capturing_client(|config| config);
    // The cache has room for one gauge. The second gauge can be set, but has no previous value to add to.
    let recorder = Recorder { gauges: Table::new(1), ..Recorder::with_client(client.clone()) };
    with_local_recorder(&recorder, || {
        gauge!("g", "k" => "kept").increment(1);
        gauge!("g", "k" => "other").set(5);
        gauge!("g", "k" => "other").increment(1);
    });
    assert!(client.flush());
    assert_eq!(captured.statsd_lines(), ["g:1|g|#k:kept", "g:5|g|#k:other"]);
    assert_eq!(client.stats().dropped, 1);
}

#[test]
fn histograms_are_timers_in_milliseconds() {
    let run = || {
        histogram!("undescribed").record(Duration::from_micros(1_234));
        histogram!("late").record(2.0);
        describe_histogram!("late", Unit::Microseconds, "described after its first use");
        histogram!("late").record(2.0);
        describe_histogram!("early", Unit::Milliseconds, "");
        histogram!("early").record_many(0.5, 2);
        describe_histogram!("size", Unit::Bytes, "");
        histogram!("size").record(512);
        describe_histogram!("no unit", "");
        histogram!("no unit").record(-0.001);
    };
    let expected = [
        "app.undescribed:1.234|ms",
        "app.late:2000|ms",
        "app.late:0.002|ms",
        "app.early:0.5|ms",
        "app.early:0.5|ms",
        "app.size:512|h",
        // A timer cannot be negative, so a negative time is sent as a histogram value.
        "app.no unit:-1|h",
    ];
    assert_eq!(lines(run), expected);
    let found = lines_with(|recorder| recorder.undescribed(Unit::Count), || histogram!("x").record(7));
    assert_eq!(found, ["app.x:7|h"]);
}

/// Guarantees: statsd's delimiters are replaced in names and labels, and long names and labels are sent whole.
#[test]
fn names_and_labels_are_cleaned() {
    let found = lines(|| {
        counter!("a::b|c:d\ne").increment(1);
        counter!("n", "k:1,2" => "http://x,y|z\n", "k" => "").increment(1);
        counter!("n".repeat(300), "k" => "v".repeat(300)).increment(1);
    });
    let long = format!("app.{}:1|c|#k:{}", "n".repeat(300), "v".repeat(300));
    assert_eq!(found, ["app.a.b_c_d_e:1|c", "app.n:1|c|#k_1_2:http://x_y_z_,k:", &long]);
}

#[test]
fn invalid_and_oversize_values_are_dropped_and_counted() {
    let (client, captured) = capturing_client(|config| config.disabled_timers(["off"]));
    with_local_recorder(&Recorder::with_client(client.clone()), || {
        gauge!("g").set(f64::NAN);
        histogram!("h").record(f64::INFINITY);
        counter!("c", "k" => "v".repeat(2_000)).increment(1);
        histogram!("off").record(1);
        counter!("c").increment(1);
    });
    assert!(client.flush());
    assert_eq!(captured.statsd_lines(), ["c:1|c"]);
    let stats = client.stats();
    assert_eq!((stats.dropped, stats.oversize, stats.statsd_queued), (3, 1, 1));
}

/// Scenario: more series than the recorder caches, each used twice, and then with absolute values.
/// Guarantees: the cache is bounded, and uncached series are still sent; only their absolute values are dropped, and
/// counted.
#[test]
fn the_cache_of_series_is_bounded() {
    let (client, captured) = capturing_client(|config| config.queue_bytes(16 << 20));
    let recorder = Recorder::with_client(client.clone());
    let series = RECORDER_SERIES_MAX as u64 + 1_000;
    with_local_recorder(&recorder, || {
        for _ in 0..2 {
            for n in 0..series {
                counter!("c", "n" => n.to_string()).increment(1);
            }
        }
        assert!(client.flush());
        assert_eq!((captured.statsd_lines().len() as u64, client.stats().dropped), (2 * series, 0));
        captured.clear();
        // Every counter is at 2, so only the odd series grow and have a line to send.
        for n in 0..series {
            counter!("c", "n" => n.to_string()).absolute(2 + n % 2);
        }
    });
    assert!(client.flush());
    let sent = captured.statsd_lines().len() as u64;
    let dropped = client.stats().dropped;
    assert!(dropped >= 1_000, "{dropped}");
    let grown = series / 2;
    assert!(sent <= grown && sent > RECORDER_SERIES_MAX as u64 / 4, "{sent}");
}

/// Guarantees: if the increase of an absolute value cannot be queued, the next absolute value includes it.
#[test]
fn an_absolute_value_includes_dropped_increases() {
    let (client, captured) = capturing_client(|config| config.statsd_datagram_bytes(512).queue_bytes(16_384));
    with_local_recorder(&Recorder::with_client(client.clone()), || {
        captured.stall_during(|| {
            // Fill the queue, so that the next values are dropped.
            let filler = counter!("x".repeat(400));
            while client.stats().dropped == 0 {
                filler.increment(1);
            }
            for n in 1..100 {
                counter!("total").absolute(n);
            }
        });
        assert!(client.flush());
        counter!("total").absolute(100);
    });
    assert!(client.flush());
    let lines = captured.statsd_lines();
    let increase = |line: &String| line.strip_prefix("total:")?.strip_suffix("|c")?.parse::<u64>().ok();
    assert_eq!(lines.iter().filter_map(increase).sum::<u64>(), 100);
}

#[test]
fn calls_do_nothing_with_statsd_off_or_without_a_client() {
    let (client, captured) = capturing_client(|config| config.statsd(false));
    let recorder = Recorder::with_client(client.clone());
    let run = || {
        counter!("c").increment(1);
        counter!("c").absolute(7);
        gauge!("g").set(-1);
        histogram!("h").record(1);
        counter!("c")
    };
    let counter = with_local_recorder(&recorder, run);
    assert!(client.flush());
    assert_eq!((captured.statsd_lines().len(), client.stats().dropped), (0, 0));
    // Neither a handle that outlives its client nor a recorder without a client may panic.
    drop((client, recorder));
    counter.increment(1);
    with_local_recorder(&Recorder::new(), run).increment(1);
}
