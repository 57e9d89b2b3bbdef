//! Seeded traffic of a small system, and the incidents that the rules must find in it, or must not.
//!
//! nginx (an access log) stands before `api`, which calls `stock` and PostgreSQL. `stock` calls Redis, `mailer` takes
//! work from `api` without client spans, and `cron` runs once a minute.
use super::super::deploys::Deploy;
use super::super::service::Source;
use super::incidents::{self, Trouble};
use super::system::{Edge, System};
use crate::view::traces::figures::peers::Peer;
use crate::view::traces::figures::{Bin, Figures, MINUTE, Minutes, minute_of};
use metlog_model::time::SECOND;
use metlog_reports::range::Micros;
use std::collections::BTreeMap;
use std::ops::Range;

const SEEDS: Range<u64> = 0..4;
/// When incidents begin: within a minute, after an hour.
const ONSET: Micros = 60 * MINUTE + 20 * SECOND;

/// SplitMix64.
struct Random(u64);

impl Random {
    /// Above 0 and below 1.
    fn next(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (((mixed ^ (mixed >> 31)) >> 11) as f64 + 0.5) / (1_u64 << 53) as f64
    }

    fn chance(&mut self, share: f64) -> bool {
        self.next() < share
    }

    /// Log-normal around a median.
    fn ms(&mut self, median: f64, spread: f64) -> f64 {
        let normal = (-2.0 * self.next().ln()).sqrt() * (std::f64::consts::TAU * self.next()).cos();
        median * (spread * normal).exp()
    }

    /// The time to the next of independent requests.
    fn pause(&mut self, per_second: f64) -> Micros {
        (-self.next().ln() / per_second * 1e6) as Micros
    }
}

#[derive(Clone, Copy)]
struct SimulatedResponse {
    has_failed: bool,
    ms: f64,
}

