//! Tests the client's statsd calls: the lines that they send, and the outcomes that they return.
//!
//! A line is `name:value|kind`, optionally followed by `|@rate` and `|#key:value,…`. The kind is `c` for a counter, `g`
//! for a gauge, `ms` for a timer, `s` for a set and `d` for a distribution. `cadence` is a statsd crate whose client
//! can write to the same queue.
use crate::{Captured, Client, Config, Destination, ExactDuration, Outcome};
use serde_json::Value as Json;
use std::time::Duration;

fn capturing_client(change: impl FnOnce(Config) -> Config) -> (Client, Captured) {
    let (destination, captured) = Destination::capture();
    let config = Config::for_tests().destination(destination.clone()).statsd_destination(destination);
    (Client::new(change(config)).unwrap(), captured)
}

#[test]
fn each_call_sends_its_statsd_line() {
    let (client, captured) = capturing_client(|config| config.statsd_prefix("sync"));
    client.incr("logins");
    client.count("bytes", -7);
    client.count("bytes", 2.5);
    client.gauge("queue", 3_usize);
    client.gauge("queue", -3);
    client.gauge("load", 0.25);
    client.gauge_delta("queue", 4);
    client.gauge_delta("queue", -4.5);
    client.timing("took", Duration::from_micros(1_234));
    client.timing("took", Duration::from_secs(2));
    client.set("users", "ann|bob");
    client.set("users", 25);
    assert!(client.flush());
    let expected = [
        "sync.logins:1|c",
        "sync.bytes:-7|c",
        "sync.bytes:2.5|c",
        "sync.queue:3|g",
        // A number with a sign is a delta, so setting a gauge to -3 takes two lines.
        "sync.queue:0|g",
        "sync.queue:-3|g",
        "sync.load:0.25|g",
        "sync.queue:+4|g",
        "sync.queue:-4.5|g",
        "sync.took:1.234|ms",
        "sync.took:2000|ms",
        "sync.users:ann_bob|s",
        "sync.users:25|s",
    ];
    assert_eq!(captured.statsd_lines(), expected);
    assert_eq!(client.stats().statsd_queued, 12, "a negative gauge is one value");
}

#[test]
fn calls_through_cadence_share_the_queue() {
    let (client, captured) = capturing_client(|config| config.statsd_prefix("sync."));
    use cadence::prelude::*;
    let cadence = client.statsd().unwrap();
    cadence.incr("logins").unwrap();
    cadence.distribution_with_tags("took", 4).with_tag("host", "a").send();
    assert!(cadence.incr(&"x".repeat(2_000)).is_err(), "a line larger than a datagram");
    cadence.flush().unwrap();
    assert_eq!(captured.statsd_lines(), ["sync.logins:1|c", "sync.took:4|d|#host:a"]);
    assert_eq!((client.stats().statsd_queued, client.stats().oversize), (2, 1));
}

#[test]
fn calls_report_oversize_invalid_and_sampled_out_values() {
    let (client, captured) = capturing_client(|config| config);
    assert_eq!(client.incr(&"x".repeat(2_000)), Outcome::Oversize);
    assert_eq!(client.gauge("g", f64::NAN), Outcome::Dropped);
    assert_eq!(client.gauge_delta("g", f64::INFINITY), Outcome::Dropped);
    assert_eq!(client.count("c", f64::NEG_INFINITY), Outcome::Dropped);
    assert_eq!(client.incr_with_rate("c", 0.0), Outcome::SampledOut);
    assert_eq!(client.count_with_rate("c", 3, 1.0), Outcome::Queued);
    assert!(client.flush());
    assert_eq!(captured.statsd_lines(), ["c:3|c"]);
    let stats = client.stats();
    assert_eq!((stats.dropped, stats.oversize, stats.statsd_queued), (4, 1, 1));
}

