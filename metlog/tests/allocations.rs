//! Tests that the client's calls do not allocate on the calling thread once they are *warm*, that is, after their first
//! use. A global allocator counts the allocations.
#![allow(clippy::unwrap_used)]
#[path = "../../schemas/wire/tests/allocator/mod.rs"]
mod allocator;

use allocator::counted;
use metlog::{Client, Config, Destination, Outcome, Severity};
use std::time::Duration;

/// How often `run` allocates on this thread.
fn allocations(run: impl FnOnce()) -> u64 {
    let ((), count) = counted(run);
    count
}

#[test]
fn the_allocator_counts_allocations() {
    assert_eq!(allocations(|| drop(std::hint::black_box(Box::new(7)))), 1);
    assert_eq!(allocations(|| drop(std::hint::black_box(vec![1; 9]))), 1);
}

/// Warms `call` up, and checks that repeating the call allocates nothing. At least one call of each round must return
/// `expected`, which shows that the intended path was measured.
fn check(client: &Client, name: &str, call: impl Fn() -> Outcome, expected: Outcome) {
    call();
    // The first round fills many datagrams, but fits in the queue. The second round can overflow the queue.
    for calls in [2_000, 100_000] {
        let mut has_seen_expected = false;
        let count = allocations(|| {
            for _ in 0..calls {
                if call() == expected {
                    has_seen_expected = true;
                }
            }
        });
        assert!(has_seen_expected, "{name}: no call returned {expected:?}");
        assert_eq!(count, 0, "{name}: allocations in {calls} calls");
    }
    assert!(client.flush_timeout(Duration::from_secs(60)));
}

/// Guarantees: a call does not allocate, whether its item is queued, dropped, oversize or sampled out. A long message
/// that gets a datagram of its own does allocate, and is not tested here.
#[test]
fn no_call_allocates_once_warm() {
    let noop = || Destination::noop();
    let config = Config::default().destination(noop()).statsd_destination(noop()).statsd_prefix("sync").logger("sync");
    let client = Client::new(config).unwrap();
    let payload = "x".repeat(100);
    let long = "x".repeat(70_000);
    check(&client, "send", || client.send(["browserid", "login", "ok"], &payload), Outcome::Queued);
    check(&client, "send, oversize", || client.send(["a"], &long), Outcome::Oversize);
    let built = || {
        let message = client.message(&payload).of_type("login").logger("auth").severity(Severity::ERROR);
        message.tokens(&["a", "b"]).field("userid", 25).field("took", 0.5).field("name", "ann").send()
    };
    check(&client, "message", built, Outcome::Queued);
    check(&client, "incr", || client.incr("logins"), Outcome::Queued);
    check(&client, "count_with_rate", || client.count_with_rate("logins", 2, 0.5), Outcome::Queued);
    check(&client, "count_with_rate, sampled out", || client.count_with_rate("logins", 2, 0.5), Outcome::SampledOut);
    check(&client, "gauge", || client.gauge("queue", -2.5), Outcome::Queued);
    check(&client, "gauge_delta", || client.gauge_delta("queue", 3), Outcome::Queued);
    check(&client, "set", || client.set("users", "ann"), Outcome::Queued);
    check(&client, "timing", || client.timing("took", Duration::from_micros(1_234)), Outcome::Queued);
    check(&client, "timer", || client.timer("took").stop(), Outcome::Queued);
    check(&client, "incr with tags", || client.with_tags([("status", 200)]).incr("requests"), Outcome::Queued);
    check(&client, "timer with tags", || client.with_tags([("a", "b")]).timer("took").stop(), Outcome::Queued);
}

/// Guarantees: the macros of the `metrics` crate, and the handles that they return, allocate only at their first use.
#[cfg(feature = "metrics")]
#[test]
fn the_recorder_allocates_only_at_the_first_use_of_a_name() {
    let client =
        Client::new(Config::default().destination(Destination::noop()).statsd_destination(Destination::noop()));
    let recorder = metlog::Recorder::with_client(client.unwrap());
    metrics::with_local_recorder(&recorder, || {
        let calls = || {
            metrics::counter!("logins", "region" => "eu", "zone" => "a").increment(1);
            metrics::gauge!("queue").set(-2.5);
            metrics::histogram!("took", "kind" => "x").record(Duration::from_micros(1_234));
        };
        calls();
        let count = allocations(|| {
            for _ in 0..1_000 {
                calls();
            }
        });
        assert_eq!(count, 0);
    });
}