/// Adds a request to a bin that is about as wide as those of the query.
fn record(minutes: &mut Minutes, at: Micros, SimulatedResponse { has_failed, ms }: SimulatedResponse) {
    let errors = f64::from(u8::from(has_failed));
    let minute = minutes.entry(minute_of(at)).or_default();
    minute.add(&Figures {
        count: 1.0,
        errors,
        stored: 1.0,
        stored_errors: errors,
        first: at,
        last: at,
        bins: Vec::new(),
    });
    let ms = ((10.0 * ms.ln()).round() / 10.0).exp();
    match minute.bins.iter_mut().find(|bin| bin.ms == ms) {
        Some(bin) => bin.count += 1.0,
        None => minute.bins.push(Bin { ms, count: 1.0 }),
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    /// This share of the requests to something fails.
    Fails(&'static str, f64),
    /// This share takes 600 ms longer.
    Slow(&'static str, f64),
    Dead(&'static str),
    /// Calls do not reach it.
    Unreachable(&'static str),
}

struct Shop<'s> {
    random: Random,
    faults: &'s [(Fault, Range<Micros>)],
    at: Micros,
    served: BTreeMap<&'static str, Minutes>,
    /// The client spans of calls to each peer.
    called: BTreeMap<&'static str, Minutes>,
}

impl Shop<'_> {
    fn faults(&self) -> Vec<Fault> {
        self.faults.iter().filter(|(_, time)| time.contains(&self.at)).map(|(fault, _)| *fault).collect()
    }

    fn serve(&mut self, name: &'static str) -> SimulatedResponse {
        let faults = self.faults();
        if faults.contains(&Fault::Dead(name)) || faults.contains(&Fault::Unreachable(name)) {
            return SimulatedResponse { has_failed: true, ms: 1.0 };
        }
        let mut own = SimulatedResponse { has_failed: self.random.chance(0.001), ms: self.random.ms(8.0, 0.5) };
        for fault in faults {
            match fault {
                Fault::Fails(faulty, share) if faulty == name => own.has_failed |= self.random.chance(share),
                Fault::Slow(faulty, share) if faulty == name && self.random.chance(share) => own.ms += 600.0,
                _ => (),
            }
        }
        let callees: &[&str] = match name {
            "nginx" => &["api"],
            "api" => &["PostgreSQL", "stock"],
            "stock" => &["Redis"],
            _ => &[],
        };
        for callee in callees {
            let answer = self.serve(callee);
            record(self.called.entry(callee).or_default(), self.at, answer);
            own = SimulatedResponse { has_failed: own.has_failed || answer.has_failed, ms: own.ms + answer.ms };
        }
        if name == "api" && self.random.chance(0.5) {
            self.serve("mailer");
        }
        record(self.served.entry(name).or_default(), self.at, own);
        own
    }
}

fn shop(seed: u64, faults: &[(Fault, Range<Micros>)], end: Micros) -> System {
    let mut shop = Shop { random: Random(seed), faults, at: 0, served: BTreeMap::new(), called: BTreeMap::new() };
    while shop.at < end {
        shop.serve("nginx");
        shop.at += shop.random.pause(1.5);
    }
    for at in (5 * SECOND..end).step_by(MINUTE as usize) {
        shop.at = at;
        shop.serve("cron");
    }
    let mut system = System { observed: 0..end, ..System::default() };
    for name in ["nginx", "api", "stock", "mailer", "cron"] {
        let sent = system.services.entry(name.to_owned()).or_default();
        sent.requests = shop.served.remove(name).unwrap();
        sent.source = if name == "nginx" { Source::AccessLog } else { Source::Spans };
    }
    for (caller, callee) in [("api", "stock"), ("api", "PostgreSQL"), ("stock", "Redis")] {
        let mut peer = Peer::default();
        peer.name = callee.to_owned();
        peer.callers.insert(caller.to_owned(), shop.called.remove(callee).unwrap());
        peer.services.extend(system.services.contains_key(callee).then(|| callee.to_owned()));
        system.peers.push(peer);
    }
    let edge = |callee: &str| Edge { caller: "api".to_owned(), callee: callee.to_owned() };
    system.edges = ["stock", "mailer"].map(edge).into();
    system
}

fn deploy(service: &str, at: Micros) -> Deploy {
    Deploy { service: service.to_owned(), at, to: "2".to_owned(), ..Deploy::default() }
}

/// Each incident as `origins > effects + companions`, in the order of their names.
fn found(system: &System) -> Vec<String> {
    let names = |troubles: &[Trouble], mark: &str| -> String {
        troubles.iter().map(|trouble| format!(" {mark}{}", system.name(&trouble.node))).collect()
    };
    let words = |incident: incidents::Incident| {
        let origin = &incident.origins[0];
        let deploy = if incident.deploy(system).is_some() { " deployed" } else { "" };
        let over = if incident.until().is_some() { " over" } else { "" };
        let others = names(&incident.effects, "> ") + &names(&incident.companions, "+ ");
        format!("{:?}{}{deploy}{others}{over}", origin.symptoms, names(&incident.origins, ""))
    };
    let mut all = Vec::from_iter(incidents::find(system, &system.episodes()).into_iter().map(words));
    all.sort();
    all
}

/// Checks the incidents at a time after [`ONSET`], with faults that began then and last.
fn check(faults: &[Fault], deployed: Option<&str>, after: Micros, expected: &[&str]) {
    let faults = Vec::from_iter(faults.iter().map(|fault| (*fault, ONSET..Micros::MAX)));
    for seed in SEEDS {
        let mut system = shop(seed, &faults, ONSET + after);
        system.deploys.extend(deployed.map(|service| deploy(service, ONSET)));
        assert_eq!(found(&system), expected, "seed {seed}");
        for incident in incidents::find(&system, &system.episodes()) {
            assert!((incident.since() - ONSET).abs() <= 2 * MINUTE, "seed {seed}: {incident:?}");
        }
    }
}

#[test]
fn a_bad_deploy_shows_within_a_minute() {
    check(&[Fault::Fails("stock", 0.3)], Some("stock"), MINUTE, &["{Failing} stock deployed > api + nginx"]);
}

#[test]
fn a_slow_deploy_shows_within_a_minute() {
    check(&[Fault::Slow("stock", 0.5)], Some("stock"), MINUTE, &["{Slow} stock deployed > api + nginx"]);
}

#[test]
fn an_incident_does_not_become_its_own_baseline() {
    let faults = [Fault::Slow("api", 1.0), Fault::Fails("api", 0.2)];
    check(&faults, None, 100 * MINUTE, &["{Failing, Slow} api + nginx"]);
}

#[test]
fn a_rollback_clears_it_within_five_minutes() {
    let time = ONSET..ONSET + 8 * MINUTE;
    let faults = [(Fault::Fails("stock", 0.1), time.clone()), (Fault::Slow("stock", 0.3), time.clone())];
    for seed in SEEDS {
        let system = shop(seed, &faults, time.end + 5 * MINUTE);
        assert_eq!(found(&system), ["{Failing, Slow} stock > api + nginx over"], "seed {seed}");
        let until = incidents::find(&system, &system.episodes())[0].origins[0].until.unwrap();
        assert!((until - time.end).abs() <= MINUTE, "seed {seed}");
    }
}

#[test]
fn a_quiet_services_rollback_is_named_only_if_it_helped() {
    // Four requests a minute, which are bad for twelve minutes. The two minutes after those have none.
    let bad = 60 * MINUTE..72 * MINUTE;
    let pause = bad.end..74 * MINUTE;
    for response in
        [SimulatedResponse { has_failed: true, ms: 8.0 }, SimulatedResponse { has_failed: false, ms: 900.0 }]
    {
        let mut system = System { observed: 0..90 * MINUTE, is_partial: true, ..System::default() };
        let requests = &mut system.services.entry("api".to_owned()).or_default().requests;
        for at in system.observed.clone().step_by(15 * SECOND as usize).filter(|at| !pause.contains(at)) {
            let good = SimulatedResponse { has_failed: false, ms: 8.0 };
            record(requests, at, if bad.contains(&at) { response } else { good });
        }
        let incidents = incidents::find(&system, &system.episodes());
        assert_eq!(incidents[0].until(), Some(pause.end));
        for (at, is_named) in [(bad.end - 15 * SECOND, true), (bad.end - 2 * MINUTE, false), (80 * MINUTE, false)] {
            system.deploys = vec![Deploy { is_rollback: true, ..deploy("api", at) }];
            assert_eq!(incidents[0].rollback(&system).is_some(), is_named, "at second {}", at / SECOND);
        }
    }
}

#[test]
fn a_dependency_is_the_deepest_cause() {
    check(&[Fault::Dead("Redis")], None, MINUTE, &["{Failing} Redis > api > stock + nginx"]);
    check(&[Fault::Slow("Redis", 1.0)], None, MINUTE, &["{Slow} Redis > api > stock + nginx"]);
}

#[test]
fn a_dead_service_is_named_rather_than_those_that_it_starves() {
    check(&[Fault::Dead("api")], None, 3 * MINUTE, &["{Silent} api > mailer > stock + nginx"]);
    check(&[Fault::Dead("stock")], None, 2 * MINUTE, &["{Silent} stock > api + nginx"]);
}

#[test]
fn failing_calls_are_named_before_their_callee_is_missed() {
    check(&[Fault::Unreachable("stock")], None, 30 * SECOND, &["{Failing} stock > api + nginx"]);
}

#[test]
fn one_bad_host_of_eight_is_an_incident() {
    check(&[Fault::Fails("api", 0.125)], None, 2 * MINUTE, &["{Failing} api + nginx"]);
}

#[test]
fn a_stopped_job_is_silent() {
    check(&[Fault::Dead("cron")], None, MINUTE, &[]);
    check(&[Fault::Dead("cron")], None, 3 * MINUTE, &["{Silent} cron"]);
    check(&[Fault::Dead("cron")], None, 50 * MINUTE, &["{Silent} cron"]);
    let system = shop(0, &[(Fault::Dead("cron"), ONSET..ONSET + 10 * MINUTE)], ONSET + 12 * MINUTE);
    assert_eq!(found(&system), ["{Silent} cron over"]);
    assert!(found(&System { is_partial: true, ..system }).is_empty(), "rows may be missing");
}

#[test]
fn two_incidents_at_once_stay_apart() {
    let faults = [Fault::Fails("mailer", 0.5), Fault::Slow("PostgreSQL", 1.0)];
    // `api` is slow while `mailer` fails, but its calls show why.
    check(&faults, None, 2 * MINUTE, &["{Failing} mailer", "{Slow} PostgreSQL > api + nginx"]);
    let faults = [Fault::Dead("cron"), Fault::Fails("Redis", 0.5)];
    check(&faults, None, 4 * MINUTE, &["{Failing} Redis > api > stock + nginx", "{Silent} cron"]);
}

#[test]
fn timeouts_that_have_not_arrived_yet_are_no_recovery() {
    const TIMEOUT: Micros = 30 * SECOND;
    for end in (ONSET + 3 * MINUTE..ONSET + 4 * MINUTE).step_by(7 * SECOND as usize) {
        let mut system = System { observed: 0..end, ..System::default() };
        let requests = &mut system.services.entry("api".to_owned()).or_default().requests;
        for (number, at) in (0..end).step_by(SECOND as usize / 2).enumerate() {
            let has_failed = at >= ONSET && number % 2 == 0;
            if !has_failed || at + TIMEOUT < end {
                record(requests, at, SimulatedResponse { has_failed, ms: if has_failed { 30_000.0 } else { 20.0 } });
            }
        }
        assert_eq!(found(&system), ["{Failing, Slow} api"], "second {}", end / SECOND % 60);
    }
}

#[test]
fn failing_calls_that_are_given_up_have_ended() {
    for (after, expected) in [(2, "{Failing} fraud"), (4, "{Failing} fraud over"), (40, "{Failing} fraud over")] {
        let mut system = shop(0, &[], ONSET + (5 + after) * MINUTE);
        let mut peer = Peer::default();
        peer.name = "fraud".to_owned();
        for at in (ONSET..ONSET + 5 * MINUTE).step_by(SECOND as usize) {
            record(
                peer.callers.entry("api".to_owned()).or_default(),
                at,
                SimulatedResponse { has_failed: true, ms: 1.0 },
            );
        }
        system.peers.push(peer);
        assert_eq!(found(&system), [expected], "after {after} minutes");
    }
}

#[test]
fn an_earlier_slowdown_or_deploy_is_not_blamed() {
    let slow = (Fault::Slow("PostgreSQL", 1.0), ONSET - 20 * MINUTE..Micros::MAX);
    let system = shop(0, &[slow, (Fault::Fails("api", 0.3), ONSET..Micros::MAX)], ONSET + 2 * MINUTE);
    assert_eq!(found(&system), ["{Failing} api + nginx", "{Slow} PostgreSQL > api + nginx"]);

    let mut system = shop(0, &[(Fault::Dead("Redis"), ONSET..Micros::MAX)], ONSET + 2 * MINUTE);
    system.deploys.extend([deploy("api", ONSET), deploy("stock", ONSET - 8 * MINUTE)]);
    assert_eq!(found(&system), ["{Failing} Redis > api > stock + nginx"]);
}

#[test]
fn earlier_outages_do_not_hide_the_next() {
    let down = |from: Micros, to: Micros| (Fault::Dead("mailer"), from * MINUTE..to * MINUTE);
    let system = shop(0, &[down(30, 34), down(45, 49), down(60, 99)], 62 * MINUTE);
    assert_eq!(found(&system), ["{Silent} mailer", "{Silent} mailer over", "{Silent} mailer over"]);
}

/// A single service with this rate at each time, of which a share fails. Nothing may be found in any minute.
fn check_calm(rate: impl Fn(Micros) -> f64, failing: f64, ms: impl Fn(&mut Random, Micros) -> f64) {
    for seed in SEEDS {
        let mut random = Random(seed);
        let mut system = System::default();
        let mut at = 0;
        for end in (7 * MINUTE..180 * MINUTE).step_by(433 * SECOND as usize) {
            let requests = &mut system.services.entry("api".to_owned()).or_default().requests;
            // Thinning gives a rate that varies, up to 5 a second.
            while at < end {
                if random.chance(rate(at) / 5.0) {
                    record(
                        requests,
                        at,
                        SimulatedResponse { has_failed: random.chance(failing), ms: ms(&mut random, at) },
                    );
                }
                at += random.pause(5.0);
            }
            system.observed = 0..end;
            assert_eq!(found(&system), [""; 0], "seed {seed}, minute {}", end / MINUTE);
        }
    }
}

#[test]
fn steady_traffic_raises_nothing() {
    check_calm(|_| 3.0, 0.002, |random, _| random.ms(30.0, 0.5));
    check_calm(|_| 3.0, 0.03, |random, _| random.ms(30.0, 1.5));
    check_calm(|_| 1.0, 0.0, |random, _| if random.chance(0.05) { 900.0 } else { 5.0 });
}

#[test]
fn bursty_traffic_raises_nothing() {
    for (busy, every) in [(1, 7), (10, 60), (20, 30)] {
        let rate = |at: Micros| if (at / MINUTE + 2) % every >= every - busy { 5.0 } else { 0.0 };
        check_calm(rate, 0.01, |random, _| random.ms(30.0, 0.7));
    }
    let batch = |at: Micros| if (70..110).contains(&(at / MINUTE)) { 2.0 } else { 0.0 };
    check_calm(batch, 0.01, |random, _| random.ms(30.0, 0.7));
    check_calm(|at| if at / MINUTE % 20 == 9 { 5.0 } else { 0.1 }, 0.01, |random, _| random.ms(30.0, 0.7));
}

#[test]
fn daily_traffic_raises_nothing() {
    // The steepest hours of a day whose night has a hundredth of its peak, and half its latency.
    for direction in [-1.0, 1.0] {
        let load = |at: Micros| (0.5 + direction * (at as f64 / (180 * MINUTE) as f64 - 0.5)).powi(2).max(0.01);
        check_calm(|at| 3.0 * load(at), 0.005, |random, at| random.ms(40.0 + 20.0 * load(at), 0.5));
    }
}

#[test]
fn sparse_traffic_raises_nothing() {
    for per_hour in [3.0, 15.0, 90.0] {
        check_calm(|_| per_hour / 3_600.0, 0.03, |random, _| random.ms(200.0, 1.0));
    }
}

#[test]
fn a_quiet_services_one_failure_is_no_incident() {
    let system = shop(0, &[(Fault::Fails("cron", 1.0), ONSET..ONSET + MINUTE)], ONSET + MINUTE);
    assert_eq!(system.services["cron"].requests.values().next_back().unwrap().errors, 1.0);
    assert_eq!(found(&system), [""; 0]);
}