/// Guarantees: sampling is decided anew for each call, and each line that is sent carries the rate.
#[test]
fn calls_with_a_rate_are_sampled() {
    let (client, captured) = capturing_client(|config| config);
    let outcomes: Vec<Outcome> = (0..10_000).map(|_| client.incr_with_rate("c", 0.5)).collect();
    let queued = outcomes.iter().filter(|&&outcome| outcome == Outcome::Queued).count();
    assert!(outcomes.iter().all(|outcome| matches!(outcome, Outcome::Queued | Outcome::SampledOut)));
    assert!((4_500..5_500).contains(&queued), "{queued} is ten or more standard deviations from 5,000");
    assert!(client.flush());
    let lines = captured.statsd_lines();
    assert!(lines.len() == queued && lines.iter().all(|line| line == "c:1|c|@0.5"));
    let timed = client.timing_with_rate("t", Duration::ZERO, 0.0);
    let gauged = client.gauge_with_rate("g", 1, 0.0);
    let timer = client.timer_with_rate("t", 0.0);
    assert_eq!(
        (timed, gauged, timer.elapsed(), timer.stop()),
        (Outcome::SampledOut, Outcome::SampledOut, None, Outcome::SampledOut)
    );
    assert_eq!(client.set_with_rate("s", 1, 0.0), Outcome::SampledOut);
}

#[test]
fn timers_are_sent_unless_cancelled_or_disabled() {
    let (client, captured) = capturing_client(|config| config.disabled_timers(["off"]));
    drop(client.timer("dropped"));
    assert_eq!(client.timer("stopped").stop(), Outcome::Queued);
    client.timer("cancelled").cancel();
    assert_eq!(client.timer("off").stop(), Outcome::Off);
    assert_eq!(client.timing("off", Duration::ZERO), Outcome::Off);
    assert_eq!(client.time("closure", || 42), 42);
    let timer = client.timer("running");
    let elapsed = timer.elapsed().unwrap();
    assert!(timer.elapsed().unwrap() >= elapsed);
    drop(timer);
    assert!(client.flush());
    let names: Vec<_> = captured.statsd_lines().iter().map(|line| line.split_once(':').unwrap().0.to_owned()).collect();
    assert_eq!(names, ["dropped", "stopped", "closure", "running"]);
    assert!(captured.statsd_lines().iter().all(|line| line.ends_with("|ms")));
}

#[test]
fn an_asterisk_disables_all_timers_but_no_counters() {
    let (client, captured) = capturing_client(|config| config.disabled_timers(["*"]));
    assert_eq!((client.timer("any").stop(), client.incr("counter")), (Outcome::Off, Outcome::Queued));
    assert!(client.flush());
    assert_eq!(captured.statsd_lines(), ["counter:1|c"]);
}

/// Guarantees: with `statsd = false`, every statsd call returns `Off` and sends nothing. Messages are still sent.
#[test]
fn with_statsd_off_no_line_is_sent() {
    let (client, captured) = capturing_client(|config| config.statsd(false));
    let outcomes = [
        client.incr("a"),
        client.count_with_rate("a", 1, 0.5),
        client.gauge("a", 1),
        client.gauge("a", f64::NAN),
        client.gauge_delta("a", 1),
        client.timing("a", Duration::ZERO),
        client.set("a", 1),
        client.timer("a").stop(),
        client.with_tags([("k", "v")]).incr("a"),
        client.with_tags([("k", "v")]).timer("a").stop(),
    ];
    assert_eq!(outcomes, [Outcome::Off; 10]);
    assert!(client.statsd().is_none());
    client.send(["a"], "messages still leave");
    assert!(client.flush());
    assert_eq!((captured.statsd_lines().len(), captured.messages().len()), (0, 1));
    assert_eq!(client.stats().dropped, 0);
}

