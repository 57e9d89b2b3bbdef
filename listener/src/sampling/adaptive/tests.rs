//! Tests adaptive sampling with simulated clients: the traffic changes, and the rate of sampled traces must stay near
//! the target.
//!
//! *Traffic* is the requests per second of the operation `GET /cart` of the service `shop`. Each process of the service
//! polls for its sampling probability once a minute. The probabilities are adjusted once in each step.
use super::*;
use std::ops::Range;

/// In seconds.
const MINUTE: u64 = 60;
/// The target of most tests, in sampled traces per second.
const TARGET: f64 = 10.0;
/// The sampled traces per second that count as meeting `TARGET`.
const NEAR_TARGET: Range<f64> = 6.0..15.0;

/// A linear congruential generator, which gives the same numbers in every run.
struct Random {
    state: u64,
}

impl Random {
    /// The next number from 0 to 1.
    fn next(&mut self) -> f64 {
        self.state = self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        // The top 53 bits are as many as an `f64` holds exactly.
        (self.state >> 11) as f64 / (1u64 << 53) as f64
    }
}

/// The kind of tracing library that the processes use.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Client {
    /// Spans report the probability with which they were sampled.
    Jaeger,
    /// Spans report no probability.
    OpenTelemetry,
}

/// One process of the service.
struct Process {
    /// The second of each minute in which the process polls.
    poll_second: u64,
    /// The answer to the last poll.
    strategy: Strategy,
}

impl Process {
    /// The probability with which the process samples an operation.
    fn probability(&self, operation: &str) -> f64 {
        let Some(operations) = &self.strategy.operations else { return 0.0 };
        let listed = operations.listed.iter().find(|(name, _)| name == operation);
        listed.map_or(operations.default_probability, |(_, probability)| *probability)
    }
}

/// The processes of the service, and the sampler that they poll and send their spans to.
struct Simulation {
    adaptive: Adaptive,
    processes: Vec<Process>,
    client: Client,
    random: Random,
    /// Seconds since the start.
    clock: u64,
}

impl Simulation {
    /// The processes' polls are spread evenly over the minute. A process samples nothing before its first poll.
    fn new(goal: Goal, process_count: u64, client: Client) -> Simulation {
        let process =
            |nth: u64| Process { poll_second: nth * MINUTE / process_count, strategy: Strategy::of_probability(0.0) };
        let processes = (0..process_count).map(process).collect();
        Simulation { adaptive: Adaptive::new(goal), processes, client, random: Random { state: 7 }, clock: 0 }
    }

    /// Runs for some seconds with constant traffic. Returns the traces sampled per second in the last minute.
    fn run(&mut self, seconds: u64, traffic: f64) -> f64 {
        let mut in_last_minute = 0;
        for second in 0..seconds {
            let sampled = self.sample_one_second(traffic);
            if second + MINUTE >= seconds {
                in_last_minute += sampled;
            }
            self.clock += 1;
            if self.clock.is_multiple_of(STEP_SECONDS as u64) {
                self.adaptive.step();
            }
        }
        in_last_minute as f64 / MINUTE as f64
    }

    /// Shares one second's traffic among the processes. Returns the number of traces that they have sampled.
    fn sample_one_second(&mut self, traffic: f64) -> u64 {
        let mut sampled = 0;
        let share = traffic / self.processes.len() as f64;
        for process in &mut self.processes {
            if self.clock % MINUTE == process.poll_second {
                process.strategy = self.adaptive.strategy("shop");
            }
            let probability = process.probability("GET /cart");
            // Round the share up or down at random, so that the mean is right.
            let mut requests = share.floor() as u64;
            if self.random.next() < share.fract() {
                requests += 1;
            }
            let picked = (0..requests).filter(|_| self.random.next() < probability).count() as u64;
            let reported = (self.client == Client::Jaeger).then_some(probability);
            self.adaptive.count("shop", "GET /cart", picked, reported);
            sampled += picked;
        }
        sampled
    }
}

fn goal(target_per_second: f64) -> Goal {
    Goal { target_per_second, ..Goal::default() }
}

/// The probability that is served now for each operation.
fn served_probabilities(adaptive: &Adaptive) -> Vec<f64> {
    adaptive.rows().map(|(_, _, probability, _)| probability).collect()
}

#[test]
fn the_sampled_rate_returns_to_the_target_after_the_traffic_changes() {
    for client in [Client::Jaeger, Client::OpenTelemetry] {
        let mut simulation = Simulation::new(goal(TARGET), 12, client);
        simulation.run(5 * MINUTE, 2_000.0);
        for traffic in [2_000.0, 200.0, 5_000.0, 50.0, 1_000.0] {
            // One minute for the clients to poll, one for the estimate to settle, and a third to measure.
            let sampled = simulation.run(3 * MINUTE, traffic);
            assert!(NEAR_TARGET.contains(&sampled), "{client:?}: sampled {sampled} of {traffic} traces per second");
        }
    }
}

