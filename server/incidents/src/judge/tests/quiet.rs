//! Tests a shop with as little traffic as the demo, in which one stray error is a large share of a minute's requests.
//!
//! A release of `payments` fails for twelve minutes and is rolled back. Later, the Redis of `accounts` becomes slow.
use super::recording::{Recording, record};
use super::{Random, deploy, in_words, second, seeds};
use crate::judge::deploys::Deploy;
use crate::judge::figures::Micros;
use crate::judge::incidents::Diagnosis;
use crate::judge::sample::{Role, Span};
use crate::judge::system::Operation;
use metlog_model::time::MINUTE;

/// The number of shops that are simulated for each seed.
const SHOPS: u64 = 5;
const PASSING_MIN: f64 = 0.995;

fn shop(seed: u64) -> Recording {
    let mut random = Random(seed);
    let mut recording = Recording::default();
    let redis = recording.call("Redis");
    let end = 150 * MINUTE + second(seed);
    let mut of_release: Vec<Micros> = Vec::new();
    let mut at = 0;
    while at < end {
        let is_broken = (end - 24 * MINUTE..end - 12 * MINUTE).contains(&at);
        let span = |depth: u8, service: &str, name: &str, ms: f64, has_failed: bool| Span {
            id: format!("{at}/{}", depth + 1),
            parent: format!("{at}/{depth}"),
            service: service.to_owned(),
            name: name.to_owned(),
            role: Role::Request,
            start: at,
            ms,
            has_failed,
            ..Span::default()
        };
        // Customers whose payment failed try again, which raises the load.
        let load = if is_broken { 1.4 } else { 1.0 };
        let trace = match random.next() * load {
            ..0.76 => vec![span(0, "web", "/", random.ms(30.0, 0.5), false)],
            0.76..0.9 => {
                let cached = random.ms(if at < end - 7 * MINUTE { 1.0 } else { 900.0 }, 0.5);
                let ms = cached + random.ms(70.0, 0.5);
                let call = Span { role: redis, ..span(2, "accounts", "SET", cached, false) };
                vec![span(0, "web", "/login", ms + 5.0, false), span(1, "accounts", "/sessions", ms, false), call]
            }
            _ => {
                of_release.extend(is_broken.then_some(at));
                let has_timed_out = is_broken && random.chance(0.93);
                let has_failed = has_timed_out || random.chance(0.01);
                let ms = random.ms(90.0, 0.5) + if has_timed_out { 3_000.0 } else { 0.0 };
                let sent = recording.system.services.entry("payments".to_owned()).or_default();
                let version = sent.requests_by_version.entry(if is_broken { "2" } else { "1" }.to_owned()).or_default();
                let operation = Operation { name: "/pay".to_owned(), ..Operation::default() };
                record(version.entry(operation).or_default(), at, ms, has_failed);
                vec![span(0, "web", "/checkout", ms + 25.0, has_failed), span(1, "payments", "/pay", ms, has_failed)]
            }
        };
        recording.add(trace);
        at += random.pause(0.6 * load);
    }
    let rollback = Deploy { is_rollback: true, ..deploy("payments", *of_release.last().unwrap()) };
    recording.system.deploys = vec![rollback, deploy("payments", of_release[0])];
    recording.system.observed = 0..end;
    recording
}

#[test]
fn random_quiet_shops_have_their_two_incidents() {
    let seeds = seeds(2, 12);
    let shops = seeds.start * SHOPS..seeds.end * SHOPS;
    let passes = |seed: &u64| {
        let recording = shop(*seed);
        let system = &recording.system;
        let incidents = recording.incidents();
        let found = in_words(system, &incidents);
        let is_right = found == ["{Failing, Slow} payments deployed > web over", "{Slow} Redis > accounts > web"]
            && incidents[1].rollback(system).is_some();
        if !is_right {
            println!("shop {seed}: {found:?}");
            for it in incidents.iter().flat_map(Diagnosis::troubles).flat_map(|trouble| &trouble.findings) {
                let finding = &it.finding;
                println!(
                    "  {} {:?}: {:?}, {:?}",
                    finding.service, finding.operation, finding.episode, it.verdict.cause
                );
            }
        }
        is_right
    };
    let passed = shops.clone().filter(passes).count();
    println!("{passed} of the shops {shops:?} passed");
    assert!(passed as f64 >= PASSING_MIN * shops.count() as f64);
}