/// Makes the call that a test vector describes, such as `{"call": "count", "name": "n", "value": 42}`. A vector may
/// also have `tags` and a `rate`. The value of a `timing` is in milliseconds.
fn call_vector(client: &Client, vector: &Json) -> Outcome {
    let name = vector["name"].as_str().unwrap();
    let value = &vector["value"];
    let number = || value.as_f64().unwrap();
    let duration = || Duration::from_micros((number() * 1_000.0).round() as u64);
    let text = |value: &Json| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let tagged = vector["tags"].as_array().map(|tags| {
        let pairs = tags.iter().map(|pair| (text(&pair[0]), text(&pair[1])));
        client.with_tags(pairs).rate(vector["rate"].as_f64().unwrap_or(1.0))
    });
    match (vector["call"].as_str().unwrap(), tagged) {
        ("incr", None) => client.incr(name),
        ("incr", Some(tagged)) => tagged.incr(name),
        ("count", None) if value.is_i64() => client.count(name, value.as_i64().unwrap()),
        ("count", None) => client.count(name, number()),
        ("count", Some(tagged)) => tagged.count(name, number()),
        ("gauge", None) => client.gauge(name, number()),
        ("gauge", Some(tagged)) => tagged.gauge(name, number()),
        ("gauge_delta", None) => client.gauge_delta(name, number()),
        ("timing", None) => client.timing(name, duration()),
        ("timing", Some(tagged)) => tagged.timing(name, duration()),
        ("set", None) => client.set(name, text(value)),
        ("set", Some(tagged)) => tagged.set(name, text(value)),
        _ => panic!("unknown call: {vector}"),
    }
}

/// Guarantees: each call sends the `line` of its test vector. The clients in all languages share these vectors.
#[test]
fn lines_match_the_shared_vectors() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../schemas/examples/client.statsd.json");
    let vectors: Vec<Json> = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    let (client, captured) = capturing_client(|config| config);
    for vector in &vectors {
        assert_eq!(call_vector(&client, vector), Outcome::Queued, "{vector}");
        assert!(client.flush());
        assert_eq!(captured.statsd_lines().join("\n"), vector["line"].as_str().unwrap());
        captured.clear();
    }
}

#[test]
fn tagged_timers_outlive_their_tags_and_can_be_disabled() {
    let (client, captured) = capturing_client(|config| config.statsd_prefix("shop").disabled_timers(["off"]));
    let long = "v".repeat(300);
    let timer = client.with_tags([("long", long.clone())]).timer("guard");
    assert_eq!(timer.stop(), Outcome::Queued);
    let tagged = client.with_tags([("a", 1)]);
    assert_eq!(tagged.time("closure", || 42), 42);
    assert_eq!([tagged.timer("off").stop(), tagged.timing("off", Duration::ZERO)], [Outcome::Off; 2]);
    assert_eq!(tagged.rate(0.0).timer("never").stop(), Outcome::SampledOut);
    assert_eq!(client.with_tags([("a", "v".repeat(2_000))]).incr("huge"), Outcome::Oversize);
    assert!(client.flush());
    let [guard, closure] = captured.statsd_lines().try_into().unwrap();
    assert!(guard.starts_with("shop.guard:") && guard.ends_with(&format!("|ms|#long:{long}")), "{guard}");
    assert!(closure.starts_with("shop.closure:") && closure.ends_with("|ms|#a:1"), "{closure}");
}

#[test]
fn tags_made_before_init_use_the_later_client() {
    let _global_client_lock = crate::global::TEST_TURN.lock();
    let tagged = crate::with_tags([("region", "eu")]);
    assert_eq!(tagged.incr("early"), Outcome::Off);
    let (destination, captured) = Destination::capture();
    let config = Config::for_tests().destination(Destination::noop()).statsd_destination(destination);
    let guard = crate::init(config).unwrap();
    assert_eq!(tagged.incr("orders"), Outcome::Queued);
    drop(guard);
    assert_eq!(captured.statsd_lines(), ["orders:1|c|#region:eu"]);
}

#[test]
fn cadence_keeps_the_fractions_of_an_exact_duration() {
    use cadence::prelude::*;
    let (client, captured) = capturing_client(|config| config);
    let took = ExactDuration(Duration::from_micros(250));
    client.statsd().unwrap().time_with_tags("query", took).with_tag("table", "users").send();
    assert!(client.flush());
    assert_eq!(captured.statsd_lines(), ["query:0.25|ms|#table:users"]);
}