#[test]
fn the_served_probability_follows_the_traffic_within_a_minute() {
    for client in [Client::Jaeger, Client::OpenTelemetry] {
        let mut simulation = Simulation::new(goal(TARGET), 60, client);
        simulation.run(10 * MINUTE, 1_000.0);
        for traffic in [8_000.0, 800.0] {
            simulation.run(MINUTE, traffic);
            let served = served_probabilities(&simulation.adaptive)[0];
            let ideal = TARGET / traffic;
            assert!((0.5..2.0).contains(&(served / ideal)), "{client:?}: served {served} instead of {ideal}");
        }
    }
}

/// Scenario: a service starts, and later pauses for minutes or hours, beginning and ending anywhere in a step.
/// Guarantees: no minute has much more than the target, and the fifth minute after a pause has not much less.
#[test]
fn sampling_does_not_overshoot_after_a_start_or_a_pause() {
    for (process_count, client) in
        [(1, Client::Jaeger), (1, Client::OpenTelemetry), (12, Client::Jaeger), (12, Client::OpenTelemetry)]
    {
        let mut simulation = Simulation::new(goal(2.0), process_count, client);
        for pause_seconds in [0, 120, 47, 127, 601, 7_205] {
            simulation.run(pause_seconds, 0.0);
            // The extra second shifts the next pause within its step.
            let minutes = [MINUTE + 1, MINUTE, MINUTE, MINUTE, MINUTE].map(|seconds| simulation.run(seconds, 200.0));
            let context = format!("{process_count} processes, {client:?}, after {pause_seconds} s: {minutes:?}");
            assert!(minutes.iter().all(|sampled| *sampled < 3.5), "too many traces: {context}");
            assert!(minutes[4] > 1.2, "too few traces: {context}");
        }
    }
}

/// At a low target most steps have no span, which the sampler must not mistake for less traffic.
#[test]
fn a_low_target_is_met_on_average() {
    const MINUTES: u32 = 120;
    let mut simulation = Simulation::new(goal(0.02), 1, Client::OpenTelemetry);
    let sum: f64 = (0..MINUTES).map(|_| simulation.run(MINUTE, 20.0)).sum();
    let mean = sum / f64::from(MINUTES);
    assert!((0.01..0.04).contains(&mean), "sampled {mean} traces per second");
}

#[test]
fn the_probability_of_a_rare_operation_rises_to_one() {
    let mut simulation = Simulation::new(goal(TARGET), 4, Client::OpenTelemetry);
    // One span makes the operation known.
    simulation.adaptive.count("shop", "GET /cart", 1, None);
    simulation.run(10 * MINUTE, 0.5);
    assert_eq!(served_probabilities(&simulation.adaptive), [1.0]);
    // A new service has no operations yet. The lower bound of one trace per minute makes its rare operations known.
    let operations = simulation.adaptive.strategy("new").operations.unwrap();
    assert_eq!((operations.listed.len(), operations.lower_bound_per_second), (0, 1.0 / 60.0));
}

#[test]
fn sampling_resumes_from_the_saved_state() {
    let mut simulation = Simulation::new(goal(TARGET), 12, Client::OpenTelemetry);
    simulation.run(10 * MINUTE, 2_000.0);
    let saved = simulation.adaptive.save().unwrap();
    let mut loaded = Adaptive::load(goal(TARGET), &saved).unwrap();
    assert_eq!(loaded.strategy("shop"), simulation.adaptive.strategy("shop"));
    simulation.adaptive = loaded;
    let sampled = simulation.run(MINUTE, 2_000.0);
    assert!(NEAR_TARGET.contains(&sampled), "sampled {sampled} traces per second");
    assert!(Adaptive::load(goal(TARGET), b"[]").is_err());
}

#[test]
fn operations_services_and_probabilities_stay_within_their_limits() {
    let mut adaptive = Adaptive::new(goal(TARGET));
    for nth in 0..OPERATIONS_MAX + 10 {
        adaptive.count("shop", &nth.to_string(), 1, None);
    }
    for nth in 0..SERVICES_MAX + 10 {
        adaptive.strategy(&nth.to_string());
    }
    assert_eq!(adaptive.uncounted, 10);
    assert_eq!(adaptive.rows().count(), OPERATIONS_MAX);
    assert_eq!(adaptive.services.len(), SERVICES_MAX);
    for _ in 0..3 {
        adaptive.step();
    }
    // So many spans at so low a probability make the estimate of the traffic infinite.
    adaptive.count("shop", "0", u64::MAX, Some(f64::MIN_POSITIVE));
    adaptive.step();
    assert!(served_probabilities(&adaptive).iter().all(|probability| (1e-5..=1.0).contains(probability)));
}
